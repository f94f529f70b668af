//! Reads the past for the training engine, which usually runs without a node. Everything here blocks.

use std::sync::{Arc, OnceLock};

use anyhow::Context;
use featuregrid_actors::ownership::control::ActivationHistory;
use featuregrid_actors::ports::ObjectKey;
use featuregrid_object_store::object::ObjectStore;
use featuregrid_object_store::open::open;
use featuregrid_object_store::settings::StoreSettings;
use featuregrid_protocol::codec::StoredRecord;
use featuregrid_protocol::control::ControlEntry;
use featuregrid_protocol::history::{FirstBacklog, HistoryCoverage, HistoryFileMetadata};
use featuregrid_protocol::ids::{ControlIndex, Offset};
use featuregrid_protocol::plan::{Plan, SourcePlan};
use featuregrid_protocol::store_copy::RestoreHistory;
use tokio::runtime::{Builder, Handle, Runtime};

use crate::catalog::SourceHistory;
use crate::catalog::records::record;
use crate::{CheckedHistoryFile, ListedHistoryFile, PastError, StoredFills};
use featuregrid_files::stored::DamagedObject;
use featuregrid_files::stored::control_log::read_control_log;

/// A reader of the event history and the imports in one store.
#[derive(Debug)]
pub struct HistoryReader {
    store: Arc<dyn ObjectStore>,
    runtime: Handle,
    /// Keeps the runtime alive; `None` inside a node, whose runtime is used instead.
    _own_runtime: Option<Runtime>,
    activations: OnceLock<Option<ActivationHistory>>,
    /// Whether missing files are skipped instead of failing the read.
    pub allow_gap: bool,
}

impl HistoryReader {
    /// Opens the configured store. Must not be called within a tokio runtime.
    pub fn open(settings: &StoreSettings) -> anyhow::Result<Self> {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().context("starting threads")?;
        Ok(Self {
            store: runtime.block_on(open(settings))?,
            runtime: runtime.handle().clone(),
            _own_runtime: Some(runtime),
            activations: OnceLock::new(),
            allow_gap: false,
        })
    }

    /// Creates a reader for a fill (the computation of lookups for past events) inside a node. `plan` is treated as the
    /// active plan.
    #[must_use]
    pub fn under(plan: Arc<Plan>, store: Arc<dyn ObjectStore>, runtime: Handle, allow_gap: bool) -> Self {
        Self { store, runtime, _own_runtime: None, activations: Some(ActivationHistory::new(plan)).into(), allow_gap }
    }

    #[must_use]
    pub fn fills(&self, source: &SourcePlan) -> StoredFills {
        let source = source.stored_name().to_owned();
        StoredFills { store: Arc::clone(&self.store), runtime: self.runtime.clone(), source }
    }

    /// The location of the store, for messages.
    #[must_use]
    pub fn place(&self) -> String {
        self.store.location()
    }

    /// The store and the runtime that drives its requests.
    #[must_use]
    pub fn store(&self) -> (&Arc<dyn ObjectStore>, &Handle) {
        (&self.store, &self.runtime)
    }

    /// Opens the history of a source. Unless gaps are allowed, the records needed to detect lost files must be intact.
    pub fn catalog(&self, plan: &Plan, source: &str) -> anyhow::Result<SourceHistory> {
        let history =
            self.runtime.block_on(SourceHistory::open_with_parent(&self.store, source, plan, self.served_plan()?))?;
        let served = self.served_plan()?.and_then(|served| served.source(served.sources.id_of(source)?));
        anyhow::ensure!(
            !served.is_some_and(SourcePlan::is_purged),
            "the event history of `{source}` was purged; pass its events as --events {source}=PATH"
        );
        history.damaged.iter().try_for_each(|damaged| self.tolerate(damaged))?;
        Ok(history)
    }

    /// Returns the damage as an error, unless gaps are allowed.
    pub fn tolerate(&self, damaged: &DamagedObject) -> Result<(), DamagedObject> {
        if self.allow_gap { Ok(()) } else { Err(damaged.clone()) }
    }

    /// All files of a source, partition by partition in order of offset. This lists every day.
    pub fn files(&self, source: &str) -> Result<Vec<ListedHistoryFile>, PastError> {
        let history = self.runtime.block_on(SourceHistory::open(&self.store, source, None))?;
        let mut files = Vec::new();
        for partition in history.partitions() {
            files.extend(self.runtime.block_on(partition.files(0..Offset::MAX))?);
        }
        Ok(files)
    }

    /// The newest file of each partition of a source.
    pub fn last_files(&self, source: &str) -> anyhow::Result<Vec<ListedHistoryFile>> {
        let served = self.served_plan()?;
        let stored_name = served.map_or(source, |plan| plan.sources.stored_name(source));
        let history = self.runtime.block_on(SourceHistory::open(&self.store, stored_name, served))?;
        let mut files = Vec::new();
        for partition in history.partitions() {
            files.extend(self.runtime.block_on(partition.newest_first().next())?);
        }
        Ok(files)
    }

    pub fn footer(&self, file: &ListedHistoryFile) -> Result<HistoryFileMetadata, PastError> {
        self.runtime.block_on(file.footer(&*self.store))
    }

    pub fn fetch(&self, file: &ListedHistoryFile) -> Result<CheckedHistoryFile, PastError> {
        self.runtime.block_on(file.fetch(&*self.store))
    }

    /// How far the history of each source is complete; empty if no node has recorded that.
    pub fn coverage(&self) -> anyhow::Result<HistoryCoverage> {
        let mut coverage: HistoryCoverage = self.record(ObjectKey::HistoryCoverage)?.unwrap_or_default();
        let Some(sources) = self.served_plan()?.map(|plan| &plan.sources) else { return Ok(coverage) };
        for (_, source) in sources.with_ids().filter(|(id, source)| sources.id_of(&source.name) == Some(*id)) {
            coverage.rename(source.stored_name(), &source.name);
        }
        Ok(coverage)
    }

    /// The backlog that the topics had at the cluster's first start. Empty if there was none, or if an earlier release
    /// created the cluster.
    pub fn first_backlog(&self) -> Result<FirstBacklog, PastError> {
        Ok(self.record(ObjectKey::FirstBacklog)?.unwrap_or_default())
    }

    /// The starts of the cluster from copies of its store.
    pub fn restores(&self) -> Result<RestoreHistory, PastError> {
        Ok(self.record(ObjectKey::Restores)?.unwrap_or_default())
    }

    /// An entry of the control log of the cluster that wrote the history.
    pub fn control_entry(&self, index: ControlIndex) -> Result<Option<ControlEntry>, PastError> {
        self.record(ObjectKey::Control(index))
    }

    /// The plans of the cluster that wrote the history; `None` if the store has no control log. The result is cached,
    /// so that all parts of a training set see the same past.
    pub fn activations(&self) -> anyhow::Result<Option<&ActivationHistory>> {
        if let Some(known) = self.activations.get() {
            return Ok(known.as_ref());
        }
        let history = self.runtime.block_on(read_control_log(&*self.store))?.map(|cluster| cluster.log.history);
        Ok(self.activations.get_or_init(|| history).as_ref())
    }

    /// The plan in force.
    pub fn served_plan(&self) -> anyhow::Result<Option<&Plan>> {
        Ok(self.activations()?.map(|history| &*history.latest().plan))
    }

    pub(crate) fn record<T: StoredRecord>(&self, key: ObjectKey) -> Result<Option<T>, PastError> {
        Ok(self.runtime.block_on(record(&*self.store, key))??)
    }
}
