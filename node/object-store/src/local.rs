//! An object store in a local folder. Conditional writes run under one lock and are synced before they are
//! acknowledged.
//!
//! A write goes to a temporary file, which is synced and renamed, so an object is complete or absent after any crash.
//! Processes on one machine may share a folder; one that is suspended during a write blocks the writes of all.
//!
//! The etag of a small object, such as a lease or a manifest, is the hash of its content. Writers include a nonce in
//! the content to distinguish otherwise equal writes. *Data objects*, such as snapshot parts and history files, are
//! large and rarely replaced; their etag comes from file metadata, so that a range read need not read the whole file.

mod list;

use std::fs::{self, File, Metadata, OpenOptions};
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::ops::Range;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use featuregrid_actors::ports::{
    DeleteOutcome, GetOutcome, ListOutcome, ObjectEtag, ObjectKey, PutCondition, PutOutcome, StoreReply, StoreRequest,
    StoredObject,
};
use featuregrid_base::obstacles::{ObstacleCause, ObstacleReporter};
use featuregrid_protocol::limits::{OBJECT_BYTES_MAX, PART_BYTES_MAX};
use featuregrid_protocol::time::Span;
use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use tokio::sync::Semaphore;

use super::bulk::BulkRequests;
use super::object::{BoxFuture, ObjectStore, request_timeout};

/// The writers' lock file. No key has this name.
const LOCK: &str = "LOCK";
/// The name of a temporary file. Tools that read a folder of Parquet files, such as pandas and Spark, skip hidden ones.
const TEMPORARY: &str = ".writing";
/// The maximum number of threads for manifest reads, and separately for writes. A node claims all ranges at once, and
/// the allocator retains megabytes for each thread.
const THREADS_MAX: usize = 4;

/// A folder of objects. Clones are the same store.
#[derive(Clone, Debug)]
pub struct LocalStore(Arc<StoreFolder>);

#[derive(Debug)]
struct StoreFolder {
    root: PathBuf,
    /// The lock file, held from the check of a condition to the end of its write. The mutex excludes other threads, and
    /// the file lock excludes other processes.
    writing: Mutex<File>,
    manifest_reads: Semaphore,
    writes: Semaphore,
    /// Reports failing writes in the node's status.
    obstacle: ObstacleReporter,
}

impl LocalStore {
    /// Creates the folder if it is missing.
    pub fn open(root: &Path) -> io::Result<Self> {
        fs::create_dir_all(root)?;
        let lock = OpenOptions::new().create(true).truncate(false).write(true).open(root.join(LOCK))?;
        let obstacle = ObstacleReporter::new(ObstacleCause::Disk);
        Ok(Self(Arc::new(StoreFolder {
            root: root.to_owned(),
            writing: Mutex::new(lock),
            manifest_reads: Semaphore::new(THREADS_MAX),
            writes: Semaphore::new(THREADS_MAX),
            obstacle,
        })))
    }

    /// Runs `act` under the write lock, which excludes writers in all processes.
    pub fn between_writes<T>(&self, act: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        self.0.locked(act)
    }
}

impl ObjectStore for LocalStore {
    fn perform_within(&self, request: StoreRequest, timeout: Duration) -> BoxFuture<'_, StoreReply> {
        let timeout = request_timeout(&request, timeout);
        if let StoreRequest::List { id, prefix } = &request {
            let id = *id;
            let listing = self.list(prefix.clone(), Span::from(timeout));
            return Box::pin(async move {
                StoreReply::List { id, outcome: listing.await.map_or(ListOutcome::Unavailable, ListOutcome::Objects) }
            });
        }

        let folder = Arc::clone(&self.0);
        let unanswered = request.unanswered();
        Box::pin(async move {
            let done = async {
                // A lease write needs no permit, so that a renewal does not queue for one behind other writes.
                let _permit = match request {
                    StoreRequest::Get { key: ObjectKey::Manifest(_), .. } => self.0.manifest_reads.acquire().await.ok(),
                    StoreRequest::Get { .. }
                    | StoreRequest::List { .. }
                    | StoreRequest::Put { key: ObjectKey::Lease(_), .. } => None,
                    StoreRequest::Put { .. } | StoreRequest::Delete { .. } => self.0.writes.acquire().await.ok(),
                };
                tokio::task::spawn_blocking(move || folder.perform(request)).await
            };
            match tokio::time::timeout(timeout, done).await {
                Ok(Ok(reply)) => reply,
                // The thread ended by a panic, or the disk hangs: the write may still land.
                Ok(Err(_)) | Err(_) => unanswered,
            }
        })
    }

    fn bulk(&self) -> Option<&dyn BulkRequests> {
        Some(self)
    }

    fn location(&self) -> String {
        format!("file://{}", std::path::absolute(&self.0.root).unwrap_or_else(|_| self.0.root.clone()).display())
    }
}

impl StoreFolder {
    fn perform(&self, request: StoreRequest) -> StoreReply {
        match request {
            StoreRequest::Get { id, key, bytes } => StoreReply::Get { id, outcome: self.get(&key, bytes) },
            StoreRequest::List { .. } => unreachable!("a listing has its own deadline"),
            StoreRequest::Put { id, key, body, condition } => {
                StoreReply::Put { id, outcome: self.put(&key, &body, &condition) }
            }
            StoreRequest::Delete { id, key } => StoreReply::Delete { id, outcome: self.delete(&key) },
        }
    }

    fn get(&self, key: &ObjectKey, range: Option<Range<u64>>) -> GetOutcome {
        match read(&self.root, key, range) {
            Ok(Some(object)) => GetOutcome::Found(object),
            Ok(None) => GetOutcome::Absent,
            Err(error) => {
                tracing::error!(%key, %error, "cannot read from the object store");
                GetOutcome::Unavailable
            }
        }
    }

    /// Returns `Lost` if the condition does not hold, and `Unknown` if a failed write may have taken effect.
    fn put(&self, key: &ObjectKey, body: &[u8], condition: &PutCondition) -> PutOutcome {
        let path = self.root.join(key.path());
        let written = self.locked(|| {
            let current_etag = etag_at(&path, key)?;
            let is_condition_met = match condition {
                PutCondition::Absent => current_etag.is_none(),
                PutCondition::Matches(expected) => current_etag.as_ref() == Some(expected),
            };
            if !is_condition_met {
                return Ok(PutOutcome::Lost);
            }

            match replace(&path, body).and_then(|()| etag_at(&path, key)) {
                Ok(Some(etag)) => {
                    self.obstacle.clear();
                    Ok(PutOutcome::Done(etag))
                }
                Ok(None) => Ok(PutOutcome::Unknown),
                Err(error) => {
                    self.obstacle
                        .report(format!("a write to {}: {error}", path.display()), "check disk space and permissions");
                    Ok(PutOutcome::Unknown)
                }
            }
        });

        // A failure before the write has changed nothing.
        written.unwrap_or_else(|error| {
            tracing::error!(%key, %error, "cannot read from the object store");
            PutOutcome::Retry
        })
    }

    fn delete(&self, key: &ObjectKey) -> DeleteOutcome {
        let path = self.root.join(key.path());
        let remove = || {
            fs::remove_file(&path)?;
            // Remove the folder with its last file, or empty folders of days, hours and imports would pile up. Folders
            // of snapshot parts are reused. `remove_dir` fails harmlessly if the folder is not empty.
            if key.is_data()
                && !matches!(key, ObjectKey::Part(..))
                && let Some(folder) = path.parent()
            {
                drop(fs::remove_dir(folder));
            }
            Ok(())
        };

        match self.locked(remove) {
            Ok(()) => DeleteOutcome::Done,
            Err(error) if error.kind() == io::ErrorKind::NotFound => DeleteOutcome::Done,
            Err(error) => {
                tracing::error!(%key, %error, "cannot delete from the object store");
                DeleteOutcome::Unknown
            }
        }
    }

    /// Runs `act` under the write lock, which excludes writers in all processes.
    fn locked<T>(&self, act: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        let file = self.writing.lock();
        file.lock()?;
        let done = act();
        file.unlock()?;
        done
    }
}

fn hash(body: &[u8]) -> ObjectEtag {
    ObjectEtag(hex(&Sha256::digest(body)[..16]))
}

/// The etag of a data object, from its inode, modification time and size. Each write creates a new file.
fn stamp(metadata: &Metadata) -> ObjectEtag {
    let seconds = metadata.mtime();
    let nanos = metadata.mtime_nsec();
    ObjectEtag(format!("{:x}-{seconds:x}.{nanos:x}-{:x}", metadata.ino(), metadata.len()))
}

/// Bytes as lower-case hexadecimal digits.
#[must_use]
pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// The etag of the object at a path.
fn etag_at(path: &Path, key: &ObjectKey) -> io::Result<Option<ObjectEtag>> {
    let Some(mut file) = existing(path)? else { return Ok(None) };
    let metadata = file.metadata()?;
    if key.is_data() {
        return Ok(Some(stamp(&metadata)));
    }
    Ok(Some(hash(&read_whole(&mut file, &metadata, OBJECT_BYTES_MAX)?)))
}

/// Reads an object or a byte range of it. The etag is always that of the whole object.
fn read(root: &Path, key: &ObjectKey, range: Option<Range<u64>>) -> io::Result<Option<StoredObject>> {
    let Some(mut file) = existing(&root.join(key.path()))? else { return Ok(None) };
    let metadata = file.metadata()?;
    let object = if key.is_data() {
        read_data_object(&mut file, &metadata, range)?
    } else {
        read_small_object(&mut file, &metadata, range)?
    };
    Ok(Some(object))
}

/// Reads the whole file even for a range, because the etag is the hash of all its bytes.
fn read_small_object(file: &mut File, metadata: &Metadata, range: Option<Range<u64>>) -> io::Result<StoredObject> {
    let bytes = read_whole(file, metadata, OBJECT_BYTES_MAX)?;
    let etag = hash(&bytes);
    let clamp = |offset: u64| usize::try_from(offset).unwrap_or(usize::MAX).min(bytes.len());
    let selected = match range {
        Some(range) => clamp(range.start)..clamp(range.end),
        None => 0..bytes.len(),
    };
    Ok(StoredObject { bytes: bytes.get(selected).unwrap_or_default().into(), etag })
}

fn read_data_object(file: &mut File, metadata: &Metadata, range: Option<Range<u64>>) -> io::Result<StoredObject> {
    let etag = stamp(metadata);
    let Some(range) = range else {
        return Ok(StoredObject { bytes: read_whole(file, metadata, PART_BYTES_MAX)?.into(), etag });
    };

    let from = range.start.min(metadata.len());
    let to = range.end.min(metadata.len());
    let mut bytes = vec![0; usize::try_from(to.saturating_sub(from)).unwrap_or(usize::MAX).min(PART_BYTES_MAX)];
    file.seek(SeekFrom::Start(from))?;
    file.read_exact(&mut bytes)?;
    Ok(StoredObject { bytes: bytes.into(), etag })
}

fn existing(path: &Path) -> io::Result<Option<File>> {
    match File::open(path) {
        Ok(file) => Ok(Some(file)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

fn read_whole(file: &mut File, metadata: &Metadata, bytes_max: usize) -> io::Result<Vec<u8>> {
    if metadata.len() > bytes_max as u64 {
        return Err(io::Error::other("the object is too large"));
    }
    let mut bytes = Vec::with_capacity(metadata.len() as usize);
    file.take(bytes_max as u64).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Replaces a file atomically and durably.
pub(super) fn replace(path: &Path, body: &[u8]) -> io::Result<()> {
    let folder = path.parent().unwrap_or(Path::new("."));
    fs::create_dir_all(folder)?;

    // Under the lock one temporary name is enough. No key has this name, so listings skip leftovers of a crash.
    let temporary = folder.join(TEMPORARY);
    let mut file = File::create(&temporary)?;
    let written = file.write_all(body).and_then(|()| file.sync_all());
    if let Err(error) = written.and_then(|()| fs::rename(&temporary, path)) {
        // On a full disk, the partial file would take the space that a retry needs. Removal is best effort.
        drop(fs::remove_file(&temporary));
        return Err(error);
    }
    File::open(folder)?.sync_all()
}

#[cfg(test)]
mod tests;
