//! A thread that appends generated records to a log, at full speed or in real time.

use std::iter::Peekable;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use featuregrid_base::clock;
use featuregrid_base::log::backoff::RetryBackoff;
use featuregrid_base::log::{EventLog, LogError};
use featuregrid_protocol::position::OffsetVector;
use featuregrid_simulations::workload::{GeneratedRecord, RecordGenerator};

use super::{APPEND_RECORDS, append};

/// Interval between real-time appends; small compared with the freshness that the demo shows.
const STEP: Duration = Duration::from_millis(5);

/// When records are appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProducerPace {
    /// As fast as the log accepts them.
    FullSpeed,
    /// Each at its own CreateTime.
    RealTime,
}

/// Counters and stop flag, shared with the thread.
#[derive(Debug, Default)]
struct ProducerProgress {
    stop: AtomicBool,
    records: AtomicU64,
    bytes: AtomicU64,
}

/// A thread that appends records until they run out or it is stopped.
pub struct WorkloadProducer {
    progress: Arc<ProducerProgress>,
    thread: Option<JoinHandle<Result<(), LogError>>>,
}

#[derive(Debug)]
pub struct ProducerSummary {
    /// Records that were appended.
    pub records: u64,
    /// Bytes of their keys and payloads.
    pub bytes: u64,
    /// The log error that ended the thread early, if any.
    pub result: Result<(), LogError>,
}

impl WorkloadProducer {
    pub fn start(
        records: Box<dyn RecordGenerator>,
        pace: ProducerPace,
        log: Arc<dyn EventLog>,
    ) -> std::io::Result<Self> {
        Self::start_observed(records, pace, log, |_| {})
    }

    /// Like [`Self::start`], and calls `on_append` with the new ends of the partitions after each append.
    pub fn start_observed(
        records: Box<dyn RecordGenerator>,
        pace: ProducerPace,
        log: Arc<dyn EventLog>,
        on_append: impl Fn(&OffsetVector) + Send + 'static,
    ) -> std::io::Result<Self> {
        let progress = Arc::new(ProducerProgress::default());
        let own = Arc::clone(&progress);
        let thread = std::thread::Builder::new().name("player".to_owned()).spawn(move || {
            let result = produce(records, pace, &*log, &own, &on_append);
            if let Err(error) = &result {
                tracing::error!(%error, "the simulated records ended early");
            }
            result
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
    pub fn stop(mut self) -> ProducerSummary {
        let result = self.end().unwrap_or(Ok(()));
        ProducerSummary { records: self.records(), bytes: self.progress.bytes.load(Ordering::Relaxed), result }
    }

    fn end(&mut self) -> Option<Result<(), LogError>> {
        self.progress.stop.store(true, Ordering::Relaxed);
        let joined = self.thread.take()?.join();
        joined.map_err(|_| tracing::error!("the record generator panicked")).ok()
    }
}

impl Drop for WorkloadProducer {
    fn drop(&mut self) {
        // The thread has already logged any error.
        let _ = self.end();
    }
}

fn produce(
    records: Box<dyn RecordGenerator>,
    pace: ProducerPace,
    log: &dyn EventLog,
    progress: &ProducerProgress,
    on_append: &dyn Fn(&OffsetVector),
) -> Result<(), LogError> {
    let mut records = records.peekable();
    let mut backoff = RetryBackoff::default();
    while !progress.stop.load(Ordering::Relaxed) && records.peek().is_some() {
        let batch = next_batch(&mut records, pace);
        let bytes: usize =
            batch.iter().map(|record| record.key.len() + record.payload.as_ref().map_or(0, Vec::len)).sum();
        let count = batch.len() as u64;
        if count > 0 {
            // A real-time run outlasts an outage. Its results are compared with the log, whatever that holds.
            let may_skip = pace == ProducerPace::RealTime && progress.records.load(Ordering::Relaxed) > 0;
            match append(log, &mut batch.into_iter()) {
                Err(error @ (LogError::Unavailable { .. } | LogError::Unconfirmed(_))) if may_skip => {
                    tracing::warn!(%error, count, "skipping simulated records");
                    std::thread::park_timeout(backoff.next_delay());
                    continue;
                }
                appended => on_append(&appended?),
            }
            backoff.reset();
            progress.records.fetch_add(count, Ordering::Relaxed);
            progress.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        }
        if pace == ProducerPace::RealTime {
            std::thread::park_timeout(STEP);
        }
    }
    Ok(())
}

fn next_batch(records: &mut Peekable<Box<dyn RecordGenerator>>, pace: ProducerPace) -> Vec<GeneratedRecord> {
    let now = clock::wall();
    let mut batch = Vec::new();
    while batch.len() < APPEND_RECORDS
        && let Some(record) = records.next_if(|record| pace == ProducerPace::FullSpeed || record.log_timestamp <= now)
    {
        batch.push(record);
    }
    batch
}
