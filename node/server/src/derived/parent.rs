//! Supplies the loader of a derived source with the records of its *parent*, the source whose events it enriches.
//! Records come from the parent's log, or from its event history where retention has deleted them from the log.
//!
//! The loader may write only records that are *visible*, which means that this node has applied them in the parent.
//!
//! Each partition of the derived source mirrors the parent's partition with the same number. `root_partition` maps from
//! the former to the latter, and `in_source` maps back.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use featuregrid_actors::decode::{LogEndSample, RawRecord};
use featuregrid_actors::derived::DerivedLoader;
use featuregrid_archive::PastError;
use featuregrid_archive::catalog::SourceHistory;
use featuregrid_archive::reader::{HistoryPiece, ScanLength};
use featuregrid_base::clock;
use featuregrid_base::error::ClassifiedError;
use featuregrid_base::log::{LogError, LogEvent};
use featuregrid_protocol::ids::{Offset, PartitionId, SourceId};
use featuregrid_protocol::position::{LogCursor, OffsetVector};

use crate::ingest::retrying_consumer::RetryingConsumer;
use crate::past::{PastReader, PastRecord};
use crate::services::NodeServices;

/// The longest time for which one call reads the log.
const TURN: Duration = Duration::from_millis(500);
const POLL_WAIT: Duration = Duration::from_millis(10);

/// A blocking reader of the parent's records. All partition ids in its interface are those of the derived source.
pub(super) struct ParentReader<'a> {
    services: &'a NodeServices,
    source: SourceId,
    buffer_bytes: usize,
    consumer: RetryingConsumer,
    /// Whether the consumer is at the offsets of the loader.
    is_assigned: bool,
    /// The partitions whose next records were deleted from the log, each with the log's earliest offset.
    truncated: BTreeMap<PartitionId, Offset>,
    /// The history of the parent while partitions are truncated. A failure closes it, so that it is opened again.
    history: Option<SourceHistory>,
    /// The partitions that are on hold, each with its visible offset at that time. A held partition is not read until
    /// its visible offset changes.
    held: BTreeMap<PartitionId, Offset>,
    /// The visible offsets that the loader is working towards, and when they were sampled.
    ///
    /// A lookup that finds nothing may wait for a match, for a time that counts from the record's arrival. If a record
    /// arrived only when it was read, every buffer of a long backlog would wait anew. So all records below these
    /// offsets count as having arrived by the time of the sample.
    backlog: Option<LogEndSample>,
}

impl<'a> ParentReader<'a> {
    pub(super) fn new(services: &'a NodeServices, source: SourceId, buffer_bytes: usize) -> Self {
        let consumer = RetryingConsumer::new(Arc::clone(&services.log));
        Self {
            services,
            source,
            buffer_bytes,
            consumer,
            is_assigned: false,
            truncated: BTreeMap::new(),
            history: None,
            held: BTreeMap::new(),
            backlog: None,
        }
    }

    /// Makes the consumer seek before its next read. Must be called whenever the loader starts or stops a partition.
    pub(super) fn reassign(&mut self) {
        self.is_assigned = false;
    }

    /// How far this node has applied the parent.
    pub(super) fn visible(&self, loader: &DerivedLoader, partitions: &[PartitionId]) -> OffsetVector {
        let visible = self.services.visible.offsets();
        // Before the node has applied any record of a partition, it is at the partition's start offset.
        let of_parent = |parent| visible.get(parent).max(self.services.progress.start_offset(parent));
        OffsetVector(
            partitions
                .iter()
                .map(|partition| (*partition, of_parent(loader.plan().sources.root_partition(*partition))))
                .collect(),
        )
    }

    /// Whether the parent has visible records that the loader has not read.
    pub(super) fn is_ahead(&self, loader: &DerivedLoader, partitions: &[PartitionId]) -> bool {
        !has_reached(loader, &self.visible(loader, partitions))
    }

    /// Prevents a stalled partition from occupying the buffer that all partitions share.
    ///
    /// The consumer can read beyond the visible offsets, and such records stay in the buffer until they are visible. So
    /// when the buffer is full, each partition that has only such records is put on hold. Earlier holds end if their
    /// partitions have advanced.
    fn hold_unapplied(&mut self, loader: &mut DerivedLoader, partitions: &[PartitionId]) {
        let visible = self.visible(loader, partitions);
        let held_before = self.held.len();
        self.held.retain(|partition, offset| visible.get(*partition) == *offset);
        if self.held.len() < held_before {
            self.reassign();
        }

        if loader.bytes() < self.buffer_bytes {
            return;
        }
        for (partition, offset) in visible.0 {
            let is_visible_part_written = self.services.segment_logs.of_derived(partition).end() >= offset;
            if is_visible_part_written && loader.next_offset(partition).is_some_and(|next| next > offset) {
                // Stopping frees the buffered records. The caller starts the partition again at the end of its derived
                // log, so these records are read anew when the hold ends.
                loader.stop(partition);
                self.held.insert(partition, offset);
                self.reassign();
            }
        }
    }

    /// Reads up to the offsets that are visible now, as far as the buffer allows.
    pub(super) fn read(
        &mut self,
        loader: &mut DerivedLoader,
        partitions: &[PartitionId],
    ) -> Result<(), ClassifiedError> {
        self.hold_unapplied(loader, partitions);
        if self.backlog.as_ref().is_none_or(|backlog| has_reached(loader, &backlog.ends)) {
            self.backlog = Some(LogEndSample { ends: self.visible(loader, partitions), at: clock::monotonic() });
        }

        // A failing partition must not block the others, so the first error is returned only at the end.
        let history_result = self.read_truncated(loader);
        let in_log: Vec<_> = partitions
            .iter()
            .copied()
            .filter(|partition| !self.truncated.contains_key(partition) && !self.held.contains_key(partition))
            .collect();
        let log_result = self.read_log(loader, &in_log);
        history_result.and(log_result)
    }

    /// Reads a batch of history for each truncated partition, and returns the first error.
    fn read_truncated(&mut self, loader: &mut DerivedLoader) -> Result<(), ClassifiedError> {
        let mut outcome = Ok(());
        for (partition, earliest) in std::mem::take(&mut self.truncated) {
            let result = self.read_history(loader, partition, earliest).map_err(ClassifiedError::from);
            outcome = outcome.and(result);
            match loader.next_offset(partition) {
                Some(next) if next < earliest => _ = self.truncated.insert(partition, earliest),
                // The partition has reached the log, or was stopped.
                _ => self.reassign(),
            }
        }
        if outcome.is_err() || self.truncated.is_empty() {
            self.history = None;
        }
        outcome
    }

    fn read_log(&mut self, loader: &mut DerivedLoader, partitions: &[PartitionId]) -> Result<(), ClassifiedError> {
        if !self.is_assigned {
            self.is_assigned = true;
            let start = |partition: &PartitionId| {
                Some((loader.plan().sources.root_partition(*partition), loader.next_offset(*partition)?))
            };
            self.consumer.assign(partitions.iter().filter_map(start).collect());
        }

        let goal = self.visible(loader, partitions);
        let began = Instant::now();
        let mut loader_result = Ok(());
        while self.is_assigned
            && !has_reached(loader, &goal)
            && loader.bytes() < self.buffer_bytes
            && began.elapsed() < TURN
        {
            let polled = self.consumer.poll(POLL_WAIT, &mut |event| match event {
                // A poll cannot be aborted, so its events after a failure are ignored.
                _ if loader_result.is_err() => {}
                LogEvent::Record(parent, record) => {
                    loader_result = pass_to_loader(
                        self.services,
                        self.backlog.as_ref(),
                        loader,
                        parent.in_source(self.source),
                        &record,
                    )
                }
                LogEvent::End(parent, end) => loader.skip_to(parent.in_source(self.source), LogCursor::start(end)),
            });
            // After a failure, the consumer may be ahead of the loader, and must seek again.
            self.is_assigned = polled.is_ok() && loader_result.is_ok();
            match polled {
                Err(LogError::Retention { partition, earliest, .. }) => {
                    self.truncated.insert(partition.in_source(self.source), earliest);
                    self.history = None;
                }
                polled => polled?,
            }
        }
        loader_result
    }

    /// Reads one batch of history files, towards the offset `earliest` at which the log begins.
    fn read_history(
        &mut self,
        loader: &mut DerivedLoader,
        partition: PartitionId,
        earliest: Offset,
    ) -> Result<(), PastError> {
        let plan = Arc::clone(loader.plan());
        let parent = plan.sources.root_partition(partition);
        let Some(first) = loader.next_offset(partition) else { return Ok(()) };
        if loader.bytes() >= self.buffer_bytes {
            return Ok(());
        }

        let source_history = match &mut self.history {
            Some(opened) => opened,
            unopened => {
                let name = &plan.sources[parent.source()].name;
                unopened.insert(self.services.runtime.block_on(self.services.history_of(&plan, name))?)
            }
        };
        let history = source_history.partition(parent.number());
        let lacks = |offset, detail: String| {
            let advice = "restore its files, or remove the derived source and add it again";
            PastError::Unreadable(format!(
                "{}: the topic has deleted offset {offset}, and the event history lacks it{detail}; {advice}",
                plan.sources.partition_name(parent)
            ))
        };

        let skipped_to = plan.sources[parent.source()].stream().skips.get(&parent).map_or(0, |skip| skip.next);
        let is_cancelled = AtomicBool::new(false);
        let reader = PastReader::new(&plan, self.services, &is_cancelled);
        for piece in reader.scan(&history, first..earliest, ScanLength::OneBatch)? {
            let file = match piece? {
                // A file with `is_missing` is a placeholder for records that were deleted before they could be
                // archived.
                HistoryPiece::File(file) if !file.footer.is_missing => *file,
                // The operator has accepted the loss by resuming the parent after a gap.
                HistoryPiece::File(file) if file.footer.to.next <= skipped_to => {
                    loader.skip_to(partition, LogCursor { next: file.footer.to.next, max: file.footer.to.max });
                    continue;
                }
                HistoryPiece::File(file) => return Err(lacks(file.footer.from.next.max(first), String::new())),
                HistoryPiece::Gap(offset, lost) => {
                    return Err(lacks(offset, format!(" ({} {})", lost.object, lost.problem)));
                }
            };

            let end = LogCursor { next: file.footer.to.next, max: file.footer.to.max };
            let flow = reader.read_history(parent.source(), file, &mut |record: &PastRecord<'_>| {
                if let Some(raw) = record.raw() {
                    pass_to_loader(self.services, self.backlog.as_ref(), loader, partition, raw)
                        .map_err(anyhow::Error::new)?;
                }
                Ok(if loader.bytes() < self.buffer_bytes { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
            })?;
            if flow.is_break() {
                break;
            }
            loader.skip_to(partition, end);
        }
        Ok(())
    }
}

/// Whether the loader has read up to `goal` in all partitions that it is running.
fn has_reached(loader: &DerivedLoader, goal: &OffsetVector) -> bool {
    goal.0.iter().all(|(partition, end)| loader.next_offset(*partition).is_none_or(|next| next >= *end))
}

/// Passes a record to the loader, with the earliest time at which it is known to have been in the log.
fn pass_to_loader(
    services: &NodeServices,
    backlog: Option<&LogEndSample>,
    loader: &mut DerivedLoader,
    partition: PartitionId,
    record: &RawRecord<'_>,
) -> Result<(), ClassifiedError> {
    let sampled = services.progress.arrival(loader.plan().sources.root_partition(partition), record.offset);
    let in_backlog = backlog.filter(|sample| record.offset < sample.ends.get(partition)).map(|sample| sample.at);
    let arrived = in_backlog.into_iter().chain(sampled).min();

    loader.record(partition, record, arrived.unwrap_or_else(clock::monotonic), |needed| {
        services
            .schemas
            .get(needed)
            .map_err(|pending| services.schemas.classify(&pending).context(format!("schema {}", needed.id)))
    })
}
