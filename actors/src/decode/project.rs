//! Turns fields into rows by evaluating each view's filter, keys and measures.
//!
//! A *row* is what one event contributes to one view. A *measure* is a filter and an input value that features
//! aggregate.
//!
//! A record matches a view if the view's `where` holds. The view rejects it if a filter field has the wrong type, or if
//! it matches and has a null key or a wrong type in a key, the event id or a measure. Other views are not affected.
//! With `on_error: ignore`, a wrong type in a measure only marks that measure as bad. A value that Debezium has left
//! out marks the measures that depend on it in the same way, even if a filter reads it. So does an *undecided* filter:
//! one that cannot be evaluated, as after a division by zero. In the view of a label, a null value or filter does too.
//!
//! A *slot* is the index of a raw field, and a *cell* is a field converted to the type that an expression needs. The
//! *canonical key* is the byte encoding of an entity's join keys.

mod columns;
mod erasure;
mod list;
mod lookup;
mod pushed;
mod row_key;
mod table;

use std::borrow::Cow;

use featuregrid_protocol::expression::{Expression, ExpressionFunction, SplitLimit, ValueType};
use featuregrid_protocol::ids::{SourceId, ViewId};
use featuregrid_protocol::key::{self, KeyHash};
use featuregrid_protocol::limits::KEY_PART_BYTES_MAX;
use featuregrid_protocol::plan::{
    ErrorPolicy, FieldSlot, JoinKey, Measure, MeasureType, Plan, ReadingVersion, SourcePlan, ViewBackfill, ViewPlan,
};
use featuregrid_protocol::row::{EventId, RowBatch, RowHead, RowPlace, TextBuffer, text_word};
use featuregrid_protocol::time::Timestamp;

pub use self::columns::{EventColumn, EventColumns};
pub(super) use self::erasure::ErasureFilter;
pub(crate) use self::lookup::LookupArguments;
pub use self::pushed::{PushedField, PushedValues};
pub(super) use self::row_key::RowKeyProjector;
use self::table::CompiledRow;
pub(super) use self::table::RowChange;
use super::fault::{FaultKind, FieldFaults};
use super::field::DecodedField;
use super::typed::{RecordCells, RequiredCells};
use crate::expression::{CompiledExpression, CompiledFilter, ExpressionCell, ExpressionInputs, UndecidedCheck};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ProjectionOutcome {
    /// The filter does not hold.
    Unmatched,
    /// The record matches but is unusable, or the filter cannot be evaluated.
    Rejected,
    /// One row was appended.
    Row,
}

/// The error for a field whose type is not the one that the view needs, with the field's `on_error` policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct WrongType(pub(super) ErrorPolicy);

impl WrongType {
    /// The error that makes the view reject the record. Also used for a key that is null or too long.
    pub(super) const REJECTS: Self = Self(ErrorPolicy::Reject);

    pub(super) fn ignore_if_allowed(self) -> Result<(), Self> {
        if self == Self::REJECTS { Err(self) } else { Ok(()) }
    }
}

/// A record that passed parsing and the time checks.
#[derive(Debug)]
pub(super) struct ProjectionInput<'a> {
    pub(super) source: &'a SourcePlan,
    /// The record's field values, indexed by slot.
    pub(super) fields: &'a [DecodedField<'a>],
    pub(super) ts: Timestamp,
    /// The position of the event in the log.
    pub(super) place: RowPlace,
    pub(super) id: Result<Option<EventId>, WrongType>,
    pub(super) split_limit: SplitLimit,
}

impl<'a> ProjectionInput<'a> {
    /// An event without an id.
    pub(super) fn new(source: &'a SourcePlan, fields: &'a [DecodedField<'a>], ts: Timestamp, place: RowPlace) -> Self {
        Self { source, fields, ts, place, id: Ok(None), split_limit: SplitLimit::of_events(source.level) }
    }

    /// What happens if the field in `slot` has an unusable value.
    pub(super) fn error_policy(&self, slot: FieldSlot) -> ErrorPolicy {
        if self.fields[slot].is_uncarried() { ErrorPolicy::Ignore } else { self.source.fields[slot].rules.on_error }
    }
}

/// A compiled view.
#[derive(Clone, Debug)]
pub(super) struct ViewProjector {
    /// The view's index in the plan.
    pub(super) index: u16,
    id: ViewId,
    /// Which offsets the view's latest backfill has read, if it had one.
    pub(super) backfilled: Option<ViewBackfill>,
    /// The inputs of the view's expressions. Each is read once per record.
    inputs: ExpressionInputs,
    filter: Option<Condition>,
    keys: Vec<CompiledKeyPart>,
    /// The distinct filters of the view's measures. Each is evaluated once per record.
    filters: Vec<Condition>,
    measures: Vec<CompiledMeasure>,
    /// The compiled row of a table. Empty for other views.
    table: CompiledRow,
    /// The canonical key of the most recent row. This field and the following ones are buffers that each record reuses.
    pub(super) key: Vec<u8>,
    filter_results: Vec<Option<FilterVerdict>>,
    /// One number for each measure with a valid value. A text is represented by its hash, and is stored in `texts`.
    row: Vec<i64>,
    texts: TextBuffer,
}

/// A filter and its inputs.
#[derive(Clone, Debug)]
struct Condition {
    needs: RequiredCells,
    filter: CompiledFilter,
    undecided: Option<UndecidedCheck>,
    /// Holds if the filter, or a condition of `? :` in it, is null. Only set in the view of a label.
    is_null: Option<CompiledFilter>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FilterVerdict {
    Holds,
    Fails,
    Undecided,
    /// The filter of a label is null, as when a field is missing.
    Unknown,
}

/// What becomes of a record for which a filter cannot be evaluated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum UndecidedRecords {
    Flagged,
    Unmatched,
}

impl UndecidedRecords {
    pub(super) fn of(source: &SourcePlan, log_timestamp: Timestamp) -> Self {
        if source.flags_undecided_filters(log_timestamp) { Self::Flagged } else { Self::Unmatched }
    }

    /// The same upgrade has lifted the limit of `split`, and likewise only for later records.
    pub(super) fn split_limit(self) -> SplitLimit {
        if self == Self::Flagged { SplitLimit::Long } else { SplitLimit::Short }
    }
}

#[derive(Clone, Debug)]
enum CompiledKeyPart {
    Field(FieldSlot),
    Computed(RequiredCells, CompiledExpression),
}

#[derive(Clone, Debug)]
struct CompiledMeasure {
    /// Index in [`ViewProjector::filters`].
    filter: Option<usize>,
    value: Option<(RequiredCells, CompiledExpression)>,
    /// For `min_by` and `max_by`, the number to sort by. The value is then stored as text, called the label.
    rank: Option<(RequiredCells, CompiledExpression)>,
    text_bytes_max: usize,
    /// Whether the value packs several fields of an event, for a sequence feature. Such a value is bad if any of its
    /// fields has the wrong type, which would otherwise look like null.
    is_record: bool,
    /// What a null value counts as.
    on_null: MeasureOutcome,
    /// Holds if a condition of `? :` in the value is null. Only set in the view of a label.
    has_null_condition: Option<CompiledFilter>,
}

/// The result of evaluating a measure for one event.
#[derive(Clone, Copy, Debug)]
enum MeasureOutcome {
    Null,
    /// The value is invalid, for example a number that overflows or a text that is too long.
    Bad,
    /// The value, if the measure has one, was appended to the row.
    Appended,
}

/// One of the two parts of a ranked measure: the rank or the label.
#[derive(Clone, Copy)]
enum RankedPart<T> {
    Null,
    Bad,
    Valid(T),
}

impl CompiledKeyPart {
    fn new(key: &JoinKey, inputs: &mut ExpressionInputs) -> Self {
        match key {
            JoinKey::Field(slot) => Self::Field(*slot),
            JoinKey::Computed(key) => {
                Self::Computed(RequiredCells::of(key, inputs), CompiledExpression::new(key, inputs))
            }
        }
    }
}

impl Condition {
    fn new(expression: &Expression, inputs: &mut ExpressionInputs) -> Self {
        Self {
            needs: RequiredCells::of(expression, inputs),
            filter: CompiledFilter::new(expression, inputs),
            undecided: UndecidedCheck::new(expression, inputs),
            is_null: None,
        }
    }

    fn of_view(view: &ViewPlan, expression: &Expression, inputs: &mut ExpressionInputs) -> Self {
        let is_null = view.is_label.then(|| {
            let is_null = Expression::call(ExpressionFunction::IsNull, vec![expression.clone()], ValueType::Bool);
            let tests = [is_null].into_iter().chain(expression.null_condition_test()).collect();
            CompiledFilter::new(&Expression::call(ExpressionFunction::Or, tests, ValueType::Bool), inputs)
        });
        Self { is_null, ..Self::new(expression, inputs) }
    }

    #[inline]
    fn verdict<'r>(
        &self,
        inputs: &ExpressionInputs,
        cells: &mut RecordCells<'r>,
        event: &ProjectionInput<'r>,
        undecided: UndecidedRecords,
    ) -> Result<FilterVerdict, WrongType> {
        if holds(self, inputs, cells, event)? {
            return Ok(FilterVerdict::Holds);
        }
        let is_undecided = undecided == UndecidedRecords::Flagged
            && self.undecided.as_ref().is_some_and(|check| check.holds(&cells.row(event)));
        if is_undecided {
            return Ok(FilterVerdict::Undecided);
        }
        let is_null = self.is_null.as_ref().is_some_and(|is_null| is_null.holds(&cells.row(event)));
        Ok(if is_null { FilterVerdict::Unknown } else { FilterVerdict::Fails })
    }
}

impl ViewProjector {
    /// Compiles all views of a source, except the hidden view that stores its raw records for change data capture.
    pub(super) fn all(plan: &Plan, source: SourceId) -> Vec<Self> {
        let source_views =
            plan.views.iter().enumerate().filter(|(_, view)| view.source == source && !view.is_row_view());
        source_views.map(|(index, view)| Self::new(index as u16, view)).collect()
    }

    pub(super) fn view_id(&self) -> ViewId {
        self.id
    }

    fn new(index: u16, view: &ViewPlan) -> Self {
        let mut inputs = ExpressionInputs::default();
        let filter = view.filter.as_ref().map(|filter| Condition::of_view(view, filter, &mut inputs));
        let keys = view.keys.iter().map(|(_, key)| CompiledKeyPart::new(key, &mut inputs)).collect();

        let mut distinct_filters: Vec<&Expression> = Vec::new();
        let mut measures = Vec::new();
        for measure in &view.measures {
            let filter = measure.filter.as_ref().map(|filter| {
                distinct_filters.iter().position(|known| *known == filter).unwrap_or_else(|| {
                    distinct_filters.push(filter);
                    distinct_filters.len() - 1
                })
            });
            measures.push(CompiledMeasure::new(view, measure, filter, &mut inputs));
        }

        let filters =
            distinct_filters.into_iter().map(|filter| Condition::of_view(view, filter, &mut inputs)).collect();
        let table = view.table.as_ref().map(|row| CompiledRow::new(row, &mut inputs)).unwrap_or_default();
        Self {
            index,
            id: view.id,
            backfilled: view.backfilled.clone(),
            inputs,
            filter,
            keys,
            filters,
            measures,
            table,
            key: Vec::new(),
            filter_results: Vec::new(),
            row: Vec::new(),
            texts: TextBuffer::default(),
        }
    }

    /// Appends the view's row for a record, if the view accepts it.
    pub(super) fn project(
        &mut self,
        event: &ProjectionInput<'_>,
        undecided: UndecidedRecords,
        rows: &mut RowBatch,
        faults: &mut FieldFaults,
    ) -> ProjectionOutcome {
        let mut cells = RecordCells::new(&self.inputs, faults);
        let mut is_match_uncertain = false;
        if let Some(filter) = &self.filter {
            match filter.verdict(&self.inputs, &mut cells, event, undecided) {
                Ok(FilterVerdict::Holds) => {}
                Ok(FilterVerdict::Fails) => return ProjectionOutcome::Unmatched,
                Ok(FilterVerdict::Undecided) => is_match_uncertain = true,
                Ok(FilterVerdict::Unknown) => return self.flag_unknown_match(event, undecided, rows),
                Err(_) if filter.needs.has_uncarried_field(&self.inputs, event) => is_match_uncertain = true,
                Err(_) => return ProjectionOutcome::Rejected,
            }
        }
        self.append_row(&mut cells, event, undecided, is_match_uncertain, rows)
    }

    /// Appends a row that only flags a label. Serving does not match this event, so it can neither be rejected nor make
    /// a corrected copy a duplicate.
    #[cold]
    fn flag_unknown_match(
        &mut self,
        event: &ProjectionInput<'_>,
        undecided: UndecidedRecords,
        rows: &mut RowBatch,
    ) -> ProjectionOutcome {
        let without_id = ProjectionInput { id: Ok(None), ..*event };
        let mut unreported = FieldFaults::default();
        let mut cells = RecordCells::new(&self.inputs, &mut unreported);
        let is_match_uncertain = true;
        match self.append_row(&mut cells, &without_id, undecided, is_match_uncertain, rows) {
            ProjectionOutcome::Row => ProjectionOutcome::Row,
            ProjectionOutcome::Unmatched | ProjectionOutcome::Rejected => ProjectionOutcome::Unmatched,
        }
    }

    /// Appends the row of an event that the view's filter has not excluded.
    #[inline(always)]
    fn append_row<'r>(
        &mut self,
        cells: &mut RecordCells<'r>,
        event: &ProjectionInput<'r>,
        undecided: UndecidedRecords,
        is_match_uncertain: bool,
        rows: &mut RowBatch,
    ) -> ProjectionOutcome {
        if self.encode_key(cells, event).is_err() {
            return ProjectionOutcome::Rejected;
        }
        let (Ok(id), Ok((present, mut bad))) = (event.id, self.measure(cells, event, undecided)) else {
            return ProjectionOutcome::Rejected;
        };
        if is_match_uncertain {
            // The row flags every feature that it may belong to. Bad measures have no values.
            bad = present;
            self.row.clear();
            self.texts.clear();
        }

        let hash = KeyHash::of(&self.key);
        let ProjectionInput { ts, place, .. } = *event;
        // `push` sets the two lengths.
        let head = RowHead { hash, ts, place, present, bad, view: self.index, key_len: 0, number_len: 0 };
        rows.push(head, &self.key, &self.row);
        rows.set_texts(self.texts.texts());
        if let Some(id) = id {
            rows.set_event_id(id);
        }
        ProjectionOutcome::Row
    }

    #[inline(always)]
    fn encode_key<'r>(&mut self, cells: &mut RecordCells<'r>, event: &ProjectionInput<'r>) -> Result<(), WrongType> {
        encode_key(&self.keys, &self.inputs, cells, event, &mut self.key)
    }

    /// Evaluates all measures into `self.row` and `self.texts`. Returns two masks with a bit per measure: `present` if
    /// the event contributes to the measure, and `bad` if its value is invalid.
    fn measure<'r>(
        &mut self,
        cells: &mut RecordCells<'r>,
        event: &ProjectionInput<'r>,
        undecided: UndecidedRecords,
    ) -> Result<(u64, u64), WrongType> {
        self.row.clear();
        self.texts.clear();
        self.filter_results.clear();
        self.filter_results.resize(self.filters.len(), None);

        let mut present = 0;
        let mut bad = 0;
        for (at, measure) in self.measures.iter().enumerate() {
            if let Some(filter) = measure.filter {
                let passes = match self.filter_results[filter] {
                    Some(cached) => Ok(cached),
                    None => self.filters[filter].verdict(&self.inputs, cells, event, undecided),
                };
                self.filter_results[filter] = passes.ok();
                match passes {
                    Ok(FilterVerdict::Holds) => {}
                    Ok(FilterVerdict::Fails) => continue,
                    Ok(FilterVerdict::Undecided | FilterVerdict::Unknown) => {
                        present |= 1 << at;
                        bad |= 1 << at;
                        continue;
                    }
                    Err(wrong) => {
                        wrong.ignore_if_allowed()?;
                        // The event might have passed the filter. Below format level 5, a count cannot be bad.
                        if measure.value.is_some()
                            || undecided == UndecidedRecords::Flagged
                            || self.filters[filter].needs.has_uncarried_field(&self.inputs, event)
                        {
                            present |= 1 << at;
                            bad |= 1 << at;
                        }
                        continue;
                    }
                }
            }

            match measure.evaluate(&self.inputs, cells, event, &mut self.row, &mut self.texts)? {
                MeasureOutcome::Null => {}
                MeasureOutcome::Bad => {
                    present |= 1 << at;
                    bad |= 1 << at;
                }
                MeasureOutcome::Appended => present |= 1 << at,
            }
        }
        Ok((present, bad))
    }
}

impl CompiledMeasure {
    fn new(view: &ViewPlan, measure: &Measure, filter: Option<usize>, inputs: &mut ExpressionInputs) -> Self {
        let value = measure.value.as_ref().map(|(expression, value_type)| {
            let needs = RequiredCells::of(expression, inputs);
            let program = match value_type {
                MeasureType::WideDecimals(_) => CompiledExpression::wide_digits(expression, inputs),
                _ => CompiledExpression::new(expression, inputs),
            };
            (needs, program)
        });
        let rank =
            measure.rank.as_ref().map(|rank| (RequiredCells::of(rank, inputs), CompiledExpression::new(rank, inputs)));
        let label_value = measure.value.as_ref().filter(|_| view.is_label);
        let null_condition_test = label_value.and_then(|(value, _)| value.null_condition_test());
        Self {
            filter,
            value,
            rank,
            text_bytes_max: measure.text_bytes_max(),
            is_record: measure.items() == MeasureType::Records,
            on_null: if view.is_label { MeasureOutcome::Bad } else { MeasureOutcome::Null },
            has_null_condition: null_condition_test.map(|test| CompiledFilter::new(&test, inputs)),
        }
    }

    /// Computes and appends the value for an event that has passed the measure's filter. An error rejects the event.
    #[inline(always)]
    fn evaluate<'r>(
        &self,
        inputs: &ExpressionInputs,
        cells: &mut RecordCells<'r>,
        event: &ProjectionInput<'r>,
        row: &mut Vec<i64>,
        texts: &mut TextBuffer,
    ) -> Result<MeasureOutcome, WrongType> {
        // A measure without a value only counts events.
        let Some((value_needs, program)) = &self.value else { return Ok(MeasureOutcome::Appended) };
        let is_value_mistyped = has_tolerated_wrong_type(cells.load(value_needs, inputs, event))?;
        let is_rank_mistyped = match &self.rank {
            Some((rank_needs, _)) => has_tolerated_wrong_type(cells.load(rank_needs, inputs, event))?,
            None => false,
        };
        if is_value_mistyped && self.is_record {
            return Ok(MeasureOutcome::Bad);
        }

        let arguments = cells.row(event);
        if self.has_null_condition.as_ref().is_some_and(|test| test.holds(&arguments)) {
            return Ok(MeasureOutcome::Bad);
        }
        let outcome = match &self.rank {
            None => program.run(&arguments, |cell| self.append(cell, row, texts)),
            Some((_, rank_program)) => match rank_program.run(&arguments, rank_of) {
                RankedPart::Null => MeasureOutcome::Null,
                rank => program.run(&arguments, |cell| self.append_ranked(rank, cell, row, texts)),
            },
        };
        Ok(match outcome {
            // The null may stem from an input of the wrong type, so it is counted as bad.
            MeasureOutcome::Null if is_value_mistyped || is_rank_mistyped => MeasureOutcome::Bad,
            MeasureOutcome::Null => self.on_null,
            other => other,
        })
    }

    /// Appends the measure's value, unless it is null or bad.
    #[inline(always)]
    fn append(&self, cell: ExpressionCell<'_>, row: &mut Vec<i64>, texts: &mut TextBuffer) -> MeasureOutcome {
        match cell {
            ExpressionCell::Number(number) => {
                let Ok(number) = i64::try_from(number) else { return MeasureOutcome::Bad };
                row.push(number);
            }
            ExpressionCell::Bool(truth) => row.push(truth.into()),
            ExpressionCell::Text(text) if text.len() <= self.text_bytes_max => {
                row.push(text_word(text));
                texts.push(text);
            }
            ExpressionCell::Text(_) | ExpressionCell::Bad => return MeasureOutcome::Bad,
            ExpressionCell::Null
            | ExpressionCell::Float(_)
            | ExpressionCell::Timestamp(_)
            | ExpressionCell::Collection(_) => return MeasureOutcome::Null,
        }
        MeasureOutcome::Appended
    }

    /// Appends a rank, with `cell` as its label. A null part makes the result null, even if the other part is bad.
    #[inline]
    fn append_ranked(
        &self,
        rank: RankedPart<i64>,
        cell: ExpressionCell<'_>,
        row: &mut Vec<i64>,
        texts: &mut TextBuffer,
    ) -> MeasureOutcome {
        match (rank, label(cell, self.text_bytes_max)) {
            (RankedPart::Null, _) | (_, RankedPart::Null) => MeasureOutcome::Null,
            (RankedPart::Bad, _) | (_, RankedPart::Bad) => MeasureOutcome::Bad,
            (RankedPart::Valid(rank), RankedPart::Valid(label)) => {
                row.push(rank);
                texts.push(&label);
                MeasureOutcome::Appended
            }
        }
    }
}

/// Replaces `key` by the canonical key of an event.
#[inline]
fn encode_key<'r>(
    parts: &[CompiledKeyPart],
    inputs: &ExpressionInputs,
    cells: &mut RecordCells<'r>,
    event: &ProjectionInput<'r>,
    key: &mut Vec<u8>,
) -> Result<(), WrongType> {
    key.clear();
    if parts.is_empty() {
        key.extend_from_slice(key::KEYLESS);
    }

    let mut encode = |part: &str| {
        if part.len() > KEY_PART_BYTES_MAX {
            return Err(WrongType::REJECTS);
        }
        key::encode([part], key);
        Ok(())
    };

    for part in parts {
        match part {
            CompiledKeyPart::Field(slot) => {
                let encoded = match (&event.fields[*slot], event.source.reading) {
                    // With `reading: 1`, keys are used exactly as written.
                    (DecodedField::Text(text) | DecodedField::Number(text), ReadingVersion::One) => encode(text),
                    (field, _) => {
                        field.key(&event.source.fields[*slot]).map_or(Err(WrongType::REJECTS), |key| encode(&key))
                    }
                };
                if encoded.is_err() {
                    cells.faults.add(*slot, FaultKind::Key, event.fields);
                    return encoded;
                }
            }
            CompiledKeyPart::Computed(needs, program) => {
                cells.load(needs, inputs, event)?;
                let encoded = program.run(&cells.row(event), |cell| match cell {
                    ExpressionCell::Text(text) => encode(text),
                    ExpressionCell::Number(number) => encode(&number.to_string()),
                    _ => Err(WrongType::REJECTS),
                });
                if encoded.is_err() {
                    cells.blame_key(needs, inputs, event);
                    return encoded;
                }
            }
        }
    }
    Ok(())
}

/// Whether an input had the wrong type and its field allows that.
#[inline]
fn has_tolerated_wrong_type(loaded: Result<(), WrongType>) -> Result<bool, WrongType> {
    match loaded {
        Ok(()) => Ok(false),
        Err(wrong) => wrong.ignore_if_allowed().map(|()| true),
    }
}

#[inline]
fn rank_of(cell: ExpressionCell<'_>) -> RankedPart<i64> {
    match cell {
        ExpressionCell::Number(number) => i64::try_from(number).map_or(RankedPart::Bad, RankedPart::Valid),
        ExpressionCell::Bad => RankedPart::Bad,
        _ => RankedPart::Null,
    }
}

/// The label stored with a rank: text, or the digits of an integer.
fn label(cell: ExpressionCell<'_>, text_bytes_max: usize) -> RankedPart<Cow<'_, str>> {
    match cell {
        ExpressionCell::Number(number) => {
            i64::try_from(number).map_or(RankedPart::Bad, |number| RankedPart::Valid(Cow::Owned(number.to_string())))
        }
        ExpressionCell::Bool(truth) => RankedPart::Valid(Cow::Borrowed(if truth { "1" } else { "0" })),
        ExpressionCell::Text(text) if text.len() <= text_bytes_max => RankedPart::Valid(Cow::Borrowed(text)),
        ExpressionCell::Text(_) | ExpressionCell::Bad => RankedPart::Bad,
        ExpressionCell::Null
        | ExpressionCell::Float(_)
        | ExpressionCell::Timestamp(_)
        | ExpressionCell::Collection(_) => RankedPart::Null,
    }
}

/// Evaluates a condition. All its fields are loaded first, so short-circuiting cannot hide a wrong type.
fn holds<'r>(
    condition: &Condition,
    inputs: &ExpressionInputs,
    cells: &mut RecordCells<'r>,
    event: &ProjectionInput<'r>,
) -> Result<bool, WrongType> {
    cells.load(&condition.needs, inputs, event)?;
    Ok(condition.filter.holds(&cells.row(event)))
}
