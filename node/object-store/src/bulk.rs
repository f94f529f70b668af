//! Requests for folders that grow with the age of a cluster: listings by page or by subfolder, and batch deletes.

use featuregrid_actors::ports::{ListedObject, ObjectKey, ObjectPrefix};
use featuregrid_base::error::StoreTimeoutError;
use featuregrid_protocol::limits::STORE_READS_MAX;
use futures_util::future::join_all;

use super::object::{BoxFuture, ObjectStore};
use super::read::{answer, try_list};
use super::write::try_delete;

/// The most keys that S3 accepts in one `DeleteObjects` request.
pub const DELETE_BATCH_MAX: usize = 1000;

#[derive(Debug, Default)]
pub struct ListedPage {
    /// S3 sorts the objects by path, but not every compatible server does.
    pub objects: Vec<ListedObject>,
    /// The continuation token; `None` on the last page.
    pub next: Option<String>,
}

/// Each method makes one attempt, and returns `None` or `false` if the store is unavailable.
pub trait BulkRequests: Send + Sync {
    fn list_page<'a>(&'a self, prefix: &'a ObjectPrefix, token: Option<&'a str>) -> BoxFuture<'a, Option<ListedPage>>;

    /// The paths of the files and folders directly below `folder`. A folder's path ends with a slash.
    fn list_children<'a>(&'a self, folder: &'a ObjectPrefix) -> BoxFuture<'a, Option<Vec<String>>>;

    /// Deletes up to [`DELETE_BATCH_MAX`] objects, and returns whether all of them are certainly gone.
    fn delete_batch<'a>(&'a self, keys: &'a [ObjectKey]) -> BoxFuture<'a, bool>;
}

/// One attempt to list a page. A store without pages returns all objects at once.
pub async fn try_list_page(store: &dyn ObjectStore, prefix: &ObjectPrefix, token: Option<&str>) -> Option<ListedPage> {
    match store.bulk() {
        Some(bulk) => bulk.list_page(prefix, token).await,
        None => Some(ListedPage { objects: try_list(store, prefix.clone()).await?, next: None }),
    }
}

/// Lists one page, with retries.
pub async fn list_page(
    store: &dyn ObjectStore,
    prefix: &ObjectPrefix,
    token: Option<&str>,
) -> Result<ListedPage, StoreTimeoutError> {
    answer(store, format!("the list of /{}", prefix.path()), || try_list_page(store, prefix, token)).await
}

/// Divides a folder into its subfolders and files without listing their content. Every object below `folder` belongs to
/// exactly one of the returned prefixes, which are in ascending order. A subfolder may be empty.
pub async fn children(store: &dyn ObjectStore, folder: &ObjectPrefix) -> Result<Vec<ObjectPrefix>, StoreTimeoutError> {
    // A prefix that is not a folder cannot be divided.
    if *folder != ObjectPrefix::All && !folder.path().ends_with('/') {
        return Ok(vec![folder.clone()]);
    }

    let attempt = || async {
        match store.bulk() {
            Some(bulk) => bulk.list_children(folder).await,
            None => Some(try_list(store, folder.clone()).await?.iter().map(|listed| listed.key.path()).collect()),
        }
    };
    let paths: Vec<String> = answer(store, format!("the list of /{}", folder.path()), attempt).await?;

    let mut children: Vec<ObjectPrefix> = paths.iter().filter_map(|path| folder.child_containing(path)).collect();
    children.sort();
    children.dedup();
    remove_overlaps(&mut children);
    Ok(children)
}

/// Removes prefixes from the sorted `children`, so that no object matches two of them.
fn remove_overlaps(children: &mut Vec<ObjectPrefix>) {
    // Some tools mark the folder `a/` with a file `a`. As a prefix, `a` would match the folder's content too.
    let folders: Vec<String> = children.iter().map(ObjectPrefix::path).filter(|path| path.ends_with('/')).collect();
    children.retain(|child| {
        let path = child.path();
        let is_file = !path.ends_with('/');
        let is_folder_marker = is_file && folders.iter().any(|folder| folder.starts_with(&path));
        !is_folder_marker
    });

    // Drop a child that the preceding prefix already covers, such as the file `ab` after the file `a`.
    children.dedup_by(|later, earlier| later.path().starts_with(&earlier.path()));
}

/// One attempt to delete up to [`DELETE_BATCH_MAX`] objects. Returns whether all of them are certainly gone.
pub async fn try_delete_batch(store: &dyn ObjectStore, keys: &[ObjectKey]) -> bool {
    match store.bulk() {
        Some(bulk) => bulk.delete_batch(keys).await,
        None => delete_singly(store, keys).await,
    }
}

/// Deletes any number of objects, with retries.
pub async fn delete_all(store: &dyn ObjectStore, keys: &[ObjectKey]) -> Result<(), StoreTimeoutError> {
    for batch in keys.chunks(DELETE_BATCH_MAX) {
        answer(store, &batch[0], || async { try_delete_batch(store, batch).await.then_some(()) }).await?;
    }
    Ok(())
}

/// The substitute for a batch delete, with one request for each object.
pub(super) async fn delete_singly(store: &dyn ObjectStore, keys: &[ObjectKey]) -> bool {
    for concurrent in keys.chunks(STORE_READS_MAX) {
        let deleted = join_all(concurrent.iter().map(|key| try_delete(store, key))).await;
        if deleted.contains(&false) {
            return false;
        }
    }
    true
}
