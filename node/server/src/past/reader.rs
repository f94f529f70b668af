//! Reads past records from history files, import files and intervals of the log, and passes them to a callback.

use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use featuregrid_archive::catalog::PartitionHistory;
use featuregrid_archive::reader::{HistoryFiles, HistoryScan, ScanLength};
use featuregrid_archive::{CheckedHistoryFile, ListedHistoryFile, PastError};
use featuregrid_base::background;
use featuregrid_base::error::ClassifiedError;
use featuregrid_base::log::{LogError, LogEvent};
use featuregrid_files::import::StoredImport;
use featuregrid_object_store::object::ObjectStore;
use featuregrid_protocol::ids::{Offset, PartitionId, SourceId};
use featuregrid_protocol::import::ImportFile;
use featuregrid_protocol::plan::Plan;
use tokio::runtime::Handle;

use super::PastRecord;
use super::record::{StoredRows, TakeRecord};
use crate::ingest::retrying_consumer::RetryingConsumer;
use crate::services::NodeServices;

/// Bounds the time in which a cancellation goes unnoticed.
const POLL_WAIT: Duration = Duration::from_millis(50);
/// How long the log may deliver nothing before a read fails. A broker restart takes less time.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) type FetchedFiles<'a> = Box<dyn Iterator<Item = Result<CheckedHistoryFile, PastError>> + 'a>;

/// A blocking reader of past records. The `read_*` methods return `Break` if the callback has ended the read.
pub(crate) struct PastReader<'a> {
    plan: &'a Plan,
    store: &'a Arc<dyn ObjectStore>,
    runtime: &'a Handle,
    consumer: RetryingConsumer,
    is_cancelled: &'a AtomicBool,
}

/// Runs `work` at low priority. Dropping the future sets the flag that `work` receives, which cancels a [`PastReader`].
pub(crate) async fn read_in_background<T: Send + 'static>(
    work: impl FnOnce(&AtomicBool) -> Result<T, PastError> + Send + 'static,
) -> Result<T, PastError> {
    background::run_cancellable(work).await.map_err(ClassifiedError::internal)?
}

/// Fails if the read has been cancelled.
fn check(is_cancelled: &AtomicBool) -> Result<(), PastError> {
    if is_cancelled.load(Ordering::Relaxed) { Err(PastError::Cancelled) } else { Ok(()) }
}

impl<'a> PastReader<'a> {
    /// `plan` decides how the columns of files are read.
    pub(crate) fn new(plan: &'a Plan, services: &'a NodeServices, is_cancelled: &'a AtomicBool) -> Self {
        let consumer = RetryingConsumer::new(Arc::clone(&services.log));
        Self { plan, store: &services.objects, runtime: &services.runtime, consumer, is_cancelled }
    }

    /// Returns an iterator over the history files that cover `offsets`.
    pub(crate) fn scan<'h>(
        &self,
        history: &'h PartitionHistory,
        offsets: Range<Offset>,
        length: ScanLength,
    ) -> Result<HistoryScan<'h>, PastError> {
        check(self.is_cancelled)?;
        HistoryScan::new(history, self.runtime, offsets, length)
    }

    /// Prefetches and checks these files, and returns one result for each.
    pub(crate) fn fetch(&self, files: Vec<ListedHistoryFile>) -> FetchedFiles<'a> {
        let Self { store, runtime, is_cancelled, .. } = *self;
        Box::new(HistoryFiles::new(store, runtime, files.into_iter()).map(move |file| check(is_cancelled).and(file)))
    }

    pub(crate) fn read_history(
        &self,
        source: SourceId,
        file: CheckedHistoryFile,
        take: &mut TakeRecord<'_>,
    ) -> Result<ControlFlow<()>, PastError> {
        let mut rows = StoredRows { plan: self.plan, take, flow: ControlFlow::Continue(()) };
        let read = file.for_each_block(self.plan, source, |block| {
            check(self.is_cancelled)?;
            if rows.flow.is_continue() { block.read(0..block.row_count(), &mut rows) } else { Ok(()) }
        });
        read.map_err(PastError::of)?;
        Ok(rows.flow)
    }

    /// Reads a file of the import from the row `first` on.
    pub(crate) fn read_import(
        &self,
        source: SourceId,
        import: &StoredImport,
        file: &ImportFile,
        first: Offset,
        take: &mut TakeRecord<'_>,
    ) -> Result<ControlFlow<()>, PastError> {
        check(self.is_cancelled)?;
        let content = self.runtime.block_on(import.read(&**self.store, file)).map_err(PastError::of)?;
        let block = import.block(self.plan, source, file, &content).map_err(PastError::of)?;

        let mut rows = StoredRows { plan: self.plan, take, flow: ControlFlow::Continue(()) };
        block.read((first - file.first_row) as usize..block.row_count(), &mut rows).map_err(PastError::of)?;
        Ok(rows.flow)
    }

    pub(crate) fn read_log(
        &mut self,
        partition: PartitionId,
        offsets: Range<Offset>,
        take: &mut TakeRecord<'_>,
    ) -> Result<ControlFlow<()>, PastError> {
        let mut next = offsets.start;
        // The callback's latest result. A poll cannot be interrupted, so after a break or an error its remaining
        // records are skipped.
        let mut flow = Ok(ControlFlow::Continue(()));
        let mut last_progress = Instant::now();
        if !offsets.is_empty() {
            self.consumer.assign(vec![(partition, next)]);
        }

        while next < offsets.end && matches!(flow, Ok(ControlFlow::Continue(()))) {
            check(self.is_cancelled)?;
            let before = next;
            let polled = self.consumer.poll(POLL_WAIT, &mut |event| match event {
                LogEvent::Record(event_partition, record) if event_partition == partition => {
                    next = next.max(record.offset + 1);
                    if record.offset < offsets.end && matches!(flow, Ok(ControlFlow::Continue(()))) {
                        flow = take(&PastRecord::of_log(&record));
                    }
                }
                LogEvent::End(event_partition, end) if event_partition == partition => next = next.max(end),
                LogEvent::Record(..) | LogEvent::End(..) => {}
            });
            polled.map_err(|error| self.changed_log(partition, error))?;

            if next > before {
                last_progress = Instant::now();
            } else if last_progress.elapsed() >= STALL_TIMEOUT {
                return Err(PastError::LogUnavailable(LogError::Unavailable {
                    what: format!("offset {next} in {}", self.plan.sources.partition_name(partition)),
                    why: "it did not arrive in time".to_owned(),
                    help: "check the brokers, then try again",
                }));
            }
        }
        flow.map_err(PastError::of)
    }

    /// Converts a log error that retries cannot overcome, such as records deleted by retention.
    fn changed_log(&self, partition: PartitionId, error: LogError) -> PastError {
        PastError::Unreadable(match error {
            LogError::Retention { wanted, earliest, .. } => format!(
                "{}: offset {wanted} is needed, but retention has deleted the records before {earliest}; increase the retention, then try again",
                self.plan.sources.partition_name(partition)
            ),
            other => other.to_string(),
        })
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn dropped_future_cancels_the_work() {
        let (has_begun, begun) = oneshot::channel();
        let (has_ended, ended) = oneshot::channel();
        let reading = read_in_background(move |is_cancelled| {
            has_begun.send(()).unwrap();
            while check(is_cancelled).is_ok() {
                std::thread::yield_now();
            }
            has_ended.send(()).unwrap();
            Ok(())
        });
        tokio::select! {
            _ = reading => panic!("the work ends only when it is cancelled"),
            _ = begun => {}
        }
        ended.await.unwrap();
    }
}
