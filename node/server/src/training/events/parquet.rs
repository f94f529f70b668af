//! Reads events from Parquet: records with a payload, or events with a column for each field.

use std::borrow::Cow;
use std::fmt::Write as _;
use std::path::Path;

use anyhow::{Context, bail};
use arrow_array::{Array as _, BooleanArray, Int64Array, StringArray};
use arrow_schema::Schema;
use featuregrid_actors::decode::{DecodedField, ParsedRecord, RawRecord};
use featuregrid_protocol::ids::{Offset, PartitionId, SourceId};
use featuregrid_protocol::time::Timestamp;
use parquet::file::reader::ChunkReader;

use super::{File, Sink};
use crate::training::columnar::{self, BatchColumn};

const EVENT_TIMESTAMP: &str = "event_timestamp";
const EVENT_ID: &str = "event_id";
const PAYLOAD: &str = "payload";
/// The metadata columns of a record.
const METADATA_COLUMNS: [&str; 6] = ["source", "partition", "offset", "log_timestamp", "applied_at", "admit"];

pub(super) fn read(file: &File<'_>, sink: &mut Sink<'_>) -> anyhow::Result<()> {
    rows(file, columnar::open(file.path)?, sink)
}

/// Reads the rows of `content`, from disk or memory.
pub(super) fn rows(file: &File<'_>, content: impl ChunkReader + 'static, sink: &mut Sink<'_>) -> anyhow::Result<()> {
    let path = file.path;
    let Some(source) = sink.plan.source(file.source) else { return Ok(()) };
    let mut names: Vec<&str> = source.fields.iter().map(|field| field.name.as_str()).collect();
    // The slot of the event time, which is taken directly from its column.
    let timestamp = names.len();
    names.push(EVENT_TIMESTAMP);
    names.extend(source.event_id.as_ref().map(|_| EVENT_ID));
    // With a payload, the field columns are redundant.
    let is_used = |name: &str, all: &Schema| {
        name == PAYLOAD || METADATA_COLUMNS.contains(&name) || names.contains(&name) && all.index_of(PAYLOAD).is_err()
    };
    let mut texts = vec![Texts::default(); names.len()];
    let mut row_of_file = 0;
    for batch in columnar::batches(path, content, is_used)? {
        let batch = batch.with_context(|| path.display().to_string())?;
        let arrays = columnar::arrays(path, &batch)?;
        let find = |name: &str| arrays.iter().find(|(own, _)| own == name).map(|(_, array)| array);
        let payload = find(PAYLOAD);
        // A declared field takes precedence over a metadata column of the same name.
        let metadata =
            MetadataColumns::of(path, &|name| find(name).filter(|_| payload.is_some() || !names.contains(&name)))?;
        let columns: Vec<Option<&BatchColumn>> = names.iter().map(|name| find(name)).collect();
        if payload.is_none()
            && let Some(missing) = names.iter().find(|name| find(name).is_none())
        {
            bail!("{}: column `{PAYLOAD}` is missing, and so is `{missing}`, a field of the source", path.display());
        }
        for (at, (column, texts)) in columns.iter().zip(&mut texts).enumerate() {
            texts.print(column.filter(|_| at != timestamp), batch.num_rows());
        }
        let mut fields: Vec<DecodedField<'_>> = Vec::with_capacity(names.len());
        for row in 0..batch.num_rows() {
            let place = || file.place(row_of_file + row);
            let source = metadata.source(sink, file.source, row).with_context(place)?;
            let (partition, offset) = metadata.position(sink, source, row).with_context(place)?;
            let log_timestamp =
                metadata.log_timestamp.filter(|array| !array.is_null(row)).map(|array| array.value(row));
            let applied_at = metadata.applied_at.filter(|array| !array.is_null(row));
            let applied_at = applied_at.map(|array| Timestamp(array.value(row)));
            let admit = metadata.admit.is_some_and(|admit| !admit.is_null(row) && admit.value(row))
                || log_timestamp.is_none() && sink.admits_undated(source);
            let log_timestamp = log_timestamp.map_or(Timestamp::MAX, Timestamp);
            let taken = match payload {
                Some(payload) => {
                    let payload = bytes(payload, row).with_context(place)?;
                    let record = RawRecord { offset, log_timestamp, admit, payload, ..RawRecord::default() };
                    sink.history.record(partition, &record, applied_at)
                }
                None if source != file.source => {
                    bail!("{}: the source of these columns is missing; write --events SOURCE=FILE", place())
                }
                None => {
                    fields.clear();
                    fields.extend(columns.iter().zip(&texts).map(|(column, texts)| field(*column, row, texts)));
                    let event_time = columns[timestamp].and_then(|array| event_time(array, row));
                    let fields = ParsedRecord { offset, log_timestamp, admit, event_time, fields: &fields };
                    sink.history.event(partition, &fields, applied_at)
                }
            };
            taken.with_context(place)?;
        }
        row_of_file += batch.num_rows();
    }
    Ok(())
}

/// The metadata columns that the file has.
struct MetadataColumns<'a> {
    source: Option<&'a StringArray>,
    partition: Option<&'a Int64Array>,
    offset: Option<&'a Int64Array>,
    log_timestamp: Option<&'a Int64Array>,
    applied_at: Option<&'a Int64Array>,
    admit: Option<&'a BooleanArray>,
}

impl<'a> MetadataColumns<'a> {
    fn of(path: &Path, find: &impl Fn(&str) -> Option<&'a BatchColumn>) -> anyhow::Result<Self> {
        let wrong = |name: &str, want: &str| format!("{}, column `{name}`: it must be {want}", path.display());
        let int = |name: &str| match find(name) {
            None => Ok(None),
            Some(BatchColumn::Int(array)) => Ok(Some(array)),
            Some(_) => bail!(wrong(name, "a whole number")),
        };
        let timestamp_column = |name: &str| match find(name) {
            None => Ok(None),
            Some(BatchColumn::Timestamp(array)) => Ok(Some(array)),
            Some(_) => bail!(wrong(name, "a timestamp")),
        };
        Ok(Self {
            source: match find("source") {
                None => None,
                Some(BatchColumn::Text(array)) => Some(array),
                Some(_) => bail!(wrong("source", "text")),
            },
            partition: int("partition")?,
            offset: int("offset")?,
            log_timestamp: timestamp_column("log_timestamp")?,
            applied_at: timestamp_column("applied_at")?,
            admit: match find("admit") {
                None => None,
                Some(BatchColumn::Bool(array)) => Some(array),
                Some(_) => bail!(wrong("admit", "true or false")),
            },
        })
    }

    fn source(&self, sink: &Sink<'_>, own: SourceId, row: usize) -> anyhow::Result<SourceId> {
        let name = self.source.filter(|names| !names.is_null(row));
        name.map_or(Ok(own), |names| sink.source(names.value(row)))
    }

    fn position(&self, sink: &Sink<'_>, source: SourceId, row: usize) -> anyhow::Result<(PartitionId, Offset)> {
        let int = |array: Option<&Int64Array>| array.filter(|array| !array.is_null(row)).map(|array| array.value(row));
        let number = int(self.partition).unwrap_or_default();
        let number =
            u32::try_from(number).with_context(|| format!("column `partition`: there is no partition {number}"))?;
        let offset = int(self.offset)
            .map(|offset| Offset::try_from(offset).with_context(|| format!("column `offset`: {offset}")));
        sink.position(source, number, offset.transpose()?)
    }
}

fn bytes(payload: &BatchColumn, row: usize) -> anyhow::Result<Option<&[u8]>> {
    Ok(match payload {
        _ if payload.is_null(row) => None,
        BatchColumn::Text(array) => Some(array.value(row).as_bytes()),
        BatchColumn::Bytes(array) => Some(array.value(row)),
        _ => bail!("column `{PAYLOAD}`: it must be text or bytes"),
    })
}

/// The values of a non-text column of a batch, formatted as in a payload.
#[derive(Clone, Debug, Default)]
struct Texts {
    text: String,
    ends: Vec<usize>,
}

impl Texts {
    fn print(&mut self, array: Option<&BatchColumn>, rows: usize) {
        self.text.clear();
        self.ends.clear();
        let is_printed = |array: &&BatchColumn| {
            !matches!(array, BatchColumn::Text(_) | BatchColumn::Bytes(_) | BatchColumn::Bool(_))
        };
        let Some(array) = array.filter(is_printed) else { return };
        for row in 0..rows {
            if !array.is_null(row) {
                print(array, row, &mut self.text);
            }
            self.ends.push(self.text.len());
        }
    }

    /// The text of a row; empty if it has none.
    fn of(&self, row: usize) -> &str {
        let Some(end) = self.ends.get(row) else { return "" };
        let from = row.checked_sub(1).map_or(0, |before| self.ends[before]);
        &self.text[from..*end]
    }
}

/// Writes a number as it would be written in a payload.
fn print(array: &BatchColumn, row: usize, out: &mut String) {
    // Writing to a string does not fail.
    let _ = match array {
        BatchColumn::Int(array) => {
            decimal(array.value(row).into(), 0, out);
            Ok(())
        }
        BatchColumn::Float(array) => write!(out, "{:?}", array.value(row)),
        BatchColumn::Decimal(array, scale) => {
            decimal(array.value(row), *scale, out);
            Ok(())
        }
        BatchColumn::Timestamp(array) => write!(out, "{}", Timestamp(array.value(row))),
        BatchColumn::Text(_) | BatchColumn::Bytes(_) | BatchColumn::Bool(_) => Ok(()),
    };
}

/// Formats a decimal by hand, for speed: this runs for every event.
fn decimal(unscaled: i128, scale: u8, out: &mut String) {
    if unscaled < 0 {
        out.push('-');
    }
    let mut digits = [b'0'; 40];
    let mut at = digits.len();
    let mut rest = unscaled.unsigned_abs();
    // 64-bit division is several times cheaper, and almost every number fits.
    while rest > u128::from(u64::MAX) {
        at -= 1;
        digits[at] += (rest % 10) as u8;
        rest /= 10;
    }
    let mut rest = rest as u64;
    while rest > 0 {
        at -= 1;
        digits[at] += (rest % 10) as u8;
        rest /= 10;
    }
    let point = digits.len() - usize::from(scale);
    let at = at.min(point - 1);
    out.extend(digits[at..point].iter().map(|digit| char::from(*digit)));
    if scale > 0 {
        out.push('.');
        out.extend(digits[point..].iter().map(|digit| char::from(*digit)));
    }
}

/// Converts a cell to the field that the decoder would produce from a payload.
fn field<'a>(array: Option<&'a BatchColumn>, row: usize, texts: &'a Texts) -> DecodedField<'a> {
    let text = texts.of(row);
    match array {
        None => DecodedField::Missing,
        Some(array) if array.is_null(row) => DecodedField::Null,
        Some(BatchColumn::Text(array)) => DecodedField::Text(Cow::Borrowed(array.value(row))),
        Some(BatchColumn::Bool(array)) => DecodedField::Bool(array.value(row)),
        // NaN, infinities and timestamps are not JSON numbers, so a payload has them as text too.
        Some(BatchColumn::Float(array)) if !array.value(row).is_finite() => DecodedField::Text(Cow::Borrowed(text)),
        Some(BatchColumn::Timestamp(_)) => DecodedField::Text(Cow::Borrowed(text)),
        Some(BatchColumn::Int(_) | BatchColumn::Float(_) | BatchColumn::Decimal(..)) => {
            DecodedField::Number(text.into())
        }
        Some(BatchColumn::Bytes(_)) => DecodedField::COMPOSITE,
    }
}

/// RFC 3339 text, whole milliseconds, or a timestamp.
fn event_time(array: &BatchColumn, row: usize) -> Option<Timestamp> {
    match array {
        _ if array.is_null(row) => None,
        BatchColumn::Timestamp(array) => Some(Timestamp(array.value(row))),
        BatchColumn::Int(array) => Timestamp::from_millis(array.value(row)),
        BatchColumn::Text(array) => Timestamp::parse(array.value(row)).ok(),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::decimal;

    #[test]
    fn decimals_are_written_digit_by_digit() {
        let cases = [
            (0, 2, "0.00"),
            (5, 2, "0.05"),
            (-5, 0, "-5"),
            (-12_345, 3, "-12.345"),
            (i128::from(u64::MAX) * 10, 1, "18446744073709551615.0"),
            (10i128.pow(38) - 1, 38, "0.99999999999999999999999999999999999999"),
        ];
        for (unscaled, scale, want) in cases {
            let mut got = String::new();
            decimal(unscaled, scale, &mut got);
            assert_eq!(got, want);
        }
    }
}
