//! Parses a field, `event_timestamp` or `event_id`: its place in a record, its type and its rules.
//!
//! `require_level` reports syntax that is newer than the cluster's format level, the version that all its nodes
//! support.

use std::collections::BTreeSet;

use super::source::kind;
use super::{DeclaredType, FieldDraft, FieldOrigin, expression, list};
use crate::definition::draft::DraftText;
use crate::definition::shape::{METADATA_KEYS, SectionKeys, YamlSection, path, reject, truth, with_metadata};
use crate::diagnostics::errors::{ErrorCollector, quoted};
use crate::diagnostics::location::{LocatedText, LocatedValue, YamlStyle};
use crate::format_level::FormatLevel;
use crate::limits;
use crate::plan::{
    ErrorPolicy, FieldEncoding, FieldKind, FieldPlan, FieldRules, PathStep, ReadingVersion, RecordPart, TimeUnit,
    ZoneName,
};
use crate::time::{Timestamp, civil, zone};
use crate::yaml::{YamlNode, YamlValue};

pub(super) const FIELD: SectionKeys = SectionKeys {
    known: with_metadata!["path", "type", "expr", "from", "zone", "local", "pattern", "encoding", "on_error", "nulls"],
    unsupported: &[],
};
pub(super) const EVENT_TIMESTAMP: SectionKeys =
    SectionKeys { known: &["path", "type", "from", "zone", "local", "pattern", "encoding"], unsupported: &[] };
pub(super) const EVENT_ID: SectionKeys =
    SectionKeys { known: &["path", "type", "from", "encoding", "on_error"], unsupported: &[] };
/// The keys that format level 1 supports. All other keys need level 2.
const LEVEL_ONE_KEYS: [&str; 2] = ["path", "type"];
/// The paths that `from: record` accepts. Such a field reads the record's metadata in the log instead of its payload.
const RECORD_MEMBERS: [&str; 3] = ["timestamp", "partition", "offset"];
/// A sample time for validating a `pattern`, which must be able to parse its own formatting of this time.
const PATTERN_PROBE: Timestamp = Timestamp(1_768_487_415_123_456);

/// Parses an entry of `fields`. Returns a field even if it is invalid, so that its uses cause no follow-up errors.
pub(super) fn declared(
    name: LocatedText,
    node: &YamlNode,
    rules: &FieldRules,
    is_table: bool,
    text: &DraftText<'_>,
    errors: &mut ErrorCollector,
) -> FieldDraft {
    let owner = format!("field {}", quoted(&name.value));
    let mut field = FieldPlan { name: name.value.clone(), rules: rules.clone(), ..FieldPlan::default() };
    let mut declared = DeclaredType::Undeclared;

    if !matches!(node.value, YamlValue::Map(_)) {
        field.path = path_of(node, &owner, errors).map(|path| path.value).unwrap_or_default();
    } else if let Some(section) = YamlSection::with_keys(node, name.at, owner.clone(), &FIELD, errors) {
        if let Some(node) = section.get("expr") {
            check_computed_keys(&section, &owner, errors);
            let tree = expression(node, &section.label("expr"), text, errors);
            return FieldDraft { name, origin: FieldOrigin::Computed(tree), declared };
        }

        declared = read_settings(&section, &mut field, is_table, errors);
        if let Some(listed) = nulls(&section, errors) {
            field.rules.nulls = listed;
        }
    }
    FieldDraft { name, origin: FieldOrigin::Path(field), declared }
}

/// Checks that a field with `expr` has no other keys, apart from metadata. `owner` names the field in messages.
fn check_computed_keys(section: &YamlSection<'_>, owner: &str, errors: &mut ErrorCollector) {
    let is_metadata = |key: &LocatedText| METADATA_KEYS.contains(&key.value.as_str());
    if let Some((key, _)) = section.entries.iter().find(|(key, _)| is_metadata(key)) {
        errors.require_level(FormatLevel::FIVE, key.at, format!("{} of a computed field", quoted(&key.value)));
    }
    if let Some((key, _)) = section.entries.iter().find(|(key, _)| key.value != "expr" && !is_metadata(key)) {
        let advice = "which determines its type and replaces its path; remove this key";
        errors.add(key.at, format!("{owner} has `expr`, {advice}"));
    }
}

/// Parses the key `event_timestamp` or `event_id` of a source, or the `timestamp` of a table.
pub(super) fn of_event(
    source: &YamlSection<'_>,
    key: &str,
    reading: ReadingVersion,
    errors: &mut ErrorCollector,
) -> Option<LocatedValue<FieldPlan>> {
    let node = source.get(key)?;
    let what = source.label(key);
    let is_time = key != "event_id";
    let kind = is_time.then_some(FieldKind::Timestamp);
    let mut field = FieldPlan { name: key.to_owned(), kind, rules: FieldRules::of(reading), ..FieldPlan::default() };

    if matches!(node.value, YamlValue::Map(_)) {
        errors.require_level(FormatLevel::TWO, node.at, format!("`{key}` with settings"));
        let keys = if is_time { &EVENT_TIMESTAMP } else { &EVENT_ID };
        let section = YamlSection::with_keys(node, node.at, what.clone(), keys, errors)?;
        let allows_table_types = false;
        read_settings(&section, &mut field, allows_table_types, errors);
    } else {
        field.path = path_of(node, &what, errors)?.value;
    }

    // An explicit `type` may have replaced the timestamp type that was set above.
    if is_time && field.kind != Some(FieldKind::Timestamp) {
        return reject(errors, node.at, format!("{what}: the type must be a time; write, for example, timestamp(ms)"));
    }
    Some(LocatedValue { at: node.at, value: field })
}

/// Parses the key `nulls` of a source, a table or a field.
pub(super) fn nulls(section: &YamlSection<'_>, errors: &mut ErrorCollector) -> Option<Vec<String>> {
    let node = section.get("nulls")?;
    errors.require_level(FormatLevel::THREE, node.at, "`nulls`");

    // In this list, `null` and `NULL` are ordinary texts, not YAML nulls.
    let text =
        |item: &YamlNode| if let YamlValue::Scalar(scalar) = &item.value { Some(scalar.text.clone()) } else { None };
    let texts: Option<BTreeSet<String>> = match &node.value {
        YamlValue::List(items) if items.len() <= limits::NULLS_MAX => items.iter().map(text).collect(),
        _ => None,
    };
    texts.map(Vec::from_iter).or_else(|| {
        let expected = format!("expected a list of at most {} values, for example [NA]", limits::NULLS_MAX);
        reject(errors, node.at, format!("{}: {expected}", section.label("nulls")))
    })
}

/// Parses `a.b`, or a list of names and indexes.
pub(super) fn path_of(node: &YamlNode, what: &str, errors: &mut ErrorCollector) -> Option<LocatedValue<Vec<PathStep>>> {
    if !matches!(node.value, YamlValue::List(_)) {
        let names = path(&node.word(what, errors)?, what, errors)?;
        return Some(LocatedValue { at: node.at, value: names.into_iter().map(PathStep::Name).collect() });
    }

    errors.require_level(FormatLevel::TWO, node.at, "a path that is a list");
    let steps = node.list(what, "[labels, host.name]", errors)?;
    if steps.len() > limits::PATH_STEPS_MAX {
        return reject(errors, node.at, format!("{what}: a path can have at most {} names", limits::PATH_STEPS_MAX));
    }

    let steps = steps.iter().map(|step| {
        let word = step.word(what, errors)?.value;
        // An unquoted number is a list index. A quoted number is the name of a member.
        let is_plain = matches!(&step.value, YamlValue::Scalar(scalar) if matches!(scalar.style, YamlStyle::Plain));
        Some(match word.parse() {
            Ok(index) if is_plain => PathStep::Index(index),
            _ => PathStep::Name(word),
        })
    });
    Some(LocatedValue { at: node.at, value: steps.collect::<Option<_>>()? })
}

/// The value of an optional key that takes one of a few names.
pub(super) fn one_of<T: Copy>(
    section: &YamlSection<'_>,
    key: &str,
    all: &[T],
    name: fn(T) -> &'static str,
    errors: &mut ErrorCollector,
) -> Option<LocatedValue<T>> {
    let word = section.text(key, errors)?;
    let found = all.iter().copied().find(|value| name(*value) == word.value);
    if found.is_none() {
        let message = format!("{}: {} is not valid", section.label(key), quoted(&word.value));
        errors.add_unknown(word.at, message, &word.value, all.iter().copied().map(name));
    }
    Some(LocatedValue { at: word.at, value: found? })
}

/// Reads the settings of a field that is written as a map into `field`, and returns its declared type.
/// `allows_table_types` permits floats, vectors and lists.
fn read_settings(
    section: &YamlSection<'_>,
    field: &mut FieldPlan,
    allows_table_types: bool,
    errors: &mut ErrorCollector,
) -> DeclaredType {
    for (key, _) in section.entries {
        // Unknown keys have already been reported.
        if FIELD.known.contains(&key.value.as_str()) && !LEVEL_ONE_KEYS.contains(&key.value.as_str()) {
            errors.require_level(FormatLevel::TWO, key.at, quoted(&key.value));
        }
    }

    read_place(section, field, errors);
    if let Some(policy) = one_of(section, "on_error", &ErrorPolicy::ALL, ErrorPolicy::name, errors) {
        field.rules.on_error = policy.value;
    }
    if section.get("type").is_some() {
        let Some(kind) = read_type(section, &mut field.rules, allows_table_types, errors) else {
            return DeclaredType::Invalid;
        };
        field.kind = Some(kind);
    }
    if field.from == RecordPart::Record {
        // The unit of the log's timestamp is known.
        field.rules.unit = None;
    }

    if check_schema_name(section, field, errors).is_none() {
        return DeclaredType::Invalid;
    }
    read_time_rules(section, field, errors);
    read_local(section, field, errors);
    if read_encoding(section, field, errors).is_none() {
        return DeclaredType::Invalid;
    }
    field.kind.map_or(DeclaredType::Undeclared, DeclaredType::Kind)
}

/// A field with `from: schema` reads the name of an Avro or Protobuf type instead of a value, so its type defaults to
/// text. Reports an error and returns `None` if such a field has another type, or an encoding.
fn check_schema_name(section: &YamlSection<'_>, field: &mut FieldPlan, errors: &mut ErrorCollector) -> Option<()> {
    let (RecordPart::Schema, Some(from)) = (field.from, section.get("from")) else { return Some(()) };
    errors.require_level(FormatLevel::THREE, from.at, "`from: schema`");
    let kind = *field.kind.get_or_insert(FieldKind::Text);
    if kind != FieldKind::Text || section.get("encoding").is_some() {
        let what = section.label("from");
        errors
            .add(from.at, format!("{what}: `schema` gives a name, which is plain text; remove `type` and `encoding`"));
        return None;
    }
    Some(())
}

/// Reads `encoding`. Reports an error and returns `None` if the encoding does not suit the field's type.
fn read_encoding(section: &YamlSection<'_>, field: &mut FieldPlan, errors: &mut ErrorCollector) -> Option<()> {
    let Some(encoding) = one_of(section, "encoding", &FieldEncoding::ALL, FieldEncoding::name, errors) else {
        return Some(());
    };
    field.rules.encoding = Some(encoding.value);
    if encoding.value.is_uuid() {
        let needed = if encoding.value == FieldEncoding::Uuid { FormatLevel::THREE } else { FormatLevel::FIVE };
        errors.require_level(needed, encoding.at, format!("`encoding: {}`", encoding.value.name()));
        if field.kind != Some(FieldKind::Text) {
            errors.add(encoding.at, format!("{}: a UUID is text; write `type: text`", section.label("encoding")));
            return None;
        }
    }
    if matches!(field.kind, None | Some(FieldKind::Bool | FieldKind::Float | FieldKind::Vector(_) | FieldKind::List(_)))
    {
        let advice = "add the type of the encoded value, for example `type: decimal(2)` or `type: text`";
        errors.add(encoding.at, format!("{}: {advice}", section.label("encoding")));
        return None;
    }
    Some(())
}

/// Reads `from`, which selects a part of the record, and `path`, which leads to the value within that part.
fn read_place(section: &YamlSection<'_>, field: &mut FieldPlan, errors: &mut ErrorCollector) {
    let from = one_of(section, "from", &RecordPart::ALL, RecordPart::name, errors);
    field.from = from.map(|from| from.value).unwrap_or_default();
    let node = match field.from {
        RecordPart::Payload if section.get("from").is_none() => section.require("path", "path: payload.amount", errors),
        // With an explicit `from`, omitting the path selects the whole part.
        RecordPart::Payload | RecordPart::Key | RecordPart::Schema | RecordPart::Lookups => section.get("path"),
        RecordPart::Headers => section.require("path", "path: tenant", errors),
        RecordPart::Record => section.require("path", "path: timestamp", errors),
    };

    let what = section.label("path");
    let Some(path) = node.and_then(|node| path_of(node, &what, errors)) else { return };
    let written = PathStep::join(&path.value);
    if field.from == RecordPart::Record && !RECORD_MEMBERS.contains(&written.as_str()) {
        errors.add_unknown(path.at, format!("{what}: a record has no {}", quoted(&written)), &written, RECORD_MEMBERS);
    }
    if field.from == RecordPart::Headers && matches!(path.value.first(), Some(PathStep::Index(_))) {
        errors.add(path.at, format!("{what}: begin with the name of a header, in quotes if it is a number"));
    }
    field.path = path.value;
}

fn read_type(
    section: &YamlSection<'_>,
    rules: &mut FieldRules,
    allows_table_types: bool,
    errors: &mut ErrorCollector,
) -> Option<FieldKind> {
    let what = section.label("type");
    if let Some(node @ YamlNode { value: YamlValue::Map(_), .. }) = section.get("type") {
        return match allows_table_types {
            true => list::list_kind(node, &what, errors),
            false => reject(
                errors,
                node.at,
                format!("{what}: only tables and requests have lists; for events, use `explode`"),
            ),
        };
    }

    let word = section.text("type", errors)?;
    if allows_table_types && word.value == "float" {
        return Some(FieldKind::Float);
    }
    if allows_table_types && word.value.starts_with("vector") {
        return list::vector_kind(&word, &what, errors);
    }

    let Some(unit) = word.value.strip_prefix("timestamp(").and_then(|rest| rest.strip_suffix(')')) else {
        return kind(&word, &what, errors);
    };
    rules.unit = TimeUnit::ALL.into_iter().find(|known| known.name() == unit.trim());
    let needed = if rules.unit == Some(TimeUnit::Excel) { FormatLevel::THREE } else { FormatLevel::TWO };
    errors.require_level(needed, word.at, quoted(&word.value));
    if rules.unit.is_none() {
        return reject(
            errors,
            word.at,
            format!("{what}: {} is not a unit; write s, ms, us, ns, days or excel", quoted(unit)),
        );
    }
    Some(FieldKind::Timestamp)
}

/// Reads `zone` and `pattern`, which imply the type `timestamp`.
fn read_time_rules(section: &YamlSection<'_>, field: &mut FieldPlan, errors: &mut ErrorCollector) {
    for key in ["zone", "pattern"] {
        let Some(node) = section.get(key) else { continue };
        let kind = *field.kind.get_or_insert(FieldKind::Timestamp);
        if kind != FieldKind::Timestamp {
            return errors.add(node.at, format!("{} applies to times; write `type: timestamp`", section.label(key)));
        }
    }

    if let Some(word) = section.text("zone", errors) {
        field.rules.zone = zone::find(&word.value).and_then(|zone| ZoneName::new(zone.iana_name()?));
        if field.rules.zone.is_none() {
            let advice = "write an IANA name such as UTC or Europe/Berlin";
            let what = section.label("zone");
            errors.add(word.at, format!("{what}: {} is not a time zone; {advice}", quoted(&word.value)));
        }
    }

    let Some(word) = section.text("pattern", errors) else { return };
    match pattern_problem(&word.value, section, &field.rules) {
        Some(problem) => {
            errors.add(word.at, format!("{}: {} {problem}", section.label("pattern"), quoted(&word.value)))
        }
        None => field.rules.pattern = Some(word.value),
    }
}

/// Reads `local`, which applies the field's `zone` to numbers too.
fn read_local(section: &YamlSection<'_>, field: &mut FieldPlan, errors: &mut ErrorCollector) {
    let Some(word) = section.text("local", errors) else { return };
    errors.require_level(FormatLevel::FIVE, word.at, "`local`");
    if truth(&word, errors) != Some(true) {
        return;
    }

    let problem = if field.from == RecordPart::Record {
        "does not apply to the timestamp of a record, which is always in UTC; remove it"
    } else if field.rules.pattern.is_some() || field.rules.unit == Some(TimeUnit::Excel) {
        "is not needed with a `pattern` or timestamp(excel), whose times are already in `zone`; remove it"
    } else if section.get("zone").is_none() {
        "needs the time zone of the database; add, for example, `zone: Asia/Tokyo`"
    } else {
        field.rules.is_local = true;
        return;
    };
    errors.add(word.at, format!("{} {problem}", section.label("local")));
}

fn pattern_problem(pattern: &str, section: &YamlSection<'_>, rules: &FieldRules) -> Option<&'static str> {
    let probe = civil::format(PATTERN_PROBE, pattern, "UTC").unwrap_or_default();
    if civil::parse_pattern(&probe, pattern, Some("UTC")).is_none() {
        Some("does not describe a date; write `strptime` directives, for example \"%d/%m/%Y %H:%M:%S\"")
    } else if section.get("zone").is_none() && civil::parse_pattern(&probe, pattern, None).is_none() {
        Some("has no offset (%z); add the zone of these times, for example `zone: UTC`")
    } else if rules.unit.is_some() {
        Some("cannot be combined with a unit; write `type: timestamp`")
    } else {
        None
    }
}
