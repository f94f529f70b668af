//! Determines which records of a sink belong to an erased key (PROTOCOLS X R2 and R5).
//!
//! A record of a sink is a list of values, whose named positions are called slots. A cache is a sink, such as Redis, in
//! which each record replaces the previous one of its entity.

use std::sync::Arc;

use super::SinkRecord;
use crate::erasure::{Erasure, ErasureList};
use crate::plan::sink::{EventInput, SinkPlan, SlotIndex};
use crate::plan::{ErasureRules, FieldPlan};
use crate::value::Value;

/// A slot of a sink's record that identifies an entity if it is named like a join key.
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
        let spelled = self.field.map_or(value.into(), |field| field.text_key(value));
        erasures.find(self.name, spelled.as_bytes(), &(..))
    }
}

impl<'p> ErasureRules<'p> {
    /// The slots that may identify an entity: the join keys of the sink's views, and the fields of its event. A cache
    /// ignores the event fields, because dropping such a record would leave another entity with stale values.
    pub fn sink_keys(self, sink: &'p SinkPlan) -> impl Iterator<Item = SinkKey<'p>> {
        let key =
            |slot: SlotIndex| SinkKey { slot, name: sink.slots[slot].name.trim_start_matches("event."), field: None };
        let fields = self.plan.source(sink.source).map_or(&[][..], |source| &source.fields);
        // The other kind of input, `EventInput::Key`, is a join key, which the views already list.
        let values = sink.inputs.iter().filter(|(_, input)| matches!(input, EventInput::Value(_)) && !sink.is_cache());
        let values = values.map(|(slot, _)| *slot).map(key);
        let values =
            values.map(move |key| SinkKey { field: fields.iter().find(|field| field.name == key.name), ..key });

        sink.views.iter().flat_map(|view| &view.keys).copied().map(key).chain(values)
    }

    /// Whether a record with the slots of `sink` was evaluated or triggered before an erasure of one of its keys.
    #[must_use]
    pub fn erases_sink_record(self, sink: &SinkPlan, record: &SinkRecord) -> bool {
        // Erasures and versions of the definitions are numbered by the same `index`. An event of a derived source has
        // the offset of its parent's record, so it is compared in the parent's (root) partition.
        let precedes = |erasure: &Arc<Erasure>| {
            record.index < erasure.index
                || record.event.is_some_and(|event| {
                    event.offset < erasure.at.get(self.plan.sources.root_partition(event.partition))
                })
        };
        let erasure_of = |key: SinkKey<'_>| match record.values.get(key.slot)? {
            Value::Null => None,
            Value::Text(text) => key.erasure(&self.plan.erasures, text),
            other => key.erasure(&self.plan.erasures, &other.to_string()),
        };

        // The first test is a shortcut: a record after the latest erasure needs no lookup of its keys.
        self.plan.erasures.all().last().is_some_and(precedes)
            && self.sink_keys(sink).filter_map(erasure_of).any(precedes)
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
        plan.add_erasure(Erasure { index: ControlIndex(1), request, at, sources: 1 });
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
