//! Lists and reads the files of the event history.

use std::sync::Arc;

use anyhow::{Context, bail};
use bytes::Bytes;
use featuregrid_actors::ports::{ObjectKey, ObjectPrefix};
use featuregrid_object_store::object::ObjectStore;
use featuregrid_object_store::open::open;
use featuregrid_object_store::read::{try_get, try_list};
use featuregrid_object_store::settings::StoreSettings;
use featuregrid_protocol::codec::{self, StoredRecord};
use featuregrid_protocol::control::ControlEntry;
use featuregrid_protocol::control::{ActivationPoint, ControlDecision};
use featuregrid_protocol::definition;
use featuregrid_protocol::history::{HistoryCoverage, HistoryFileMetadata, HistoryFileName};
use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::plan::Plan;
use tokio::runtime::{Builder, Runtime};

use super::ListedHistoryFile;
use super::chain::contents;

/// Attempts per store request. A training set needs thousands of requests, so some will fail.
const ATTEMPTS_MAX: usize = 5;

/// A blocking reader of the history in one store.
#[derive(Debug)]
pub struct HistoryReader {
    store: Arc<dyn ObjectStore>,
    runtime: Runtime,
}

impl HistoryReader {
    /// Opens the configured store. Must not be called within a tokio runtime.
    pub fn open(settings: &StoreSettings) -> anyhow::Result<Self> {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().context("starting threads")?;
        Ok(Self { store: runtime.block_on(open(settings))?, runtime })
    }

    /// The location of the store, for messages.
    #[must_use]
    pub fn place(&self) -> String {
        self.store.location()
    }

    /// The store and the runtime that drives its requests.
    #[must_use]
    pub fn store(&self) -> (&Arc<dyn ObjectStore>, &Runtime) {
        (&self.store, &self.runtime)
    }

    /// The files of a source, partition by partition in order of offset.
    ///
    /// # Errors
    /// When the store does not answer.
    pub fn files(&self, source: &str) -> anyhow::Result<Vec<ListedHistoryFile>> {
        let listed = self.with_retries(|| try_list(&*self.store, ObjectPrefix::History))?;
        let files = listed.into_iter().filter_map(|listed| match listed.key {
            ObjectKey::History(name) if name.source == source => Some(ListedHistoryFile { name, bytes: listed.bytes }),
            _ => None,
        });
        let mut files: Vec<ListedHistoryFile> = files.collect();
        files.sort_by_key(|ListedHistoryFile { name, .. }| (name.partition, name.from, name.day));
        Ok(files)
    }

    /// Reads only the end of a file, unless that fails.
    pub(crate) fn footer(&self, file: &ListedHistoryFile) -> anyhow::Result<HistoryFileMetadata> {
        self.runtime.block_on(file.footer(&*self.store)).or_else(|_| Ok(self.file(&file.name)?.1))
    }

    /// Reads a file and its metadata.
    ///
    /// # Errors
    /// When the store does not answer, or the file is damaged or gone.
    pub fn file(&self, name: &HistoryFileName) -> anyhow::Result<(Bytes, HistoryFileMetadata)> {
        let key = ObjectKey::History(name.clone());
        let found = self.with_retries(|| try_get(&*self.store, &key, None))?;
        let place = || format!("{key} in {}", self.place());
        let Some(object) = found else { bail!("{} was deleted during the read; try again", place()) };
        let bytes = Bytes::from_owner(object.bytes);
        let contents = contents(bytes.clone()).map_err(anyhow::Error::msg).with_context(place)?;
        Ok((bytes, contents))
    }

    /// How far the history is complete; empty if no node has recorded that.
    pub fn coverage(&self) -> anyhow::Result<HistoryCoverage> {
        Ok(self.record(&ObjectKey::HistoryCoverage)?.unwrap_or_default())
    }

    /// An entry of the control log of the cluster that wrote the history.
    pub fn control_entry(&self, index: ControlIndex) -> anyhow::Result<Option<ControlEntry>> {
        self.record(&ObjectKey::Control(index))
    }

    /// The plan in force in that cluster; `None` if the store has no control log.
    pub fn served_plan(&self) -> anyhow::Result<Option<Plan>> {
        let mut plan = None;
        for index in (0..).map(ControlIndex) {
            let Some(entry) = self.control_entry(index)? else { break };
            let activation = match plan {
                None => Some((entry.change.level(), ActivationPoint::start(entry.change.start_offsets().clone()))),
                Some(_) => self.record(&ObjectKey::Decision(index))?.and_then(|it: ControlDecision| it.activation()),
            };
            if let Some((level, at)) = activation {
                plan = Some(definition::next_plan(plan.as_ref(), &entry, level, &at)?);
            }
        }
        Ok(plan)
    }

    fn record<T: StoredRecord>(&self, key: &ObjectKey) -> anyhow::Result<Option<T>> {
        let found = self.with_retries(|| try_get(&*self.store, key, None))?;
        found
            .map(|object| codec::decode(&object.bytes))
            .transpose()
            .with_context(|| format!("{key} in {}", self.place()))
    }

    fn with_retries<T, A: Future<Output = Option<T>>>(&self, request: impl Fn() -> A) -> anyhow::Result<T> {
        for _ in 0..ATTEMPTS_MAX {
            if let Some(answer) = self.runtime.block_on(request()) {
                return Ok(answer);
            }
        }
        bail!("{} does not answer; check it, then try again", self.place())
    }
}
