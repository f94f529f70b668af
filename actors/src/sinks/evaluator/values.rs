//! Fills the slots of a record, and checks the conditions on them.

use std::collections::BTreeMap;

use featuregrid_protocol::expression::ValueType;
use featuregrid_protocol::ids::{Offset, SourceId};
use featuregrid_protocol::key;
use featuregrid_protocol::plan::ResultType;
use featuregrid_protocol::plan::sink::{ConditionStage, ResultSlots, SinkTrigger, SinkView, SlotIndex};
use featuregrid_protocol::plan::{ReadableView, RequestValue, ViewPlan};
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::request::{RawRequestValue, TypedRequestColumns, TypedRequestValue};
use featuregrid_protocol::sinks::SinkRecord;
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_protocol::value::{FeatureReading, Value, ValueStatus};
use serde_json::json;

use super::SinkEvaluator;
use crate::shard::ViewReading;
use crate::sinks::encode::with_row;

impl SinkEvaluator {
    /// A record with only its keys and its time.
    #[must_use]
    pub fn new_record(&self, id: String, key: Vec<u8>, time: Timestamp) -> SinkRecord {
        let mut values = vec![Value::Null; self.sink.slots.len()];
        Self::fill_keys(&mut values, &self.sink.views[0], &key);
        values[self.sink.columns - 1] = Value::Int(time.0.into());
        if let Some(slot) = self.sink.inexact_input {
            values[slot] = Value::Bool(false);
        }
        SinkRecord { id, key, values, at: time, index: self.plan.index, ..SinkRecord::default() }
    }

    /// The offsets at which a read index includes the triggering events before `ends`. A parent and its derived sources
    /// have the same events; other sources are left out.
    #[must_use]
    pub fn offsets_of_events(&self, read: usize, ends: &OffsetVector) -> OffsetVector {
        let sources = self.plan.stored_views(read).map(|view| view.source).filter(|it| self.shares_events(*it));
        OffsetVector(
            sources.flat_map(|source| ends.0.iter().map(move |(it, end)| (it.in_source(source), *end))).collect(),
        )
    }

    /// Whether a source has the events that trigger the sink.
    #[must_use]
    pub fn shares_events(&self, source: SourceId) -> bool {
        self.plan.root_source(source) == self.plan.root_source(self.sink.source)
    }

    /// Whether it reads a view of a source that is derived from its own. The lookups of that wait for the frames that
    /// pacing would hold.
    #[must_use]
    pub fn reads_derived_copy(&self) -> bool {
        let mut views = self.sink.views.iter().flat_map(|it| self.plan.stored_views(it.view));
        views.any(|view| self.plan.derived(view.source).is_some_and(|derived| derived.parent == self.sink.source))
    }

    /// When a view of another entity is read. The sink's own views may have moved the record to a later time, which
    /// would show rows of a table that came after the event.
    #[must_use]
    pub fn lookup_time(&self, view: &SinkView, record: &SinkRecord) -> Timestamp {
        let has_table = || self.plan.stored_views(view.view).any(|view| self.plan.is_table(view.source));
        match record.values[self.sink.columns - 1] {
            Value::Int(time)
                if record.event.is_some() && !record.is_correction && !self.sink.is_cache() && has_table() =>
            {
                Timestamp(time as i64) + Span::TICK
            }
            _ => record.at,
        }
    }

    pub fn fill_keys(values: &mut [Value], view: &SinkView, key: &[u8]) {
        view.keys.iter().zip(key::parts(key)).for_each(|(slot, part)| values[*slot] = Value::Text(part.into()));
    }

    /// `None` if the evaluation time is out of range.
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
        if let Some(flag) = self.sink.inexact_input.filter(|_| reading.inexact_input) {
            record.values[flag] = Value::Bool(true);
        }
        record.values[slot] = Self::slot_value(reading.value);
    }

    /// A result in the form that slots have.
    fn slot_value(result: Value) -> Value {
        if let Value::Timestamp(at) = result { Value::Int(at.0.into()) } else { result }
    }

    /// Notes in the slot `tokens`, if the sink has it, when and at which offsets a read index was read.
    pub fn add_token(&self, record: &mut SinkRecord, read: usize, as_of: Timestamp, token: &OffsetVector) {
        let Some(slot) = self.sink.tokens else { return };
        let offsets: BTreeMap<&str, BTreeMap<u32, Offset>> = match self.plan.readable(read) {
            ReadableView::Stored(view) => {
                let own = token.0.iter().filter(|(partition, _)| partition.source() == view.source);
                [(&*self.plan.source_of(view).name, own.map(|(partition, next)| (partition.number(), *next)).collect())]
                    .into()
            }
            ReadableView::Joined(_) => BTreeMap::new(),
        };
        let known = if let Value::Text(json) = &record.values[slot] { serde_json::from_str(json).ok() } else { None };
        let mut tokens: serde_json::Map<_, _> = known.unwrap_or_default();
        tokens.entry(self.plan.read_name(read)).or_insert(json!({ "as_of": as_of.to_string(), "offsets": offsets }));
        record.values[slot] = Value::Text(serde_json::Value::Object(tokens).to_string().into());
    }

    /// The key of the record's entity in a view; `None` if a part is null.
    #[must_use]
    pub fn key_in(&self, view: &ViewPlan, record: &SinkRecord) -> Option<Vec<u8>> {
        let part =
            |(name, _): &(String, _)| match &record.values[self.sink.slots.iter().position(|it| it.name == *name)?] {
                Value::Text(text) => Some(&**text),
                _ => None,
            };
        let parts = view.keys.iter().map(part).collect::<Option<Vec<_>>>()?;
        Some(self.plan.encode_read_key(view, parts.into_iter()))
    }

    /// One row per record. A field that does not fit the declared type is null.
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
        let columns = self.plan.readable(read).request().iter().map(|declared| {
            let is_namesake = |other: &RequestValue| other.name == declared.name;
            let slot =
                &self.plan.readable(view.view).request().iter().position(is_namesake).and_then(|at| view.request[at]);
            let typed =
                |record: &SinkRecord| TypedRequestValue::read(&raw((*slot)?, &record.values[(*slot)?]), declared.kind);
            records.iter().map(|record| typed(record).unwrap_or_default()).collect()
        });
        columns.collect()
    }

    #[must_use]
    pub fn passes(&self, record: &SinkRecord, stage: ConditionStage) -> bool {
        let mut conditions = self.sink.conditions.iter().zip(&self.conditions).filter(|(it, _)| it.stage == stage);
        let holds = conditions.all(|(condition, (filter, inputs))| {
            with_row(&self.sink, record, inputs, |row| filter.holds(row)) == condition.must_hold
        });
        holds && (stage != ConditionStage::Features || !self.is_unchanged(record))
    }

    /// A cache is written at every event: one that changes nothing at its own time may still change the newest values.
    fn is_unchanged(&self, record: &SinkRecord) -> bool {
        let compares = self.sink.trigger == SinkTrigger::Change && !self.sink.is_cache();
        let pairs = self.sink.views.iter().flat_map(|view| view.current.slots.iter().zip(&view.previous.slots));
        let mut listed = pairs.filter(|(now, _)| **now < self.sink.columns);
        compares
            && record.event.is_some()
            && !record.is_correction
            && listed.all(|(now, before)| record.values[*now] == record.values[*before])
    }
}
