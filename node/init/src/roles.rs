//! Decides the role of each sampled column: join key, event time, or plain field.
//!
//! `envelopes` are removed first, and `debezium` decodes that tool's special values. Changes of database rows become
//! either a table or a source with `row_key`; `changes` chooses between these.

mod changes;
mod debezium;
mod envelopes;

use std::collections::BTreeMap;

use anyhow::{Context, anyhow, bail, ensure};
use featuregrid_files::input::names::{find, listed};
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::number::SCALE_MAX;
use featuregrid_protocol::plan::{FieldRules, NULL_SPELLINGS, RecordPart};
use featuregrid_protocol::time::{Span, Timestamp};

use self::changes::RowRoles;
use self::envelopes::{ChangeLayout, OperationColumn, RecordEnvelopes};
use crate::InferenceOptions;
use crate::column::{ColumnType, TimeNotation, TypedColumn};
use crate::names::identifier;
use crate::sample::{EventSample, SampledColumn};

/// The default of a source's `max_skew`.
pub(crate) const SKEW_DEFAULT: Span = Span::seconds(300);
/// The maximum number of fields for which a mean is proposed.
const MEANS_MAX: usize = 5;
const AGGREGATES_OR_TABLE: &str = "cannot aggregate these changes (for a table, omit `--key` and `--time`)";

pub(crate) struct InferredField {
    pub(crate) name: String,
    pub(crate) column: TypedColumn,
    /// Whether the field is a join key of the entity.
    pub(crate) is_key: bool,
    /// Whether the field is part of the primary key of a database row.
    pub(crate) is_row_key: bool,
}

pub(crate) struct InferredTime {
    pub(crate) column: TypedColumn,
    pub(crate) notation: TimeNotation,
    /// The number of rows that have a time.
    pub(crate) present: usize,
    /// The furthest that an event lags behind an earlier record of its partition.
    pub(crate) disorder: Span,
    /// The furthest that an event is ahead of the timestamp of its record.
    pub(crate) skew: Span,
    /// Whether some records of the log have a timestamp and some have none.
    pub(crate) has_undated: bool,
}

/// The kind of source, with the columns that this kind needs. Without `op`, only tombstones delete rows.
pub(crate) enum KindRoles {
    Events(Box<InferredTime>),
    Table {
        op: Option<OperationColumn>,
    },
    ChangingRows {
        op: Option<OperationColumn>,
        time: Box<InferredTime>,
        /// The number of records without a row, such as deletions.
        rowless: usize,
    },
}

impl KindRoles {
    pub(crate) fn time(&self) -> Option<&InferredTime> {
        match self {
            Self::Events(time) | Self::ChangingRows { time, .. } => Some(time),
            Self::Table { .. } => None,
        }
    }

    pub(crate) fn has_changes(&self) -> bool {
        !matches!(self, Self::Events(_))
    }

    pub(crate) fn op(&self) -> Option<&OperationColumn> {
        match self {
            Self::Table { op } | Self::ChangingRows { op, .. } => op.as_ref(),
            Self::Events(_) => None,
        }
    }

    pub(crate) fn has_row_key(&self) -> bool {
        matches!(self, Self::ChangingRows { .. })
    }
}

pub(crate) struct InferredSource {
    pub(crate) kind: KindRoles,
    pub(crate) format: String,
    pub(crate) rows: usize,
    /// Whether the sample consists of log records rather than plain rows.
    pub(crate) has_records: bool,
    /// Whether the records have Debezium's envelope, with the old row in `before`.
    pub(crate) has_old_rows: bool,
    pub(crate) fields: Vec<InferredField>,
    /// The texts, such as `NA`, that are read as null.
    pub(crate) nulls: Vec<&'static str>,
    /// The labels of the columns whose type no field supports.
    pub(crate) left_out: Vec<String>,
    pub(crate) warnings: Vec<String>,
}

impl InferredSource {
    /// The number of records that should have a key and a time.
    pub(crate) fn expected_rows(&self) -> usize {
        match &self.kind {
            // A record without a row needs neither. The result is never less than the number that do have a time.
            KindRoles::ChangingRows { time, rowless, .. } => time.present.max(self.rows - rowless),
            KindRoles::Events(_) | KindRoles::Table { .. } => self.rows,
        }
    }

    /// The numeric fields for which the proposed view computes a mean.
    pub(crate) fn measures(&self) -> impl Iterator<Item = &InferredField> {
        let is_measure = |InferredField { name, column, is_key, is_row_key }: &&InferredField| {
            // pandas writes its index as a first column without a name.
            let is_index = ["column_1", "unnamed_0", "index", "__index_level_0__"].contains(&name.as_str());
            let is_number = match self.kind.has_row_key() {
                true => column.is_subtractable(),
                false => matches!(column.of, ColumnType::Number(..)),
            };
            // The mean of a label would leak the outcome into the features.
            let is_id_or_label = ["id", "label", "target", "fraud"].contains(&column.sampled.last_word().as_str());
            is_number && !is_key && !is_row_key && !is_index && !is_id_or_label
        };
        self.fields.iter().filter(is_measure).take(MEANS_MAX)
    }
}

pub(crate) fn assign(mut sample: EventSample, options: &InferenceOptions) -> anyhow::Result<InferredSource> {
    let mut envelopes = RecordEnvelopes::detect(&sample);
    envelopes.changes = changes::layout(&envelopes, &mut sample, options)?;
    debezium::normalize(&mut sample, &envelopes);
    let has_changes = envelopes.changes.is_some();
    let op = envelopes.operation(&sample);
    let rowless = op.as_ref().map_or(0, |op| changes::count_rowless(&sample, op));
    let mut columns = envelopes.inner_columns(std::mem::take(&mut sample.columns), options.notation.zone.as_deref());

    // Choose the kind of source, its time and its join keys. The record key of a change is the row's primary key.
    // `row_key` and `keys` are indexes into `columns`.
    let row_key: Vec<usize> =
        (0..columns.len()).filter(|at| has_changes && columns[*at].1.sampled.from == RecordPart::Key).collect();
    let (kind, keys) = if has_changes {
        match changes::choose(&columns, &row_key, &sample, options).context(AGGREGATES_OR_TABLE)? {
            Some(RowRoles { time, keys }) => (KindRoles::ChangingRows { op, time: Box::new(time), rowless }, keys),
            None => (KindRoles::Table { op }, row_key.clone()),
        }
    } else {
        let (time, keys) = take_time_and_choose_keys(&mut columns, &mut sample, options)?;
        sample.warnings.extend(changes::resemblance_warning(&columns, &time, sample.tombstones));
        (KindRoles::Events(Box::new(time)), keys)
    };
    ensure!(sample.questions.is_empty(), sample.questions.join("\n"));

    let mut source = InferredSource {
        kind,
        format: std::mem::take(&mut sample.format),
        rows: sample.rows(),
        has_records: sample.has_records,
        has_old_rows: envelopes.changes == Some(ChangeLayout::Debezium),
        fields: Vec::new(),
        nulls: Vec::new(),
        left_out: Vec::new(),
        warnings: sample.warnings,
    };
    source.add_fields(columns, &keys, &row_key);
    source.warnings.extend(debezium::zone_warning(&source, options));
    Ok(source)
}

/// Chooses the time and the join keys of plain events. The keys are indexes into `columns`, after the removal of the
/// time column.
///
/// An error lists all open choices together, including the sample's `questions` about ambiguous numbers and dates.
fn take_time_and_choose_keys(
    columns: &mut Vec<(String, TypedColumn)>,
    sample: &mut EventSample,
    options: &InferenceOptions,
) -> anyhow::Result<(InferredTime, Vec<usize>)> {
    let time = take_time(columns, sample, options);
    let keys = choose_keys(columns, options);
    match (time, keys) {
        (Ok(time), Ok(keys)) => Ok((time, keys)),
        (time, keys) => {
            let open = [time.err(), keys.err()].into_iter().flatten().map(|error| format!("{error:#}"));
            let questions = std::mem::take(&mut sample.questions);
            bail!(open.chain(questions).collect::<Vec<_>>().join("\n"))
        }
    }
}

impl InferredSource {
    /// Adds the fields, beginning with the join keys in their order. `keys` and `row_key` are indexes into `columns`.
    fn add_fields(&mut self, columns: Vec<(String, TypedColumn)>, keys: &[usize], row_key: &[usize]) {
        let row_key_names: Vec<String> = row_key.iter().map(|at| columns[*at].0.clone()).collect();
        let mut numbered: Vec<_> = columns.into_iter().enumerate().collect();
        numbered.sort_by_key(|(at, _)| keys.iter().position(|key| key == at).unwrap_or(usize::MAX));

        for (at, (name, column)) in numbered {
            let SampledColumn { from, path, .. } = &column.sampled;
            let is_key = keys.contains(&at);
            let is_row_key = row_key.contains(&at);
            // For events, `take_time` has already removed the time column.
            let is_time =
                self.kind.has_changes() && self.kind.time().is_some_and(|time| time.column.sampled.path == *path);
            // The payload's copies of the row key get no field.
            let is_plain_field = *from == RecordPart::Payload && !is_time && !row_key_names.contains(&name);
            if is_key || is_row_key || is_plain_field {
                self.add(InferredField { name, column, is_key, is_row_key });
            }
        }

        // Remove duplicate null spellings, and restore their usual order.
        self.nulls = NULL_SPELLINGS.into_iter().filter(|null| self.nulls.contains(null)).collect();
    }

    fn add(&mut self, InferredField { name, mut column, is_key, is_row_key }: InferredField) {
        if column.of == ColumnType::Unsupported {
            self.left_out.push(column.sampled.label());
            return;
        }

        // Plain text columns contribute no null spellings, because there `NA` may mean Namibia.
        if is_key || column.of != ColumnType::Text {
            self.nulls.extend(column.sampled.null_spellings());
        }
        // A key is either an integer (no decimal places, and at most `SCALE_MAX` digits) or text, unless the
        // records declare its type.
        let is_integer = matches!(column.of, ColumnType::Number(whole, 0) if whole <= SCALE_MAX.into());
        let is_declared = column.sampled.connect_type.is_some() || column.sampled.encoding.is_some();
        if (is_key || is_row_key) && !is_integer && !is_declared {
            column.of = ColumnType::Text;
        }

        let base = identifier(&name).unwrap_or_else(|| format!("column_{}", self.fields.len() + 1));
        let is_taken = |candidate: &String| {
            self.fields.iter().any(|field| field.name.eq_ignore_ascii_case(candidate))
                || self.kind.op().is_some_and(|op| candidate == op.name)
        };
        let mut unique_name = base.clone();
        for number in 2.. {
            if !is_taken(&unique_name) {
                break;
            }
            unique_name = format!("{base}_{number}");
        }
        self.fields.push(InferredField { name: unique_name, column, is_key, is_row_key });
    }
}

/// The index of the column that a flag names, by its label or by its field name.
fn named(columns: &[(String, TypedColumn)], flag: &str, wanted: &str) -> anyhow::Result<usize> {
    let labels = || columns.iter().map(|(_, column)| column.sampled.label());
    let found = find(labels(), wanted).or_else(|| find(columns.iter().map(|(name, _)| name), wanted));
    found.with_context(|| format!("`{flag}`: there is no column `{wanted}`; the columns are {}", listed(labels())))
}

/// The index of the only payload column for which `is_candidate` holds, given its field name and the column.
///
/// The array words the error. For example, `["time", "--time", "has times"]` yields "no column is clearly the time,
/// because none has times", with the advice to use `--time`.
fn only(
    columns: &[(String, TypedColumn)],
    [role, flag, sign]: [&str; 3],
    is_candidate: impl Fn(&str, &TypedColumn) -> bool,
) -> anyhow::Result<usize> {
    let qualifies = |(_, (name, column)): &(usize, &(String, TypedColumn))| {
        column.sampled.from == RecordPart::Payload && is_candidate(name, column)
    };
    let candidates: Vec<usize> = columns.iter().enumerate().filter(qualifies).map(|(at, _)| at).collect();
    let label = |at: usize| columns[at].1.sampled.label();
    match candidates[..] {
        [only] => Ok(only),
        [] => bail!(
            "no column is clearly the {role}, because none {sign}; name it with `{flag}`: the columns are {}",
            listed((0..columns.len()).map(label))
        ),
        _ => bail!(
            "several columns can be the {role}: {}; choose one with `{flag}`",
            listed(candidates.into_iter().map(label))
        ),
    }
}

fn is_named_like_key(name: &str, column: &TypedColumn) -> bool {
    column.sampled.last_word() == "id" && name.len() > "id".len() && column.of != ColumnType::Unsupported
}

fn choose_keys(columns: &[(String, TypedColumn)], options: &InferenceOptions) -> anyhow::Result<Vec<usize>> {
    if options.keys.is_empty() {
        let is_candidate = |name: &str, column: &TypedColumn| {
            let repeats = column.sampled.distinct(&NULL_SPELLINGS) < column.sampled.present(&NULL_SPELLINGS).count();
            is_named_like_key(name, column) && repeats
        };
        return Ok(vec![only(
            columns,
            ["key", "--key", "is named like `user_id` and has a value that repeats"],
            is_candidate,
        )?]);
    }

    let key = |wanted: &String| {
        let at = named(columns, "--key", wanted)?;
        ensure!(
            columns[at].1.of != ColumnType::Unsupported,
            "`--key`: `{wanted}` has lists or bytes; name a text or numeric column"
        );
        Ok(at)
    };
    options.keys.iter().map(key).collect()
}

/// Adds a hint about `--zone` to an error about the choice of the time column, if a candidate would need that flag too.
fn with_zone_advice(choice: anyhow::Error, columns: &[(String, TypedColumn)]) -> anyhow::Error {
    let local = columns
        .iter()
        .filter(|(_, column)| matches!(column.of, ColumnType::Time(TimeNotation { lacks_zone: true, .. })));
    let labels: Vec<String> = local.map(|(_, column)| column.sampled.label()).collect();
    if labels.is_empty() {
        return choice;
    }
    anyhow!("{choice}\nthe times of {} have no offset; add their zone, for example `--zone UTC`", listed(labels.iter()))
}

/// Chooses the event time, and removes its column from `columns`.
fn take_time(
    columns: &mut Vec<(String, TypedColumn)>,
    sample: &EventSample,
    options: &InferenceOptions,
) -> anyhow::Result<InferredTime> {
    let at = match &options.time {
        Some(wanted) => named(columns, "--time", wanted)?,
        None => only(columns, ["time", "--time", "has times"], |_, column| matches!(column.of, ColumnType::Time(_)))
            .map_err(|choice| with_zone_advice(choice, columns))?,
    };
    let time = read_time(columns, at, sample, options);
    // Remove the column even after an error, because the caller goes on to choose the keys among the rest.
    columns.remove(at);
    time
}

/// Reads column `at` as the event time, and measures its disorder and skew.
fn read_time(
    columns: &[(String, TypedColumn)],
    at: usize,
    sample: &EventSample,
    options: &InferenceOptions,
) -> anyhow::Result<InferredTime> {
    let zone = options.notation.zone.as_deref();
    let sampled = columns[at].1.sampled.clone();
    let label = sampled.label();
    let example = || sampled.present(&NULL_SPELLINGS).next().and_then(|value| value.text()).unwrap_or_default();
    // Infer the type again: in the event time, numbers are times whatever the column's name is.
    let is_event_time = true;
    let of = sampled.infer(zone, is_event_time);
    let ColumnType::Time(notation) = of.clone() else {
        bail!(
            "`--time`: `{label}` has values such as {:.60?}, which are not times from 1980 to 2069; write them as 2026-01-01T12:00:00Z, or write the definitions by hand, with a `pattern`",
            example()
        );
    };
    ensure!(
        !notation.lacks_zone,
        "the times of `{label}`, such as {:.60}, have no offset; add their zone, for example `--zone UTC`",
        example()
    );

    let mut time = InferredTime {
        present: 0,
        disorder: Span(0),
        skew: Span(0),
        has_undated: false,
        notation,
        column: TypedColumn { sampled, of },
    };
    measure_times(&mut time, columns, sample);
    Ok(time)
}

/// Sets `present`, `disorder`, `skew` and `has_undated` from the sampled values of the time column.
fn measure_times(time: &mut InferredTime, columns: &[(String, TypedColumn)], sample: &EventSample) {
    // The only column from `RecordPart::Record` is the log timestamp.
    let log_timestamps = columns
        .iter()
        .find(|(_, column)| column.sampled.from == RecordPart::Record)
        .map(|(_, column)| &column.sampled.values);
    let mut newest_by_partition: BTreeMap<u32, Timestamp> = BTreeMap::new();
    for (row, value) in time.column.sampled.values.iter().enumerate() {
        let Some(event_time) = time.notation.read(value) else { continue };
        time.present += 1;
        let newest_so_far = newest_by_partition.entry(sample.partitions[row]).or_insert(event_time);
        *newest_so_far = event_time.max(*newest_so_far);
        // Disorder means something only if the rows are in arrival order.
        if sample.is_log {
            time.disorder = time.disorder.max(*newest_so_far - event_time);
        }

        let Some(log_timestamps) = log_timestamps else { continue };
        match log_timestamps.get(row).and_then(|value| value.timestamp(&FieldRules::default(), FormatLevel::NEWEST)) {
            Some(log_time) => time.skew = time.skew.max(event_time - log_time),
            None => time.has_undated = true,
        }
    }
}
