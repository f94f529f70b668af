//! Parses one window, in short form (`5m`, `tumbling 5m last`) or as a map.
//!
//! `read` takes the short form apart, and `map` the map form. Both then call the function for the kind of window, such
//! as `rolling` or `session`. In all functions, `what` names the entry in error messages.

use super::{HopSetting, WindowOptions};
use crate::definition::shape::{SectionKeys, YamlSection, duration, nonzero_duration, reject};
use crate::diagnostics::errors::{ErrorCollector, quoted};
use crate::diagnostics::location::{LocatedText, TextLocation};
use crate::diagnostics::suggest;
use crate::format_level::FormatLevel;
use crate::limits;
use crate::plan::{CalendarUnit, CalendarWindow, LadderLevel, SessionWindow, Window, default_hop};
use crate::time::{Span, zone};
use crate::yaml::{YamlNode, YamlValue};

pub(in super::super) const ROLLING: SectionKeys = SectionKeys { known: &["rolling", "hop"], unsupported: &[] };
pub(in super::super) const TUMBLING: SectionKeys = SectionKeys { known: &["tumbling", "which"], unsupported: &[] };
pub(in super::super) const HOPPING: SectionKeys = SectionKeys { known: &["hopping", "every"], unsupported: &[] };
pub(in super::super) const SERIES: SectionKeys = SectionKeys { known: &["series", "count"], unsupported: &[] };
pub(in super::super) const CALENDAR: SectionKeys =
    SectionKeys { known: &["calendar", "timezone", "which"], unsupported: &[] };
pub(in super::super) const SESSION: SectionKeys =
    SectionKeys { known: &["session", "within", "which"], unsupported: &[] };
pub(in super::super) const LAST: SectionKeys = SectionKeys { known: &["last", "within"], unsupported: &[] };
/// The key that selects each kind of window, and the keys allowed with it.
const SHAPES: [(&str, &SectionKeys); 7] = [
    ("rolling", &ROLLING),
    ("tumbling", &TUMBLING),
    ("hopping", &HOPPING),
    ("series", &SERIES),
    ("calendar", &CALENDAR),
    ("session", &SESSION),
    ("last", &LAST),
];

/// Selects the window in progress or the previous one.
const WHICH: [&str; 2] = ["current", "last"];
/// The default time zone.
const UTC: &str = "UTC";

/// One parsed entry of `windows`.
pub(super) struct WindowEntry {
    /// The entry's location and the suffix of its result names.
    pub(super) word: LocatedText,
    pub(super) windows: EntryWindows,
    /// Location of the hop, if it is explicit.
    pub(super) hop_at: Option<TextLocation>,
    /// Whether the window was declared without a time limit, even if `ttl` then limits it.
    pub(super) is_lifetime: bool,
}

pub(super) enum EntryWindows {
    One(Window),
    /// Consecutive windows with numbered results, the latest complete window first.
    Series(Vec<Window>),
}

impl WindowEntry {
    fn one(at: TextLocation, name: impl Into<String>, window: Window) -> Self {
        Self {
            word: LocatedText { at, value: name.into() },
            windows: EntryWindows::One(window),
            hop_at: None,
            is_lifetime: false,
        }
    }
}

/// Parses an entry in either form. `hop` is the step in which the old end of a rolling window moves. `ttl` is the
/// view's setting, which turns a lifetime window into a rolling window of that length.
pub(super) fn read(
    node: &YamlNode,
    WindowOptions { hop, ttl, .. }: WindowOptions,
    what: &str,
    errors: &mut ErrorCollector,
) -> Option<WindowEntry> {
    if let YamlValue::Map(_) = node.value {
        return map(node, hop, ttl, what, errors);
    }

    let word = node.word(what, errors)?;
    let parts: Vec<LocatedText> =
        word.value.split_whitespace().map(|part| LocatedText { at: word.at, value: part.to_owned() }).collect();
    let texts: Vec<&str> = parts.iter().map(|part| part.value.as_str()).collect();
    // Both slices have the same words: `texts` to match keywords, and `parts` to bind arguments with their location.
    match (texts.as_slice(), parts.as_slice()) {
        (["lifetime"], _) => {
            let entry = match ttl {
                None => WindowEntry::one(word.at, "lifetime", Window::Lifetime),
                Some(ttl) => rolling_by(word, ttl, hop, what, errors)?,
            };
            Some(WindowEntry { is_lifetime: true, ..entry })
        }
        (["tumbling", _], [_, span]) => tumbling(span, None, what, errors),
        (["tumbling", _, _], [_, span, which]) => tumbling(span, Some(which), what, errors),
        (["hopping", _, "every", _], [_, span, _, every]) => hopping(span, every, what, errors),
        (["series", _, "count", _], [_, span, _, count]) => series(span, count, what, errors),
        (["calendar", _], [_, unit]) => calendar(unit, None, None, what, errors),
        (["calendar", _, text], [_, unit, which]) if is_which(text) => calendar(unit, None, Some(which), what, errors),
        (["calendar", _, _], [_, unit, zone]) => calendar(unit, Some(zone), None, what, errors),
        (["calendar", _, _, _], [_, unit, zone, which]) => calendar(unit, Some(zone), Some(which), what, errors),
        (["session", _], [_, gap]) => session(gap, None, None, what, errors),
        (["session", _, _], [_, gap, which]) => session(gap, None, Some(which), what, errors),
        (["session", _, "within", _], [_, gap, _, within]) => session(gap, Some(within), None, what, errors),
        (["session", _, "within", _, _], [_, gap, _, within, which]) => {
            session(gap, Some(within), Some(which), what, errors)
        }
        (["last", _], [_, n]) => last(n, None, ttl, what, errors),
        (["last", _, "within", _], [_, n, _, within]) => last(n, Some(within), ttl, what, errors),
        (["tumbling" | "hopping" | "series" | "calendar" | "session" | "last" | "last_n", ..], _) => {
            let advice = "write, for example, `tumbling 5m`, `tumbling 5m last`, `hopping 1h every 5m`, `series 1h count 24`, `calendar day Europe/Berlin`, `session 30m` or `last 10`";
            reject(errors, word.at, format!("{what}: {} is not a valid window; {advice}", quoted(&word.value)))
        }
        _ => rolling(word, hop, what, errors),
    }
}

/// Parses the map form of a window, such as `{ hopping: 1h, every: 5m }`.
fn map(
    node: &YamlNode,
    hop: HopSetting,
    ttl: Option<Span>,
    what: &str,
    errors: &mut ErrorCollector,
) -> Option<WindowEntry> {
    let entries = YamlSection::open(node, node.at, what, errors)?.entries;
    let mut named = entries.iter().filter_map(|(key, _)| {
        SHAPES.into_iter().find(|(shape, _)| *shape == key.value).map(|(shape, keys)| (key.at, shape, keys))
    });
    // A map that names no kind of window is checked as a rolling window.
    let (shape, keys) = named.next().map_or(SHAPES[0], |(_, shape, keys)| (shape, keys));
    if let Some((at, second, _)) = named.next() {
        return reject(
            errors,
            at,
            format!("{what}: one entry is one window, not `{shape}` and `{second}`; write one entry for each"),
        );
    }

    let section = YamlSection::with_keys(node, node.at, what, keys, errors)?;
    let mut need = |key: &str, example: &str| section.require(key, example, errors)?.word(&section.label(key), errors);
    match shape {
        "tumbling" => {
            let span = need("tumbling", "tumbling: 5m");
            let which = section.text("which", errors);
            tumbling(&span?, which.as_ref(), what, errors)
        }
        "hopping" => {
            let span = need("hopping", "hopping: 1h");
            let every = need("every", "every: 5m");
            hopping(&span?, &every?, what, errors)
        }
        "series" => {
            let span = need("series", "series: 1h");
            let count = need("count", "count: 24");
            series(&span?, &count?, what, errors)
        }
        "calendar" => {
            let unit = need("calendar", "calendar: day");
            let zone = section.text("timezone", errors);
            let which = section.text("which", errors);
            calendar(&unit?, zone.as_ref(), which.as_ref(), what, errors)
        }
        "session" => {
            let gap = need("session", "session: 30m");
            let within = section.text("within", errors);
            let which = section.text("which", errors);
            session(&gap?, within.as_ref(), which.as_ref(), what, errors)
        }
        "last" => {
            let n = need("last", "last: 10");
            let within = section.text("within", errors);
            last(&n?, within.as_ref(), ttl, what, errors)
        }
        _ => {
            let word = need("rolling", "rolling: 5m");
            let hop = super::hop(&section, errors).unwrap_or(hop);
            rolling(word?, hop, what, errors)
        }
    }
}

fn length(word: &LocatedText, what: &str, errors: &mut ErrorCollector) -> Option<Span> {
    nonzero_duration(word, "a window", "5m", what, errors)
}

fn rolling(word: LocatedText, hop: HopSetting, what: &str, errors: &mut ErrorCollector) -> Option<WindowEntry> {
    let span = length(&word, what, errors)?;
    rolling_by(word, span, hop, what, errors)
}

/// Like `rolling`, for a length that is already parsed.
fn rolling_by(
    word: LocatedText,
    span: Span,
    hop: HopSetting,
    what: &str,
    errors: &mut ErrorCollector,
) -> Option<WindowEntry> {
    let (hop, hop_at) = match hop {
        HopSetting::Default => (default_hop(span), None),
        HopSetting::Explicit { at, value } => (value, Some(at)),
        HopSetting::Exact { .. } => return exact(word, span, what, errors),
        HopSetting::Invalid => return None,
    };

    let at = hop_at.unwrap_or(word.at);
    if hop == Span(0) {
        return reject(errors, at, format!("{what}: a hop must be longer than 0; write, for example, 5s"));
    }
    if span < hop {
        let advice = format!("write a hop of at most {span}");
        return reject(errors, at, format!("{what}: the window {span} is shorter than its hop {hop}; {advice}"));
    }
    Some(WindowEntry { word, windows: EntryWindows::One(Window::Rolling { span, hop }), hop_at, is_lifetime: false })
}

/// Builds a window with `hop: exact`. The window still needs a hop, to which a read rounds if too many events lie near
/// the old end.
fn exact(word: LocatedText, span: Span, what: &str, errors: &mut ErrorCollector) -> Option<WindowEntry> {
    let hop = default_hop(span);
    if span < hop {
        return reject(
            errors,
            word.at,
            format!("{what}: {span} is too short for an exact window; write at least {hop}"),
        );
    }
    Some(WindowEntry {
        word,
        windows: EntryWindows::One(Window::Exact { span, hop }),
        hop_at: None,
        is_lifetime: false,
    })
}

/// Parses a tumbling window. At 10:07, `tumbling 5m` begins at 10:05, and `tumbling 5m last` covers 10:00 to 10:05. A
/// window that has ended, like the second, is a `Window::Complete`.
fn tumbling(
    span_text: &LocatedText,
    which: Option<&LocatedText>,
    what: &str,
    errors: &mut ErrorCollector,
) -> Option<WindowEntry> {
    let span = length(span_text, what, errors)?;
    let typed = &span_text.value;
    if is_complete(which, what, errors)? {
        let window = Window::Complete { span, every: span, ago: Span(0) };
        return Some(WindowEntry::one(span_text.at, format!("last_tumbling_{typed}"), window));
    }
    Some(WindowEntry::one(span_text.at, format!("tumbling_{typed}"), Window::Tumbling { span }))
}

/// Whether a word is `current`, `last` or a misspelling of them, and not a time zone.
fn is_which(word: &str) -> bool {
    suggest::closest(word, WHICH).is_some() && zone::find(word).is_none()
}

/// True for `last`, false for `current`, which is the default.
fn is_complete(which: Option<&LocatedText>, what: &str, errors: &mut ErrorCollector) -> Option<bool> {
    let Some(which) = which else { return Some(false) };
    match which.value.as_str() {
        "current" => Some(false),
        "last" => Some(true),
        other => {
            let text = quoted(other);
            reject(errors, which.at, format!("{what}: {text} is not valid here; write `current` or `last`"))
        }
    }
}

fn calendar(
    unit_text: &LocatedText,
    zone_name: Option<&LocatedText>,
    which: Option<&LocatedText>,
    what: &str,
    errors: &mut ErrorCollector,
) -> Option<WindowEntry> {
    let unit = CalendarUnit::ALL.into_iter().find(|unit| unit.name() == unit_text.value);
    if unit.is_none() {
        let message = format!("{what}: {} is not a calendar unit", quoted(&unit_text.value));
        errors.add_unknown(unit_text.at, message, &unit_text.value, CalendarUnit::ALL.map(CalendarUnit::name));
    }
    if let Some(zone_name) = zone_name.filter(|zone_name| zone::find(&zone_name.value).is_none()) {
        let name = &zone_name.value;
        errors.add(zone_name.at, format!("{what}: {} is not a time zone; {}", quoted(name), suggest::zone(name)));
    }

    let is_complete = is_complete(which, what, errors)?;
    let unit = unit?;
    if !CalendarUnit::SHORT.contains(&unit) {
        // Older releases have no quarters and years.
        errors.require_level(FormatLevel::THREE, unit_text.at, format!("`calendar {}`", unit.name()));
    }
    let calendar = CalendarWindow::new(unit, zone_name.map_or(UTC, |zone_name| zone_name.value.as_str()))?;
    let name = if is_complete { "last_calendar" } else { "calendar" };
    Some(WindowEntry::one(unit_text.at, format!("{name}_{}", unit.name()), Window::Calendar { calendar, is_complete }))
}

/// Parses a session window. The *gap* is the time of inactivity that ends a session. `within` sets the *reach*, which
/// limits how far back events are included.
fn session(
    gap_text: &LocatedText,
    within: Option<&LocatedText>,
    which: Option<&LocatedText>,
    what: &str,
    errors: &mut ErrorCollector,
) -> Option<WindowEntry> {
    let gap = duration(gap_text, what, errors);
    // An invalid `within` ends parsing only after `which` has been checked too.
    let parsed_within = within.map(|within| duration(within, what, errors));
    let is_last = is_complete(which, what, errors)?;
    let gap = gap?;
    let reach = match parsed_within {
        Some(parsed) => Some(parsed?),
        None => None,
    };

    if gap < SessionWindow::GAP_MIN {
        let message = format!(
            "{what}: the gap of a session must be at least {}; write, for example, 30m",
            SessionWindow::GAP_MIN
        );
        return reject(errors, gap_text.at, message);
    }
    let Some(session) = SessionWindow::new(gap, reach).filter(|session| session.within <= limits::DURATION_MAX) else {
        let at = within.unwrap_or(gap_text).at;
        let message = match reach {
            Some(reach) if reach < gap => {
                format!("{what}: `within` is {reach}, which is less than the gap {gap}; write a longer time")
            }
            _ => format!(
                "{what}: `within` would be longer than {}; write a shorter gap or `within`",
                limits::DURATION_MAX
            ),
        };
        return reject(errors, at, message);
    };

    let name = if is_last { "last_session" } else { "session" };
    Some(WindowEntry::one(gap_text.at, format!("{name}_{}", gap_text.value), Window::Session { session, is_last }))
}

/// Parses a window of the last `n` events. Without `within`, it reaches as far back as a lifetime window.
fn last(
    n: &LocatedText,
    within: Option<&LocatedText>,
    ttl: Option<Span>,
    what: &str,
    errors: &mut ErrorCollector,
) -> Option<WindowEntry> {
    let most = limits::LIST_ITEMS_MAX;
    let parsed_within = within.map(|within| length(within, what, errors));
    let Some(count) = n.value.parse().ok().filter(|count| (1..=most).contains(count)) else {
        let text = quoted(&n.value);
        return reject(errors, n.at, format!("{what}: {text} is not a number of events from 1 to {most}"));
    };
    if count > limits::SHORT_LIST_ITEMS_MAX {
        errors.require_level(FormatLevel::FOUR, n.at, format!("a window of {count} events"));
    }

    let time_limit = match parsed_within {
        Some(parsed) => Some(parsed?),
        None => ttl,
    };
    // The time limit is rounded like a rolling window, so it is stored with a hop.
    let reach = time_limit.map(|span| LadderLevel { hop: default_hop(span), span });
    if let Some(LadderLevel { hop, span }) = reach.filter(|level| level.span < level.hop) {
        return reject(errors, n.at, format!("{what}: {span} is too short for `within`; write at least {hop}"));
    }
    let entry = WindowEntry::one(n.at, format!("last_{count}"), Window::LastN { n: count, within: reach });
    Some(WindowEntry { is_lifetime: within.is_none(), ..entry })
}

/// Parses a window that ends at the latest multiple of `every`. At 10:07, `hopping 1h every 5m` covers 9:05 to 10:05.
fn hopping(
    span_text: &LocatedText,
    every: &LocatedText,
    what: &str,
    errors: &mut ErrorCollector,
) -> Option<WindowEntry> {
    let span = length(span_text, what, errors);
    let step = length(every, what, errors);
    let span = span?;
    let step = step?;
    if span.0 % step.0 != 0 {
        let message =
            format!("{what}: {step} does not divide {span}; write an `every` that does, for example 5m for 1h");
        return reject(errors, every.at, message);
    }
    let window = Window::Complete { span, every: step, ago: Span(0) };
    Some(WindowEntry::one(span_text.at, format!("hopping_{}", span_text.value), window))
}

/// Parses consecutive windows. At 10:07, `series 1h count 2` has 9:00 to 10:00, and then 8:00 to 9:00, whose `ago` is
/// one hour.
fn series(
    span_text: &LocatedText,
    count: &LocatedText,
    what: &str,
    errors: &mut ErrorCollector,
) -> Option<WindowEntry> {
    let span = length(span_text, what, errors);
    let most = limits::SERIES_WINDOWS_MAX;
    let Some(count) = count.value.parse::<i64>().ok().filter(|count| (1..=most).contains(count)) else {
        let text = quoted(&count.value);
        return reject(errors, count.at, format!("{what}: {text} is not a whole number from 1 to {most}"));
    };

    let span = span?;
    if span.0.saturating_mul(count) > limits::DURATION_MAX.0 {
        let message =
            format!("{what}: {count} windows of {span} are longer than the limit of {}", limits::DURATION_MAX);
        return reject(errors, span_text.at, message);
    }

    let window = |nth: i64| Window::Complete { span, every: span, ago: Span(span.0 * nth) };
    let windows = EntryWindows::Series((0..count).map(window).collect());
    Some(WindowEntry { word: span_text.clone(), windows, hop_at: None, is_lifetime: false })
}
