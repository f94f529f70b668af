//! Classifies one record and computes its row for each view. Earlier records matter only through the partition's
//! maximum event time.

use featuregrid_protocol::erasure::ErasureKey;
use featuregrid_protocol::expression::{Expression, FailureTest};
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::ids::{ColumnId, Offset, PartitionId, ViewId};
use featuregrid_protocol::plan::{
    JoinKey, LatenessClock, Measure, MeasureType, Plan, ReadingVersion, UndatedPolicy, ViewPlan,
};
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::{key, limits};

use crate::expression::ReferenceValue;
use crate::field::{self, ReferenceFields, ReferenceTypeError};
use crate::item::ReferenceItem;
use crate::json::ReferenceJson;
use crate::lenient;
use crate::log::ReferenceRecord;
use crate::{explode, timestamp, wide};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReferenceVerdict {
    Tombstone,
    DeadLettered,
    Late,
    Unmatched,
    Routed,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ClassifiedRecord {
    pub(crate) verdict: ReferenceVerdict,
    /// The newest event time, if the record passed the source-level checks.
    pub(crate) accepted_time: Option<Timestamp>,
    /// For each event, every view whose filter matched; `None` if the view rejects the event.
    pub(crate) views: Vec<(ViewId, Option<ReferenceKeyedRow>)>,
}

/// A row and the canonical bytes of its key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ReferenceKeyedRow {
    pub(crate) key: Vec<u8>,
    pub(crate) row: ReferenceRow,
}

/// Where an event is in its source; breaks ties between equal event times.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ReferencePlace {
    pub(crate) partition: PartitionId,
    pub(crate) offset: Offset,
    /// The index of the event among the rows of its record.
    pub(crate) row: usize,
}

/// The text of an event id, and the number of the row if several share it.
type ReferenceId = (String, Option<usize>);

/// An event's contribution to one key of one view.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ReferenceRow {
    pub(crate) ts: Timestamp,
    pub(crate) at: ReferencePlace,
    /// The event id, if the record has one.
    pub(crate) id: Option<ReferenceId>,
    /// Inputs of the measures that match the row.
    pub(crate) measures: Vec<(ColumnId, ReferenceInput)>,
    /// The backfill for whose ladders it was computed; `None` for the row of the definitions in force.
    pub(crate) backfill: Option<ControlIndex>,
    /// The list in which its id is known, and the time from which the retention counts.
    pub(crate) known_as: (ViewId, Timestamp),
    /// Whether its entity was erased later. It is still counted, and its id stays known.
    pub(crate) is_erased: bool,
}

impl ReferenceRow {
    pub(crate) fn input(&self, column: ColumnId) -> Option<&ReferenceInput> {
        self.measures.iter().find(|(id, _)| *id == column).map(|(_, input)| input)
    }
}

/// A contribution to one measure.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ReferenceInput {
    /// Counted, without a value.
    Counted,
    Value(ReferenceItem),
    /// An unscaled number of `decimal(38, s)`.
    Wide(i128),
    /// Rank and value.
    Ranked(i64, ReferenceItem),
    /// Not a finite number of the domain, a text that is too long, or an event whose filter is undecided.
    Bad,
    /// A row of the view, although the view's filter is undecided.
    Uncertain,
}

impl ReferenceInput {
    /// Converts the result of a measure's expression; `None` if it is null.
    fn of(value: ReferenceValue, text_bytes_max: usize) -> Option<Self> {
        match value {
            ReferenceValue::Null => None,
            ReferenceValue::Number(number) => {
                Some(i64::try_from(number).map_or(Self::Bad, |it| Self::Value(ReferenceItem::Number(it))))
            }
            ReferenceValue::Bool(truth) => Some(Self::Value(ReferenceItem::Bool(truth))),
            ReferenceValue::Text(text) if text.len() <= text_bytes_max => Some(Self::Value(ReferenceItem::Text(text))),
            ReferenceValue::Text(_) | ReferenceValue::Bad => Some(Self::Bad),
            ReferenceValue::Timestamp(at) => Some(Self::Value(ReferenceItem::Timestamp(at))),
            ReferenceValue::List(fields) => Some(Self::record(fields)),
            ReferenceValue::Float(_) | ReferenceValue::Histogram { .. } => {
                unreachable!("no measure takes a float or a histogram")
            }
        }
    }

    /// A null field keeps its place, and a bad one spoils the record.
    fn record(fields: Vec<ReferenceValue>) -> Self {
        let mut items = Vec::new();
        for field in fields {
            items.push(match Self::of(field, limits::TEXT_BYTES_MAX) {
                None => None,
                Some(Self::Value(item)) => Some(item),
                Some(_) => return Self::Bad,
            });
        }
        Self::Value(ReferenceItem::Record(items))
    }

    fn wide(value: ReferenceValue) -> Option<Self> {
        match value {
            ReferenceValue::Number(number) => Some(wide::within_digits(&number.into()).map_or(Self::Bad, Self::Wide)),
            absent => Self::of(absent, 0),
        }
    }

    /// `None` if rank or value is null.
    fn ranked(rank: ReferenceValue, value: ReferenceValue, text_bytes_max: usize) -> Option<Self> {
        Some(match (Self::of(rank, 0)?, Self::of(value, text_bytes_max)?) {
            (Self::Value(ReferenceItem::Number(rank)), Self::Value(value)) => Self::Ranked(rank, value),
            _ => Self::Bad,
        })
    }
}

/// Classifies a record under the plan in force. `max_event_time` is the partition's maximum event time before it.
/// If one of its events has a `skipped` key, it has no rows.
pub(crate) fn classify(
    plan: &Plan,
    partition: PartitionId,
    record: &ReferenceRecord,
    max_event_time: Timestamp,
    skipped: &[&ErasureKey],
) -> ClassifiedRecord {
    let refused = |verdict| ClassifiedRecord { verdict, accepted_time: None, views: Vec::new() };
    let Some(source) = plan.sources.get(usize::from(partition.source().0)) else {
        unreachable!("{partition} is of no source of the plan in force")
    };
    let Some(payload) = &record.payload else { return refused(ReferenceVerdict::Tombstone) };
    let lacks_timestamp = source.undated == UndatedPolicy::Reject && record.log_timestamp == Timestamp::MAX;
    if lacks_timestamp || payload.len() > limits::RECORD_BYTES_MAX {
        return refused(ReferenceVerdict::DeadLettered);
    }
    let repaired = (source.reading == ReadingVersion::Two).then(|| lenient::repair_payload(payload));
    let payload = repaired.as_ref().unwrap_or(payload);
    let json =
        ReferenceJson::object(payload).or_else(|| ReferenceJson::parse(repaired.as_ref()?, &["[", "\"{", "\"["]));
    let Some(json) = json else { return refused(ReferenceVerdict::DeadLettered) };
    let texts =
        source.explode.as_ref().map(|path| explode::rows(&String::from_utf8_lossy(payload), path, source.reading));
    let events = match &texts {
        None => vec![json],
        Some(texts) => texts.iter().map(|text| ReferenceJson::value(text.trim())).collect(),
    };
    let time = &source.event_timestamp;
    let times: Option<Vec<Timestamp>> =
        events.iter().map(|json| timestamp::by_rules(&lenient::find(json, time), &time.rules, true)).collect();
    let Some(times) = times.filter(|times| times.len() <= limits::RECORD_ROWS_MAX) else {
        return refused(ReferenceVerdict::DeadLettered);
    };
    let is_ahead =
        |ts: &Timestamp| i128::from(ts.0) - i128::from(record.log_timestamp.0) > i128::from(source.max_skew.0);
    if times.iter().any(is_ahead) {
        return refused(ReferenceVerdict::DeadLettered);
    }
    let clock = match source.lateness_clock {
        LatenessClock::EventTime => max_event_time,
        LatenessClock::AppendTime => record.log_timestamp,
    };
    let is_behind = |ts: &Timestamp| i128::from(clock.0) - i128::from(ts.0) > i128::from(source.allowed_lateness.0);
    let was_late = |ts: &Timestamp| {
        let mut earlier = source.past.earlier_rules.iter();
        earlier.any(|rules| rules.maxima.get(&partition).is_some_and(|max| *max - *ts > rules.lateness_horizon))
    };
    if times.iter().any(|ts| is_behind(ts) || was_late(ts)) && !record.admit {
        return refused(ReferenceVerdict::Late);
    }
    let is_id_shared =
        source.event_id.as_ref().zip(source.explode.as_ref()).is_some_and(|(id, list)| !id.path.starts_with(list));
    let mut views = Vec::new();
    for (number, (json, &ts)) in events.iter().zip(&times).enumerate() {
        let fields = ReferenceFields::new(source, json);
        if skipped.iter().any(|key| fields.has_key(key)) {
            views.clear();
            break;
        }
        let at = ReferencePlace { partition, offset: record.offset, row: number };
        let id = source.event_id.as_ref().map_or(Ok(None), |id| field::id(json, id));
        // An id outside the rows identifies a row together with its number.
        let id = id.map(|id| id.map(|id| (id, is_id_shared.then_some(number))));
        for view in plan.views.iter().filter(|view| view.source == partition.source()) {
            match row(view, &fields, ts, at, &id, source.level) {
                Ok(None) => {}
                Ok(Some(row)) => views.push((view.id, Some(row))),
                Err(ReferenceTypeError) => views.push((view.id, None)),
            }
        }
    }
    let verdict = if views.is_empty() {
        ReferenceVerdict::Unmatched
    } else if views.iter().all(|(_, row)| row.is_none()) {
        ReferenceVerdict::DeadLettered
    } else {
        ReferenceVerdict::Routed
    };
    ClassifiedRecord { verdict, accepted_time: times.into_iter().max(), views }
}

/// The row of a view, or `None` if its filter does not match.
fn row(
    view: &ViewPlan,
    fields: &ReferenceFields<'_>,
    ts: Timestamp,
    at: ReferencePlace,
    id: &Result<Option<ReferenceId>, ReferenceTypeError>,
    level: FormatLevel,
) -> Result<Option<ReferenceKeyedRow>, ReferenceTypeError> {
    let holds = |filter: &Option<Expression>| match filter {
        None => Ok(true),
        Some(filter) => Ok(fields.evaluate(filter, ts)? == ReferenceValue::Bool(true)),
    };
    let flags_filters = level >= FormatLevel::UNDECIDED_FILTERS;
    let is_undecided = |filter: &Option<Expression>| {
        flags_filters && filter.as_ref().is_some_and(|filter| is_undecided(filter, fields, ts))
    };
    let is_uncertain = is_undecided(&view.filter);
    if !holds(&view.filter)? && !is_uncertain {
        return Ok(None);
    }
    let mut parts = Vec::new();
    for (_, key) in &view.keys {
        // A null key is as unusable as one of a wrong type.
        let part = match key {
            JoinKey::Field(slot) => fields.key_part(*slot)?.ok_or(ReferenceTypeError)?,
            JoinKey::Computed(expression) => match fields.evaluate(expression, ts)? {
                ReferenceValue::Text(text) => text,
                ReferenceValue::Number(number) => number.to_string(),
                _ => return Err(ReferenceTypeError),
            },
        };
        if part.len() > limits::KEY_PART_BYTES_MAX {
            return Err(ReferenceTypeError);
        }
        parts.push(part);
    }
    let mut key = Vec::new();
    key::encode(parts.iter().map(String::as_str), &mut key);
    let id = id.clone()?;
    let mut measures = Vec::new();
    for measure in &view.measures {
        let is_included = holds(&measure.filter);
        if let (Some(filter), Err(ReferenceTypeError)) = (&measure.filter, is_included) {
            fields.evaluate_ignoring(filter, ts)?;
            measures.extend((flags_filters || measure.value.is_some()).then_some((measure.id, ReferenceInput::Bad)));
        }
        if is_undecided(&measure.filter) {
            measures.push((measure.id, ReferenceInput::Bad));
        }
        if is_included != Ok(true) {
            continue;
        }
        let input = match (&measure.value, &measure.rank) {
            (None, _) => Some(ReferenceInput::Counted),
            (Some((value, MeasureType::WideDecimals(_))), _) => {
                ReferenceInput::wide(fields.evaluate_ignoring(value, ts)?)
            }
            (Some((value, _)), None) => {
                ReferenceInput::of(fields.evaluate_ignoring(value, ts)?, measure.text_bytes_max())
            }
            (Some((value, _)), Some(rank)) => {
                let [rank, value] = [fields.evaluate_ignoring(rank, ts)?, fields.evaluate_ignoring(value, ts)?];
                ReferenceInput::ranked(rank, value, measure.text_bytes_max())
            }
        };
        let has_wrong_type = |expression| fields.evaluate(expression, ts).is_err();
        let mut expressions = measure.value.iter().map(|(value, _)| value).chain(&measure.rank);
        let input = match &measure.value {
            Some((record, MeasureType::Records)) if has_wrong_type(record) => Some(ReferenceInput::Bad),
            _ => input.or_else(|| expressions.any(has_wrong_type).then_some(ReferenceInput::Bad)),
        };
        measures.extend(input.map(|input| (measure.id, input)));
    }
    if is_uncertain {
        for (id, input) in &mut measures {
            let is_all_rows =
                |measure: &Measure| measure.id == *id && measure.filter.is_none() && measure.value.is_none();
            *input =
                if view.measures.iter().any(is_all_rows) { ReferenceInput::Uncertain } else { ReferenceInput::Bad };
        }
    }
    Ok(Some(ReferenceKeyedRow {
        key,
        row: ReferenceRow { ts, at, id, measures, backfill: None, known_as: (view.ids(), ts), is_erased: false },
    }))
}

/// Whether a filter whose fields have the right types is null because a part of it has failed.
fn is_undecided(filter: &Expression, fields: &ReferenceFields<'_>, ts: Timestamp) -> bool {
    let has_failed = |test: &FailureTest| match test {
        FailureTest::IsBad(value) => fields.evaluate(value, ts) == Ok(ReferenceValue::Bad),
        FailureTest::IsTrue(sign) => fields.evaluate(sign, ts) == Ok(ReferenceValue::Bool(true)),
    };
    matches!(fields.evaluate(filter, ts), Ok(ReferenceValue::Null | ReferenceValue::Bad))
        && filter.failure_tests().iter().any(has_failed)
}
