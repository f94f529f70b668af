//! Creates Kafka topics for benchmarks and self-tests, either empty or filled with events of the standard workload W1.

use std::time::Instant;

use featuregrid_base::entropy;
use featuregrid_kafka::{KafkaLog, SourceTopics, create_topic};
use featuregrid_server::ingest::embedded::PARTITIONS;
use featuregrid_simulations::workload::w1::{W1Parameters, W1Workload};

use super::formats::BenchFormat;
use crate::load::producer::append;

/// Creates a topic with a random name, and returns the name and the log.
pub(super) async fn create_empty_topic(brokers: &str) -> anyhow::Result<(String, KafkaLog)> {
    create_partitioned_topic(brokers, PARTITIONS).await
}

pub(super) async fn create_partitioned_topic(brokers: &str, partitions: u32) -> anyhow::Result<(String, KafkaLog)> {
    let topic = format!("featuregrid-bench-{:016x}", entropy::number());
    create_topic(brokers, &topic, partitions).await?;
    let log = KafkaLog::new(brokers, SourceTopics::one(&topic))?;
    Ok((topic, log))
}

/// Creates a topic filled with W1 events and returns its name.
pub(crate) async fn create_filled_topic(brokers: &str, events: u64, format: BenchFormat) -> anyhow::Result<String> {
    let (topic, log) = create_empty_topic(brokers).await?;
    let begin = Instant::now();
    append(&log, format.encode(W1Workload::new(W1Parameters::new(7, events))))?;
    eprintln!("{events} events are in `{topic}` after {:.0} s", begin.elapsed().as_secs_f64());
    Ok(topic)
}
