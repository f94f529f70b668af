//! Parses a source: topic, format, fields and time settings.

use super::{DeclaredType, FieldDraft, FieldOrigin, SourceDraft, expression};
use crate::definition::shape::{NOT_SUPPORTED, SectionKeys, YamlSection, check_name, duration, path, reject};
use crate::definition::yaml::{YamlNode, YamlValue};
use crate::diagnostics::errors::{ErrorCollector, quoted};
use crate::diagnostics::location::{LocatedText, LocatedValue, SourceText};
use crate::limits;
use crate::number::{NumericDomain, SCALE_MAX};
use crate::plan::{FieldKind, LatePolicy, LatenessClock};
use crate::time::Span;

pub(super) const SOURCE: SectionKeys = SectionKeys {
    known: &[
        "kafka",
        "format",
        "fields",
        "event_timestamp",
        "event_id",
        "allowed_lateness",
        "max_skew",
        "slack",
        "lateness_clock",
        "late_policy",
    ],
    unsupported: &[("order_by", NOT_SUPPORTED), ("slack_exact", NOT_SUPPORTED), ("schema_registry", NOT_SUPPORTED)],
};
pub(super) const KAFKA: SectionKeys = SectionKeys { known: &["topic"], unsupported: &[] };
pub(super) const FIELD: SectionKeys = SectionKeys { known: &["path", "type", "expr"], unsupported: &[] };
const UNSUPPORTED_FORMATS: [&str; 4] = ["avro", "protobuf", "msgpack", "csv"];
const TYPES: [&str; 5] = ["text", "bool", "int", "decimal(2)", "timestamp"];
const UNSUPPORTED_TYPES: [&str; 4] = ["float", "bytes", "list", "map"];
/// Default for how far an event may be behind the newest event of its partition.
const ALLOWED_LATENESS: Span = Span::seconds(60);
/// Default for how far an event time may be ahead of its record's timestamp.
const MAX_SKEW: Span = Span::seconds(300);

pub(super) fn read(
    name: LocatedText,
    node: &YamlNode,
    text: &SourceText<'_>,
    errors: &mut ErrorCollector,
) -> Option<SourceDraft> {
    let owner = format!("source {}", quoted(&name.value));
    let section = YamlSection::with_keys(node, name.at, owner, &SOURCE, errors)?;
    let topic = section.require("kafka", "kafka: { topic: transactions }", errors).and_then(|kafka| {
        let inner = YamlSection::with_keys(kafka, kafka.at, section.label("kafka"), &KAFKA, errors)?;
        inner.require("topic", "topic: transactions", errors)?.word(&inner.label("topic"), errors)
    });
    if let Some(word) =
        section.require("format", "format: json", errors).and_then(|node| node.word(&section.label("format"), errors))
    {
        check_format(&word, errors);
    }
    let fields = section.require("fields", "fields: { user_id: payload.user_id }", errors);
    let fields = fields.and_then(|node| fields_of(node, &section.label("fields"), text, errors));
    let event_timestamp = section.require("event_timestamp", "event_timestamp: metadata.timestamp", errors);
    let event_timestamp = event_timestamp.and_then(|node| path_of(node, &section.label("event_timestamp"), errors));
    let event_id = section.get("event_id").and_then(|node| path_of(node, &section.label("event_id"), errors));
    let mut span = |key: &str, default: Span| {
        let word = section.text(key, errors);
        let read = word
            .and_then(|word| Some(LocatedValue { at: word.at, value: duration(&word, &section.label(key), errors)? }));
        read.unwrap_or(LocatedValue { at: name.at, value: default })
    };
    let allowed_lateness = span("allowed_lateness", ALLOWED_LATENESS);
    let max_skew = span("max_skew", MAX_SKEW);
    let least = allowed_lateness.value.max(max_skew.value);
    let slack = span("slack", least);
    if slack.value < least {
        let message = format!(
            "{}: {} is less than `allowed_lateness` or `max_skew`; write at least {least}",
            section.label("slack"),
            slack.value
        );
        errors.add(slack.at, message);
    }
    let lateness_clock = section.text("lateness_clock", errors);
    let lateness_clock = lateness_clock.and_then(|word| clock(&word, &section.label("lateness_clock"), errors));
    let lateness_clock = lateness_clock.unwrap_or(LocatedValue { at: name.at, value: LatenessClock::default() });
    let late_policy = section.text("late_policy", errors);
    let late_policy =
        late_policy.and_then(|word| policy(&word, &section.label("late_policy"), errors)).unwrap_or_default();
    Some(SourceDraft {
        name,
        topic,
        fields,
        event_timestamp,
        event_id,
        allowed_lateness,
        max_skew,
        slack,
        lateness_clock,
        late_policy,
    })
}

fn clock(word: &LocatedText, what: &str, errors: &mut ErrorCollector) -> Option<LocatedValue<LatenessClock>> {
    let found = LatenessClock::ALL.into_iter().find(|clock| clock.name() == word.value);
    if found.is_none() {
        let message = format!("{what}: {} is not valid", quoted(&word.value));
        errors.add_unknown(word.at, message, &word.value, LatenessClock::ALL.map(LatenessClock::name));
    }
    Some(LocatedValue { at: word.at, value: found? })
}

fn policy(word: &LocatedText, what: &str, errors: &mut ErrorCollector) -> Option<LatePolicy> {
    let found = LatePolicy::ALL.into_iter().find(|policy| policy.name() == word.value);
    if found.is_none() {
        let message = format!("{what}: {} is not valid", quoted(&word.value));
        errors.add_unknown(word.at, message, &word.value, LatePolicy::ALL.map(LatePolicy::name));
    }
    found
}

fn check_format(word: &LocatedText, errors: &mut ErrorCollector) {
    let format = word.value.as_str();
    if UNSUPPORTED_FORMATS.contains(&format) {
        errors.add(word.at, format!("`format`: {format} is not supported yet; use json"));
    } else if format != "json" {
        errors.add_unknown(word.at, format!("`format`: {} is not valid", quoted(format)), format, ["json"]);
    }
}

fn path_of(node: &YamlNode, what: &str, errors: &mut ErrorCollector) -> Option<LocatedValue<Vec<String>>> {
    let word = node.word(what, errors)?;
    Some(LocatedValue { at: word.at, value: path(&word, what, errors)? })
}

fn fields_of(
    node: &YamlNode,
    what: &str,
    text: &SourceText<'_>,
    errors: &mut ErrorCollector,
) -> Option<Vec<FieldDraft>> {
    let section = YamlSection::open(node, node.at, what, errors)?;
    if let Some((extra, _)) = section.entries.get(limits::FIELDS_MAX) {
        return reject(errors, extra.at, format!("a source can have at most {} fields", limits::FIELDS_MAX));
    }
    let fields = section.entries.iter().map(|(name, node)| {
        check_name(name, "a field", errors);
        field(name.clone(), node, text, errors)
    });
    Some(fields.collect())
}

/// Returns a field even if it is invalid, so that its uses cause no follow-up errors.
fn field(name: LocatedText, node: &YamlNode, text: &SourceText<'_>, errors: &mut ErrorCollector) -> FieldDraft {
    let owner = format!("field {}", quoted(&name.value));
    if let YamlValue::Scalar(_) = node.value {
        let path = path_of(node, &owner, errors).map(|path| path.value);
        return FieldDraft {
            name,
            origin: FieldOrigin::Path(path.unwrap_or_default()),
            declared: DeclaredType::Undeclared,
        };
    }
    let Some(section) = YamlSection::with_keys(node, name.at, owner.clone(), &FIELD, errors) else {
        return FieldDraft { name, origin: FieldOrigin::Path(Vec::new()), declared: DeclaredType::Undeclared };
    };
    if let Some(node) = section.get("expr") {
        if let Some((key, _)) = section.entries.iter().find(|(key, _)| key.value != "expr") {
            errors.add(
                key.at,
                format!("{owner} has `expr`, which gives its type and replaces its path; remove this key"),
            );
        }
        let tree = expression(node, &section.label("expr"), text, errors);
        return FieldDraft { name, origin: FieldOrigin::Computed(tree), declared: DeclaredType::Undeclared };
    }
    let path = section.require("path", "path: payload.amount", errors);
    let path = path.and_then(|node| path_of(node, &section.label("path"), errors));
    let declared = section.get("type").map_or(DeclaredType::Undeclared, |node| {
        let what = section.label("type");
        let kind = node.word(&what, errors).and_then(|word| kind(&word, &what, errors));
        kind.map_or(DeclaredType::Invalid, DeclaredType::Kind)
    });
    FieldDraft { name, origin: FieldOrigin::Path(path.map(|path| path.value).unwrap_or_default()), declared }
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
        (later, _) if UNSUPPORTED_TYPES.contains(&later) => reject(
            errors,
            word.at,
            format!("{what}: {later} is not supported yet; use text, bool, int, decimal(s) or timestamp"),
        ),
        _ => {
            errors.add_unknown(word.at, format!("{what}: {} is not valid", quoted(text)), text, TYPES);
            None
        }
    }
}
