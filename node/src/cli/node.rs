//! Flags and startup steps shared by all commands that run a node.
//!
//! `config.grid` and `cluster_members` describe the featuregrid cluster, and are `None` on a single node.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, bail};
use featuregrid_actors::ports::ObjectKey;
use featuregrid_base::log::OpenLog;
use featuregrid_base::log::outage::OutagePolicy;
use featuregrid_base::memory;
use featuregrid_files::definition_file::DefinitionInput;
use featuregrid_files::schemas::RegistryClient;
use featuregrid_files::stored::control_log::{read_control_log, read_definitions_in_force};
use featuregrid_kafka::{
    KafkaCluster, KafkaLog, check_topics, probe_brokers, unknown_topics, wait_for_leaders, wait_for_topics,
};
use featuregrid_lab::chaos::node_faults::NodeFaults;
use featuregrid_object_store::crashing::CrashingStore;
use featuregrid_object_store::object::ObjectStore;
use featuregrid_object_store::open::open;
use featuregrid_object_store::record::get_stored;
use featuregrid_object_store::selftest;
use featuregrid_object_store::settings::{StoreLocation, StoreSettings};
use featuregrid_object_store::snapshot_cache::SnapshotCache;
use featuregrid_protocol::control::ControlEntry;
use featuregrid_protocol::definition::DefinitionSet;
use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::mutations;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::store_copy::StoreUse;
use featuregrid_server::cluster::gossip::ClusterKeyring;
use featuregrid_server::cluster::joining::has_cluster;
use featuregrid_server::cluster::peers::ClusterMembers;
use featuregrid_server::config::{DiskBudget, EffectiveSettings, FlagGroup, FlagValue, NodeConfig, effective};
use featuregrid_server::disk::DataDir;
use featuregrid_server::ingest::embedded::EmbeddedLog;
use featuregrid_server::machine::memory_budget;
use featuregrid_server::node::{DeadLetterTopicName, Node, NodeSettings, source_topics};
use featuregrid_server::state::outage::LogOutage;
use featuregrid_server::store::previous::PreviousStore;
use featuregrid_server::tls::TlsContext;

use super::confirm::ConfirmArguments;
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
    /// The name of the file or folder of definitions.
    file: String,
    /// The definitions, or why they are unusable. An error is only tolerated for a cluster member, which may fall back
    /// to the cluster's definitions.
    definitions: anyhow::Result<DefinitionSet>,
    /// The Kafka cluster, or `None` if the node uses the embedded log.
    kafka: Option<KafkaCluster>,
    pub(super) tls: Option<Arc<TlsContext>>,
    /// The faults to inject, in a chaos run.
    faults: Option<Arc<NodeFaults>>,
}

impl<'c> PreparedNode<'c> {
    pub(super) fn new(config: &'c NodeConfig) -> anyhow::Result<Self> {
        let Some(input) = &config.definitions else {
            bail!("no definitions; set --definitions FILE, or node.definitions in the configuration file");
        };

        if let Some(limit) = config.memory_limit {
            memory::set_limit(limit);
        }
        if memory::limit() < memory::LIMIT_MIN {
            let [limit_mib, smallest] = [memory::limit(), memory::LIMIT_MIN].map(|bytes| bytes >> 20);
            tracing::warn!(limit_mib, "the node may run out of memory; the smallest supported limit is {smallest}MiB");
        }

        let file = input.name();
        let definitions = match read_definitions(input) {
            Err(error) if config.grid.is_none() => return Err(error),
            read => read,
        };

        let connect = |brokers: &String| KafkaCluster::new(brokers, config.kafka_settings.clone());
        let kafka = config.brokers.as_ref().map(connect).transpose()?;
        let tls =
            config.tls.clone().map(TlsContext::of_node).transpose().context("cannot load the certificates of `tls`")?;
        Ok(Self { config, file, definitions, kafka, tls, faults: None })
    }

    pub(super) fn with_faults(self, faults: Option<Arc<NodeFaults>>) -> Self {
        let is_mock = faults.as_ref().is_some_and(|faults| faults.has_mock_brokers);
        Self { kafka: self.kafka.map(|kafka| if is_mock { kafka.into_mock() } else { kafka }), faults, ..self }
    }

    /// Starts the node with the given data folder. `outage_policy` tells whether to wait for unreachable brokers and
    /// missing topics, or to fail.
    pub(super) async fn start(self, data_path: &Path, outage_policy: OutagePolicy) -> anyhow::Result<Node> {
        let Self { config, file, definitions, kafka, tls, faults } = self;
        let schema_registry = config.schema_registry.clone().map(RegistryClient::new).transpose()?;
        let store = config.store(data_path);
        // An error in the local definitions is not returned yet, because those of the cluster may replace them below.
        let local_definitions = match definitions {
            Ok(files) => StartDefinitions::new(files, &store).await,
            Err(error) => Err(error),
        };

        let mut warnings = Vec::from_iter(check_previous_store(data_path, &store).await?);
        if config.store_use == StoreUse::Drill {
            warnings.push("this node runs a drill, and writes nothing to Kafka or to any sink".to_owned());
        }

        let cluster_members = listen_for_peers(config, tls.as_ref(), faults.as_ref()).await?;

        let waits_for_kafka = outage_policy == OutagePolicy::Wait;
        let outage = match &kafka {
            Some(kafka) if waits_for_kafka => {
                let local_plan = local_definitions.as_ref().ok().map(|start| &start.plan);
                find_outage(kafka, local_plan, &store).await?
            }
            _ => None,
        };
        // During a broker outage, skip the Kafka requests below. The node makes them itself when the outage ends.
        let available_kafka = if outage.is_some() { None } else { kafka.as_ref() };

        let StartDefinitions { files, plan } = match &cluster_members {
            Some(members) if kafka.is_some() => {
                usable_definitions(&file, local_definitions, members, available_kafka, &store).await?
            }
            _ => local_definitions?,
        };
        if waits_for_kafka && let Some(kafka) = available_kafka {
            let missing = wait_for_leaders(kafka, &source_topics(&plan)).await?;
            if !missing.is_empty() {
                wait_for_topics(kafka, &new_topics(missing, &store).await?).await?;
            }
        }

        let data = Arc::new(DataDir::open(data_path)?);
        // The checks cover topic settings such as the timestamp type. A chaos run skips them, because it sets the
        // record timestamps itself.
        if faults.is_none()
            && let Some(kafka) = available_kafka
        {
            check_topics(kafka, &plan).await?;
        }

        let checked_store = open_checked_store(&store, faults.as_ref()).await?;
        // The snapshot cache and the evicted entities each get half of the disk budget.
        let half_disk_budget = disk_budget(config.disk_budget, &data)? / 2;
        let objects = add_store_layers(checked_store, &store, &data, half_disk_budget)?;
        let log = log_opener(config, kafka.as_ref(), &data, &plan, faults.as_ref())?;

        let dead_letters = dead_letter_topic(config, kafka.as_ref());
        // Create the topic before the node joins its cluster, because this may wait for the brokers.
        if available_kafka.is_some()
            && let Some(topic) = &dead_letters
        {
            topic.create_if_missing(outage_policy).await?;
        }

        let settings = NodeSettings {
            cluster_members,
            definitions: files,
            log: Arc::from(log),
            outage_policy,
            outage,
            outage_staleness: config.outage_staleness,
            data,
            objects: Some(objects),
            store_use: config.store_use,
            warnings,
            ranges: config.ranges,
            shards: config.shards,
            max_reads: config.max_reads,
            memory_budget: memory_budget(config.memory_budget),
            eviction_disk_bytes: half_disk_budget,
            sequential_partitions: config.one_after_the_other,
            dead_letters,
            snapshot_interval: config.snapshot_interval,
            garbage_age: config.garbage_age,
            history: config.history,
            schema_registry,
            kafka,
            sinks: config.sinks.clone(),
            backfill_rate: config.backfill_rate,
            local_retention: config.local_retention,
            repair_pause: config.repair_pause,
            repairs_per_day: config.repairs_per_day,
            buckets: store.options,
            health: config.health,
        };

        let node = Node::start(settings).await?;
        PreviousStore::record(data_path, &store.location, node.cluster);
        warn_if_ranges_differ(config, &node);
        Ok(node)
    }
}

/// Returns a warning if the data folder was used with the store of another cluster. If that has imports or erasures and
/// a new cluster is about to begin, a person at a terminal is asked first.
async fn check_previous_store(data: &Path, store: &StoreSettings) -> anyhow::Result<Option<String>> {
    if !data.exists() {
        return Ok(None);
    }
    let genesis = ObjectKey::Control(ControlIndex(0));
    let entry: Option<ControlEntry> = match may_exist(store) {
        true => match get_stored(&*open(store).await?, &genesis).await {
            Ok(entry) => entry,
            // The start reports a store that is damaged or does not answer.
            Err(_) => return Ok(None),
        },
        false => None,
    };
    let cluster = entry.map(|entry| entry.nonce);
    let Some(previous) = PreviousStore::find(data, store, cluster).await else { return Ok(None) };
    tracing::warn!("{}", previous.warning);
    if previous.loses_data && cluster.is_none() {
        tokio::task::block_in_place(|| ConfirmArguments::default().ask())?;
    }
    Ok(Some(previous.warning))
}

/// The configured number of ranges applies only to a new cluster.
fn warn_if_ranges_differ(config: &NodeConfig, node: &Node) {
    if config.has_explicit_ranges && config.ranges != node.router.ranges() {
        let advice = "remove the setting; `featuregrid ranges split` raises the number";
        tracing::warn!(
            advice,
            "node.ranges is {}, but the cluster keeps its {} ranges",
            config.ranges,
            node.router.ranges()
        );
    }
}

/// The topic for rejected records, if the node uses Kafka and has one configured.
fn dead_letter_topic(config: &NodeConfig, kafka: Option<&KafkaCluster>) -> Option<DeadLetterTopicName> {
    // A drill uses the file, because the topic belongs to production.
    let kafka = kafka.filter(|_| config.store_use == StoreUse::Production);
    let (kafka, name) = kafka.zip(config.dead_letters.as_ref())?;
    Some(DeadLetterTopicName { cluster: kafka.clone(), name: name.clone() })
}

/// Listens for the other nodes of the cluster. Returns `None` for a single node.
async fn listen_for_peers(
    config: &NodeConfig,
    tls: Option<&Arc<TlsContext>>,
    faults: Option<&Arc<NodeFaults>>,
) -> anyhow::Result<Option<Arc<ClusterMembers>>> {
    let Some(grid) = &config.grid else { return Ok(None) };
    let loaded = grid.keys.as_deref().map_or_else(|| Ok(ClusterKeyring::insecure()), ClusterKeyring::load);
    let mut keyring = loaded.context("gossip.keys")?.for_use(config.store_use);
    // A chaos run simulates network faults by dropping messages between nodes.
    if let Some(faults) = faults.cloned() {
        keyring = keyring.with_loss(faults);
    }
    Ok(Some(ClusterMembers::listen(grid.clone(), keyring, tls).await?))
}

/// Opens the object store, and tests its conditional writes before any faults are injected.
async fn open_checked_store(
    settings: &StoreSettings,
    faults: Option<&Arc<NodeFaults>>,
) -> anyhow::Result<Arc<dyn ObjectStore>> {
    let mut objects = open(settings).await?;
    selftest::check(&objects).await?;
    tracing::info!(store = objects.location(), "the object store supports conditional writes");
    if let Some(faults) = faults {
        objects = faults.wrap_store(objects);
    }
    Ok(objects)
}

/// Puts a local snapshot cache in front of a bucket. Test builds add a layer that can crash the node during a store
/// operation.
fn add_store_layers(
    mut objects: Arc<dyn ObjectStore>,
    settings: &StoreSettings,
    data: &DataDir,
    cache_bytes: u64,
) -> anyhow::Result<Arc<dyn ObjectStore>> {
    if cache_bytes > 0 && matches!(settings.location, StoreLocation::Bucket { .. }) {
        objects = Arc::new(SnapshotCache::open(objects, &data.parts(), cache_bytes)?);
    }
    if mutations::AVAILABLE {
        objects = Arc::new(CrashingStore::new(objects));
    }
    Ok(objects)
}

/// Returns the function that opens the event log for a plan: Kafka, or else the embedded log in the data folder.
fn log_opener(
    config: &NodeConfig,
    kafka: Option<&KafkaCluster>,
    data: &DataDir,
    plan: &Plan,
    faults: Option<&Arc<NodeFaults>>,
) -> anyhow::Result<Box<OpenLog>> {
    let mut log = match kafka {
        Some(kafka) => KafkaLog::for_plans(kafka, config.group.clone()),
        None => {
            data.require_log()?;
            EmbeddedLog::open(&data.log(), plan.sources.len())?.for_plans()
        }
    };
    if let Some(faults) = faults {
        log = faults.wrap_log(log);
    }
    Ok(log)
}

/// The files of a node, and the plan whose topics it waits for.
struct StartDefinitions {
    files: DefinitionSet,
    plan: Plan,
}

impl StartDefinitions {
    async fn new(files: DefinitionSet, store: &StoreSettings) -> anyhow::Result<Self> {
        // Files with the objects of one owner (`--only`) are applied after the start, so begin with the stored
        // definitions.
        let stored = match files.owner().is_some() && may_exist(store) {
            true => read_definitions_in_force(&*open(store).await?).await?,
            false => None,
        };
        let plan = match stored {
            Some(text) => DefinitionSet::of_text(text, "definitions of the cluster").plan()?,
            None => files.plan()?,
        };
        Ok(Self { files, plan })
    }
}

/// Reads the definitions, and checks that they compile unless they may depend on those of the cluster.
fn read_definitions(input: &DefinitionInput) -> anyhow::Result<DefinitionSet> {
    let loaded = input.load()?;
    for warning in &loaded.warnings {
        tracing::warn!("{warning}");
    }
    if !input.is_only {
        loaded.set.plan()?;
    }
    Ok(loaded.set)
}

/// Whether the store may exist. Checked before opening it, because opening a missing folder would create it.
fn may_exist(store: &StoreSettings) -> bool {
    !matches!(&store.location, StoreLocation::Folder(path) if !path.exists())
}

/// Selects the topics that the cluster has never read. A start waits for these, because their producers may create them
/// later. The loss of any other topic affects only its own views, and an outdated file may name a retired one.
async fn new_topics(mut topics: Vec<String>, store: &StoreSettings) -> anyhow::Result<Vec<String>> {
    if may_exist(store)
        && let Some(stored) = read_control_log(&*open(store).await?).await?
    {
        let sources = &stored.log.history.latest().plan.sources;
        topics.retain(|topic| !sources.iter().any(|source| source.topic == *topic || source.has_read(topic)));
    }
    Ok(topics)
}

/// Detects a broker outage, during which the node serves from its snapshots. Returns `None` if the brokers answer, and
/// also for a new cluster, which has nothing to serve and waits for the brokers.
async fn find_outage(
    kafka: &KafkaCluster,
    plan: Option<&Plan>,
    store: &StoreSettings,
) -> anyhow::Result<Option<LogOutage>> {
    let Some(topic) = plan.and_then(|plan| source_topics(plan).pop()) else { return Ok(None) };
    let probed = kafka.clone();
    let Err(error) = OutagePolicy::Fail.spawn_request(move || probe_brokers(&probed, &topic)).await else {
        return Ok(None);
    };
    if !may_exist(store) || !has_cluster(&*open(store).await?).await? {
        return Ok(None);
    }
    tracing::warn!(%error, "the node starts from its snapshots, and reads the log when the brokers answer");
    Ok(Some(LogOutage { brokers: kafka.brokers().to_owned() }))
}

/// Returns the definitions of the file. If the file is invalid or names a missing topic while other nodes are running,
/// returns those of the cluster instead; a joining node would ignore the file in any case.
async fn usable_definitions(
    file: &str,
    local: anyhow::Result<StartDefinitions>,
    members: &ClusterMembers,
    available_kafka: Option<&KafkaCluster>,
    store: &StoreSettings,
) -> anyhow::Result<StartDefinitions> {
    let reason = match &local {
        Ok(StartDefinitions { plan, .. }) => {
            let Some(kafka) = available_kafka.cloned() else { return local };
            let topics = source_topics(plan);
            match OutagePolicy::Wait.spawn_request(move || unknown_topics(&kafka, &topics)).await?.first() {
                Some(topic) => format!("the topic `{topic}` does not exist"),
                None => return local,
            }
        }
        Err(error) => format!("{error:#}"),
    };

    // Without a running peer, there is no cluster to fall back to.
    if members.joined_seed().await.is_none() {
        return local;
    }
    let stored = read_definitions_in_force(&*open(store).await?).await?;
    let Some(text) = stored else { return local };
    // If the stored definitions contain those of the file, they name the same missing topic.
    if local.as_ref().is_ok_and(|start| start.files.is_in(&text)) {
        return local;
    }

    let advice = "correct the file before all nodes restart";
    tracing::warn!(file, reason, advice, "cannot use the definitions file; this node uses those of the cluster");
    StartDefinitions::new(DefinitionSet::of_text(text, file), store).await
}

/// The disk budget in bytes.
fn disk_budget(configured: DiskBudget, data: &DataDir) -> anyhow::Result<u64> {
    Ok(match configured {
        DiskBudget::Off => 0,
        DiskBudget::Bytes(bytes) => bytes,
        DiskBudget::Half => {
            data.available_bytes().context("cannot read the free disk space for node.data; set node.disk_budget")? / 2
        }
    })
}
