//! Restores a range from its snapshot parts: a base (the full state), then the deltas (the changes) in order.
//!
//! A part has a *head*, with the log positions and the event ids for deduplication, and pages. A *page* is the state of
//! one entity in one *ladder*, a series of tiles that each aggregate a slice of time. The *control index* identifies
//! the plan (the compiled definitions) under which a part was written.
//!
//! To find the pages for the next delta, a shard divides the changes of a range into *generations*. Each snapshot scan
//! starts one, and each page is marked with the generation of its last change.

use std::sync::Arc;

use featuregrid_protocol::ids::{ControlIndex, ViewId};
use featuregrid_protocol::key::KeyHash;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::{OffsetVector, PartitionPositions, all_offsets};
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::snapshot::SnapshotPage;
use featuregrid_protocol::varint::CorruptState;
use thiserror::Error;

use super::layout::PlanLayout;
use super::lookup_marks::pass_ended_backfills;
use super::mark::PageMark;
use super::range::first_id_after;
use super::range::{PageEntry, RangeState, find, horizon_of, spread};
use super::scan::{FIRST_GENERATION, GenerationStarts};
use super::slab::PageSlab;
use super::{RangeSnapshot, Shard};
use crate::entity::{StandalonePage, decode, tail_words};

/// Why a part cannot be installed.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum InstallError {
    /// The part was written under a plan that this node does not know.
    #[error(
        "range {range}: a part has control index {found}, which this node does not know yet; read the control log first"
    )]
    Index {
        range: RangeId,
        /// The part's index.
        found: ControlIndex,
    },
    /// The plan has no such view or ladder, although the index is the same.
    #[error(
        "range {range}: a part contains {view} ladder {ladder}, which the definitions do not have; restore the range from another snapshot or from the log"
    )]
    Unknown { range: RangeId, view: ViewId, ladder: u16 },
    /// A key of another range.
    #[error(
        "range {range}: a part contains a key of another range; restore the range from another snapshot or from the log"
    )]
    ForeignKey { range: RangeId },
    /// The first part is a delta, or another one does not follow the part before it.
    #[error(
        "range {range}: part {number} does not continue the part before it; restore the range from another snapshot or from the log"
    )]
    Order {
        range: RangeId,
        /// The index of the part; the base is 0.
        number: usize,
    },
    /// A backfill has ended or a source was resumed since the range's manifest was read.
    #[error("range {range}: the snapshot predates the end of a backfill or a resume; read its manifest again")]
    Outdated { range: RangeId },
    /// The part's bytes are invalid.
    #[error("range {range}: {damaged}")]
    Damaged { range: RangeId, damaged: CorruptState },
}

impl Shard {
    /// Restores a range from its parts, oldest first, each under the plan of its control index. Replaces any existing
    /// state.
    ///
    /// # Errors
    /// After an [`InstallError`] the range is absent.
    pub fn install(
        &mut self,
        parts: &[RangeSnapshot],
        plan_at: impl Fn(ControlIndex) -> Option<Arc<Plan>>,
    ) -> Result<(), InstallError> {
        let Some(range) = parts.first().map(|base| base.head.range) else { return Ok(()) };
        self.remove_range(range);

        let installed = parts.iter().enumerate().try_for_each(|(number, part)| {
            let found = part.head.index;
            let plan = plan_at(found).filter(|plan| plan.index == found);
            self.apply_part(range, number, part, plan.ok_or(InstallError::Index { range, found })?)
        });
        if installed.is_err() {
            self.remove_range(range);
        }
        installed
    }

    /// Advances a range to later positions. The skipped interval must contain no row of the range.
    pub fn advance_to(&mut self, range: RangeId, positions: &PartitionPositions) {
        let Some(at) = self.ranges.find_range(range) else { return };
        let state = &mut self.ranges[at];
        let mut positions = positions.clone();
        // A range tracks its progress in a backfill as a position in a virtual partition, one for each real partition.
        // A backfill that has ended has nothing left to read, so move these positions past it.
        pass_ended_backfills(&state.layout.plan, &mut positions);
        state.layout.plan.skip_lost_records(&mut positions);
        // Drop the event ids that are too old at the new positions. Ids are stored by real partition, which `live`
        // returns.
        for partition in positions.keys() {
            state.expire_ids(partition.live(), &positions);
        }
        // Ranges with equal positions share one copy of them, called a frontier. Move the range to its new frontier.
        let frontier = self.frontiers.join(positions);
        self.frontiers.leave(std::mem::replace(&mut state.frontier, frontier));
    }

    /// Applies a part on top of the range's state, which is absent for a base.
    fn apply_part(
        &mut self,
        range: RangeId,
        number: usize,
        part: &RangeSnapshot,
        plan: Arc<Plan>,
    ) -> Result<(), InstallError> {
        let head = &part.head;
        // The offsets before this part. Event ids below them are already installed.
        let before = self.positions(range).map(all_offsets).unwrap_or_default();
        // `None` if no part has been installed yet, in which case only a base may follow.
        let installed = self.index(range).map(|index| (&before, index));
        if head.range != range || !head.follows(installed) {
            return Err(InstallError::Order { range, number });
        }
        self.register_plan(Arc::clone(&plan));
        let layout = self.layout_of(Arc::clone(&plan));
        check_event_ids(range, part, &layout.plan)?;

        let is_base = number == 0;
        if is_base {
            // `add_range` uses the newest plan, so replace the new state by one with the part's layout.
            self.add_range(range, head.positions.clone());
            let Some(at) = self.ranges.find_range(range) else { return Ok(()) };
            let frontier = self.ranges[at].frontier;
            self.ranges[at] = RangeState::new(range, layout, frontier, GenerationStarts::at(&head.positions));
        } else {
            self.switch_range(range, plan);
        }

        let Some(at) = self.ranges.find_range(range) else { return Ok(()) };
        let state = &mut self.ranges[at];
        // Restored pages are marked as unchanged, so the next delta omits them.
        let mark = PageMark::restored(FIRST_GENERATION);
        for page in &part.pages {
            insert_page(state, &mut self.slab, page, mark)?;
        }
        insert_event_ids(state, part, if is_base { None } else { Some(&before) });

        state.set_rows(head.rows.clone());
        // The next delta has the changes from these positions on.
        state.marks = GenerationStarts::at(&head.positions);
        self.advance_to(range, &head.positions);
        Ok(())
    }
}

/// Adds the part's event ids to the range. For a delta, `installed_until` has the offsets of the previous part, and the
/// ids before these offsets are skipped.
fn insert_event_ids(state: &mut RangeState, part: &RangeSnapshot, installed_until: Option<&OffsetVector>) {
    for list in &part.head.ids {
        let first_new_offset =
            installed_until.map_or(0, |offsets| first_id_after(&state.layout.plan, list.partition, list.view, offsets));
        for known in list.known.iter().filter(|known| known.place.offset() >= first_new_offset) {
            state.ids.insert(list.partition, list.view, *known);
        }
    }
}

/// Checks that each event id of the part belongs to `range`, and has not expired at the part's positions.
fn check_event_ids(range: RangeId, part: &RangeSnapshot, plan: &Plan) -> Result<(), InstallError> {
    for list in &part.head.ids {
        let horizon = horizon_of(plan, list.partition, list.view, &part.head.positions);
        if list.known.iter().any(|known| !range.contains(known.key)) {
            return Err(InstallError::ForeignKey { range });
        }
        if list.known.iter().any(|known| !horizon.contains(known)) {
            let damaged = CorruptState("the expiry of an event id is out of range");
            return Err(InstallError::Damaged { range, damaged });
        }
    }
    Ok(())
}

/// Validates a page, and returns it with its ladder in the layout.
pub(super) fn decode_page(
    range: RangeId,
    layout: &PlanLayout,
    stored: &SnapshotPage,
) -> Result<(usize, StandalonePage), InstallError> {
    let unknown = || InstallError::Unknown { range, view: stored.view, ladder: stored.ladder };
    let view = layout.view(stored.view).ok_or_else(unknown)?;
    // A snapshot numbers the ladders within each view, while the layout counts across all views.
    let ladder = layout.views[view].ladders.clone().nth(stored.ladder.into()).ok_or_else(unknown)?;
    let page = decode(&layout.shapes[ladder], &stored.key, &stored.bytes)
        .map_err(|damaged| InstallError::Damaged { range, damaged })?;
    Ok((ladder, page))
}

/// Decodes and validates a page, and inserts it in place of any older one. Returns its ladder in the layout.
pub(super) fn insert_page(
    state: &mut RangeState,
    slab: &mut PageSlab,
    stored: &SnapshotPage,
    mark: PageMark,
) -> Result<usize, InstallError> {
    let RangeState { range, ref layout, ref mut tables, .. } = *state;
    let key = &stored.key;
    let hash = KeyHash::of(key);
    if !range.contains(hash) {
        return Err(InstallError::ForeignKey { range });
    }

    let (ladder, page) = decode_page(range, layout, stored)?;
    let shape = &layout.shapes[ladder];
    let table = &mut tables[ladder];
    // The raw rows at the end of a page must stay at the end of its slot, which may be larger.
    let tail = tail_words(shape, &page.words);
    let slot = slab.store(page, tail);

    let older = find(table, shape, slab, hash, key);
    match older.and_then(|bucket| table.get_bucket_mut(bucket)) {
        Some(entry) => {
            slab.free(entry.slot);
            *entry = PageEntry { hash: hash.0, slot, mark };
        }
        None => {
            table.insert_unique(spread(hash.0), PageEntry { hash: hash.0, slot, mark }, |entry| spread(entry.hash));
        }
    }
    Ok(ladder)
}
