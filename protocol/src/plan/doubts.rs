//! Counter ids for events that may have been assigned to the wrong entity (docs/internals/protocols.md, section L, rule
//! R8).
//!
//! A view of a derived source can use a looked-up value in its key or filter. If that value is approximate, the event
//! may be added to the wrong entity, or to none. Such an event is a "doubt". The right entity is unknown, so reads of
//! every entity must be flagged as inexact while their windows could contain the event.
//!
//! A *repair* is an automatic backfill that recomputes approximate lookups. The repair builds a new *ladder*, the
//! structure that holds the aggregates of a view.
//!
//! Doubts are counted per partition, in the map of per-view counters that is stored with the partition's offset. The
//! map is keyed by `ViewId`, so this file builds synthetic view ids:
//!
//! ```text
//! high 42 bits: hash of the view's name and of the control index at which the ladder began
//! low 22 bits:  the event's day since 1970, or all ones for "until a repair"
//!
//! prefix | 20454     doubts of 2026-01-01; reads are flagged until their windows have passed that day
//! prefix | 0x3fffff  doubts that need a repair; reads are flagged until the ladder is rebuilt
//! ```
//!
//! The ids of a new ladder have another prefix, so a repair effectively resets the counters.
//!
//! A source with `row_key` has doubts too: rows whose join key or event time Debezium has left out. Only a new snapshot
//! places them, so their low bits hold the number of the snapshots that had been confirmed when the row was loaded.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::{LadderPlan, SourcePlan, ViewPlan};
use crate::ids::ViewId;
use crate::position::PartitionCounters;
use crate::time::{Span, Timestamp};

const DAY: Span = Span::seconds(86_400);
/// Selects the low bits of a counter id, which hold a day since 1970.
const DAY_MASK: u64 = (1 << 22) - 1;
/// The reserved day number for doubts that last until a repair.
const UNTIL_REPAIR: u64 = DAY_MASK;

/// The counter ids of one ladder, represented by their common prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DoubtCounters(u64);

impl DoubtCounters {
    /// The id that counts the events whose lookups need a repair.
    #[must_use]
    pub fn until_repair(self) -> ViewId {
        self.id(DoubtPeriod::UntilRepair)
    }

    /// The id that counts the events on the day of `time` whose lookups no repair would change. These doubts end when
    /// the windows have passed that day.
    #[must_use]
    pub fn of_day(self, time: Timestamp) -> ViewId {
        self.id(DoubtPeriod::containing(time))
    }

    /// Whether `id` is one of the ladder's counters.
    #[must_use]
    pub fn contains(self, id: ViewId) -> bool {
        self.ids().contains(&id)
    }

    /// An upper bound on the event times of the ladder's doubts in `counters`, or `None` if there are no doubts.
    #[must_use]
    pub fn newest_event_in(self, counters: &PartitionCounters) -> Option<Timestamp> {
        self.newest_in(counters).map(NewestDoubt::event_time)
    }

    #[must_use]
    pub fn newest_in(self, counters: &PartitionCounters) -> Option<NewestDoubt> {
        counters.views.range(self.ids()).next_back().map(|(id, _)| NewestDoubt(*id))
    }

    /// Like [`Self::newest_in`], for a set of counter ids.
    #[must_use]
    pub fn newest_among(self, ids: &BTreeSet<ViewId>) -> Option<NewestDoubt> {
        ids.range(self.ids()).next_back().copied().map(NewestDoubt)
    }

    /// The id that counts a changing row which was loaded at `load_time` without its join key or event time.
    #[must_use]
    pub fn of_unplaced_row(self, snapshots: ConfirmedSnapshots, load_time: Timestamp) -> ViewId {
        let earlier_snapshots = if load_time >= snapshots.last { snapshots.count } else { 0 };
        ViewId(self.0 | u64::from(earlier_snapshots).min(DAY_MASK))
    }

    /// All counter ids of the ladder. A greater id has a later period.
    fn ids(self) -> RangeInclusive<ViewId> {
        self.id(DoubtPeriod::Day(0))..=self.id(DoubtPeriod::UntilRepair)
    }

    fn id(self, period: DoubtPeriod) -> ViewId {
        match period {
            DoubtPeriod::Day(day) => ViewId(self.0 | day),
            DoubtPeriod::UntilRepair => ViewId(self.0 | UNTIL_REPAIR),
        }
    }
}

/// The greatest of a ladder's counter ids that has counted a doubt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct NewestDoubt(ViewId);

impl NewestDoubt {
    /// In a derived source, an upper bound on the event times of the doubts.
    #[must_use]
    pub fn event_time(self) -> Timestamp {
        DoubtPeriod::of_id(self.0).end()
    }

    /// In a source with `row_key`, the evaluation time from which all rows are placed.
    #[must_use]
    pub fn placed_from(self, snapshots: ConfirmedSnapshots) -> Timestamp {
        let precedes_last_snapshot = self.0.0 & DAY_MASK < u64::from(snapshots.count);
        if precedes_last_snapshot { snapshots.last } else { Timestamp::MAX }
    }
}

/// How often an operator has confirmed that a snapshot has sent all rows of a source again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfirmedSnapshots {
    pub count: u32,
    /// The time of the last confirmation.
    pub last: Timestamp,
}

impl ConfirmedSnapshots {
    pub const NONE: Self = Self { count: 0, last: Timestamp::MIN };
}

/// The event times that one counter covers.
#[derive(Clone, Copy, Debug)]
enum DoubtPeriod {
    /// A day since 1970. `UtcDay` would change the stored ids of far-future events, because it ends in the year 9999.
    Day(u64),
    UntilRepair,
}

impl DoubtPeriod {
    fn containing(time: Timestamp) -> Self {
        Self::of_number((time.0.max(0) / DAY.0).unsigned_abs())
    }

    fn of_id(id: ViewId) -> Self {
        Self::of_number(id.0 & DAY_MASK)
    }

    fn of_number(day: u64) -> Self {
        if day < UNTIL_REPAIR { Self::Day(day) } else { Self::UntilRepair }
    }

    /// The last time within the period.
    fn end(self) -> Timestamp {
        match self {
            Self::Day(day) => Timestamp((day.cast_signed() + 1) * DAY.0) - Span::TICK,
            Self::UntilRepair => Timestamp::MAX,
        }
    }
}

impl ViewPlan {
    /// The counter ids for a ladder of this view. Returns `None` unless the view's key or filter uses a lookup.
    #[must_use]
    pub fn doubt_counters(&self, ladder: &LadderPlan) -> Option<DoubtCounters> {
        // A measure has `marks` if it depends on a lookup. Measure 0 counts all rows of the view, so it depends only on
        // the key and the filter.
        self.measures.first()?.marks?;
        self.counter_ids(ladder)
    }

    /// Like [`Self::doubt_counters`], for a view of any source.
    #[must_use]
    pub fn counter_ids(&self, ladder: &LadderPlan) -> Option<DoubtCounters> {
        let name = format!("doubts {} {}", self.name, ladder.columns.first()?.since.0);
        Some(DoubtCounters(xxh3_64(name.as_bytes()) & !DAY_MASK))
    }
}

impl SourcePlan {
    /// The evaluation time from which `view` lacks none of the changing rows that `counters` have counted as unplaced.
    #[must_use]
    pub fn rows_placed_from(&self, view: &ViewPlan, counters: &PartitionCounters) -> Timestamp {
        if !self.has_row_key() {
            return Timestamp::MIN;
        }
        let doubts = view.ladders.iter().filter_map(|ladder| view.counter_ids(ladder)?.newest_in(counters));
        doubts.map(|newest| newest.placed_from(self.past.snapshots)).fold(Timestamp::MIN, Timestamp::max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn id_bounds_the_time_of_its_events() {
        let counters = DoubtCounters(7 << 22);
        let ids =
            [Timestamp::MIN, Timestamp(DAY.0 - 1), Timestamp(DAY.0), Timestamp::MAX].map(|time| counters.of_day(time));
        assert!(ids.iter().all(|id| counters.contains(*id)));
        assert_eq!(ids.map(|id| id.0), [0x1c0_0000, 0x1c0_0000, 0x1c0_0001, 0x1ff_ffff], "snapshots store these ids");
        let ends = [Timestamp(DAY.0 - 1), Timestamp(DAY.0 - 1), Timestamp(2 * DAY.0 - 1), Timestamp::MAX];
        assert_eq!(ids.map(|id| counters.newest_among(&BTreeSet::from([id])).unwrap().event_time()), ends);
    }

    #[test]
    fn snapshot_places_only_the_rows_that_were_loaded_before_its_confirmation() {
        let counters = DoubtCounters(7 << 22);
        let [first, second] = [1, 2].map(|count| ConfirmedSnapshots { count, last: Timestamp(10 * i64::from(count)) });
        let placed_from =
            |known, load_time, now| NewestDoubt(counters.of_unplaced_row(known, load_time)).placed_from(now);
        assert_eq!(placed_from(ConfirmedSnapshots::NONE, Timestamp(5), ConfirmedSnapshots::NONE), Timestamp::MAX);
        assert_eq!(placed_from(first, Timestamp(15), first), Timestamp::MAX);
        // The row is counted live, or by a later rebuild.
        assert_eq!(placed_from(first, Timestamp(15), second), Timestamp(20));
        assert_eq!(placed_from(second, Timestamp(15), second), Timestamp(20));
    }
}
