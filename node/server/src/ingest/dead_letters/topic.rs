//! Dead letters in a Kafka topic, in Kafka Connect's format: the original record plus `__connect.errors.*` headers with
//! its position and the reason.
//!
//! Delivery is at least once: after a crash a record is written again, and consumers can deduplicate by its original
//! topic, partition and offset. The header names are those of Kafka's `DeadLetterQueueReporter`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use featuregrid_actors::decode::RawRecord;
use featuregrid_base::clock;
use featuregrid_base::log::{EventLog, LogError, LogEvent, RecordHeader, RecordRefusal};
use featuregrid_kafka::{DeadLetterRecord, KafkaCluster, KafkaLog, SourceTopics};
use featuregrid_protocol::ids::{Offset, PartitionId};

use featuregrid_protocol::plan::SourcePlan;
use featuregrid_protocol::time::Timestamp;
use parking_lot::Mutex;

use super::{DeadLetter, DeadLetterError, DeadLetterStore};
use crate::state::plans::PlanRegistry;

const PREFIX: &str = "__connect.errors.";
const TOPIC: &str = "topic";
const PARTITION: &str = "partition";
const OFFSET: &str = "offset";
const SOURCE: &str = "connector.name";
const TASK: &str = "task.id";
const STAGE: &str = "stage";
const CLASS: &str = "class.name";
const EXCEPTION: &str = "exception.class.name";
const MESSAGE: &str = "exception.message";
/// The header with featuregrid's own name of the reason.
const CODE: &str = "featuregrid.error.code";
/// The size of a payload that was omitted because it is too large for the dead-letter topic.
const OMITTED: &str = "featuregrid.payload.omitted.bytes";
/// The timestamp of a record in microseconds, if the dead-letter topic refused it.
const TIMESTAMP: &str = "featuregrid.timestamp.micros";

/// Poll timeout when reading dead letters.
const WAIT: Duration = Duration::from_millis(100);

pub struct DeadLetterTopic {
    log: KafkaLog,
    plans: Arc<PlanRegistry>,
    /// The dead letters that were delivered during a failed write. A retry skips them to avoid duplicates.
    acknowledged: Mutex<BTreeSet<(PartitionId, Offset)>>,
}

/// The parts of a record that are left out because the topic refuses them. These parts remain in the source topic.
#[derive(Clone, Copy, Default)]
struct Omissions {
    timestamp: bool,
    payload: bool,
    key_and_headers: bool,
}

impl Omissions {
    /// What to omit next from a record that is too large: first the payload, and then also the key and the headers.
    fn for_smaller_record(self) -> Self {
        if self.payload { Self { key_and_headers: true, ..self } } else { Self { payload: true, ..self } }
    }
}

impl DeadLetterTopic {
    /// Opens the existing topic `name` for the dead letters of all sources.
    ///
    /// # Errors
    /// [`DeadLetterError::Topic`] if the settings are refused.
    pub fn open(cluster: &KafkaCluster, name: &str, plans: Arc<PlanRegistry>) -> Result<Self, DeadLetterError> {
        let log = KafkaLog::new(cluster, SourceTopics::one(name))?;
        Ok(Self { log, plans, acknowledged: Mutex::default() })
    }

    fn headers(&self, dead_letter: &DeadLetter, omitted: Omissions) -> Vec<RecordHeader> {
        let plan = self.plans.latest();
        let (source, topic) = plan
            .source(dead_letter.partition.source())
            .map(|source| (source.stored_name(), source.log_name()))
            .unwrap_or_default();
        let (stage, message) = explain(&dead_letter.reason);

        let mut headers = if omitted.key_and_headers { Vec::new() } else { dead_letter.headers.clone() };
        let mut add = |name: String, value: String| {
            // Keep existing headers, so that a record rejected twice still names its original position.
            if !headers.iter().any(|(known, _)| *known == name) {
                headers.push((name, Some(value.into_bytes())));
            }
        };

        let connect = [
            (TOPIC, topic),
            (PARTITION, dead_letter.partition.number().to_string()),
            (OFFSET, dead_letter.offset.to_string()),
            (SOURCE, source.to_owned()),
            (TASK, dead_letter.partition.number().to_string()),
            (STAGE, stage.to_owned()),
            (CLASS, "featuregrid.reader".to_owned()),
            (EXCEPTION, format!("featuregrid.{}", dead_letter.reason)),
            (MESSAGE, dead_letter.explanation.as_deref().unwrap_or(message).to_owned()),
        ];
        for (name, value) in connect {
            add(format!("{PREFIX}{name}"), value);
        }

        add(CODE.to_owned(), dead_letter.reason.clone().into_owned());
        if omitted.timestamp {
            add(TIMESTAMP.to_owned(), dead_letter.timestamp.0.to_string());
        }
        if omitted.payload {
            add(OMITTED.to_owned(), dead_letter.payload.as_ref().map_or(0, Vec::len).to_string());
        }
        headers
    }

    /// Sends dead letters without the `omitted` parts. If the topic refuses some for their timestamp or their size,
    /// calls itself to send them with more omissions. Fails if nothing is left to omit.
    fn send(&self, dead_letters: &[&DeadLetter], omitted: Omissions) -> Result<(), LogError> {
        if dead_letters.is_empty() {
            return Ok(());
        }

        let records = dead_letters.iter().map(|dead_letter| DeadLetterRecord {
            key: dead_letter.key.as_deref().filter(|_| !omitted.key_and_headers),
            timestamp: if omitted.timestamp { clock::wall() } else { dead_letter.timestamp },
            payload: dead_letter.payload.as_deref().filter(|_| !omitted.payload),
            headers: self.headers(dead_letter, omitted),
        });
        let deliveries = self.log.append_dead_letters(&records.collect::<Vec<_>>())?;

        let mut misdated = Vec::new();
        let mut oversized = Vec::new();
        let mut result = Ok(());
        for (&dead_letter, delivery) in dead_letters.iter().zip(deliveries) {
            match delivery {
                Ok(_) => {
                    self.acknowledged.lock().insert((dead_letter.partition, dead_letter.offset));
                }
                Err(LogError::Refused { refusal: RecordRefusal::Timestamp, .. }) if !omitted.timestamp => {
                    misdated.push(dead_letter)
                }
                Err(LogError::Refused { refusal: RecordRefusal::Size, .. }) if !omitted.key_and_headers => {
                    oversized.push(dead_letter)
                }
                Err(error) => result = Err(error),
            }
        }
        result?;

        self.send(&misdated, Omissions { timestamp: true, ..omitted })?;
        if dead_letters.len() == 1 {
            return self.send(&oversized, omitted.for_smaller_record());
        }
        // Brokers refuse whole batches, so only a record that was sent alone is known to be too large. Halve the batch
        // until such records are isolated.
        let (first, second) = oversized.split_at(oversized.len() / 2);
        self.send(first, omitted)?;
        self.send(second, omitted)
    }
}

impl DeadLetterStore for DeadLetterTopic {
    fn write(&self, dead_letters: &[DeadLetter]) -> Result<usize, DeadLetterError> {
        let is_unsent = |dead_letter: &&DeadLetter| {
            !self.acknowledged.lock().contains(&(dead_letter.partition, dead_letter.offset))
        };
        self.send(&dead_letters.iter().filter(is_unsent).collect::<Vec<_>>(), Omissions::default())?;
        self.acknowledged.lock().clear();
        Ok(dead_letters.len())
    }

    fn for_each(&self, take: &mut dyn FnMut(DeadLetter) -> bool) -> Result<(), DeadLetterError> {
        let mut seen: BTreeSet<(PartitionId, Offset)> = BTreeSet::new();
        for partition in self.log.partitions()? {
            let bounds = self.log.bounds(partition)?;
            let mut reader = self.log.open(&[(partition, bounds.earliest)])?;
            let mut next = bounds.earliest;
            let mut is_done = false;
            while next < bounds.end && !is_done {
                reader.poll(WAIT, &mut |event| match event {
                    LogEvent::Record(_, record) => {
                        next = record.offset + 1;
                        if !is_done && let Some(dead_letter) = self.read_unseen(&record, &mut seen) {
                            is_done = !take(dead_letter);
                        }
                    }
                    LogEvent::End(_, end) => next = next.max(end),
                })?;
            }
            if is_done {
                break;
            }
        }
        Ok(())
    }
}

impl DeadLetterTopic {
    /// Converts a record of the topic to its dead letter, and adds the original position to `seen`. Returns `None` for
    /// a duplicate, and for a record from another producer.
    fn read_unseen(&self, record: &RawRecord<'_>, seen: &mut BTreeSet<(PartitionId, Offset)>) -> Option<DeadLetter> {
        let headers = record.headers.to_vec();
        let (partition, offset, reason) = self.parse(&headers)?;
        let is_new = seen.insert((partition, offset));
        if !is_new {
            return None;
        }

        Some(DeadLetter {
            partition,
            offset,
            reason: reason.into(),
            timestamp: original_timestamp(&headers).unwrap_or(record.log_timestamp),
            key: record.key.map(<[u8]>::to_vec),
            payload: record.payload.map(<[u8]>::to_vec),
            headers: original_headers(headers),
            explanation: None,
        })
    }

    /// The original position and the reason; `None` for records from other producers.
    fn parse(&self, headers: &[RecordHeader]) -> Option<(PartitionId, Offset, String)> {
        let text = |name: &str| {
            let (_, value) = headers.iter().find(|(known, _)| known == name)?;
            String::from_utf8(value.clone()?).ok()
        };
        let topic = text(&format!("{PREFIX}{TOPIC}"))?;
        let plan = self.plans.latest();
        let has_read =
            |source: &SourcePlan| source.log_name() == topic || source.stream().former_topics.contains(&topic);
        // A topic may have been read by several sources, one after the other.
        let mut readers = plan.sources.with_ids().filter(|(_, source)| has_read(source));
        let stored_name = text(&format!("{PREFIX}{SOURCE}"));
        let named = readers.clone().find(|(_, source)| Some(source.stored_name()) == stored_name.as_deref());
        let (source, _) = named.or_else(|| readers.next())?;
        let number = text(&format!("{PREFIX}{PARTITION}"))?.parse().ok()?;
        let partition = PartitionId::of(source, number)?;
        Some((partition, text(&format!("{PREFIX}{OFFSET}"))?.parse().ok()?, text(CODE)?))
    }
}

fn original_timestamp(headers: &[RecordHeader]) -> Option<Timestamp> {
    let (_, value) = headers.iter().find(|(name, _)| name == TIMESTAMP)?;
    str::from_utf8(value.as_ref()?).ok()?.parse().ok().map(Timestamp)
}

/// The record's own headers.
fn original_headers(mut headers: Vec<RecordHeader>) -> Vec<RecordHeader> {
    headers.retain(|(name, _)| !name.starts_with(PREFIX) && ![CODE, OMITTED, TIMESTAMP].contains(&name.as_str()));
    headers
}

/// Returns the stage that rejected a record, and a sentence that explains the reason.
#[must_use]
pub fn explain(reason: &str) -> (&'static str, &'static str) {
    match reason {
        "late" => ("LATE", "the event time is more than `allowed_lateness` behind the latest event of the partition"),
        "future" => ("LATE", "the event time is more than `max_skew` ahead of the timestamp of the record"),
        "before_import" => ("LATE", "the event arrived after an import, and is dated before the import's `--until`"),
        "undated" => ("LATE", "the record has no timestamp in the log, and its source has `undated: reject`"),
        "too_large" => {
            ("DESERIALIZE", "the record is larger than 10 MiB (64 KiB with `row_key`), or has too many rows")
        }
        "unknown_schema" => ("DESERIALIZE", "the schema registry does not have the schema id of the record"),
        "undecodable" => ("DESERIALIZE", "the payload is not valid in the format of its source"),
        "no_timestamp" => ("DESERIALIZE", "the event timestamp is missing or invalid"),
        "rejected" => {
            ("ROUTE", "all matching views reject the record: a join key is null, or a field has the wrong type")
        }
        _ => ("APPLY", "the record is a dead letter"),
    }
}
