//! Loads the events of a sink's source for verification. The reference implementation decides which events were
//! accepted, while the server's decoder extracts the event fields that the sink sends.

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::Context;
use featuregrid_actors::decode::trigger::parse_input;
use featuregrid_actors::feed::PartitionDecoder;
use featuregrid_actors::ownership::control::ActivationHistory;
use featuregrid_actors::sinks::SinkEvaluator;
use featuregrid_kafka::{KafkaCluster, read_topic};
use featuregrid_oracle::ReferenceModel;
use featuregrid_protocol::ids::{ControlIndex, Offset, PartitionId};
use featuregrid_protocol::plan::sink::{ConditionStage, SinkPlan};
use featuregrid_protocol::position::{OffsetVector, PartitionPosition};
use featuregrid_protocol::sinks::SinkRecord;
use featuregrid_protocol::time::Timestamp;

use crate::reference::{copy_of, with_definitions};

/// The partition number, the offset, and the number of the row within the record.
pub(super) type EventPlace = (u32, Offset, u64);

pub(super) struct SourceEvent {
    key: Vec<u8>,
    ts: Timestamp,
    pub(super) logged_at: Timestamp,
    /// The version of the definitions that was in force at the event's offset.
    index: ControlIndex,
    /// The event fields that this version of the sink uses, as text.
    inputs: Vec<String>,
}

pub(super) struct SourceEvents {
    pub(super) reference: ReferenceModel,
    /// Each version of the sink.
    pub(super) versions: BTreeMap<ControlIndex, SinkEvaluator>,
    pub(super) events: BTreeMap<EventPlace, SourceEvent>,
}

impl SourceEvents {
    pub(super) fn read(cluster: &KafkaCluster, history: &ActivationHistory, sink: &SinkPlan) -> anyhow::Result<Self> {
        let mut reference = with_definitions(history);
        let versions = history.iter().filter(|activation| activation.index >= sink.since);
        let versions = versions.filter_map(|activation| {
            Some((
                activation.index,
                SinkEvaluator::new(Arc::clone(&activation.plan), Arc::clone(activation.plan.sink(&sink.name)?)),
            ))
        });
        let versions: BTreeMap<_, _> = versions.collect();

        // Pass each record to the reference implementation and to the decoder. The decoder emits a trigger row with the
        // sink's fields, under a view number of its own.
        let mut decoders = BTreeMap::new();
        let mut decoded = BTreeMap::new();
        let mut pushed = Ok(());
        let topic = &history.latest().plan.source(sink.source).context("no source")?.topic;
        read_topic(cluster, topic, |number, record| {
            let Some(partition) = PartitionId::of(sink.source, number) else { return };
            let offset = record.offset;
            pushed = pushed.clone().and(reference.push(partition, copy_of(record)));

            let new = || PartitionDecoder::new(Arc::new(history.clone()), partition, PartitionPosition::start(offset));
            let decoder: &mut PartitionDecoder = decoders.entry(partition).or_insert_with(new);
            decoder.record(record);
            decoder.cut();

            let plan = history.plan_at(partition, offset);
            let sink_index = plan.sinks.iter().position(|other| other.name == sink.name);
            let trigger_view = sink_index.map(|index| plan.first_trigger() + index);
            let chunks = decoder.take();
            let rows = chunks.iter().flat_map(|chunk| &chunk.rows);
            for row in rows.filter(|row| Some(row.head.view.into()) == trigger_view) {
                let inputs = row.texts.skip(1).map(str::to_owned).collect();
                decoded.insert((number, offset, row.head.place.row().unwrap_or(0)), (record.log_timestamp, inputs));
            }
        })?;
        pushed?;

        // Collect the events that one of the sink's views has accepted, each under the definitions at its offset.
        let ends = OffsetVector(decoders.iter().map(|(partition, decoder)| (*partition, decoder.next())).collect());
        let mut events = BTreeMap::new();
        for (&index, view) in
            versions.iter().flat_map(|(index, evaluator)| evaluator.sink.own_views().map(move |view| (index, view)))
        {
            let accepted = reference.state_at(index, &ends)?.events(&view.name)?.into_iter();
            for event in accepted.filter(|event| history.index_at(event.partition, event.offset) == index) {
                let place = (event.partition.number(), event.offset, event.row as u64);
                let (logged_at, inputs) = decoded.remove(&place).unwrap_or_default();
                events.entry(place).or_insert(SourceEvent { key: event.key, ts: event.ts, logged_at, index, inputs });
            }
        }
        Ok(Self { reference, versions, events })
    }

    /// Whether the event satisfies the sink's conditions on event fields.
    pub(super) fn passes(&self, event: &SourceEvent) -> bool {
        let evaluator = &self.versions[&event.index];
        evaluator.passes(&self.record(evaluator, event), ConditionStage::Event)
    }

    /// Builds a sink record with the event's keys, fields and time, but no features yet.
    pub(super) fn record(&self, evaluator: &SinkEvaluator, event: &SourceEvent) -> SinkRecord {
        let mut record = evaluator.new_record(String::new(), event.key.clone(), event.ts);
        let decoded_for = &self.versions[&event.index].sink;
        for ((slot, _), text) in decoded_for.inputs.iter().zip(&event.inputs) {
            let slot = &decoded_for.slots[*slot];
            if let Some(at) = evaluator.sink.slots.iter().position(|known| known == slot) {
                record.values[at] = parse_input(text, slot.of);
            }
        }
        record
    }
}
