//! The windows of features. The comments use the notation of the parent module.

use serde::{Deserialize, Serialize};

use super::{AccumulatorSet, CalendarUnit, CalendarWindow, LadderLevel, SessionWindow};
use crate::limits;
use crate::time::Span;

/// The rows that a feature aggregates at evaluation time `t`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Window {
    /// `floor_hop(t - span) <= ts < t`
    Rolling {
        span: Span,
        /// How coarsely the tail edge is rounded.
        hop: Span,
    },
    /// `t - span <= ts < t`, if the hop that contains `t - span` has at most [`limits::EXACT_ROWS_MAX`] rows of the
    /// view. Otherwise it behaves like a rolling window, and the result has the flag `rounded`.
    Exact {
        span: Span,
        /// The granularity of the tail edge if there are too many rows near it; at most `span`.
        hop: Span,
    },
    /// `floor_span(t) <= ts < t`: the tumbling window that an event at `t` would lie in.
    Tumbling { span: Span },
    /// `end - span <= ts < end` where `end = floor_every(t) - ago`: a tumbling or hopping window that is complete.
    Complete {
        /// The window length; a multiple of `every`.
        span: Span,
        /// The interval between window ends.
        every: Span,
        /// Distance from the latest complete window; a multiple of `every`.
        ago: Span,
    },
    /// The calendar unit that contains `t`, up to `t`, or the previous unit.
    Calendar {
        calendar: CalendarWindow,
        /// Selects the previous unit.
        is_complete: bool,
    },
    /// The session in progress at `t`, or the last one closed by then.
    Session {
        session: SessionWindow,
        /// Selects the last closed session.
        is_last: bool,
    },
    /// `ts < t`
    Lifetime,
    /// The measure's last `n` rows in the total order with `ts < t`, optionally limited by `within`.
    LastN {
        /// The number of rows; at most [`limits::LIST_ITEMS_MAX`].
        n: u16,
        /// If set, only rows with `floor_hop(t - span) <= ts < t` count.
        within: Option<LadderLevel>,
    },
    /// `ts < t`, with weights that halve every half-life: see [`ExponentialDecay`]. Rows older than
    /// [`limits::DECAY_PERIODS_MAX`] half-lives are ignored.
    Decay(ExponentialDecay),
}

impl Window {
    /// The window's length, if it is fixed.
    #[must_use]
    pub fn span(self) -> Option<Span> {
        match self {
            Self::Rolling { span, .. } | Self::Exact { span, .. } => Some(span),
            Self::Tumbling { span } | Self::Complete { span, .. } => Some(span),
            Self::Calendar { .. } | Self::Session { .. } | Self::Lifetime | Self::LastN { .. } | Self::Decay(_) => None,
        }
    }

    #[must_use]
    pub fn last_n(self) -> Option<u16> {
        if let Self::LastN { n, .. } = self { Some(n) } else { None }
    }

    #[must_use]
    pub fn is_exact(self) -> bool {
        matches!(self, Self::Exact { .. })
    }

    /// For a calendar quarter or year, the quarters of its zone.
    #[must_use]
    pub fn quarters(self) -> Option<CalendarWindow> {
        let Self::Calendar { calendar, .. } = self else { return None };
        let is_long = matches!(calendar.unit, CalendarUnit::Quarter | CalendarUnit::Year);
        is_long.then_some(CalendarWindow { unit: CalendarUnit::Quarter, ..calendar })
    }

    /// The accumulators needed over all rows of the view: sessions need the row times to find their boundaries.
    #[must_use]
    pub fn row_accumulators(self) -> AccumulatorSet {
        match self {
            Self::Session { .. } => AccumulatorSet::TIMES,
            _ => AccumulatorSet::NOTHING,
        }
    }

    /// The level whose `floor_hop(t - span)` is the window's tail edge at `t`. For exact, session and calendar windows
    /// this is a lower bound; a calendar edge is also aligned to the hop. `None` if the window is unbounded.
    #[must_use]
    pub fn tail(self) -> Option<LadderLevel> {
        match self {
            Self::Rolling { span, hop } | Self::Exact { span, hop } => Some(LadderLevel { hop, span }),
            Self::Tumbling { span } => Some(LadderLevel { hop: span, span: Span(0) }),
            Self::Complete { span, every, ago } => Some(LadderLevel { hop: every, span: span + ago }),
            Self::Calendar { calendar, is_complete } => {
                let reach = calendar.reach();
                let longest = calendar.longest();
                Some(LadderLevel { hop: calendar.hop, span: if is_complete { reach + longest } else { reach } })
            }
            Self::Session { session, .. } => Some(LadderLevel { hop: session.hop, span: session.within }),
            Self::Decay(ExponentialDecay { half_life }) => Some(LadderLevel {
                hop: half_life,
                span: Span(half_life.0.saturating_mul(limits::DECAY_PERIODS_MAX - 1)),
            }),
            Self::LastN { within, .. } => within,
            Self::Lifetime => None,
        }
    }

    #[must_use]
    pub fn decay(self) -> Option<ExponentialDecay> {
        if let Self::Decay(decay) = self { Some(decay) } else { None }
    }
}

/// Exponential decay of row weights.
///
/// Time is divided into periods of one half-life, aligned to multiples of the half-life. Within each period, weights
/// rise from 2^24 to almost 2^25 in 2^20 steps:
///
/// ```text
/// f     = floor((ts mod half_life) x 2^20 / half_life)
/// w(ts) = floor(2^24 x 2^(f / 2^20))
/// ```
///
/// At `t`, a row of `ts` has the weight `w(ts) / w(t)`, halved for each period that begins after `ts` and not after
/// `t`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ExponentialDecay {
    pub half_life: Span,
}

/// Moves a feature's window back from the evaluation time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum WindowShift {
    #[default]
    Nothing,
    /// Evaluates one tick earlier, so that a read one tick after the triggering event excludes that event.
    Current,
    /// Evaluates this much earlier; only for rolling and complete windows. The head of a rolling window is then rounded
    /// down to the hop, like its tail.
    Back(Span),
}

impl WindowShift {
    /// How far before the evaluation time a window of this span starts. `Current` adds nothing: it acts as a read one
    /// tick earlier, and that time must itself lie within the slack.
    #[must_use]
    pub fn reach(self, span: Span) -> Span {
        match self {
            Self::Nothing | Self::Current => span,
            Self::Back(back) => span + back,
        }
    }
}

/// The hop of a rolling window that declares none; depends on the window alone, so that adding a
/// feature never changes another.
#[must_use]
pub fn default_hop(window: Span) -> Span {
    const MINUTE: i64 = 60_000_000;
    match window.0 {
        w if w <= MINUTE => Span::seconds(1),
        w if w <= 10 * MINUTE => Span::seconds(5),
        w if w <= 120 * MINUTE => Span::seconds(60),
        w if w <= 48 * 60 * MINUTE => Span::seconds(30 * 60),
        w if w <= 14 * 24 * 60 * MINUTE => Span::seconds(6 * 3600),
        _ => Span::seconds(86_400),
    }
}
