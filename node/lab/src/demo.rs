//! The modes of `featuregrid demo`, which runs a node on generated records. Without Kafka, the log is a local
//! file.
//!
//! - `live`, `screen`: show features every second until Ctrl-C (the default).
//! - `verify`: ingests a whole workload and compares all values with the reference implementation (`--verify`).
//! - `kills`: does the same while the node is killed repeatedly (`--kills`).
//! - `nodes`: runs a cluster of processes (`--nodes`).
//! - `showcase`: the console of `live` and `nodes`, and what it shows.

mod kills;
mod live;
mod nodes;
mod screen;
mod showcase;
mod verify;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::bail;
use featuregrid_base::clock;
use featuregrid_base::log::EventLog;
use featuregrid_kafka::{KafkaLog, SourceTopics, create_topic};
use featuregrid_object_store::object::ObjectStore;
use featuregrid_object_store::open::open as open_store;
use featuregrid_object_store::settings::StoreSettings;
use featuregrid_protocol::client::ClientTimeouts;
use featuregrid_protocol::ids::PartitionId;
use featuregrid_protocol::mutations;
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_server::config::FlagValue;
use featuregrid_server::disk::{DataDir, WorkFolder};
use featuregrid_server::ingest::embedded::{EmbeddedLog, PARTITIONS};
use featuregrid_server::node::{Node, NodeSettings};
use serde_json::{Value, json};

use crate::in_process::node_settings;
use crate::load::workload::SimulatedWorkload;
use crate::outcome::CheckOutcome;
use crate::processes::local_cluster::LocalClusterSettings;
use crate::statistics::percentile_ms;

/// The flags of `featuregrid demo`. See that command's help for their meaning.
pub struct DemoSettings {
    pub workload: SimulatedWorkload,
    pub events: Option<u64>,
    pub seed: u64,
    pub verify: bool,
    pub kills: Option<u32>,
    pub nodes: Option<u16>,
    pub chaos: bool,
    pub brokers: Option<String>,
    pub topic: Option<String>,
    pub data: Option<PathBuf>,
    pub store: Option<StoreSettings>,
    /// The flags behind [`Self::store`], for nodes in other processes.
    pub store_flags: Vec<FlagValue>,
    /// How long the demo runs.
    pub lasts: Option<Duration>,
    /// The deadline of a read. `None` selects the default of the demo's mode.
    pub deadline: Option<Duration>,
    /// Whether the live demo prints JSON lines instead of a table.
    pub prints_lines: bool,
    pub opens_browser: bool,
    /// The time after which payment amounts triple, to demonstrate drift detection.
    pub drift_after: Duration,
}

impl DemoSettings {
    fn topic(&self) -> &str {
        self.topic.as_deref().unwrap_or(self.workload.topic())
    }

    /// The time at which the drift begins: `drift_after` from now.
    fn drift_start(&self) -> Timestamp {
        clock::wall() + Span::from(self.drift_after)
    }

    fn definitions(&self) -> String {
        self.workload.definitions_for_topic(self.topic())
    }

    /// The settings for running the demo's nodes as child processes.
    fn processes<'a>(&'a self, folder: &'a Path, definitions: &'a str) -> LocalClusterSettings<'a> {
        let brokers = self.brokers.as_deref().unwrap_or_default();
        LocalClusterSettings { folder, definitions, brokers, store: self.store_flags.clone(), tls: None }
    }

    fn timeouts(&self, default_deadline: Duration) -> ClientTimeouts {
        ClientTimeouts { deadline: self.deadline.unwrap_or(default_deadline), ..ClientTimeouts::default() }
    }
}

pub enum DemoEnd {
    /// The live demo was stopped, or its time is over.
    Stopped,
    /// A demo with checks was stopped before it had a result.
    Interrupted,
    Checked(CheckOutcome),
}

/// The data directory, log and object store of a demo.
struct DemoResources {
    data: Arc<DataDir>,
    log: Arc<dyn EventLog>,
    /// The object store, if one was configured.
    objects: Option<Arc<dyn ObjectStore>>,
}

/// Runs the demo until it ends or `stop` completes.
pub async fn run(settings: &DemoSettings, stop: impl Future<Output = ()>) -> anyhow::Result<DemoEnd> {
    let folder = WorkFolder::open(settings.data.as_deref())?;
    let data = Arc::new(DataDir::open(folder.path())?);
    let log = open_log(settings, &data).await?;
    let objects = match &settings.store {
        Some(store) => Some(open_store(store).await?),
        None => None,
    };
    let resources = DemoResources { data, log, objects };

    if let Some(nodes) = settings.nodes {
        return folder.keep_on_error(until(stop, nodes::run(settings, resources, nodes)).await);
    }
    if !settings.verify {
        return live::run(settings, resources, stop).await.map(|()| DemoEnd::Stopped);
    }

    if !is_empty(&*resources.log)? {
        bail!("`{}` already has records; choose another --topic or --data", resources.log.name(PartitionId(0)));
    }
    match settings.kills {
        Some(_) if !mutations::AVAILABLE => bail!("--kills needs a build with --features plants"),
        Some(kills) => until(stop, kills::run(settings, resources, kills)).await,
        None => until(stop, verify::run(settings, resources)).await,
    }
}

/// Runs `check` to its end, unless `stop` completes first.
async fn until(
    stop: impl Future<Output = ()>,
    check: impl Future<Output = anyhow::Result<CheckOutcome>>,
) -> anyhow::Result<DemoEnd> {
    tokio::select! {
        outcome = check => outcome.map(DemoEnd::Checked),
        () = stop => Ok(DemoEnd::Interrupted),
    }
}

/// Opens the log, creating it if necessary.
async fn open_log(settings: &DemoSettings, data: &DataDir) -> anyhow::Result<Arc<dyn EventLog>> {
    let Some(brokers) = &settings.brokers else {
        let log = EmbeddedLog::open(&data.log(), 1)?;
        return Ok(Arc::new(log));
    };

    let topic = settings.topic();
    if create_topic(brokers, topic, PARTITIONS).await? {
        eprintln!("created topic `{topic}` with {PARTITIONS} partitions");
    }
    let log = KafkaLog::new(brokers, SourceTopics::one(topic))?;
    if log.partitions()?.len() != PARTITIONS as usize {
        bail!("topic `{topic}` does not have {PARTITIONS} partitions; choose another --topic, which will be created");
    }
    Ok(Arc::new(log))
}

async fn start(definitions: String, DemoResources { data, log, objects }: DemoResources) -> anyhow::Result<Arc<Node>> {
    Ok(Arc::new(Node::start(NodeSettings { objects, ..node_settings(definitions, log, data) }).await?))
}

fn recovery_report(times: &mut [Duration]) -> Value {
    json!({ "p50": percentile_ms(times, 500), "max": percentile_ms(times, 1000) })
}

fn is_empty(log: &dyn EventLog) -> anyhow::Result<bool> {
    for partition in log.partitions()? {
        let bounds = log.bounds(partition)?;
        if bounds.end > bounds.earliest {
            return Ok(false);
        }
    }
    Ok(true)
}
