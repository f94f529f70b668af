//! Records where the event history begins, so that readers can tell a lost first file from a deleted one.
//!
//! An *import* supplies past events from files, and can stand in for deleted history. Events that were *replayed* (sent
//! again from the dead letters) after the import are not in it. So the record also has bounds on the offsets and times
//! of such events before the start.

use std::time::Duration;

use featuregrid_actors::ports::{ObjectKey, ObjectPrefix};
use featuregrid_base::error::{ClassifiedError, StoreTimeoutError};
use featuregrid_object_store::object::ObjectStore;
use featuregrid_object_store::read::try_get;
use featuregrid_object_store::record::{RecordError, amend};
use featuregrid_protocol::codec;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::history::{HistoryFileName, HistoryStarts};
use featuregrid_protocol::ids::Offset;
use featuregrid_protocol::import::ReplayedEvents;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::time::Timestamp;

use super::folders::list_folders;
use super::{LISTINGS_MAX, days_of};
use crate::ListedHistoryFile;

/// Long enough to retry a few write conflicts with other nodes. After that, the caller's next round tries again.
const WRITE_TIMEOUT: Duration = Duration::from_secs(3);

/// Ensures that the start of a partition is recorded before the file `next` is appended. For a history that was begun
/// before starts were recorded (format level 4), the oldest existing file becomes the start. `imported_until` is the
/// end of the source's imports, or `Timestamp::MIN` if it has none.
pub async fn record(
    store: &dyn ObjectStore,
    next: &HistoryFileName,
    imported_until: Timestamp,
) -> Result<(), ClassifiedError> {
    let object = try_get(store, &ObjectKey::HistoryStarts, None).await?;
    let stored: Option<HistoryStarts> = object.and_then(|object| codec::decode(&object.bytes).ok());
    if stored.is_some_and(|starts| starts.get(&next.source, next.partition).is_some()) {
        return Ok(());
    }

    let oldest = oldest_file(store, next).await?;
    let begin = |starts: &mut HistoryStarts| {
        starts.begin_with(&oldest);
        if let Some(replays) = possible_replays(oldest.from, imported_until) {
            starts.add_replayed(&oldest, replays);
        }
    };
    Ok(update(store, begin).await?)
}

/// The widest bounds for replayed events before the offset `end`. Used if the true bounds are lost, so that values are
/// flagged rather than silently incomplete.
pub(crate) fn possible_replays(end: Offset, imported_until: Timestamp) -> Option<ReplayedEvents> {
    let has_import = imported_until > Timestamp::MIN;
    if !has_import || end == 0 {
        return None;
    }
    Some(ReplayedEvents { last: end - 1, oldest: Timestamp::MIN, newest: imported_until })
}

/// The [`possible_replays`] before the oldest file of a partition whose start is not recorded.
pub(super) async fn unrecorded_replays(
    store: &dyn ObjectStore,
    plan: &Plan,
    next: &HistoryFileName,
) -> Result<Option<ReplayedEvents>, StoreTimeoutError> {
    let Some(source) = plan.sources.id_of_stored(&next.source) else { return Ok(None) };
    let imported_until = plan.imports().imported_until(source);
    // Replays matter only with an import. Below this format level no starts are written, so none can have been lost.
    if imported_until == Timestamp::MIN || plan.sources[source].level < FormatLevel::HISTORY_STARTS {
        return Ok(None);
    }
    Ok(possible_replays(oldest_file(store, next).await?.from, imported_until))
}

pub(crate) async fn update(store: &dyn ObjectStore, change: impl Fn(&mut HistoryStarts)) -> Result<(), RecordError> {
    amend(store, &ObjectKey::HistoryStarts, WRITE_TIMEOUT, change).await
}

/// The oldest stored file in the partition of `next`, or `next` itself if there is none.
async fn oldest_file(store: &dyn ObjectStore, next: &HistoryFileName) -> Result<HistoryFileName, StoreTimeoutError> {
    if next.from == 0 {
        return Ok(next.clone());
    }

    let mut days = days_of(store, &next.source).await?;
    days.retain(|day| *day <= next.day);
    let folders: Vec<_> =
        days.into_iter().map(|day| ObjectPrefix::history_partition(&next.source, day, next.partition)).collect();

    for batch in folders.chunks(LISTINGS_MAX) {
        let files = list_folders(store, batch).await?.into_iter().filter_map(ListedHistoryFile::of);
        if let Some(oldest) = files.min_by_key(|file| file.name.start()) {
            return Ok(oldest.name);
        }
    }
    Ok(next.clone())
}
