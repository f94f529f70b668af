//! Reads the rows of a table, and lists them for a comparison with its source.

use featuregrid_protocol::ids::{Offset, PartitionId, ViewId};
use featuregrid_protocol::key::KeyHash;
use featuregrid_protocol::limits::ROW_VERSIONS_MAX;
use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::row::unpack_values;
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::value::{EdgePrecision, FeatureReading, Value, ValueStatus};
use serde::{Deserialize, Serialize};

use super::Shard;
use super::read::{ReadingContext, ReadingList};
use crate::entity::EntityPage;
use crate::window::{AsOf, TableShape};

/// A row that a table has now.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct StoredKey {
    pub hash: KeyHash,
    pub key: Vec<u8>,
    /// That of its record.
    pub checksum: u64,
}

impl Shard {
    /// Reads the entity that was folded last, whose page is in this ladder of the range at `at` (PROTOCOLS T R7, R8).
    pub(super) fn read_version(
        &mut self,
        (at, ladder, table): (usize, usize, &TableShape),
        results: &[usize],
        (as_of, t_max): (AsOf, Timestamp),
        readings: &mut impl ReadingList,
    ) -> ReadingContext {
        let state = &mut self.ranges[at];
        let shape = &state.layout.shapes[ladder];
        let entry = self.scratch.buckets[0].and_then(|bucket| state.tables[ladder].get_bucket_mut(bucket));
        let mut memory = entry.map(|entry| self.slab.lend(&mut entry.slot));
        let page = memory.as_mut().map(|memory| EntityPage::open(shape, memory));
        let time = match as_of {
            AsOf::At(time) => time,
            AsOf::Now { clock } if table.is_dated => clock,
            // The clock of the loader may be ahead (trace T18).
            AsOf::Now { clock } => page.as_ref().map_or(clock, |page| clock.max(page.newest())),
        };
        let is_before_keep = time < t_max - shape.slack;
        let in_force = page.as_ref().and_then(|page| page.version_at(time));
        let in_force = in_force.filter(|_| !(is_before_keep && enabled(Mutation::J7LimitOfWholeTable)));
        let is_full = || page.as_ref().is_some_and(|page| page.limited_versions(table, t_max) >= ROW_VERSIONS_MAX);
        let is_unknown = in_force.is_none() && (is_before_keep || is_full());
        let absent = if is_unknown { ValueStatus::OutOfRange } else { ValueStatus::NotFound };
        let row = in_force.filter(|version| version.holds_at(table, time));
        // Pages are checked when they are decoded.
        let values = row.and_then(|row| unpack_values(&table.row, row.words).ok()).unwrap_or_default();
        for result in results {
            let (value, status) = match values.get(*result) {
                None => (Value::Null, absent),
                Some(Value::Null) => (Value::Null, ValueStatus::NullValue),
                Some(value) => (value.clone(), ValueStatus::Present),
            };
            let reading =
                FeatureReading { value, status, inexact_input: false, partial_coverage: false, rounded: false };
            readings.append_reading(reading);
        }
        ReadingContext {
            evaluation_time: time,
            edge: EdgePrecision::Exact,
            index: state.layout.plan.index,
            newest_event: row.map(|row| row.time),
            range: state.range,
        }
    }

    /// The rows of an undated table in a range whose entities are all in memory, in ascending order. `None` unless the
    /// range has all records of the table log before `end`.
    pub fn stored_keys(&mut self, view: ViewId, range: RangeId, end: Offset) -> Option<Vec<StoredKey>> {
        let at = self.find_range(range)?;
        let state = &mut self.ranges[at];
        let view = &state.layout.views[state.layout.view(view)?];
        let partition = PartitionId::of_table(view.source);
        let positions = self.frontiers.positions(state.frontier);
        let backfill = state.layout.plan.backfill().filter(|backfill| backfill.prepares(view.id));
        if positions.get(&partition).map_or(0, |position| position.next) < end
            || backfill.is_some_and(|backfill| backfill.cursor(partition, positions).is_some())
        {
            return None;
        }
        let ladder = view.ladders.start;
        let keys = state.tables[ladder].iter_mut().filter_map(|entry| {
            let mut memory = self.slab.lend(&mut entry.slot);
            let page = EntityPage::open(&state.layout.shapes[ladder], &mut memory);
            let checksum = *page.versions().last()?.words.first()?;
            Some(StoredKey { hash: KeyHash(entry.hash), key: page.key(), checksum })
        });
        let mut keys: Vec<StoredKey> = keys.collect();
        keys.sort_unstable();
        Some(keys)
    }
}
