//! The sampled values from which definitions are inferred, stored by column. Nested objects are flattened.

use std::collections::BTreeMap;

use featuregrid_actors::decode::DecodedField;
use featuregrid_files::input::cell::TableCell;
use featuregrid_files::input::members;
use featuregrid_protocol::limits::{FIELDS_MAX, PATH_STEPS_MAX};
use featuregrid_protocol::plan::{FieldEncoding, RecordPart, TimeUnit};
use featuregrid_protocol::time::Timestamp;
use serde_json::value::RawValue;

#[derive(Clone, Debug, Default)]
pub(crate) struct SampledColumn {
    pub(crate) from: RecordPart,
    pub(crate) path: Vec<String>,
    /// The values by row. The vector ends at the last row that has a value.
    pub(crate) values: Vec<DecodedField<'static>>,
    /// The type that a Kafka Connect schema declares for the column.
    pub(crate) connect_type: Option<ConnectType>,
    /// The encoding from which `values` were decoded.
    pub(crate) encoding: Option<FieldEncoding>,
    /// Whether a time that is a number holds the wall-clock time of a database, as if that were UTC.
    pub(crate) has_wall_clock_numbers: bool,
}

/// The logical types of Kafka Connect that cannot be inferred from the values alone.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ConnectType {
    Decimal { scale: u8 },
    Timestamp { unit: TimeUnit },
}

#[derive(Debug)]
pub(crate) struct EventSample {
    /// The columns in order of first appearance.
    pub(crate) columns: Vec<SampledColumn>,
    /// The index in `columns`, by the name of the record part and the path. Valid only while rows are added.
    by_path: BTreeMap<(&'static str, Vec<String>), usize>,
    /// The partition of each row. Pushing an entry starts a new row.
    pub(crate) partitions: Vec<u32>,
    /// Whether the rows are in arrival order, so that some may be late.
    pub(crate) is_log: bool,
    /// Whether the rows were decoded from the payloads of log records, rather than read as the plain rows of a file.
    pub(crate) has_records: bool,
    /// The number of tombstones, which have no row in the sample.
    pub(crate) tombstones: usize,
    /// The `format` of the source.
    pub(crate) format: String,
    pub(crate) warnings: Vec<String>,
    /// Questions for the user about ambiguous numbers or dates. If there are any, the values were read in an assumed
    /// notation.
    pub(crate) questions: Vec<String>,
}

impl Default for EventSample {
    fn default() -> Self {
        Self {
            columns: Vec::new(),
            by_path: BTreeMap::new(),
            partitions: Vec::new(),
            is_log: false,
            has_records: false,
            tombstones: 0,
            format: "json".to_owned(),
            warnings: Vec::new(),
            questions: Vec::new(),
        }
    }
}

impl EventSample {
    pub(crate) fn rows(&self) -> usize {
        self.partitions.len()
    }

    pub(crate) fn find(&self, from: RecordPart, path: &[impl AsRef<str>]) -> Option<&SampledColumn> {
        self.columns.iter().find(|column| column.path.len() == path.len() && column.is_within(from, path))
    }

    /// Whether there is a column at `path`, or nested below it.
    pub(crate) fn has(&self, from: RecordPart, path: &[impl AsRef<str>]) -> bool {
        self.columns.iter().any(|column| column.is_within(from, path))
    }

    /// Finds or adds a column. Returns `None` for a new column if the limit of fields is reached.
    pub(crate) fn column(&mut self, from: RecordPart, path: &[String]) -> Option<&mut SampledColumn> {
        let next = self.columns.len();
        let place = (from.name(), path.to_vec());
        if !self.by_path.contains_key(&place) && next < FIELDS_MAX {
            self.by_path.insert(place.clone(), next);
            self.columns.push(SampledColumn { from, path: path.to_vec(), ..SampledColumn::default() });
        }
        self.columns.get_mut(*self.by_path.get(&place)?)
    }

    /// Sets a value of the last row.
    pub(crate) fn put(&mut self, from: RecordPart, path: &[String], value: DecodedField<'_>) {
        let row = self.rows() - 1;
        if value != DecodedField::Missing
            && let Some(column) = self.column(from, path)
        {
            column.values.resize(row, DecodedField::Missing);
            column.values.push(value.into_owned());
        }
    }

    /// Like [`Self::put`], but flattens an object: `{"a": 1}` at the path `x` sets the column `x.a`, and no column `x`.
    pub(crate) fn put_cell(&mut self, from: RecordPart, path: &[String], cell: TableCell<'_>) {
        let value = match cell {
            TableCell::Nested(json) => match members_in_order(&json).filter(|_| path.len() < PATH_STEPS_MAX) {
                Some(members) => {
                    for (name, member) in members {
                        self.put_cell(from, &[path, &[name]].concat(), TableCell::of_json(member.get()));
                    }
                    return;
                }
                // A list, or an object that is nested too deeply.
                None => DecodedField::COMPOSITE,
            },
            TableCell::Null => DecodedField::Null,
            TableCell::Bool(truth) => DecodedField::Bool(truth),
            TableCell::Int(int) => DecodedField::Int(int),
            TableCell::Float(float) => DecodedField::Float(float),
            TableCell::Number(digits) => DecodedField::Number(digits),
            TableCell::Text(text) => DecodedField::Text(text),
            TableCell::Bytes(bytes) => DecodedField::Bytes(bytes),
            TableCell::Time(time) | TableCell::Date(time) => time_value(time),
        };
        self.put(from, path, value);
    }
}

pub(crate) fn time_value(Timestamp(count): Timestamp) -> DecodedField<'static> {
    DecodedField::Time { count, unit: TimeUnit::Micros }
}

/// The members of a JSON object in their written order; `None` if `json` is not an object.
pub(crate) fn members_in_order(json: &str) -> Option<Vec<(String, &RawValue)>> {
    let mut members: Vec<_> = members(json).ok()?.into_iter().collect();
    // The values are slices of `json`, so their addresses give the original order.
    members.sort_by_key(|(_, value)| value.get().as_ptr());
    Some(members)
}

impl SampledColumn {
    fn is_within(&self, from: RecordPart, path: &[impl AsRef<str>]) -> bool {
        self.from == from && self.path.iter().take(path.len()).eq(path.iter().map(AsRef::as_ref))
    }

    /// The column's name in flags and messages.
    pub(crate) fn label(&self) -> String {
        let part = match self.from {
            RecordPart::Key => &["record", "key"][..],
            RecordPart::Record => &["record"],
            _ => &[],
        };
        part.iter().copied().chain(self.path.iter().map(String::as_str)).collect::<Vec<_>>().join(".")
    }
}
