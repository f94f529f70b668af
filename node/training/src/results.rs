//! The values of a training set, stored by column.
//!
//! Rows are evaluated entity by entity, not in spine order. Results are appended and reordered at the end, one column
//! at a time: writing each result directly to its row would cost a cache miss per column. For example, the values a, b,
//! c of the rows 2, 0, 1 are *arranged* to b, c, a.
//!
//! The spine is the input table of keys and times. A *read index* (`read`) identifies the results of a view, a joined
//! view, or a join with its own key. `edge` tells whether the evaluation time was rounded.

use std::collections::BTreeMap;
use std::ops::Range;

use anyhow::bail;
use featuregrid_base::convert::encode;
use featuregrid_files::arrow::unfit_int;
use featuregrid_protocol::expression::ValueType;
use featuregrid_protocol::plan::{self, Plan, QualifiedName};
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::value::{EdgePrecision, FeatureReading, PackedKind, PackedSlice, Value, ValueStatus};
use featuregrid_protocol::wire::v1::FeatureColumn;

use crate::spine::Spine;

/// The largest decimal that tables hold has 38 digits.
const DECIMAL_MAX: u128 = 10u128.pow(38) - 1;

/// The estimated heap size of a text, a list or counts.
const HEAP_VALUE_BYTES: usize = 64;
/// The estimated heap size of a text in a list, which is usually an id.
const TEXT_ITEM_BYTES: usize = 16;

/// One result of one view.
#[derive(Debug)]
pub struct TrainingColumn {
    /// The column name, from [`TrainingResults::names`].
    pub name: String,
    /// Whether a joined view of the training set reads this column's view.
    pub(crate) is_joined: bool,
    /// One per row; zero if null or not requested.
    pub values: TrainingValues,
    /// The status and flags of each value.
    marks: Vec<StatusAndFlags>,
    /// The values that do not fit the type of the column, by row.
    unfit: BTreeMap<usize, Value>,
}

/// Values of one type.
#[derive(Debug)]
pub enum TrainingValues {
    /// Counts, and numbers of `int`.
    Int(Vec<i64>),
    /// Numbers of `decimal`.
    Decimal {
        /// Digits after the point.
        scale: u8,
        /// value x 10^scale
        unscaled: Vec<i128>,
    },
    Float(Vec<f64>),
    Bool(Vec<bool>),
    /// Microseconds since 1970.
    Timestamp(Vec<i64>),
    /// Texts, lists, counts and vectors.
    Heap(Vec<Value>, plan::ResultType),
}

/// The status (low three bits) and the [`FeatureColumn`] flags (high four bits) of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StatusAndFlags(u8);

impl StatusAndFlags {
    /// Marks a row that does not read the view, with the one bit that neither status nor flags use.
    const ABSENT: Self = Self(0x08);

    #[must_use]
    pub fn of(reading: &FeatureReading, edge: EdgePrecision) -> Self {
        Self::new(reading.status, encode::flags(reading.compact(), edge) as u8)
    }

    fn new(status: ValueStatus, flags: u8) -> Self {
        Self(status as u8 | flags << 4)
    }

    /// The status, or `None` if the row lacks the join keys of the view.
    #[must_use]
    #[inline]
    pub fn status(self) -> Option<ValueStatus> {
        if self == Self::ABSENT { None } else { ValueStatus::ALL.get(usize::from(self.0 & 0x07)).copied() }
    }

    fn bits(self) -> u32 {
        u32::from(self.0 >> 4)
    }

    /// Whether there is a value.
    #[must_use]
    #[inline]
    pub fn is_value(self) -> bool {
        self != Self::ABSENT && self.bits() & FeatureColumn::NO_VALUE == 0
    }

    pub(crate) fn has_inexact_input(self) -> bool {
        self.bits() & FeatureColumn::INEXACT_INPUT != 0
    }

    /// The flags that are set.
    pub fn flags(self) -> impl Iterator<Item = &'static str> {
        FeatureColumn::flag_names(self.bits())
    }

    /// Whether no flag is set, apart from `NO_VALUE`, which is never printed.
    #[must_use]
    #[inline]
    pub fn is_plain(self) -> bool {
        self.bits() & !FeatureColumn::NO_VALUE == 0
    }
}

/// Every result, view by view.
#[derive(Debug)]
pub struct TrainingResults {
    /// The output columns. Before [`Self::retain_outputs`], also the other results of every view that is read.
    pub columns: Vec<TrainingColumn>,
    /// The columns of each view, joined view or keyed join, by its read index.
    views: BTreeMap<usize, RequestedView>,
    /// The indexes of the output columns, in output order.
    outputs: Vec<usize>,
    /// The number of rows of the spine.
    rows: usize,
    /// The number of labels, which are the last columns.
    labels: usize,
}

#[derive(Debug)]
struct RequestedView {
    columns: Range<usize>,
    /// The spine row of each value in the columns; `None` after the columns have been arranged.
    evaluation_order: Option<Vec<u32>>,
}

impl TrainingResults {
    /// Creates empty columns for the views for which the spine has join keys.
    #[must_use]
    pub fn new(plan: &Plan, spine: &Spine) -> Self {
        Self::of_rows(plan, spine, spine.rows.len())
    }

    /// The names of the results that a spine asks for.
    #[must_use]
    pub fn names(plan: &Plan, spine: &Spine) -> Vec<String> {
        let results = spine.results(plan).into_iter();
        let names = results.map(|result| QualifiedName {
            view: plan.reads().readable(result.view).name(),
            feature: plan.reads().result_name(result),
        });
        QualifiedName::column_names(&names.collect::<Vec<_>>(), spine.added.has_full_names)
    }

    /// Bytes that the answers to a spine will take.
    #[must_use]
    pub fn bytes(plan: &Plan, spine: &Spine) -> usize {
        let layout = Self::of_rows(plan, spine, 0);
        let row: usize = layout.columns.iter().map(|column| value_bytes(column) + size_of::<StatusAndFlags>()).sum();
        // Add the evaluation order and a copy of the column that is being arranged.
        let order = layout.views.len() * size_of::<u32>();
        let arranged = layout.columns.iter().map(value_bytes).max().unwrap_or_default() + size_of::<StatusAndFlags>();
        spine.rows.len().saturating_mul(row + order + arranged)
    }

    /// Creates an empty column, with room for `rows`, for every result of every read.
    fn of_rows(plan: &Plan, spine: &Spine, rows: usize) -> Self {
        let output_reads = spine.outputs(plan);
        // Joined views also need the results of their inputs, which may not be in the output.
        let input_reads = spine.reads(plan).into_keys().filter(|read| !output_reads.contains(read));
        let joins: Vec<usize> =
            spine.joined_views(plan).iter().flat_map(|(_, view)| &view.joins).map(|join| join.read).collect();

        let mut columns = Vec::new();
        let mut views = BTreeMap::new();
        for read in output_reads.iter().copied().chain(input_reads) {
            let first = columns.len();
            columns.extend(plan.reads().readable(read).results().enumerate().map(|(at, name)| TrainingColumn {
                name: name.to_owned(),
                is_joined: joins.contains(&read),
                values: empty(plan.reads().readable(read).result_type(at), rows),
                marks: Vec::with_capacity(rows),
                unfit: BTreeMap::new(),
            }));
            views.insert(
                read,
                RequestedView { columns: first..columns.len(), evaluation_order: Some(Vec::with_capacity(rows)) },
            );
        }

        // Find the columns that the spine selects, and replace their names by those of the output.
        let outputs: Vec<usize> =
            spine.results(plan).iter().map(|output| views[&output.view].columns.start + output.result).collect();
        for (column, name) in outputs.iter().zip(Self::names(plan, spine)) {
            columns[*column].name = name;
        }
        Self { columns, views, outputs, rows, labels: 0 }
    }

    #[must_use]
    pub fn rows(&self) -> usize {
        self.rows
    }

    /// The columns of a view. Empty if the spine lacks its join keys, or if `retain_outputs` has removed or moved any
    /// of these columns.
    #[must_use]
    pub fn of_view(&self, view: usize) -> &[TrainingColumn] {
        self.views.get(&view).map_or(&[], |requested| &self.columns[requested.columns.clone()])
    }

    /// One result of a row, or `None` if the row has no such read or its columns are not in spine order yet.
    pub(crate) fn reading(&self, row: usize, read: usize, result: usize) -> Option<FeatureReading> {
        let requested = self.views.get(&read)?;
        let is_arranged = requested.evaluation_order.is_none();
        if !is_arranged {
            return None;
        }
        let column = &self.columns[requested.columns.start + result];
        let mark = column.mark(row);
        Some(FeatureReading {
            value: column.value(row),
            status: mark.status()?,
            inexact_input: mark.bits() & FeatureColumn::INEXACT_INPUT != 0,
            partial_coverage: mark.bits() & FeatureColumn::PARTIAL_COVERAGE != 0,
            rounded: mark.bits() & FeatureColumn::ROUNDED != 0,
        })
    }

    /// Stores the results of a read index for a row. Call once per row and read.
    pub fn put(&mut self, row: usize, read: usize, readings: &[FeatureReading], edge: EdgePrecision) {
        for (column, reading) in self.begin_row(row, read).iter_mut().zip(readings) {
            column.push(row, reading, edge);
        }
    }

    /// Like [`Self::put`], for readings whose numbers are packed into 64-bit words. Such numbers are copied directly.
    pub(crate) fn put_packed(&mut self, row: usize, read: usize, readings: PackedSlice<'_>, edge: EdgePrecision) {
        let edge_flag = if edge == EdgePrecision::Rounded { FeatureColumn::ROUNDED as u8 } else { 0 };
        for (at, column) in self.begin_row(row, read).iter_mut().enumerate() {
            let reading = readings.packed(at);
            let word = reading.word();
            match (&mut column.values, reading.kind()) {
                (TrainingValues::Int(values), PackedKind::Int | PackedKind::Null) => values.push(word as i64),
                (TrainingValues::Float(values), PackedKind::Float | PackedKind::Null) => {
                    values.push(f64::from_bits(word))
                }
                (TrainingValues::Decimal { scale, unscaled }, PackedKind::Decimal) if *scale == reading.scale() => {
                    unscaled.push((word as i64).into())
                }
                _ => {
                    // The general path, which also pushes the status and the flags.
                    column.push(row, &readings.at(at).to_reading(), edge);
                    continue;
                }
            }
            column.marks.push(StatusAndFlags::new(reading.status(), reading.flags() | edge_flag));
        }
    }

    /// Returns the columns of the read, each of which must get a value.
    fn begin_row(&mut self, row: usize, read: usize) -> &mut [TrainingColumn] {
        let Some(requested) = self.views.get_mut(&read) else { return &mut [] };
        requested.evaluation_order.get_or_insert_default().push(row as u32);
        self.columns.get_mut(requested.columns.clone()).unwrap_or_default()
    }

    /// Reorders the columns of these reads to spine order, after their last result is stored and before any is read.
    pub fn arrange(&mut self, reads: impl IntoIterator<Item = usize>) {
        for read in reads {
            let Some(requested) = self.views.get_mut(&read) else { continue };
            let Some(order) = requested.evaluation_order.take() else { continue };
            for column in self.columns.get_mut(requested.columns.clone()).unwrap_or_default() {
                arrange(&mut column.marks, &order, vec![StatusAndFlags::ABSENT; self.rows]);
                column.values.arrange(&order, self.rows);
            }
        }
    }

    /// Gives partial coverage to all results of an arranged read in some rows.
    pub(crate) fn flag_partial(&mut self, read: usize, is_partial: impl Fn(usize) -> bool) {
        let Some(requested) = self.views.get(&read) else { return };
        for row in (0..self.rows).filter(|row| is_partial(*row)) {
            for column in &mut self.columns[requested.columns.clone()] {
                let mark = &mut column.marks[row];
                if let Some(status) = mark.status() {
                    *mark = StatusAndFlags::new(status, (mark.bits() | FeatureColumn::PARTIAL_COVERAGE) as u8);
                }
            }
        }
    }

    /// Leaves only the columns of the output, in its order.
    pub(crate) fn retain_outputs(&mut self) {
        let mut all: Vec<_> = self.columns.drain(..).map(Some).collect();
        self.columns = self.outputs.iter().filter_map(|column| all[*column].take()).collect();
        // A view's range of columns is only still valid if none of them has moved. `outputs` maps each new index to the
        // old one.
        let has_stayed = |column: usize| self.outputs.get(column) == Some(&column);
        self.views.retain(|_, view| view.columns.clone().all(has_stayed));
    }

    /// The approximate memory of the columns.
    pub(crate) fn held_bytes(&self) -> usize {
        self.rows * self.columns.iter().map(|column| value_bytes(column) + size_of::<StatusAndFlags>()).sum::<usize>()
    }

    /// Appends the only column of `label`. Its value is null in the rows for which it is not known, or whose window
    /// reaches missing events. Returns the number of these rows.
    pub(crate) fn add_label(&mut self, name: &str, label: Self, is_known: impl Fn(usize) -> bool) -> usize {
        let flags = FeatureColumn::NO_VALUE | FeatureColumn::PARTIAL_COVERAGE;
        let mut unknown = 0;
        for mut column in label.columns {
            for (row, mark) in column.marks.iter_mut().enumerate().filter(|(_, mark)| mark.status().is_some()) {
                if !is_known(row) || mark.bits() & FeatureColumn::PARTIAL_COVERAGE != 0 {
                    *mark = StatusAndFlags::new(ValueStatus::NullValue, flags as u8);
                    unknown += 1;
                }
            }
            self.columns.push(TrainingColumn { name: name.to_owned(), ..column });
            self.labels += 1;
        }
        unknown
    }

    /// Gives the last label the flag `partial_coverage` in some rows, which keep their values.
    pub(crate) fn flag_last_label(&mut self, is_doubtful: impl Fn(usize) -> bool) {
        let marks = self.columns.last_mut().into_iter().flat_map(|column| &mut column.marks);
        for (row, mark) in marks.enumerate() {
            if let Some(status) = mark.status().filter(|_| is_doubtful(row)) {
                *mark = StatusAndFlags::new(status, (mark.bits() | FeatureColumn::PARTIAL_COVERAGE) as u8);
            }
        }
    }

    pub(crate) fn labels(&self) -> &[TrainingColumn] {
        &self.columns[self.columns.len() - self.labels..]
    }

    /// Fails with the first value that does not fit its column.
    pub fn check(&self) -> anyhow::Result<()> {
        let unfit = self.columns.iter().find_map(|column| Some((&column.name, column.unfit.first_key_value()?)));
        let Some((name, (row, value))) = unfit else { return Ok(()) };
        bail!(
            "row {row}, `{name}`: {value} is too large for its column; declare the field as decimal(0), which has 38 digits"
        )
    }
}

impl TrainingColumn {
    fn push(&mut self, row: usize, reading: &FeatureReading, edge: EdgePrecision) {
        self.marks.push(StatusAndFlags::of(reading, edge));
        if !self.values.push(&reading.value) {
            self.unfit.insert(row, reading.value.clone());
        }
    }

    #[must_use]
    pub fn mark(&self, row: usize) -> StatusAndFlags {
        self.marks[row]
    }

    #[must_use]
    pub fn marks(&self, rows: Range<usize>) -> &[StatusAndFlags] {
        &self.marks[rows]
    }

    #[must_use]
    pub fn value(&self, row: usize) -> Value {
        if !self.marks[row].is_value() {
            return Value::Null;
        }
        if let Some(value) = self.unfit.get(&row) {
            return value.clone();
        }
        match &self.values {
            TrainingValues::Int(values) => Value::Int(values[row].into()),
            TrainingValues::Decimal { scale, unscaled } => Value::Decimal { unscaled: unscaled[row], scale: *scale },
            TrainingValues::Float(values) => Value::Float(values[row]),
            TrainingValues::Bool(values) => Value::Bool(values[row]),
            TrainingValues::Timestamp(values) => Value::Timestamp(Timestamp(values[row])),
            TrainingValues::Heap(values, _) => values[row].clone(),
        }
    }
}

fn value_bytes(column: &TrainingColumn) -> usize {
    match column.values {
        TrainingValues::Int(_) | TrainingValues::Float(_) | TrainingValues::Timestamp(_) => size_of::<i64>(),
        TrainingValues::Decimal { .. } => size_of::<i128>(),
        TrainingValues::Bool(_) => size_of::<bool>(),
        TrainingValues::Heap(_, result_type) => size_of::<Value>() + heap_bytes(result_type),
    }
}

/// Moves each result to its row. `by_row` initially holds the defaults for rows without a result.
fn arrange<T>(answers: &mut Vec<T>, order: &[u32], mut by_row: Vec<T>) {
    for (row, answer) in order.iter().zip(answers.drain(..)) {
        by_row[*row as usize] = answer;
    }
    *answers = by_row;
}

impl TrainingValues {
    fn arrange(&mut self, order: &[u32], rows: usize) {
        match self {
            Self::Int(values) | Self::Timestamp(values) => arrange(values, order, vec![0; rows]),
            Self::Decimal { unscaled, .. } => arrange(unscaled, order, vec![0; rows]),
            Self::Float(values) => arrange(values, order, vec![0.0; rows]),
            Self::Bool(values) => arrange(values, order, vec![false; rows]),
            Self::Heap(values, _) => arrange(values, order, vec![Value::Null; rows]),
        }
    }

    /// Appends a value and returns whether it fits. If not, a placeholder is appended.
    fn push(&mut self, value: &Value) -> bool {
        let fits = match self {
            Self::Int(values) => {
                let int = if let Value::Int(int) = value { i64::try_from(*int).ok() } else { None };
                values.push(int.unwrap_or_default());
                int.is_some()
            }
            Self::Decimal { scale, unscaled } => {
                let number = match value {
                    Value::Decimal { unscaled, scale: value_scale } if value_scale == scale => Some(*unscaled),
                    // A derived number without digits after the point.
                    Value::Int(int) if *scale == 0 => Some(*int),
                    _ => None,
                };
                let number = number.filter(|number| number.unsigned_abs() <= DECIMAL_MAX);
                unscaled.push(number.unwrap_or_default());
                number.is_some()
            }
            Self::Float(values) => {
                let float = if let Value::Float(float) = value { Some(*float) } else { None };
                values.push(float.unwrap_or_default());
                float.is_some()
            }
            Self::Bool(values) => {
                let truth = if let Value::Bool(truth) = value { Some(*truth) } else { None };
                values.push(truth.unwrap_or_default());
                truth.is_some()
            }
            Self::Timestamp(values) => {
                let micros = if let Value::Timestamp(at) = value { Some(at.0) } else { None };
                values.push(micros.unwrap_or_default());
                micros.is_some()
            }
            Self::Heap(values, result_type) => {
                let is_heap_value =
                    matches!(value, Value::Text(_) | Value::List(_) | Value::Counts(_) | Value::Vector(_));
                values.push(if is_heap_value { value.clone() } else { Value::Null });
                is_heap_value && unfit_int(*result_type, value).is_none()
            }
        };
        fits || matches!(value, Value::Null)
    }
}

/// The estimated heap size of a value, assuming that long lists are full.
fn heap_bytes(result_type: plan::ResultType) -> usize {
    match result_type {
        plan::ResultType::Vector(_) => result_type.vector_bytes(),
        // A list that needs format level 4 may be long, so its size is computed from its maximum length.
        plan::ResultType::List(list) if list.needs_level_four() => {
            let text_bytes = if list.item == ValueType::Text { TEXT_ITEM_BYTES } else { 0 };
            usize::from(list.max) * (size_of::<Value>() + text_bytes)
        }
        _ => HEAP_VALUE_BYTES,
    }
}

/// An empty column of the result's type, with capacity for `rows`.
fn empty(result_type: plan::ResultType, rows: usize) -> TrainingValues {
    match result_type {
        plan::ResultType::Scalar(ValueType::Int) => TrainingValues::Int(Vec::with_capacity(rows)),
        plan::ResultType::Scalar(ValueType::Decimal(scale)) => {
            TrainingValues::Decimal { scale, unscaled: Vec::with_capacity(rows) }
        }
        plan::ResultType::Scalar(ValueType::Float) => TrainingValues::Float(Vec::with_capacity(rows)),
        plan::ResultType::Scalar(ValueType::Bool) => TrainingValues::Bool(Vec::with_capacity(rows)),
        plan::ResultType::Scalar(ValueType::Timestamp) => TrainingValues::Timestamp(Vec::with_capacity(rows)),
        _ => TrainingValues::Heap(Vec::with_capacity(rows), result_type),
    }
}
