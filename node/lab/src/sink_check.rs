//! Verifies a sink by comparing its output topic with its source topic. The reference implementation determines the
//! accepted events and their features: `source` loads them, and `message` checks one output record.

mod message;
mod source;

use std::collections::BTreeSet;

use anyhow::{Context, bail, ensure};
use featuregrid_actors::ownership::control::ActivationHistory;
use featuregrid_kafka::{KafkaCluster, read_topic};
use featuregrid_protocol::plan::RecordFormat;
use featuregrid_protocol::plan::sink::{ConditionStage, KafkaDestination, SinkDestination, SinkTrigger};
use featuregrid_protocol::wire::v1;
use serde::Serialize;

use self::message::SentMessage;
use self::source::SourceEvents;

const EXAMPLES_MAX: usize = 5;

#[derive(Debug, Default, Serialize)]
pub struct SinkCheckReport {
    /// The number of events that must have an output record or a dead letter. `None` if that depends on features, a
    /// prediction or intervals.
    pub expected: Option<u64>,
    pub missing: Option<u64>,
    pub dead: u64,
    pub compared: u64,
    pub repeated: u64,
    pub differing: u64,
    /// The median latency from the timestamp of a source record to that of its first output record.
    pub p50_ms: Option<i64>,
    pub p99_ms: Option<i64>,
    #[serde(skip)]
    pub examples: Vec<String>,
}

/// Verifies the sink of `summary`. Blocks, and holds both topics in memory. The dead letters in `dead` must have been
/// listed after `summary` was taken.
pub fn check(
    cluster: &KafkaCluster,
    history: &ActivationHistory,
    summary: &v1::SinkSummary,
    dead: &[v1::UndeliveredRecord],
) -> anyhow::Result<SinkCheckReport> {
    let plan = &history.latest().plan;
    let sink = plan.sink(&summary.name).context("the sink was removed")?;
    let SinkDestination::Kafka(KafkaDestination { topic, connection: None, .. }) = &sink.destination else {
        bail!(
            "only a sink to the Kafka cluster of the sources can be verified; `featuregrid sinks show` prints one record"
        );
    };
    let is_json = plan.source(sink.source).is_some_and(|source| source.format == RecordFormat::Json);
    ensure!(
        is_json && sink.follows_log(),
        "the reference implementation needs a JSON source, and a trigger other than `read` and `decision`"
    );
    ensure!(
        !summary.offsets.is_empty(),
        "some ranges of the sink are starting; try again when `featuregrid sinks` shows `running`"
    );

    let mut messages = Vec::new();
    read_topic(cluster, topic, |_, record| messages.extend(SentMessage::parse(sink, record)))?;
    let mut source = SourceEvents::read(cluster, history, sink)?;

    let mut report = SinkCheckReport { compared: messages.len() as u64, ..SinkCheckReport::default() };
    let mut seen = BTreeSet::new();
    let mut latencies = Vec::new();
    for message in &messages {
        let is_first_delivery = seen.insert(&message.identity);
        if is_first_delivery {
            if let Some(event) = message.event.and_then(|place| source.events.get(&place)) {
                latencies.push((message.logged_at - event.logged_at).0 / 1000);
            }
        } else {
            report.repeated += 1;
        }
        if let Err(error) = message.check(&mut source) {
            report.differing += 1;
            report.note(format!("{}: {error:#}", message.identity));
        }
    }

    latencies.sort_unstable();
    [report.p50_ms, report.p99_ms] = [50, 99].map(|percent| latencies.get(latencies.len() * percent / 100).copied());
    if sink.trigger == SinkTrigger::Event
        && sink.conditions.iter().all(|condition| condition.stage == ConditionStage::Event)
    {
        report.count_missing(&source, &messages, summary, dead);
    }
    Ok(report)
}

impl SinkCheckReport {
    fn note(&mut self, example: String) {
        if self.examples.len() < EXAMPLES_MAX {
            self.examples.push(example);
        }
    }

    /// Counts the events before the sink's offsets that have neither an output record nor a dead letter.
    fn count_missing(
        &mut self,
        source: &SourceEvents,
        messages: &[SentMessage],
        summary: &v1::SinkSummary,
        dead: &[v1::UndeliveredRecord],
    ) {
        let is_due = |(partition, offset, _): &source::EventPlace| {
            summary.offsets.get(partition).is_some_and(|next| offset < next)
        };
        let due = source.events.iter().filter(|(place, event)| is_due(place) && source.passes(event));
        let mut missing: BTreeSet<_> = due.map(|(place, _)| *place).collect();
        self.expected = Some(missing.len() as u64);

        for place in messages.iter().filter_map(|message| message.event) {
            missing.remove(&place);
        }
        for (partition, dead) in dead.iter().filter_map(|dead| Some((dead.partition?, dead))) {
            let dead_places = (partition, dead.offset, 0)..(partition, dead.end_offset, 0);
            let removed = missing.extract_if(dead_places, |_| true).count();
            self.dead += removed as u64;
        }

        self.missing = Some(missing.len() as u64);
        for (partition, offset, _) in &missing {
            self.note(format!("partition {partition}, offset {offset}: no record"));
        }
    }
}
