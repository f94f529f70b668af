//! One interval of a partition on its way into one file: which records are events, and where the file ends. Knows no column.

use std::sync::Arc;

use featuregrid_protocol::history::{Contents, Day, Link};
use featuregrid_protocol::ids::{ControlIndex, Offset, PartitionId};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::{PartitionCounters, PartitionPosition};
use featuregrid_protocol::time::Timestamp;

use crate::decode::{Fields, Interpreter, Record};

/// See the module. One plan is in force over all of it.
#[derive(Debug)]
pub struct Passage {
    index: ControlIndex,
    interpreter: Interpreter,
    from: Link,
    /// All but its offset and its prefix max, which the interpreter knows.
    to: Link,
    events: u64,
}

/// What became of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// It is an event, and was shown.
    Kept,
    /// It is none.
    Passed,
    /// The log's clock is in a later day: the file ends before the record, which was not taken.
    NextDay,
}

impl Passage {
    /// Begins where the file before ended.
    #[must_use]
    pub fn new(plan: Arc<Plan>, partition: PartitionId, from: Link) -> Self {
        let start = PartitionPosition { next: from.next, max: from.max, counters: PartitionCounters::default() };
        let index = plan.index;
        Self { index, interpreter: Interpreter::without_views(plan, partition, start), from, to: from, events: 0 }
    }

    /// Takes the next record, which became visible at `applied_at`; `keep` sees it, and since when it counts as known, if it
    /// is an event.
    pub fn record(
        &mut self,
        record: &Record<'_>,
        applied_at: Timestamp,
        keep: impl FnOnce(&Fields<'_>, Timestamp),
    ) -> Step {
        // A producer's clock may run ahead for years; nothing was logged after it was visible.
        let logged = record.log_timestamp.min(applied_at).max(self.to.logged);
        if Day::of(logged) > Day::of(self.from.logged) {
            self.interpreter.advance_to(record.offset);
            self.to.logged = logged;
            return Step::NextDay;
        }
        self.to.logged = logged;
        // A partition is applied in order of offset, whatever a clock says that was set back.
        let applied = applied_at.max(self.to.applied);
        match self.interpreter.record_and_show(record, |event| keep(event, applied)) {
            Some(outcome) if outcome.is_accepted() => {
                self.to.applied = applied;
                self.events += 1;
                Step::Kept
            }
            _ => Step::Passed,
        }
    }

    /// There is nothing before `next` any more.
    pub fn advance_to(&mut self, next: Offset) {
        self.interpreter.advance_to(next);
    }

    /// The first offset that was not passed.
    #[must_use]
    pub fn next(&self) -> Offset {
        self.interpreter.position().next
    }

    /// What the file says of itself if it ends here.
    #[must_use]
    pub fn end(mut self) -> Contents {
        // Its counters are those of the last cut.
        self.interpreter.cut();
        let PartitionPosition { next, max, counters } = self.interpreter.position();
        let PartitionCounters { records, late, dead_lettered, tombstones, .. } = *counters;
        Contents {
            index: self.index,
            from: self.from,
            to: Link { next: *next, max: *max, ..self.to },
            records,
            events: self.events,
            late,
            dead_lettered,
            tombstones,
            is_missing: false,
        }
    }
}
