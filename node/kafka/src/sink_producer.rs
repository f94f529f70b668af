//! The producer of a sink, with or without transactions. All calls block.

use std::time::Duration;

use featuregrid_base::log::LogError;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::producer::Producer;

use super::KafkaCluster;
use super::client::{ProducerClient, not_created};
use super::producer::{OutgoingRecord, append_while};

/// How long a record may stay queued. When another node takes over a range of keys, that node waits at least this long
/// after this node's right to send has ended. So a frozen process drops its queued records when it wakes up, instead of
/// sending them after newer ones (trace S2 in docs/internals/protocols.md).
const MESSAGE_TIMEOUT_MS: &str = "1500";
/// Consumers of committed records wait for a dead node's transaction until this timeout, or until the node's successor
/// fences it.
const TRANSACTION_TIMEOUT_MS: &str = "10000";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

pub struct SinkMessage {
    pub key: String,
    pub payload: Vec<u8>,
    pub headers: Vec<(&'static str, String)>,
}

pub struct SinkProducer(ProducerClient);

impl SinkProducer {
    /// Creates a producer. With a transactional id, this fences all earlier producers of that id and ends their
    /// transactions.
    pub fn new(cluster: &KafkaCluster, transactional_id: Option<&str>) -> Result<Self, LogError> {
        let mut config = cluster.producer();
        // `delivery.timeout.ms` is an alias of `message.timeout.ms`, and could override it.
        config
            .set("partitioner", "murmur2")
            .remove("delivery.timeout.ms")
            .set("message.timeout.ms", MESSAGE_TIMEOUT_MS);
        if let Some(id) = transactional_id {
            // Without a message timeout, librdkafka uses the transaction timeout.
            config
                .set("transactional.id", id)
                .set("transaction.timeout.ms", TRANSACTION_TIMEOUT_MS)
                .remove("message.timeout.ms");
        }

        let producer = Self(cluster.producing_client_with(config).map_err(not_created)?);
        if let Some(id) = transactional_id {
            // Connect first, so that the client finds its transaction coordinator without waiting for a timer.
            producer.0.client().fetch_cluster_id(REQUEST_TIMEOUT);
            producer
                .0
                .init_transactions(REQUEST_TIMEOUT)
                .map_err(|error| producer.failed(&format!("transactional id `{id}`"), error))?;
        }
        Ok(producer)
    }

    pub fn is_broken(&self) -> bool {
        self.0.client().fatal_error().is_some()
    }

    /// Checks that the topic exists. In a send, a missing topic would look like a timeout.
    pub fn check_topic(&self, topic: &str) -> Result<(), LogError> {
        let what = format!("topic `{topic}`");
        let metadata =
            self.0.client().fetch_metadata(Some(topic), REQUEST_TIMEOUT).map_err(|error| self.failed(&what, error))?;
        match metadata.topics().first().and_then(|found| found.error()).map(RDKafkaErrorCode::from) {
            None => Ok(()),
            Some(RDKafkaErrorCode::UnknownTopicOrPartition) => {
                Err(LogError::Unavailable { what, why: "it does not exist".to_owned(), help: "create it" })
            }
            Some(code) => Err(self.failed(&what, KafkaError::MetadataFetch(code))),
        }
    }

    /// Sends the messages, and returns one result for each. When `is_allowed` returns false, the rest fail unsent.
    pub fn send(
        &self,
        topic: &str,
        messages: &[&SinkMessage],
        is_allowed: &dyn Fn() -> bool,
    ) -> Vec<Result<(), LogError>> {
        // Partition -1 lets the partitioner choose, and timestamp 0 means the current time.
        let records = messages.iter().map(|message| OutgoingRecord {
            partition: -1,
            key: Some(message.key.as_bytes()),
            timestamp: 0,
            payload: Some(&message.payload),
            headers: message.headers.iter().map(|(name, value)| (*name, Some(value.as_bytes()))).collect(),
        });
        append_while(&self.0, topic, &records.collect::<Vec<_>>(), is_allowed)
            .into_iter()
            .map(|delivery| delivery.map(drop))
            .collect()
    }

    pub fn begin(&self) -> Result<(), LogError> {
        self.0.begin_transaction().map_err(|error| self.failed("a transaction", error))
    }

    pub fn end(&self, commits: bool) -> Result<(), LogError> {
        let ended = if commits {
            self.0.commit_transaction(REQUEST_TIMEOUT)
        } else {
            self.0.abort_transaction(REQUEST_TIMEOUT)
        };
        ended.map_err(|error| self.failed("the end of a transaction", error))
    }

    fn failed(&self, what: &str, error: KafkaError) -> LogError {
        self.0.unavailable(what.to_owned(), &error)
    }
}
