//! Writes dead letters (unusable records) in batches on a separate thread, since a commit costs the same for one as for
//! a hundred. A log reader gets a *ticket* for each submission, and holds back the rows from the same offsets until
//! that ticket is written. A failed write is retried until it succeeds.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::Thread;
use std::time::{Duration, Instant};

use featuregrid_base::memory;
use featuregrid_base::obstacles::{ObstacleCause, ObstacleReporter};
use featuregrid_base::retry::RetryPolicy;
use featuregrid_base::tasks::{self, TaskKind, ThreadHandle};
use parking_lot::{Condvar, Mutex, MutexGuard};

use super::{DeadLetter, DeadLetterError, DeadLetterStore};

/// Queue capacity, about one second of a topic of bad records. Each partition may exceed it by one poll.
const WAITING_MAX: usize = 16_384;
/// Queue capacity in payload bytes: a dead letter can be as large as a record.
const WAITING_BYTES_MAX: usize = 64 << 20;
/// How long dead letters accumulate while a backlog is read. Without a pause, commits take a tenth of a node's CPU
/// time.
const BACKLOG_LINGER: Duration = Duration::from_millis(20);
/// The minimum time between the starts of two writes, so that a steady share of bad records is written in batches.
const WRITE_SPACING: Duration = Duration::from_millis(10);
/// How long a stop waits for the last write. Unwritten dead letters are not lost: their records are read again.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// The sequence number of a submission. Submissions are written in order.
pub type DeadLetterTicket = u64;

#[derive(Default)]
struct Queue {
    dead_letters: Vec<DeadLetter>,
    bytes: usize,
    /// The ticket of the latest submission.
    submitted: DeadLetterTicket,
    /// The submissions up to this one are written without delay.
    urgent: DeadLetterTicket,
    /// The threads to unpark when the queued dead letters are written.
    submitters: Vec<Thread>,
    /// Set when the handle is dropped, to stop the thread.
    closed: bool,
    /// Set by the thread when it has stopped and released the store.
    has_ended: bool,
}

#[derive(Default)]
struct WriterState {
    queue: Mutex<Queue>,
    changed: Condvar,
    /// The ticket of the latest submission that is durable.
    written: AtomicU64,
    is_failing: AtomicBool,
}

/// A handle to the writer thread.
pub struct DeadLetterWriter {
    shared: Arc<WriterState>,
    _thread: ThreadHandle,
}

impl DeadLetterWriter {
    /// Starts the thread.
    ///
    /// # Errors
    /// The thread cannot be spawned.
    pub fn start(store: Arc<dyn DeadLetterStore>) -> std::io::Result<Self> {
        let shared = Arc::new(WriterState::default());
        let state = Arc::clone(&shared);
        let thread = tasks::spawn_thread_once(TaskKind::DeadLetters, move |_| {
            run(&state, &*store);
            drop(store);
            state.queue.lock().has_ended = true;
            state.changed.notify_all();
        })?;
        Ok(Self { shared, _thread: thread })
    }

    /// Whether partitions with unwritten dead letters must stop reading.
    #[must_use]
    pub fn is_full(&self) -> bool {
        let queue = self.shared.queue.lock();
        // The queue may use 1/64 of the memory limit, up to `WAITING_BYTES_MAX`.
        queue.dead_letters.len() >= WAITING_MAX || queue.bytes >= memory::share(64, WAITING_BYTES_MAX)
    }

    /// Whether the last write failed.
    #[must_use]
    pub fn is_failing(&self) -> bool {
        self.shared.is_failing.load(Ordering::Relaxed)
    }

    /// Queues dead letters and returns a ticket to wait on. It never blocks; see [`Self::is_full`]. The write begins
    /// after a short time in which more can join it, or with [`Self::hurry`].
    pub fn submit(&self, dead_letters: Vec<DeadLetter>) -> DeadLetterTicket {
        let mut queue = self.shared.queue.lock();
        let is_first = queue.dead_letters.is_empty();
        queue.bytes +=
            dead_letters.iter().filter_map(|dead_letter| dead_letter.payload.as_ref()).map(Vec::len).sum::<usize>();
        queue.dead_letters.extend(dead_letters);
        queue.submitted += 1;
        queue.submitters.push(std::thread::current());
        let ticket = queue.submitted;
        drop(queue);

        // Only the first submission of a batch must wake the thread, which later takes the whole queue.
        if is_first {
            self.shared.changed.notify_all();
        }
        ticket
    }

    /// Writes what was submitted without waiting for more.
    pub fn hurry(&self) {
        let mut queue = self.shared.queue.lock();
        if queue.urgent < queue.submitted {
            queue.urgent = queue.submitted;
            drop(queue);
            self.shared.changed.notify_all();
        }
    }

    /// Whether the dead letters of a ticket are durable.
    #[must_use]
    pub fn is_written(&self, ticket: DeadLetterTicket) -> bool {
        self.shared.written.load(Ordering::Acquire) >= ticket
    }

    /// Waits until the dead letters of a ticket are durable; `false` after the timeout.
    #[must_use]
    pub fn wait(&self, ticket: DeadLetterTicket, timeout: Duration) -> bool {
        self.hurry();
        self.shared.changed.wait_while_for(&mut self.shared.queue.lock(), |_| !self.is_written(ticket), timeout);
        self.is_written(ticket)
    }
}

impl Drop for DeadLetterWriter {
    fn drop(&mut self) {
        let mut queue = self.shared.queue.lock();
        queue.closed = true;
        self.shared.changed.notify_all();
        self.shared.changed.wait_while_for(&mut queue, |queue| !queue.has_ended, CLOSE_TIMEOUT);
    }
}

/// The writer thread. The queue's lock is released during each wait and each write.
fn run(shared: &WriterState, store: &dyn DeadLetterStore) {
    let obstacle = ObstacleReporter::new(ObstacleCause::DeadLetters);
    let is_done = |queue: &Queue| shared.written.load(Ordering::Acquire) == queue.submitted;
    let mut next_write = Instant::now();
    let mut queue = shared.queue.lock();
    loop {
        shared.changed.wait_while(&mut queue, |queue| is_done(queue) && !queue.closed);
        if is_done(&queue) {
            // The queue is closed, and everything is written.
            return;
        }

        // Wait for more dead letters, unless an urgent submission is still unwritten.
        let may_linger = |queue: &mut Queue| queue.urgent <= shared.written.load(Ordering::Acquire) && !queue.closed;
        shared.changed.wait_while_for(&mut queue, may_linger, BACKLOG_LINGER);
        // Even an urgent submission waits for `WRITE_SPACING`.
        shared.changed.wait_while_until(&mut queue, |queue| !queue.closed, next_write);
        next_write = Instant::now() + WRITE_SPACING;

        let submitters = std::mem::take(&mut queue.submitters);
        let dead_letters = std::mem::take(&mut queue.dead_letters);
        queue.bytes = 0;
        let ticket = queue.submitted;

        let mut backoff = RetryPolicy::OUTAGE.backoff();
        while let Err(error) = MutexGuard::unlocked(&mut queue, || store.write(&dead_letters)) {
            report_failure(error, &obstacle);
            shared.is_failing.store(true, Ordering::Relaxed);
            shared.changed.wait_while_for(&mut queue, |queue| !queue.closed, backoff.next_delay());
            if queue.closed {
                return;
            }
        }

        obstacle.clear();
        shared.is_failing.store(false, Ordering::Relaxed);
        shared.written.store(ticket, Ordering::Release);
        for submitter in &submitters {
            submitter.unpark();
        }
        shared.changed.notify_all();
    }
}

/// Shows a failed write to the operator, with advice.
fn report_failure(error: DeadLetterError, obstacle: &ObstacleReporter) {
    match error {
        DeadLetterError::Topic(error) => error.report(obstacle),
        DeadLetterError::Damaged { .. } => obstacle.report(error.to_string(), "then restart"),
        DeadLetterError::Schema(_) | DeadLetterError::Marks(_) => {
            obstacle.report(error.to_string(), "check the object store")
        }
        DeadLetterError::File { path, error } => {
            obstacle.report(format!("a write to {path}: {error}"), "check disk space and permissions");
        }
    }
}

#[cfg(test)]
mod tests {
    use featuregrid_protocol::format_level::FormatLevel;
    use featuregrid_protocol::ids::PartitionId;
    use featuregrid_protocol::time::Timestamp;

    use super::*;
    use crate::ingest::dead_letters::file::DeadLetterFile;

    #[test]
    fn ticket_completes_after_its_dead_letters_are_written() {
        let folder = tempfile::tempdir().unwrap();
        let file = Arc::new(DeadLetterFile::open(&folder.path().join("letters"), || FormatLevel::NEWEST).unwrap());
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
                explanation: None,
            };
            let ticket = writer.submit(vec![dead_letter]);
            if offset % 7 == 0 {
                // The writer thread commits after `BACKLOG_LINGER`, even without a call of `hurry` or `wait`.
                while offset % 2 == 1 && !writer.is_written(ticket) {
                    std::thread::park_timeout(BACKLOG_LINGER);
                }
                assert!(writer.wait(ticket, Duration::from_secs(600)));
                assert!(writer.is_written(ticket) && count() > offset);
            }
        }
        drop(writer);
        assert_eq!(count(), 50);
    }
}
