//! Client configuration for a Kafka cluster, in three layers: defaults, user settings and mandatory settings.

use rdkafka::ClientConfig;
use rdkafka::consumer::BaseConsumer;
use rdkafka::producer::BaseProducer;

use super::settings::{KafkaSettings, KafkaSettingsError, refused};

/// The brokers, and the settings of every client that talks to them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KafkaCluster {
    brokers: String,
    settings: KafkaSettings,
}

impl KafkaCluster {
    /// Validates the settings by creating a consumer and a producer.
    pub fn new(brokers: &str, settings: KafkaSettings) -> Result<Self, KafkaSettingsError> {
        settings.check()?;
        let cluster = Self { brokers: brokers.to_owned(), settings };
        let _: BaseConsumer = cluster.consumer().create().map_err(|error| refused(&error))?;
        let _: BaseProducer = cluster.producer().create().map_err(|error| refused(&error))?;
        Ok(cluster)
    }

    /// Bootstrap servers, as they were given.
    #[must_use]
    pub fn brokers(&self) -> &str {
        &self.brokers
    }

    /// How every client is set up.
    #[must_use]
    pub fn client(&self) -> ClientConfig {
        let mut config = ClientConfig::new();
        config.set("client.id", "featuregrid");
        self.settings.apply(&mut config);
        config.set("bootstrap.servers", &self.brokers);
        config
    }

    /// How every consumer is set up, benchmarks included.
    #[must_use]
    pub fn consumer(&self) -> ClientConfig {
        let mut config = ClientConfig::new();
        config
            .set("client.id", "featuregrid")
            // librdkafka requires a group id; with manual assignment the group is never joined.
            .set("group.id", "featuregrid")
            // A full prefetch queue otherwise puts the fetcher to sleep for a second: a third of the throughput.
            .set("fetch.queue.backoff.ms", "5");
        self.settings.apply(&mut config);
        config
            .set("bootstrap.servers", &self.brokers)
            .set("enable.auto.commit", "false")
            .set("enable.auto.offset.store", "false")
            .set("allow.auto.create.topics", "false")
            .set("isolation.level", "read_committed")
            .set("auto.offset.reset", "error")
            .set("enable.partition.eof", "true");
        config
    }

    /// How every producer is set up.
    #[must_use]
    pub fn producer(&self) -> ClientConfig {
        let mut config = ClientConfig::new();
        config
            .set("client.id", "featuregrid")
            .set("linger.ms", "1")
            .set("queue.buffering.max.kbytes", "65536")
            .set("message.max.bytes", "16000000");
        self.settings.apply(&mut config);
        config.set("bootstrap.servers", &self.brokers).set("enable.idempotence", "true");
        config
    }
}

/// A cluster without user settings.
impl From<&str> for KafkaCluster {
    fn from(brokers: &str) -> Self {
        Self { brokers: brokers.to_owned(), settings: KafkaSettings::default() }
    }
}

impl From<&String> for KafkaCluster {
    fn from(brokers: &String) -> Self {
        Self::from(brokers.as_str())
    }
}

impl From<&KafkaCluster> for KafkaCluster {
    fn from(cluster: &KafkaCluster) -> Self {
        cluster.clone()
    }
}
