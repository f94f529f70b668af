//! Reads the small objects that say where the history of a partition begins and ends.
//!
//! History files form a *chain*. A file's footer has its two boundaries, the *links* `from` and `to`. A link determines
//! the name of the file that begins there.

use bytes::Bytes;
use featuregrid_actors::ports::ObjectKey;
use featuregrid_base::error::StoreTimeoutError;
use featuregrid_files::stored::DamagedObject;
use featuregrid_object_store::object::ObjectStore;
use featuregrid_object_store::read::get;
use featuregrid_protocol::codec::{self, StoredRecord};
use featuregrid_protocol::history::{HistoryBookmark, HistoryFileStart, HistoryLink};
use featuregrid_protocol::ids::PartitionId;

use crate::checksums::check_footer;

/// The result of reading a record. The outer error is an outage, the inner error is damage, and `None` means that the
/// record does not exist.
pub(crate) type RecordRead<T> = Result<Result<Option<T>, DamagedObject>, StoreTimeoutError>;

pub(crate) async fn record<T: StoredRecord>(store: &dyn ObjectStore, key: ObjectKey) -> RecordRead<T> {
    let remedy = match key {
        ObjectKey::HistoryCoverage | ObjectKey::HistoryStarts => "delete it, and the nodes write it again",
        _ => "restore it from a copy of the object store",
    };
    let decoded = get(store, &key, None).await?.map(|object| codec::decode(&object.bytes)).transpose();
    Ok(decoded.map_err(|error| DamagedObject::new(store, key, format!("cannot be read: {error}"), remedy)))
}

/// Reads a partition's bookmark, which points to a recent end of its chain of history files.
pub(crate) async fn bookmark(store: &dyn ObjectStore, partition: PartitionId) -> RecordRead<HistoryLink> {
    let read = record::<HistoryBookmark>(store, ObjectKey::Bookmark(partition)).await?;
    Ok(read.map(|found| found.map(|bookmark| bookmark.link)))
}

/// Follows the files that were appended after a bookmark, and returns the place of the first one that does not exist.
/// Returns `None` if a damaged file hides the end.
pub(super) async fn chain_end(
    store: &dyn ObjectStore,
    source: &str,
    partition: PartitionId,
    mut link: HistoryLink,
) -> Result<Option<HistoryFileStart>, StoreTimeoutError> {
    while let Some(file) = get(store, &ObjectKey::History(link.file(source, partition)), None).await? {
        let Ok(footer) = check_footer(&Bytes::from_owner(file.bytes)) else { return Ok(None) };
        let continues_chain = footer.from.start() == link.start() && footer.to.start() > link.start();
        if !continues_chain {
            return Ok(None);
        }
        link = footer.to;
    }
    Ok(Some(link.start()))
}
