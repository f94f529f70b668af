//! Flags and startup steps shared by all commands that run a node.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, bail};
use featuregrid_base::log::OpenLog;
use featuregrid_base::log::backoff::OutagePolicy;
use featuregrid_kafka::{KafkaCluster, KafkaLog, check_topics, ensure_topic, wait_for_topics};
use featuregrid_object_store::crashing::CrashingStore;
use featuregrid_object_store::open::open;
use featuregrid_object_store::selftest;
use featuregrid_object_store::settings::StoreLocation;
use featuregrid_object_store::snapshot_cache::SnapshotCache;
use featuregrid_protocol::mutations;
use featuregrid_protocol::plan::Plan;
use featuregrid_server::cluster::gossip::ClusterKeyring;
use featuregrid_server::cluster::peers::ClusterMembers;
use featuregrid_server::config::{DiskBudget, EffectiveSettings, FlagGroup, FlagValue, NodeConfig, effective};
use featuregrid_server::disk::DataDir;
use featuregrid_server::files;
use featuregrid_server::ingest::embedded::EmbeddedLog;
use featuregrid_server::machine::memory_budget;
use featuregrid_server::node::{DeadLetterTopicName, Node, NodeSettings};
use featuregrid_server::schemas::RegistryClient;
use featuregrid_server::tls::TlsContext;

use super::setting_flags::{HasFlagGroup, SettingFlags};

/// Flags of a node. Unset ones come from the environment, the configuration file or the defaults.
#[derive(Debug, clap::Args)]
pub(super) struct NodeArguments {
    /// Configuration file [env: FEATUREGRID_CONFIG].
    ///
    /// `featuregrid config show` prints one with every setting.
    #[arg(long)]
    config: Option<PathBuf>,
    #[command(flatten)]
    flags: SettingFlags<Self>,
}

impl HasFlagGroup for NodeArguments {
    const GROUP: FlagGroup = FlagGroup::Ingest;
}

impl NodeArguments {
    /// The effective settings, including the command's own flags in `more`.
    pub(super) fn effective(&self, more: &[FlagValue]) -> anyhow::Result<EffectiveSettings> {
        effective(self.config.as_deref(), &[&self.flags.values, more].concat())
    }

    /// The effective settings as a typed configuration.
    pub(super) fn resolve(&self, more: &[FlagValue]) -> anyhow::Result<NodeConfig> {
        Ok(NodeConfig::of(&self.effective(more)?)?)
    }
}

/// A node whose definitions, Kafka settings and certificates are validated. Nothing is written to disk until it starts,
/// so a configuration error leaves nothing behind.
pub(super) struct PreparedNode<'c> {
    config: &'c NodeConfig,
    /// The name of the definitions file.
    file: String,
    text: String,
    plan: Plan,
    /// `None` with the embedded log.
    cluster: Option<KafkaCluster>,
    pub(super) tls: Option<Arc<TlsContext>>,
}

impl<'c> PreparedNode<'c> {
    pub(super) fn new(config: &'c NodeConfig) -> anyhow::Result<Self> {
        let Some(definitions) = &config.definitions else {
            bail!("no definitions; set --definitions FILE, or node.definitions in the configuration file");
        };
        let (text, plan) = files::text_and_plan(definitions)?;
        let connect = |brokers: &String| KafkaCluster::new(brokers, config.kafka_settings.clone());
        let cluster = config.brokers.as_ref().map(connect).transpose()?;
        let tls =
            config.tls.clone().map(TlsContext::of_node).transpose().context("cannot load the certificates of `tls`")?;
        Ok(Self { config, file: definitions.display().to_string(), text, plan, cluster, tls })
    }

    /// Starts the node with the given data folder.
    pub(super) async fn start(self, data: &Path, outage_policy: OutagePolicy) -> anyhow::Result<Node> {
        let Self { config, file, text, plan, cluster, tls } = self;
        let schema_registry = config.schema_registry.clone().map(RegistryClient::new).transpose()?;
        if let Some(cluster) = &cluster
            && outage_policy == OutagePolicy::Wait
        {
            let topics: Vec<String> = plan.event_sources().map(|source| source.topic.clone()).collect();
            wait_for_topics(cluster, &topics).await?;
        }
        let store = config.store(data);
        let data = Arc::new(DataDir::open(data)?);
        if let Some(cluster) = &cluster {
            check_topics(cluster, &plan).await?;
        }
        let mut objects = open(&store).await?;
        selftest::check(&objects).await?;
        tracing::info!(store = objects.location(), "the object store supports conditional writes");
        // Half for the snapshot cache, half for evicted entities.
        let disk = disk_budget(config.disk_budget, &data)? / 2;
        if disk > 0 && matches!(store.location, StoreLocation::Bucket { .. }) {
            objects = Arc::new(SnapshotCache::open(objects, &data.parts(), disk)?);
        }
        if mutations::AVAILABLE {
            objects = Arc::new(CrashingStore::new(objects));
        }
        let log: Box<OpenLog> = match &cluster {
            Some(cluster) => KafkaLog::for_plans(cluster, config.group.clone()),
            None => {
                data.require_log()?;
                EmbeddedLog::open(&data.log(), plan.sources.len())?.for_plans()
            }
        };
        // Before the node joins its cluster, because this may wait for the brokers.
        let dead_letters = dead_letter_topic(config, cluster.clone(), outage_policy).await?;
        let cluster_members = match &config.grid {
            None => None,
            Some(grid) => {
                let keyring =
                    grid.keys.as_deref().map_or_else(|| Ok(ClusterKeyring::insecure()), ClusterKeyring::parse)?;
                Some(ClusterMembers::listen(grid.clone(), keyring, tls.as_ref()).await?)
            }
        };
        let settings = NodeSettings {
            cluster_members,
            definitions: text,
            file,
            log: Arc::from(log),
            outage_policy,
            data,
            objects: Some(objects),
            ranges: config.ranges,
            shards: config.shards,
            memory_budget: memory_budget(config.memory_budget),
            eviction_disk_bytes: disk,
            sequential_partitions: config.one_after_the_other,
            dead_letters,
            snapshot_interval: config.snapshot_interval,
            history: config.history,
            schema_registry,
            kafka: cluster,
            sinks: config.sinks.clone(),
            backfill_rate: config.backfill_rate,
            s3: store.s3,
        };
        Ok(Node::start(settings).await?)
    }
}

/// The disk budget in bytes.
fn disk_budget(configured: DiskBudget, data: &DataDir) -> anyhow::Result<u64> {
    Ok(match configured {
        DiskBudget::Off => 0,
        DiskBudget::Bytes(bytes) => bytes,
        DiskBudget::Half => {
            data.available_bytes()
                .context("cannot read the free space of the disk of node.data; set node.disk_budget")?
                / 2
        }
    })
}

async fn dead_letter_topic(
    config: &NodeConfig,
    cluster: Option<KafkaCluster>,
    outage_policy: OutagePolicy,
) -> anyhow::Result<Option<DeadLetterTopicName>> {
    let (Some(cluster), Some(name)) = (cluster, config.dead_letters.clone()) else {
        return Ok(None);
    };
    if ensure_topic(cluster.clone(), name.clone(), 1, outage_policy).await? {
        tracing::info!(topic = name, "created the dead-letter topic");
    }
    Ok(Some(DeadLetterTopicName { cluster, name }))
}
