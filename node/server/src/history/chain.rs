//! The contiguous sequence of history files of one partition.
//!
//! A file's name is derived from the end of its predecessor, and no writer replaces a file. If two writers race, the
//! first write wins and the other writer continues from the end of that file, so there are no overlaps or gaps. A write
//! with an unknown outcome needs no cleanup: if it lands later, it either wins or has no effect.
//!
//! The *bookmark* is a small object that points at or shortly before the end of the chain, so that a writer can find
//! the end without listing the files.
//!
//! Compaction frees the names of old files. So a writer whose end is on an earlier day also looks for a merged file.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use featuregrid_actors::ports::{ObjectEtag, ObjectKey, PutCondition, PutOutcome};
use featuregrid_archive::checksums::check_footer;
use featuregrid_archive::merged_file::find_merged;
use featuregrid_base::clock;
use featuregrid_object_store::object::ObjectStore;
use featuregrid_object_store::read::try_get;
use featuregrid_object_store::write::try_put;
use featuregrid_protocol::codec::{self, CodecError};
use featuregrid_protocol::history::{HistoryBookmark, HistoryFileMetadata, HistoryFileName, HistoryLink, UtcDay};
use featuregrid_protocol::ids::PartitionId;
use featuregrid_protocol::position::{PartitionPosition, RecordFingerprint};

use super::EventHistoryError;
use super::file_builder::EncodedHistoryFile;

/// How long an end on an earlier day is trusted. Compaction leaves files alone for longer, because `store.garbage_age` is
/// at least five seconds.
const OLD_END_TRUST: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub struct HistoryChain {
    store: Arc<dyn ObjectStore>,
    source: String,
    partition: PartitionId,
    /// The end of the last known file.
    end: HistoryLink,
    /// The last record before `end`, if it is known.
    pub(super) last: Option<RecordFingerprint>,
    /// When no file began at `end`; `None` if one may have been appended there.
    end_seen_at: Option<Instant>,
    /// The version of the bookmark, if known.
    bookmark: Option<ObjectEtag>,
}

impl HistoryChain {
    /// Opens the chain of a partition, if it exists.
    ///
    /// # Errors
    /// The store does not answer, or the bookmark is damaged.
    pub async fn find(
        store: Arc<dyn ObjectStore>,
        source: &str,
        partition: PartitionId,
    ) -> Result<Option<Self>, EventHistoryError> {
        let Some((HistoryBookmark { link: end, last, .. }, etag)) = read_bookmark(&*store, partition).await? else {
            return Ok(None);
        };
        let source = source.to_owned();
        let bookmark = Some(etag);
        Ok(Some(Self { store, source, partition, end, last, end_seen_at: None, bookmark }))
    }

    /// Opens the chain of a partition, creating it at `begin` if it does not exist.
    ///
    /// # Errors
    /// As [`HistoryChain::find`].
    pub async fn begin(
        store: Arc<dyn ObjectStore>,
        source: &str,
        partition: PartitionId,
        begin: HistoryLink,
    ) -> Result<Self, EventHistoryError> {
        let body = encode_bookmark(partition, begin, None)?;
        // The outcome is irrelevant: the first bookmark that lands defines the start.
        try_put(&*store, &ObjectKey::Bookmark(partition), body, PutCondition::Absent).await;
        let undecided = EventHistoryError::UnknownOutcome(store.location());
        Self::find(store, source, partition).await?.ok_or(undecided)
    }

    /// The last known end of the chain, where the next file begins.
    #[must_use]
    pub fn end(&self) -> HistoryLink {
        self.end
    }

    /// The position of a reader that continues the chain, without counters.
    #[must_use]
    pub fn position(&self) -> PartitionPosition {
        PartitionPosition { max: self.end.max, last: self.last, ..PartitionPosition::start(self.end.next) }
    }

    /// Advances past the files of other writers and past own writes whose outcome was unknown.
    ///
    /// # Errors
    /// The store does not answer, or a file is damaged.
    pub async fn follow(&mut self) -> Result<(), EventHistoryError> {
        while self.end_seen_at.is_none() {
            let key = self.key();
            match try_get(&*self.store, &key, None).await {
                Ok(None) => self.pass_merged_file().await?,
                Err(_) => return Err(EventHistoryError::UnknownOutcome(self.store.location())),
                Ok(Some(object)) => {
                    let damaged = |why| EventHistoryError::Damaged(key.path(), self.store.location(), why);
                    let contents = check_footer(&Bytes::from_owner(object.bytes)).map_err(damaged)?;
                    // A file that names itself as its successor would make this loop endless.
                    if ObjectKey::History(contents.to.file(&self.source, self.partition)) == key {
                        return Err(damaged("it contains no offsets".to_owned()));
                    }
                    self.advance_past(&contents);
                }
            }
        }
        Ok(())
    }

    /// Makes the next [`Self::follow`] look again, if another writer's files at the known end could be merged by now.
    pub(super) fn distrust_old_end(&mut self) {
        if self.is_end_old() {
            self.end_seen_at.take_if(|seen| seen.elapsed() >= OLD_END_TRUST);
        }
    }

    fn is_end_old(&self) -> bool {
        self.end.start().day < UtcDay::of(clock::wall())
    }

    /// Advances past the merged file that has replaced the next one. Without such a file, the chain ends here.
    async fn pass_merged_file(&mut self) -> Result<(), EventHistoryError> {
        let store = &*self.store;
        let outage = || EventHistoryError::UnknownOutcome(store.location());
        let merged = match self.is_end_old() {
            true => find_merged(store, &self.next_file()).await.map_err(|_| outage())?,
            false => None,
        };
        let Some(merged) = merged else {
            self.end_seen_at = Some(Instant::now());
            return Ok(());
        };

        let footer = merged.footer(store).await.map_err(|error| EventHistoryError::Store(error.into()))?;
        if footer.to.start() <= self.end.start() {
            let why = "it ends before the files that it replaces".to_owned();
            return Err(EventHistoryError::Damaged(merged.key().path(), store.location(), why));
        }
        self.advance_past(&footer);
        Ok(())
    }

    /// Appends a file that begins at [`Self::end`]. Returns false, and writes nothing, if another writer was first.
    ///
    /// # Errors
    /// The outcome of the write is unknown; a later [`Self::follow`] resolves it.
    pub async fn append(&mut self, file: EncodedHistoryFile) -> Result<bool, EventHistoryError> {
        debug_assert_eq!(file.contents.from, self.end, "a file begins where the one before ends");
        self.end_seen_at = None;
        match try_put(&*self.store, &self.key(), file.bytes.into(), PutCondition::Absent).await {
            PutOutcome::Done(_) => {
                self.advance_past(&file.contents);
                self.end_seen_at = Some(Instant::now());
                self.advance_bookmark().await;
                Ok(true)
            }
            PutOutcome::Lost => {
                self.follow().await?;
                Ok(false)
            }
            PutOutcome::Retry | PutOutcome::Unknown => Err(EventHistoryError::UnknownOutcome(self.store.location())),
        }
    }

    fn advance_past(&mut self, file: &HistoryFileMetadata) {
        self.end = file.to;
        // A file without records leaves the last record unchanged, unless it marks records that were lost.
        if file.records > 0 || file.is_missing {
            self.last = file.last;
        }
    }

    /// Moves the bookmark to the end. On failure, the next writer only has a few more files to follow.
    async fn advance_bookmark(&mut self) {
        // Without a known version, read the bookmark. Use it only if the write would not move it backwards.
        if self.bookmark.is_none()
            && let Ok(Some((stored, etag))) = read_bookmark(&*self.store, self.partition).await
            && stored.link.next <= self.end.next
        {
            self.bookmark = Some(etag);
        }

        let Some(etag) = self.bookmark.take() else { return };
        let Ok(body) = encode_bookmark(self.partition, self.end, self.last) else { return };
        let key = ObjectKey::Bookmark(self.partition);
        if let PutOutcome::Done(etag) = try_put(&*self.store, &key, body, PutCondition::Matches(etag)).await {
            self.bookmark = Some(etag);
        }
    }

    /// The name of the file that begins at [`Self::end`].
    pub(super) fn next_file(&self) -> HistoryFileName {
        self.end.file(&self.source, self.partition)
    }

    fn key(&self) -> ObjectKey {
        ObjectKey::History(self.next_file())
    }
}

/// Reads the bookmark of a partition and its version.
async fn read_bookmark(
    store: &dyn ObjectStore,
    partition: PartitionId,
) -> Result<Option<(HistoryBookmark, ObjectEtag)>, EventHistoryError> {
    let key = ObjectKey::Bookmark(partition);
    let found = try_get(store, &key, None).await.map_err(|_| EventHistoryError::UnknownOutcome(store.location()))?;
    let Some(object) = found else { return Ok(None) };
    let damaged = |error: CodecError| EventHistoryError::Damaged(key.path(), store.location(), error.to_string());
    Ok(Some((codec::decode(&object.bytes).map_err(damaged)?, object.etag)))
}

fn encode_bookmark(
    partition: PartitionId,
    link: HistoryLink,
    last: Option<RecordFingerprint>,
) -> Result<Arc<[u8]>, EventHistoryError> {
    let encoded = codec::encode(&HistoryBookmark { partition, link, last });
    encoded.map(Into::into).map_err(EventHistoryError::Bookmark)
}
