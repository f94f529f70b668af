//! Fetches one file of the event history, or its footer, and checks it.

use bytes::Bytes;
use featuregrid_actors::ports::ObjectKey;
use featuregrid_object_store::object::ObjectStore;
use featuregrid_object_store::read::get;
use featuregrid_protocol::history::{HistoryFileMetadata, HistoryFileName};
use featuregrid_protocol::ids::SourceId;
use serde::{Deserialize, Serialize};

use super::PastError;
use crate::event_files::{EventFeed, EventFile};
use crate::input::InputFile;
use crate::past::checksums::{check_file, check_footer};
use crate::stored::DamagedObject;

/// Holds the footer of all but very wide files.
const TAIL_BYTES: u64 = 64 << 10;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ListedHistoryFile {
    pub name: HistoryFileName,
    pub bytes: u64,
}

#[derive(Debug)]
pub struct CheckedHistoryFile {
    /// For messages.
    pub location: String,
    pub content: Bytes,
    pub footer: HistoryFileMetadata,
}

impl ListedHistoryFile {
    fn key(&self) -> ObjectKey {
        ObjectKey::History(self.name.clone())
    }

    pub async fn fetch(&self, store: &dyn ObjectStore) -> Result<CheckedHistoryFile, PastError> {
        let key = self.key();
        let object = get(store, &key, None).await?.ok_or_else(|| gone(store, &key))?;
        let content = Bytes::from_owner(object.bytes);
        let footer = check_file(&content).and_then(|footer| self.check_name(footer)).map_err(|why| {
            let remedy = "restore it from a copy of the object store, or delete it and add --allow-gap";
            DamagedObject::new(store, &key, format!("is damaged: {why}"), remedy)
        })?;
        Ok(CheckedHistoryFile { location: format!("{}/{key}", store.location()), content, footer })
    }

    /// Fetches only the end of the file, unless that does not suffice.
    pub async fn footer(&self, store: &dyn ObjectStore) -> Result<HistoryFileMetadata, PastError> {
        if self.bytes > TAIL_BYTES
            && let Some(tail) = get(store, &self.key(), Some(self.bytes - TAIL_BYTES..self.bytes)).await?
            && let Ok(footer) = check_footer(&Bytes::from_owner(tail.bytes)).and_then(|footer| self.check_name(footer))
        {
            return Ok(footer);
        }
        Ok(self.fetch(store).await?.footer)
    }

    fn check_name(&self, footer: HistoryFileMetadata) -> Result<HistoryFileMetadata, String> {
        match footer.from.start() {
            start if start == self.name.start() => Ok(footer),
            start => Err(format!("it has the content of the file of {} with offset {}", start.day, start.from)),
        }
    }
}

/// The error for a file of the history that does not exist.
pub(super) fn gone(store: &dyn ObjectStore, object: impl ToString) -> DamagedObject {
    let remedy = "restore it from a copy of the object store, or add --allow-gap to continue without its events";
    DamagedObject::new(store, object, "is gone".to_owned(), remedy)
}

impl CheckedHistoryFile {
    /// Splits its records into blocks.
    pub fn send(self, source: SourceId, feed: &mut EventFeed<'_, '_>) -> anyhow::Result<()> {
        if self.footer.events == 0 {
            return Ok(());
        }
        let input = InputFile { path: self.location.into(), constants: Vec::new() };
        EventFile::new(feed.plan, source, input).read_parquet(self.content, feed)
    }
}
