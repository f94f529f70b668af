//! Groups of windows that are evaluated in one pass from newest to oldest. The *head* of a window is its recent end,
//! and the *tail* its old end. The windows of a group share an *anchor*, which determines their head. A *hop* is the
//! step in which an edge moves.
//!
//! For example, unshifted rolling windows of 5m and 1h both end at the evaluation time, so they form one group with two
//! tails. With a hop of 1m and a read at 12:00:30, the tails are at 11:55:00 and 11:00:00.
//!
//! The *reference time*, `from`, is the evaluation time minus the group's shift. *Panes* are disjoint windows of one
//! hop each, such as each of the last seven days. A `LadderLevel` is just a pair of `hop` and `span`.
//!
//! `enabled(Mutation::..)` guards a deliberate bug that only the simulator turns on. In production it is false.

use std::ops::Range;

use featuregrid_protocol::limits::DECAY_PERIODS_MAX;
use featuregrid_protocol::mutations;
use featuregrid_protocol::mutations::Mutation;
use featuregrid_protocol::plan::{CalendarWindow, ExponentialDecay, LadderLevel, SessionWindow, Window, WindowShift};
use featuregrid_protocol::time::{Span, Timestamp};

use super::units::CalendarUnits;

/// Windows with the same anchor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct WindowGroup {
    pub(crate) anchor: WindowAnchor,
    /// The distinct tails of the windows.
    pub(crate) windows: Vec<WindowTail>,
    /// For each window, whether a pass must compute its collections (sketches and lists).
    pub(crate) gathers: Vec<bool>,
}

impl WindowGroup {
    pub(super) fn new(anchor: WindowAnchor) -> Self {
        Self { anchor, windows: Vec::new(), gathers: Vec::new() }
    }

    pub(super) fn add(&mut self, window: WindowTail, gathers: bool) {
        match self.windows.iter().position(|known| *known == window) {
            Some(at) => self.gathers[at] |= gathers,
            None => {
                self.windows.push(window);
                self.gathers.push(gathers);
            }
        }
    }

    /// The end of the windows (of the newest, for panes) at reference time `from`. A session's end is found from its
    /// rows instead.
    pub(crate) fn end(&self, from: Timestamp) -> Timestamp {
        match (self.anchor.head, self.windows.first()) {
            (WindowHead::Hop { hop, .. }, _) => from.floor(hop),
            // Each pane ends one hop after its start.
            (WindowHead::Panes { hop, .. }, _) => {
                self.windows.iter().map(|tail| tail.edge(from) + hop).max().unwrap_or(from)
            }
            // The previous calendar unit, such as yesterday, ends where the current one starts. All tails of the group
            // have the same units.
            (WindowHead::Calendar(_), Some(WindowTail::Calendar { units, .. })) => units.start(from),
            _ => from,
        }
    }
}

/// Where a window begins.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum WindowTail {
    /// At `from - span`, rounded down to a multiple of `hop`.
    Level(LadderLevel),
    /// Exactly at `from - span`. If the hop containing that time has too many rows, at the start of that hop.
    Exact(LadderLevel),
    /// At the start of the current calendar unit, or with `is_complete`, of the previous one.
    Calendar { units: CalendarUnits, is_complete: bool },
    /// At the start of the unit that contains `from - span`.
    UnitAgo { units: CalendarUnits, span: Span },
}

impl WindowTail {
    /// The window's start at reference time `from`.
    pub(crate) fn edge(&self, from: Timestamp) -> Timestamp {
        match self {
            Self::Level(LadderLevel { hop, span }) => (from - *span).floor(*hop),
            Self::Exact(LadderLevel { hop, span }) if mutations::enabled(Mutation::ExactNotCut) => {
                (from - *span).floor(*hop)
            }
            Self::Exact(LadderLevel { span, .. }) => from - *span,
            Self::Calendar { units, is_complete: false } => units.start(from),
            Self::Calendar { units, is_complete: true } => units.start_before(from),
            Self::UnitAgo { units, span } => units.floor(from - *span),
        }
    }

    /// The granularity of the edge.
    pub(crate) fn hop(&self) -> Span {
        match self {
            Self::Level(level) | Self::Exact(level) => level.hop,
            Self::Calendar { units, .. } | Self::UnitAgo { units, .. } => units.hop(),
        }
    }

    /// For an exact window, the hop that contains its edge. If the hop has too many rows, the edge is rounded to its
    /// start.
    pub(crate) fn edge_hop(&self, from: Timestamp) -> Option<Range<Timestamp>> {
        let Self::Exact(LadderLevel { hop, span }) = self else { return None };
        let begin = (from - *span).floor(*hop);
        Some(begin..begin + *hop)
    }
}

/// The reference time and end that the windows of a group share.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct WindowAnchor {
    /// Whether the group is evaluated one tick (a microsecond) before the read's evaluation time, which excludes the
    /// current event.
    pub(crate) is_before: bool,
    head: WindowHead,
}

/// Where the windows of a group end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WindowHead {
    /// At the evaluation time.
    EvaluationTime,
    /// At the last multiple of `hop`, after shifting by `back`.
    Hop { hop: Span, back: Span },
    /// Disjoint windows of one `hop` each, shifted by `back`.
    Panes { hop: Span, back: Span },
    /// At the start of the current calendar unit.
    Calendar(CalendarWindow),
    /// The open or the last closed session. The group's tail is the lookback limit.
    Session { session: SessionWindow, is_last: bool },
    /// At the evaluation time. The group has a single decaying window with this half-life.
    HalfLives(Span),
}

/// The head and tail of a finished window of length `span`. Such windows end at the multiples of `every`, and this one
/// is shifted by `back`.
fn complete_window(span: Span, every: Span, back: Span) -> (WindowHead, WindowTail) {
    let is_hopping = span != every;
    if is_hopping {
        return (WindowHead::Hop { hop: every, back }, WindowTail::Level(LadderLevel { hop: every, span }));
    }

    // A tumbling window is a pane. Panes whose shifts differ by whole hops never overlap, and can share a group. So the
    // whole hops go into the tail, and only the remainder into the head.
    //
    // For example, a 1-day window is shifted by 50 hours, or 2 days and 2 hours. The head is shifted by 2 hours, and
    // the tail reaches back 2 + 1 days.
    let remainder = Span(back.0 % every.0);
    let whole_hops = Span(back.0 - remainder.0);
    let tail = LadderLevel { hop: every, span: whole_hops + span };
    (WindowHead::Panes { hop: every, back: remainder }, WindowTail::Level(tail))
}

impl WindowAnchor {
    /// Unshifted, and ending at the evaluation time.
    pub(super) const EVALUATION_TIME: Self = Self { is_before: false, head: WindowHead::EvaluationTime };

    /// The anchor and tail of a window. Without a tail its start is unbounded.
    pub(super) fn of(window: Window, shift: WindowShift) -> (Self, Option<WindowTail>) {
        let (is_before, shift_back) = match shift {
            WindowShift::Nothing => (false, None),
            // Excludes the current event, by evaluating one tick earlier.
            WindowShift::Current => (true, None),
            WindowShift::Back(back) => (false, Some(back)),
        };

        let (head, tail) = match (window, shift_back) {
            // A finished tumbling or hopping window, whose end is `ago` before the last multiple of `every`.
            (Window::Complete { span, every, ago }, _) => {
                let (head, tail) = complete_window(span, every, shift_back.unwrap_or_default() + ago);
                (head, Some(tail))
            }
            (Window::Rolling { span, hop }, Some(back)) => {
                (WindowHead::Hop { hop, back }, Some(WindowTail::Level(LadderLevel { hop, span })))
            }
            (Window::Calendar { calendar, is_complete }, _) => {
                let head = if is_complete { WindowHead::Calendar(calendar) } else { WindowHead::EvaluationTime };
                (head, Some(WindowTail::Calendar { units: CalendarUnits::new(calendar), is_complete }))
            }
            (Window::Exact { span, hop }, _) => {
                (WindowHead::EvaluationTime, Some(WindowTail::Exact(LadderLevel { hop, span })))
            }
            (Window::Session { session, is_last }, _) => {
                (WindowHead::Session { session, is_last }, window.tail().map(WindowTail::Level))
            }
            (Window::Decay(ExponentialDecay { half_life }), _) => {
                // The window covers `DECAY_PERIODS_MAX` periods of one half-life, including the current period.
                let retained =
                    LadderLevel { hop: half_life, span: Span(half_life.0.saturating_mul(DECAY_PERIODS_MAX - 1)) };
                (WindowHead::HalfLives(half_life), Some(WindowTail::Level(retained)))
            }
            _ => (WindowHead::EvaluationTime, window.tail().map(WindowTail::Level)),
        };
        (Self { is_before, head }, tail)
    }

    /// The evaluation time minus the group's shift. The tick of `is_before` is not included: the read subtracts it.
    pub(crate) fn reference_time(self, evaluation_time: Timestamp) -> Timestamp {
        match self.head {
            WindowHead::EvaluationTime
            | WindowHead::Calendar(_)
            | WindowHead::Session { .. }
            | WindowHead::HalfLives(_) => evaluation_time,
            WindowHead::Hop { back, .. } | WindowHead::Panes { back, .. } => evaluation_time - back,
        }
    }

    /// For a session window: its definition, and whether it selects the last closed session.
    pub(crate) fn session(self) -> Option<(SessionWindow, bool)> {
        match self.head {
            WindowHead::Session { session, is_last } => Some((session, is_last)),
            _ => None,
        }
    }

    /// The length of each window, if the windows are disjoint panes.
    pub(crate) fn panes(self) -> Option<Span> {
        match self.head {
            WindowHead::Panes { hop, .. } => Some(hop),
            _ => None,
        }
    }

    /// The half-life, if the rows of the window decay.
    pub(crate) fn half_life(self) -> Option<Span> {
        if let WindowHead::HalfLives(half_life) = self.head { Some(half_life) } else { None }
    }

    pub(crate) fn is_decaying(self) -> bool {
        self.half_life().is_some()
    }
}
