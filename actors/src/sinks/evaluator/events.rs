//! Computes the sink record that one event triggers. A late event may also trigger a *correction*: a new record for an
//! interval that was already sent.
//!
//! A *trigger row* carries the event's key and the fields that the sink needs. A record stores its values in *slots*.
//!
//! `enabled(Mutation::..)` guards a deliberate bug that only the simulator turns on. In production it is false.

use std::sync::Arc;

use featuregrid_protocol::ids::TopicId;
use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::plan::sink::{ConditionStage, SinkSlot};
use featuregrid_protocol::row::{PackedTexts, Position};
use featuregrid_protocol::sinks::{SinkFailure, SinkRecord};
use featuregrid_protocol::time::{Span, Timestamp};

use super::{RangeContext, SinkEvaluator, TriggerOutcome};
use crate::decode::trigger::parse_input;
use crate::sinks::dead_letters::without_values;
use crate::sinks::encode::{event_id, interval_id};
use crate::sinks::feed::TriggerRow;

#[derive(Clone, Debug)]
pub(in crate::sinks) struct EventTrigger {
    pub(in crate::sinks) row: Arc<TriggerRow>,
    pub(in crate::sinks) topic: TopicId,
    /// For a correction, the end of the interval that was sent before the event arrived.
    pub(in crate::sinks) corrects: Option<Timestamp>,
}

impl SinkEvaluator {
    /// Returns `None` if the event is a duplicate, which triggers nothing.
    pub(super) fn evaluate_event(
        &self,
        context: &mut RangeContext<'_>,
        trigger: &EventTrigger,
    ) -> Option<TriggerOutcome> {
        let TriggerRow { partition, head, key, view, id, .. } = &*trigger.row;
        if id.is_some_and(|id| context.shard.directory().was_duplicate(*partition, *view, head, id))
            && !enabled(Mutation::S12CopiesTrigger)
        {
            return None;
        }

        let mut record = match trigger.corrects {
            Some(end) => SinkRecord { is_correction: true, ..self.new_record(interval_id(key, end), key.clone(), end) },
            None => {
                let record_id = event_id(trigger.topic, *partition, head.place);
                // Evaluate one tick after the event, so that the features include it.
                SinkRecord { at: head.ts + Span::TICK, ..self.new_record(record_id, key.clone(), head.ts) }
            }
        };
        record.event = Some(Position { partition: *partition, offset: head.place.offset() });

        let filled = if record.is_correction { Ok(()) } else { self.fill_inputs(&trigger.row, &mut record) };
        // Check for an erasure first, so that an erased event leaves no dead letter either.
        if self.is_erased(&record) {
            return Some(TriggerOutcome::Filtered);
        }
        if let Err((reason, why)) = filled {
            return Some(TriggerOutcome::Failed(without_values(&record, reason, &why)));
        }

        // Check the conditions that need only the event before reading any features.
        Some(if self.passes(&record, ConditionStage::Event) {
            self.complete(context, record)
        } else {
            TriggerOutcome::Filtered
        })
    }

    /// Writes the event's fields into the record. Fields are matched by name, because the row may have been decoded
    /// under earlier definitions (trace S9 in docs/internals/protocols.md).
    fn fill_inputs(&self, row: &TriggerRow, record: &mut SinkRecord) -> Result<(), (SinkFailure, String)> {
        // In a trigger row, `bad` is set if the fields were too large to carry.
        if row.head.bad != 0 {
            return Err((
                SinkFailure::TooLarge,
                "a field is longer than 4 KiB (1 KiB below format level 5), or the fields of one log record than 256 KiB".to_owned(),
            ));
        }

        // The first text is the trace header, or empty. One text for each input of `row.sink` follows.
        let mut texts = PackedTexts::of(&row.texts);
        record.traceparent = texts.next().filter(|text| !text.is_empty()).map(str::to_owned);

        let is_same = |one: &SinkSlot, other: &SinkSlot| {
            one.of == other.of && one.name.trim_start_matches("event.") == other.name.trim_start_matches("event.")
        };
        for (at, _) in &self.sink.inputs {
            let slot = &self.sink.slots[*at];
            // `texts` is `Copy`, so each search starts at the row's first input.
            let mut carried = row.sink.inputs.iter().map(|(index, _)| &row.sink.slots[*index]).zip(texts);
            let Some((_, text)) = carried.find(|(carried_slot, _)| is_same(carried_slot, slot)) else {
                return Err((
                    SinkFailure::Redefined,
                    format!("the event was decoded before the sink needed `{}`", slot.name),
                ));
            };
            record.values[*at] = parse_input(text, slot.of);
        }
        Ok(())
    }
}
