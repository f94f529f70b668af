//! Writes the commented YAML definitions that `featuregrid init` proposes for a sampled source.

use featuregrid_files::input::names::are_alike;
use featuregrid_protocol::plan::{RecordPart, TimeUnit};
use featuregrid_protocol::time::Span;

use crate::case;
use crate::column::{ColumnType, TypedColumn, text};
use crate::names::{self, identifier, scalar};
use crate::roles::{InferredField, InferredSource, InferredTime, KindRoles, SKEW_DEFAULT};
use crate::sample::SampledColumn;

const WINDOWS: &str = "[24h, 30d]";
/// The windows for database rows, which are often much older than the events of a topic.
const WINDOWS_OF_ROWS: &str = "[24h, 30d, lifetime]";
/// The trailing comments of all lines up to this length are aligned in one column.
const COMMENT_COLUMN_MAX: usize = 72;

#[derive(Debug)]
pub struct InferredDefinitions {
    /// The definitions as YAML.
    pub text: String,
    /// The size of the sample.
    pub records: usize,
    pub source: String,
    pub view: InferredView,
    pub warnings: Vec<String>,
    /// Alternative files for `featuregrid test`, whose expected values are blank.
    pub(crate) draft_cases: Vec<String>,
}

/// What the records are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InferredKind {
    Events,
    Table,
    /// Changes of database rows, which are aggregated by a source with `row_key`.
    ChangingRows,
}

/// The feature view or the table.
#[derive(Debug)]
pub struct InferredView {
    pub name: String,
    pub kind: InferredKind,
    /// Each join key with a value of the sample.
    pub keys: Vec<(String, String)>,
    /// The column of the event times, if the sampled file can also serve as the spine (the keys and times) of a
    /// training set.
    pub as_of_column: Option<String>,
}

/// Lines, some of which have a comment.
#[derive(Default)]
struct CommentedLines(Vec<(String, String)>);

impl CommentedLines {
    fn add(&mut self, line: impl Into<String>) {
        self.add_commented(line, "");
    }

    fn add_commented(&mut self, line: impl Into<String>, comment: impl Into<String>) {
        self.0.push((line.into(), comment.into()));
    }

    fn finish(&self) -> String {
        let widths = self.0.iter().filter(|(_, comment)| !comment.is_empty()).map(|(line, _)| line.chars().count());
        let width = widths.filter(|width| *width <= COMMENT_COLUMN_MAX).max().unwrap_or(0);
        let line = |(line, comment): &(String, String)| match comment.is_empty() {
            true => format!("{line}\n"),
            false => format!("{line:width$}  # {comment}\n"),
        };
        self.0.iter().map(line).collect()
    }
}

pub(crate) fn write(source: &InferredSource, name: &str, topic: &str) -> InferredDefinitions {
    let keys: Vec<&InferredField> = source.fields.iter().filter(|field| field.is_key).collect();
    let entity_words = keys.iter().map(|key| entity_name(key, name)).collect::<Vec<_>>().join("_");
    let entity = identifier(&entity_words).unwrap_or_else(|| "entity".to_owned());
    // Only a table has no event time. A table is read directly, and so gets no feature view.
    let time = source.kind.time();
    let view =
        if time.is_some() { identifier(&format!("{entity}_{name}")).unwrap_or_default() } else { name.to_owned() };

    let mut warnings = source.warnings.clone();
    let mut lines = CommentedLines::default();
    write_project_and_entity(source, name, &entity, &keys, &mut lines);

    write_source_settings(source, name, topic, &entity, &mut lines);
    write_fields(source, &mut lines, &mut warnings);
    if let Some(op) = source.kind.op() {
        lines.add_commented(
            format!("      {}: {}", op.name, names::path(&op.path)),
            "the type of change, such as an insert or a delete",
        );
        lines.add(format!("    delete_if: {} == \"{}\"", op.name, op.delete));
    }
    if source.has_old_rows {
        lines.add_commented("    keep_before: false", "do not store the previous row that each change record includes");
    }

    if let Some(time) = time {
        write_time(time, source, &mut lines);
        lines.add("feature_views:");
        lines.add(format!("  {}:", scalar(&view)));
        lines.add(format!("    entity: {}", scalar(&entity)));
        lines.add(format!("    source: {}", scalar(name)));
        write_features(source, &mut lines);
        warnings.extend(missing_time_warning(time, source));
    }

    let example = |key: &&InferredField| {
        let value = key.column.sampled.present(&source.nulls).find_map(text);
        (key.name.clone(), value.unwrap_or_default().into_owned())
    };

    InferredDefinitions {
        text: lines.finish(),
        records: source.rows,
        source: name.to_owned(),
        draft_cases: case::drafts(source, name, &view),
        view: InferredView {
            name: view,
            kind: match source.kind {
                KindRoles::Events(_) => InferredKind::Events,
                KindRoles::Table { .. } => InferredKind::Table,
                KindRoles::ChangingRows { .. } => InferredKind::ChangingRows,
            },
            keys: keys.iter().map(example).collect(),
            as_of_column: as_of_column(source, &keys),
        },
        warnings,
    }
}

fn write_project_and_entity(
    source: &InferredSource,
    name: &str,
    entity: &str,
    keys: &[&InferredField],
    lines: &mut CommentedLines,
) {
    lines.add("# yaml-language-server: $schema=schema.json");
    lines.add(format!(
        "# Generated from a sample of {} records. For editor completion, run `featuregrid schema > schema.json`.",
        source.rows
    ));
    // The inference has assumed this version's rules for reading values.
    lines.add("version: 2");
    lines.add(format!("project: {}", scalar(name)));
    lines.add("entities:");
    let join_keys: Vec<String> = keys.iter().map(|key| scalar(&key.name)).collect();
    lines.add(format!("  {}: {{ join_keys: [{}] }}", scalar(entity), join_keys.join(", ")));
}

fn missing_time_warning(time: &InferredTime, source: &InferredSource) -> Option<String> {
    if time.present >= source.expected_rows() {
        return None;
    }
    let label = time.column.sampled.label();
    Some(format!(
        "{} of {} records have no time in `{label}`, and will be dead letters",
        source.expected_rows() - time.present,
        source.rows
    ))
}

/// Starts the definition of the source or the table, up to its fields.
fn write_source_settings(source: &InferredSource, name: &str, topic: &str, entity: &str, lines: &mut CommentedLines) {
    let is_table = source.kind.time().is_none();
    lines.add(if is_table { "tables:" } else { "sources:" });
    lines.add(format!("  {}:", scalar(name)));
    if is_table {
        lines.add(format!("    entity: {}", scalar(entity)));
    }
    lines.add_commented(
        format!("    kafka: {{ topic: {} }}", scalar(topic)),
        "without --brokers, a local log replaces the topic",
    );
    lines.add_commented(
        format!("    format: {}", source.format),
        "the topic's format; a file's format is detected from its content",
    );
    if source.kind.has_row_key() {
        let row_key: Vec<String> =
            source.fields.iter().filter(|field| field.is_row_key).map(|field| scalar(&field.name)).collect();
        lines.add_commented(
            format!("    row_key: [{}]", row_key.join(", ")),
            "each record replaces the row that has the same key",
        );
    }
}

/// The column of the event times, if the sampled file can serve as a spine. A spine needs the keys and the time in
/// top-level columns that can be read without further settings.
fn as_of_column(source: &InferredSource, keys: &[&InferredField]) -> Option<String> {
    let time = source.kind.time()?;
    // In a file of log records, the values are inside the payloads.
    if source.has_records {
        return None;
    }

    let is_top_level = |column: &SampledColumn| column.from == RecordPart::Payload && column.path.len() == 1;
    let has_keys =
        keys.iter().all(|key| is_top_level(&key.column.sampled) && are_alike(&key.name, &key.column.sampled.path[0]));

    let rules = &time.notation.rules;
    let needs_settings = rules.pattern.is_some() || matches!(rules.unit, Some(TimeUnit::Days | TimeUnit::Excel));
    let is_in_every_row = time.present == source.rows;
    let has_usable_time = !needs_settings && is_in_every_row && is_top_level(&time.column.sampled);
    (has_keys && has_usable_time).then(|| time.column.sampled.label())
}

/// Derives an entity name from a key: `user` from `user_id`. For a bare `id` or `key`, uses the last word of the
/// source's name.
fn entity_name<'n>(key: &'n InferredField, source: &'n str) -> &'n str {
    let name = key.name.as_str();
    let stem = if names::last_word(name) == "id" {
        // The suffix may be spelled `_id`, `Id` or `ID`.
        let suffix_start = name.rfind(['i', 'I']).unwrap_or(0);
        name[..suffix_start].trim_end_matches('_')
    } else {
        name
    };
    if matches!(stem, "" | "key") { source.rsplit('_').next().unwrap_or(source) } else { stem }
}

/// The YAML settings `from` and `path`, which locate a column in a record.
fn place(column: &SampledColumn) -> String {
    let from = (column.from != RecordPart::Payload).then(|| format!("from: {}", column.from.name()));
    let path = (!column.path.is_empty()).then(|| format!("path: {}", names::path(&column.path)));
    from.into_iter().chain(path).collect::<Vec<_>>().join(", ")
}

fn write_fields(source: &InferredSource, lines: &mut CommentedLines, warnings: &mut Vec<String>) {
    let is_table = matches!(source.kind, KindRoles::Table { .. });
    if !source.nulls.is_empty() {
        let nulls: Vec<String> = source.nulls.iter().map(|null| scalar(null)).collect();
        lines.add_commented(
            format!("    nulls: [{}]", nulls.join(", ")),
            "read as null; to keep these as text, add `nulls: []` to the field",
        );
    }

    let left_out: Vec<String> = source.left_out.iter().take(10).map(|label| scalar(label)).collect();
    let comment =
        (!left_out.is_empty()).then(|| format!("omitted because they contain lists or bytes: {}", left_out.join(", ")));
    lines.add_commented("    fields:", comment.unwrap_or_default());
    for InferredField { name, column, is_key, is_row_key } in &source.fields {
        let line = format!("      {}: {{ {}, {} }}", scalar(name), place(&column.sampled), column.settings(is_table));
        lines.add_commented(line, column.describe(source.expected_rows(), &source.nulls));

        if column.is_rounded() && (!is_table || column.sampled.encoding.is_some()) {
            warnings.push(format!(
                "`{}` has more than 6 digits after the point, which are rounded; to keep them, raise its scale",
                column.sampled.label()
            ));
        }

        // The remaining warnings do not apply to keys.
        if *is_key || *is_row_key {
            continue;
        }
        if let Some(amount) = column.number_with_symbol() {
            warnings.push(format!("`{}` is text, because {amount:.40?} has a symbol next to the number; to compute with it, export the column as plain numbers", column.sampled.label()));
        } else if let Some(stray) = column.stray_text() {
            warnings.push(format!("`{}` is text, because {stray:.40?} is not a number; correct the value or add it to `nulls`, and change the type", column.sampled.label()));
        }
        if column.of == ColumnType::Text
            && let Some(null) = column.sampled.null_spellings().find(|null| source.nulls.contains(null))
        {
            warnings.push(format!(
                "the text {null} of `{}` is read as null, as in other columns; if it is a value, add `nulls: []` to the field",
                column.sampled.label()
            ));
        }
    }
}

fn write_time(time: &InferredTime, source: &InferredSource, lines: &mut CommentedLines) {
    let TypedColumn { sampled, .. } = &time.column;
    let value = match (time.notation.settings().as_slice(), sampled.from) {
        ([], RecordPart::Payload) => names::path(&sampled.path),
        (settings, _) => format!("{{ {} }}", [&[place(sampled)], settings].concat().join(", ")),
    };
    lines.add_commented(
        format!("    event_timestamp: {value}"),
        time.column.describe(source.expected_rows(), &source.nulls),
    );

    // `disorder` is the furthest that a sampled event lags behind an earlier one. Changes of rows are never late.
    let can_be_late = !source.kind.has_row_key();
    if can_be_late && let Some(limit) = limit_for(time.disorder, Span::seconds(60)) {
        lines.add_commented(
            format!("    allowed_lateness: {limit}"),
            format!("events in the sample are out of order by up to {}", whole_seconds(time.disorder)),
        );
    }
    if let Some((limit, why)) = required_skew(source) {
        lines.add_commented(format!("    max_skew: {limit}"), why);
    }
    if can_be_late && time.has_undated {
        lines.add_commented("    undated: accept", "some records have no timestamp");
    }
}

/// The `max_skew` that the source needs, and the reason; `None` if the default is enough.
pub(crate) fn required_skew(source: &InferredSource) -> Option<(Span, String)> {
    let time = source.kind.time()?;
    let limit = limit_for(time.skew, SKEW_DEFAULT)?;
    Some((
        limit,
        format!("an event's time is {} ahead of its record's timestamp; check the time zone", whole_seconds(time.skew)),
    ))
}

/// A round limit with room for twice what was observed: 5 or 15 minutes, 1 or 6 hours, or whole days. `None` if the
/// default has that room.
fn limit_for(observed: Span, default: Span) -> Option<Span> {
    const DAY: i64 = 86_400;
    let observed_seconds = whole_seconds(observed).0 / Span::seconds(1).0;
    let needed_seconds = 2 * observed_seconds;
    if Span::seconds(needed_seconds) <= default {
        return None;
    }

    let short_limit = [300, 900, 3600, 6 * 3600].into_iter().find(|limit| *limit >= needed_seconds);
    let days_rounded_up = (needed_seconds + DAY - 1) / DAY;
    Some(Span::seconds(short_limit.unwrap_or(days_rounded_up * DAY)))
}

/// Rounds up to whole seconds.
fn whole_seconds(span: Span) -> Span {
    Span::seconds((span.0 + Span::seconds(1).0 - 1) / Span::seconds(1).0)
}

fn write_features(source: &InferredSource, lines: &mut CommentedLines) {
    let keys = source.fields.iter().filter(|field| field.is_key);
    let nullable = keys.filter(|key| key.column.sampled.present(&source.nulls).count() < source.expected_rows());
    let conditions: Vec<String> = nullable.map(|key| format!("!is_null({})", key.name)).collect();
    if !conditions.is_empty() {
        lines.add_commented(
            format!("    where: {}", scalar(&conditions.join(" && "))),
            "skip events without a key, which would otherwise become dead letters",
        );
    }

    let (counted, windows) = if source.kind.has_row_key() { ("rows", WINDOWS_OF_ROWS) } else { ("events", WINDOWS) };
    lines.add("    features:");
    lines.add(format!("      {counted}: {{ count: true, windows: {windows} }}"));
    for InferredField { name, .. } in source.measures() {
        lines.add(format!("      {name}_mean: {{ mean: {}, windows: {windows} }}", scalar(name)));
    }
}
