//! Writes dead letters in batches on a separate thread, since a commit costs the same for one as for a hundred. A
//! reader waits for its ticket before it releases the chunk.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::JoinHandle;

use parking_lot::{Condvar, Mutex};

use super::{DeadLetter, DeadLetterStore};

/// Queue capacity; readers block when it is full. About one second of a topic of bad records.
const WAITING_MAX: usize = 16_384;
/// Queue capacity in payload bytes: a dead letter can be as large as a record.
const WAITING_BYTES_MAX: usize = 64 << 20;

/// The sequence number of a submission. Submissions are written in order.
pub type DeadLetterTicket = u64;

#[derive(Default)]
struct Queue {
    dead_letters: Vec<DeadLetter>,
    bytes: usize,
    submitted: DeadLetterTicket,
    failed: Option<String>,
    closed: bool,
}

#[derive(Default)]
struct WriterState {
    queue: Mutex<Queue>,
    changed: Condvar,
    written: AtomicU64,
}

/// A handle to the writer thread.
pub struct DeadLetterWriter {
    shared: Arc<WriterState>,
    thread: Option<JoinHandle<()>>,
}

impl DeadLetterWriter {
    /// Starts the thread.
    ///
    /// # Errors
    /// When the system has no thread left.
    pub fn start(store: Arc<dyn DeadLetterStore>) -> std::io::Result<Self> {
        let shared = Arc::new(WriterState::default());
        let own = Arc::clone(&shared);
        let thread = std::thread::Builder::new().name("dead-letters".to_owned()).spawn(move || run(&own, &*store))?;
        Ok(Self { shared, thread: Some(thread) })
    }

    /// Queues dead letters and returns a ticket to wait on.
    ///
    /// # Errors
    /// Why the file cannot be written any more.
    pub fn submit(&self, dead_letters: Vec<DeadLetter>) -> Result<DeadLetterTicket, String> {
        let mut queue = self.shared.queue.lock();
        while (queue.dead_letters.len() >= WAITING_MAX || queue.bytes >= WAITING_BYTES_MAX) && queue.failed.is_none() {
            self.shared.changed.wait(&mut queue);
        }
        if let Some(why) = &queue.failed {
            return Err(why.clone());
        }
        queue.bytes +=
            dead_letters.iter().filter_map(|dead_letter| dead_letter.payload.as_ref()).map(Vec::len).sum::<usize>();
        queue.dead_letters.extend(dead_letters);
        queue.submitted += 1;
        let ticket = queue.submitted;
        drop(queue);
        self.shared.changed.notify_all();
        Ok(ticket)
    }

    /// Whether the dead letters of a ticket are durable.
    #[must_use]
    pub fn is_written(&self, ticket: DeadLetterTicket) -> bool {
        self.shared.written.load(Ordering::Acquire) >= ticket
    }

    /// Waits until the dead letters of a ticket are durable.
    ///
    /// # Errors
    /// Why the file cannot be written any more.
    pub fn wait(&self, ticket: DeadLetterTicket) -> Result<(), String> {
        let mut queue = self.shared.queue.lock();
        while !self.is_written(ticket) {
            if let Some(why) = &queue.failed {
                return Err(why.clone());
            }
            self.shared.changed.wait(&mut queue);
        }
        Ok(())
    }
}

impl Drop for DeadLetterWriter {
    fn drop(&mut self) {
        self.shared.queue.lock().closed = true;
        self.shared.changed.notify_all();
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            tracing::error!("the writer of dead letters panicked");
        }
    }
}

fn run(shared: &WriterState, store: &dyn DeadLetterStore) {
    let mut queue = shared.queue.lock();
    loop {
        let dead_letters = std::mem::take(&mut queue.dead_letters);
        queue.bytes = 0;
        let ticket = queue.submitted;
        if shared.written.load(Ordering::Acquire) == ticket {
            if queue.closed {
                return;
            }
            shared.changed.wait(&mut queue);
            continue;
        }
        drop(queue);
        let done = store.write(&dead_letters);
        queue = shared.queue.lock();
        match done {
            Ok(()) => shared.written.store(ticket, Ordering::Release),
            Err(error) => {
                tracing::error!(%error, "cannot write dead letters; reading stops");
                queue.failed = Some(error.to_string());
            }
        }
        shared.changed.notify_all();
        if queue.failed.is_some() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use featuregrid_protocol::ids::PartitionId;
    use featuregrid_protocol::time::Timestamp;

    use super::*;
    use crate::ingest::dead_letters::file::DeadLetterFile;

    #[test]
    fn ticket_completes_after_its_dead_letters_are_written() {
        let folder = tempfile::tempdir().unwrap();
        let file = Arc::new(DeadLetterFile::open(&folder.path().join("letters")).unwrap());
        let writer = DeadLetterWriter::start(Arc::clone(&file) as Arc<dyn DeadLetterStore>).unwrap();
        let count = || {
            let mut count = 0;
            file.for_each(&mut |_| {
                count += 1;
                true
            })
            .unwrap();
            count
        };
        for offset in 0..50 {
            let dead_letter = DeadLetter {
                partition: PartitionId(0),
                offset,
                reason: "late".into(),
                timestamp: Timestamp(0),
                key: None,
                headers: Vec::new(),
                payload: Some(vec![1]),
            };
            let ticket = writer.submit(vec![dead_letter]).unwrap();
            if offset % 7 == 0 {
                writer.wait(ticket).unwrap();
                assert!(writer.is_written(ticket) && count() > offset);
            }
        }
        drop(writer);
        assert_eq!(count(), 50);
    }
}
