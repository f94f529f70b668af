//! Drafts a test case from a few records of the sample. The records contain only the values that the features need.

use featuregrid_actors::decode::DecodedField;
use featuregrid_files::input::cell::is_number;
use featuregrid_protocol::plan::RecordPart;
use featuregrid_protocol::time::{Span, Timestamp};

use crate::column::{ColumnType, TypedColumn, text};
use crate::names::scalar;
use crate::roles::{InferredField, InferredSource};
use crate::sample::time_value;

const EVENTS_MAX: usize = 3;
/// The number of alternative drafts, each starting at another record, because a record may turn out to be unusable.
const DRAFTS_MAX: usize = 10;
/// The rows of a table without timestamps are in force at any time.
const TABLE_READ_TIME: &str = "2026-01-01T00:00:00Z";

/// A row of the sample that has its keys and its time.
struct CompleteRow {
    number: usize,
    /// The join keys as a YAML map.
    keys: String,
    /// The event time; `None` if the source is a table.
    time: Option<Timestamp>,
}

/// A value in YAML, and its place in a map.
struct NestedValue<'a> {
    path: Vec<&'a str>,
    text: String,
}

/// Alternative YAML case files with blank expectations. Each has a few records of one entity, and a read after them.
pub(crate) fn drafts(source: &InferredSource, name: &str, view: &str) -> Vec<String> {
    let complete: Vec<_> = (0..source.rows).filter_map(|number| complete_row(source, number)).collect();
    // A draft takes the row `complete[first]`, and the next rows of the same entity.
    let draft = |first: usize| {
        let CompleteRow { keys, time, .. } = &complete[first];
        let section = if source.kind.has_changes() { "rows" } else { "events" };
        // A table has no event times, and needs only one row for a key.
        let count = if time.is_some() { EVENTS_MAX } else { 1 };
        let mut rows: Vec<_> = complete[first..].iter().filter(|row| row.keys == *keys).take(count).collect();
        rows.sort_by_key(|row| row.time);

        let next_whole_second = |time: Timestamp| (time.floor(Span::seconds(1)) + Span::seconds(1)).to_string();
        let as_of = rows.last().and_then(|row| row.time).map_or_else(|| TABLE_READ_TIME.to_owned(), next_whole_second);
        let records: Vec<_> = rows.iter().map(|row| format!("        - {}", record(source, row.number))).collect();
        format!(
            "# These records come from the sample. To refresh the expected values, run `featuregrid test --update`.
cases:
  first {section}:
    {section}:
      {name}:
{records}
    reads:
      - as_of: {as_of}
        keys: {keys}
        expect:
          {view}:
",
            name = scalar(name),
            records = records.join("\n"),
            view = scalar(view),
        )
    };
    (0..complete.len().min(DRAFTS_MAX)).map(draft).collect()
}

fn key_fields(source: &InferredSource) -> impl Iterator<Item = &InferredField> {
    source.fields.iter().filter(|field| field.is_key)
}

fn complete_row(source: &InferredSource, number: usize) -> Option<CompleteRow> {
    let time = match source.kind.time() {
        Some(time) => Some(time.notation.read(time.column.sampled.values.get(number)?)?),
        None => None,
    };
    let mut keys = Vec::new();
    for key in key_fields(source) {
        let cell = value(source, &key.column, number)?;
        keys.push(NestedValue { path: vec![&key.name], text: cell.text });
    }
    Some(CompleteRow { number, time, keys: nest(&keys, 0) })
}

/// One row of the sample as a YAML map.
fn record(source: &InferredSource, row: usize) -> String {
    // An event needs its keys, the fields that are averaged (`measures`) and its time. A table row has all fields.
    let columns: Vec<_> = match source.kind.time() {
        Some(time) => {
            let keys = source.fields.iter().filter(|field| field.is_key || field.is_row_key);
            keys.chain(source.measures()).map(|field| &field.column).chain([&time.column]).collect()
        }
        None => source.fields.iter().map(|field| &field.column).collect(),
    };

    // A change is written as an insert.
    let creation = source
        .kind
        .op()
        .map(|op| NestedValue { path: op.path.iter().map(String::as_str).collect(), text: scalar(op.upserts[0]) });
    let mut values: Vec<_> =
        columns.into_iter().filter_map(|column| value(source, column, row)).chain(creation).collect();
    values.sort_by(|one, other| one.path.cmp(&other.path));
    nest(&values, 0)
}

/// The YAML for one cell of the sample; `None` if the cell is null.
fn value<'c>(source: &InferredSource, column: &'c TypedColumn, row: usize) -> Option<NestedValue<'c>> {
    let value = column.sampled.values.get(row)?;
    // A typed time is written as text, to which `local` does not apply.
    let absolute = match (value, &column.of) {
        (DecodedField::Time { .. }, ColumnType::Time(notation)) => notation.read(value).map(time_value),
        _ => None,
    };
    let value = absolute.as_ref().unwrap_or(value);
    let written = text(value).filter(|text| !text.is_empty() && !source.nulls.contains(&&**text))?;
    // Booleans and numbers are written without quotes.
    let is_plain = match value {
        DecodedField::Bool(_) => true,
        DecodedField::Text(_) if column.of == ColumnType::Text => false,
        _ => is_number(&written),
    };

    // In a case file, `$key` and `$timestamp` set the record's key and log timestamp.
    let steps = column.sampled.path.iter().map(String::as_str);
    let path = match column.sampled.from {
        RecordPart::Key => ["$key"].into_iter().chain(steps).collect(),
        RecordPart::Record => vec!["$timestamp"],
        _ => steps.collect(),
    };
    Some(NestedValue { path, text: if is_plain { written.into_owned() } else { scalar(&written) } })
}

/// Writes nested YAML maps for values whose paths share their first `depth` names. Values of the same map must be
/// adjacent.
fn nest(values: &[NestedValue<'_>], depth: usize) -> String {
    if let Some(leaf) = values.iter().find(|value| value.path.len() == depth) {
        return leaf.text.clone();
    }
    let groups = values.chunk_by(|one, next| one.path[depth] == next.path[depth]);
    let members = groups.map(|group| format!("{}: {}", scalar(group[0].path[depth]), nest(group, depth + 1)));
    format!("{{ {} }}", members.collect::<Vec<_>>().join(", "))
}
