//! Reads all committed records of a topic, each with the number of its partition.

use std::time::{Duration, Instant};

use featuregrid_actors::decode::RawRecord;
use featuregrid_base::log::{EventLog, LogError, LogEvent};

use super::{KafkaCluster, KafkaLog, SourceTopics};

/// How long to wait for the next record. Longer than the transaction of a dead sink stays open.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(30);

/// Passes all committed records to `take`. Waits for the transactions that are open at the call, since committed
/// records may follow them.
pub fn read_topic(cluster: &KafkaCluster, topic: &str, take: impl FnMut(u32, &RawRecord<'_>)) -> Result<(), LogError> {
    read_newest(cluster, topic, u64::MAX, take)
}

/// Like [`read_topic`], but reads only the newest records. `offsets` is the number of offsets to read, divided equally
/// among the partitions; `u64::MAX` reads everything.
pub fn read_newest(
    cluster: &KafkaCluster,
    topic: &str,
    offsets: u64,
    mut take: impl FnMut(u32, &RawRecord<'_>),
) -> Result<(), LogError> {
    let log = KafkaLog::new(cluster, SourceTopics::one(topic))?;
    let partitions = log.partitions()?;
    // A partition is removed from `unread_ends` when it has been read to its end.
    let mut unread_ends = log.uncommitted_ends(&partitions)?.0;
    unread_ends.retain(|_, end| *end > 0);

    let offsets_per_partition =
        if offsets == u64::MAX { offsets } else { offsets.div_ceil(partitions.len().max(1) as u64) };
    let mut starts = Vec::new();
    for &partition in &partitions {
        let bounds = log.bounds(partition)?;
        let start = bounds.end.saturating_sub(offsets_per_partition).max(bounds.earliest);
        starts.push((partition, start));
    }
    let mut consumer = log.open(&starts)?;

    let mut progressed = Instant::now();
    while !unread_ends.is_empty() {
        consumer.poll(Duration::from_millis(20), &mut |event| {
            let (partition, next) = match event {
                LogEvent::Record(partition, record) => {
                    take(partition.number(), &record);
                    progressed = Instant::now();
                    (partition, record.offset + 1)
                }
                LogEvent::End(partition, end) => (partition, end),
            };
            if unread_ends.get(&partition).is_some_and(|end| next >= *end) {
                unread_ends.remove(&partition);
            }
        })?;
        if progressed.elapsed() > PROGRESS_TIMEOUT {
            let help = "check the brokers, and check the topic for a hanging transaction";
            return Err(LogError::Unavailable {
                what: format!("the end of `{topic}`"),
                why: "timeout".to_owned(),
                help,
            });
        }
    }
    Ok(())
}
