//! Divides the store into folders that can be listed one at a time, for work that must visit every object.
//!
//! History files and sink files are *dated*: they are stored in a folder for each day, and an old cluster has more of
//! their names than fit into memory.

use featuregrid_actors::ports::{ListedObject, ObjectPrefix};
use featuregrid_base::error::StoreTimeoutError;
use featuregrid_object_store::bulk::children;
use featuregrid_object_store::object::ObjectStore;
use featuregrid_object_store::read::list;
use futures_util::future::try_join_all;

pub const DATED: [ObjectPrefix; 2] = [ObjectPrefix::History, ObjectPrefix::SinkFiles];

/// The folders of the days of all sources or all sinks, in ascending order of their paths.
pub async fn day_folders(
    store: &dyn ObjectStore,
    dated: &ObjectPrefix,
) -> Result<Vec<ObjectPrefix>, StoreTimeoutError> {
    let mut days = Vec::new();
    for owner in children(store, dated).await? {
        days.extend(children(store, &owner).await?);
    }
    Ok(days)
}

/// The top-level folders of all other objects, in ascending order of their paths.
pub async fn undated_folders(store: &dyn ObjectStore) -> Result<Vec<ObjectPrefix>, StoreTimeoutError> {
    let dated = DATED.map(|dated| dated.path());
    let mut folders = children(store, &ObjectPrefix::All).await?;
    folders.retain(|folder| folder.path().ends_with('/') && !dated.contains(&folder.path()));
    Ok(folders)
}

/// Lists all objects that are not dated. Like a single listing, it passes the folders in the order of their paths.
pub async fn list_undated(store: &dyn ObjectStore) -> Result<Vec<ListedObject>, StoreTimeoutError> {
    let mut listed = Vec::new();
    for folder in undated_folders(store).await? {
        listed.extend(list(store, folder).await?);
    }
    Ok(listed)
}

/// Lists up to [`LISTINGS_MAX`](super::LISTINGS_MAX) folders at the same time, and keeps their order.
pub async fn list_folders(
    store: &dyn ObjectStore,
    folders: &[ObjectPrefix],
) -> Result<Vec<ListedObject>, StoreTimeoutError> {
    let listings = try_join_all(folders.iter().map(|folder| list(store, folder.clone()))).await?;
    Ok(listings.into_iter().flatten().collect())
}
