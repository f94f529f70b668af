//! The files of one partition, each beginning where the one before ends. Knows no record.
//!
//! A file's name follows from the link before it, and no file is ever written over another. So of two writers at one link
//! the first has written it, whatever either of them believes, and the other goes on from where that file ends: no offset is
//! in two files, and none is between them. A write of which nothing is known needs no care: if it lands later, it is the
//! first or it is nothing.

use std::sync::Arc;

use bytes::Bytes;
use featuregrid_actors::ports::{Etag, Key, PutCondition, PutOutcome, Requests, StoreReply, StoreRequest};
use featuregrid_protocol::codec::{self, CodecError};
use featuregrid_protocol::history::{Bookmark, CONTENTS, Contents, Link};
use featuregrid_protocol::ids::{Offset, PartitionId};
use parquet::file::metadata::ParquetMetaDataReader;

use super::HistoryError;
use super::draft::Written;
use crate::entropy;
use crate::object_store::object::ObjectStore;
use crate::object_store::read::try_get;

/// See the module.
#[derive(Debug)]
pub struct Chain {
    store: Arc<dyn ObjectStore>,
    requests: Requests,
    source: String,
    partition: PartitionId,
    /// Where the last file ends that is known here.
    end: Link,
    /// Whether somebody may have written there since.
    is_certain: bool,
    /// The version of the bookmark, while it is known.
    bookmark: Option<Etag>,
    /// Where it lies at least.
    marked: Offset,
}

impl Chain {
    /// The files of a partition, if any writer has begun.
    ///
    /// # Errors
    /// When the store does not say, or the bookmark is damaged.
    pub async fn find(
        store: Arc<dyn ObjectStore>,
        source: &str,
        partition: PartitionId,
    ) -> Result<Option<Self>, HistoryError> {
        let Some((end, etag)) = bookmark(&*store, partition).await? else { return Ok(None) };
        let (requests, source, bookmark) = (Requests::new(entropy::number(), 0), source.to_owned(), Some(etag));
        Ok(Some(Self { store, requests, source, partition, end, is_certain: false, bookmark, marked: end.next }))
    }

    /// The same, beginning at `begin` unless a writer has begun before.
    ///
    /// # Errors
    /// As [`Chain::find`].
    pub async fn begin(
        store: Arc<dyn ObjectStore>,
        source: &str,
        partition: PartitionId,
        begin: Link,
    ) -> Result<Self, HistoryError> {
        let id = Requests::new(entropy::number(), 0).next_id();
        let (key, body) = (Key::Bookmark(partition), encoded(partition, begin)?);
        // Whatever becomes of it: the first bookmark that landed counts, and says where to begin.
        store.perform(StoreRequest::Put { id, key, body, condition: PutCondition::Absent }).await;
        let undecided = HistoryError::Undecided(store.place());
        Self::find(store, source, partition).await?.ok_or(undecided)
    }

    /// Where the next file begins, as far as is known.
    #[must_use]
    pub fn end(&self) -> Link {
        self.end
    }

    /// Passes every file that others have written, or that was written here without being known.
    ///
    /// # Errors
    /// When the store does not say, or a file is damaged.
    pub async fn follow(&mut self) -> Result<(), HistoryError> {
        while !self.is_certain {
            let key = self.key();
            match try_get(&*self.store, &key, None).await {
                Some(None) => self.is_certain = true,
                None => return Err(HistoryError::Undecided(self.store.place())),
                Some(Some(object)) => {
                    let damaged = |why| HistoryError::Damaged(key.path(), self.store.place(), why);
                    let contents = contents(object.bytes).map_err(damaged)?;
                    if Key::History(contents.to.file(&self.source, self.partition)) == key {
                        return Err(damaged("it contains no offsets".to_owned()));
                    }
                    self.end = contents.to;
                }
            }
        }
        Ok(())
    }

    /// Appends a file that begins at [`Self::end`]; whether it was the first there. If not, nothing was changed, and the
    /// chain is longer than was thought.
    ///
    /// # Errors
    /// When nothing is known of the write: [`Self::follow`] finds out, now or later.
    pub async fn append(&mut self, file: Written) -> Result<bool, HistoryError> {
        debug_assert_eq!(file.contents.from, self.end, "a file begins where the one before ends");
        let (id, key) = (self.requests.next_id(), self.key());
        let request = StoreRequest::Put { id, key, body: file.bytes.into(), condition: PutCondition::Absent };
        self.is_certain = false;
        match self.store.perform(request).await {
            StoreReply::Put { outcome: PutOutcome::Done(_), .. } => {
                (self.end, self.is_certain) = (file.contents.to, true);
                self.mark().await;
                Ok(true)
            }
            StoreReply::Put { outcome: PutOutcome::Lost, .. } => {
                self.follow().await?;
                Ok(false)
            }
            _ => Err(HistoryError::Undecided(self.store.place())),
        }
    }

    /// Moves the bookmark to the end. Where that fails, whoever begins there has a few more files to follow.
    async fn mark(&mut self) {
        if self.bookmark.is_none() {
            let found = bookmark(&*self.store, self.partition).await;
            // One that is further is not moved back.
            self.bookmark = found.ok().flatten().filter(|(link, _)| link.next <= self.end.next).map(|(_, etag)| etag);
        }
        let (Some(etag), Ok(body)) = (self.bookmark.take(), encoded(self.partition, self.end)) else { return };
        let (id, key) = (self.requests.next_id(), Key::Bookmark(self.partition));
        let request = StoreRequest::Put { id, key, body, condition: PutCondition::Matches(etag) };
        if let StoreReply::Put { outcome: PutOutcome::Done(etag), .. } = self.store.perform(request).await {
            (self.bookmark, self.marked) = (Some(etag), self.end.next);
        }
    }

    /// Whether nobody who looks for the end will ask for the file that begins here.
    #[must_use]
    pub fn is_behind_bookmark(&self, from: Offset) -> bool {
        from < self.marked
    }

    fn key(&self) -> Key {
        Key::History(self.end.file(&self.source, self.partition))
    }
}

/// Where the bookmark of a partition lies, if there is one, and its version.
async fn bookmark(store: &dyn ObjectStore, partition: PartitionId) -> Result<Option<(Link, Etag)>, HistoryError> {
    let key = Key::Bookmark(partition);
    let found = try_get(store, &key, None).await.ok_or_else(|| HistoryError::Undecided(store.place()))?;
    let Some(object) = found else { return Ok(None) };
    let damaged = |error: CodecError| HistoryError::Damaged(key.path(), store.place(), error.to_string());
    Ok(Some((codec::decode::<Bookmark>(&object.bytes).map_err(damaged)?.link, object.etag)))
}

fn encoded(partition: PartitionId, link: Link) -> Result<Arc<[u8]>, HistoryError> {
    let encoded = codec::encode(&Bookmark { partition, link });
    encoded.map(Into::into).map_err(HistoryError::Bookmark)
}

/// What a file says of itself.
///
/// # Errors
/// Why it is no file of the history.
pub(super) fn contents(file: impl AsRef<[u8]> + Send + 'static) -> Result<Contents, String> {
    let file = Bytes::from_owner(file);
    let metadata = ParquetMetaDataReader::new().parse_and_finish(&file).map_err(|error| error.to_string())?;
    let told = metadata.file_metadata().key_value_metadata().into_iter().flatten();
    let told = told.filter(|pair| pair.key == CONTENTS).find_map(|pair| pair.value.as_deref());
    let told = told.ok_or("its offsets are missing; it was not written by featuregrid")?;
    serde_json::from_str(told).map_err(|error| error.to_string())
}
