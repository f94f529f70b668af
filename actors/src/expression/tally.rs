//! Counts the evaluation steps of list expressions at run time, so that an expensive read is cut off before it stalls a
//! shard.

use std::cell::Cell;

use featuregrid_protocol::expression::AbsenceReason;
use featuregrid_protocol::limits::READ_STEPS_MAX;
use featuregrid_protocol::value::EdgePrecision;

use super::ExpressionRow;

/// A text in a loop costs one extra step per this many bytes.
pub(super) const TEXT_BYTES_PER_STEP: usize = 64;

#[derive(Debug, Default)]
pub struct EvaluationTally {
    steps: Cell<u64>,
    /// Whether the current expression needed a value that is unavailable because of a limit.
    pub(super) has_overflow: Cell<bool>,
    /// Whether the current expression returned a list in which a null replaces an invalid item.
    pub(super) has_invalid_item: Cell<bool>,
    /// Whether the evaluation time was rounded. The reply then flags every result, which `flags(x)` must show.
    pub(super) is_time_rounded: bool,
}

impl EvaluationTally {
    #[must_use]
    pub(crate) fn at_edge(edge: EdgePrecision) -> Self {
        Self { is_time_rounded: edge == EdgePrecision::Rounded, ..Self::default() }
    }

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
    /// Charges `steps` to the tally. Fails when the budget is exhausted.
    #[inline]
    pub(super) fn spend(&self, steps: usize) -> Result<(), AbsenceReason> {
        let Some(tally) = self.tally else { return Ok(()) };
        tally.steps.set(tally.steps() + steps as u64);
        if tally.is_exhausted() { Err(self.overflow()) } else { Ok(()) }
    }

    /// Records that a limit was exceeded, and returns the null that replaces the result.
    #[cold]
    pub(super) fn overflow(&self) -> AbsenceReason {
        if let Some(tally) = self.tally {
            tally.has_overflow.set(true);
        }
        AbsenceReason::Null
    }
}
