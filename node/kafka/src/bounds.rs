//! Fetches the earliest and end offsets of partitions.

use std::collections::BTreeSet;
use std::time::Instant;

use featuregrid_base::log::{LogError, PartitionBounds};
use featuregrid_base::retry::RetryPolicy;
use featuregrid_protocol::ids::{Offset, PartitionId};
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::time::Timestamp;
use rdkafka::consumer::Consumer;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::topic_partition_list::TopicPartitionList;

use super::client::ConsumerClient;
use super::{BoundTopics, REQUEST_TIMEOUT};

/// Fetches a partition's bounds, in Kafka's own offsets, from its leader; blocks. After topic creation or a broker failure the client's metadata
/// is stale, so this refreshes it and retries until the request timeout.
///
/// # Errors
/// [`LogError::Unavailable`].
pub(super) fn bounds(
    client: &ConsumerClient,
    topic: &str,
    partition: PartitionId,
) -> Result<PartitionBounds, LogError> {
    let until = Instant::now() + REQUEST_TIMEOUT;
    let mut backoff = RetryPolicy::TRANSITION.backoff();
    loop {
        let error = match client.fetch_watermarks(topic, partition.number() as i32, REQUEST_TIMEOUT) {
            Ok((low, high)) => {
                return Ok(PartitionBounds { earliest: low.max(0) as Offset, end: high.max(0) as Offset });
            }
            Err(error) => error,
        };

        let is_moving = matches!(
            error.rdkafka_error_code(),
            Some(RDKafkaErrorCode::NotLeaderForPartition | RDKafkaErrorCode::LeaderNotAvailable)
        );
        if !is_moving || Instant::now() >= until {
            return Err(client.unavailable(format!("the offsets of {partition} of `{topic}`"), &error));
        }

        backoff.pause_thread();
        client
            .fetch_metadata(Some(topic), REQUEST_TIMEOUT)
            .map_err(|error| client.unavailable(format!("the leaders of `{topic}`"), &error))?;
    }
}

/// Fetches the end offsets of many partitions with one request per leader; blocks.
///
/// # Errors
/// [`LogError::Unavailable`], also while a leader is being chosen.
pub(super) fn ends(
    client: &ConsumerClient,
    topics: &BoundTopics,
    partitions: &[PartitionId],
) -> Result<OffsetVector, LogError> {
    if partitions.is_empty() {
        return Ok(OffsetVector::default());
    }

    let wanted = BTreeSet::from_iter(partitions);
    let fetch = || -> Result<OffsetVector, KafkaError> {
        let mut request = TopicPartitionList::with_capacity(partitions.len());
        for (topic, number) in BTreeSet::from_iter(partitions.iter().map(|it| (topics.name(*it), it.number()))) {
            // Kafka's "latest" marker takes the place of a timestamp.
            request.add_partition_offset(topic, number as i32, rdkafka::Offset::End)?;
        }

        let found = client.offsets_for_times(request, REQUEST_TIMEOUT)?;
        let mut ends = OffsetVector::default();
        for element in found.elements() {
            element.error()?;
            let rdkafka::Offset::Offset(end) = element.offset() else {
                return Err(KafkaError::OffsetFetch(RDKafkaErrorCode::NoOffset));
            };
            let named = topics.partitions(element.topic().as_bytes(), element.partition());
            for partition in named.filter(|partition| wanted.contains(partition)) {
                ends.0.insert(partition, topics.end(partition, end.max(0) as Offset));
            }
        }
        Ok(ends)
    };
    fetch().map_err(|error| client.unavailable(format!("the end offsets of {}", topics.names()), &error))
}

/// Finds the first offset whose log timestamp is at least `time`; blocks.
pub(super) fn offset_at(
    client: &ConsumerClient,
    topics: &BoundTopics,
    partition: PartitionId,
    time: Timestamp,
) -> Result<Option<Offset>, LogError> {
    let topic = topics.name(partition);
    let fetch = || -> Result<Option<Offset>, KafkaError> {
        let millis = rdkafka::Offset::Offset(time.0.div_euclid(1000).max(0));
        let mut request = TopicPartitionList::new();
        request.add_partition_offset(topic, partition.number() as i32, millis)?;

        let found = client.offsets_for_times(request, REQUEST_TIMEOUT)?;
        let Some(element) = found.elements().pop() else { return Ok(None) };
        element.error()?;
        let rdkafka::Offset::Offset(offset) = element.offset() else { return Ok(None) };
        Ok(Some(topics.binding(partition).offset(offset.max(0) as Offset)))
    };
    fetch().map_err(|error| client.unavailable(format!("an offset of {partition} of `{topic}`"), &error))
}
