//! Parses a table: its topic or files, its fields and its times.
//!
//! A table holds the current row of each key, and is represented as a kind of source. A loader copies its rows to the
//! table log, from which the nodes read them. A table is dated if its rows have a `timestamp` of their own.

use super::{FieldOrigin, SourceDraft, SourceKindDraft, expression, field, format, keep_before, source};
use crate::definition::draft::DraftText;
use crate::definition::shape::{SectionKeys, YamlSection, duration, nonzero_duration, reject, with_metadata};
use crate::diagnostics::errors::{ErrorCollector, quoted};
use crate::diagnostics::location::{LocatedText, LocatedValue, TextLocation};
use crate::expression::SyntaxTree;
use crate::format_level::FormatLevel;
use crate::path::{PathStep, folded_name};
use crate::plan::{
    DateOrder, DatedRows, DecimalMark, ErrorPolicy, FieldKind, FieldPlan, FieldRules, LatePolicy, LatenessClock,
    PushReturns, ReadingVersion, RecordFormat, RecordPart, RowShare, TableFiles, TablePlan, UndatedPolicy,
};
use crate::time::Span;
use crate::yaml::YamlNode;

pub(super) const TABLE: SectionKeys = SectionKeys {
    known: with_metadata![
        "entity",
        "kafka",
        "files",
        "format",
        "nulls",
        "fields",
        "delete_if",
        "keep_before",
        "patterns",
        "timestamp",
        "delay",
        "ttl",
        "keep",
        "created_timestamp",
        "decimal_mark",
        "date_order",
        "max_missing",
        "max_rejected",
    ],
    unsupported: &[
        ("event_timestamp", "only applies to sources; a table of files can have a `timestamp`"),
        ("reading", "is always 2 in a table; remove it"),
        ("row_key", "only applies to sources; the `entity` identifies the rows of a table"),
    ],
};
pub(super) const FILES: SectionKeys = SectionKeys { known: &["connection", "path", "check"], unsupported: &[] };

/// The keys that need format level 4, a version of the cluster's stored formats.
const LEVEL_FOUR_KEYS: [&str; 5] = ["created_timestamp", "decimal_mark", "date_order", "max_missing", "max_rejected"];

/// The default interval between two listings of a table's files.
const CHECK: Span = Span::seconds(60);
/// The default of `keep`, which is how far back a read of a table may look. The same limit of an event source is called
/// `slack`, and is shorter. A sink reads both at the time of an event, so while that time is within `slack`, the table
/// still has its rows.
const KEEP: Span = Span::seconds(6 * 3600);
/// How far the timestamp of a row may be after its load time, below format level 4.
const MAX_SKEW: Span = Span::seconds(86_400);

/// The loader settings that tables and sources with `row_key` have in common.
#[derive(Debug)]
pub(in crate::definition) struct TableDraft {
    pub(in crate::definition) delete_if: Option<SyntaxTree>,
    pub(in crate::definition) plan: TablePlan,
}

pub(super) fn read(
    name: LocatedText,
    node: &YamlNode,
    text: &DraftText<'_>,
    errors: &mut ErrorCollector,
) -> Option<SourceDraft> {
    let section = YamlSection::with_keys(node, name.at, format!("table {}", quoted(&name.value)), &TABLE, errors)?;
    section.require("entity", "entity: user", errors);
    let entity = section.text("entity", errors);
    for (key, _) in section.entries.iter().filter(|(key, _)| LEVEL_FOUR_KEYS.contains(&key.value.as_str())) {
        errors.require_level(FormatLevel::FOUR, key.at, quoted(&key.value));
    }

    let (topic, format, files) = match (section.get("kafka"), section.get("files")) {
        (Some(_), None) => {
            refuse_keys(&section, &["decimal_mark", "date_order"], "needs `files`; remove it", errors);
            (source::topic(&section, errors), source::format_of(&section, errors), None)
        }
        (None, Some(node)) => {
            // Files have no topic, and their `format` is only validated. The format of the source is that of the
            // records in the table log, which is JSON for all kinds of files.
            field::one_of(&section, "format", &["csv", "json", "parquet"], |name| name, errors);
            let topic = LocatedText { at: node.at, value: String::new() };
            let format = LocatedValue { at: name.at, value: RecordFormat::Json };
            (Some(topic), Some(format), files(&section, node, errors))
        }
        // The table has both keys, or neither.
        (kafka, _) => {
            let advice = match kafka {
                Some(_) => "has both `kafka` and `files`; remove one",
                None => "needs `kafka` or `files`; add, for example, `kafka: { topic: profiles }`",
            };
            errors.add(kafka.map_or(name.at, |node| node.at), format!("table {} {advice}", quoted(&name.value)));
            (None, None, None)
        }
    };

    let fields = section.require("fields", "fields: { user_id: { from: key }, age: { path: age, type: int } }", errors);
    let nulls = field::nulls(&section, errors).unwrap_or_default();
    let rules = FieldRules { nulls, on_error: ErrorPolicy::Reject, ..FieldRules::of(ReadingVersion::Two) };
    let is_table = true;
    let fields =
        fields.and_then(|node| source::fields_of(node, &section.label("fields"), &rules, is_table, text, errors));
    let delete_if =
        section.get("delete_if").and_then(|node| expression(node, &section.label("delete_if"), text, errors));
    let keep = span(&section, "keep", errors).unwrap_or(KEEP);
    let dated = dated(&section, errors);
    let max_missing = share(&section, "max_missing", errors);
    let max_rejected = share(&section, "max_rejected", errors);
    let keeps_before = keep_before::read(&section, fields.as_deref(), None, errors);

    // The table becomes a source, with fixed values for the settings that only event sources can declare.
    let at = name.at;
    let mut table = SourceDraft {
        name,
        topic,
        format,
        fields,
        reading: LocatedValue { at, value: ReadingVersion::Two },
        event_timestamp: match dated {
            Some(_) => field::of_event(&section, "timestamp", ReadingVersion::Two, errors),
            None => Some(LocatedValue { at, value: load_time_field() }),
        },
        event_id: None,
        explode: None,
        allowed_lateness: LocatedValue { at, value: Span(0) },
        max_skew: LocatedValue { at, value: MAX_SKEW },
        slack: LocatedValue { at, value: keep },
        dedup_window: None,
        push_returns: PushReturns::default(),
        lateness_clock: LocatedValue { at, value: LatenessClock::default() },
        late_policy: LatePolicy::default(),
        // This policy is about records without a log timestamp, and is unrelated to `dated`.
        undated: UndatedPolicy::Accept,
        kind: SourceKindDraft::Table {
            entity,
            table: TableDraft {
                delete_if,
                plan: TablePlan { files, dated, keep, max_missing, max_rejected, keeps_before },
            },
        },
    };
    let has_files = section.get("files").is_some();
    let is_dated = dated.is_some();
    place_fields(&mut table, has_files, is_dated, errors);
    format::check_paths(&table, errors);
    Some(table)
}

/// Rows without a `timestamp` use their load time, which is the timestamp of their record in the table log.
fn load_time_field() -> FieldPlan {
    FieldPlan {
        from: RecordPart::Record,
        rules: FieldRules::of(ReadingVersion::Two),
        ..FieldPlan::plain("timestamp", &["timestamp"], Some(FieldKind::Timestamp))
    }
}

fn span(section: &YamlSection<'_>, key: &str, errors: &mut ErrorCollector) -> Option<Span> {
    duration(&section.text(key, errors)?, &section.label(key), errors)
}

/// Parses the share of rows that one load may lack or reject. The default is one half.
fn share(section: &YamlSection<'_>, key: &str, errors: &mut ErrorCollector) -> RowShare {
    let Some(LocatedText { at, value }) = section.text(key, errors) else { return RowShare::HALF };
    RowShare::parse(&value).unwrap_or_else(|| {
        let advice = "write a share between 0 and 1, such as 0.1 or 10%";
        errors.add(at, format!("{}: {} is not valid; {advice}", section.label(key), quoted(&value)));
        RowShare::HALF
    })
}

pub(super) fn refuse_keys(section: &YamlSection<'_>, keys: &[&str], why: &str, errors: &mut ErrorCollector) {
    for (key, node) in keys.iter().filter_map(|key| Some((key, section.get(key)?))) {
        errors.add(node.at, format!("{} {why}", section.label(key)));
    }
}

fn files(table: &YamlSection<'_>, node: &YamlNode, errors: &mut ErrorCollector) -> Option<TableFiles> {
    let section = YamlSection::with_keys(node, node.at, table.label("files"), &FILES, errors)?;
    section.require("connection", "connection: exports", errors);
    section.require("path", "path: merchants.csv", errors);
    let check = section.text("check", errors);
    let check = check.and_then(|word| nonzero_duration(&word, "the interval", "1m", &section.label("check"), errors));
    let connection = section.text("connection", errors);

    let LocatedText { at, value: path } = section.text("path", errors)?;
    let path = path.trim_end_matches('/');
    if path.contains("://") || path.split(['/', '\\']).any(|part| matches!(part, "" | "." | "..")) {
        let advice = "write a path below the URL of the connection, without `..` and without a leading `/`";
        return reject(errors, at, format!("{}: {} is not valid; {advice}", section.label("path"), quoted(path)));
    }

    let mut created = field::of_event(table, "created_timestamp", ReadingVersion::Two, errors);
    if let Some(LocatedValue { at, value }) = &mut created {
        let has_files = true;
        place_field(*at, value, has_files, errors);
    }
    let decimal_mark = field::one_of(table, "decimal_mark", &DecimalMark::ALL, DecimalMark::name, errors);
    let date_order = field::one_of(table, "date_order", &DateOrder::ALL, DateOrder::name, errors);
    Some(TableFiles {
        connection: connection?.value,
        path: path.to_owned(),
        check: check.unwrap_or(CHECK),
        created_timestamp: created.map(|field| field.value),
        decimal_mark: decimal_mark.map(|mark| mark.value),
        date_order: date_order.map(|order| order.value),
    })
}

/// Parses `delay` and `ttl`. Returns `None` unless the table is dated.
fn dated(section: &YamlSection<'_>, errors: &mut ErrorCollector) -> Option<DatedRows> {
    let Some(timestamp) = section.get("timestamp") else {
        refuse_keys(
            section,
            &["delay", "ttl", "created_timestamp"],
            "needs a `timestamp`; add one, or remove it",
            errors,
        );
        return None;
    };
    if section.get("kafka").is_some() {
        let advice = "rows from a topic take effect as soon as they are loaded; remove it, or use `files`";
        return reject(errors, timestamp.at, format!("{}: {advice}", section.label("timestamp")));
    }

    let ttl = section.text("ttl", errors);
    let ttl = ttl.and_then(|word| nonzero_duration(&word, "it", "7d", &section.label("ttl"), errors));
    Some(DatedRows { delay: span(section, "delay", errors).unwrap_or(Span(0)), ttl })
}

/// Applies `place_field` to all fields that are read from a row, including the timestamp if `is_dated`.
pub(super) fn place_fields(table: &mut SourceDraft, has_files: bool, is_dated: bool, errors: &mut ErrorCollector) {
    let declared = table.fields.iter_mut().flatten().filter_map(|field| match &mut field.origin {
        FieldOrigin::Path(plan) => Some((field.name.at, plan)),
        FieldOrigin::Computed(_) => None,
    });
    let timestamp = table.event_timestamp.iter_mut().filter(|_| is_dated).map(|field| (field.at, &mut field.value));
    for (at, field) in declared.chain(timestamp) {
        place_field(at, field, has_files, errors);
    }
}

/// Checks `from`, the part of a record that the field reads: no table has `record`, and files have only the payload.
/// Also normalizes the column names of files as the loader does.
fn place_field(at: TextLocation, field: &mut FieldPlan, has_files: bool, errors: &mut ErrorCollector) {
    if field.from == RecordPart::Record || (has_files && field.from != RecordPart::Payload) {
        let rows = if has_files { "the rows of files" } else { "the rows of a table or of a source with `row_key`" };
        let name = quoted(&field.name);
        errors.add(at, format!("{name}: {rows} have no `from: {}`; write a `path`", field.from.name()));
    }
    if has_files && field.rules.is_local {
        let advice = "export local times as text, which needs only `zone`";
        errors.add(at, format!("{}: a table of files does not support `local`; {advice}", quoted(&field.name)));
    }
    if has_files && let Some(PathStep::Name(column)) = field.path.first_mut() {
        *column = folded_name(column).collect();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::definition::compile_at_level;
    use crate::ids::ControlIndex;

    #[test]
    fn computed_field_has_metadata_from_level_five() {
        let text = "project: p
entities: { e: { join_keys: [k] } }
tables:
  t:
    entity: e
    files: { connection: c, path: t }
    fields: { k: k, v: { path: v, type: int }, w: { expr: v + v, description: Doubled } }";
        let compile = |level| compile_at_level(text, "t.yaml", None, ControlIndex(0), level);
        assert!(format!("{:?}", compile(FormatLevel::FIVE).unwrap().metadata).contains("Doubled"));
        assert!(compile(FormatLevel::FOUR).unwrap_err().to_string().contains("needs format level 5"));
    }
}
