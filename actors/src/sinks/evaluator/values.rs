//! Fills in the values of a sink record, and checks the sink's conditions on them.
//!
//! Each value has a *slot*, its index in `record.values`. Only the first `sink.columns` slots are sent. A parameter
//! named `read` is the number of a view in `plan.reads()`.
//!
//! A *joined view* is computed from several *stored views*. A *derived source* repeats the events of its *parent* with
//! looked-up fields. A *cache* is a destination (Redis) that stores only the newest record of each key.

use featuregrid_protocol::expression::ValueType;
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::key;
use featuregrid_protocol::plan::ResultType;
use featuregrid_protocol::plan::sink::{ConditionStage, ResultSlots, SinkTrigger, SinkView, SlotIndex};
use featuregrid_protocol::plan::{RequestValue, ViewPlan};
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::request::{RawRequestValue, TypedRequestColumns, TypedRequestValue};
use featuregrid_protocol::sinks::SinkRecord;
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_protocol::value::{FeatureReading, Value, ValueStatus};

use super::{SinkEvaluator, TriggerOutcome};
use crate::shard::ViewReading;
use crate::sinks::encode::with_row;
use crate::sinks::served_call::token_entry;

impl SinkEvaluator {
    /// A record with only its keys and its time.
    #[must_use]
    pub fn new_record(&self, id: String, key: Vec<u8>, time: Timestamp) -> SinkRecord {
        let mut values = vec![Value::Null; self.sink.slots.len()];
        // The first view belongs to the sink's own entity.
        Self::fill_keys(&mut values, &self.sink.views[0], &key);
        values[self.time_slot()] = Value::Int(time.0.into());
        if let Some(slot) = self.sink.inexact_input {
            values[slot] = Value::Bool(false);
        }
        SinkRecord { id, key, values, at: time, index: self.plan.index, ..SinkRecord::default() }
    }

    /// The record's time is the last column that is sent.
    fn time_slot(&self) -> usize {
        self.sink.columns - 1
    }

    /// The offsets that the view `read` must have reached to include the triggering events before `ends`. A parent and
    /// its derived sources have the same events; other sources are left out.
    #[must_use]
    pub fn offsets_of_events(&self, read: usize, ends: &OffsetVector) -> OffsetVector {
        let sources =
            self.plan.reads().stored_views(read).map(|view| view.source).filter(|source| self.shares_events(*source));
        OffsetVector(
            sources
                .flat_map(|source| ends.0.iter().map(move |(partition, end)| (partition.in_source(source), *end)))
                .collect(),
        )
    }

    /// Whether a source has the events that trigger the sink.
    #[must_use]
    pub fn shares_events(&self, source: SourceId) -> bool {
        self.plan.sources.root_source(source) == self.plan.sources.root_source(self.sink.source)
    }

    /// Whether the sink reads a view of a source that is derived from the sink's source. Such a sink must not delay
    /// ingest: it waits for the derived source, whose lookups wait for that ingest.
    #[must_use]
    pub fn reads_derived_copy(&self) -> bool {
        let mut views = self.sink.views.iter().flat_map(|view| self.plan.reads().stored_views(view.view));
        views.any(|view| {
            self.plan.sources.derived(view.source).is_some_and(|derived| derived.parent == self.sink.source)
        })
    }

    /// The time at which a view of another entity is read, normally the record's evaluation time `at`.
    ///
    /// `at` starts one tick after the event, but rounding in the sink's own views may have moved it to a later time. A
    /// table would then show rows from after the event. So a table is read one tick after the original event time,
    /// which the record's time column still has.
    #[must_use]
    pub fn lookup_time(&self, view: &SinkView, record: &SinkRecord) -> Timestamp {
        let has_table =
            || self.plan.reads().stored_views(view.view).any(|stored| self.plan.sources.has_table_log(stored.source));
        // Intervals, their corrections and caches are not evaluated at the time of an event.
        let is_at_event = record.event.is_some() && !record.is_correction && !self.sink.is_cache();
        match record.values[self.time_slot()] {
            Value::Int(event_time) if is_at_event && has_table() => Timestamp(event_time as i64) + Span::TICK,
            _ => record.at,
        }
    }

    pub fn fill_keys(values: &mut [Value], view: &SinkView, key: &[u8]) {
        for (slot, part) in view.keys.iter().zip(key::parts(key)) {
            values[*slot] = Value::Text(part.into());
        }
    }

    /// Writes a reading into the `wanted` slots. Returns `None` if the evaluation time is out of range.
    pub fn fill(&self, record: &mut SinkRecord, wanted: &ResultSlots, reading: ViewReading) -> Option<()> {
        for (slot, feature) in wanted.slots.iter().zip(reading.readings) {
            if feature.status == ValueStatus::OutOfRange {
                return None;
            }
            self.fill_slot(record, *slot, feature);
        }
        Some(())
    }

    pub fn fill_slot(&self, record: &mut SinkRecord, slot: SlotIndex, reading: FeatureReading) {
        if reading.inexact_input
            && let Some(flag) = self.sink.inexact_input
        {
            record.values[flag] = Value::Bool(true);
        }
        record.values[slot] = Self::slot_value(reading.value);
    }

    /// Converts a result for a slot, which stores a timestamp as an integer.
    pub(super) fn slot_value(result: Value) -> Value {
        if let Value::Timestamp(at) = result { Value::Int(at.0.into()) } else { result }
    }

    /// Records the time and the offsets (the *token*) at which the view `read` was read, if the sink has a `tokens`
    /// slot. The slot holds a JSON object with one entry per view, and the first entry for a view stays.
    pub fn add_token(&self, record: &mut SinkRecord, read: usize, as_of: Timestamp, token: &OffsetVector) {
        let Some(slot) = self.sink.tokens else { return };
        let known = if let Value::Text(json) = &record.values[slot] { serde_json::from_str(json).ok() } else { None };
        let mut tokens: serde_json::Map<_, _> = known.unwrap_or_default();
        tokens.entry(self.plan.reads().read_name(read)).or_insert(token_entry(&self.plan, read, as_of, token));
        record.values[slot] = Value::Text(serde_json::Value::Object(tokens).to_string().into());
    }

    /// The key of the record's entity in a view; `None` if a part is null.
    #[must_use]
    pub fn key_in(&self, view: &ViewPlan, record: &SinkRecord) -> Option<Vec<u8>> {
        let part = |(name, _): &(String, _)| {
            let slot = self.sink.slots.iter().position(|slot| slot.name == *name)?;
            match &record.values[slot] {
                Value::Text(text) => Some(&**text),
                _ => None,
            }
        };
        let parts = view.keys.iter().map(part).collect::<Option<Vec<_>>>()?;
        Some(self.plan.key_encoder().encode_read_key(view, parts.into_iter()))
    }

    /// The request values for reading `view`, one row per record. A field that does not fit the declared type is null.
    #[must_use]
    pub fn request_values(&self, view: &SinkView, records: &[&SinkRecord]) -> TypedRequestColumns {
        self.request_values_of(view, view.view, records)
    }

    /// Like [`Self::request_values`], for one of the reads of a joined view.
    #[must_use]
    pub fn request_values_of(&self, view: &SinkView, read: usize, records: &[&SinkRecord]) -> TypedRequestColumns {
        let raw = |slot: usize, value: &Value| match (value, self.sink.slots[slot].of) {
            (Value::Null, _) => RawRequestValue::Null,
            (Value::Int(micros), ResultType::Scalar(ValueType::Timestamp)) => {
                RawRequestValue::Timestamp(Timestamp(*micros as i64))
            }
            (Value::Text(text), _) => RawRequestValue::Text(text.to_string().into()),
            (value, _) => RawRequestValue::Text(value.to_string().into()),
        };

        // For each request value that `read` declares, find the one of the same name in `view`, and the slot that
        // supplies it.
        let columns = self.plan.reads().readable(read).request().iter().map(|declared| {
            let has_same_name = |other: &RequestValue| other.name == declared.name;
            let index_in_view = self.plan.reads().readable(view.view).request().iter().position(has_same_name);
            let slot = index_in_view.and_then(|at| view.request[at]);
            let typed = |record: &SinkRecord| {
                let slot = slot?;
                TypedRequestValue::read(&raw(slot, &record.values[slot]), declared.kind)
            };
            records.iter().map(|record| typed(record).unwrap_or_default()).collect()
        });
        columns.collect()
    }

    /// Applies the conditions to a record that logs a call, and so is complete from the start.
    #[must_use]
    pub fn filter_logged(&self, record: SinkRecord) -> TriggerOutcome {
        let passes = self.passes(&record, ConditionStage::Event) && self.passes(&record, ConditionStage::Features);
        if passes { TriggerOutcome::Record(record) } else { TriggerOutcome::Filtered }
    }

    /// Whether the record meets the conditions whose inputs become known at `stage`.
    #[must_use]
    pub fn passes(&self, record: &SinkRecord, stage: ConditionStage) -> bool {
        let mut conditions =
            self.sink.conditions.iter().zip(&self.conditions).filter(|(condition, _)| condition.stage == stage);
        let holds = conditions.all(|(condition, (filter, inputs))| {
            // `must_hold` is false for a negated condition. For example, `becomes: spend > 100` is compiled into two
            // conditions: the comparison must hold now, and must not hold for the values before the event.
            with_row(&self.sink, record, inputs, |row| filter.holds(row)) == condition.must_hold
        });
        holds && (stage != ConditionStage::Features || !self.is_unchanged(record))
    }

    /// Whether a sink that triggers on changes should drop the record, because its event changed no listed feature. A
    /// cache is written at every event: one that changes nothing at its own time may still change the newest values.
    fn is_unchanged(&self, record: &SinkRecord) -> bool {
        let compares = self.sink.trigger == SinkTrigger::Change && !self.sink.is_cache();
        let is_event_record = record.event.is_some() && !record.is_correction;
        if !compares || !is_event_record {
            return false;
        }

        let pairs = self.sink.views.iter().flat_map(|view| view.current.slots.iter().zip(&view.previous.slots));
        // Compare only the slots that are sent.
        let mut listed = pairs.filter(|(now, _)| **now < self.sink.columns);
        listed.all(|(now, before)| record.values[*now] == record.values[*before])
    }
}
