//! Parses one record of a sink's output topic, and compares it with the reference implementation at the evaluation time
//! and offsets that its headers state.

use std::collections::BTreeMap;
use std::ops::Range;

use anyhow::{Context, anyhow, ensure};
use featuregrid_actors::decode::RawRecord;
use featuregrid_actors::sinks::encode::{avro, json, protobuf};
use featuregrid_actors::sinks::including_time;
use featuregrid_oracle::ReferenceAsOf;
use featuregrid_protocol::ids::{ControlIndex, PartitionId};
use featuregrid_protocol::key;
use featuregrid_protocol::plan::sink::{SinkDestination, SinkFormat, SinkPlan};
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_protocol::value::Value;

use super::source::{EventPlace, SourceEvents};

pub(super) struct SentMessage {
    /// The record's id and revision, which a repeated delivery shares.
    pub(super) identity: String,
    /// The event that triggered the record, or `None` if an interval triggered it.
    pub(super) event: Option<EventPlace>,
    pub(super) logged_at: Timestamp,
    key: String,
    /// The evaluation time of the features.
    at: Timestamp,
    index: ControlIndex,
    offsets: OffsetVector,
    payload: Vec<u8>,
}

impl SentMessage {
    /// Reads the `featuregrid-*` headers. Returns `None` for a record of another sink or producer.
    pub(super) fn parse(sink: &SinkPlan, record: &RawRecord<'_>) -> Option<Self> {
        let header = |name: &str| std::str::from_utf8(record.headers.last(&format!("featuregrid-{name}"))?).ok();
        let id = header("id")?;
        // The id of an event's record ends with its partition, its offset and optionally its row number.
        let numbers = id.strip_prefix(&sink.name)?.strip_prefix('/')?.split('/').skip(1).map(str::parse::<u64>);
        let event = match numbers.collect::<Result<Vec<_>, _>>().as_deref() {
            Ok([partition, offset, row @ ..]) => Some((*partition as u32, *offset, row.first().copied().unwrap_or(0))),
            _ => None,
        };

        let offsets: BTreeMap<&str, BTreeMap<u32, u64>> = serde_json::from_str(header("offsets")?).ok()?;
        let offsets = offsets
            .into_values()
            .flatten()
            .filter_map(|(number, next)| Some((PartitionId::of(sink.source, number)?, next)));

        Some(Self {
            identity: header("revision").map_or_else(|| id.to_owned(), |revision| format!("{id} revision {revision}")),
            event,
            logged_at: record.log_timestamp,
            key: String::from_utf8_lossy(record.key?).into_owned(),
            at: Timestamp::parse(header("at")?).ok()?,
            index: header("index")?.parse().ok().map(ControlIndex).filter(|index| *index >= sink.since)?,
            offsets: OffsetVector(offsets.collect()),
            payload: record.payload?.to_vec(),
        })
    }

    /// Recomputes the record with the reference implementation, and fails if the payload differs.
    pub(super) fn check(&self, source: &mut SourceEvents) -> anyhow::Result<()> {
        let evaluator = source.versions.get(&self.index).context("its definitions are unknown")?;
        let sink = &evaluator.sink;
        let mut expected = if let Some(place @ (number, offset, _)) = self.event {
            let record =
                source.record(evaluator, source.events.get(&place).context("no view has accepted this event")?);
            let exact = record.at + Span::TICK;
            ensure!([exact, including_time(exact)].contains(&self.at), "it was not evaluated at the time of its event");
            ensure!(
                PartitionId::of(sink.source, number).is_some_and(|partition| self.offsets.get(partition) > offset),
                "it lacks its event"
            );
            record
        } else {
            let parts = if sink.keys().len() == 1 { vec![self.key.clone()] } else { serde_json::from_str(&self.key)? };
            let mut key = Vec::new();
            key::encode(parts.iter().map(String::as_str), &mut key);
            evaluator.new_record(String::new(), key, self.at)
        };

        let state = source.reference.state_at(self.index, &self.offsets)?;
        for view in sink.own_views() {
            let sent = evaluator.request_values(view, &[&expected]);
            let sent: Vec<_> = (0..view.request.len()).map(|at| sent.row(0).get(at).clone()).collect();
            let answer = state.read_with(&view.name, &expected.key, ReferenceAsOf::At(self.at), &sent)?;
            for (result, slot) in view.current.results.iter().zip(&view.current.slots) {
                expected.values[*slot].clone_from(&answer.readings[*result].value);
            }
        }

        ensure!(
            self.has_columns(sink, &expected.values)?,
            "expected {}",
            json::to_string(sink.columns(), &expected.values)
        );
        Ok(())
    }

    /// Whether the payload contains the expected `values`. Columns of joined views and predictions cannot be
    /// recomputed, so each run of adjacent other columns is encoded and searched for, in order.
    fn has_columns(&self, sink: &SinkPlan, values: &[Value]) -> anyhow::Result<bool> {
        let is_known = |slot: &usize| {
            !sink.views.iter().any(|view| view.is_joined && view.current.slots.contains(slot))
                && sink.model.as_ref().is_none_or(|model| model.prediction != *slot)
        };

        let mut rest = &self.payload[..];
        let known_slots: Vec<usize> = (0..sink.columns).filter(is_known).collect();
        for run in known_slots.chunk_by(|one, next| one + 1 == *next) {
            let bytes = encode(sink, values, run[0]..run[0] + run.len())?;
            let Some(at) = (0..=rest.len()).find(|at| rest[*at..].starts_with(&bytes)) else { return Ok(false) };
            rest = &rest[at + bytes.len()..];
        }
        Ok(rest.is_empty())
    }
}

/// Encodes the columns `run` as they appear inside a payload of the sink's format.
fn encode(sink: &SinkPlan, values: &[Value], run: Range<usize>) -> anyhow::Result<Vec<u8>> {
    let columns = &sink.slots[run.clone()];
    let values = &values[run.clone()];
    let format = if let SinkDestination::Kafka(kafka) = &sink.destination { kafka.format } else { SinkFormat::Json };

    let mut bytes = Vec::new();
    let written = match format {
        SinkFormat::Avro => avro::write_record(columns, values, &mut bytes),
        SinkFormat::Protobuf => {
            protobuf::write_record(columns, &protobuf::field_numbers(sink.columns())[run], values, &mut bytes)
        }
        SinkFormat::Json => {
            let object = json::to_string(columns, values);
            let members = &object[1..object.len() - 1];
            let terminator = if run.end == sink.columns { "}" } else { "," };
            return Ok([members, terminator].concat().into());
        }
    };
    written.map(|()| bytes).map_err(|error| anyhow!("{error:?}"))
}
