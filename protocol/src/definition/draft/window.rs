//! Parses the windows of a feature and names its results. `entry` parses a single window.
//!
//! Windows are computed from tiles, each of which aggregates one slice of time. The hop is the step in which the old
//! end of a rolling window moves. A baseline is a second window, against which an anomaly operator finds outliers.
//!
//! Each window of a feature yields one named *result*. `what` is the label of the setting that is being parsed, with
//! which error messages begin.

mod entry;

#[cfg(test)]
pub(super) use self::entry::CALENDAR;
#[cfg(test)]
pub(super) use self::entry::HOPPING;
#[cfg(test)]
pub(super) use self::entry::LAST;
#[cfg(test)]
pub(super) use self::entry::ROLLING;
#[cfg(test)]
pub(super) use self::entry::SERIES;
#[cfg(test)]
pub(super) use self::entry::SESSION;
#[cfg(test)]
pub(super) use self::entry::TUMBLING;
use self::entry::{EntryWindows, WindowEntry};
use super::NamedWindow;
use crate::definition::shape::{YamlSection, duration, nonzero_duration, reject, truth};
use crate::diagnostics::errors::{ErrorCollector, quoted};
use crate::diagnostics::location::{LocatedText, TextLocation};
use crate::limits;
use crate::plan::{ExponentialDecay, Window, WindowShift};
use crate::time::Span;
use crate::yaml::{YamlNode, YamlValue};

const HALF_LIFE: &str = "a half-life";

/// The hop of a feature's windows.
#[derive(Clone, Copy, Debug)]
pub(super) enum HopSetting {
    /// Derived from the window's length.
    Default,
    Explicit {
        at: TextLocation,
        value: Span,
    },
    /// No hop: the window is cut at the exact microsecond.
    Exact {
        at: TextLocation,
    },
    /// The error has been reported.
    Invalid,
}

/// Parses `hop: 5s` or `hop: exact`.
pub(super) fn hop(section: &YamlSection<'_>, errors: &mut ErrorCollector) -> Option<HopSetting> {
    let word = section.text("hop", errors)?;
    if word.value == "exact" {
        return Some(HopSetting::Exact { at: word.at });
    }
    let value = duration(&word, &section.label("hop"), errors);
    Some(value.map_or(HopSetting::Invalid, |value| HopSetting::Explicit { at: word.at, value }))
}

/// Settings that apply to all windows of a feature.
#[derive(Clone, Copy, Debug)]
pub(super) struct WindowOptions {
    pub(super) hop: HopSetting,
    pub(super) shift: WindowShift,
    /// The view's `ttl`, which turns a lifetime window into a rolling window of that length.
    pub(super) ttl: Option<Span>,
}

/// Parses `exclude_current: true` as `WindowShift::Current`, or `offset: 1d` as `WindowShift::Back`.
pub(super) fn shift(section: &YamlSection<'_>, errors: &mut ErrorCollector) -> WindowShift {
    let current = section.text("exclude_current", errors);
    let offset = section.text("offset", errors);
    let excludes_current = current.is_some_and(|word| parse_exclude_current(&word, section, errors));

    let Some(word) = offset else { return if excludes_current { WindowShift::Current } else { WindowShift::Nothing } };
    let what = section.label("offset");
    if excludes_current {
        errors.add(
            word.at,
            format!("{what}: a window in the past does not contain the current event; remove `exclude_current`"),
        );
    }
    nonzero_duration(&word, "an offset", "1d", &what, errors).map_or(WindowShift::Nothing, WindowShift::Back)
}

/// Reports an invalid word, which then counts as false.
fn parse_exclude_current(word: &LocatedText, section: &YamlSection<'_>, errors: &mut ErrorCollector) -> bool {
    truth(word, errors).unwrap_or_else(|| {
        let message = format!("{}: {} is not true or false", section.label("exclude_current"), quoted(&word.value));
        errors.add(word.at, message);
        false
    })
}

/// The error message if the window cannot have an offset.
///
/// An offset moves the end of a window into the past, so the events after that end must be left out. Only rolling
/// windows and complete ones, such as `tumbling 5m last`, support that. A lifetime window, for example, has merged its
/// old tiles into one total, from which nothing can be left out.
fn offset_error(window: Window) -> Option<&'static str> {
    match window {
        Window::Lifetime => {
            Some("is a lifetime window, which cannot have an offset; define another feature for it, without `offset`")
        }
        Window::Tumbling { .. } => {
            Some("is a current tumbling window, which cannot have an offset; write, for example, `tumbling 5m last`")
        }
        Window::Calendar { .. } => Some("is a calendar window, which cannot have an offset; remove `offset`"),
        Window::Exact { .. } => {
            Some("is an exact window, which cannot have an offset; remove `offset` or `hop: exact`")
        }
        Window::Session { .. } => Some("is a session window, which cannot have an offset; remove `offset`"),
        Window::LastN { .. } => Some("is a window of the last events, which cannot have an offset; remove `offset`"),
        Window::Decay(_) => Some("has a half-life, which cannot have an offset; remove `offset`"),
        Window::Rolling { .. } | Window::Complete { .. } => None,
    }
}

/// Reports an offset on a window that does not support one.
pub(super) fn check_offset(results: &[NamedWindow], section: &YamlSection<'_>, errors: &mut ErrorCollector) {
    let Some(node) = section.get("offset") else { return };
    for result in results {
        if matches!(result.shift, WindowShift::Back(_))
            && let Some(advice) = offset_error(result.window)
        {
            errors.add(node.at, format!("{}: {} {advice}", section.label("offset"), quoted(&result.name.value)));
            return;
        }
    }
}

/// `windows: [5m, tumbling 1h]`: results are named `feature_5m`, `feature_tumbling_1h`.
pub(super) fn several(
    feature: &LocatedText,
    node: &YamlNode,
    options: WindowOptions,
    what: &str,
    errors: &mut ErrorCollector,
) -> Vec<NamedWindow> {
    let mut results: Vec<NamedWindow> = Vec::new();
    for node in node.list(what, "[5m, 1h]", errors).unwrap_or_default() {
        let Some(written) = entry::read(node, options, what, errors) else { continue };
        let suffix = written.word.clone();
        let added = named(&format!("{}_{}", feature.value, suffix.value), written, options.shift);
        if results.len() + added.len() > limits::FEATURES_PER_VIEW_MAX {
            errors.add(node.at, format!("{what}: the limit is {} windows; remove some", limits::FEATURES_PER_VIEW_MAX));
            break;
        }

        // An entry must repeat neither an earlier window, as in `[1h, 60m]`, nor the name of an earlier result.
        let conflicts =
            |other: &&NamedWindow| added.iter().any(|new| is_same(new, other) || new.name.value == other.name.value);
        if let Some(other) = results.iter().find(conflicts) {
            let suffix_text = quoted(&suffix.value);
            let other_text = quoted(&other.name.value);
            let message = if added.iter().any(|new| is_same(new, other)) {
                let advice = "remove one; for another hop define another feature";
                format!("{what}: {suffix_text} is the same window as {other_text}; {advice}")
            } else {
                let advice = "define another feature for it";
                format!("{what}: {suffix_text} would have the same name as {other_text}, a different window; {advice}")
            };
            errors.add(suffix.at, message);
            continue;
        }
        results.extend(added);
    }
    check_hop_is_used(&results, options.hop, what, errors);
    results
}

/// `window: 5m`: the result has the feature's name. The results of a series get a numeric suffix.
pub(super) fn single(
    feature: &LocatedText,
    node: &YamlNode,
    options: WindowOptions,
    what: &str,
    errors: &mut ErrorCollector,
) -> Vec<NamedWindow> {
    let written = entry::read(node, options, what, errors);
    let results = written.map_or(Vec::new(), |written| named(&feature.value, written, options.shift));
    check_hop_is_used(&results, options.hop, what, errors);
    results
}

/// `half_life: 1h`: the result has the feature's name. Windows and hops are rejected.
pub(super) fn decayed(
    feature: &LocatedText,
    section: &YamlSection<'_>,
    shift: WindowShift,
    errors: &mut ErrorCollector,
) -> Vec<NamedWindow> {
    for key in ["windows", "window", "hop"] {
        if let Some(stray) = section.get(key) {
            let what = section.label(key);
            errors.add(
                stray.at,
                format!("{what}: decayed operators have a half-life instead; write, for example, `half_life: 1h`"),
            );
        }
    }

    let word = section.require("half_life", "half_life: 1h", errors);
    let what = section.label("half_life");
    let Some(word) = word.and_then(|node| node.word(&what, errors)) else { return Vec::new() };
    let Some(half_life) = nonzero_duration(&word, HALF_LIFE, "1h", &what, errors) else { return Vec::new() };
    let name = LocatedText { at: word.at, value: feature.value.clone() };
    vec![NamedWindow {
        name,
        window: Window::Decay(ExponentialDecay { half_life }),
        shift,
        hop_at: None,
        is_lifetime: false,
    }]
}

/// `baseline: 24h`: one window with the default hop, or `decay 1h`.
pub(super) fn baseline(section: &YamlSection<'_>, ttl: Option<Span>, errors: &mut ErrorCollector) -> Option<Window> {
    let node = section.require("baseline", "baseline: 24h", errors)?;
    let what = section.label("baseline");
    if let YamlValue::Scalar(scalar) = &node.value
        && let Some(half_life) = scalar.text.strip_prefix("decay ")
    {
        let word = LocatedText { at: node.at, value: half_life.trim().to_owned() };
        let half_life = nonzero_duration(&word, HALF_LIFE, "decay 1h", &what, errors)?;
        return Some(Window::Decay(ExponentialDecay { half_life }));
    }

    let options = WindowOptions { hop: HopSetting::Default, ttl, shift: WindowShift::Nothing };
    let written = entry::read(node, options, &what, errors)?;
    match written.windows {
        EntryWindows::One(window) => Some(window),
        EntryWindows::Series(_) => {
            let message = format!("{what}: a series consists of several windows; write one, for example 24h");
            reject(errors, written.word.at, message)
        }
    }
}

/// Checks the baseline `window`. A baseline has the offset of its feature's windows, and must be able to share their
/// tiles.
pub(super) fn check_baseline(
    window: Window,
    results: &[NamedWindow],
    shift: WindowShift,
    section: &YamlSection<'_>,
    errors: &mut ErrorCollector,
) {
    let Some(node) = section.get("baseline") else { return };

    // Exact windows use separate tiles, and so do calendar quarters and years.
    let is_exact = window.is_exact() || results.iter().any(|result| result.window.is_exact());
    if is_exact {
        let what = section.label("baseline");
        errors.add(node.at, format!("{what}: features with a baseline cannot have exact windows; remove `hop: exact`"));
    }
    let has_other_tiles = results.iter().any(|result| result.window.quarters() != window.quarters());
    if has_other_tiles {
        let why = "a calendar quarter or year can only be combined with another one in the same time zone; write, for example, 90d or 365d";
        errors.add(node.at, format!("{}: {why}", section.label("baseline")));
    }

    let is_back = matches!(shift, WindowShift::Back(_));
    if is_back && let Some(advice) = offset_error(window) {
        errors.add(
            node.at,
            format!("{}: the feature has an offset, and its baseline {advice}", section.label("baseline")),
        );
    }
}

/// Names the results of one entry of `windows`. A series, such as `series 1h count 24`, has several, numbered from 1.
fn named(name: &str, written: WindowEntry, shift: WindowShift) -> Vec<NamedWindow> {
    let WindowEntry { word, windows, hop_at, is_lifetime } = written;
    let result = |value: String, window| NamedWindow {
        name: LocatedText { at: word.at, value },
        window,
        shift,
        hop_at,
        is_lifetime,
    };
    match windows {
        EntryWindows::One(window) => vec![result(name.to_owned(), window)],
        EntryWindows::Series(windows) => {
            (1..).zip(windows).map(|(nth, window)| result(format!("{name}_{nth}"), window)).collect()
        }
    }
}

/// Whether two windows are equal, ignoring hops.
fn is_same(left: &NamedWindow, right: &NamedWindow) -> bool {
    match (left.window, right.window) {
        (
            Window::Rolling { span: left, .. } | Window::Exact { span: left, .. },
            Window::Rolling { span: right, .. } | Window::Exact { span: right, .. },
        ) => left == right,
        (left, right) => left == right,
    }
}

fn check_hop_is_used(results: &[NamedWindow], hop: HopSetting, what: &str, errors: &mut ErrorCollector) {
    let (HopSetting::Explicit { at, .. } | HopSetting::Exact { at }) = hop else { return };
    let has_hop = |result: &NamedWindow| matches!(result.window, Window::Rolling { .. } | Window::Exact { .. });
    if results.is_empty() || results.iter().any(has_hop) {
        return;
    }
    let message = if results.iter().all(|result| result.window == Window::Lifetime) {
        "lifetime windows have no hop; remove `hop`"
    } else {
        "only rolling windows have a hop; remove `hop`"
    };
    errors.add(at, format!("{what}: {message}"));
}
