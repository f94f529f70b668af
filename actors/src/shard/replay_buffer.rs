//! The recent past of looked-up entities (`docs/internals/protocols.md`, section L, rule R15).
//!
//! A lookup is made a second or two after its event, and must not see what has happened since. The state of an entity
//! (its *pages*) can lose that detail in two ways:
//!
//! - In a burst, more recent events arrive than a page stores individually, and the oldest are merged into tiles.
//! - A change of a source with `row_key` replaces the previous version of its row.
//!
//! Just before either happens, the buffer takes a *checkpoint*: a copy of the pages, to which it appends the rows that
//! follow. `lookup_replay` then applies to the copy only those rows that a lookup may see.
//!
//! The buffer is never stored, and replicas may differ in it. Only lookups read it, and their answers are logged.

use std::collections::{BTreeMap, VecDeque};

use featuregrid_protocol::ids::{PartitionId, ViewId};
use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::row::{PackedTexts, Row, RowHead};
use featuregrid_protocol::time::{Span, Timestamp};
use smallvec::SmallVec;

use super::Shard;
use super::layout::PlanLayout;
use super::range::{RangeState, find};
use super::slab::PageSlab;
use crate::entity::{StandalonePage, is_crowded};
use crate::window::{LadderBounds, LookupTime};

/// The minimum distance between two checkpoints of an entity, by the clock of its source.
const CHECKPOINT_INTERVAL: Span = Span::seconds(1);
/// The approximate memory of a checkpoint and its index entries, without the key, the pages and the rows.
const CHECKPOINT_BYTES: usize = 256;

/// The checkpoints of one key range.
#[derive(Debug, Default)]
pub(crate) struct ReplayBuffer(BTreeMap<ViewId, ViewCheckpoints>);

#[derive(Debug)]
struct ViewCheckpoints {
    /// With `row_key`, no change that the buffer lacks was made after this time.
    complete_from: Timestamp,
    /// The checkpoints of each key, oldest first.
    by_key: BTreeMap<Box<[u8]>, Vec<EntityCheckpoint>>,
    /// The time and the key of each checkpoint, oldest first.
    by_age: VecDeque<(Timestamp, Box<[u8]>)>,
    bytes: usize,
}

#[derive(Debug)]
pub(super) struct EntityCheckpoint {
    /// The clock of the source when the pages were copied.
    taken_at: Timestamp,
    /// One entry for each ladder of the view.
    pub(super) pages: Vec<Option<StandalonePage>>,
    /// The rows up to the next checkpoint, in the order in which they were applied.
    pub(super) rows: Vec<BufferedRow>,
    newest_event: Timestamp,
    newest_version: Timestamp,
    bytes: usize,
}

#[derive(Debug)]
pub(super) struct BufferedRow {
    pub(super) partition: PartitionId,
    /// When the change was made; `Timestamp::MIN` for an event.
    pub(super) version: Timestamp,
    pub(super) head: RowHead,
    numbers: SmallVec<i64, 4>,
    texts: Box<str>,
}

impl BufferedRow {
    fn new(partition: PartitionId, version: Timestamp, row: &Row<'_>) -> Self {
        Self { partition, version, head: *row.head, numbers: row.numbers.into(), texts: row.texts.packed().into() }
    }

    pub(super) fn with_key<'r>(&'r self, key: &'r [u8]) -> Row<'r> {
        Row { head: &self.head, key, numbers: &self.numbers, texts: PackedTexts::of(&self.texts), id: None }
    }

    fn bytes(&self) -> usize {
        size_of::<Self>() + size_of_val(&*self.numbers) + self.texts.len()
    }
}

impl ViewCheckpoints {
    fn new(complete_from: Timestamp) -> Self {
        Self { complete_from, by_key: BTreeMap::new(), by_age: VecDeque::new(), bytes: 0 }
    }

    fn needs_checkpoint(&self, key: &[u8], clock: Timestamp) -> bool {
        let last = self.by_key.get(key).and_then(|checkpoints| checkpoints.last());
        last.is_none_or(|last| clock - last.taken_at >= CHECKPOINT_INTERVAL)
    }

    fn add_checkpoint(&mut self, key: &[u8], taken_at: Timestamp, pages: Vec<Option<StandalonePage>>) {
        let page_bytes = size_of_val(&*pages) + pages.iter().flatten().map(StandalonePage::bytes).sum::<usize>();
        let bytes = CHECKPOINT_BYTES + 2 * key.len() + page_bytes;
        // Most changing entities have one checkpoint, with a retraction and an addition.
        self.by_key.entry(key.into()).or_insert_with(|| Vec::with_capacity(1)).push(EntityCheckpoint {
            taken_at,
            pages,
            rows: Vec::with_capacity(2),
            newest_event: Timestamp::MIN,
            newest_version: Timestamp::MIN,
            bytes,
        });
        self.by_age.push_back((taken_at, key.into()));
        self.bytes += bytes;
    }

    fn add_row(&mut self, partition: PartitionId, version: Timestamp, row: &Row<'_>) {
        let Some(last) = self.by_key.get_mut(row.key).and_then(|checkpoints| checkpoints.last_mut()) else {
            self.complete_from = self.complete_from.max(version);
            return;
        };
        let buffered = BufferedRow::new(partition, version, row);
        last.newest_event = last.newest_event.max(row.head.ts);
        last.newest_version = last.newest_version.max(version);
        last.bytes += buffered.bytes();
        self.bytes += buffered.bytes();
        last.rows.push(buffered);
    }

    fn drop_until(&mut self, time: Timestamp) {
        while let Some((_, key)) = self.by_age.pop_front_if(|(taken_at, _)| *taken_at <= time) {
            let Some(checkpoints) = self.by_key.get_mut(&key) else { continue };
            let dropped = checkpoints.remove(0);
            if checkpoints.is_empty() {
                self.by_key.remove(&key);
            }
            self.complete_from = self.complete_from.max(dropped.newest_version);
            self.bytes -= dropped.bytes;
        }
    }
}

impl ReplayBuffer {
    /// Starts to buffer the changes of `view`, unless that has already begun. `clock` is the clock of its source,
    /// which no applied change exceeds.
    pub(super) fn begin(&mut self, view: ViewId, clock: Timestamp) {
        self.0.entry(view).or_insert_with(|| ViewCheckpoints::new(clock));
    }

    pub(super) fn forget(&mut self, view: ViewId) {
        self.0.remove(&view);
    }

    /// Drops the checkpoints that are invalid after a switch between these layouts. Dropping all of them would make
    /// each repair cause the marks for the next one.
    pub(super) fn switch(&mut self, old: &PlanLayout, new: &PlanLayout) {
        let has_erasure = new.plan.erasures.last_index() > old.plan.index;
        let adds_imported_rows = old.plan.backfill().is_some_and(|backfill| backfill.is_addition());
        self.0.retain(|view, _| !has_erasure && !adds_imported_rows && is_unchanged(*view, old, new));
    }

    /// Whether the buffer has every change of `view` that was made after `cutoff`.
    pub(super) fn has_changes_after(&self, view: ViewId, cutoff: Timestamp, clock: Timestamp) -> bool {
        self.0.get(&view).map_or(clock, |checkpoints| checkpoints.complete_from) <= cutoff
    }

    /// The checkpoints of an entity, from the first one that has a row which a lookup at `time` must not see.
    pub(super) fn checkpoints_for(&self, view: ViewId, key: &[u8], time: LookupTime) -> &[EntityCheckpoint] {
        let Some(all) = self.0.get(&view).and_then(|checkpoints| checkpoints.by_key.get(key)) else { return &[] };
        let seen = all.iter().take_while(|checkpoint| time.sees(checkpoint.newest_event, checkpoint.newest_version));
        &all[seen.count()..]
    }

    pub(super) fn bytes(&self) -> usize {
        self.0.values().map(|checkpoints| checkpoints.bytes).sum()
    }

    fn oldest(&self) -> Option<Timestamp> {
        self.0.values().filter_map(|checkpoints| Some(checkpoints.by_age.front()?.0)).min()
    }
}

/// Whether a view is still looked up under the layout `new`, and has the same rows and pages as under `old`.
fn is_unchanged(view: ViewId, old: &PlanLayout, new: &PlanLayout) -> bool {
    let (Some(before), Some(after)) = (old.view(view), new.view(view)) else { return false };
    new.views[after].is_replayed
        && old.plan.views[before].has_state_of(&new.plan.views[after])
        && old.shapes[old.views[before].ladders.clone()] == new.shapes[new.views[after].ladders.clone()]
}

impl RangeState {
    /// Buffers a row of a looked-up view, before it is applied. `bounds` has the bounds of all ladders.
    #[inline(never)]
    pub(super) fn buffer_row(
        &mut self,
        view: usize,
        slab: &PageSlab,
        bounds: &[LadderBounds],
        partition: PartitionId,
        row: &Row<'_>,
    ) {
        let view = &self.layout.views[view];
        let first_ladder = view.ladders.start;
        let shape = &self.layout.shapes[first_ladder];
        let recent_from = bounds[first_ladder].raw;
        let clock = recent_from + shape.slack_exact;
        let slot_in = |ladder: usize| {
            let bucket = find(&self.tables[ladder], &self.layout.shapes[ladder], slab, row.head.hash, row.key)?;
            Some(self.tables[ladder].get_bucket(bucket)?.slot)
        };

        // Lookups before `needed_from` are rounded or out of range in any case.
        let needed_from = if shape.has_retractions { clock - shape.slack } else { recent_from };
        let has_version = shape.has_retractions && !enabled(Mutation::L17SeesLaterChange);
        let version = if has_version { row.version_time() } else { Timestamp::MIN };
        let loses_detail = if shape.has_retractions {
            version.max(row.head.ts) >= needed_from
        } else {
            slot_in(first_ladder).is_some_and(|slot| is_crowded(shape, slab.words(slot), recent_from))
        };

        let checkpoints = self.replay_buffer.0.entry(view.id).or_insert_with(|| ViewCheckpoints::new(clock));
        checkpoints.drop_until(needed_from - CHECKPOINT_INTERVAL);
        if loses_detail && checkpoints.needs_checkpoint(row.key, clock) {
            let pages = view.ladders.clone().map(|ladder| slot_in(ladder).map(|slot| slab.copy(slot)));
            checkpoints.add_checkpoint(row.key, clock, pages.collect());
        }
        checkpoints.add_row(partition, version, row);
    }
}

impl Shard {
    /// Drops the oldest checkpoints until the rest fits into `bytes`.
    pub(crate) fn limit_replay_buffers(&mut self, bytes: usize) {
        while self.ranges.iter().map(|state| state.replay_buffer.bytes()).sum::<usize>() > bytes
            && let Some(oldest) = self.ranges.iter().filter_map(|state| state.replay_buffer.oldest()).min()
        {
            for checkpoints in self.ranges.iter_mut().flat_map(|state| state.replay_buffer.0.values_mut()) {
                checkpoints.drop_until(oldest);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use featuregrid_protocol::key::KeyHash;
    use featuregrid_protocol::row::RowPlace;

    use super::*;

    const VIEW: ViewId = ViewId(1);

    fn second(number: i64) -> Timestamp {
        Timestamp(0) + Span::seconds(number)
    }

    /// A buffer that began at second 0, with a checkpoint and a change for each key and second.
    fn buffer_with(changes: &[(&str, i64)]) -> ReplayBuffer {
        let mut checkpoints = ViewCheckpoints::new(second(0));
        for (key, time) in changes {
            checkpoints.add_checkpoint(key.as_bytes(), second(*time), vec![None]);
            add_change(&mut checkpoints, key, *time);
        }
        ReplayBuffer(BTreeMap::from([(VIEW, checkpoints)]))
    }

    fn add_change(checkpoints: &mut ViewCheckpoints, key: &str, time: i64) {
        let place = RowPlace::of(0);
        let head =
            RowHead { hash: KeyHash(0), ts: second(0), place, present: 1, bad: 0, view: 0, key_len: 1, number_len: 0 };
        let row = Row { head: &head, key: key.as_bytes(), numbers: &[], texts: PackedTexts::of(""), id: None };
        checkpoints.add_row(PartitionId(0), second(time), &row);
    }

    #[test]
    fn replay_begins_before_the_first_change_after_the_cutoff() {
        let buffer = buffer_with(&[("a", 10), ("b", 15), ("a", 20)]);
        let replayed = |cutoff| buffer.checkpoints_for(VIEW, b"a", LookupTime::at(second(cutoff))).len();
        assert_eq!([9, 10, 19, 20].map(replayed), [2, 1, 1, 0]);
    }

    #[test]
    fn dropped_changes_free_their_memory_and_make_earlier_lookups_unavailable() {
        let mut buffer = buffer_with(&[("a", 10), ("b", 15), ("a", 20)]);
        buffer.0.get_mut(&VIEW).unwrap().drop_until(second(15));
        assert!(!buffer.has_changes_after(VIEW, second(14), second(30)));
        assert!(buffer.has_changes_after(VIEW, second(15), second(30)));

        let checkpoints = buffer.0.get_mut(&VIEW).unwrap();
        checkpoints.drop_until(second(20));
        assert!(checkpoints.by_key.is_empty());
        assert_eq!((buffer.bytes(), buffer.oldest()), (0, None));
    }

    #[test]
    fn change_without_a_checkpoint_makes_earlier_lookups_unavailable() {
        let mut buffer = buffer_with(&[]);
        add_change(buffer.0.get_mut(&VIEW).unwrap(), "a", 10);
        assert!(!buffer.has_changes_after(VIEW, second(9), second(30)));
    }

    #[test]
    fn forgotten_view_has_no_changes_from_before_the_clock() {
        let mut buffer = buffer_with(&[("a", 10)]);
        buffer.forget(VIEW);
        assert!(!buffer.has_changes_after(VIEW, second(29), second(30)));
        assert!(buffer.has_changes_after(VIEW, second(30), second(30)));
    }
}
