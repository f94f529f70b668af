//! Determines which records of a sink belong to an erased key (docs/internals/protocols.md, section X, rules R2 and
//! R5).
//!
//! An erasure deletes the earlier data of a join key value, such as one `user_id`. A sink's record is a list of values,
//! whose named positions are called slots. A record is dropped if it precedes an erasure and one of its slots has the
//! erased name and value.

use std::sync::Arc;

use super::SinkRecord;
use crate::erasure::{Erasure, ErasureList};
use crate::plan::sink::{EventInput, SinkPlan, SlotIndex};
use crate::plan::{ErasureRules, FieldPlan};
use crate::value::Value;

/// A slot whose value is checked against the erasures of the join key with the same name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SinkKey<'p> {
    pub slot: SlotIndex,
    pub name: &'p str,
    /// Set if the slot holds the raw value of this field, which must first be normalized to a key.
    field: Option<&'p FieldPlan>,
}

impl SinkKey<'_> {
    /// The latest erasure of `value` for this key.
    #[must_use]
    pub fn erasure<'e>(&self, erasures: &'e ErasureList, value: &str) -> Option<&'e Arc<Erasure>> {
        let normalized = self.field.map_or(value.into(), |field| field.text_key(value));
        let among_all_erasures = ..;
        erasures.find(self.name, normalized.as_bytes(), &among_all_erasures)
    }
}

impl<'p> ErasureRules<'p> {
    /// The slots that may identify an entity: the join keys of the sink's views, and the fields of the triggering
    /// event.
    pub fn sink_keys(self, sink: &'p SinkPlan) -> impl Iterator<Item = SinkKey<'p>> {
        // The slot `event.user_id` is checked as the key `user_id`.
        let key_name = move |slot: SlotIndex| sink.slots[slot].name.trim_start_matches("event.");

        let join_key_slots = sink.views.iter().flat_map(|view| &view.keys);
        let join_keys = join_key_slots.map(move |&slot| SinkKey { slot, name: key_name(slot), field: None });

        // A cache, such as Redis, holds the latest record of each entity. Dropping a merchant's record because its
        // event names an erased user would leave the merchant with stale values, so event fields are not checked.
        let event_inputs = if sink.is_cache() { &[][..] } else { sink.inputs.as_slice() };
        let source_fields = self.plan.source(sink.source).map_or(&[][..], |source| &source.fields);
        let event_fields = event_inputs.iter().filter_map(move |(slot, input)| match input {
            // Already among `join_keys`.
            EventInput::Key(_) => None,
            EventInput::Value(_) => {
                let name = key_name(*slot);
                let field = source_fields.iter().find(|field| field.name == name);
                Some(SinkKey { slot: *slot, name, field })
            }
        });

        // The request values in a decision log may be named like the join keys of other views.
        let inputs = sink.decision.iter().flat_map(|log| log.inputs.clone());
        let logged = inputs.map(move |slot| SinkKey { slot, name: key_name(slot), field: None });

        join_keys.chain(event_fields).chain(logged)
    }

    /// Whether a record with the slots of `sink` was evaluated or triggered before an erasure of one of its keys.
    #[must_use]
    pub fn erases_sink_record(self, sink: &SinkPlan, record: &SinkRecord) -> bool {
        // A shortcut: a record after the latest erasure needs no lookup of its keys.
        let Some(latest) = self.plan.erasures.all().last() else { return false };
        if !self.sink_record_precedes(record, latest) {
            return false;
        }

        let erasure_of = |key: SinkKey<'_>| match record.values.get(key.slot)? {
            Value::Null => None,
            Value::Text(text) => key.erasure(&self.plan.erasures, text),
            other => key.erasure(&self.plan.erasures, &other.to_string()),
        };
        self.sink_keys(sink).filter_map(erasure_of).any(|erasure| self.sink_record_precedes(record, erasure))
    }

    /// Whether the record was evaluated before the erasure, or was triggered by an event from before it.
    fn sink_record_precedes(self, record: &SinkRecord, erasure: &Erasure) -> bool {
        // `index` numbers all changes to a cluster, including erasures.
        if record.index < erasure.index {
            return true;
        }

        let Some(event) = record.event else { return false };
        // A source that is derived from another has the same offsets, so the original (root) partition decides.
        let partition = self.plan.sources.root_partition(event.partition);
        let erased_until = erasure.at.get(partition);
        event.offset < erased_until
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::definition::compile;
    use crate::erasure::{ErasureKey, ErasureSalt};
    use crate::ids::{ControlIndex, PartitionId};
    use crate::position::OffsetVector;
    use crate::row::Position;
    use crate::time::Timestamp;

    const DEFINITIONS: &str = "
project: shop
entities: { user: { join_keys: [user_id] }, merchant: { join_keys: [merchant_id] } }
sources:
  payments:
    kafka: { topic: payments }
    format: json
    reading: 2
    fields: { user_id: user_id, merchant_id: merchant_id }
    event_timestamp: ts
feature_views:
  sales: { entity: merchant, source: payments, features: { n: { count: true, window: lifetime } } }
sinks:
  log: { trigger: event, features: [sales], fields: [user_id], parquet: { every: 5s } }
";

    #[test]
    fn erases_earlier_records_that_have_the_key_as_a_field() {
        let mut plan = compile(DEFINITIONS, "shop.yaml", None, ControlIndex(0)).unwrap();
        let key = ErasureKey { join_key: "user_id".into(), value: "7".into() };
        let request = plan.erasures.request(&[key], ErasureSalt::default(), Timestamp(0));
        let partition = PartitionId(0);
        let at = OffsetVector([(partition, 10)].into());
        plan.add_erasure(Erasure { index: ControlIndex(1), request, at, sources: 1, reach: Default::default() });
        let is_erased = |user: &str, index, offset: Option<u64>| {
            let record = SinkRecord {
                values: vec![Value::Text("7".into()), Value::Text(user.into())],
                index: ControlIndex(index),
                event: offset.map(|offset| Position { partition, offset }),
                ..SinkRecord::default()
            };
            plan.erasure_rules().erases_sink_record(&plan.sinks[0], &record)
        };
        assert!(is_erased("7", 0, None) && is_erased("7", 1, Some(9)) && is_erased("7.0", 0, Some(9)));
        assert!(!is_erased("7", 1, None) && !is_erased("7", 1, Some(10)) && !is_erased("007", 0, Some(9)));
    }
}
