//! Reads the event history inside a node: the files of each partition, their footers and their content.

use std::collections::BTreeMap;

use anyhow::{Context, anyhow};
use bytes::Bytes;
use featuregrid_actors::ports::{ObjectKey, ObjectPrefix};
use featuregrid_object_store::object::ObjectStore;
use featuregrid_object_store::read::{StoreTimeoutError, get, list};
use featuregrid_protocol::history::{HistoryFileMetadata, HistoryFileName};
use featuregrid_protocol::ids::PartitionId;
use featuregrid_protocol::plan::Plan;

use super::chain::contents;

/// Holds the footer of all but very wide files.
const TAIL_BYTES: u64 = 64 << 10;

#[derive(Clone, Debug)]
pub struct ListedHistoryFile {
    pub name: HistoryFileName,
    pub(crate) bytes: u64,
}

/// The files of each partition, in order of offset.
pub(crate) type HistoryListing = BTreeMap<PartitionId, Vec<ListedHistoryFile>>;

pub(crate) async fn list_history(store: &dyn ObjectStore, plan: &Plan) -> Result<HistoryListing, StoreTimeoutError> {
    let mut listing = HistoryListing::new();
    for listed in list(store, ObjectPrefix::History).await? {
        if let ObjectKey::History(name) = listed.key
            && let Some(partition) = plan.source_id(&name.source).and_then(|id| PartitionId::of(id, name.partition))
        {
            listing.entry(partition).or_default().push(ListedHistoryFile { name, bytes: listed.bytes });
        }
    }
    listing.values_mut().for_each(|files| files.sort_by_key(|file| file.name.from));
    Ok(listing)
}

impl ListedHistoryFile {
    pub(crate) fn location(&self, store: &dyn ObjectStore) -> String {
        format!("{}/{}", store.location(), ObjectKey::History(self.name.clone()))
    }

    /// Unless an error is a [`StoreTimeoutError`], the file is damaged or gone.
    pub(crate) async fn read(&self, store: &dyn ObjectStore) -> anyhow::Result<(Bytes, HistoryFileMetadata)> {
        let found = get(store, &ObjectKey::History(self.name.clone()), None).await?;
        let bytes = Bytes::from_owner(found.with_context(|| format!("{} is gone", self.location(store)))?.bytes);
        let footer = contents(bytes.clone()).map_err(|why| anyhow!("{} is damaged: {why}", self.location(store)))?;
        Ok((bytes, footer))
    }

    pub(crate) async fn footer(&self, store: &dyn ObjectStore) -> anyhow::Result<HistoryFileMetadata> {
        let tail = self.bytes.saturating_sub(TAIL_BYTES)..self.bytes;
        let found = get(store, &ObjectKey::History(self.name.clone()), Some(tail)).await?;
        match found.and_then(|tail| contents(tail.bytes).ok()) {
            Some(footer) => Ok(footer),
            None => Ok(self.read(store).await?.1),
        }
    }
}
