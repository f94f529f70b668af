//! The ids under which positions count the events that a ladder may have in the wrong entity, or in none, because a
//! flagged lookup has decided that (PROTOCOLS L R8).

use std::ops::RangeInclusive;

use xxhash_rust::xxh3::xxh3_64;

use super::{LadderPlan, ViewPlan};
use crate::ids::ViewId;
use crate::time::{Span, Timestamp};

const DAY: Span = Span::seconds(86_400);
/// The low bits of an id are a day since 1970, or this.
const UNTIL_REPAIR: u64 = (1 << 22) - 1;

/// Those of one ladder. The ladder that a repair builds has others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DoubtCounters(u64);

impl DoubtCounters {
    /// For the events whose lookups need a repair.
    #[must_use]
    pub fn until_repair(self) -> ViewId {
        ViewId(self.0 | UNTIL_REPAIR)
    }

    /// For the events that no repair changes. Their doubt ends when the windows have passed their day.
    #[must_use]
    pub fn of_day(self, time: Timestamp) -> ViewId {
        ViewId(self.0 | (time.0.max(0) / DAY.0).unsigned_abs().min(UNTIL_REPAIR))
    }

    /// In the order of [`Self::newest_event`].
    #[must_use]
    pub fn all(self) -> RangeInclusive<ViewId> {
        ViewId(self.0)..=self.until_repair()
    }

    /// No event that is counted under this id is newer.
    #[must_use]
    pub fn newest_event(id: ViewId) -> Timestamp {
        match id.0 & UNTIL_REPAIR {
            UNTIL_REPAIR => Timestamp::MAX,
            day => Timestamp((day.cast_signed() + 1) * DAY.0) - Span::TICK,
        }
    }
}

impl ViewPlan {
    /// `None` unless lookups decide the entity of an event.
    #[must_use]
    pub fn doubt_counters(&self, ladder: &LadderPlan) -> Option<DoubtCounters> {
        self.measures.first()?.marks?;
        let name = format!("doubts {} {}", self.name, ladder.columns.first()?.since.0);
        Some(DoubtCounters(xxh3_64(name.as_bytes()) & !UNTIL_REPAIR))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn id_bounds_the_time_of_its_events() {
        let counters = DoubtCounters(7 << 22);
        let ids =
            [Timestamp::MIN, Timestamp(DAY.0 - 1), Timestamp(DAY.0), Timestamp::MAX].map(|it| counters.of_day(it));
        assert!(ids.iter().all(|id| counters.all().contains(id)));
        let ends = [Timestamp(DAY.0 - 1), Timestamp(DAY.0 - 1), Timestamp(2 * DAY.0 - 1), Timestamp::MAX];
        assert_eq!(ids.map(DoubtCounters::newest_event), ends);
    }
}
