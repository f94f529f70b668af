//! Eviction: the index of evicted entities, victim selection (clock algorithm) and reloading. [`super::BoundedShard`]
//! does the I/O.
//!
//! All pages with the same key hash are evicted and reloaded together, as one immutable record. An evicted entity must
//! be reloaded before a row or read accesses it.

use std::sync::Arc;

use featuregrid_protocol::key::KeyHash;
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::snapshot::SnapshotPage;
use featuregrid_protocol::time::Timestamp;
use hashbrown::HashTable;

use super::install::{place, put};
use super::mark::Mark;
use super::range::{RangeState, spread};
use super::snapshot::canonical;
use super::{InstallError, Shard};
use crate::entity::EntityPage;
use crate::window::Bounds;

#[derive(Clone, Copy, Debug)]
struct Passive {
    hash: u64,
    /// The number of its record.
    number: u64,
    /// The T at which all its data has expired.
    until: Timestamp,
    /// The mark of its most recently changed page.
    mark: Mark,
    /// Its keys, counted once for each view.
    keys: u32,
}

/// The evicted entities of one range.
#[derive(Debug, Default)]
pub(crate) struct Passives {
    entities: HashTable<Passive>,
    keys: usize,
}

/// All pages of an evicted entity.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// Unique within a shard instance, and increasing.
    pub number: u64,
    /// Folded to T at the time of eviction.
    pub pages: Vec<SnapshotPage>,
}

/// The position of the clock sweep.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Hand {
    range: usize,
    ladder: usize,
    bucket: usize,
}

#[derive(Debug, Default)]
pub(super) struct Records {
    hand: Hand,
    next: u64,
    /// Records that can be deleted.
    gone: Vec<u64>,
}

impl Passives {
    /// Bytes of the index.
    pub(crate) fn bytes(&self) -> usize {
        self.entities.allocation_size()
    }

    /// Their keys, counted once for each view.
    pub(crate) fn keys(&self) -> usize {
        self.keys
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.entities.is_empty()
    }

    /// The records of the entities that changed in or after `generation`.
    pub(super) fn changed_since(&self, generation: u32) -> Vec<u64> {
        let changed = self.entities.iter().filter(|passive| passive.mark.generation() >= generation);
        changed.map(|passive| passive.number).collect()
    }

    fn insert(&mut self, passive: Passive) {
        self.keys += passive.keys as usize;
        self.entities.insert_unique(spread(passive.hash), passive, |passive| spread(passive.hash));
    }

    fn remove(&mut self, hash: KeyHash, number: u64) -> Option<Passive> {
        let found = self.entities.find_entry(spread(hash.0), |passive| passive.number == number).ok()?;
        let (passive, _) = found.remove();
        self.keys -= passive.keys as usize;
        Some(passive)
    }
}

impl Shard {
    /// Evicts idle entities until `bytes` of pages are freed or all were examined. The caller must store the returned
    /// records until [`Shard::gone`] lists them.
    pub fn passivate(&mut self, bytes: usize) -> Vec<Record> {
        let mut records = Vec::new();
        let goal = self.slab.used_bytes().saturating_sub(bytes);
        let buckets = self.ranges.iter().flat_map(|state| &state.tables).map(HashTable::num_buckets).sum::<usize>();
        // Two rounds, because the first only clears the bit of recently used pages.
        let mut left = 2 * buckets;
        let mut bounds: (Option<usize>, Vec<Bounds>) = (None, Vec::new());
        while left > 0 && self.slab.used_bytes() > goal {
            let Hand { range, ladder, bucket } = self.records.hand;
            let Some(state) = self.ranges.get_mut(range) else {
                self.records.hand = Hand::default();
                continue;
            };
            let Some(table) = state.tables.get_mut(ladder) else {
                self.records.hand = Hand { range: range + 1, ..Hand::default() };
                continue;
            };
            if bucket >= table.num_buckets() {
                self.records.hand = Hand { range, ladder: ladder + 1, bucket: 0 };
                continue;
            }
            self.records.hand.bucket += 1;
            left -= 1;
            let Some(entry) = table.get_bucket_mut(bucket) else { continue };
            if entry.mark.is_used() {
                entry.mark = entry.mark.rested();
                continue;
            }
            let hash = entry.hash;
            if bounds.0 != Some(range) {
                state.layout.bounds(self.frontiers.clocks(state.frontier), &mut bounds.1);
                bounds.0 = Some(range);
            }
            records.extend(self.take_entity(range, hash, &bounds.1));
        }
        self.ranges.iter_mut().for_each(RangeState::shrink);
        records
    }

    /// Removes all pages with this hash from memory; `None` if they are all empty.
    fn take_entity(&mut self, at: usize, hash: u64, bounds: &[Bounds]) -> Option<Record> {
        let state = &mut self.ranges[at];
        let layout = Arc::clone(&state.layout);
        let mut passive = Passive {
            hash,
            number: self.records.next,
            until: Timestamp::MIN,
            mark: Mark::restored(state.generation),
            keys: 0,
        };
        let mut pages: Vec<SnapshotPage> = Vec::new();
        for (ladder, shape) in layout.shapes.iter().enumerate() {
            while let Ok(found) = state.tables[ladder].find_entry(spread(hash), |entry| entry.hash == hash) {
                let (mut entry, _) = found.remove();
                if let Some(walk) = &mut state.walk {
                    walk.before_turn(ladder, &layout, &mut entry, &mut self.slab);
                }
                let slab = &mut self.slab;
                let leaving = &mut self.scratch.leaving;
                if let Some(page) = canonical((&layout, ladder), &bounds[ladder], &mut entry.slot, slab, leaving) {
                    let newest = EntityPage::open(shape, &mut slab.lend(&mut entry.slot)).newest();
                    passive.until = passive.until.max(shape.forgets_at(newest));
                    passive.mark = passive.mark.later(entry.mark);
                    let is_known = |other: &SnapshotPage| (other.view, &other.key) == (page.view, &page.key);
                    passive.keys += u32::from(!pages.iter().any(is_known));
                    pages.push(page);
                }
                self.slab.free(entry.slot);
            }
        }
        if pages.is_empty() {
            return None;
        }
        self.records.next += 1;
        state.passive.insert(passive);
        Some(Record { number: passive.number, pages })
    }

    /// The record numbers of the evicted entities among `hashes`, ascending. Pass the records to [`Shard::activate`]
    /// before accessing these keys.
    #[must_use]
    pub fn missing(&self, hashes: impl Iterator<Item = KeyHash>) -> Vec<u64> {
        let mut numbers = Vec::new();
        if !self.has_passive() {
            return numbers;
        }
        for hash in hashes {
            let Some(at) = self.find(hash) else { continue };
            let with_hash = self.ranges[at].passive.entities.iter_hash(spread(hash.0));
            numbers.extend(with_hash.filter(|passive| passive.hash == hash.0).map(|passive| passive.number));
        }
        numbers.sort_unstable();
        numbers.dedup();
        numbers
    }

    /// The record numbers of all evicted entities of a range, ascending.
    #[must_use]
    pub fn missing_in(&self, range: RangeId) -> Vec<u64> {
        let passive = self.find_range(range).map(|at| self.ranges[at].passive.changed_since(0));
        let mut numbers = passive.unwrap_or_default();
        numbers.sort_unstable();
        numbers
    }

    #[must_use]
    pub fn has_passive(&self) -> bool {
        self.ranges.iter().any(|state| !state.passive.is_empty())
    }

    /// The number of evicted keys, counted once per view.
    #[must_use]
    pub fn passivated(&self) -> usize {
        self.ranges.iter().map(|state| state.passive.keys()).sum()
    }

    /// Loads evicted entities back into memory.
    ///
    /// # Errors
    /// A record is damaged. The shard must not be used afterwards.
    pub fn activate(&mut self, records: impl IntoIterator<Item = Record>) -> Result<(), InstallError> {
        for Record { number, pages } in records {
            let Some(hash) = pages.first().map(|page| KeyHash::of(&page.key)) else { continue };
            let Some(at) = self.find(hash) else { continue };
            let state = &mut self.ranges[at];
            let Some(passive) = state.passive.remove(hash, number) else { continue };
            self.records.gone.push(number);
            // A scan that started after the eviction reads the record instead.
            let mark = passive.mark.visited(state.generation).used();
            let placed = place(&state.layout, state.range, &pages)?;
            placed.into_iter().for_each(|placed| put(state, &mut self.slab, placed, mark));
        }
        Ok(())
    }

    /// Returns the records that can be deleted, each only once.
    pub fn gone(&mut self) -> Vec<u64> {
        let is_asked = |state: &RangeState| state.walk.as_ref().is_some_and(|walk| walk.wants_records());
        // A scan may still need the record of an entity that was reloaded after it started.
        if self.ranges.iter().any(is_asked) { Vec::new() } else { std::mem::take(&mut self.records.gone) }
    }

    /// Marks the records of a removed range for deletion.
    pub(super) fn forget_passive(&mut self, passive: &Passives) {
        self.records.gone.extend(passive.entities.iter().map(|passive| passive.number));
    }

    /// Drops the evicted entities that have expired at the range's T.
    pub(super) fn forget_expired(&mut self, at: usize) {
        let state = &mut self.ranges[at];
        // A source without events has no clock, and no pages.
        let clocks = self.frontiers.clocks(state.frontier).iter().filter(|clock| **clock > Timestamp::MIN);
        let Some(t) = clocks.min() else { return };
        let Passives { entities, keys } = &mut state.passive;
        entities.retain(|passive| {
            let is_over = passive.until <= *t;
            if is_over {
                *keys -= passive.keys as usize;
                self.records.gone.push(passive.number);
            }
            !is_over
        });
    }
}
