//! A thread that appends generated records to a log, at full speed or in real time.

use std::iter::Peekable;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use featuregrid_server::clock;
use featuregrid_server::ingest::{EventLog, LogError};
use featuregrid_simulations::workload::{GeneratedRecord, RecordGenerator};

use super::{APPEND_RECORDS, append};

/// Interval between real-time appends; small compared with the freshness that the demo shows.
const STEP: Duration = Duration::from_millis(5);

/// When records are appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pace {
    /// As fast as the log accepts them.
    AtOnce,
    /// Each at its own CreateTime.
    InTime,
}

/// Counters and stop flag, shared with the thread.
#[derive(Debug, Default)]
struct Progress {
    stop: AtomicBool,
    records: AtomicU64,
    bytes: AtomicU64,
}

/// A thread that appends records until they run out or it is stopped.
pub struct Player {
    progress: Arc<Progress>,
    thread: Option<JoinHandle<Result<(), LogError>>>,
}

#[derive(Debug)]
pub struct Played {
    /// Records that were appended.
    pub records: u64,
    /// Bytes of their keys and payloads.
    pub bytes: u64,
    /// The log error that ended the thread early, if any.
    pub done: Result<(), LogError>,
}

impl Player {
    pub fn start(records: Box<dyn RecordGenerator>, pace: Pace, log: Arc<dyn EventLog>) -> std::io::Result<Self> {
        let progress = Arc::new(Progress::default());
        let own = Arc::clone(&progress);
        let thread = std::thread::Builder::new().name("player".to_owned()).spawn(move || {
            let done = play(records, pace, &*log, &own);
            if let Err(error) = &done {
                tracing::error!(%error, "the simulated records ended early");
            }
            done
        })?;
        Ok(Self { progress, thread: Some(thread) })
    }

    /// How many records were appended.
    #[must_use]
    pub fn records(&self) -> u64 {
        self.progress.records.load(Ordering::Relaxed)
    }

    #[must_use]
    pub fn is_done(&self) -> bool {
        self.thread.as_ref().is_none_or(JoinHandle::is_finished)
    }

    /// Stops the thread after its current batch and returns the totals.
    #[must_use]
    pub fn stop(mut self) -> Played {
        let done = self.end().unwrap_or(Ok(()));
        Played { records: self.records(), bytes: self.progress.bytes.load(Ordering::Relaxed), done }
    }

    fn end(&mut self) -> Option<Result<(), LogError>> {
        self.progress.stop.store(true, Ordering::Relaxed);
        let joined = self.thread.take()?.join();
        joined.map_err(|_| tracing::error!("the record generator panicked")).ok()
    }
}

impl Drop for Player {
    fn drop(&mut self) {
        // The thread has already logged any error.
        let _ = self.end();
    }
}

fn play(
    records: Box<dyn RecordGenerator>,
    pace: Pace,
    log: &dyn EventLog,
    progress: &Progress,
) -> Result<(), LogError> {
    let mut records = records.peekable();
    while !progress.stop.load(Ordering::Relaxed) && records.peek().is_some() {
        let batch = next_batch(&mut records, pace);
        let bytes: usize =
            batch.iter().map(|record| record.key.len() + record.payload.as_ref().map_or(0, Vec::len)).sum();
        let count = batch.len() as u64;
        if count > 0 {
            append(log, &mut batch.into_iter())?;
            progress.records.fetch_add(count, Ordering::Relaxed);
            progress.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        }
        if pace == Pace::InTime {
            std::thread::park_timeout(STEP);
        }
    }
    Ok(())
}

fn next_batch(records: &mut Peekable<Box<dyn RecordGenerator>>, pace: Pace) -> Vec<GeneratedRecord> {
    let now = clock::wall();
    let mut batch = Vec::new();
    while batch.len() < APPEND_RECORDS
        && let Some(record) = records.next_if(|record| pace == Pace::AtOnce || record.log_timestamp <= now)
    {
        batch.push(record);
    }
    batch
}
