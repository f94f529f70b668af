//! Fetches one file of the event history, or its footer, and checks it.

use anyhow::bail;
use bytes::Bytes;
use featuregrid_actors::ports::{ListedObject, ObjectKey, StoredObject};
use featuregrid_actors::training::{EventOrder, TrainingMode};
use featuregrid_object_store::object::ObjectStore;
use featuregrid_object_store::read::get;
use featuregrid_protocol::history::{HistoryFileMetadata, HistoryFileName};
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::plan::Plan;
use serde::{Deserialize, Serialize};

use crate::PastError;
use crate::checksums::{check_file, check_footer};
use crate::merged_file::{MergedFile, find_merged, original_footers};
use featuregrid_files::event_files::{EventFeed, EventFile, InputPiece, RecordBlock, SharedSchemas};
use featuregrid_files::input::{InputFile, TableNotation};
use featuregrid_files::stored::DamagedObject;

/// The bytes fetched from the end of a file. Enough for the footer unless the file has very many columns.
pub(crate) const TAIL_BYTES: u64 = 64 << 10;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ListedHistoryFile {
    pub name: HistoryFileName,
    pub bytes: u64,
}

#[derive(Debug, Clone)]
pub struct CheckedHistoryFile {
    /// The full location of the file, for error messages.
    pub location: String,
    pub content: Bytes,
    pub footer: HistoryFileMetadata,
}

impl ListedHistoryFile {
    /// Returns `None` if the object is not a history file.
    pub(crate) fn of(listed: ListedObject) -> Option<Self> {
        let ObjectKey::History(name) = listed.key else { return None };
        Some(Self { name, bytes: listed.bytes })
    }

    #[must_use]
    pub fn key(&self) -> ObjectKey {
        ObjectKey::History(self.name.clone())
    }

    pub async fn fetch(&self, store: &dyn ObjectStore) -> Result<CheckedHistoryFile, PastError> {
        match get(store, &self.key(), None).await? {
            Some(object) => self.check_object(store, object),
            None => self.recover(store, &mut None).await,
        }
    }

    /// Takes a file that is gone from the merged file that has replaced it. `known` keeps that one for the next call.
    pub(crate) async fn recover(
        &self,
        store: &dyn ObjectStore,
        known: &mut Option<MergedFile>,
    ) -> Result<CheckedHistoryFile, PastError> {
        let unreadable = |merged: &HistoryFileName, error: anyhow::Error| {
            let remedy = "restore it from a copy of the object store";
            DamagedObject::new(store, ObjectKey::History(merged.clone()), format!("cannot be read: {error:#}"), remedy)
        };
        let merged = match known.take().filter(|merged| merged.name.replaces(&self.name)) {
            Some(merged) => merged,
            None => {
                let listed = find_merged(store, &self.name).await?.ok_or_else(|| gone(store, self.key()))?;
                let object = get(store, &listed.key(), None).await?.ok_or_else(|| gone(store, listed.key()))?;
                let file = listed.check_object(store, object)?;
                MergedFile::open(listed.name.clone(), file).map_err(|error| unreadable(&listed.name, error))?
            }
        };
        let merged = known.insert(merged);
        Ok(merged.extract(&self.name).map_err(|error| unreadable(&merged.name, error))?)
    }

    pub(crate) fn check_object(
        &self,
        store: &dyn ObjectStore,
        object: StoredObject,
    ) -> Result<CheckedHistoryFile, PastError> {
        self.check(store, Bytes::from_owner(object.bytes))
    }

    /// Like [`Self::fetch`], for a caller that has the content.
    pub fn check(&self, store: &dyn ObjectStore, content: Bytes) -> Result<CheckedHistoryFile, PastError> {
        let key = self.key();
        let footer = check_file(&content).and_then(|footer| self.check_name(footer)).map_err(|why| {
            let remedy = "restore it from a copy of the object store, or delete it and add --allow-gap";
            DamagedObject::new(store, &key, format!("is damaged: {why}"), remedy)
        })?;
        Ok(CheckedHistoryFile { location: format!("{}/{key}", store.location()), content, footer })
    }

    pub async fn footer(&self, store: &dyn ObjectStore) -> Result<HistoryFileMetadata, PastError> {
        Ok(self.tail(store).await?.0)
    }

    /// The originals of a merged file with their footers, oldest first. Any other file is its own original.
    pub(crate) async fn originals(
        &self,
        store: &dyn ObjectStore,
    ) -> Result<Vec<(Self, HistoryFileMetadata)>, PastError> {
        let (footer, tail) = self.tail(store).await?;
        let Some(footers) = self.name.last_original.and_then(|_| original_footers(&tail)) else {
            return Ok(vec![(self.clone(), footer)]);
        };
        let bytes = self.bytes / footers.len().max(1) as u64;
        let name = |footer: &HistoryFileMetadata| {
            HistoryFileName::original(&self.name.source, self.name.partition, footer.from.start())
        };
        Ok(footers.into_iter().map(|footer| (Self { name: name(&footer), bytes }, footer)).collect())
    }

    /// Reads the end of the file. Falls back to the whole file if the footer is longer, or if an erasure has changed the
    /// file's size.
    async fn tail(&self, store: &dyn ObjectStore) -> Result<(HistoryFileMetadata, Bytes), PastError> {
        if self.bytes > TAIL_BYTES
            && let Some(found) = get(store, &self.key(), Some(self.bytes - TAIL_BYTES..self.bytes)).await?
            && let tail = Bytes::from_owner(found.bytes)
            && let Ok(footer) = check_footer(&tail).and_then(|footer| self.check_name(footer))
        {
            return Ok((footer, tail));
        }
        let file = self.fetch(store).await?;
        Ok((file.footer, file.content))
    }

    /// Checks that the footer has the same day and first offset as the file's name.
    fn check_name(&self, footer: HistoryFileMetadata) -> Result<HistoryFileMetadata, String> {
        match footer.from.start() {
            start if start == self.name.start() => Ok(footer),
            start => Err(format!("it has the content of the file of {} with offset {}", start.day, start.from)),
        }
    }
}

/// The error for a file of the history that does not exist.
pub(crate) fn gone(store: &dyn ObjectStore, object: impl ToString) -> DamagedObject {
    let remedy = "restore it from a copy of the object store, or add --allow-gap to continue without its events";
    DamagedObject::new(store, object, "is gone".to_owned(), remedy)
}

impl CheckedHistoryFile {
    /// The footers of the originals of a merged file, oldest first. Any other file is its own original.
    #[must_use]
    pub fn original_footers(&self) -> Vec<HistoryFileMetadata> {
        original_footers(&self.content).unwrap_or_else(|| vec![self.footer])
    }

    /// Like [`Self::send`], but calls `read` for each block. The caller must load the schemas of the records itself.
    pub fn for_each_block(
        self,
        plan: &Plan,
        source: SourceId,
        mut read: impl FnMut(&RecordBlock<'_>) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let feed = &mut EventFeed {
            plan,
            mode: TrainingMode::AsKnown,
            reads_all_columns: false,
            order: Some(EventOrder::Arrival),
            notation: &TableNotation::default(),
            schemas: SharedSchemas::new(|_| bail!("the receiver of the records loads their schemas")),
            send: &mut |piece| if let InputPiece::Records(block) = piece { read(&block) } else { Ok(()) },
        };
        self.send(source, feed)
    }

    /// Splits the file's records into blocks, and sends them to `feed`.
    pub fn send(self, source: SourceId, feed: &mut EventFeed<'_, '_>) -> anyhow::Result<()> {
        if self.footer.events == 0 {
            return Ok(());
        }
        // `constants` are columns that come from the names of folders. History files need none.
        let input = InputFile { path: self.location.into(), constants: Vec::new() };
        EventFile::new(feed.plan, source, input).read_parquet(self.content, feed)
    }
}
