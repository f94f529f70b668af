//! Window types, the combinations of operators and windows, and a feature definition for each combination.

use std::fmt::Write as _;

use featuregrid_protocol::plan::{Operator, OperatorArgument};
use featuregrid_simulations::workload::w1::DEFINITIONS;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WindowType {
    /// Name in the documentation.
    pub name: &'static str,
    /// The YAML keys that select this window type in a feature.
    pub syntax: &'static str,
    /// Describes the events that the window contains at evaluation time `t`.
    pub contents: &'static str,
    /// Whether the window has a fixed length, which `rate` divides by.
    pub has_length: bool,
}

/// Operators with time decay have a half-life in place of a window.
const DECAY: WindowType = WindowType {
    name: "half-life",
    syntax: "half_life: 1m",
    contents: "all events before `t`, weighted by age; an event's weight halves every 1m, and the event is dropped \
        after 48 half-lives",
    has_length: false,
};

/// The count-based window, which `min_by` and `max_by` do not support.
const LAST: WindowType = WindowType {
    name: "last events",
    syntax: "window: last 10",
    contents: "the last 10 events before `t`, ignoring events that the feature does not aggregate; `last 10 within \
        30d` considers only events from the last 30d",
    has_length: false,
};

/// The name of the exact rolling window, which operators with a baseline do not support.
const EXACT: &str = "rolling, exact";

/// All window types, in the order of the documentation.
pub const WINDOW_TYPES: [WindowType; 21] = [
    WindowType {
        name: "rolling",
        syntax: "window: 5m",
        contents: "the last 5m; the start is rounded down to a multiple of the *hop* (the step by which the window's \
            start advances)",
        has_length: true,
    },
    WindowType {
        name: "rolling, without current event",
        syntax: "window: 5m, exclude_current: true",
        contents: "the same window, but evaluated one microsecond earlier to exclude the event that triggered the read",
        has_length: true,
    },
    WindowType {
        name: EXACT,
        syntax: "window: 5m, hop: exact",
        contents: "exactly the last 5m, to the microsecond; the start is rounded down only if the tile that contains \
            it has more than 256 events",
        has_length: true,
    },
    WindowType {
        name: "rolling, with offset",
        syntax: "window: 5m, offset: 10m",
        contents: "the 5m that ended 10m ago; the start and end are rounded down to a multiple of the hop",
        has_length: true,
    },
    WindowType {
        name: "tumbling",
        syntax: "window: tumbling 1m",
        contents: "the current minute up to `t`",
        has_length: true,
    },
    WindowType {
        name: "tumbling, last",
        syntax: "window: tumbling 1m last",
        contents: "the last complete minute",
        has_length: true,
    },
    WindowType {
        name: "hopping",
        syntax: "window: hopping 10m every 1m",
        contents: "the last ten complete minutes",
        has_length: true,
    },
    WindowType {
        name: "series",
        syntax: "windows: [series 1m count 3]",
        contents: "the last three complete minutes, with one result for each minute",
        has_length: true,
    },
    WindowType {
        name: "calendar hour",
        syntax: "window: calendar hour Europe/Berlin",
        contents: "the current hour in that time zone, up to `t`",
        has_length: false,
    },
    WindowType {
        name: "calendar hour, last",
        syntax: "window: calendar hour Europe/Berlin last",
        contents: "the previous hour",
        has_length: false,
    },
    WindowType {
        name: "calendar day",
        syntax: "window: calendar day Europe/Berlin",
        contents: "the current day in that time zone, up to `t`",
        has_length: false,
    },
    WindowType {
        name: "calendar day, last",
        syntax: "window: calendar day Europe/Berlin last",
        contents: "the previous day, which can be 23 to 25 hours long",
        has_length: false,
    },
    WindowType {
        name: "calendar week",
        syntax: "window: calendar week Europe/Berlin",
        contents: "the current week, from Monday, up to `t`",
        has_length: false,
    },
    WindowType {
        name: "calendar week, last",
        syntax: "window: calendar week Europe/Berlin last",
        contents: "the previous week, Monday to Sunday",
        has_length: false,
    },
    WindowType {
        name: "calendar month",
        syntax: "window: calendar month Europe/Berlin",
        contents: "the current month up to `t`",
        has_length: false,
    },
    WindowType {
        name: "calendar month, last",
        syntax: "window: calendar month Europe/Berlin last",
        contents: "the previous month",
        has_length: false,
    },
    WindowType {
        name: "session",
        syntax: "window: session 1m within 10m",
        contents: "the session that is still open at `t` (a session closes after more than 1m without an event); only \
            events from the last 10m are considered",
        has_length: false,
    },
    WindowType {
        name: "session, last",
        syntax: "window: session 1m within 10m last",
        contents: "the most recent session that has already closed at `t`",
        has_length: false,
    },
    WindowType {
        name: "lifetime",
        syntax: "window: lifetime",
        contents: "all events before `t`; if the view sets a `ttl`, the window becomes a rolling window of that length",
        has_length: false,
    },
    LAST,
    DECAY,
];

/// All combinations of an operator and a window type that it supports.
pub fn combinations() -> impl Iterator<Item = (Operator, WindowType)> {
    Operator::ALL.into_iter().flat_map(|operator| kinds(operator).map(move |kind| (operator, kind)))
}

/// The window types that an operator supports.
fn kinds(operator: Operator) -> impl Iterator<Item = WindowType> {
    let fits = move |kind: &WindowType| {
        let has_baseline = operator.baseline().is_some();
        operator.is_decayed() == (*kind == DECAY)
            && (operator != Operator::Rate || kind.has_length)
            && !(has_baseline && kind.name == EXACT)
            && !(operator.is_ranked() && *kind == LAST)
    };
    WINDOW_TYPES.into_iter().filter(fits)
}

/// Names of the features in an operator's view: one per supported window type.
pub(super) fn features(operator: Operator) -> impl Iterator<Item = String> {
    kinds(operator).enumerate().map(move |(at, _)| format!("{}_{at}", operator.name()))
}

/// Definitions over the source of workload W1, with one view per operator and one feature per supported window type.
/// One view per operator keeps entities below their size limit.
pub(super) fn definitions() -> String {
    let source = DEFINITIONS.split_once("feature_views:").map_or(DEFINITIONS, |(source, _)| source);
    let mut text = format!("{source}feature_views:\n");
    // Writing to a string cannot fail.
    for operator in Operator::ALL {
        let name = operator.name();
        let _ = writeln!(text, "  {name}:\n    entity: user\n    source: transactions\n    features:");
        let argument = match operator.argument() {
            OperatorArgument::Rows => "true",
            OperatorArgument::Number => "amount",
            OperatorArgument::Bool => "amount > 20",
            OperatorArgument::Any => "lower(type)",
        };
        let options = operator.example_options("amount");
        for (feature, kind) in features(operator).zip(kinds(operator)) {
            let _ = writeln!(text, "      {feature}: {{ {name}: {argument}, {options}{} }}", kind.syntax);
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use featuregrid_protocol::definition::compile;
    use featuregrid_protocol::ids::ControlIndex;

    use super::*;

    #[test]
    fn all_combinations_compile() {
        let plan = compile(&definitions(), "every", None, ControlIndex(0)).unwrap_or_else(|error| panic!("{error}"));
        for operator in Operator::ALL {
            let view = plan.views.iter().find(|view| view.name == operator.name()).unwrap();
            assert!(view.features.len() >= kinds(operator).count());
            assert!(view.features.iter().all(|feature| feature.operator == operator), "{operator:?}");
        }
    }
}
