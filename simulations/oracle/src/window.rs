//! The time bounds of each kind of window.

use featuregrid_protocol::limits;
use featuregrid_protocol::plan::{ExponentialDecay, LadderLevel, Window};
use featuregrid_protocol::time::{Span, Timestamp};

use crate::timestamp::floor;
use crate::{calendar, session};

/// Start and exclusive end of a window at `t`. `times` are the event times of all rows.
pub(crate) fn edges(window: Window, t: Timestamp, times: impl Iterator<Item = Timestamp>) -> (Timestamp, Timestamp) {
    match window {
        // The last n rows are selected later, among the rows within these bounds.
        Window::Lifetime | Window::LastN { within: None, .. } => (Timestamp::MIN, t),
        Window::LastN { within: Some(LadderLevel { hop, span }), .. } => (floor(t - span, hop), t),
        Window::Rolling { span, hop } => (floor(t - span, hop), t),
        Window::Exact { .. } => unreachable!("{window:?} depends on rows"),
        // The current half-life and the preceding ones.
        Window::Decay(ExponentialDecay { half_life }) => {
            let before = Span(half_life.0 * (limits::DECAY_PERIODS_MAX - 1));
            (floor(t, half_life) - before, t)
        }
        Window::Tumbling { span } => (floor(t, span), t),
        Window::Complete { .. } => edges_back(window, Span(0), t),
        Window::Calendar { calendar, is_complete: false } => (calendar::begin(calendar, t), t),
        Window::Calendar { calendar, is_complete: true } => {
            let end = calendar::begin(calendar, t);
            (calendar::begin(calendar, end - Span::TICK), end)
        }
        Window::Session { session, is_last } => session::edges(session, is_last, t, times),
    }
}

/// Whether a window with these bounds may have begun before the lookback limit at `t`.
pub(crate) fn is_truncated(window: Window, t: Timestamp, edges: (Timestamp, Timestamp)) -> bool {
    match window {
        Window::Session { session, .. } => session::is_truncated(session, t, edges),
        _ => false,
    }
}

/// Bounds of a window that is offset by `back`. A rolling window then ends on its hop.
pub(crate) fn edges_back(window: Window, back: Span, t: Timestamp) -> (Timestamp, Timestamp) {
    let from = t - back;
    match window {
        Window::Lifetime
        | Window::LastN { .. }
        | Window::Exact { .. }
        | Window::Tumbling { .. }
        | Window::Calendar { .. }
        | Window::Session { .. }
        | Window::Decay(_) => {
            unreachable!("{window:?} has no offset")
        }
        Window::Rolling { span, hop } => (floor(from - span, hop), floor(from, hop)),
        Window::Complete { span, every, ago } => {
            let end = floor(from, every) - ago;
            (end - span, end)
        }
    }
}

/// The start of an exact window, and whether it is rounded. It is rounded if the hop that contains it has more than
/// [`limits::EXACT_ROWS_MAX`] rows of the view, regardless of measure.
pub(crate) fn begin_exact(
    (span, hop): (Span, Span),
    t: Timestamp,
    rows: impl Iterator<Item = Timestamp>,
) -> (Timestamp, bool) {
    let begin = t - span;
    let rounded = floor(t - span, hop);
    let about = rows.filter(|ts| rounded <= *ts && *ts < rounded + hop).count();
    if about > limits::EXACT_ROWS_MAX { (rounded, true) } else { (begin, false) }
}
