//! Encodes records as Kafka messages. Avro and Protobuf have Confluent's prefix with the id of their schema.

use std::sync::Arc;

use featuregrid_actors::sinks::SinkError;
use featuregrid_actors::sinks::encode::{avro, headers, json, message_key, protobuf};
use featuregrid_kafka::sink_producer::SinkMessage;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::plan::sink::{KafkaDestination, SinkFormat, SinkPlan};
use featuregrid_protocol::sinks::SinkRecord;

use crate::sinks::destination::check_size;
use crate::sinks::{SinkContext, excerpt, unavailable};

pub(super) enum MessageFormat {
    Json,
    Avro { id: u32 },
    Protobuf { id: u32, numbers: Vec<u64> },
}

impl MessageFormat {
    pub(super) async fn register(
        context: &SinkContext,
        to: &KafkaDestination,
        sink: &SinkPlan,
    ) -> Result<Arc<Self>, SinkError> {
        let project = &context.services.router.plan().project;
        Ok(Arc::new(match to.format {
            SinkFormat::Json => Self::Json,
            SinkFormat::Avro => Self::Avro { id: schema_id(context, to, "AVRO", avro::schema(project, sink)).await? },
            SinkFormat::Protobuf => Self::Protobuf {
                id: schema_id(context, to, "PROTOBUF", protobuf::schema(project, sink)).await?,
                numbers: protobuf::field_numbers(sink.columns()),
            },
        }))
    }

    pub(super) fn encode(&self, plan: &Plan, sink: &SinkPlan, record: &SinkRecord) -> Result<SinkMessage, SinkError> {
        let mut payload = Vec::with_capacity(32 * sink.columns);
        if let Self::Avro { id } | Self::Protobuf { id, .. } = self {
            // Confluent's magic byte.
            payload.push(0);
            payload.extend(id.to_be_bytes());
        }

        match self {
            Self::Json => json::write_record(sink.columns(), &record.values, &mut payload),
            Self::Avro { .. } => avro::write_record(sink.columns(), &record.values, &mut payload)?,
            Self::Protobuf { numbers, .. } => {
                // The message index: 0 selects the first message type of the schema.
                payload.push(0);
                protobuf::write_record(sink.columns(), numbers, &record.values, &mut payload)?;
            }
        }

        check_size(payload.len())?;
        Ok(SinkMessage { key: message_key(record), payload, headers: headers(plan, sink, record) })
    }
}

async fn schema_id(context: &SinkContext, to: &KafkaDestination, kind: &str, schema: String) -> Result<u32, SinkError> {
    let registry = context
        .registry
        .as_ref()
        .ok_or_else(|| unavailable("this format needs a registry; set schema_registry.url"))?;
    let subject = format!("{}-value", to.topic);
    let answer = registry
        .register(&subject, kind, &schema)
        .await
        .map_err(|error| unavailable(error.context("schema registry")))?;
    answer
        .map_err(|why| SinkError::refused(excerpt(&format!("the registry rejected the schema for `{subject}`: {why}"))))
}
