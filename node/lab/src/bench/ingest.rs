//! Benchmark of the CPU time per ingested event, compared with a Kafka consumer that only polls.
//!
//! Each stage runs in its own process and includes all earlier stages. The cost of a stage is the difference between
//! two runs, so there is no instrumentation overhead.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use featuregrid_actors::feed::{FeedAction, PartitionDecoder, PartitionFeed};
use featuregrid_actors::ownership::control::ActivationHistory;
use featuregrid_base::log::{EventLog, LogEvent};
use featuregrid_kafka::{KafkaCluster, KafkaLog, SourceTopics};
use featuregrid_protocol::definition;
use featuregrid_protocol::ids::{ControlIndex, Incarnation, PartitionId, TopicId};
use featuregrid_protocol::position::{OffsetVector, PartitionPosition};
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::time::Timestamp;
use rdkafka::Message;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::topic_partition_list::TopicPartitionList;
use serde::{Deserialize, Serialize};

use super::formats::BenchFormat;
use crate::cpu;

/// The last stage that each record passes through.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum IngestBenchStage {
    /// The baseline: a plain consumer loop that XORs every payload byte.
    Limit,
    /// Polls through the node's log consumer and discards the records.
    Poll,
    /// Also decodes, validates and projects records into chunks of rows.
    Decode,
    /// Also passes the rows through feed sender and receiver.
    Feed,
    /// A whole node, including dead letters and shards.
    Node,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct ResourceUsage {
    pub events: u64,
    pub cpu_us_per_event: f64,
    /// Wall-clock seconds.
    pub wall_s: f64,
}

/// Measures CPU time and wall-clock time.
pub struct UsageMeter {
    cpu: Duration,
    wall: Instant,
}

impl UsageMeter {
    #[must_use]
    pub fn start() -> Self {
        Self { cpu: cpu::used(), wall: Instant::now() }
    }

    /// The usage since the start.
    #[must_use]
    pub fn used(&self, events: u64) -> ResourceUsage {
        let spent = cpu::used() - self.cpu;
        ResourceUsage {
            events,
            cpu_us_per_event: spent.as_secs_f64() * 1e6 / events.max(1) as f64,
            wall_s: self.wall.elapsed().as_secs_f64(),
        }
    }
}

/// The earliest and the end offsets of the topic's partitions.
fn bounds(log: &KafkaLog) -> anyhow::Result<(Vec<(PartitionId, u64)>, OffsetVector)> {
    let mut from = Vec::new();
    let mut ends = OffsetVector::default();
    for partition in log.partitions()? {
        let bounds = log.bounds(partition)?;
        from.push((partition, bounds.earliest));
        ends.0.insert(partition, bounds.end);
    }
    Ok((from, ends))
}

/// Runs the baseline consumer loop.
pub fn limit(brokers: &str, topic: &str) -> anyhow::Result<ResourceUsage> {
    let (from, ends) = bounds(&KafkaLog::new(brokers, SourceTopics::one(topic))?)?;
    let consumer: BaseConsumer = KafkaCluster::from(brokers).consumer().create()?;
    let mut assignment = TopicPartitionList::new();
    for (partition, offset) in &from {
        assignment.add_partition_offset(topic, partition.0 as i32, rdkafka::Offset::Offset(*offset as i64))?;
    }

    let meter = UsageMeter::start();
    consumer.assign(&assignment)?;
    let mut events = 0;
    let mut open = from.len();
    let mut sum = 0_u8;
    while open > 0 {
        match consumer.poll(Duration::from_secs(10)) {
            Some(Ok(message)) => {
                sum ^= message.payload().unwrap_or_default().iter().fold(0, |sum, byte| sum ^ byte);
                events += 1;
            }
            Some(Err(KafkaError::PartitionEOF(_))) => open -= 1,
            Some(Err(error)) => return Err(error).context("cannot poll the topic"),
            None => {
                bail!("the brokers send no records: {} partitions have not reached their end offsets {ends:?}", open)
            }
        }
    }
    std::hint::black_box(sum);
    Ok(meter.used(events))
}

/// Runs the ingest path up to `stage`, without shards.
///
/// # Errors
/// When the brokers do not answer, or a feed halts.
pub fn read(brokers: &str, topic: &str, stage: IngestBenchStage, format: BenchFormat) -> anyhow::Result<ResourceUsage> {
    let log = KafkaLog::new(brokers, SourceTopics::one(topic))?;
    let (from, ends) = bounds(&log)?;
    let plan = definition::compile(&format.definitions(), "W1", None, ControlIndex(0))?;
    let history = Arc::new(ActivationHistory::new(Arc::new(plan)));
    let all = RangeId::split_evenly(256).into_iter().map(|range| (range, BTreeMap::new())).collect();

    let mut actions = Vec::new();
    let mut partitions: BTreeMap<PartitionId, BenchPartition> = BTreeMap::new();
    for (partition, next) in &from {
        let start = PartitionPosition::start(*next);
        let decoder = PartitionDecoder::new(Arc::clone(&history), *partition, start);
        let mut feed = PartitionFeed::new(Incarnation::default(), TopicId::default(), *partition, Arc::clone(&history));
        feed.attach(Timestamp(0), &all, *next, &mut actions);
        partitions.insert(*partition, BenchPartition { decoder, feed, next: *next });
    }

    let meter = UsageMeter::start();
    let mut reader = log.open(&from)?;
    let mut events = 0;
    let mut rows = 0;
    while partitions.iter().any(|(partition, state)| state.next < ends.get(*partition)) {
        reader.poll(Duration::from_millis(100), &mut |event| match event {
            LogEvent::Record(partition, record) => {
                events += 1;
                let Some(state) = partitions.get_mut(&partition) else { return };
                state.next = record.offset + 1;
                match stage {
                    IngestBenchStage::Limit | IngestBenchStage::Poll => {}
                    IngestBenchStage::Decode => drop(state.decoder.record(&record)),
                    IngestBenchStage::Feed | IngestBenchStage::Node => {
                        if let Some(decoder) = state.feed.decoder() {
                            decoder.record(&record);
                        }
                    }
                }
            }
            LogEvent::End(partition, end) => {
                if let Some(state) = partitions.get_mut(&partition) {
                    state.next = end;
                }
            }
        })?;
        for state in partitions.values_mut() {
            rows += state.flush(stage, &mut actions)?;
        }
    }
    std::hint::black_box(rows);
    Ok(meter.used(events))
}

struct BenchPartition {
    decoder: PartitionDecoder,
    feed: PartitionFeed,
    next: u64,
}

impl BenchPartition {
    /// Passes the decoded rows on as far as `stage` goes, and returns their number.
    fn flush(&mut self, stage: IngestBenchStage, actions: &mut Vec<FeedAction>) -> anyhow::Result<usize> {
        match stage {
            IngestBenchStage::Limit | IngestBenchStage::Poll => return Ok(0),
            IngestBenchStage::Decode => {
                self.decoder.cut();
                return Ok(self.decoder.take().iter().map(|chunk| chunk.rows.len()).sum());
            }
            IngestBenchStage::Feed | IngestBenchStage::Node => {}
        }

        for chunk in self.feed.decoded() {
            self.feed.chunk(Timestamp(0), chunk, actions);
        }
        let mut rows = 0;
        for action in actions.drain(..) {
            match action {
                FeedAction::Apply(frame, _) => rows += frame.chunk.rows.len(),
                FeedAction::Halt(why) => bail!(why),
                _ => {}
            }
        }
        Ok(rows)
    }
}
