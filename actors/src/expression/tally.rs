//! Counts the steps that expressions over lists really take, so that a read ends before it holds up a shard.

use std::cell::Cell;

use featuregrid_protocol::expression::AbsenceReason;
use featuregrid_protocol::limits::READ_STEPS_MAX;

use super::ExpressionRow;

/// A text in a loop takes a further step for this many bytes.
pub(super) const TEXT_BYTES_PER_STEP: usize = 64;

#[derive(Debug, Default)]
pub struct EvaluationTally {
    steps: Cell<u64>,
    /// Whether the current expression has needed a value that a limit keeps from it.
    pub(super) has_overflow: Cell<bool>,
    /// Whether it has returned a list in which null stands for an invalid item.
    pub(super) has_invalid_item: Cell<bool>,
}

impl EvaluationTally {
    #[must_use]
    pub fn steps(&self) -> u64 {
        self.steps.get()
    }

    #[must_use]
    pub fn is_exhausted(&self) -> bool {
        self.steps() > READ_STEPS_MAX
    }
}

impl ExpressionRow<'_> {
    /// Fails once the tally is exhausted.
    #[inline]
    pub(super) fn spend(&self, steps: usize) -> Result<(), AbsenceReason> {
        let Some(tally) = self.tally else { return Ok(()) };
        tally.steps.set(tally.steps() + steps as u64);
        if tally.is_exhausted() { Err(self.overflow()) } else { Ok(()) }
    }

    #[cold]
    pub(super) fn overflow(&self) -> AbsenceReason {
        self.tally.inspect(|tally| tally.has_overflow.set(true));
        AbsenceReason::Null
    }
}
