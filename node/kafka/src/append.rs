//! Appends events and dead letters: selects their partitions and turns delivery reports into positions.

use featuregrid_base::log::{LogError, NewRecord, RecordHeader};
use featuregrid_protocol::ids::{Offset, PartitionId, SourceId};
use featuregrid_protocol::partitioner;
use featuregrid_protocol::row::Position;
use featuregrid_protocol::time::Timestamp;

use super::producer::{HeaderRef, OutgoingRecord, RecordDelivery};
use super::{ADMIT_HEADER, KafkaLog, bounds};

/// A dead letter as a record.
pub struct DeadLetterRecord<'a> {
    pub key: Option<&'a [u8]>,
    pub timestamp: Timestamp,
    pub payload: Option<&'a [u8]>,
    pub headers: Vec<RecordHeader>,
}

impl KafkaLog {
    pub(super) fn append_records(&self, records: &[NewRecord]) -> Result<Vec<Position>, LogError> {
        let mut positions = vec![Position::default(); records.len()];
        // After any record may have been written, an outage is reported as `Unconfirmed`, because a retry could
        // duplicate records.
        let mut may_be_written = false;
        let topics = self.verified_topics(records.iter().map(|record| record.source))?;
        if let Some(record) = records.iter().find(|record| topics.get(record.source).is_none()) {
            let what = format!("the topic of source {}", record.source);
            return Err(LogError::Unavailable { what, why: "the source has no topic".to_owned(), help: "try again" });
        }

        for (source, name) in topics.iter() {
            // The records of this source, and for each the element of `positions` that receives its result.
            let (of_source, slots): (Vec<_>, Vec<_>) =
                records.iter().zip(&mut positions).filter(|(record, _)| record.source == source).unzip();
            if of_source.is_empty() {
                continue;
            }

            let appended = self.append_to(source, name, &of_source);
            let appended = appended.map_err(|error| if may_be_written { error.unconfirmed() } else { error })?;
            for (slot, Position { partition, offset }) in slots.into_iter().zip(appended) {
                *slot = Position { partition, offset: topics.binding(partition).offset(offset) };
            }
            may_be_written = true;
        }
        Ok(positions)
    }

    /// Returns the positions with Kafka's own offsets.
    fn append_to(&self, source: SourceId, topic: &str, records: &[&NewRecord]) -> Result<Vec<Position>, LogError> {
        let partitions = self.recent_partitions_of(source, topic)?;
        let outgoing: Vec<_> = records.iter().map(|record| outgoing(record, partitions.len() as u32)).collect();
        let deliveries = self.producer.append(&self.cluster, topic, &outgoing)?;
        let may_be_written =
            deliveries.iter().any(|delivery| matches!(delivery, Ok(_) | Err(LogError::Unconfirmed(_))));

        let mut positions = Vec::with_capacity(records.len());
        // A cache, by partition number, for reports without an offset.
        let mut last_offsets = vec![None; partitions.len()];
        for (record, delivery) in outgoing.iter().zip(deliveries) {
            let number = record.partition as usize;
            let partition = partitions[number];
            let reported = delivery.map_err(|error| if may_be_written { error.unconfirmed() } else { error })?;
            // A delivery report may lack the offset. The partition's last offset then stands in for it.
            let offset = match reported.or(last_offsets[number]) {
                Some(offset) => offset,
                None => {
                    let last = self.last_offset(topic, partition).map_err(LogError::unconfirmed)?;
                    last_offsets[number] = Some(last);
                    last
                }
            };
            positions.push(Position { partition, offset });
        }
        Ok(positions)
    }

    /// An offset at or after every acknowledged record, so that a read which waits for it includes them.
    fn last_offset(&self, topic: &str, partition: PartitionId) -> Result<Offset, LogError> {
        Ok(bounds::bounds(self.watermark_client()?, topic, partition)?.end.saturating_sub(1))
    }

    /// Appends dead letters to the one topic of this log, and returns the outcome of each.
    ///
    /// # Errors
    /// [`LogError::Unavailable`]: none was sent.
    pub fn append_dead_letters(&self, dead_letters: &[DeadLetterRecord<'_>]) -> Result<Vec<RecordDelivery>, LogError> {
        let topics = self.topics.current();
        let topic = topics.name(PartitionId(0));
        let partitions = self.recent_partitions_of(SourceId(0), topic)?.len() as u32;
        let outgoing = dead_letters.iter().map(|dead_letter| OutgoingRecord {
            partition: partitioner::partition(dead_letter.key.unwrap_or_default(), partitions) as i32,
            key: dead_letter.key,
            timestamp: millis(dead_letter.timestamp),
            payload: dead_letter.payload,
            headers: borrowed(&dead_letter.headers),
        });
        self.producer.append(&self.cluster, topic, &outgoing.collect::<Vec<_>>())
    }
}

fn outgoing(record: &NewRecord, partitions: u32) -> OutgoingRecord<'_> {
    let mut headers = borrowed(&record.headers);
    // This header exempts a record from the lateness check, so only `admit` may set it.
    headers.retain(|(name, _)| *name != ADMIT_HEADER);
    if record.admit {
        headers.push((ADMIT_HEADER, Some(b"1")));
    }
    OutgoingRecord {
        partition: record.partition(partitions) as i32,
        key: record.key.as_deref(),
        timestamp: millis(record.timestamp),
        payload: record.payload.as_deref(),
        headers,
    }
}

fn borrowed(headers: &[RecordHeader]) -> Vec<HeaderRef<'_>> {
    headers.iter().map(|(name, value)| (name.as_str(), value.as_deref())).collect()
}

/// A timestamp in Kafka's milliseconds. "No timestamp" is `Timestamp::MAX` here, and -1 in Kafka.
fn millis(timestamp: Timestamp) -> i64 {
    if timestamp == Timestamp::MAX { -1 } else { timestamp.0.div_euclid(1000) }
}
