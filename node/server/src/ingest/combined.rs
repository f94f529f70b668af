//! Presents the topics, the table logs and the derived logs as one event log.
//!
//! Tables and derived sources are not ingested from a topic. A loader copies their records to *segments* in the object
//! store, and ingest reads those segments as further partitions. Only the loader reads the topic of a table.
//!
//! A *derived source* consists of the events of a parent source, enriched with looked-up values.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use featuregrid_archive::segments::SegmentLog;
use featuregrid_base::log::{
    EventLog, LastRecords, LocalLog, LogConsumer, LogError, LogEvent, NewRecord, OpenLog, PartitionBounds, SourceFault,
    SourceFaultKind, TopicIdentity,
};
use featuregrid_protocol::ids::{Offset, PartitionId, SourceId, TopicId};
use featuregrid_protocol::limits::SOURCE_IDS_END;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::row::Position;
use parking_lot::Mutex;

use super::segment_logs::SegmentLogs;
use super::segments::SegmentReader;

/// A table or a derived source.
struct SegmentedSource {
    log_name: String,
    /// The parent of a derived source, whose partitions it mirrors. `None` for a table, which has one partition.
    parent: Option<SourceId>,
    logs: Mutex<BTreeMap<PartitionId, Arc<SegmentLog>>>,
}

#[derive(Clone)]
pub struct CombinedLog {
    topics: Arc<dyn EventLog>,
    logs: Arc<SegmentLogs>,
    /// The segmented sources, indexed by source id. The entry of a source that is read from a topic stays unset.
    segmented: Arc<[OnceLock<SegmentedSource>; SOURCE_IDS_END]>,
}

struct CombinedConsumer {
    log: CombinedLog,
    /// The consumer of the topics, which is opened when the first topic partition is assigned.
    topics: Option<Box<dyn LogConsumer>>,
    segment_readers: BTreeMap<PartitionId, SegmentReader>,
    is_paused: bool,
}

impl CombinedLog {
    /// Adds the table logs to each log that `topics` opens.
    #[must_use]
    pub fn for_plans(topics: Arc<OpenLog>, logs: Arc<SegmentLogs>) -> Arc<OpenLog> {
        Arc::new(move |plan| {
            let log = Self {
                topics: topics(plan)?,
                logs: Arc::clone(&logs),
                segmented: Arc::new([const { OnceLock::new() }; _]),
            };
            log.add_segmented_sources(plan);
            Ok(Arc::new(log))
        })
    }

    fn add_segmented_sources(&self, plan: &Plan) {
        for (id, source) in plan.sources.with_ids().filter(|(_, source)| source.has_segments()) {
            let segmented = self.segmented[usize::from(id.0)].get_or_init(|| {
                // The single log of a table is opened now, and the logs of a derived source on first use.
                let mut logs = BTreeMap::new();
                if source.table().is_some() && !source.has_ended() {
                    logs.insert(PartitionId::of_table(id), self.logs.of(id));
                }
                SegmentedSource {
                    log_name: source.log_name(),
                    parent: source.derived().map(|derived| derived.parent),
                    logs: Mutex::new(logs),
                }
            });
            // A log is polled for as long as it is open.
            if source.has_ended() {
                segmented.logs.lock().clear();
            }
        }
    }

    fn segmented(&self, source: SourceId) -> Option<&SegmentedSource> {
        self.segmented.get(usize::from(source.0))?.get()
    }

    fn segmented_source(&self, partition: PartitionId) -> Option<&SegmentedSource> {
        self.segmented(partition.source())
    }

    /// The segment log of `partition`, or `None` if the partition belongs to a topic.
    fn log(&self, partition: PartitionId) -> Option<Arc<SegmentLog>> {
        let source = self.segmented_source(partition)?;
        let open = || match source.parent {
            Some(_) => self.logs.of_derived(partition),
            None => self.logs.of(partition.source()),
        };
        Some(Arc::clone(source.logs.lock().entry(partition).or_insert_with(open)))
    }

    fn of_topics(&self, partitions: &[PartitionId]) -> Vec<PartitionId> {
        partitions.iter().copied().filter(|partition| self.segmented_source(*partition).is_none()).collect()
    }
}

impl EventLog for CombinedLog {
    fn is_embedded(&self) -> bool {
        self.topics.is_embedded()
    }

    fn local(&self) -> Option<&dyn LocalLog> {
        self.topics.local()
    }

    fn follow(&self, plan: &Plan) -> Result<(), LogError> {
        self.add_segmented_sources(plan);
        self.topics.follow(plan)
    }

    fn name(&self, partition: PartitionId) -> String {
        self.segmented_source(partition).map_or_else(|| self.topics.name(partition), |source| source.log_name.clone())
    }

    fn topic(&self, partition: PartitionId) -> TopicId {
        self.segmented_source(partition).map_or_else(|| self.topics.topic(partition), |_| TopicId::default())
    }

    fn identities(&self) -> Result<Vec<TopicIdentity>, LogError> {
        self.topics.identities()
    }

    fn partitions(&self) -> Result<Vec<PartitionId>, LogError> {
        let mut partitions = self.of_topics(&self.topics.partitions()?);
        for (id, slot) in (0..).map(SourceId).zip(self.segmented.iter()) {
            let Some(source) = slot.get() else { continue };
            match source.parent {
                Some(parent) => {
                    let of_parent = partitions.iter().filter(|partition| partition.source() == parent);
                    let derived: Vec<PartitionId> = of_parent.map(|partition| partition.in_source(id)).collect();
                    partitions.extend(derived);
                }
                None => partitions.push(PartitionId::of_table(id)),
            }
        }
        partitions.sort_unstable();
        Ok(partitions)
    }

    fn partitions_of(&self, source: SourceId) -> Result<Vec<PartitionId>, LogError> {
        match self.segmented(source).map(|segmented| segmented.parent) {
            None => self.topics.partitions_of(source),
            Some(None) => Ok(vec![PartitionId::of_table(source)]),
            Some(Some(parent)) => {
                Ok(self.partitions_of(parent)?.into_iter().map(|partition| partition.in_source(source)).collect())
            }
        }
    }

    fn fault(&self, source: SourceId) -> Result<Option<SourceFault>, LogError> {
        let Some(segmented) = self.segmented(source) else { return self.topics.fault(source) };
        let damage = segmented.logs.lock().values().find_map(|log| log.blocking_damage());
        Ok(damage.map(|why| SourceFault { kind: SourceFaultKind::DamagedSegment, why }))
    }

    fn reader_fault(&self, source: SourceId) -> Option<SourceFault> {
        self.topics.reader_fault(source)
    }

    fn expect_topic(&self, source: SourceId, id: TopicId) {
        self.topics.expect_topic(source, id);
    }

    fn bounds(&self, partition: PartitionId) -> Result<PartitionBounds, LogError> {
        self.log(partition).map_or_else(|| self.topics.bounds(partition), |log| log.bounds())
    }

    fn expired(&self, partition: PartitionId, wanted: Offset, earliest: Offset) -> LogError {
        match self.log(partition) {
            Some(log) => log.lost_segment(&self.name(partition), wanted, earliest),
            None => self.topics.expired(partition, wanted, earliest),
        }
    }

    fn ends(&self, partitions: &[PartitionId]) -> Result<OffsetVector, LogError> {
        let mut ends = self.topics.ends(&self.of_topics(partitions))?;
        for &partition in partitions {
            let Some(log) = self.log(partition) else { continue };
            ends.0.insert(partition, log.bounds()?.end);
        }
        Ok(ends)
    }

    fn uncommitted_ends(&self, partitions: &[PartitionId]) -> Result<OffsetVector, LogError> {
        self.topics.uncommitted_ends(&self.of_topics(partitions))
    }

    fn commit_durable_offsets(&self, next: &OffsetVector) -> Result<(), LogError> {
        let mut next = next.clone();
        next.0.retain(|partition, _| self.segmented_source(*partition).is_none());
        if next.0.is_empty() { Ok(()) } else { self.topics.commit_durable_offsets(&next) }
    }

    fn open(&self, from: &[(PartitionId, Offset)]) -> Result<Box<dyn LogConsumer>, LogError> {
        let mut consumer =
            CombinedConsumer { log: self.clone(), topics: None, segment_readers: BTreeMap::new(), is_paused: false };
        consumer.assign(from)?;
        Ok(Box::new(consumer))
    }

    fn append(&self, records: &[NewRecord]) -> Result<Vec<Position>, LogError> {
        self.topics.append(records)
    }
}

impl CombinedConsumer {
    /// Polls each segment reader, and returns whether any has made progress.
    fn poll_segments(&mut self, sink: &mut dyn FnMut(LogEvent<'_>)) -> Result<bool, LogError> {
        if self.is_paused {
            return Ok(false);
        }

        let mut has_moved = false;
        for reader in self.segment_readers.values_mut() {
            has_moved |= reader.poll(sink)?;
        }
        Ok(has_moved)
    }
}

impl LogConsumer for CombinedConsumer {
    fn assign(&mut self, from: &[(PartitionId, Offset)]) -> Result<(), LogError> {
        self.assign_after(from, &LastRecords::new())
    }

    fn assign_after(&mut self, from: &[(PartitionId, Offset)], last: &LastRecords) -> Result<(), LogError> {
        let mut earlier = std::mem::take(&mut self.segment_readers);
        let mut of_topics = Vec::new();
        for &(partition, next) in from {
            let Some(log) = self.log.log(partition) else {
                of_topics.push((partition, next));
                continue;
            };
            let reusable = earlier.remove(&partition).filter(|reader| reader.next == next);
            let reader = reusable.unwrap_or_else(|| SegmentReader::new(log, &self.log.name(partition), next));
            self.segment_readers.insert(partition, reader);
        }

        if self.topics.is_none() && !of_topics.is_empty() {
            let consumer = self.topics.insert(self.log.topics.open(&[])?);
            consumer.pause(self.is_paused)?;
        }
        self.topics.as_mut().map_or(Ok(()), |consumer| consumer.assign_after(&of_topics, last))
    }

    fn take_unverified(&mut self) -> u64 {
        self.topics.as_mut().map_or(0, |consumer| consumer.take_unverified())
    }

    fn poll(&mut self, mut wait: Duration, sink: &mut dyn FnMut(LogEvent<'_>)) -> Result<(), LogError> {
        match self.poll_segments(sink) {
            // A segment reader made progress, so polling the topics must not block.
            Ok(true) => wait = Duration::ZERO,
            Ok(false) => {}
            Err(error) => {
                // If the error halts a partition for good, drop its reader.
                self.segment_readers.retain(|partition, _| LogError::halted(&error) != Some(*partition));
                return Err(error);
            }
        }

        let Some(consumer) = &mut self.topics else {
            std::thread::park_timeout(wait);
            return Ok(());
        };
        consumer.poll(wait, sink)
    }

    fn pause(&mut self, paused: bool) -> Result<(), LogError> {
        self.is_paused = paused;
        self.topics.as_mut().map_or(Ok(()), |consumer| consumer.pause(paused))
    }

    fn is_retrying(&self) -> bool {
        self.segment_readers.values().any(|reader| reader.retry_at.is_some())
            || self.topics.as_ref().is_some_and(|consumer| consumer.is_retrying())
    }
}
