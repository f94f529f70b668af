//! Lists the objects and the subfolders of a local store.

use std::collections::BTreeSet;
use std::fs::{self, DirEntry, File};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::SystemTime;

use featuregrid_actors::ports::{ListedObject, ObjectKey, ObjectPrefix};
use featuregrid_protocol::limits::PART_DEADLINE;
use featuregrid_protocol::time::Span;

use super::{LOCK, LocalStore, StoreFolder, TEMPORARY};
use crate::bulk::{BulkRequests, ListedPage, delete_singly};
use crate::object::BoxFuture;

impl LocalStore {
    pub(super) async fn list(&self, prefix: ObjectPrefix, deadline: Span) -> Option<Vec<ListedObject>> {
        self.scan(prefix, deadline, |scan| {
            let mut listed = Vec::new();
            scan.add_objects(&scan.prefix.path(), scan.file_system_time(), &mut listed)?;
            listed.sort_by_cached_key(|object| object.key.path());
            Ok(listed)
        })
        .await
    }

    /// Runs `read` on a blocking thread. Returns `None` if `read` fails, or makes no progress for a whole `deadline`.
    async fn scan<T: Send + 'static>(
        &self,
        prefix: ObjectPrefix,
        deadline: Span,
        read: fn(&FolderScan) -> io::Result<T>,
    ) -> Option<T> {
        let scan = Arc::new(FolderScan { store: Arc::clone(&self.0), prefix, has_advanced: AtomicBool::new(false) });
        let running = Arc::clone(&scan);
        let mut thread = tokio::task::spawn_blocking(move || read(&running));

        loop {
            match tokio::time::timeout(deadline.to_duration(), &mut thread).await {
                Ok(Ok(Ok(listed))) => return Some(listed),
                Ok(Ok(Err(error))) => {
                    tracing::error!(prefix = scan.prefix.path(), %error, "cannot list the object store");
                    return None;
                }
                Ok(Err(_panic)) => return None,
                Err(_elapsed) => {}
            }

            let has_advanced = scan.has_advanced.swap(false, Ordering::Relaxed);
            if !has_advanced {
                return None;
            }
        }
    }
}

impl BulkRequests for LocalStore {
    fn list_page<'a>(&'a self, prefix: &'a ObjectPrefix, _: Option<&'a str>) -> BoxFuture<'a, Option<ListedPage>> {
        Box::pin(
            async move { Some(ListedPage { objects: self.list(prefix.clone(), PART_DEADLINE).await?, next: None }) },
        )
    }

    fn list_children<'a>(&'a self, folder: &'a ObjectPrefix) -> BoxFuture<'a, Option<Vec<String>>> {
        Box::pin(self.scan(folder.clone(), PART_DEADLINE, |scan| {
            Ok(scan.entries(&scan.prefix.path())?.into_iter().map(|(path, _)| path).collect())
        }))
    }

    fn delete_batch<'a>(&'a self, keys: &'a [ObjectKey]) -> BoxFuture<'a, bool> {
        Box::pin(delete_singly(self, keys))
    }
}

struct FolderScan {
    store: Arc<StoreFolder>,
    prefix: ObjectPrefix,
    /// Set for each directory entry and cleared by the waiting task, which detects a stalled scan this way.
    has_advanced: AtomicBool,
}

impl FolderScan {
    /// The current time by the file system's clock, obtained by truncating the empty lock file. Object ages decide what
    /// is deleted, so they must come from the same clock as the files' modification times.
    fn file_system_time(&self) -> SystemTime {
        let touched = File::create(self.store.root.join(LOCK)).and_then(|lock| lock.metadata()?.modified());
        touched.unwrap_or_else(|_| SystemTime::now())
    }

    /// The entries of one folder whose paths begin with `prefix`. The path of a subfolder ends with a slash.
    fn entries(&self, prefix: &str) -> io::Result<Vec<(String, DirEntry)>> {
        // For example, the prefix `a/b/c` lies in the folder `a/b/`. The root is the empty string.
        let folder = prefix.trim_end_matches(|character| character != '/');
        let entries = match fs::read_dir(self.store.root.join(folder)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries?,
        };

        let mut matching = Vec::new();
        for entry in entries {
            self.has_advanced.store(true, Ordering::Relaxed);
            let entry = entry?;
            let Ok(name) = entry.file_name().into_string() else { continue };
            let kind = entry.file_type()?;
            // Symbolic links to folders are followed only in the root.
            let is_folder = kind.is_dir() || (folder.is_empty() && kind.is_symlink() && entry.path().is_dir());
            let path = format!("{folder}{name}{}", if is_folder { "/" } else { "" });
            // The root of a file system has a folder `lost+found`, which only its administrator can read.
            if path.starts_with(prefix) && path != "lost+found/" {
                matching.push((path, entry));
            }
        }
        Ok(matching)
    }

    /// Adds the objects below `prefix` to `listed`, recursively, and cleans up temporary files on the way.
    ///
    /// A merged history file is created before its originals are deleted, and a listing must have either. A folder is
    /// not read in order, so it is read a second time for the files that have appeared meanwhile.
    fn add_objects(&self, prefix: &str, now: SystemTime, listed: &mut Vec<ListedObject>) -> io::Result<()> {
        let entries = self.entries(prefix)?;
        let seen = BTreeSet::from_iter(entries.iter().map(|(path, _)| path.clone()));
        self.add_entries(entries, now, listed)?;

        let mut new_entries = self.entries(prefix)?;
        new_entries.retain(|(path, _)| !seen.contains(path));
        self.add_entries(new_entries, now, listed)
    }

    fn add_entries(
        &self,
        entries: Vec<(String, DirEntry)>,
        now: SystemTime,
        listed: &mut Vec<ListedObject>,
    ) -> io::Result<()> {
        for (path, entry) in entries {
            self.has_advanced.store(true, Ordering::Relaxed);
            // Earlier releases put the name of the object before this ending. Keys below `topic/` contain a topic name,
            // which may happen to end like that too.
            let is_temporary = path.ends_with(TEMPORARY) && !path.starts_with("topic/");
            if path.ends_with('/') {
                self.add_objects(&path, now, listed)?;
            } else if is_temporary {
                self.remove_leftover(&entry);
            } else if let Some(key) = ObjectKey::parse(&path) {
                let metadata = match entry.metadata() {
                    // The file was deleted during the listing.
                    Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                    metadata => metadata?,
                };
                let age = now.duration_since(metadata.modified()?).unwrap_or_default();
                listed.push(ListedObject { key, bytes: metadata.len(), age: Span::from(age) });
            }
        }
        Ok(())
    }

    /// Removes a temporary file under the write lock. No write is in progress then, so the file is left over from a
    /// crash, and may contain records that were erased since. Listings of leases and other fixed prefixes skip the
    /// removal, so that they never wait for the lock.
    fn remove_leftover(&self, file: &DirEntry) {
        if matches!(self.prefix, ObjectPrefix::All | ObjectPrefix::Path(_)) {
            // A reader may lack the permission.
            drop(self.store.locked(|| fs::remove_file(file.path())));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_that_replaces_another_during_a_listing_is_listed() {
        let root = tempfile::tempdir().unwrap();
        let store = LocalStore::open(root.path()).unwrap();
        let folder = root.path().join("history/source=payments/day=2026-01-01");
        let original = folder.join(format!("00000-{:020}.parquet", 0));
        let merged = format!("00000-{:020}_from_{:020}.parquet", 5, 0);
        fs::create_dir_all(&folder).unwrap();
        fs::write(&original, "").unwrap();
        // At this file, the listing waits for the write lock.
        fs::write(folder.join(TEMPORARY), "").unwrap();

        let prefix = ObjectPrefix::Path("history/source=payments/day=2026-01-01/".to_owned());
        let scan = FolderScan { store: Arc::clone(&store.0), prefix, has_advanced: AtomicBool::new(false) };
        let list = || {
            let mut listed = Vec::new();
            scan.add_objects(&scan.prefix.path(), SystemTime::now(), &mut listed).unwrap();
            listed
        };
        let listed = std::thread::scope(|scope| {
            let replace = || {
                let listing = scope.spawn(list);
                while !scan.has_advanced.load(Ordering::Relaxed) {
                    std::thread::yield_now();
                }
                fs::rename(folder.join(TEMPORARY), folder.join(&merged))?;
                fs::remove_file(&original)?;
                Ok(listing)
            };
            store.0.locked(replace).unwrap().join().unwrap()
        });
        assert!(listed.iter().any(|object| object.key.path().ends_with(&merged)), "{listed:?}");
    }
}
