//! Appends records to a log: all in one call, or from a thread at a certain pace.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::anyhow;
use featuregrid_base::clock;
use featuregrid_base::log::{EventLog, LogError, NewRecord};
use featuregrid_base::retry::RetryPolicy;
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::time::Timestamp;
use featuregrid_simulations::workload::GeneratedRecord;

/// Records per append: one commit of the embedded log or one producer batch.
const APPEND_RECORDS: usize = 4096;

/// Appends all records to the first source. Returns the next offset of each partition that got records.
pub(crate) fn append(
    log: &dyn EventLog,
    records: impl Iterator<Item = GeneratedRecord>,
) -> Result<OffsetVector, LogError> {
    let mut records = records.map(new_record).peekable();
    let mut ends = OffsetVector::default();
    while records.peek().is_some() {
        let batch = Vec::from_iter(records.by_ref().take(APPEND_RECORDS));
        ends.raise(&append_batch(log, &batch)?);
    }
    Ok(ends)
}

/// Like [`append`], from another thread, which stops if the future is dropped.
pub(crate) async fn fill(
    log: Arc<dyn EventLog>,
    records: impl Iterator<Item = GeneratedRecord> + Send + 'static,
) -> anyhow::Result<()> {
    WorkloadProducer::start(records, ProducerPace::FullSpeed, log)?.finish().await.appended().map(drop)
}

pub(super) fn append_batch(log: &dyn EventLog, batch: &[NewRecord]) -> Result<OffsetVector, LogError> {
    let mut ends = OffsetVector::default();
    for position in log.append(batch)? {
        let end = ends.0.entry(position.partition).or_default();
        *end = (*end).max(position.offset + 1);
    }
    Ok(ends)
}

pub(crate) fn new_record(record: GeneratedRecord) -> NewRecord {
    let GeneratedRecord { key, log_timestamp, payload, .. } = record;
    NewRecord { source: SourceId(0), key: Some(key), timestamp: log_timestamp, payload, ..NewRecord::default() }
}

/// When records are appended.
pub enum ProducerPace {
    /// As fast as the log accepts them.
    FullSpeed,
    /// Each record when the clock reaches its timestamp, with a pause of `step` between appends. With
    /// `outlasts_outages`, records that cannot be appended during a log outage are skipped.
    RealTime { step: Duration, outlasts_outages: bool },
    /// Each item is the number of records that are due since the start. The iterator blocks between its items.
    Counts(Box<dyn Iterator<Item = u64> + Send>),
}

impl ProducerPace {
    /// The default real-time pace. The step is small compared with the freshness that the demo shows. Skipping records
    /// in an outage is safe, because results are compared with the actual log.
    pub const REAL_TIME: Self = Self::RealTime { step: Duration::from_millis(5), outlasts_outages: true };
}

/// Counters and stop flag, shared with the thread.
#[derive(Debug, Default)]
struct ProducerProgress {
    stop: AtomicBool,
    records: AtomicU64,
    bytes: AtomicU64,
}

/// A thread that appends records until they run out, or it is stopped or dropped.
pub struct WorkloadProducer {
    progress: Arc<ProducerProgress>,
    thread: Option<JoinHandle<anyhow::Result<()>>>,
}

#[derive(Debug)]
pub struct ProducerSummary {
    /// Records that were appended.
    pub records: u64,
    /// Bytes of their keys and payloads.
    pub bytes: u64,
    /// The error that ended the thread early, if any.
    pub result: anyhow::Result<()>,
}

impl WorkloadProducer {
    /// Appends to the first source of `log`.
    pub fn start(
        records: impl Iterator<Item = GeneratedRecord> + Send + 'static,
        pace: ProducerPace,
        log: Arc<dyn EventLog>,
    ) -> std::io::Result<Self> {
        Self::start_with(records.map(new_record), pace, move |batch| Ok(log.append(batch).map(drop)?))
    }

    /// Calls `append` with each batch that is due.
    pub(crate) fn start_with(
        records: impl Iterator<Item = NewRecord> + Send + 'static,
        pace: ProducerPace,
        append: impl FnMut(&[NewRecord]) -> anyhow::Result<()> + Send + 'static,
    ) -> std::io::Result<Self> {
        let progress = Arc::new(ProducerProgress::default());
        let thread_progress = Arc::clone(&progress);
        let thread = std::thread::Builder::new().name("producer".to_owned()).spawn(move || {
            produce(records, pace, append, &thread_progress)
                .inspect_err(|error| tracing::error!(%error, "the records ended early"))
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

    /// Stops the thread after its current batch.
    pub async fn stop(self) -> ProducerSummary {
        self.progress.stop.store(true, Ordering::Relaxed);
        self.finish().await
    }

    /// Waits until the records have run out.
    pub(crate) async fn finish(mut self) -> ProducerSummary {
        let thread = self.thread.take();
        let joined = tokio::task::spawn_blocking(move || thread?.join().ok()).await.ok().flatten();
        let result = joined.unwrap_or_else(|| Err(anyhow!("the producer panicked")));
        ProducerSummary { records: self.records(), bytes: self.progress.bytes.load(Ordering::Relaxed), result }
    }
}

impl ProducerSummary {
    /// The number of records, unless the thread has ended early.
    pub(crate) fn appended(self) -> anyhow::Result<u64> {
        self.result.map(|()| self.records).map_err(|error| error.context("cannot append the events"))
    }
}

impl Drop for WorkloadProducer {
    fn drop(&mut self) {
        self.progress.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            // The thread has already logged any error.
            let _ = thread.join();
        }
    }
}

fn produce(
    records: impl Iterator<Item = NewRecord>,
    mut pace: ProducerPace,
    mut append: impl FnMut(&[NewRecord]) -> anyhow::Result<()>,
    progress: &ProducerProgress,
) -> anyhow::Result<()> {
    let mut records = records.peekable();
    let mut backoff = RetryPolicy::OUTAGE.backoff();
    let mut allowed = 0;

    while !progress.stop.load(Ordering::Relaxed) && records.peek().is_some() {
        let appended = progress.records.load(Ordering::Relaxed);
        // The pace limits either the total number of records or their timestamps.
        let (count_limit, time_limit) = match &mut pace {
            ProducerPace::FullSpeed => (u64::MAX, Timestamp::MAX),
            ProducerPace::RealTime { .. } => (u64::MAX, clock::wall()),
            ProducerPace::Counts(counts) => {
                if appended >= allowed {
                    allowed = counts.next().unwrap_or(u64::MAX);
                }
                (allowed, Timestamp::MAX)
            }
        };
        let room = count_limit.saturating_sub(appended).min(APPEND_RECORDS as u64) as usize;
        let batch: Vec<_> =
            std::iter::from_fn(|| records.next_if(|record| record.timestamp <= time_limit)).take(room).collect();

        if !batch.is_empty() {
            let may_skip = appended > 0 && matches!(pace, ProducerPace::RealTime { outlasts_outages: true, .. });
            match append(&batch) {
                Err(error) if may_skip && is_outage(&error) => {
                    tracing::warn!(%error, count = batch.len(), "skipping simulated records");
                    backoff.pause_thread();
                    continue;
                }
                result => result?,
            }
            backoff.reset();
            let bytes: usize =
                batch.iter().flat_map(|record| [&record.key, &record.payload]).flatten().map(Vec::len).sum();
            progress.records.fetch_add(batch.len() as u64, Ordering::Relaxed);
            progress.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        }

        if let ProducerPace::RealTime { step, .. } = pace
            && batch.len() < APPEND_RECORDS
        {
            std::thread::park_timeout(step);
        }
    }
    Ok(())
}

fn is_outage(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(LogError::Unavailable { .. } | LogError::Unconfirmed(_)))
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;

    use super::*;

    #[tokio::test]
    async fn counts_decide_the_batches() {
        let sizes = Arc::new(Mutex::new(Vec::new()));
        let recorded = Arc::clone(&sizes);
        let append = move |batch: &[NewRecord]| {
            recorded.lock().push(batch.len());
            Ok(())
        };
        let pace = ProducerPace::Counts(Box::new([2, 2, 1, 7].into_iter()));
        let producer = WorkloadProducer::start_with(std::iter::repeat_n(NewRecord::default(), 10), pace, append);
        assert_eq!(producer.unwrap().finish().await.appended().unwrap(), 10);
        assert_eq!(*sizes.lock(), [2, 5, 3]);
    }
}
