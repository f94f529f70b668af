//! Dead letters in a Kafka topic, in Kafka Connect's format: the original record plus `__connect.errors.*` headers with
//! its position and the reason.
//!
//! Delivery is at least once: after a crash a record is written again, and consumers can deduplicate by its original
//! topic, partition and offset. The header names are those of Kafka's `DeadLetterQueueReporter`.

use std::collections::BTreeSet;
use std::time::Duration;

use featuregrid_protocol::ids::{Offset, PartitionId, SourceId};
use featuregrid_protocol::plan::Plan;

use super::{DeadLetter, DeadLetterError, DeadLetterStore};
use crate::ingest::kafka::{DeadLetterRecord, KafkaCluster, KafkaLog, SourceTopics};
use crate::ingest::{EventLog, LogError, LogEvent, RecordHeader};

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
/// The reason's own name, without Connect's vocabulary.
const CODE: &str = "featuregrid.error.code";
/// The size of a payload that was omitted because it is too large for the dead-letter topic.
const OMITTED: &str = "featuregrid.payload.omitted.bytes";

/// Poll timeout when reading dead letters.
const WAIT: Duration = Duration::from_millis(100);

pub struct DeadLetterTopic {
    log: KafkaLog,
    /// Source names and topics, by id.
    sources: Vec<(String, String)>,
}

impl DeadLetterTopic {
    /// Opens the existing topic `name` for the dead letters of a plan's sources.
    ///
    /// # Errors
    /// [`DeadLetterError::Topic`] if the settings are refused.
    pub fn open(cluster: &KafkaCluster, name: &str, plan: &Plan) -> Result<Self, DeadLetterError> {
        let log = KafkaLog::new(cluster, SourceTopics::one(name))?;
        let sources = plan.sources.iter().map(|source| (source.name.clone(), source.topic.clone())).collect();
        Ok(Self { log, sources })
    }

    fn headers(&self, dead_letter: &DeadLetter, omitted: bool) -> Vec<RecordHeader> {
        let none = (String::new(), String::new());
        let (source, topic) = self.sources.get(usize::from(dead_letter.partition.source().0)).unwrap_or(&none);
        let (stage, message) = explain(&dead_letter.reason);
        let mut headers = dead_letter.headers.clone();
        let mut add = |name: String, value: String| {
            // Keep existing headers, so that a record rejected twice still names its original position.
            if !headers.iter().any(|(known, _)| *known == name) {
                headers.push((name, Some(value.into_bytes())));
            }
        };
        let connect = [
            (TOPIC, topic.clone()),
            (PARTITION, dead_letter.partition.number().to_string()),
            (OFFSET, dead_letter.offset.to_string()),
            (SOURCE, source.clone()),
            (TASK, dead_letter.partition.number().to_string()),
            (STAGE, stage.to_owned()),
            (CLASS, "featuregrid.reader".to_owned()),
            (EXCEPTION, format!("featuregrid.{}", dead_letter.reason)),
            (MESSAGE, message.to_owned()),
        ];
        for (name, value) in connect {
            add(format!("{PREFIX}{name}"), value);
        }
        add(CODE.to_owned(), dead_letter.reason.clone().into_owned());
        if omitted {
            add(OMITTED.to_owned(), dead_letter.payload.as_ref().map_or(0, Vec::len).to_string());
        }
        headers
    }

    fn send(&self, dead_letter: &DeadLetter, omitted: bool) -> Result<(), LogError> {
        let headers = self.headers(dead_letter, omitted);
        let payload = dead_letter.payload.as_deref().filter(|_| !omitted);
        self.log.append_dead_letters(&[DeadLetterRecord {
            key: dead_letter.key.as_deref(),
            timestamp: dead_letter.timestamp,
            payload,
            headers,
        }])
    }
}

impl DeadLetterStore for DeadLetterTopic {
    fn write(&self, dead_letters: &[DeadLetter]) -> Result<(), DeadLetterError> {
        let whole: Vec<DeadLetterRecord<'_>> = dead_letters
            .iter()
            .map(|dead_letter| DeadLetterRecord {
                key: dead_letter.key.as_deref(),
                timestamp: dead_letter.timestamp,
                payload: dead_letter.payload.as_deref(),
                headers: self.headers(dead_letter, false),
            })
            .collect();
        match self.log.append_dead_letters(&whole) {
            Err(LogError::TooLarge { .. }) => {}
            done => return Ok(done?),
        }
        // Some record is too large for this topic. Its payload remains in the source topic.
        for dead_letter in dead_letters {
            match self.send(dead_letter, false) {
                Err(LogError::TooLarge { .. }) => self.send(dead_letter, true)?,
                done => done?,
            }
        }
        Ok(())
    }

    fn for_each(&self, take: &mut dyn FnMut(DeadLetter) -> bool) -> Result<(), DeadLetterError> {
        let mut seen: BTreeSet<(PartitionId, Offset)> = BTreeSet::new();
        for partition in self.log.partitions()? {
            let bounds = self.log.bounds(partition)?;
            let mut reader = self.log.open(&[(partition, bounds.earliest)])?;
            let mut next = bounds.earliest;
            let mut enough = false;
            while next < bounds.end && !enough {
                reader.poll(WAIT, &mut |event| match event {
                    LogEvent::Record(_, record) => {
                        next = record.offset + 1;
                        let headers = record.headers.to_vec();
                        let Some((partition, offset, reason)) = self.parse(&headers) else { return };
                        if enough || !seen.insert((partition, offset)) {
                            return;
                        }
                        enough = !take(DeadLetter {
                            partition,
                            offset,
                            reason: reason.into(),
                            timestamp: record.log_timestamp,
                            key: record.key.map(<[u8]>::to_vec),
                            payload: record.payload.map(<[u8]>::to_vec),
                            headers: original_headers(headers),
                        });
                    }
                    LogEvent::End(_, end) => next = next.max(end),
                })?;
            }
            if enough {
                break;
            }
        }
        Ok(())
    }
}

impl DeadLetterTopic {
    /// The original position and the reason; `None` for records from other producers.
    fn parse(&self, headers: &[RecordHeader]) -> Option<(PartitionId, Offset, String)> {
        let text = |name: &str| {
            let (_, value) = headers.iter().find(|(known, _)| known == name)?;
            String::from_utf8(value.clone()?).ok()
        };
        let topic = text(&format!("{PREFIX}{TOPIC}"))?;
        let source = self.sources.iter().position(|(_, known)| *known == topic)?;
        let number = text(&format!("{PREFIX}{PARTITION}"))?.parse().ok()?;
        let partition = PartitionId::of(SourceId(source as u16), number)?;
        Some((partition, text(&format!("{PREFIX}{OFFSET}"))?.parse().ok()?, text(CODE)?))
    }
}

/// The record's own headers.
fn original_headers(mut headers: Vec<RecordHeader>) -> Vec<RecordHeader> {
    headers.retain(|(name, _)| !name.starts_with(PREFIX) && name != CODE && name != OMITTED);
    headers
}

/// Which step refused a record, and why in a sentence.
#[must_use]
pub fn explain(reason: &str) -> (&'static str, &'static str) {
    match reason {
        "late" => ("LATE", "the event time is more than `allowed_lateness` behind the latest event of the partition"),
        "future" => ("LATE", "the event time is more than `max_skew` ahead of the timestamp of the record"),
        "too_large" => ("DESERIALIZE", "the record is larger than 10 MiB"),
        "undecodable" => ("DESERIALIZE", "the payload is not a JSON object"),
        "no_timestamp" => ("DESERIALIZE", "the event timestamp is missing or invalid"),
        "rejected" => {
            ("ROUTE", "all matching views reject the record: a join key is null, or a field has the wrong type")
        }
        _ => ("APPLY", "the record is a dead letter"),
    }
}
