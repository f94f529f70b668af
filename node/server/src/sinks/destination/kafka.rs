//! Sends the records of a sink to a Kafka topic. With `exactly_once`, each batch is a transaction that also writes the
//! sink's positions, which record how far it has delivered, to a separate topic (`docs/internals/protocols.md`, S R5).
//!
//! A *session* lasts from one call of `open` to the next. To *fence* a producer means to make Kafka abort its open
//! transaction and refuse its further ones. A batch is sent in *groups* of messages that fit the topic's size limit.

mod format;
mod groups;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use anyhow::Context;
use featuregrid_actors::sinks::{DeliveryOutcome, SinkBatch};
use featuregrid_actors::sinks::{SinkTicket, SinkTransaction};

use featuregrid_kafka::sink_producer::{SinkMessage, SinkProducer};
use featuregrid_kafka::{KafkaCluster, batch_limit, create_if_missing, read_topic};
use featuregrid_protocol::codec;
use featuregrid_protocol::ids::NodeId;
use featuregrid_protocol::plan::sink::{KafkaDestination, SinkDestination, SinkPlan};
use featuregrid_protocol::sinks::CommittedPositions;
use parking_lot::Mutex;
use tokio::sync::OnceCell;

use self::format::MessageFormat;
use self::groups::GroupLimit;
use crate::sinks::SinkContext;

/// Short segments let compaction keep the positions topic small, because each `open` reads all of it.
const POSITIONS_CONFIG: [(&str, &str); 2] = [("cleanup.policy", "compact"), ("segment.ms", "600000")];
/// The header with [`CommittedPositions::binding`].
const BINDING_HEADER: &str = "featuregrid-binding";

#[derive(Default)]
pub(in crate::sinks) struct KafkaSink {
    format: OnceCell<Arc<MessageFormat>>,
    producer: Mutex<Option<OpenProducer>>,
    /// The size limit of a group of messages; `None` until the topic has been asked for its limit.
    limit: Mutex<Option<GroupLimit>>,
}

struct OpenProducer {
    producer: SinkProducer,
    /// The transactional session that the producer belongs to; `None` without transactions.
    session: Option<SinkTicket>,
    /// Whether the last batch was delivered. If not, the topic is checked before the next one.
    is_healthy: bool,
}

impl KafkaSink {
    /// Starts a transactional session: fences the producers of the nodes in `fence`, and then returns the committed
    /// positions. This function blocks. See [`featuregrid_actors::sinks::SinkCommand::Open`].
    pub(in crate::sinks) fn open(
        &self,
        context: &SinkContext,
        sink: &SinkPlan,
        session: SinkTicket,
        fence: &BTreeSet<NodeId>,
    ) -> anyhow::Result<Vec<CommittedPositions>> {
        let cluster = cluster(context, None)?;
        let topic = context.services.router.plan().positions_topic();
        let mut current = self.producer.lock();
        *current = None;

        // Initializing a producer with another node's transactional id fences that node's producer.
        let initialize =
            |node: &NodeId| SinkProducer::new(&cluster, Some(&format!("{}{node}", id_prefix(context, sink))));
        let producer = std::thread::scope(|scope| {
            let others: Vec<_> = fence.iter().map(|node| scope.spawn(move || initialize(node).map(drop))).collect();
            let own = initialize(&context.services.me.node);
            for thread in others {
                thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
            }
            own
        })?;

        if let SinkDestination::Kafka(to) = &sink.destination {
            producer.check_topic(&to.topic)?;
        }
        if producer.check_topic(&topic).is_err() {
            create_if_missing(&cluster, &topic, 1, &POSITIONS_CONFIG)?;
        }

        let positions = read_positions(&cluster, &topic, &id_prefix(context, sink))?;
        *current = Some(OpenProducer { producer, session: Some(session), is_healthy: true });
        Ok(positions)
    }

    pub(super) async fn send(
        self: &Arc<Self>,
        context: &Arc<SinkContext>,
        to: &KafkaDestination,
        batch: SinkBatch,
    ) -> anyhow::Result<Vec<DeliveryOutcome>> {
        let format = match self.format.get_or_try_init(|| MessageFormat::register(context, to, &batch.sink)).await {
            Ok(format) => Arc::clone(format),
            Err(error) => return Ok(vec![Err(error); batch.records.len()]),
        };

        let this = Arc::clone(self);
        let context = Arc::clone(context);
        let to = to.clone();
        tokio::task::spawn_blocking(move || this.deliver(&context, &to, &format, &batch)).await?
    }

    /// Sends a batch, and returns the outcome of each record. This function blocks.
    fn deliver(
        &self,
        context: &SinkContext,
        to: &KafkaDestination,
        format: &MessageFormat,
        batch: &SinkBatch,
    ) -> anyhow::Result<Vec<DeliveryOutcome>> {
        let plan = context.services.router.plan();
        let messages: Vec<_> = batch.records.iter().map(|record| format.encode(&plan, &batch.sink, record)).collect();

        let mut current = self.producer.lock();
        let OpenProducer { producer, is_healthy, .. } = producer_for(&mut current, context, to, batch)?;
        if !*is_healthy {
            producer.check_topic(&to.topic)?;
        }

        let mut cached_limit = self.limit.lock();
        let limit = match &mut *cached_limit {
            Some(limit) => limit,
            unknown => {
                unknown.insert(GroupLimit::new(batch_limit(&cluster(context, to.connection.as_deref())?, &to.topic)))
            }
        };

        // The steps above can be slow, so check only now that the node still has its lease and owns the batch's ranges.
        if let Err(error) = context.check_rights(batch) {
            return Ok(vec![Err(error); messages.len()]);
        }
        // Sending stops if the node loses its lease on its key ranges. Transactions need no lease, because Kafka fences
        // them. Neither does a batch without `grants`, which is not tied to any key range.
        let needs_lease = !to.is_exactly_once && !batch.grants.is_empty();
        let is_allowed = || !needs_lease || context.services.router.replicas().is_leased();
        if to.is_exactly_once {
            producer.begin()?;
        }
        let encoded: Vec<_> = messages.iter().flatten().collect();
        let mut sent =
            limit.send(&encoded, to.is_exactly_once, |group| producer.send(&to.topic, group, &is_allowed)).into_iter();

        // `sent` has outcomes only for the messages that could be encoded.
        let mut outcomes = Vec::with_capacity(messages.len());
        for message in messages {
            match message {
                Ok(_) => outcomes.extend(sent.next()),
                Err(error) => outcomes.push(Err(error)),
            }
        }
        let is_all_delivered = outcomes.iter().all(Result::is_ok);
        *is_healthy = is_all_delivered;

        // The positions are written in the same transaction, so they become visible exactly if the records do.
        if let Some(SinkTransaction { positions, .. }) = &batch.transaction {
            if is_all_delivered {
                let key = format!("{}{}", id_prefix(context, &batch.sink), context.services.me.node);
                let headers = Vec::from_iter(positions.binding.map(|binding| (BINDING_HEADER, binding.to_string())));
                let message = SinkMessage { key, payload: codec::encode(&positions.positions)?, headers };
                producer
                    .send(&context.services.router.plan().positions_topic(), &[&message], &is_allowed)
                    .into_iter()
                    .collect::<Result<(), _>>()?;
            }
            // Commits the transaction if all records were delivered, and aborts it otherwise.
            producer.end(is_all_delivered)?;
        }
        Ok(outcomes)
    }
}

/// The producer that may send `batch`. A producer without transactions is created on demand. A transactional one comes
/// only from `open`, and must belong to the batch's session.
fn producer_for<'p>(
    current: &'p mut Option<OpenProducer>,
    context: &SinkContext,
    to: &KafkaDestination,
    batch: &SinkBatch,
) -> anyhow::Result<&'p mut OpenProducer> {
    let session = batch.transaction.as_ref().map(|transaction| transaction.session);
    if session.is_none() && current.as_ref().is_none_or(|open| open.producer.is_broken()) {
        let producer = SinkProducer::new(&cluster(context, to.connection.as_deref())?, None)?;
        *current = Some(OpenProducer { producer, session, is_healthy: false });
    }
    current.as_mut().filter(|open| open.session == session).context("the transactional producer was replaced")
}

/// The latest positions of all nodes. Each node writes under its own key, which starts with the sink's `prefix`.
fn read_positions(cluster: &KafkaCluster, topic: &str, prefix: &str) -> anyhow::Result<Vec<CommittedPositions>> {
    let mut latest = BTreeMap::new();
    read_topic(cluster, topic, |_, record| {
        if let (Some(key), Some(payload)) = (record.key, record.payload)
            && key.starts_with(prefix.as_bytes())
        {
            latest.insert(key.to_vec(), (record.headers.number(BINDING_HEADER), payload.to_vec()));
        }
    })?;

    let decode = |(binding, payload): (Option<u64>, Vec<u8>)| {
        let positions = codec::decode(&payload).with_context(|| format!("topic `{topic}`"))?;
        Ok(CommittedPositions { binding, positions })
    };
    latest.into_values().map(decode).collect()
}

fn cluster(context: &SinkContext, connection: Option<&str>) -> anyhow::Result<KafkaCluster> {
    let Some(name) = connection else {
        return context
            .services
            .kafka
            .clone()
            .context("this node has no Kafka brokers; set --brokers, or name a `connection` in the sink");
    };
    let connection = context.settings.connection(name, "kafka")?;
    KafkaCluster::new(connection.url.trim_start_matches("kafka://"), connection.kafka.clone())
        .with_context(|| format!("connection `{name}`"))
}

/// The prefix that, followed by a node's id, forms that node's transactional id and its key in the positions topic.
fn id_prefix(context: &SinkContext, sink: &SinkPlan) -> String {
    format!("featuregrid-{}-{}-{:016x}-", context.services.router.plan().project, sink.name, context.cluster.0)
}
