//! Passes the records of the parent to a loader: from its log, or from its event history where the log has deleted
//! them.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use featuregrid_actors::decode::{LogEndSample, RawRecord};
use featuregrid_actors::lookups::DerivedLoader;
use featuregrid_archive::PastError;
use featuregrid_archive::catalog::SourceHistory;
use featuregrid_archive::reader::{HistoryPiece, ScanLength};
use featuregrid_base::clock;
use featuregrid_base::log::{LogError, LogEvent};
use featuregrid_protocol::ids::{Offset, PartitionId, SourceId};
use featuregrid_protocol::position::{LogCursor, OffsetVector};

use crate::ingest::retrying_consumer::RetryingConsumer;
use crate::past::{PastReader, PastRecord};
use crate::services::NodeServices;

/// The longest time for which a round reads.
const TURN: Duration = Duration::from_millis(500);
const POLL_WAIT: Duration = Duration::from_millis(10);

/// Its methods take partitions of the derived source, and block.
pub(super) struct ParentReader<'a> {
    services: &'a NodeServices,
    source: SourceId,
    buffer_bytes: usize,
    consumer: RetryingConsumer,
    /// Whether the consumer is at the offsets of the loader.
    is_assigned: bool,
    /// The partitions that need deleted records, each with the first offset that the log has.
    truncated: BTreeMap<PartitionId, Offset>,
    /// The history of the parent while partitions are truncated. It is opened again after a failure.
    history: Option<SourceHistory>,
    /// The partitions that are not read until the node has applied more than this offset.
    held: BTreeMap<PartitionId, Offset>,
    /// Since when the parent has had the records that are read next. Those of a backlog thus share one `wait`.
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

    /// Must follow each start and stop of a partition.
    pub(super) fn reassign(&mut self) {
        self.is_assigned = false;
    }

    /// How far this node has applied the parent.
    pub(super) fn visible(&self, loader: &DerivedLoader, partitions: &[PartitionId]) -> OffsetVector {
        let visible = self.services.visible.offsets();
        let of_parent = |parent| visible.get(parent).max(self.services.progress.start_offset(parent));
        OffsetVector(partitions.iter().map(|it| (*it, of_parent(loader.plan().root_partition(*it)))).collect())
    }

    pub(super) fn is_ahead(&self, loader: &DerivedLoader, partitions: &[PartitionId]) -> bool {
        !has_reached(loader, &self.visible(loader, partitions))
    }

    /// A partition that the node does not apply must leave the buffer to the others.
    fn hold_unapplied(&mut self, loader: &mut DerivedLoader, partitions: &[PartitionId]) {
        let visible = self.visible(loader, partitions);
        self.is_assigned &= self.held.extract_if(.., |it, offset| visible.get(*it) != *offset).count() == 0;
        if loader.bytes() < self.buffer_bytes {
            return;
        }
        for (partition, offset) in visible.0 {
            if self.services.table_logs.of_derived(partition).end() >= offset
                && loader.next_offset(partition) > Some(offset)
            {
                loader.stop(partition);
                self.held.insert(partition, offset);
                self.reassign();
            }
        }
    }

    /// Reads up to the offsets that are visible now, as far as the buffer allows.
    pub(super) fn read(&mut self, loader: &mut DerivedLoader, partitions: &[PartitionId]) -> Result<(), String> {
        self.hold_unapplied(loader, partitions);
        if self.backlog.as_ref().is_none_or(|backlog| has_reached(loader, &backlog.ends)) {
            self.backlog = Some(LogEndSample { ends: self.visible(loader, partitions), at: clock::monotonic() });
        }
        let mut outcome = Ok(());
        for (partition, earliest) in std::mem::take(&mut self.truncated) {
            outcome = outcome.and(self.read_history(loader, partition, earliest).map_err(|error| error.to_string()));
            match loader.next_offset(partition) {
                Some(next) if next < earliest => _ = self.truncated.insert(partition, earliest),
                _ => self.reassign(),
            }
        }
        if outcome.is_err() || self.truncated.is_empty() {
            self.history = None;
        }
        let in_log: Vec<_> = partitions
            .iter()
            .copied()
            .filter(|it| !self.truncated.contains_key(it) && !self.held.contains_key(it))
            .collect();
        outcome.and(self.read_log(loader, &in_log))
    }

    fn read_log(&mut self, loader: &mut DerivedLoader, partitions: &[PartitionId]) -> Result<(), String> {
        if !std::mem::replace(&mut self.is_assigned, true) {
            let start = |it: &PartitionId| Some((loader.plan().root_partition(*it), loader.next_offset(*it)?));
            self.consumer.assign(partitions.iter().filter_map(start).collect());
        }
        let goal = self.visible(loader, partitions);
        let began = Instant::now();
        let mut taken = Ok(());
        while self.is_assigned
            && !has_reached(loader, &goal)
            && loader.bytes() < self.buffer_bytes
            && began.elapsed() < TURN
        {
            let polled = self.consumer.poll(POLL_WAIT, &mut |event| match event {
                _ if taken.is_err() => {}
                LogEvent::Record(of, record) => {
                    taken = take(self.services, self.backlog.as_ref(), loader, of.in_source(self.source), &record)
                }
                LogEvent::End(of, end) => loader.skip_to(of.in_source(self.source), LogCursor::start(end)),
            });
            self.is_assigned = polled.is_ok() && taken.is_ok();
            match polled {
                Err(LogError::Retention { partition, earliest, .. }) => {
                    self.truncated.insert(partition.in_source(self.source), earliest);
                    self.history = None;
                }
                polled => polled.map_err(|error| error.to_string())?,
            }
        }
        taken
    }

    fn read_history(
        &mut self,
        loader: &mut DerivedLoader,
        partition: PartitionId,
        earliest: Offset,
    ) -> Result<(), PastError> {
        let plan = Arc::clone(loader.plan());
        let parent = plan.root_partition(partition);
        let Some(first) = loader.next_offset(partition).filter(|_| loader.bytes() < self.buffer_bytes) else {
            return Ok(());
        };
        let history = match &mut self.history {
            Some(opened) => opened,
            unopened => {
                let name = &plan.sources[usize::from(parent.source().0)].name;
                unopened.insert(self.services.runtime.block_on(self.services.history_of(&plan, name))?)
            }
        };
        let history = history.partition(parent.number());
        let lacks = |offset, detail: String| {
            let advice = "restore its files, or remove the derived source and add it again";
            PastError::Unreadable(format!(
                "{}: the topic has deleted offset {offset}, and the event history lacks it{detail}; {advice}",
                plan.partition_name(parent)
            ))
        };

        let is_cancelled = AtomicBool::new(false);
        let reader = PastReader::new(&plan, self.services, &is_cancelled);
        for piece in reader.scan(&history, first..earliest, ScanLength::OneBatch)? {
            let file = match piece? {
                HistoryPiece::File(file) if !file.footer.is_missing => *file,
                HistoryPiece::File(file) => return Err(lacks(file.footer.from.next.max(first), String::new())),
                HistoryPiece::Gap(offset, lost) => {
                    return Err(lacks(offset, format!(" ({} {})", lost.object, lost.problem)));
                }
            };
            let end = LogCursor { next: file.footer.to.next, max: file.footer.to.max };
            let flow = reader.read_history(parent.source(), file, &mut |record: &PastRecord<'_>| {
                record
                    .raw()
                    .map_or(Ok(()), |raw| take(self.services, self.backlog.as_ref(), loader, partition, raw))
                    .map_err(anyhow::Error::msg)?;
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

fn has_reached(loader: &DerivedLoader, goal: &OffsetVector) -> bool {
    goal.0.iter().all(|(partition, end)| loader.next_offset(*partition).is_none_or(|next| next >= *end))
}

fn take(
    services: &NodeServices,
    backlog: Option<&LogEndSample>,
    loader: &mut DerivedLoader,
    partition: PartitionId,
    record: &RawRecord<'_>,
) -> Result<(), String> {
    let sampled = services.progress.arrival(loader.plan().root_partition(partition), record.offset);
    let arrived =
        backlog.filter(|it| record.offset < it.ends.get(partition)).map(|it| it.at).into_iter().chain(sampled).min();
    loader.record(partition, record, arrived.unwrap_or_else(clock::monotonic), |needed| {
        services.schemas.get(needed).map_err(|pending| format!("schema {}: {}", needed.id, pending.reason()))
    })
}
