//! Creates every librdkafka handle and keeps a list of the live ones. `events` serves their queues, `diagnosis`
//! explains their errors, `credentials` signs them in, and `bootstrap` reconnects them.

mod bootstrap;
mod credentials;
mod diagnosis;
mod events;

use std::ops::Deref;
use std::sync::Arc;

use featuregrid_base::log::LogError;
use rdkafka::ClientConfig;
use rdkafka::admin::AdminClient;
use rdkafka::client::Client;
use rdkafka::config::{FromClientConfigAndContext, RDKafkaLogLevel};
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::producer::{Producer, ThreadedProducer};

pub(super) use self::diagnosis::{ClientDiagnosis, help_for};
use self::events::ClientRegistration;
pub(super) use self::events::drain_events;
use super::waker::PollWaker;
use super::{KafkaCluster, identity};

pub(super) type ConsumerClient = KafkaClient<BaseConsumer<ClientDiagnosis>>;
pub(super) type ProducerClient = KafkaClient<ThreadedProducer<ClientDiagnosis>>;

/// A handle of any kind.
pub(super) trait ClientHandle: Send + Sync + 'static {
    fn base(&self) -> &Client<ClientDiagnosis>;
}

impl ClientHandle for BaseConsumer<ClientDiagnosis> {
    fn base(&self) -> &Client<ClientDiagnosis> {
        self.client()
    }
}

impl ClientHandle for ThreadedProducer<ClientDiagnosis> {
    fn base(&self) -> &Client<ClientDiagnosis> {
        self.client()
    }
}

impl ClientHandle for AdminClient<ClientDiagnosis> {
    fn base(&self) -> &Client<ClientDiagnosis> {
        self.inner()
    }
}

/// Which thread takes log lines, statistics and errors from a handle. librdkafka queues them without a bound.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum QueueServer {
    /// The thread that polls the handle for records or delivery reports.
    Owner,
    /// The process-wide thread in `events`.
    EventThread,
}

pub(super) struct KafkaClient<H> {
    /// The event thread's reference to the handle. Declared and so dropped first, so that the handle is closed by its
    /// owner and never by that thread.
    _registration: ClientRegistration,
    handle: Arc<H>,
}

impl<H: ClientHandle + FromClientConfigAndContext<ClientDiagnosis>> KafkaClient<H> {
    fn create(cluster: &KafkaCluster, config: ClientConfig, server: QueueServer) -> Result<Self, KafkaError> {
        Self::create_with(cluster, config, server, |_| {})
    }

    /// `prepare` gets the handle before it is shared.
    fn create_with(
        cluster: &KafkaCluster,
        mut config: ClientConfig,
        server: QueueServer,
        prepare: impl FnOnce(&mut H),
    ) -> Result<Self, KafkaError> {
        // Debug lines are produced only for the contexts in the setting `debug`.
        config.set_log_level(RDKafkaLogLevel::Debug);
        let mut handle: H = config.create_with_context(ClientDiagnosis::default())?;
        prepare(&mut handle);

        let handle = Arc::new(handle);
        let registration = ClientRegistration::new(Arc::clone(&handle) as Arc<dyn ClientHandle>, server, cluster)?;
        Ok(Self { _registration: registration, handle })
    }

    /// Explains why a request for `what` failed.
    pub(super) fn unavailable(&self, what: String, error: &KafkaError) -> LogError {
        self.base().context().explain(what, error)
    }
}

impl<H> Deref for KafkaClient<H> {
    type Target = H;

    fn deref(&self) -> &H {
        &self.handle
    }
}

impl KafkaCluster {
    /// A consumer of records. Its owner must keep polling it, even without an assignment.
    pub(super) fn reading_client(&self, waker: Arc<PollWaker>) -> Result<ConsumerClient, KafkaError> {
        let mut config = self.consumer();
        identity::enable_metadata_logging(&mut config);
        ConsumerClient::create_with(self, config, QueueServer::Owner, |consumer| {
            consumer.set_nonempty_callback(move || waker.wake());
        })
    }

    /// A client for metadata and offsets. The end offsets that it reports stop before the first open transaction.
    pub(super) fn metadata_client(&self) -> Result<ConsumerClient, KafkaError> {
        let mut config = self.consumer();
        config.remove("group.id");
        KafkaClient::create(self, config, QueueServer::EventThread)
    }

    /// Like [`Self::metadata_client`], but reports the high watermark as the end offset.
    pub(super) fn watermark_client(&self) -> Result<ConsumerClient, KafkaError> {
        let mut config = self.consumer();
        config.remove("group.id").set("isolation.level", "read_uncommitted");
        KafkaClient::create(self, config, QueueServer::EventThread)
    }

    pub(super) fn commit_client(&self, group: &str) -> Result<ConsumerClient, KafkaError> {
        let mut config = self.consumer();
        config.set("group.id", group);
        KafkaClient::create(self, config, QueueServer::EventThread)
    }

    pub(super) fn admin_client(&self) -> Result<KafkaClient<AdminClient<ClientDiagnosis>>, KafkaError> {
        KafkaClient::create(self, self.client(), QueueServer::EventThread)
    }

    /// A producer with its own polling thread, because appends wait for delivery reports.
    pub(super) fn producing_client(&self) -> Result<ProducerClient, KafkaError> {
        self.producing_client_with(self.producer())
    }

    pub(super) fn producing_client_with(&self, config: ClientConfig) -> Result<ProducerClient, KafkaError> {
        KafkaClient::create(self, config, QueueServer::Owner)
    }
}

/// The error for a client that cannot be created.
pub(super) fn not_created(error: KafkaError) -> LogError {
    LogError::Unavailable {
        what: "a Kafka client".to_owned(),
        why: super::settings::refused(&error).to_string(),
        help: "check kafka.settings and the files that they name",
    }
}
