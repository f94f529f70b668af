//! Encodes replies as Feast's JSON: a flat list of names and, for each, a column of values, statuses and event times.
//!
//! ```text
//! {"metadata": {"feature_names": ["user_id", "spend_5m"]},
//!  "results": [{"values": ["u1"], "statuses": ["PRESENT"], "event_timestamps": [...]},
//!              {"values": [12.5], "statuses": ["PRESENT"], "event_timestamps": [...]}],
//!  "status": true}
//! ```
//!
//! Clients infer types from the JSON, so a count is `42` and whatever may have a fraction shows one: `42.0`. Decimals
//! keep all their digits.

use std::fmt::Write as _;

use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::value::{CompactReading, CompactValue, Value, ValueStatus};

use super::flags::{FeastFlags, FlagDetail};
use super::request::FeastQuery;
use crate::serve::decimal::{WholeDecimal, write_decimal};
use crate::serve::resolved::{AnswerColumns, EncodedWidth, ReplyColumn};
use crate::telemetry::feature_status::{self, FeatureStatusCounters};

/// How Feast writes that there is no event.
const NO_EVENT: &str = "1970-01-01T00:00:00Z";
/// The estimated sizes in JSON. The size of a value includes its status and its time.
pub(super) const WIDTH: EncodedWidth = EncodedWidth { value: 64, vector_number: 12 };
/// The size of the keys and brackets of a column.
const COLUMN_BYTES: usize = 64;

/// Encodes a reply, and counts its statuses. `variable_bytes` is the size of its texts and lists. Also returns
/// the flags that occur.
pub(super) fn encode(
    query: &FeastQuery<'_>,
    answers: AnswerColumns<'_>,
    variable_bytes: usize,
    detail: FlagDetail,
    counters: &FeatureStatusCounters,
) -> (String, FeastFlags) {
    let resolved = &query.names.resolved;
    let fixed_bytes = query.names.encoded.len() + (1 + query.entities.len() + resolved.columns.len()) * COLUMN_BYTES;
    let row_bytes = resolved.size(WIDTH).fixed + query.entities.len() * WIDTH.value;
    let mut text = String::with_capacity(fixed_bytes + query.rows * row_bytes + variable_bytes);

    write_opening(&mut text, query);
    write_key_columns(&mut text, query, detail);
    let mut flags = FeastFlags::default();
    for columns in resolved.columns_by_view() {
        flags.add(write_view_columns(&mut text, columns, answers, detail, counters));
    }
    text.push_str("],\"status\":true}");
    (text, flags)
}

/// Writes everything before the first column, including the names of the join keys and of the features.
fn write_opening(text: &mut String, query: &FeastQuery<'_>) {
    text.push_str("{\"metadata\":{\"feature_names\":");
    list(text, query.entities.iter().map(|(name, _)| *name), quote);
    // Remove the closing bracket of the JSON array, to append the feature names.
    text.pop();
    // The feature names are already encoded, as in `,"a","b"`. An array must not begin with that comma.
    text.push_str(if query.entities.is_empty() {
        query.names.encoded.trim_start_matches(',')
    } else {
        &query.names.encoded
    });
    text.push_str("]},\"results\":[");
}

/// Writes a column for each join key, which repeats the JSON values of the request.
fn write_key_columns(text: &mut String, query: &FeastQuery<'_>, detail: FlagDetail) {
    for (_, values) in &query.entities {
        open_column(text);
        list(text, values.iter(), |text, value| text.push_str(value));
        text.push_str(",\"statuses\":");
        list(text, values.iter(), |text, _| text.push_str("\"PRESENT\""));
        text.push_str(",\"event_timestamps\":");
        list(text, values.iter(), |text, _| quote(text, NO_EVENT));
        write_flags(text, values.iter().map(|_| FeastFlags::default()), detail);
        text.push('}');
    }
}

/// Writes `columns`, which are features of one view, and counts their statuses. Returns the flags that occur.
fn write_view_columns(
    text: &mut String,
    columns: &[ReplyColumn],
    answers: AnswerColumns<'_>,
    detail: FlagDetail,
    counters: &FeatureStatusCounters,
) -> FeastFlags {
    let view = columns[0].view;
    let rows = answers.of_view(view);
    // All features of a row report the time of its newest event.
    let newest: Vec<Option<String>> = rows.iter().map(|row| row.context.newest_event.map(format_timestamp)).collect();

    let mut counts = [0; ValueStatus::ALL.len()];
    let mut all_flags = FeastFlags::default();
    // `place` is the index of the feature among the readings of a row.
    for ReplyColumn { place, .. } in columns {
        let readings = || rows.iter().map(|row| row.readings.at(*place));
        open_column(text);
        list(text, readings(), |text, reading| compact(text, reading.value));

        text.push_str(",\"statuses\":");
        list(text, readings(), |text, reading| {
            counts[reading.status as usize] += 1;
            quote(text, status(&reading));
        });

        text.push_str(",\"event_timestamps\":");
        list(text, rows.iter().zip(&newest), |text, (row, newest)| {
            let is_unseen =
                matches!(row.readings.packed(*place).status(), ValueStatus::NotFound | ValueStatus::OutOfRange);
            let event_time = if is_unseen { None } else { newest.as_deref() };
            quote(text, event_time.unwrap_or(NO_EVENT));
        });

        let flags = rows.iter().map(|row| FeastFlags::of(row, *place));
        flags.clone().for_each(|of_row| all_flags.add(of_row));
        write_flags(text, flags, detail);
        text.push('}');
    }
    feature_status::add(counters, view, counts);
    all_flags
}

fn write_flags(text: &mut String, flags: impl Iterator<Item = FeastFlags>, detail: FlagDetail) {
    if detail == FlagDetail::EachValue {
        text.push_str(",\"flags\":");
        list(text, flags, |text, of_value| list(text, of_value.names(), quote));
    }
}

/// Starts a column, after a comma if another column precedes it.
fn open_column(text: &mut String) {
    if text.ends_with('}') {
        text.push(',');
    }
    text.push_str("{\"values\":");
}

fn list<T>(text: &mut String, items: impl Iterator<Item = T>, mut write: impl FnMut(&mut String, T)) {
    text.push('[');
    for (at, item) in items.enumerate() {
        if at > 0 {
            text.push(',');
        }
        write(text, item);
    }
    text.push(']');
}

/// Quotes a name, a status or a time. Nothing is escaped, because the definitions allow no character that would need
/// it.
fn quote(text: &mut String, word: &str) {
    text.push('"');
    text.push_str(word);
    text.push('"');
}

/// Writes the same text as [`value`], but avoids the overhead of `fmt` for the most frequent kinds.
#[inline]
fn compact(text: &mut String, compact_value: CompactValue<'_>) {
    let mut buffer = itoa::Buffer::new();
    match compact_value {
        CompactValue::Int(int) => text.push_str(buffer.format(int)),
        CompactValue::Decimal { unscaled, scale } => {
            write_decimal(unscaled, scale.into(), WholeDecimal::WithPoint, |piece| text.push_str(piece));
        }
        CompactValue::Large(large) => value(text, large),
        other => value(text, &other.to_value()),
    }
}

fn value(text: &mut String, value: &Value) {
    match value {
        Value::Null => text.push_str("null"),
        _ if is_empty(value) => text.push_str("null"),
        // Beyond 64 bits, Feast only has doubles.
        Value::Int(int) if i64::try_from(*int).is_err() => number(text, *int as f64),
        Value::Float(float) => number(text, *float),
        Value::Timestamp(at) => quote(text, &format_timestamp(*at)),
        Value::List(values) => list(text, values.iter(), self::value),
        Value::Bool(_)
        | Value::Int(_)
        | Value::Decimal { .. }
        | Value::Text(_)
        | Value::Counts(_)
        | Value::Vector(_) => write_displayed(text, value),
    }
}

/// Writes a value whose `Display` form is JSON. A decimal without a fraction gets `.0`.
fn write_displayed(text: &mut String, value: &Value) {
    let from = text.len();
    // Writing to a string cannot fail.
    let _ = write!(text, "{value}");
    if matches!(value, Value::Decimal { .. }) && !text[from..].contains('.') {
        text.push_str(".0");
    }
}

/// Whether a value is an empty collection, which is sent as null. Feast's client cannot infer the type of `[]` or `{}`,
/// and would refuse the whole reply.
fn is_empty(value: &Value) -> bool {
    match value {
        Value::List(values) => values.is_empty(),
        Value::Counts(counts) => counts.values.is_empty() && counts.other == 0,
        _ => false,
    }
}

/// The shortest digits that read back as the same double, with a fraction or an exponent.
fn number(text: &mut String, float: f64) {
    if float.is_finite() {
        let _ = write!(text, "{float:?}");
    } else {
        text.push_str("null");
    }
}

/// Maps the seven statuses to Feast's four.
fn status(reading: &CompactReading<'_>) -> &'static str {
    match reading.status {
        ValueStatus::Present | ValueStatus::Defaulted if matches!(reading.value, CompactValue::Large(large) if is_empty(large)) => {
            "NULL_VALUE"
        }
        ValueStatus::Present | ValueStatus::Defaulted => "PRESENT",
        // An overflowed aggregate that still has a value counts as present.
        ValueStatus::Overflow if reading.value == CompactValue::Null => "NULL_VALUE",
        ValueStatus::Overflow => "PRESENT",
        ValueStatus::NullValue | ValueStatus::OutOfRange => "NULL_VALUE",
        ValueStatus::NotFound => "NOT_FOUND",
        ValueStatus::OutsideMaxAge => "OUTSIDE_MAX_AGE",
    }
}

/// RFC 3339 with 0, 3 or 6 fractional digits: the forms that Feast writes and every Python version parses.
pub(super) fn format_timestamp(at: Timestamp) -> String {
    let mut text = String::with_capacity(32);
    let _ = write!(text, "{at}");
    let Some((_, digits)) = text.strip_suffix('Z').and_then(|text| text.split_once('.')) else { return text };
    // Pad the fraction before the final `Z`: `.5Z` becomes `.500Z`.
    let zeros = &"00"[..digits.len().next_multiple_of(3) - digits.len()];
    text.insert_str(text.len() - 1, zeros);
    text
}

#[cfg(test)]
mod tests;
