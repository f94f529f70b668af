//! Parses a source: topic, format, fields and time settings.
//!
//! `require_level` reports syntax that is newer than the cluster's *format level*, the version that all its nodes
//! support.

use super::field::{self, one_of};
use super::{FieldDraft, SourceDraft, SourceKindDraft, format};
use crate::definition::draft::DraftText;
use crate::definition::shape::{NOT_SUPPORTED, SectionKeys, YamlSection, check_name, duration, reject, with_metadata};
use crate::diagnostics::errors::{ErrorCollector, quoted};
use crate::diagnostics::location::{LocatedText, LocatedValue};
use crate::format_level::FormatLevel;
use crate::limits;
use crate::number::{NumericDomain, SCALE_MAX, WIDE_DIGITS};
use crate::plan::{
    FieldKind, FieldRules, LatePolicy, LatenessClock, PathStep, PushReturns, ReadingVersion, RecordFormat,
    UndatedPolicy,
};
use crate::time::Span;
use crate::yaml::{YamlNode, YamlValue};

pub(super) const SOURCE: SectionKeys = SectionKeys {
    known: with_metadata![
        "kafka",
        "format",
        "reading",
        "explode",
        "nulls",
        "fields",
        "event_timestamp",
        "event_id",
        "allowed_lateness",
        "max_skew",
        "slack",
        "dedup_window",
        "lateness_clock",
        "late_policy",
        "undated",
        "row_key",
        "delete_if",
        "keep_before",
        "push_returns",
        "patterns",
    ],
    unsupported: &[
        ("order_by", NOT_SUPPORTED),
        ("slack_exact", NOT_SUPPORTED),
        ("schema_registry", "is a setting of the node; remove it, and set --schema-registry"),
    ],
};
pub(super) const KAFKA: SectionKeys = SectionKeys { known: &["topic"], unsupported: &[] };
const TYPES: [&str; 5] = ["text", "bool", "int", "decimal(2)", "timestamp"];
const UNSUPPORTED_TYPES: [&str; 4] = ["float", "bytes", "list", "map"];
/// Default for how far an event may be behind the newest event of its partition.
const ALLOWED_LATENESS: Span = Span::seconds(60);
/// Default for how far an event time may be ahead of its record's timestamp.
const MAX_SKEW: Span = Span::seconds(300);
/// `slack` is how far behind the newest event a read may be evaluated. By default, the slack covers `allowed_lateness`,
/// unless that is at least this long. Views store the whole slack at their finest time resolution, so a very long one
/// needs too much memory.
const VERY_LATE: Span = Span::seconds(6 * 3600);

pub(super) fn read(
    name: LocatedText,
    node: &YamlNode,
    text: &DraftText<'_>,
    errors: &mut ErrorCollector,
) -> Option<SourceDraft> {
    let owner = format!("source {}", quoted(&name.value));
    let section = YamlSection::with_keys(node, name.at, owner, &SOURCE, errors)?;
    let topic = topic(&section, errors);
    let format = format_of(&section, errors);
    let reading = reading_version(&section, &name, errors);

    let fields = section.require("fields", "fields: { user_id: payload.user_id }", errors);
    let nulls = field::nulls(&section, errors).unwrap_or_default();
    let rules = FieldRules { nulls, ..FieldRules::of(reading.value) };
    let is_table = false;
    let fields = fields.and_then(|node| fields_of(node, &section.label("fields"), &rules, is_table, text, errors));

    section.require("event_timestamp", "event_timestamp: metadata.timestamp", errors);
    let event_timestamp = field::of_event(&section, "event_timestamp", reading.value, errors);
    let mut event_id = field::of_event(&section, "event_id", reading.value, errors);
    // The source's `nulls`, the values that are read as null, apply to the event id as they do to the fields.
    if let Some(id) = &mut event_id {
        id.value.rules.nulls = rules.nulls;
    }
    let explode = explode(&section, reading.value, errors);

    let SourceDurations { allowed_lateness, max_skew, slack, dedup_window } = durations(&section, &name, errors);

    let lateness_clock = one_of(&section, "lateness_clock", &LatenessClock::ALL, LatenessClock::name, errors);
    let lateness_clock = lateness_clock.unwrap_or(LocatedValue { at: name.at, value: LatenessClock::default() });
    let late_policy = one_of(&section, "late_policy", &LatePolicy::ALL, LatePolicy::name, errors);
    let late_policy = late_policy.map(|policy| policy.value).unwrap_or_default();
    let undated = undated_policy(&section, reading.value, errors);
    let push_returns = one_of(&section, "push_returns", &PushReturns::ALL, PushReturns::name, errors);
    if let Some(setting) = &push_returns {
        errors.require_level(FormatLevel::FIVE, setting.at, "`push_returns`");
    }

    let mut source = SourceDraft {
        name,
        topic,
        format,
        fields,
        reading,
        event_timestamp,
        event_id,
        explode,
        allowed_lateness,
        max_skew,
        slack,
        dedup_window,
        lateness_clock,
        late_policy,
        undated,
        push_returns: push_returns.map(|setting| setting.value).unwrap_or_default(),
        kind: SourceKindDraft::Events,
    };
    // Replaces `kind` if the source has a `row_key`.
    super::row_key::read(&section, &mut source, text, errors);
    format::check_paths(&source, errors);
    Some(source)
}

/// Parses `reading`, which selects a version of the default rules for converting values.
fn reading_version(
    section: &YamlSection<'_>,
    name: &LocatedText,
    errors: &mut ErrorCollector,
) -> LocatedValue<ReadingVersion> {
    if let Some(declared) = one_of(section, "reading", &ReadingVersion::ALL, ReadingVersion::name, errors) {
        errors.require_level(FormatLevel::TWO, declared.at, "`reading`");
        return declared;
    }
    // A source with `row_key` supports only version 2.
    let default = if section.get("row_key").is_some() { ReadingVersion::Two } else { ReadingVersion::One };
    LocatedValue { at: name.at, value: default }
}

/// Parses `undated`, which decides what happens to a record that has no timestamp in the log.
fn undated_policy(section: &YamlSection<'_>, reading: ReadingVersion, errors: &mut ErrorCollector) -> UndatedPolicy {
    let Some(declared) = one_of(section, "undated", &UndatedPolicy::ALL, UndatedPolicy::name, errors) else {
        return UndatedPolicy::default_of(reading);
    };
    errors.require_level(FormatLevel::TWO, declared.at, "`undated`");
    declared.value
}

struct SourceDurations {
    allowed_lateness: LocatedValue<Span>,
    max_skew: LocatedValue<Span>,
    slack: LocatedValue<Span>,
    dedup_window: Option<LocatedValue<Span>>,
}

/// Parses the durations of a source, and checks them against each other. A default gets the location of the source's
/// `name`.
fn durations(section: &YamlSection<'_>, name: &LocatedText, errors: &mut ErrorCollector) -> SourceDurations {
    let mut span = |key: &str| {
        let word = section.text(key, errors)?;
        Some(LocatedValue { at: word.at, value: duration(&word, &section.label(key), errors)? })
    };
    let default = |value| LocatedValue { at: name.at, value };
    let allowed_lateness = span("allowed_lateness").unwrap_or(default(ALLOWED_LATENESS));
    let max_skew = span("max_skew").unwrap_or(default(MAX_SKEW));
    let covered_lateness = if allowed_lateness.value < VERY_LATE { allowed_lateness.value } else { Span(0) };
    let slack = span("slack").unwrap_or(default(covered_lateness.max(max_skew.value)));
    let dedup_window = span("dedup_window");

    // The newest event may be `max_skew` in the future, and a read at the current time must still be within `slack` of
    // it.
    if slack.value < max_skew.value {
        let label = section.label("slack");
        errors.add(
            slack.at,
            format!("{label}: {} is less than `max_skew`; write at least {}", slack.value, max_skew.value),
        );
    } else if slack.value < allowed_lateness.value {
        errors.require_level(FormatLevel::THREE, allowed_lateness.at, "an `allowed_lateness` above `slack`");
    }
    if let Some(window) = dedup_window {
        errors.require_level(FormatLevel::THREE, window.at, "`dedup_window`");
        if section.get("event_id").is_none() {
            errors.add(window.at, format!("{}: the source has no `event_id`; add one", section.label("dedup_window")));
        }
    }
    SourceDurations { allowed_lateness, max_skew, slack, dedup_window }
}

pub(super) fn topic(section: &YamlSection<'_>, errors: &mut ErrorCollector) -> Option<LocatedText> {
    let kafka = section.require("kafka", "kafka: { topic: transactions }", errors)?;
    let inner = YamlSection::with_keys(kafka, kafka.at, section.label("kafka"), &KAFKA, errors)?;
    inner.require("topic", "topic: transactions", errors)?.word(&inner.label("topic"), errors)
}

pub(super) fn format_of(section: &YamlSection<'_>, errors: &mut ErrorCollector) -> Option<LocatedValue<RecordFormat>> {
    format::read(section.require("format", "format: json", errors)?, &section.label("format"), errors)
}

pub(super) fn fields_of(
    node: &YamlNode,
    what: &str,
    rules: &FieldRules,
    is_table: bool,
    text: &DraftText<'_>,
    errors: &mut ErrorCollector,
) -> Option<Vec<FieldDraft>> {
    let section = YamlSection::open(node, node.at, what, errors)?;
    if let Some((extra, _)) = section.entries.get(limits::FIELDS_MAX) {
        return reject(errors, extra.at, format!("a source can have at most {} fields", limits::FIELDS_MAX));
    }
    let fields = section.entries.iter().map(|(name, node)| {
        check_name(name, "a field", errors);
        field::declared(name.clone(), node, rules, is_table, text, errors)
    });
    Some(fields.collect())
}

/// Parses the path of the list whose elements each become an event. The empty path `[]` means the payload itself.
fn explode(
    source: &YamlSection<'_>,
    reading: ReadingVersion,
    errors: &mut ErrorCollector,
) -> Option<LocatedValue<Vec<PathStep>>> {
    let node = source.get("explode")?;
    let what = source.label("explode");
    errors.require_level(FormatLevel::TWO, node.at, "`explode`");
    if !matches!(&node.value, YamlValue::List(steps) if steps.is_empty()) {
        return field::path_of(node, &what, errors);
    }

    if reading == ReadingVersion::One {
        errors.add(node.at, format!("{what}: a payload that is itself a list needs `reading: 2`"));
    }
    Some(LocatedValue { at: node.at, value: Vec::new() })
}

/// Parses a type name.
pub(super) fn kind(word: &LocatedText, what: &str, errors: &mut ErrorCollector) -> Option<FieldKind> {
    let text = word.value.trim();
    let (name, argument) = match text.split_once('(') {
        Some((name, rest)) => (name.trim(), rest.strip_suffix(')').map(str::trim)),
        None => (text, None),
    };

    match (name, argument) {
        ("text", None) => Some(FieldKind::Text),
        ("bool", None) => Some(FieldKind::Bool),
        ("timestamp", None) => Some(FieldKind::Timestamp),
        ("int", None) => Some(FieldKind::Number(NumericDomain::Int)),
        ("decimal", Some(digits)) if digits.contains(',') => wide_decimal(word, digits, what, errors),
        ("decimal", Some(digits)) => match digits.parse::<u8>() {
            Ok(scale) if scale <= SCALE_MAX => Some(FieldKind::Number(NumericDomain::Decimal(scale))),
            _ => {
                let advice = format!("write 0 to {SCALE_MAX} digits after the point, for example decimal(2)");
                reject(errors, word.at, format!("{what}: {} is not valid; {advice}", quoted(text)))
            }
        },
        ("decimal", None) => reject(
            errors,
            word.at,
            format!("{what}: the number of digits after the point is missing; write, for example, decimal(2)"),
        ),
        ("vector", _) => {
            reject(errors, word.at, format!("{what}: only the fields of a table can be vectors; use `tables`"))
        }
        _ if name.starts_with("list") || name.starts_with("array") => reject(
            errors,
            word.at,
            format!("{what}: write {{ list: text }} in a table or a request; for events, use `explode`"),
        ),
        (unsupported, _) if UNSUPPORTED_TYPES.contains(&unsupported) => reject(
            errors,
            word.at,
            format!("{what}: {unsupported} is not supported yet; use text, bool, int, decimal(s) or timestamp"),
        ),
        _ => {
            errors.add_unknown(word.at, format!("{what}: {} is not valid", quoted(text)), text, TYPES);
            None
        }
    }
}

/// Parses the `38, s` of a wide decimal.
fn wide_decimal(word: &LocatedText, digits: &str, what: &str, errors: &mut ErrorCollector) -> Option<FieldKind> {
    let numbers: Vec<Option<u8>> = digits.split(',').map(|number| number.trim().parse().ok()).collect();
    if let [Some(WIDE_DIGITS), Some(scale @ ..=SCALE_MAX)] = numbers[..] {
        errors.require_level(FormatLevel::TWO, word.at, quoted(&word.value));
        return Some(FieldKind::WideDecimal(scale));
    }

    let advice = match numbers[..] {
        [_, Some(scale @ ..=SCALE_MAX)] => {
            format!("write decimal({scale}), which has 18 digits, or decimal(38, {scale})")
        }
        _ => format!("write 0 to {SCALE_MAX} digits after the point, for example decimal(38, 18)"),
    };
    reject(errors, word.at, format!("{what}: {} is not valid; {advice}", quoted(&word.value)))
}
