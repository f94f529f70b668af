//! Decides when the next repair begins, and which derived sources it covers (`docs/internals/protocols.md`, section L,
//! rule R11).
//!
//! A due repair waits for the pause of its source, for the cluster's budget, and for an erasure that is rewriting the
//! store. The repair that completes an `apply` or an import waits for none of these.

use std::collections::BTreeMap;
use std::fmt;

use featuregrid_protocol::ids::{ControlIndex, SourceId};
use featuregrid_protocol::time::Span;

use super::{DueRepair, RepairBudget};
use crate::ports::MonotonicTime;

const MINUTE: Span = Span::seconds(60);
/// The longest pause between repairs. Pauses grow because each repair rereads the past of its views.
const PAUSE_MAX: Span = Span::seconds(6 * 3600);
/// The first pause after a transient failure.
const RETRY_PAUSE: Span = Span::seconds(1);
/// An erasure that is stuck, as at a damaged file, must not stop all repairs.
const ERASURE_WAIT_MAX: Span = Span::seconds(86_400);

#[derive(Clone, Debug)]
pub struct RepairSchedule {
    /// The initial pause between repairs. `None` allows only the repairs that complete a change.
    first_pause: Option<Span>,
    pub budget: RepairBudget,
    last: BTreeMap<SourceId, LastRepair>,
    /// Since when an erasure has been free to rewrite the store, if one needs that.
    erasing_since: Option<MonotonicTime>,
}

#[derive(Clone, Copy, Debug)]
struct LastRepair {
    ended: MonotonicTime,
    end: RepairEnd,
    pause: Span,
    completes: Option<ControlIndex>,
}

/// The outcome of an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RepairEnd {
    Switched,
    /// The backfill has failed, or was cancelled.
    Failed,
    /// The proposal was aborted, or another change has replaced the backfill.
    Interrupted,
    /// The planning has failed permanently.
    Refused,
    /// A transient failure has prevented the proposal.
    Postponed,
}

impl RepairEnd {
    fn is_transient(self) -> bool {
        matches!(self, Self::Interrupted | Self::Postponed)
    }
}

/// Why a due repair does not begin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RepairDelay {
    Off,
    Pause(Span),
    Budget(Span),
    Erasure,
}

impl RepairDelay {
    /// Whether the delay deserves a warning. Every node warns by itself if repairs are off.
    #[must_use]
    pub fn is_notable(self) -> bool {
        match self {
            Self::Off => false,
            Self::Pause(left) | Self::Budget(left) => left > MINUTE,
            Self::Erasure => true,
        }
    }
}

impl fmt::Display for RepairDelay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let rounded = |left: &Span| Span((left.0 + MINUTE.0 - 1) / MINUTE.0 * MINUTE.0);
        match self {
            Self::Off => write!(f, "`backfill.repair` is off"),
            Self::Pause(left) => write!(f, "the next repair is due in {}", rounded(left)),
            Self::Budget(left) => {
                write!(f, "the next repair is due in {}, because `backfill.repairs_per_day` is used up", rounded(left))
            }
            Self::Erasure => {
                write!(f, "the next repair waits up to a day for an erasure; see `featuregrid erase status`")
            }
        }
    }
}

impl RepairSchedule {
    #[must_use]
    pub fn new(first_pause: Option<Span>, repairs_per_day: u32) -> Self {
        Self { first_pause, budget: RepairBudget::new(repairs_per_day), last: BTreeMap::new(), erasing_since: None }
    }

    /// Notes whether an erasure needs to rewrite the store, which the fill of a repair would interrupt.
    pub fn note_erasure(&mut self, now: MonotonicTime, needs_rewrite: bool) {
        self.erasing_since = needs_rewrite.then(|| self.erasing_since.unwrap_or(now));
    }

    /// The last attempt, unless `due` completes a change that has happened since.
    fn last_attempt(&self, source: SourceId, due: &DueRepair) -> Option<&LastRepair> {
        self.last.get(&source).filter(|last| due.completes.is_none() || last.completes == due.completes)
    }

    /// Whether this is the one repair that completes a user's change.
    fn is_free(&self, source: SourceId, due: &DueRepair) -> bool {
        let is_untried = self.last_attempt(source, due).is_none_or(|last| last.end.is_transient());
        due.completes.is_some() && due.follows_request && is_untried
    }

    /// What the repair of `source` waits for, if anything.
    #[must_use]
    pub fn delay(&self, now: MonotonicTime, source: SourceId, due: &DueRepair) -> Option<RepairDelay> {
        if due.completes.is_none() && self.first_pause.is_none() {
            return Some(RepairDelay::Off);
        }

        let is_free = self.is_free(source, due);
        let pause = self.last_attempt(source, due).map_or(Span(0), |last| (last.ended + last.pause - now).max(Span(0)));
        let refill = if is_free { Span(0) } else { self.budget.wait(now) };
        if refill > pause {
            return Some(RepairDelay::Budget(refill));
        }
        if pause > Span(0) {
            return Some(RepairDelay::Pause(pause));
        }

        let is_erasing = self.erasing_since.is_some_and(|since| now - since < ERASURE_WAIT_MAX);
        (is_erasing && !is_free).then_some(RepairDelay::Erasure)
    }

    /// The sources among `due` that a repair should cover now. After a failure, a source is repaired alone, so that it
    /// cannot fail the others again.
    #[must_use]
    pub fn select(&self, now: MonotonicTime, mut due: BTreeMap<SourceId, DueRepair>) -> BTreeMap<SourceId, DueRepair> {
        // A free repair goes first, and then the source whose last attempt is the oldest.
        let ready = due.iter().filter(|(source, repair)| self.delay(now, **source, repair).is_none());
        let first = ready.min_by_key(|(source, repair)| {
            (!self.is_free(**source, repair), self.last.get(source).map(|last| last.ended))
        });
        let Some((&first, repair)) = first else { return BTreeMap::new() };

        let has_failed = |source, repair: &DueRepair| {
            let last = self.last_attempt(source, repair);
            last.is_some_and(|last| matches!(last.end, RepairEnd::Failed | RepairEnd::Refused))
        };
        let is_alone = has_failed(first, repair);
        let is_free = self.is_free(first, repair);
        due.retain(|&source, repair| {
            let may_join = !has_failed(source, repair)
                && self.is_free(source, repair) == is_free
                && self.delay(now, source, repair) != Some(RepairDelay::Off);
            source == first || (may_join && !is_alone)
        });
        due
    }

    /// Records an attempt for the `selected` sources, whatever its outcome.
    pub fn note(
        &mut self,
        began: MonotonicTime,
        ended: MonotonicTime,
        selected: &BTreeMap<SourceId, DueRepair>,
        end: RepairEnd,
    ) {
        let is_charged = match end {
            RepairEnd::Switched | RepairEnd::Failed => !selected.iter().all(|(source, due)| self.is_free(*source, due)),
            RepairEnd::Interrupted => true,
            RepairEnd::Refused | RepairEnd::Postponed => false,
        };
        if is_charged {
            self.budget.charge(began, ended - began);
            // The erasure gets another day without interruption.
            self.erasing_since = self.erasing_since.and(Some(ended));
        }

        for (source, due) in selected {
            let pause = self.pause_after(began, end, self.last_attempt(*source, due));
            self.last.insert(*source, LastRepair { ended, end, pause, completes: due.completes });
        }
    }

    /// The pause doubles if an attempt began within twice the pause after a similar one. Otherwise the pause is reset.
    fn pause_after(&self, began: MonotonicTime, end: RepairEnd, last: Option<&LastRepair>) -> Span {
        let shortest = if end.is_transient() { RETRY_PAUSE } else { self.first_pause.unwrap_or(MINUTE) };
        // A postponed attempt is cheap, and should succeed soon after an outage.
        let longest = if end == RepairEnd::Postponed { MINUTE } else { PAUSE_MAX };
        match last.filter(|last| last.end.is_transient() == end.is_transient()) {
            Some(last) if began - last.ended < last.pause + last.pause => (last.pause + last.pause).min(longest),
            _ => shortest,
        }
    }
}
