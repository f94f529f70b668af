//! Detects copies of an event that lie in different partitions, where they are not dropped as duplicates.
//!
//! Dropping them would make the state depend on the order in which a replica reads its partitions. So they count, and a
//! table of fixed size only reports them. The table has tiers, of which each takes a sixteenth of the events of the one
//! before, chosen by hash. It therefore remembers all recent events, and a shrinking sample of older ones.

use std::collections::BTreeMap;

use featuregrid_protocol::ids::{PartitionId, SourceId};
use featuregrid_protocol::plan::SourcePlan;
use featuregrid_protocol::row::{EventId, Position, RowHead};
use featuregrid_protocol::time::Timestamp;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The last tier covers about 130 million events.
const TIERS: usize = 5;
const TIER_SLOTS: usize = 2048;
const BITS_PER_TIER: u32 = 4;

/// The copies that were found in one source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartitionCopies {
    /// An event counts once for each of its keys, and only if it was in the table.
    pub count: u64,
    /// The last pair that was found.
    pub example: [Position; 2],
}

impl PartitionCopies {
    pub fn add_to(self, totals: &mut BTreeMap<SourceId, Self>) {
        let total = totals.entry(self.example[0].partition.source()).or_insert(Self { count: 0, ..self });
        *total = Self { count: total.count + self.count, ..self };
    }

    #[must_use]
    pub fn warning(self, source: &SourcePlan) -> String {
        let [one, other] = self.example.map(|at| format!("partition {} offset {}", at.partition.number(), at.offset));
        format!(
            "`{}` has copies of events in different partitions, which count twice despite their `event_id` ({} found, such as {one} and {other}); make producers and pushes use the same record key and partitioner, and do not add partitions while they retry; `distinct_count` of the id ignores copies",
            source.name, self.count
        )
    }
}

#[derive(Clone, Copy, Debug)]
struct SeenEvent {
    hash: u64,
    at: Position,
    /// Keeps the pair from counting again, through another view or when the log is read again.
    is_reported: bool,
}

#[derive(Debug, Default)]
pub(super) struct CopyDetector {
    /// Empty until the first event with an id.
    slots: Vec<Option<SeenEvent>>,
    pub(super) found: BTreeMap<SourceId, PartitionCopies>,
}

impl CopyDetector {
    /// `partition` is that of the topic, also for the row of a derived source. `time` tells a reused id from a copy,
    /// and is `None` if each copy gets a new event time.
    pub(super) fn observe(&mut self, partition: PartitionId, row: &RowHead, id: &EventId, time: Option<Timestamp>) {
        if self.slots.is_empty() {
            self.slots.resize(TIERS * TIER_SLOTS, None);
        }
        let key_and_time = [row.hash.0.to_le_bytes(), time.unwrap_or(Timestamp::MIN).0.to_le_bytes()];
        let seed = xxh3_64_with_seed(key_and_time.as_flattened(), partition.source().0.into());
        let hash = xxh3_64_with_seed(&id.hash.to_le_bytes(), seed);
        let tier = ((hash.leading_zeros() / BITS_PER_TIER) as usize).min(TIERS - 1);
        let at = Position { partition, offset: row.place.offset() };

        match &mut self.slots[tier * TIER_SLOTS + hash as usize % TIER_SLOTS] {
            Some(seen) if seen.hash == hash => {
                if seen.at.partition != partition && !seen.is_reported {
                    seen.is_reported = true;
                    PartitionCopies { count: 1, example: [seen.at, at] }.add_to(&mut self.found);
                }
            }
            slot => *slot = Some(SeenEvent { hash, at, is_reported: false }),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use featuregrid_protocol::key::KeyHash;
    use featuregrid_protocol::row::RowPlace;

    use super::*;

    /// Shows the detector these events, and returns how many copies it has found so far.
    fn observe(detector: &mut CopyDetector, partition: u32, key: &[u8], ids: Range<u64>) -> u64 {
        for number in ids {
            let row = RowHead {
                hash: KeyHash::of(key),
                ts: Timestamp(1),
                place: RowPlace::of(number),
                present: 0,
                bad: 0,
                view: 0,
                key_len: 0,
                number_len: 0,
            };
            detector.observe(
                PartitionId(partition),
                &row,
                &EventId::of(&number.to_string(), Timestamp::MIN),
                Some(row.ts),
            );
        }
        detector.found.values().map(|copies| copies.count).sum()
    }

    #[test]
    fn only_a_copy_in_another_partition_counts_and_only_once() {
        let detector = &mut CopyDetector::default();
        assert_eq!([0, 0].map(|partition| observe(detector, partition, b"a", 0..5)), [0, 0]);
        assert_eq!(observe(detector, 1, b"other key", 0..5), 0);
        assert_eq!([1, 0, 1, 2].map(|partition| observe(detector, partition, b"a", 0..5)), [5; 4]);
    }

    #[test]
    fn some_copies_are_found_long_after_their_originals() {
        let detector = &mut CopyDetector::default();
        assert_eq!(observe(detector, 0, b"a", 0..300_000), 0);
        assert!((1..2_000).contains(&observe(detector, 1, b"a", 0..2_000)));
    }
}
