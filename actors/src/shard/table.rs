//! Reads the rows of a table, and lists them for a comparison with its source.
//!
//! A table's loader copies the source to the *table log*, which the shards apply. Each record adds a *version* to its
//! key: the row, or its deletion, from some time on. A *dated* table takes that time from a column, while an *undated*
//! one mirrors its source.
//!
//! The versions of a key are stored in one *page*. A version's `words` are a checksum followed by the content, and are
//! empty for a deletion.
//!
//! A page is found in two steps. In a range, the hash table `tables[ladder]` maps the key to a slot, where `ladder`
//! stands for the table. `slab.lend` then borrows the memory of that slot from the shard's allocator.
//!
//! `enabled(Mutation::..)` guards a deliberate bug that only the simulator turns on. In production it is false.

use featuregrid_protocol::ids::{Offset, PartitionId, SourceId, ViewId};
use featuregrid_protocol::key::KeyHash;
use featuregrid_protocol::limits::ROW_VERSIONS_MAX;
use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::plan::SourcePlan;
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::row::{packed_bytes, unpack_values};
use featuregrid_protocol::snapshot::SnapshotPage;
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::value::{EdgePrecision, FeatureReading, Value, ValueStatus};
use serde::{Deserialize, Serialize};

use super::eviction::EvictionState;
use super::frontier::FrontierTable;
use super::install::decode_page;
use super::range::{RangeState, spread};
use super::ranges::ShardRanges;
use super::read::{ReadingContext, ReadingList};
use super::slab::PageSlab;
use super::{InstallError, Shard, ShardReader};
use crate::entity::{EntityPage, PageMemory};
use crate::window::{AsOf, TableShape};

/// A row that a table has now.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct StoredKey {
    pub hash: KeyHash,
    pub key: Vec<u8>,
    /// The checksum of the row's record.
    pub checksum: u64,
}

impl StoredKey {
    /// The current row of a page, or `None` if the row is deleted.
    fn of(page: &EntityPage<'_, impl PageMemory>) -> Option<Self> {
        let checksum = *page.versions().last()?.words.first()?;
        let key = page.key();
        Some(Self { hash: KeyHash::of(&key), key, checksum })
    }
}

/// The rows of a table in one range, which must have reached an offset of the table log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TableSection {
    pub view: ViewId,
    pub range: RangeId,
    pub end: Offset,
}

/// Asks for the rows with these hashes in a table, or in the row view of a source with `row_key`. The rows' ranges
/// must have reached `end` in the table log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordQuery {
    pub view: ViewId,
    pub end: Offset,
    pub hashes: Vec<KeyHash>,
}

/// A current row of a table, or of a source with `row_key`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredRow {
    pub key: Vec<u8>,
    /// A table's packed results, or else a [`featuregrid_protocol::table_log::RecordVersion`].
    pub version: Vec<u8>,
}

struct TablePlace {
    /// The index of the range in the shard.
    at: usize,
    ladder: usize,
    source: SourceId,
}

/// Where and when a row of a table is read.
pub(super) struct VersionRead<'a> {
    /// Index into the shard's ranges.
    pub(super) range: usize,
    pub(super) ladder: usize,
    pub(super) table: &'a TableShape,
    pub(super) source: &'a SourcePlan,
    pub(super) as_of: AsOf,
    /// The time of the table's newest load.
    pub(super) t_max: Timestamp,
}

impl ShardReader<'_> {
    /// Reads the version of a row that is valid at `as_of` (docs/internals/protocols.md, section T, rules R7, R8). The
    /// caller must have located the row's page with `fold_entity`.
    pub(super) fn read_version(
        &mut self,
        VersionRead { range, ladder, table, source, as_of, t_max }: VersionRead<'_>,
        results: &[usize],
        readings: &mut impl ReadingList,
    ) -> ReadingContext {
        let state = &mut self.ranges[range];
        let shape = &state.layout.shapes[ladder];
        // `fold_entity` has noted where the key is in the hash table, or `None` if the key has no page.
        let located_bucket = self.scratch.buckets[0];
        let entry = located_bucket.and_then(|bucket| state.tables[ladder].get_bucket_mut(bucket));
        let mut memory = entry.map(|entry| self.slab.lend(&mut entry.slot));
        let page = memory.as_mut().map(|memory| EntityPage::open(shape, memory));

        let time = match as_of {
            AsOf::At(time) => time,
            AsOf::Lookup(time) => time.at,
            AsOf::Now { clock } if table.is_dated => clock,
            // An undated table always shows its newest version, even if the loader's clock is ahead (trace T18 in
            // docs/internals/protocols.md).
            AsOf::Now { clock } => page.as_ref().map_or(clock, |page| clock.max(page.newest())),
        };

        // For a table, `slack` is its `keep` setting: how long replaced versions are retained.
        let is_before_keep = time < t_max - shape.slack;
        let mut in_force = page.as_ref().and_then(|page| page.version_at(time));
        if is_before_keep && enabled(Mutation::J7LimitOfWholeTable) {
            in_force = None;
        }

        // If no version is in force, the row may not have existed then. But the version may also have been dropped, by
        // retention or by the limit on versions per row, and then the answer is unknown.
        let is_full = || page.as_ref().is_some_and(|page| page.limited_versions(table, t_max) >= ROW_VERSIONS_MAX);
        let is_unknown = in_force.is_none() && (is_before_keep || is_full());
        let absent = if is_unknown { ValueStatus::OutOfRange } else { ValueStatus::NotFound };

        // A deletion or an expired version gives no row.
        let row = in_force.filter(|version| version.holds_at(table, time));
        // Unpacking cannot fail, because pages are checked when they are decoded.
        let values = row.and_then(|row| unpack_values(&table.row, row.words).ok()).unwrap_or_default();
        // A deletion proves nothing, because a comparison may have made it for a row whose records are lost.
        let version_time = row.map(|row| row.time);
        let may_be_outdated = source.past.lost_rows.is_some_and(|lost| lost.affects_row(version_time, time));
        for result in results {
            let reading = field_reading(values.get(*result), absent);
            readings.append_reading(FeatureReading { partial_coverage: may_be_outdated, ..reading });
        }

        ReadingContext {
            evaluation_time: time,
            edge: EdgePrecision::Exact,
            index: state.layout.plan.index,
            newest_event: row.map(|row| row.time),
            range: state.range,
        }
    }
}

/// The reading of one of the values from [`unpack_values`]. Without a row, there is none, and the status is `absent`.
#[inline]
fn field_reading(field: Option<&Option<Value>>, absent: ValueStatus) -> FeatureReading {
    let (value, status) = match field {
        None => (Value::Null, absent),
        Some(None | Some(Value::Null)) => (Value::Null, ValueStatus::NullValue),
        Some(Some(value)) => (value.clone(), ValueStatus::Present),
    };
    let inexact_input = matches!(field, Some(None));
    FeatureReading { value, status, inexact_input, partial_coverage: false, rounded: false }
}

/// Lists the current rows of the tables in a shard.
#[derive(Debug)]
pub struct TableRowReader<'s> {
    ranges: &'s mut ShardRanges,
    /// How far each range has applied the logs.
    frontiers: &'s FrontierTable,
    slab: &'s mut PageSlab,
    /// Tracks the entities that were evicted from memory to disk.
    records: &'s EvictionState,
}

impl Shard {
    #[must_use]
    pub fn table_rows(&mut self) -> TableRowReader<'_> {
        TableRowReader {
            ranges: &mut self.ranges,
            frontiers: &self.frontiers,
            slab: &mut self.slab,
            records: &self.records,
        }
    }
}

impl TableRowReader<'_> {
    /// Locates the pages of a table in a range. Returns `None` unless the range has applied the table log up to `end`.
    fn table_place(&self, TableSection { view, range, end }: TableSection) -> Option<TablePlace> {
        let at = self.ranges.find_range(range)?;
        let state = &self.ranges[at];
        let view_layout = &state.layout.views[state.layout.view(view)?];
        let partition = PartitionId::of_table(view_layout.source);
        let positions = self.frontiers.positions(state.frontier);

        let applied = positions.get(&partition).map_or(0, |position| position.next);
        if applied < end {
            return None;
        }
        // A backfill that is building this view has a cursor until it has caught up.
        if let Some(backfill) = state.layout.plan.backfill()
            && backfill.prepares(view_layout.id)
            && backfill.cursor(partition, positions).is_some()
        {
            return None;
        }
        Some(TablePlace { at, ladder: view_layout.ladders.start, source: view_layout.source })
    }

    /// The hashes of the rows of a table, in any order, without reading a page. A few may belong to another table.
    #[must_use]
    pub fn row_hashes(&self, section: TableSection) -> Option<Vec<KeyHash>> {
        let TablePlace { at, ladder, source } = self.table_place(section)?;
        let state = &self.ranges[at];
        let evicted = self.records.evicted_hashes_of(state, source);
        Some(state.tables[ladder].iter().map(|entry| entry.hash).chain(evicted).map(KeyHash).collect())
    }

    /// The rows of an undated table that have these hashes, in ascending order. `evicted` has the pages of those that
    /// are not in memory, which stay evicted.
    pub(super) fn rows_with(
        &mut self,
        section: TableSection,
        hashes: &[KeyHash],
        evicted: impl Iterator<Item = SnapshotPage>,
    ) -> Result<Option<Vec<StoredKey>>, InstallError> {
        let Some(TablePlace { at, ladder, .. }) = self.table_place(section) else { return Ok(None) };
        let RangeState { tables, layout, .. } = &mut self.ranges[at];
        let shape = &layout.shapes[ladder];

        let mut keys = Vec::with_capacity(hashes.len());
        for hash in hashes {
            for entry in tables[ladder].iter_hash_mut(spread(hash.0)).filter(|entry| entry.hash == hash.0) {
                keys.extend(StoredKey::of(&EntityPage::open(shape, &mut self.slab.lend(&mut entry.slot))));
            }
        }
        for stored in evicted.filter(|page| layout.view(page.view) == layout.view(section.view)) {
            let (_, mut page) = decode_page(section.range, layout, &stored)?;
            keys.extend(StoredKey::of(&EntityPage::open(shape, &mut page)));
        }

        keys.sort_unstable();
        Ok(Some(keys))
    }

    /// The current rows with these hashes, or `None` if a range is absent or behind. The entities must be in memory.
    pub fn stored_records(&mut self, RecordQuery { view, end, hashes }: &RecordQuery) -> Option<Vec<StoredRow>> {
        let mut rows = Vec::with_capacity(hashes.len());
        for hash in hashes {
            let range = self.ranges[self.ranges.find(*hash)?].range;
            let TablePlace { at, ladder, .. } = self.table_place(TableSection { view: *view, range, end: *end })?;
            let RangeState { tables, layout, .. } = &mut self.ranges[at];
            for entry in tables[ladder].iter_hash_mut(spread(hash.0)).filter(|entry| entry.hash == hash.0) {
                let mut memory = self.slab.lend(&mut entry.slot);
                let page = EntityPage::open(&layout.shapes[ladder], &mut memory);
                let current = page.versions().last().filter(|version| !version.words.is_empty());
                rows.extend(current.map(|version| StoredRow { key: page.key(), version: packed_bytes(version.words) }));
            }
        }
        Some(rows)
    }

    /// All rows of an undated table in one step, for a shard that evicts nothing.
    pub fn stored_keys(&mut self, view: ViewId, range: RangeId, end: Offset) -> Option<Vec<StoredKey>> {
        let section = TableSection { view, range, end };
        let hashes = ascending(self.row_hashes(section)?);
        self.rows_with(section, &hashes, std::iter::empty()).ok()?
    }
}

/// Prepares the result of [`TableRowReader::row_hashes`] for reading it in slices.
pub(crate) fn ascending(mut hashes: Vec<KeyHash>) -> Vec<KeyHash> {
    hashes.sort_unstable();
    hashes.dedup();
    hashes
}
