//! Queries beyond feature reads, mainly for sinks: lists the entities of a range, and checks which events they contain.
//!
//! A *page* is the state of one entity in one *ladder*, a series of tiles that each aggregate a slice of time. A range
//! has one hash table of pages per ladder, keyed by `spread(hash)`. An entity is either *resident* in these tables or
//! evicted to disk.
//!
//! A table entry has only the `slot` of its page. The page itself is in the *slab*, the shard's allocator, which lends
//! it out for access.

use std::ops::Range;

use featuregrid_protocol::ids::{PartitionId, ViewId};
use featuregrid_protocol::key::KeyHash;
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::row::{EventId, RowHead};
use featuregrid_protocol::snapshot::KnownId;
use featuregrid_protocol::snapshot::SnapshotPage;
use featuregrid_protocol::time::Timestamp;

use super::range::{find, id_rules, spread};
use super::ranges::ShardRanges;
use super::slab::PageSlab;
use super::snapshot::canonical;
use super::{Shard, ShardReader};
use crate::dedup::DedupHorizon;
use crate::entity::{EntityPage, key_in};

/// Looks up the keys and event ids of a shard without changing any page.
#[derive(Debug)]
pub struct EntityDirectory<'s> {
    ranges: &'s ShardRanges,
    slab: &'s PageSlab,
}

impl Shard {
    #[must_use]
    pub fn directory(&self) -> EntityDirectory<'_> {
        EntityDirectory { ranges: &self.ranges, slab: &self.slab }
    }

    /// The resident pages with this hash, encoded as in a snapshot. Empty pages are left out.
    pub(super) fn resident_pages(&mut self, hash: KeyHash) -> Vec<SnapshotPage> {
        let mut pages = Vec::new();
        let Some(state) = self.ranges.find(hash).map(|at| &mut self.ranges[at]) else { return pages };
        let Self { slab, scratch, frontiers, .. } = self;
        // Compaction needs the time boundaries of each ladder to tell which tiles are old. These follow from the newest
        // event time (the clock) of each source, which is stored with the range's log positions (its frontier).
        state.layout.bounds(frontiers.clocks(state.frontier), &mut scratch.bounds);

        for (ladder, (table, bounds)) in state.tables.iter_mut().zip(&scratch.bounds).enumerate() {
            for entry in table.iter_hash_mut(spread(hash.0)).filter(|entry| entry.hash == hash.0) {
                // `canonical` compacts the page before encoding it, so a running snapshot scan must capture it first.
                if let Some(scan) = &mut state.scan {
                    scan.before_change(ladder, &state.layout, entry, slab);
                }
                pages.extend(canonical(&state.layout, ladder, bounds, &mut entry.slot, slab, &mut scratch.leaving));
            }
        }
        pages
    }
}

impl EntityDirectory<'_> {
    /// The `count` smallest key hashes from `from` on, ascending, among the resident entities of `views` and all
    /// evicted entities.
    pub(crate) fn hashes_from(&self, range: RangeId, views: &[usize], from: KeyHash, count: usize) -> Vec<KeyHash> {
        let Some(state) = self.ranges.find_range(range).map(|at| &self.ranges[at]) else { return Vec::new() };
        let ladders =
            views.iter().filter_map(|view| state.layout.views.get(*view)).flat_map(|view| view.ladders.clone());
        let resident = ladders.clone().flat_map(|ladder| &state.tables[ladder]).map(|entry| entry.hash);
        let mut hashes: Vec<_> =
            resident.chain(state.evicted.hashes()).map(KeyHash).filter(|hash| *hash >= from).collect();

        // Avoid a full sort. Unless keys collide, a hash occurs at most once per ladder and once among the evicted
        // entities, so the smallest `enough` hashes include `count` distinct ones.
        let enough = count * (ladders.count() + 1);
        if hashes.len() > enough {
            hashes.select_nth_unstable(enough);
            hashes.truncate(enough);
        }
        hashes.sort_unstable();
        hashes.dedup();
        hashes.truncate(count);
        hashes
    }

    /// The key hashes of all entities of a range or its children, in any order and possibly repeated.
    #[must_use]
    pub fn hashes_within(&self, range: RangeId) -> Vec<KeyHash> {
        let states = self.ranges.iter().filter(|state| range.includes(state.range));
        let all = states
            .flat_map(|state| state.tables.iter().flatten().map(|entry| entry.hash).chain(state.evicted.hashes()));
        all.map(KeyHash).collect()
    }

    /// The keys with this hash that have a page in memory, possibly repeated.
    pub(crate) fn keys_of(&self, view: usize, hash: KeyHash) -> Vec<Vec<u8>> {
        let Some(state) = self.ranges.find(hash).map(|at| &self.ranges[at]) else { return Vec::new() };
        let of_ladder = |ladder: usize| {
            let entries = state.tables[ladder].iter_hash(spread(hash.0)).filter(|entry| entry.hash == hash.0);
            entries.map(move |entry| key_in(&state.layout.shapes[ladder], self.slab.words(entry.slot)))
        };
        state.layout.views[view].ladders.clone().flat_map(of_ladder).collect()
    }

    /// Whether a row that the range has already processed was a duplicate: either the row is among the recent
    /// duplicates, or an earlier row has the same event id. After a restore, only the second test covers the rows from
    /// before the snapshot, and only while their ids are retained (trace S12 in docs/internals/protocols.md).
    pub(crate) fn was_duplicate(&self, partition: PartitionId, view: ViewId, head: &RowHead, id: EventId) -> bool {
        let Some(state) = self.ranges.find(head.hash).map(|at| &self.ranges[at]) else { return false };
        // The oldest event time and offset whose ids were still retained when the row was processed.
        let horizon = DedupHorizon::of(id.max_before, head.place.offset(), id_rules(&state.layout.plan, partition));
        // A view may store its event ids under another view id.
        let ids_view = state.layout.view(view).map_or(view, |at| state.layout.views[at].ids);
        let known = KnownId { key: head.hash, ts: head.ts, place: head.place, hash: id.hash };
        state.duplicates.contains((partition, view, head.place))
            || state.ids.has_earlier(partition, ids_view, &known, horizon)
    }
}

impl ShardReader<'_> {
    /// Whether a resident entity has an event within `times` in any ladder of the view.
    pub(crate) fn has_event_in(&mut self, view: usize, key: &[u8], times: &Range<Timestamp>) -> bool {
        let hash = KeyHash::of(key);
        let Some(state) = self.ranges.find(hash).map(|at| &mut self.ranges[at]) else { return false };
        state.layout.views[view].ladders.clone().any(|ladder| {
            let shape = &state.layout.shapes[ladder];
            let table = &mut state.tables[ladder];
            let entry = find(table, shape, self.slab, hash, key).and_then(|bucket| table.get_bucket_mut(bucket));
            entry.is_some_and(|entry| EntityPage::open(shape, &mut self.slab.lend(&mut entry.slot)).has_event_in(times))
        })
    }
}
