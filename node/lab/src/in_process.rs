//! Nodes that run in the process of a benchmark, a demo or a check, and reads of them without gRPC.

use std::sync::Arc;
use std::time::{Duration, Instant};

use featuregrid_actors::shard::ResultSelection;
use featuregrid_actors::window::AsOf;
use featuregrid_base::clock;
use featuregrid_base::log::EventLog;
use featuregrid_object_store::open::open;
use featuregrid_object_store::settings::StoreSettings;
use featuregrid_protocol::key;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::time::Span;
use featuregrid_server::config::RANGES;
use featuregrid_server::disk::{DataDir, WorkFolder};
use featuregrid_server::ingest::embedded::EmbeddedLog;
use featuregrid_server::machine::memory_budget;
use featuregrid_server::node::{Node, NodeSettings};
use featuregrid_server::routing::{EntityLookup, RoutedRead};

/// How long a node may take to read a log. The largest benchmarks need minutes.
pub(crate) const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1800);

/// The settings of a single node with the default range count and memory budget.
pub(crate) fn node_settings(definitions: String, log: Arc<dyn EventLog>, data: Arc<DataDir>) -> NodeSettings {
    let open_log = Box::new(move |_: &_| Ok(Arc::clone(&log)));
    let settings = NodeSettings::new(definitions, "the built-in definitions", open_log, data, RANGES);
    NodeSettings { memory_budget: memory_budget(None), ..settings }
}

/// Definitions and a temporary log, shared by nodes that run one after the other.
pub(crate) struct NodeSeries {
    definitions: String,
    pub(crate) log: Arc<dyn EventLog>,
    pub(crate) folder: WorkFolder,
}

impl NodeSeries {
    pub(crate) fn new(definitions: String) -> anyhow::Result<Self> {
        let folder = WorkFolder::open(None)?;
        let log = Arc::new(EmbeddedLog::open(&DataDir::open(folder.path())?.log(), 1)?);
        Ok(Self { definitions, log, folder })
    }

    /// Starts a node in an empty folder. The node evicts entities to disk when its state exceeds `memory_budget` bytes.
    pub(crate) async fn start(
        &self,
        store: &StoreSettings,
        snapshot_interval: Span,
        memory_budget: usize,
    ) -> anyhow::Result<(Node, WorkFolder)> {
        let folder = WorkFolder::open(None)?;
        let data = Arc::new(DataDir::open(folder.path())?);
        let objects = Some(open(store).await?);
        let settings = node_settings(self.definitions.clone(), Arc::clone(&self.log), data);
        let settings =
            NodeSettings { objects, snapshot_interval, memory_budget, eviction_disk_bytes: u64::MAX, ..settings };
        Ok((Node::start(settings).await?, folder))
    }
}

/// Waits until the node has reached the current ends of its log, and returns them.
pub(crate) async fn catch_up(node: &Node) -> anyhow::Result<OffsetVector> {
    let ends = node.log_ends()?;
    node.catch_up(&ends, Instant::now() + CATCH_UP_TIMEOUT).await?;
    Ok(ends)
}

/// An entity with one join key, at the current time.
pub(crate) fn entity_now(name: &str) -> EntityLookup {
    let mut key = Vec::new();
    key::encode([name], &mut key);
    EntityLookup { key: key.into(), as_of: AsOf::Now { clock: clock::wall() } }
}

/// A read of all features of a view that requires no minimum offsets.
pub(crate) fn view_read(
    plan: &Plan,
    view: usize,
    entities: impl IntoIterator<Item = EntityLookup>,
    timeout: Duration,
) -> RoutedRead {
    RoutedRead {
        index: plan.index,
        selections: [ResultSelection::whole(plan, view)].into(),
        sent: Arc::default(),
        entities: entities.into_iter().collect(),
        at_least: OffsetVector::default(),
        deadline: Instant::now() + timeout,
        ticket: None,
    }
}
