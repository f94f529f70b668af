//! Collects the events of one source as the rows of a spine, while a [`TrainingHistory`](super::TrainingHistory)
//! decodes them. An event has a row if it counts: it is not late, a duplicate, erased or replaced by an import.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use featuregrid_protocol::diagnostics::errors::DefinitionErrors;
use featuregrid_protocol::expression::{self, Expression, SplitLimit};
use featuregrid_protocol::ids::{Offset, PartitionId, SourceId, ViewId};
use featuregrid_protocol::key::{self, KeyHash};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::row::{EventId, PackedTexts, Row, RowHead, RowPlace};
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::value::Value;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use super::history::EventOrder;
use crate::decode::{DecodedField, EventColumn, EventColumns, ParsedRecord};
use crate::dedup::KnownIds;
use crate::expression::{CompiledFilter, ExpressionInputs, ExpressionRow, of_result};

/// The memory of an event id while duplicates are searched, and of a further arrival.
const ENTRY_BYTES: usize = 100;

/// The place of an event in the total order of its source, which is the order of these fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct EventPlace {
    /// When the event became visible to reads; `Timestamp::MIN` if that is unknown or does not matter.
    pub arrival: Timestamp,
    pub time: Timestamp,
    pub partition: PartitionId,
    pub offset: Offset,
}

#[derive(Debug)]
struct CollectedEvent {
    place: EventPlace,
    order: EventOrder,
    /// The hashes of the event's id and of all its join keys.
    id: Option<(u128, KeyHash)>,
    /// Where its values begin. `None` if the event has no row, and only makes later copies duplicates.
    first_value: Option<usize>,
}

#[derive(Debug)]
pub struct EventCollector {
    plan: Arc<Plan>,
    source: SourceId,
    times: Range<Timestamp>,
    columns: EventColumns,
    condition: Option<(CompiledFilter, ExpressionInputs)>,
    /// The other sources with the same events, whose arrivals are needed too.
    related: BTreeSet<SourceId>,
    related_arrivals: BTreeMap<(PartitionId, Offset), Timestamp>,
    /// The event that the decoder is working on, with its time and whether it is selected.
    current: Option<(Timestamp, bool)>,
    /// The values of that event, followed by its id.
    current_values: Vec<Value>,
    events: Vec<CollectedEvent>,
    values: Vec<Value>,
    bytes: usize,
}

/// The rows of a spine, in order of time.
#[derive(Debug)]
pub struct EventRows {
    pub columns: Vec<EventColumn>,
    /// The place of each row's event, and the index of its first value.
    rows: Vec<(EventPlace, usize)>,
    values: Vec<Value>,
    related_arrivals: BTreeMap<(PartitionId, Offset), Timestamp>,
}

impl EventCollector {
    #[must_use]
    pub fn new(plan: Arc<Plan>, source: SourceId, times: Range<Timestamp>, related: BTreeSet<SourceId>) -> Self {
        Self {
            columns: EventColumns::new(&plan, source),
            plan,
            source,
            times,
            condition: None,
            related,
            related_arrivals: BTreeMap::new(),
            current: None,
            current_values: Vec::new(),
            events: Vec::new(),
            values: Vec::new(),
            bytes: 0,
        }
    }

    /// Compiles an expression over the columns.
    ///
    /// # Errors
    /// All errors in the text.
    pub fn compile(&self, text: &str) -> Result<Expression, DefinitionErrors> {
        let inputs = Vec::from_iter(self.columns.columns.iter().map(|column| (column.name.as_str(), column.of)));
        expression::read(text, &inputs, /* has_event */ true)
    }

    /// Selects only the events for which a result of [`Self::compile`] is true.
    pub fn set_condition(&mut self, condition: &Expression) {
        let mut inputs = ExpressionInputs::default();
        self.condition = Some((CompiledFilter::new(condition, &mut inputs), inputs));
    }

    /// The approximate memory that the rows need.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Reads an event. [`Self::end_record`] then tells whether it counts.
    pub(super) fn inspect(&mut self, source: SourceId, event: &ParsedRecord<'_>) {
        let Some(time) = event.event_time.filter(|_| source == self.source) else { return };
        let source = &self.plan.sources[source];
        let values = &mut self.current_values;
        self.columns.read_values(source, event, values);
        let is_selected = self.times.contains(&time)
            && self.condition.as_ref().is_none_or(|(filter, inputs)| {
                let cells: SmallVec<_, 8> = inputs.cells().iter().map(|(at, _)| of_result(&values[*at])).collect();
                filter.holds(&ExpressionRow {
                    cells: &cells,
                    event_time: time,
                    tally: None,
                    split_limit: SplitLimit::Long,
                })
            });
        self.columns.read_keys(source, event, values);

        let id = source.event_id.as_ref().and_then(|declared| match event.fields.get(source.fields.len() + 1)? {
            field if field.is_null(&declared.rules) => None,
            DecodedField::Text(text) => Some(text.as_ref().into()),
            field => Some(field.key(declared)?.into()),
        });
        values.push(id.map_or(Value::Null, Value::Text));
        self.current = Some((time, is_selected));
    }

    /// Ends the record at `offset`, which became visible at `arrival`. Its event counts if `is_accepted`.
    pub(super) fn end_record(
        &mut self,
        partition: PartitionId,
        offset: Offset,
        arrival: Timestamp,
        order: EventOrder,
        is_accepted: bool,
    ) {
        if self.related.contains(&partition.source()) {
            self.related_arrivals.insert((partition, offset), arrival);
            self.bytes += ENTRY_BYTES;
        }
        let Some((time, is_selected)) = self.current.take().filter(|_| is_accepted) else { return };

        let is_replaced = self.plan.sources[self.source].is_replaced(partition, offset, time);
        // As in serving, a replaced event of the topic still makes later copies duplicates.
        if is_replaced && (order == EventOrder::Time || partition.is_import()) {
            return;
        }
        let id = self.current_id();
        let first_value = (is_selected && !is_replaced).then_some(self.values.len());
        if first_value.is_some() {
            self.bytes += self.current_values.iter().map(Value::bytes).sum::<usize>();
            self.values.append(&mut self.current_values);
        }
        if first_value.is_some() || id.is_some() {
            self.bytes += size_of::<CollectedEvent>() + id.map_or(0, |_| ENTRY_BYTES);
            let place = EventPlace { arrival, time, partition, offset };
            self.events.push(CollectedEvent { place, order, id, first_value });
        }
    }

    /// An id is only compared among the events of one entity. So a copy is a duplicate in all views if it has the same
    /// join keys.
    fn current_id(&self) -> Option<(u128, KeyHash)> {
        let Value::Text(id) = self.current_values.last()? else { return None };
        let keys = self.columns.columns.iter().zip(&self.current_values).filter(|(column, _)| column.is_key);
        let mut encoded = Vec::new();
        key::encode(keys.map(|(_, value)| if let Value::Text(text) = value { &**text } else { "" }), &mut encoded);
        Some((EventId::of(id, Timestamp::MIN).hash, KeyHash::of(&encoded)))
    }

    #[must_use]
    pub fn finish(mut self) -> EventRows {
        // The sort is stable, so events in order of arrival keep it.
        self.events.sort_by_key(|event| {
            (event.place.partition, (event.order == EventOrder::Time).then_some(event.place.time))
        });

        let source = &self.plan.sources[self.source];
        let mut rows = Vec::new();
        for events in self.events.chunk_by(|one, next| one.place.partition == next.place.partition) {
            let mut known = KnownIds::default();
            let mut max_before = Timestamp::MIN;
            for (number, event) in (0..).zip(events) {
                let EventPlace { time, partition, offset, .. } = event.place;
                let offset = if event.order == EventOrder::Time { number } else { offset };
                let is_new = event.id.is_none_or(|(hash, key)| {
                    let id = EventId { hash, max_before };
                    let head = RowHead {
                        hash: key,
                        ts: time,
                        place: RowPlace::of(offset),
                        present: 0,
                        bad: 0,
                        view: 0,
                        key_len: 0,
                        number_len: 0,
                    };
                    let row = Row { head: &head, key: &[], numbers: &[], texts: PackedTexts::of(""), id: Some(&id) };
                    known.admit(partition, ViewId(0), &row, source.id_rules(partition))
                });
                max_before = max_before.max(time);
                rows.extend(event.first_value.filter(|_| is_new).map(|first| (event.place, first)));
            }
        }

        rows.sort_unstable_by_key(|(place, _)| (place.time, place.partition, place.offset));
        EventRows { columns: self.columns.columns, rows, values: self.values, related_arrivals: self.related_arrivals }
    }
}

impl EventRows {
    pub fn places(&self) -> impl Iterator<Item = EventPlace> + Clone {
        self.rows.iter().map(|(place, _)| *place)
    }

    pub fn retain(&mut self, keep: impl Fn(EventPlace) -> bool) {
        self.rows.retain(|(place, _)| keep(*place));
    }

    /// The values of a column. A join key has texts, whatever its type.
    #[must_use]
    pub fn values(&self, column: usize) -> Vec<&Value> {
        self.rows.iter().map(|(_, first)| &self.values[first + column]).collect()
    }

    /// The id of each event, as text.
    #[must_use]
    pub fn ids(&self) -> Vec<&Value> {
        self.values(self.columns.len())
    }

    /// When an event became visible in a related source, if that has its record.
    #[must_use]
    pub fn arrival_in(&self, source: SourceId, place: EventPlace) -> Option<Timestamp> {
        // An import gives all its sources the same arrivals.
        if place.partition.is_import() {
            return Some(place.arrival);
        }
        self.related_arrivals.get(&(place.partition.in_source(source), place.offset)).copied()
    }
}

#[cfg(test)]
mod tests {
    use featuregrid_protocol::definition::compile;
    use featuregrid_protocol::ids::ControlIndex;

    use super::*;
    use crate::decode::RawRecord;
    use crate::training::{TrainingHistory, TrainingMode, TrainingQueries};

    const DEFINITIONS: &str = "version: 2
project: p
entities: { user: { join_keys: [user] } }
sources:
  s:
    fields: { user: user, amount: { path: amount, type: int } }
    event_timestamp: ts
    event_id: id
    allowed_lateness: 10s
feature_views:
  v: { entity: user, source: s, features: { n: { count: true, window: 1h } } }
";
    const START: i64 = 1_700_000_000;

    /// The offsets of the rows. Each event is its id, its user, its second and its amount.
    fn offsets(events: &[(&str, &str, i64, i64)], from_second: i64, condition: Option<&str>) -> Vec<Offset> {
        let plan = Arc::new(compile(DEFINITIONS, "test", None, ControlIndex(0)).unwrap());
        let times = Timestamp((START + from_second) * 1_000_000)..Timestamp::MAX;
        let mut collector = EventCollector::new(Arc::clone(&plan), SourceId(0), times, BTreeSet::new());
        if let Some(text) = condition {
            collector.set_condition(&collector.compile(text).unwrap());
        }
        let mut history = TrainingHistory::in_memory(&TrainingQueries::new(plan, TrainingMode::AsHappened), 1 << 20);
        history.collector = Some(collector);
        for (offset, (id, user, second, amount)) in (0..).zip(events) {
            let json =
                serde_json::json!({ "id": id, "user": user, "ts": START + second, "amount": amount }).to_string();
            let log_timestamp = Timestamp((START + 100) * 1_000_000);
            let record = RawRecord { offset, log_timestamp, payload: Some(json.as_bytes()), ..RawRecord::default() };
            history.record(PartitionId(0), &record, Some(log_timestamp)).unwrap();
        }
        history.collector.take().unwrap().finish().places().map(|place| place.offset).collect()
    }

    #[test]
    fn rows_are_in_order_of_time_and_lack_late_events_and_copies() {
        let events = [("a", "u", 30, 1), ("b", "u", 25, 1), ("a", "u", 30, 1), ("late", "u", 5, 1), ("a", "w", 30, 1)];
        assert_eq!(offsets(&events, 0, None), [1, 0, 4]);
    }

    #[test]
    fn event_without_a_row_still_makes_its_copy_a_duplicate() {
        let events = [("a", "u", 30, 1), ("a", "u", 30, 9), ("b", "u", 31, 9), ("c", "u", 29, 9)];
        assert_eq!(offsets(&events, 0, Some("amount > 5")), [3, 2]);
        assert_eq!(offsets(&events, 30, None), [0, 2]);
    }
}
