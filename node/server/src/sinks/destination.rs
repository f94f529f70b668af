//! Delivers a batch to `kafka`, `http`, `redis` or `parquet`.

mod http;
mod kafka;
mod parquet;
mod redis;

use std::sync::Arc;

use featuregrid_actors::sinks::{DeliveryOutcome, SinkBatch, SinkError};
use featuregrid_protocol::limits::SINK_RECORD_BYTES_MAX;
use featuregrid_protocol::plan::sink::SinkDestination;
use featuregrid_protocol::sinks::SinkFailure;

pub(crate) use self::redis::shared_plain_keys;
use super::SinkContext;

/// The clients of one sink for all kinds of destination. Only the one that the sink uses ever connects.
#[derive(Default)]
pub(super) struct DestinationClient {
    pub(super) kafka: Arc<kafka::KafkaSink>,
    http: http::HttpSink,
    redis: redis::RedisSink,
}

impl DestinationClient {
    /// Sends a batch, and returns one outcome per record. After an error, the whole batch is sent again.
    pub(super) async fn send(
        &self,
        context: &Arc<SinkContext>,
        batch: SinkBatch,
    ) -> anyhow::Result<Vec<DeliveryOutcome>> {
        match &Arc::clone(&batch.sink).destination {
            SinkDestination::Kafka(kafka) => self.kafka.send(context, kafka, batch).await,
            SinkDestination::Http(http) => self.http.send(context, http, &batch).await,
            SinkDestination::Redis(redis) => self.redis.send(context, redis, &batch).await,
            SinkDestination::Parquet { .. } => parquet::send(context, batch).await,
        }
    }
}

fn check_size(bytes: usize) -> DeliveryOutcome {
    if bytes <= SINK_RECORD_BYTES_MAX {
        return Ok(());
    }
    Err(SinkError::Permanent(
        SinkFailure::TooLarge,
        format!("the record has {bytes} bytes, and the limit is 1 MiB; list fewer features"),
    ))
}
