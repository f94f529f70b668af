//! Merges the partitions of a topic by the timestamps of their records. The changes of one row can be spread over
//! several partitions, for example after partitions were added. Reading a backlog must still end with the newest
//! version, as a full comparison of topic and table would.

use std::collections::BTreeMap;

use featuregrid_protocol::table_log::TableRecord;
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::varint::{ByteReader, put, put_signed};

use super::ports::{LoadError, RecordSort};
use crate::decode::{RawRecord, RecordHeaders};

pub(super) struct PartitionMerge<S> {
    sort: S,
    /// The greatest timestamp of each partition so far. Sorting by it keeps the order within the partition.
    clocks: BTreeMap<u32, Timestamp>,
}

impl<S: RecordSort> PartitionMerge<S> {
    pub(super) fn new(sort: S) -> Self {
        Self { sort, clocks: BTreeMap::new() }
    }

    pub(super) fn push(&mut self, partition: u32, record: &RawRecord<'_>) -> Result<(), LoadError> {
        let clock = self.clocks.entry(partition).or_insert(Timestamp::MIN);
        *clock = record.log_timestamp.max(*clock);

        let mut copy = record.without_loader_headers();
        // The copy has lost the marker of an erased record along with the other internal headers.
        if record.is_erased() {
            copy.add_header(RecordHeaders::ERASED, "");
        }

        let mut item = Vec::with_capacity(size_of_val(record) + copy.bytes());
        copy.put(&mut item);
        put(&mut item, partition.into());
        put(&mut item, record.offset.into());
        put_signed(&mut item, record.log_timestamp.0.into());
        if let Some(epoch) = record.leader_epoch {
            put_signed(&mut item, epoch.into());
        }
        // The distance from `i64::MIN` is an unsigned sort key with the same order.
        self.sort.push(clock.0.abs_diff(i64::MIN), &item)
    }

    pub(super) fn finish(
        self,
        mut take: impl FnMut(u32, &RawRecord<'_>) -> Result<(), LoadError>,
    ) -> Result<(), LoadError> {
        self.sort.finish(|_, item| {
            let input = &mut ByteReader(item);
            let record = TableRecord::take(input)?;
            let partition = input.small()?;
            let offset = input.small()?;
            let log_timestamp = Timestamp(input.word()?);
            // The epoch is the last field, and is absent if the record had none.
            let leader_epoch = input.word().ok().map(|epoch| epoch as i32);
            take(partition, &RawRecord { offset, log_timestamp, leader_epoch, ..(&record).into() })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_are_merged_by_time_and_each_keeps_its_order() {
        let mut merge = PartitionMerge::new(Vec::new());
        for (partition, offset, time) in [(0, 0, 20), (0, 1, 5), (0, 2, 40), (1, 0, 10), (1, 1, 30)] {
            let leader_epoch = (partition == 1).then_some(7);
            let record = RawRecord { offset, log_timestamp: Timestamp(time), leader_epoch, ..RawRecord::default() };
            merge.push(partition, &record).unwrap();
        }
        let mut merged = Vec::new();
        let take = |partition, record: &RawRecord<'_>| {
            assert_eq!(record.leader_epoch, (partition == 1).then_some(7));
            merged.push((partition, record.offset, record.log_timestamp.0));
            Ok(())
        };
        merge.finish(take).unwrap();
        assert_eq!(merged, [(1, 0, 10), (0, 0, 20), (0, 1, 5), (1, 1, 30), (0, 2, 40)]);
    }
}
