//! A simulated Kafka topic: partitions with sparse offsets and retention.

use std::collections::BTreeMap;
use std::sync::Arc;

use featuregrid_actors::decode::RawRecord;
use featuregrid_protocol::ids::{Offset, PartitionId, TopicId};
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::time::Timestamp;

#[derive(Clone, Debug)]
pub struct SimLogRecord {
    /// Offsets increase from record to record, and may have gaps.
    pub offset: Offset,
    /// CreateTime.
    pub timestamp: Timestamp,
    /// Header `featuregrid-admit`: lateness does not apply.
    pub admit: bool,
    /// `None` is a tombstone.
    pub payload: Option<Arc<[u8]>>,
}

impl SimLogRecord {
    pub(super) fn as_raw(&self) -> RawRecord<'_> {
        let Self { offset, timestamp: log_timestamp, admit, .. } = *self;
        RawRecord {
            offset,
            log_timestamp,
            admit,
            payload: self.payload.as_deref(),
            leader_epoch: Some(0),
            ..RawRecord::default()
        }
    }
}

#[derive(Clone, Debug)]
pub enum SimFetchResult<'a> {
    /// Records from the requested offset on.
    Records {
        /// In order of offset.
        records: &'a [SimLogRecord],
        /// Where the next fetch begins.
        next: Offset,
    },
    /// Retention has deleted the requested offset.
    OutOfRange {
        /// The partition's current first offset.
        earliest: Offset,
    },
    /// No such partition, or the offset is one of a lost topic.
    Unknown,
}

#[derive(Clone, Debug, Default)]
pub struct SimPartition {
    records: Vec<SimLogRecord>,
    /// Records before this index were deleted by retention.
    dropped: usize,
    earliest: Offset,
    next: Offset,
}

impl SimPartition {
    /// First offset that can still be read.
    #[must_use]
    pub fn earliest(&self) -> Offset {
        self.earliest
    }

    /// The offset the next record will at least have: the end of the log.
    #[must_use]
    pub fn end(&self) -> Offset {
        self.next
    }

    /// All records ever appended, including deleted ones; the input of the reference implementation.
    #[must_use]
    pub fn history(&self) -> &[SimLogRecord] {
        &self.records
    }
}

/// The log of one topic.
#[derive(Clone, Debug, Default)]
pub struct SimLog {
    topic: TopicId,
    partitions: BTreeMap<PartitionId, SimPartition>,
    /// While the topic is lost, nothing can be fetched or appended.
    is_lost: bool,
    /// The offsets at which the topic began that has replaced a lost one.
    replaced_at: OffsetVector,
}

impl SimLog {
    /// A topic with `partitions` empty partitions.
    #[must_use]
    pub fn new(topic: TopicId, partitions: u32) -> Self {
        let partitions = (0..partitions).map(|p| (PartitionId(p), SimPartition::default())).collect();
        Self { topic, partitions, ..Self::default() }
    }

    pub fn lose(&mut self) {
        self.is_lost = true;
    }

    #[must_use]
    pub fn is_lost(&self) -> bool {
        self.is_lost
    }

    /// Continues with an empty topic that begins at `firsts`.
    pub fn replace(&mut self, firsts: OffsetVector) {
        for (partition, log) in &mut self.partitions {
            log.next = firsts.get(*partition);
            log.earliest = log.next;
            log.dropped = log.records.len();
        }
        self.is_lost = false;
        self.replaced_at = firsts;
    }

    /// Whether a reader at `offsets` needs a topic that is lost.
    #[must_use]
    pub fn is_lost_for(&self, offsets: &OffsetVector) -> bool {
        self.is_lost || !offsets.covers(&self.replaced_at)
    }

    #[must_use]
    pub fn topic(&self) -> TopicId {
        self.topic
    }

    #[must_use]
    pub fn partitions(&self) -> &BTreeMap<PartitionId, SimPartition> {
        &self.partitions
    }

    /// Adds an empty partition.
    pub fn add_partition(&mut self) -> PartitionId {
        let partition = PartitionId(self.partitions.len() as u32);
        self.partitions.insert(partition, SimPartition::default());
        partition
    }

    /// Appends a record after `hole` offsets that will never hold one (transaction markers, compaction).
    pub fn append(
        &mut self,
        partition: PartitionId,
        hole: u64,
        timestamp: Timestamp,
        payload: Option<Arc<[u8]>>,
    ) -> Option<Offset> {
        let log = self.partitions.get_mut(&partition)?;
        let offset = log.next + hole;
        log.records.push(SimLogRecord { offset, timestamp, admit: false, payload });
        log.next = offset + 1;
        Some(offset)
    }

    /// Replaces the payload of the record that was just appended.
    pub fn rewrite_last(&mut self, partition: PartitionId, rewrite: impl FnOnce(&[u8]) -> Vec<u8>) {
        if let Some(record) = self.partitions.get_mut(&partition).and_then(|log| log.records.last_mut()) {
            record.payload = record.payload.as_deref().map(rewrite).map(Arc::from);
        }
    }

    /// Moves the end of the log without a record, as a transaction marker does.
    pub fn append_marker(&mut self, partition: PartitionId) {
        if let Some(log) = self.partitions.get_mut(&partition) {
            log.next += 1;
        }
    }

    /// Deletes records below `earliest`.
    pub fn retain_from(&mut self, partition: PartitionId, earliest: Offset) {
        if let Some(log) = self.partitions.get_mut(&partition) {
            log.earliest = log.earliest.max(earliest.min(log.next));
            log.dropped = log.records.partition_point(|record| record.offset < log.earliest);
        }
    }

    /// Up to `max` records at or after `from`.
    #[must_use]
    pub fn fetch(&self, partition: PartitionId, from: Offset, max: usize) -> SimFetchResult<'_> {
        let is_readable = !self.is_lost && from >= self.replaced_at.get(partition);
        let Some(log) = self.partitions.get(&partition).filter(|_| is_readable) else { return SimFetchResult::Unknown };
        if from < log.earliest {
            return SimFetchResult::OutOfRange { earliest: log.earliest };
        }
        let retained = &log.records[log.dropped..];
        let first = retained.partition_point(|record| record.offset < from);
        let records = &retained[first..retained.len().min(first + max)];
        let all = first + records.len() == retained.len();
        let next = match records.last() {
            _ if all => log.next.max(from),
            Some(last) => last.offset + 1,
            None => from,
        };
        SimFetchResult::Records { records, next }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const P: PartitionId = PartitionId(0);

    #[test]
    fn fetch_skips_gaps_and_reports_retention() {
        let mut log = SimLog::new(TopicId([1; 16]), 1);
        for hole in [0, 2, 0] {
            log.append(P, hole, Timestamp(0), None);
        }
        log.append_marker(P);
        let SimFetchResult::Records { records, next, .. } = log.fetch(P, 1, 1) else { panic!("records") };
        assert_eq!((records[0].offset, next), (3, 4));
        let SimFetchResult::Records { records, next, .. } = log.fetch(P, next, 10) else { panic!("records") };
        assert_eq!((records[0].offset, next), (4, 6));
        log.retain_from(P, 4);
        assert!(matches!(log.fetch(P, 3, 1), SimFetchResult::OutOfRange { earliest: 4 }));
    }
}
