//! Records where the event history begins, so that readers can tell a lost first file from a deleted one.

use bytes::Bytes;
use featuregrid_actors::ports::{ObjectKey, ObjectPrefix};
use featuregrid_files::past::checksums::check_footer;
use featuregrid_object_store::object::ObjectStore;
use featuregrid_object_store::read::{try_get, try_list};
use featuregrid_protocol::codec;
use featuregrid_protocol::history::{HistoryFileName, HistoryStarts};

use super::EventHistoryError;
use super::shared_record::update;

/// The files of all sources, in the order of each partition.
pub(super) async fn list_files(store: &dyn ObjectStore) -> Result<Vec<HistoryFileName>, EventHistoryError> {
    let listed = try_list(store, ObjectPrefix::History).await;
    let listed = listed.ok_or_else(|| EventHistoryError::UnknownOutcome(store.location()))?;
    let names =
        listed.into_iter().filter_map(|it| if let ObjectKey::History(name) = it.key { Some(name) } else { None });
    let mut names: Vec<HistoryFileName> = names.collect();
    names.sort_by_key(HistoryFileName::start);
    Ok(names)
}

/// Makes sure that the start of a partition is recorded before `next` is appended to it.
///
/// A history from below format level 4 begins with the oldest file that it has. One listing serves all its partitions.
pub(super) async fn record(store: &dyn ObjectStore, next: &HistoryFileName) -> Result<(), EventHistoryError> {
    let key = ObjectKey::HistoryStarts;
    let stored = try_get(store, &key, None).await.map_err(|_| EventHistoryError::UnknownOutcome(store.location()))?;
    let stored: Option<HistoryStarts> = stored.and_then(|object| codec::decode(&object.bytes).ok());
    if stored.is_some_and(|starts| starts.get(&next.source, next.partition).is_some()) {
        return Ok(());
    }
    let files = list_files(store).await?;
    let begin = |starts: &mut HistoryStarts| files.iter().chain([next]).for_each(|file| _ = starts.begin_with(file));
    update(store, key, begin).await
}

/// Gives up the files before `oldest`. It must succeed before they are deleted. `with_import` has those of them whose
/// source has an import, and which may therefore have replayed events.
pub(super) async fn raise(
    store: &dyn ObjectStore,
    oldest: &[HistoryFileName],
    with_import: Vec<&HistoryFileName>,
) -> Result<(), EventHistoryError> {
    let mut replays = Vec::new();
    for file in with_import {
        let stored = try_get(store, &ObjectKey::History(file.clone()), None).await;
        let stored = stored.map_err(|_| EventHistoryError::UnknownOutcome(store.location()))?;
        let footer = stored.and_then(|object| check_footer(&Bytes::from_owner(object.bytes)).ok());
        replays.extend(footer.and_then(|footer| Some((file, footer.replayed?))));
    }
    let raise = |starts: &mut HistoryStarts| {
        oldest.iter().for_each(|file| starts.raise_to(file));
        replays.iter().for_each(|(file, replayed)| starts.add_replayed(file, *replayed));
    };
    update(store, ObjectKey::HistoryStarts, raise).await
}
