//! Works out what each column of a CSV or Parquet event file means. The rows are either log records with a payload
//! column, or events with one column for each field of the source.
//!
//! A folder named `name=value` in the file's path adds a *constant* column. A source that *explodes* a list makes one
//! event from each of its items.

use std::collections::BTreeMap;

use anyhow::{Context, anyhow};
use arrow_schema::DataType;
use featuregrid_actors::training::EventOrder;
use featuregrid_base::error::ClassifiedError;
use featuregrid_protocol::plan::{PathStep, RecordPart};

use super::EventFile;
use super::column_warnings::header_warnings;
use super::columns::{FieldColumn, FieldUse, respell_nested};
use super::feed::EventFeed;
use super::log_record::LogColumn;
use super::nested::ListColumn;
use crate::input::{ArrivalTimes, ColumnKind, ListShape, ReadPlace, TimeUse, names};

pub(super) struct TableLayout<'p> {
    pub(super) file: EventFile<'p>,
    pub(super) order: EventOrder,
    /// Whether columns that no field needs are read too, as for an import.
    pub(super) reads_all_columns: bool,
    /// The file's own columns, and then those from folder names.
    pub(super) names: Vec<String>,
    /// The types of the Parquet columns. All further columns are untyped text.
    pub(super) types: Vec<DataType>,
    /// The values of the columns that come from folder names.
    pub(super) constants: Vec<Option<String>>,
    /// The column of each field that the decoder needs; empty if the rows have payloads.
    pub(super) fields: Vec<FieldColumn<'p>>,
    /// The columns of the key fields of earlier definitions; see [`FieldColumn::former`].
    pub(super) former: Vec<Option<FieldColumn<'p>>>,
    /// The parts of a log record that are read, each with its column index.
    pub(super) log: Vec<(LogColumn, usize)>,
    /// The column with the list that the source explodes into events, if any.
    pub(super) list: Option<ListColumn<'p>>,
    /// The event history has a line for each row of an exploded record. This column numbers them.
    pub(super) row_number: Option<usize>,
    /// The column with the arrivals that an import stores.
    pub(super) arrival: Option<usize>,
}

impl<'p> TableLayout<'p> {
    pub(super) fn new(
        file: EventFile<'p>,
        mut names: Vec<String>,
        types: Vec<DataType>,
        feed: &mut EventFeed<'_, 'p>,
    ) -> anyhow::Result<Self> {
        respell_nested(file.source, &mut names, &types);

        let mut constants = Vec::new();
        for (name, value) in &file.input.constants {
            if !names.iter().any(|existing| names::are_alike(existing, name)) {
                names.push(name.clone());
                constants.push(value.clone());
            }
        }
        let source = file.source;
        // A table source without `timestamp` needs no time column, so a null one stands in for it.
        if !source.has_own_times() && names::find(names.iter(), "event_timestamp").is_none() {
            names.push("event_timestamp".to_owned());
            constants.push(None);
        }

        let mut layout = Self {
            file,
            order: EventOrder::Arrival,
            reads_all_columns: feed.reads_all_columns,
            names,
            types,
            constants,
            fields: Vec::new(),
            former: Vec::new(),
            log: Vec::new(),
            list: None,
            row_number: None,
            arrival: None,
        };
        layout.find_fields(feed)?;

        // Without offsets, the rows need not be in order of arrival, so the feed may order them by event time.
        let is_unordered = layout.find(LogColumn::Offset).is_none();
        layout.order = feed.begin_file(is_unordered)?;
        layout.find_log_columns(feed)?;
        layout.find_arrival(feed)?;
        Ok(layout)
    }

    /// Decides whether the rows are events or log records, and for events finds the column of each field.
    fn find_fields(&mut self, feed: &mut EventFeed<'_, 'p>) -> anyhow::Result<()> {
        let source = self.file.source;
        let path = self.file.path();

        // A payload with an offset means log records. Otherwise field columns are preferred, if all are present.
        let has_payload = LogColumn::PAYLOADS.iter().any(|column| self.find(*column).is_some());
        let must_be_log_records = has_payload && self.find(LogColumn::Offset).is_some();
        if !must_be_log_records {
            match FieldColumn::all(feed.plan, self.file.id, source, &self.names) {
                Ok(fields) => self.fields = fields,
                // A field has no column, so fall back to the payload.
                Err(_) if has_payload => {}
                Err(missing) => return Err(missing.context(path.display().to_string())),
            }
        }

        let has_log_records = self.fields.is_empty();
        if has_log_records {
            self.row_number =
                self.names.iter().zip(&self.types).position(|(name, kind)| name == "row" && *kind == DataType::Int32);
            return Ok(());
        }

        for warning in header_warnings(self) {
            feed.warn(path, warning)?;
        }

        // Only erasures need former key fields. A reader of all columns sends the rows to the cluster, which applies
        // the erasures.
        if !feed.reads_all_columns {
            self.former = FieldColumn::former(feed.plan, self.file.id, source, &self.names);
        }
        self.list = ListColumn::find(source, &self.names, &self.fields).with_context(|| path.display().to_string())?;

        // The events of an exploded record may share its id. Written as separate rows, they would be deduplicated.
        let has_one_event_per_row = self.list.is_none();
        if source.rows_share_ids() && !feed.reads_all_columns && has_one_event_per_row {
            feed.warn(path, "each row is a record, so rows with the same `event_id` and key are duplicates".into())?;
        }
        Ok(())
    }

    /// Selects the columns with record metadata, and warns about missing ones that fields depend on.
    fn find_log_columns(&mut self, feed: &mut EventFeed<'_, 'p>) -> anyhow::Result<()> {
        let source = self.file.source;
        let order = self.order;
        let has_log_records = self.fields.is_empty();
        let has_field_from = |part| has_log_records && source.slots().any(|field| field.from == part);

        for column in LogColumn::ALL.into_iter().filter(|column| column.applies_to(order)) {
            let is_read = match column {
                LogColumn::Payload
                | LogColumn::PayloadBytes
                | LogColumn::PayloadBase64
                | LogColumn::Key
                | LogColumn::Headers => has_log_records,
                // In a file of events that are ordered by time, names such as `source` and `partition` have other
                // meanings.
                _ => has_log_records || order == EventOrder::Arrival,
            };
            let is_needed = match column {
                LogColumn::Key => has_field_from(RecordPart::Key),
                LogColumn::Headers => has_field_from(RecordPart::Headers),
                _ => false,
            };
            match self.find(column) {
                Some(index) if is_read => self.log.push((column, index)),
                None if is_needed => {
                    feed.warn(
                        self.file.path(),
                        format!("column `{}` is missing, so fields from it are null", column.name()),
                    )?;
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn find_arrival(&mut self, feed: &mut EventFeed<'_, 'p>) -> anyhow::Result<()> {
        let path = self.file.path();
        match &feed.notation.arrivals {
            ArrivalTimes::Column(name) => {
                let missing = || {
                    anyhow!(ClassifiedError::invalid(format!(
                        "{}: column `{name}` of --arrival-column is missing; the columns are {}",
                        path.display(),
                        names::listed(self.names.iter())
                    )))
                };
                self.arrival = Some(names::find(self.names.iter(), name).ok_or_else(missing)?);
            }
            ArrivalTimes::Ignored if self.find(LogColumn::AppliedAt).is_some() => {
                feed.warn(path, ArrivalTimes::IGNORED_WARNING.to_owned())?;
            }
            ArrivalTimes::Ignored | ArrivalTimes::NotImported => {}
        }
        Ok(())
    }

    /// The index of a column of the log. A declared field takes precedence.
    fn find(&self, column: LogColumn) -> Option<usize> {
        let has = |name: &str| self.names.iter().any(|existing| existing == name);
        // A history file has columns for fields too. If a field is named `key`, the record's key is in `_key`, so such
        // columns are told apart by their type.
        let is_history = !self.types.is_empty() && ["payload", "applied_at", "event_timestamp"].into_iter().all(has);
        let is_binary =
            column == LogColumn::PayloadBytes || (is_history && matches!(column, LogColumn::Key | LogColumn::Headers));
        let index = if is_binary {
            self.names.iter().zip(&self.types).position(|(name, kind)| {
                name.trim_start_matches('_') == column.name() && matches!(kind, DataType::Binary | DataType::List(_))
            })
        } else {
            names::find(self.names.iter(), column.name())
        };
        index.filter(|index| self.fields.iter().all(|field| field.column != *index))
    }

    /// The columns that hold only numbers or only times.
    pub(super) fn notations(&self) -> impl Iterator<Item = (usize, ColumnKind)> {
        // The event time follows the declared fields.
        let event_time_slot = self.file.source.fields.len();
        let mut kinds: BTreeMap<usize, Option<ColumnKind>> = BTreeMap::new();
        for (slot, field) in self.fields.iter().enumerate() {
            let notation = field.notation(slot == event_time_slot);
            // Several fields may read one column. If any of them needs the text as written (`None`), such as a key, the
            // column is not converted.
            let is_needed_as_written = matches!(kinds.get(&field.column), Some(None));
            if !is_needed_as_written {
                kinds.insert(field.column, notation);
            }
        }

        // A field may read the column of the arrivals, and then decides how it is converted.
        let log_times = self.record_times().filter(|column| self.fields.iter().all(|field| field.column != *column));
        let log_times = log_times.map(|column| (column, ColumnKind::TimeWithoutZone { is_required: false }));
        kinds.into_iter().filter_map(|(column, kind)| Some((column, kind?))).chain(log_times)
    }

    /// The columns that hold lists: that of `explode`, and those that all their fields read as lists.
    pub(super) fn list_shapes(&self) -> impl Iterator<Item = (usize, ListShape)> {
        (0..self.names.len()).filter_map(|column| {
            let readers = || self.fields.iter().filter(move |place| place.column == column);
            let is_exploded = self.list.as_ref().is_some_and(|list| list.column == column);
            let is_indexed = |place: &FieldColumn<'_>| matches!(place.rest, [PathStep::Index(_), ..]);
            if is_exploded || (readers().next().is_some() && readers().all(is_indexed)) {
                return Some((column, ListShape::Members(readers().map(FieldColumn::list_member).collect())));
            }

            // Only the fields of a table can be lists themselves.
            let mut declared =
                readers().map(|place| ListShape::of(place.field.kind.filter(|_| place.rest.is_empty())?));
            let shape = declared.next()??;
            declared.all(|other| other.as_ref() == Some(&shape)).then_some((column, shape))
        })
    }

    /// The places that are read, for finding the zones of their times.
    pub(super) fn read_places(&self) -> Vec<ReadPlace<'p>> {
        let of_fields = self.fields.iter().map(|place| {
            // The cells of an exploded row become JSON, from which a `pattern` reads the local times as texts.
            let is_read_as_text = self.list.is_some() && place.field.rules.pattern.is_some();
            let is_time = place.usage == FieldUse::Time && !is_read_as_text;
            let usage = if is_time { TimeUse::Field(place.field) } else { TimeUse::Other };
            ReadPlace { column: place.column, path: place.rest, usage }
        });
        let of_records = self.record_times().map(|column| ReadPlace { column, path: &[], usage: TimeUse::Record });
        of_fields.chain(of_records).collect()
    }

    /// The columns with the times at which a record was logged and has arrived.
    fn record_times(&self) -> impl Iterator<Item = usize> {
        let times = self.log.iter().filter(|(part, _)| matches!(part, LogColumn::LogTimestamp | LogColumn::AppliedAt));
        times.map(|(_, column)| *column).chain(self.arrival)
    }

    pub(super) fn uses(&self, column: usize) -> bool {
        self.fields.iter().chain(self.former.iter().flatten()).any(|field| field.column == column)
            || self.log.iter().any(|(_, index)| *index == column)
            || self.list.as_ref().is_some_and(|list| list.column == column)
            || self.row_number == Some(column)
    }
}
