//! A token bucket that limits the repairs of a cluster, because each repair rereads the past of whole views and adds
//! two entries to the control log (`docs/internals/protocols.md`, section L, rule R11).

use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::time::Span;

use crate::ownership::control::ActivationHistory;
use crate::ports::MonotonicTime;

const TOKENS_MAX: i64 = 8;
/// An attempt costs one token for each such period that it begins.
const TOKEN_DURATION: Span = Span::seconds(15 * 60);
const DAY: Span = Span::seconds(86_400);

#[derive(Clone, Debug)]
pub struct RepairBudget {
    /// The time in which the bucket gains one token.
    interval: Span,
    /// When the bucket is full again; `None` before the first charge.
    full_at: Option<MonotonicTime>,
    /// The repairs up to this control entry are accounted for.
    known_until: ControlIndex,
}

impl RepairBudget {
    #[must_use]
    pub fn new(repairs_per_day: u32) -> Self {
        let interval = Span(DAY.0 / i64::from(repairs_per_day.max(1)));
        Self { interval, full_at: None, known_until: ControlIndex(0) }
    }

    /// The time until the bucket has a token, or 0 if it has one.
    pub(super) fn wait(&self, now: MonotonicTime) -> Span {
        let until_full = self.full_at.map_or(Span(0), |full_at| full_at - now);
        Span((until_full.0 - self.time_for(TOKENS_MAX - 1).0).max(0))
    }

    /// Pays for an attempt, which may leave a debt.
    pub(super) fn charge(&mut self, began: MonotonicTime, duration: Span) {
        // An attempt is assumed to have had a token. In a restored store, all control entries have the same age, and
        // the repairs of years must not add up to one debt.
        let full_at = self.full_at.unwrap_or(began).clamp(began, began + self.time_for(TOKENS_MAX - 1));
        let tokens = 1 + duration.0.max(0) / TOKEN_DURATION.0;
        self.full_at = Some(full_at + self.time_for(tokens));
    }

    fn time_for(&self, tokens: i64) -> Span {
        Span(self.interval.0.saturating_mul(tokens))
    }

    /// Notes that this node has begun the repair at `entry`, so that [`Self::catch_up`] does not charge it again.
    pub fn note_own(&mut self, entry: ControlIndex) {
        self.known_until = entry;
    }

    /// Whether another coordinator, or an earlier process, has run repairs that are not accounted for.
    #[must_use]
    pub fn is_behind(&self, history: &ActivationHistory) -> bool {
        let unknown = history.iter().rev().take_while(|activation| activation.index > self.known_until);
        unknown.filter_map(|activation| activation.plan.backfill()).any(|backfill| backfill.is_repair())
    }

    /// Charges the repairs that are not accounted for. `age_of` returns the age of a control entry.
    pub fn catch_up(
        &mut self,
        history: &ActivationHistory,
        now: MonotonicTime,
        age_of: impl Fn(ControlIndex) -> Option<Span>,
    ) {
        // The control log does not tell whether a repair has completed a change. Assume that of the first repair after
        // each requested fill.
        let mut is_free = false;
        for (activation, next) in history.iter().zip(history.iter().skip(1)) {
            let Some(backfill) = activation.plan.backfill() else { continue };
            if backfill.is_repair()
                && !is_free
                && activation.index > self.known_until
                && let (Some(age), Some(age_of_end)) = (age_of(activation.index), age_of(next.index))
            {
                self.charge(now + Span(-age.0), Span(age.0 - age_of_end.0));
            }
            is_free = !backfill.is_repair() && !backfill.fills.is_empty();
        }
        self.known_until = history.latest().index;
    }
}
