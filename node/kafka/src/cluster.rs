//! Client configuration for a Kafka cluster, in three layers: defaults, user settings and mandatory settings.
//!
//! Buffers scale with the node's memory: `memory::share(n, most)` is one nth of the memory limit, but at most `most`.

use std::sync::Arc;

use featuregrid_base::memory;
use featuregrid_base::reload::ReloadedValue;
use rdkafka::ClientConfig;

use super::settings::{KafkaSettings, KafkaSettingsError, refused};
use super::sign_in::TokenSource;

/// The brokers, and the settings of every client that talks to them.
#[derive(Clone, Debug)]
pub struct KafkaCluster {
    brokers: String,
    settings: KafkaSettings,
    group: Option<String>,
    pub(super) tokens: Option<Arc<TokenSource>>,
    /// `sasl.username` and `sasl.password`.
    pub(super) login: Option<(String, ReloadedValue<String>)>,
    /// librdkafka's mock cluster answers no admin request.
    pub(super) is_mock: bool,
}

impl KafkaCluster {
    /// Validates the settings by creating a consumer and a producer.
    pub fn new(brokers: &str, settings: KafkaSettings) -> Result<Self, KafkaSettingsError> {
        settings.check()?;
        let tokens = TokenSource::start(brokers, &settings)?.map(Arc::new);
        let password = settings.get("sasl.password").map(ReloadedValue::line).transpose();
        let password =
            password.map_err(|error| KafkaSettingsError::Refused { why: format!("sasl.password: {error:#}") })?;
        let login = settings.get("sasl.username").map(str::to_owned).zip(password);

        let cluster = Self { brokers: brokers.to_owned(), settings, group: None, tokens, login, is_mock: false };
        cluster.metadata_client().map_err(|error| refused(&error))?;
        cluster.producing_client().map_err(|error| refused(&error))?;
        Ok(cluster)
    }

    /// Bootstrap servers, as they were given.
    #[must_use]
    pub fn brokers(&self) -> &str {
        &self.brokers
    }

    /// The same cluster, with clients that ask for neither the ids nor the settings of topics.
    #[must_use]
    pub fn into_mock(self) -> Self {
        Self { is_mock: true, ..self }
    }

    /// The same cluster, with consumers that name `group`, so that access rules need to allow no other.
    pub(super) fn with_group(&self, group: Option<&str>) -> Self {
        Self { group: group.map(str::to_owned), ..self.clone() }
    }

    /// How every client is set up.
    pub(super) fn client(&self) -> ClientConfig {
        self.with_defaults(&[])
    }

    fn with_defaults(&self, defaults: &[(&str, &str)]) -> ClientConfig {
        // Left to librdkafka, OpenSSL would free its tables at exit, under the threads of clients that are still
        // closing.
        openssl_sys::init();

        let mut config = ClientConfig::new();
        config.set("client.id", "featuregrid");
        // A statically linked OpenSSL has the wrong certificate path built in, so librdkafka probes for it. Probing
        // would ignore OpenSSL's environment variables, so it is used only if they are unset.
        if ["SSL_CERT_FILE", "SSL_CERT_DIR"].iter().all(|name| std::env::var_os(name).is_none()) {
            config.set("ssl.ca.location", "probe");
        }
        for (name, value) in defaults {
            config.set(*name, *value);
        }

        self.settings.apply(&mut config);
        if let Some((_, password)) = &self.login {
            config.set("sasl.password", &*password.get());
        }
        config.set("bootstrap.servers", &self.brokers).set("allow.auto.create.topics", "false");
        config
    }

    /// How every consumer is set up, benchmarks included.
    #[must_use]
    pub fn consumer(&self) -> ClientConfig {
        let mut config = self.with_defaults(&[
            // librdkafka requires a group id; with manual assignment the group is never joined.
            ("group.id", self.group.as_deref().unwrap_or("featuregrid")),
            // A full prefetch queue otherwise puts the fetcher to sleep for a second: a third of the throughput.
            ("fetch.queue.backoff.ms", "5"),
            // One message per 128 KiB of memory, up to about 20 ms of decoding. A longer queue would slow down every
            // replay, which fills it with freshly allocated memory.
            ("queued.min.messages", &memory::share(128 << 10, 20_000).to_string()),
            ("queued.max.messages.kbytes", &(memory::share(512, 64 << 20) >> 10).to_string()),
            ("check.crcs", "true"),
        ]);
        // A fetch may exceed the queue. Small records take eight times their size once they are unpacked.
        if ["max.partition.fetch.bytes", "fetch.message.max.bytes"].iter().all(|alias| config.get(alias).is_none()) {
            config.set("max.partition.fetch.bytes", memory::share(2048, 1 << 20).to_string());
        }

        config
            .set("enable.auto.commit", "false")
            .set("enable.auto.offset.store", "false")
            .set("isolation.level", "read_committed")
            .set("auto.offset.reset", "error")
            .set("enable.partition.eof", "true");
        config
    }

    /// How every producer is set up.
    pub(super) fn producer(&self) -> ClientConfig {
        let mut config = self.with_defaults(&[
            ("linger.ms", "1"),
            ("queue.buffering.max.kbytes", &(memory::share(16, 64 << 20) >> 10).to_string()),
            ("message.max.bytes", "16000000"),
        ]);
        // Below the timeout of an append, so that the client does not send a record after its append has failed.
        if ["message.timeout.ms", "delivery.timeout.ms"].iter().all(|alias| config.get(alias).is_none()) {
            config.set("message.timeout.ms", "100000");
        }
        config.set("enable.idempotence", "true");
        config
    }
}

/// A cluster without user settings.
impl From<&str> for KafkaCluster {
    fn from(brokers: &str) -> Self {
        Self {
            brokers: brokers.to_owned(),
            settings: KafkaSettings::default(),
            group: None,
            tokens: None,
            login: None,
            is_mock: false,
        }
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
