//! `featuregrid demo`: runs a node on generated records. Without Kafka, the log is a local file.
//!
//! - `live`, `screen`: show features every second until Ctrl-C (the default).
//! - `verify`: ingests a whole workload and compares all values with the reference implementation (`--verify`).
//! - `kills`: does the same while the node is killed repeatedly (`--kills`).
//! - `nodes`: runs a cluster of processes (`--nodes`).

mod kills;
mod live;
mod nodes;
mod screen;
mod verify;

use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::bail;
use clap::ValueEnum;
use featuregrid_base::log::EventLog;
use featuregrid_base::terminal::TerminalStyle;
use featuregrid_kafka::{KafkaLog, SourceTopics, create_topic};
use featuregrid_lab::demo::workload::SimulatedWorkload;
use featuregrid_object_store::object::ObjectStore;
use featuregrid_object_store::open::open as open_store;
use featuregrid_protocol::ids::PartitionId;
use featuregrid_protocol::mutations;
use featuregrid_server::disk::{DataDir, WorkFolder};
use featuregrid_server::ingest::embedded::{EmbeddedLog, PARTITIONS};
use featuregrid_server::machine::memory_budget;
use featuregrid_server::node::{Node, NodeSettings};

use super::output::OutputFormat;
use super::store::StoreArguments;
use super::{INTERRUPTED, duration, enable_mutation, shutdown_signal};

/// How long a node may take to read the workload.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(600);

/// Simulated workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum DemoWorkload {
    /// Payments of users.
    Fraud,
    /// Readings of sensors.
    Iot,
    /// Clicks of users in a shop.
    Reco,
}

impl DemoWorkload {
    fn workload(self) -> SimulatedWorkload {
        match self {
            Self::Fraud => SimulatedWorkload::Payments,
            Self::Iot => SimulatedWorkload::Sensors,
            Self::Reco => SimulatedWorkload::Clicks,
        }
    }
}

/// `featuregrid demo`
#[derive(Debug, clap::Args)]
pub(super) struct DemoArguments {
    /// Simulated workload.
    #[arg(value_enum, default_value = "fraud")]
    workload: DemoWorkload,
    /// Number of records at the start [default: 20000, or 100000 with --verify].
    #[arg(long)]
    events: Option<u64>,
    /// Seed of the records.
    #[arg(long, default_value_t = 7)]
    seed: u64,
    /// Compare the features of all entities with the reference implementation, then exit.
    #[arg(long)]
    verify: bool,
    /// Kill the node at least this many times during --verify.
    ///
    /// As by kill -9, in turn: during an upload, between a part and its manifest, before the manifest is confirmed,
    /// during recovery, and at random. Clients read all the time. Needs Kafka and a build with `--features plants`.
    #[arg(long, value_name = "N", requires_all = ["verify", "brokers", "data"], value_parser = clap::value_parser!(u32).range(1..=10_000))]
    kills: Option<u32>,
    /// Run a cluster of this many processes, with events and reads until --for ends.
    ///
    /// Needs Kafka.
    #[arg(long, value_name = "N", requires = "brokers", conflicts_with_all = ["kills", "events"], value_parser = clap::value_parser!(u16).range(2..=9))]
    nodes: Option<u16>,
    /// Add, drain, restart, kill and freeze nodes during the run.
    #[arg(long, requires = "nodes")]
    chaos: bool,
    /// Kafka bootstrap servers; without them, the log is a local file.
    #[arg(long)]
    brokers: Option<String>,
    /// Topic, created if it is missing [default: payments, raw_readings or user_events].
    #[arg(long, requires = "brokers")]
    topic: Option<String>,
    /// Data folder; without it, a temporary folder is used.
    #[arg(long)]
    data: Option<PathBuf>,
    #[command(flatten)]
    store: StoreArguments,
    /// Exit after this time, for example 20s.
    #[arg(long = "for", value_parser = duration)]
    lasts: Option<Duration>,
    /// Enable a known bug, to test that it is detected; needs a build with `--features plants`.
    #[arg(long = "plant")]
    mutation: Option<String>,
    /// Output format [default: table on a terminal and with --verify, else json].
    #[arg(short, long, visible_alias = "report", value_enum)]
    output: Option<OutputFormat>,
}

impl DemoArguments {
    /// Whether the demo redraws a table in the terminal.
    pub(super) fn draws(&self) -> bool {
        let style = TerminalStyle::stdout();
        !self.verify && style.redraws && self.output != Some(OutputFormat::Json)
    }

    fn topic(&self) -> &str {
        self.topic.as_deref().unwrap_or(self.workload.workload().topic())
    }

    fn definitions(&self) -> String {
        self.workload.workload().definitions_for_topic(self.topic())
    }
}

/// The data directory, log and object store of a demo.
struct DemoResources {
    data: Arc<DataDir>,
    log: Arc<dyn EventLog>,
    /// The object store, if one was configured.
    objects: Option<Arc<dyn ObjectStore>>,
}

pub(super) async fn run(arguments: DemoArguments) -> anyhow::Result<ExitCode> {
    enable_mutation(arguments.mutation.as_deref())?;
    let folder = WorkFolder::open(arguments.data.as_deref())?;
    let data = Arc::new(DataDir::open(folder.path())?);
    let log = open_log(&arguments, &data).await?;
    let objects = match arguments.store.optional_settings()? {
        Some(store) => Some(open_store(&store).await?),
        None => None,
    };
    let resources = DemoResources { data, log, objects };
    if let Some(nodes) = arguments.nodes {
        let done = tokio::select! {
            done = nodes::run(&arguments, resources, nodes) => done,
            () = shutdown_signal() => Ok(INTERRUPTED.into()),
        };
        return folder.keep_on_error(done);
    }
    if !arguments.verify {
        return live::run(&arguments, resources).await;
    }
    if !is_empty(&*resources.log)? {
        bail!("`{}` already has records; choose another --topic or --data", resources.log.name(PartitionId(0)));
    }
    let verifying = async {
        match arguments.kills {
            Some(_) if !mutations::AVAILABLE => bail!("--kills needs a build with --features plants"),
            Some(kills) => kills::run(&arguments, resources, kills).await,
            None => verify::run(&arguments, resources).await,
        }
    };
    tokio::select! {
        done = verifying => done,
        () = shutdown_signal() => Ok(INTERRUPTED.into()),
    }
}

/// Opens the log, creating it if necessary.
async fn open_log(arguments: &DemoArguments, data: &DataDir) -> anyhow::Result<Arc<dyn EventLog>> {
    let Some(brokers) = &arguments.brokers else {
        let log = EmbeddedLog::open(&data.log(), 1)?;
        return Ok(Arc::new(log));
    };
    let topic = arguments.topic();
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
    let open_log = Box::new(move |_: &_| Ok(Arc::clone(&log)));
    let settings = NodeSettings::new(definitions, "the demo's definitions", open_log, data, super::RANGES);
    let settings = NodeSettings { memory_budget: memory_budget(None), objects, ..settings };
    Ok(Arc::new(Node::start(settings).await?))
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
