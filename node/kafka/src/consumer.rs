//! A Kafka consumer of manually assigned partitions. It tracks the next offsets itself and never uses the client's
//! position.
//!
//! A topic that is deleted and created again gets a new id, and its offsets then mean other records. Since Kafka 3.1, a
//! fetch carries the latest topic id known to the client, so such records arrive only after the client has seen the new
//! id. The client reports the new id only in its log. Each poll therefore handles log lines before messages, and halts
//! the topic's partitions before a wrong record is delivered.
//!
//! A new fetch starts at the last record that was already delivered. If that record has changed, the log was truncated
//! or replaced, and the partition halts.
//!
//! The consumer maps Kafka's offsets to those of the source, and delivers nothing beyond the end of a stopped source.
//!
//! Each partition has a *cursor*, which holds the next offset and the *fingerprint* (offset, leader epoch and checksum)
//! of the last delivered record.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::CStr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use featuregrid_actors::decode::{RawRecord, RecordHeaders};
use featuregrid_actors::feed::PartitionCursor;
use featuregrid_base::log::{LastRecords, LogConsumer, LogError, LogEvent};
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::{Offset, PartitionId, SourceId, TopicId};
use featuregrid_protocol::source_change::PartitionBinding;
use featuregrid_protocol::time::Timestamp;
use rdkafka::consumer::Consumer;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::topic_partition_list::TopicPartitionList;

use super::batch::{BatchQueue, KafkaMessage, NoMessage, PollHandler};
use super::bounds::bounds;
use super::client::{ConsumerClient, not_created};
use super::fetch::PartitionFetch;
use super::identity::{self, TopicIdChange};
use super::{BoundTopics, KafkaCluster, SourceTopics};

/// After a longer time between polls, the process may have been suspended while a topic was re-created.
const POLL_GAP_MAX: Duration = Duration::from_secs(1);

pub(super) struct KafkaConsumer {
    topics: SourceTopics,
    /// The topics with which the client was last updated.
    bound: Arc<BoundTopics>,
    queue: BatchQueue,
    client: Arc<ConsumerClient>,
    fetches: BTreeMap<PartitionId, PartitionFetch>,
    /// The cursors of formerly assigned partitions, so that a partition that returns is checked against its last
    /// record.
    idle_cursors: BTreeMap<PartitionId, PartitionCursor>,
    /// The partitions that the client fetches.
    assigned: BTreeSet<PartitionId>,
    paused: bool,
    /// The expected id of each source's topic. A topic is missing if its id is unknown.
    identities: BTreeMap<SourceId, TopicId>,
    polled_at: Instant,
}

/// Processes the results of one poll.
struct PollState<'h, 's> {
    topics: &'h SourceTopics,
    bound: &'h BoundTopics,
    identities: &'h BTreeMap<SourceId, TopicId>,
    fetches: &'h mut BTreeMap<PartitionId, PartitionFetch>,
    polled_at: &'h mut Instant,
    sink: &'h mut (dyn FnMut(LogEvent<'_>) + 's),
}

impl KafkaConsumer {
    pub(super) fn open(
        cluster: &KafkaCluster,
        topics: &SourceTopics,
        identities: BTreeMap<SourceId, TopicId>,
    ) -> Result<Self, LogError> {
        let waker = Arc::default();
        let client = Arc::new(cluster.reading_client(Arc::clone(&waker)).map_err(not_created)?);
        let no_queue = || not_created(KafkaError::ClientCreation("the consumer has no queue".to_owned()));
        let mut consumer = Self {
            topics: topics.clone(),
            bound: topics.current(),
            queue: BatchQueue::new(Arc::clone(&client), waker).ok_or_else(no_queue)?,
            client,
            fetches: BTreeMap::new(),
            idle_cursors: BTreeMap::new(),
            assigned: BTreeSet::new(),
            paused: false,
            identities,
            polled_at: Instant::now(),
        };
        consumer.expect_bound_ids();
        Ok(consumer)
    }

    /// The id of a resumed source's topic replaces that of its first topic.
    fn expect_bound_ids(&mut self) {
        for (source, _) in self.bound.iter() {
            let Some(topic) = self.bound.get(source).filter(|topic| topic.binding.resumed.is_some()) else { continue };
            match topic.binding.id {
                Some(id) => self.identities.insert(source, id),
                None => self.identities.remove(&source),
            };
        }
    }

    /// Takes over the latest topics. The fetches of a source that has been resumed begin anew, even halted ones.
    fn follow_topics(&mut self) -> Result<(), LogError> {
        let latest = self.topics.current();
        if Arc::ptr_eq(&latest, &self.bound) {
            return Ok(());
        }

        let bound = Arc::clone(&self.bound);
        let has_changed = |partition: &PartitionId| {
            let resumed = |topics: &BoundTopics| topics.get(partition.source()).map(|topic| topic.binding.resumed);
            resumed(&bound) != resumed(&latest)
        };
        self.idle_cursors.retain(|partition, _| !has_changed(partition));
        let changed = Vec::from_iter(self.fetches.extract_if(.., |partition, _| has_changed(partition)));
        // The client knows these partitions under the names of the earlier topics.
        let unassigned = self.update_client();
        if unassigned.is_err() {
            self.fetches.extend(changed);
            return unassigned;
        }

        self.bound = latest;
        self.expect_bound_ids();
        for (partition, fetch) in changed {
            let fetch = self.new_fetch(partition, PartitionCursor::at(fetch.cursor.next(), None));
            self.fetches.insert(partition, fetch);
        }
        Ok(())
    }

    fn new_fetch(&self, partition: PartitionId, cursor: PartitionCursor) -> PartitionFetch {
        PartitionFetch::new(self.bound.name(partition), partition, self.bound.binding(partition), cursor)
    }

    /// Makes the client fetch exactly the partitions that are ready for it.
    fn update_client(&mut self) -> Result<(), LogError> {
        let ready = self.fetches.iter().filter(|(partition, fetch)| is_ready(&self.bound, **partition, fetch));
        let ready = ready.map(|(partition, _)| *partition);
        if ready.clone().eq(self.assigned.iter().copied()) {
            return Ok(());
        }

        let wanted: BTreeSet<PartitionId> = ready.collect();
        // A failed incremental change may have been applied in part, so the fallback replaces the whole assignment.
        let changed = self.change_to(&wanted).or_else(|_| self.client.assign(&self.list(wanted.iter())?));
        changed
            .map_err(|error| self.client.unavailable(format!("the assignment of {}", self.bound.names()), &error))?;
        self.assigned = wanted;
        Ok(())
    }

    fn change_to(&self, wanted: &BTreeSet<PartitionId>) -> Result<(), KafkaError> {
        if !self.assigned.is_subset(wanted) {
            self.client.incremental_unassign(&self.list(self.assigned.difference(wanted))?)?;
        }
        if !wanted.is_subset(&self.assigned) {
            self.client.incremental_assign(&self.list(wanted.difference(&self.assigned))?)?;
        }
        Ok(())
    }

    fn list<'p>(&self, partitions: impl Iterator<Item = &'p PartitionId>) -> Result<TopicPartitionList, KafkaError> {
        let mut list = TopicPartitionList::new();
        for partition in partitions {
            // A partition without a fetch is listed only to be unassigned, so its offset does not matter.
            let offset =
                self.fetches.get(partition).map_or(0, |fetch| fetch.binding.kafka_offset(fetch.cursor.fetch_offset()));
            let offset = rdkafka::Offset::Offset(offset as i64);
            list.add_partition_offset(self.bound.name(*partition), partition.number() as i32, offset)?;
        }
        Ok(list)
    }

    /// Restarts interrupted fetches. The first update of the client unassigns their partitions, which discards the
    /// queued messages. The second update assigns the partitions that have become ready again.
    fn resume_fetches(&mut self) -> Result<(), LogError> {
        self.update_client()?;
        for (&partition, fetch) in &mut self.fetches {
            // The closure runs only if the broker has rejected the offset as out of range. The fetch then needs the
            // partition's first and end offsets to tell whether the log has changed, and that request blocks.
            fetch.resume(|| {
                let client = Arc::clone(&self.client);
                let topic = self.bound.name(partition).to_owned();
                #[expect(clippy::disallowed_methods, reason = "one request, which the fetch joins")]
                std::thread::Builder::new()
                    .name("log-bounds".to_owned())
                    .spawn(move || bounds(&client, &topic, partition))
            });
        }
        self.update_client()
    }
}

impl LogConsumer for KafkaConsumer {
    fn assign(&mut self, from: &[(PartitionId, Offset)]) -> Result<(), LogError> {
        self.assign_after(from, &LastRecords::new())
    }

    fn assign_after(&mut self, from: &[(PartitionId, Offset)], last: &LastRecords) -> Result<(), LogError> {
        self.follow_topics()?;
        let wanted: BTreeMap<PartitionId, Offset> = from.iter().copied().collect();
        let bound = Arc::clone(&self.bound);
        let last_of = |partition: &PartitionId| {
            PartitionFetch::checkable(bound.binding(*partition), last.get(partition).copied())
        };
        // A fetch continues only if its partition is still wanted, and at the position that the fetch has reached.
        let is_interrupted = |partition: &PartitionId, fetch: &mut PartitionFetch| match wanted.get(partition) {
            Some(next) => !fetch.cursor.is_at(*next, last_of(partition)),
            None => true,
        };
        for (partition, fetch) in self.fetches.extract_if(.., is_interrupted) {
            self.idle_cursors.insert(partition, fetch.cursor);
        }
        // A partition must be unassigned before it is assigned at another offset.
        self.update_client()?;

        for (partition, next) in wanted {
            if self.fetches.contains_key(&partition) {
                continue;
            }
            let cursor = match self.idle_cursors.remove(&partition) {
                Some(idle) if idle.is_at(next, last_of(&partition)) => idle,
                _ => PartitionCursor::at(next, last_of(&partition)),
            };
            self.fetches.insert(partition, self.new_fetch(partition, cursor));
        }
        self.update_client()
    }

    /// Counts the partitions whose start could not be checked since the last call, because the last record is gone.
    fn take_unverified(&mut self) -> u64 {
        self.fetches.values_mut().map(|fetch| u64::from(fetch.cursor.take_unverified())).sum()
    }

    fn poll(&mut self, wait: Duration, sink: &mut dyn FnMut(LogEvent<'_>)) -> Result<(), LogError> {
        self.follow_topics()?;
        self.resume_fetches()?;
        let Self { topics, bound, identities, fetches, polled_at, queue, paused, .. } = self;
        queue.poll(wait, *paused, PollState { topics, bound, identities, fetches, polled_at, sink });

        for (partition, fetch) in &mut self.fetches {
            let has_stopped = fetch.cursor.next() >= self.bound.limit(*partition);
            if has_stopped && !fetch.has_reported_stop {
                fetch.mark_progress();
                sink(LogEvent::End(*partition, fetch.cursor.next()));
            }
            fetch.has_reported_stop = has_stopped;
            if let Some(error) = fetch.error.take() {
                return Err(error);
            }
        }
        Ok(())
    }

    /// A paused consumer takes no messages, and the client stops fetching when its queue is full. So nothing is fetched
    /// twice. librdkafka's own pause discards the queue, and may resume one offset too far (2.12).
    fn pause(&mut self, paused: bool) -> Result<(), LogError> {
        self.paused = paused;
        Ok(())
    }

    fn is_retrying(&self) -> bool {
        self.fetches.values().any(PartitionFetch::is_retrying)
    }
}

impl PollState<'_, '_> {
    /// Restarts the fetches of topics without an id, which checks their last records. Called when such a topic may have
    /// been re-created unnoticed.
    fn verify_unidentified(&mut self) {
        for (partition, fetch) in self.fetches.iter_mut() {
            if !self.identities.contains_key(&partition.source()) {
                fetch.restart();
            }
        }
    }
}

impl PollHandler for PollState<'_, '_> {
    fn on_batch(&mut self) {
        let previous = std::mem::replace(self.polled_at, Instant::now());
        if *self.polled_at - previous > POLL_GAP_MAX {
            self.verify_unidentified();
        }
    }

    fn on_log_line(&mut self, facility: &str, text: &str) {
        // A connection was lost, or the number of partitions changed, as it does when a topic is deleted.
        if matches!(facility, "FAIL" | "PARTCNT") {
            self.verify_unidentified();
        }

        let Some(TopicIdChange { topic, is: new_id }) = identity::parse_id_change(text) else { return };
        for (partition, fetch) in self.fetches.iter_mut().filter(|(partition, _)| self.bound.name(**partition) == topic)
        {
            if let Some(old_id) = self.identities.get(&partition.source()).copied().filter(|id| *id != new_id) {
                fetch.halt(LogError::recreated(topic, *partition, old_id, new_id));
            }
        }
    }

    fn on_message(&mut self, topic: &CStr, number: i32, found: Result<KafkaMessage<'_>, NoMessage<'_>>) {
        let mut named = self.bound.partitions(topic.to_bytes(), number);
        let Some(partition) = named.find(|partition| self.fetches.contains_key(partition)) else {
            // These concern partitions that were left, or the consumer group, which reading does not need.
            tracing::debug!(error = ?found.err(), "librdkafka");
            return;
        };
        let Some(fetch) = self.fetches.get_mut(&partition).filter(|fetch| fetch.is_fetching()) else { return };
        let binding = fetch.binding;
        let limit = self.bound.limit(partition);

        match found {
            Ok(message) if binding.offset(message.offset as Offset) < fetch.cursor.next() => {
                let has_topic_id = self.identities.contains_key(&partition.source());
                check_redelivered(fetch, &message, has_topic_id);
            }
            Ok(message) if binding.offset(message.offset as Offset) >= limit => {
                fetch.cursor.advance_to(limit);
                // The limit may be lifted before the next poll, and this record must then be fetched again.
                fetch.restart();
            }
            Ok(message) => {
                let record = record(&message, binding);
                fetch.cursor.advance_to(record.offset + 1);
                // Of a partition's consecutive records in the batch, only the last one needs a fingerprint.
                if (message.ends_run || fetch.cursor.next() == limit)
                    && let Some(last) = record.fingerprint(FormatLevel::NEWEST)
                {
                    fetch.cursor.set_last(last);
                    fetch.mark_progress();
                }
                (self.sink)(LogEvent::Record(partition, record));
            }
            Err(NoMessage::End(end)) => {
                if let Err(change) = fetch.cursor.reach_end(self.bound.end(partition, end.max(0) as Offset)) {
                    return fetch.on_change(change);
                }
                fetch.mark_progress();
                (self.sink)(LogEvent::End(partition, fetch.cursor.next()));
            }
            Err(NoMessage::Error(code, reason)) => {
                if code == RDKafkaErrorCode::TopicAuthorizationFailed {
                    fetch.denial = Some(self.topics.deny(partition.source()));
                }
                fetch.on_error(code, &reason.to_string_lossy());
            }
        }
    }
}

/// Whether the client should fetch a partition now.
fn is_ready(topics: &BoundTopics, partition: PartitionId, fetch: &PartitionFetch) -> bool {
    let is_verified = topics.get(partition.source()).is_some_and(|topic| !topic.is_unverified);
    fetch.is_fetching() && is_verified && fetch.cursor.next() < topics.limit(partition)
}

/// Compares a record that was delivered before with its earlier fingerprint, and tells the fetch if the two differ.
fn check_redelivered(fetch: &mut PartitionFetch, message: &KafkaMessage<'_>, has_topic_id: bool) {
    // Without a topic id, only the timestamp reveals a topic that was re-created and refilled with the same records.
    // Such a topic therefore uses the older fingerprint of format level 3, which always covers the timestamp.
    let level = if has_topic_id { FormatLevel::NEWEST } else { FormatLevel::THREE };
    let Some(fingerprint) = record(message, fetch.binding).fingerprint(level) else { return };
    if let Err(change) = fetch.cursor.check_repeated(fingerprint) {
        fetch.on_change(change);
    }
}

/// A message as a record; payload bytes stay where librdkafka has them.
fn record<'m>(message: &'m KafkaMessage<'_>, binding: PartitionBinding) -> RawRecord<'m> {
    // A producer may leave the timestamp out, which `Timestamp::MAX` denotes. The wall clock cannot replace the
    // timestamp, because replays must agree.
    let log_timestamp = message.timestamp.map_or(Timestamp::MAX, |ms| Timestamp(ms.saturating_mul(1000)));
    let KafkaMessage { offset, payload, admit, key, .. } = *message;
    let headers = RecordHeaders::new(&message.headers);
    let offset = binding.offset(offset as Offset);
    RawRecord {
        offset,
        log_timestamp,
        admit,
        payload,
        key,
        headers,
        leader_epoch: Some(binding.leader_epoch(offset, message.leader_epoch())),
    }
}
