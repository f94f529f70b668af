//! Passes on the records of history files, of import files and of intervals of the log, inside a node.

use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use featuregrid_base::background;
use featuregrid_base::error::ClassifiedError;
use featuregrid_base::log::{LogError, LogEvent};
use featuregrid_files::import::StoredImport;
use featuregrid_files::past::{CheckedHistoryFile, ListedHistoryFile, PastError, fetch_import_file};
use featuregrid_object_store::object::ObjectStore;
use featuregrid_protocol::ids::{Offset, PartitionId, SourceId};
use featuregrid_protocol::import::ImportFile;
use featuregrid_protocol::plan::Plan;
use futures_util::future::join_all;
use tokio::runtime::Handle;

use super::PastRecord;
use super::record::{StoredRows, TakeRecord};
use crate::ingest::retrying_consumer::RetryingConsumer;
use crate::services::NodeServices;

/// Bounds the time in which a cancellation goes unnoticed.
const POLL_WAIT: Duration = Duration::from_millis(50);
/// How long the log may deliver nothing. A broker that restarts is back earlier.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// Its methods block. Each that passes on records returns whether their receiver has ended the reading.
pub(crate) struct PastReader<'a> {
    plan: &'a Plan,
    store: &'a dyn ObjectStore,
    runtime: &'a Handle,
    consumer: RetryingConsumer,
    is_cancelled: &'a AtomicBool,
}

/// Runs `work` at low priority. Dropping the future sets its argument, which cancels a [`PastReader`].
pub(crate) async fn read_in_background<T: Send + 'static>(
    work: impl FnOnce(&AtomicBool) -> Result<T, PastError> + Send + 'static,
) -> Result<T, PastError> {
    background::run_cancellable(work).await.map_err(ClassifiedError::internal)?
}

fn check(is_cancelled: &AtomicBool) -> Result<(), PastError> {
    if is_cancelled.load(Ordering::Relaxed) { Err(PastError::Cancelled) } else { Ok(()) }
}

impl<'a> PastReader<'a> {
    /// `plan` decides how the columns of files are read.
    pub(crate) fn new(plan: &'a Plan, services: &'a NodeServices, is_cancelled: &'a AtomicBool) -> Self {
        let consumer = RetryingConsumer::new(Arc::clone(&services.log));
        Self { plan, store: &*services.objects, runtime: &services.runtime, consumer, is_cancelled }
    }

    pub(crate) fn fetch(&self, file: &ListedHistoryFile) -> Result<CheckedHistoryFile, PastError> {
        check(self.is_cancelled)?;
        self.runtime.block_on(file.fetch(self.store))
    }

    /// Like [`Self::fetch`], for several files at the same time.
    pub(crate) fn fetch_all(&self, files: &[ListedHistoryFile]) -> Vec<Result<CheckedHistoryFile, PastError>> {
        self.runtime.block_on(join_all(files.iter().map(|file| file.fetch(self.store))))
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
        let block = self.runtime.block_on(fetch_import_file(self.store, self.plan, source, import, file))?;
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
        let mut flow = Ok(ControlFlow::Continue(()));
        let mut last_progress = Instant::now();
        if !offsets.is_empty() {
            self.consumer.assign(vec![(partition, next)]);
        }
        while next < offsets.end && matches!(flow, Ok(ControlFlow::Continue(()))) {
            check(self.is_cancelled)?;
            let before = next;
            let polled = self.consumer.poll(POLL_WAIT, &mut |event| match event {
                LogEvent::Record(of, record) if of == partition => {
                    next = next.max(record.offset + 1);
                    if record.offset < offsets.end && matches!(flow, Ok(ControlFlow::Continue(()))) {
                        flow = take(&PastRecord::of_log(&record));
                    }
                }
                LogEvent::End(of, end) if of == partition => next = next.max(end),
                LogEvent::Record(..) | LogEvent::End(..) => {}
            });
            polled.map_err(|error| self.changed_log(partition, error))?;
            if next > before {
                last_progress = Instant::now();
            } else if last_progress.elapsed() >= STALL_TIMEOUT {
                return Err(PastError::LogUnavailable(LogError::Unavailable {
                    what: format!("offset {next} in {}", self.plan.partition_name(partition)),
                    why: "it did not arrive in time".to_owned(),
                    help: "check the brokers, then try again",
                }));
            }
        }
        flow.map_err(PastError::of)
    }

    fn changed_log(&self, partition: PartitionId, error: LogError) -> PastError {
        PastError::Unreadable(match error {
            LogError::Retention { wanted, earliest, .. } => format!(
                "{}: offset {wanted} is needed, but retention has deleted the records before {earliest}; increase the retention, then try again",
                self.plan.partition_name(partition)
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
