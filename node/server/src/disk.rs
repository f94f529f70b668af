//! The node's data folder, locked by one process.
//!
//! ```text
//! DIR/LOCK               held while a process uses the folder
//! DIR/log.redb           the embedded log, without Kafka
//! DIR/dead_letters.redb  dead-letter records
//! DIR/parts.redb         the snapshot cache, with a remote object store
//! DIR/definitions.hash   identifies the definitions file of the last start
//! DIR/erasure.done       identifies the last erasure (deletion of keys) that was applied to these files
//! (unnamed files)        evicted entities, for the lifetime of the process
//! DIR/objects/           the default object store: control log, start offsets, leases, manifests
//! ```
//! `database` opens the redb files, and [`eviction`] stores the evicted entities.

pub(crate) mod database;
pub mod eviction;

use std::fs::{File, OpenOptions, TryLockError};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use thiserror::Error;

/// The subfolder of the default object store.
pub const OBJECTS: &str = "objects";

/// A node's folder, locked for this process.
#[derive(Debug)]
pub struct DataDir {
    path: PathBuf,
    /// The lock lives as long as the file is open.
    _lock: File,
}

/// A user-specified folder, or a temporary one that is removed on drop.
#[derive(Debug)]
pub struct WorkFolder {
    path: PathBuf,
    is_temporary: bool,
}

impl WorkFolder {
    /// The named folder, or a new one among the system's temporary files.
    ///
    /// # Errors
    /// The temporary folder cannot be created.
    pub fn open(named: Option<&Path>) -> io::Result<Self> {
        if let Some(path) = named {
            return Ok(Self { path: path.to_owned(), is_temporary: false });
        }

        let name = format!("featuregrid-{}", featuregrid_object_store::local::hex(&featuregrid_base::entropy::bytes()));
        let path = std::env::temp_dir().join(name);
        std::fs::create_dir(&path)?;
        Ok(Self { path, is_temporary: true })
    }

    /// Passes `done` through. On an error the folder is kept for diagnosis.
    pub fn keep_on_error<T, E>(mut self, done: Result<T, E>) -> Result<T, E> {
        if done.is_err() {
            self.is_temporary = false;
        }
        done
    }

    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for WorkFolder {
    fn drop(&mut self) {
        if self.is_temporary
            && let Err(error) = std::fs::remove_dir_all(&self.path)
        {
            tracing::warn!(path = %self.path.display(), %error, "cannot delete a temporary folder");
        }
    }
}

/// Why the folder cannot be used. Nothing in it was changed.
#[derive(Debug, Error)]
pub enum DataDirError {
    /// Another process has locked the folder.
    #[error("{0}: this folder is in use by another featuregrid process; stop it, or choose another --data")]
    InUse(String),
    #[error("{path}: {error}; choose a folder with write permission")]
    Disk { path: String, error: io::Error },
    #[error(
        "{0} is missing, but the folder contains state from an earlier run; restore the file from a backup, set --brokers if the node read from Kafka, or start a new cluster with another --data"
    )]
    LostLog(String),
}

impl DataDir {
    /// Creates the folder where it is missing, and locks it.
    ///
    /// # Errors
    /// See [`DataDirError`].
    pub fn open(path: &Path) -> Result<Self, DataDirError> {
        let disk = |error| DataDirError::Disk { path: path.display().to_string(), error };
        std::fs::create_dir_all(path).map_err(disk)?;
        let lock = OpenOptions::new().create(true).truncate(false).write(true).open(path.join("LOCK")).map_err(disk)?;
        match lock.try_lock() {
            Ok(()) => Ok(Self { path: path.to_owned(), _lock: lock }),
            Err(TryLockError::WouldBlock) => Err(DataDirError::InUse(path.display().to_string())),
            Err(TryLockError::Error(error)) => Err(disk(error)),
        }
    }

    #[must_use]
    pub fn folder(&self) -> &Path {
        &self.path
    }

    /// The path of a file or subfolder in the data folder.
    #[must_use]
    pub fn path(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    #[must_use]
    pub fn log(&self) -> PathBuf {
        self.path("log.redb")
    }

    /// Checks that the embedded log exists, unless no node has started here.
    pub fn require_log(&self) -> Result<(), DataDirError> {
        // The hash file and a control log in the local object store show that a node has started here.
        let is_lost =
            !self.log().exists() && self.definitions_hash().exists() && self.objects().join("control").exists();
        if is_lost { Err(DataDirError::LostLog(self.log().display().to_string())) } else { Ok(()) }
    }

    #[must_use]
    pub fn dead_letters(&self) -> PathBuf {
        self.path("dead_letters.redb")
    }

    #[must_use]
    pub fn definitions_hash(&self) -> PathBuf {
        self.path("definitions.hash")
    }

    pub(crate) fn last_erasure(&self) -> PathBuf {
        self.path("erasure.done")
    }

    /// Free disk space plus the size of the existing snapshot cache, in bytes.
    pub fn available_bytes(&self) -> io::Result<u64> {
        // `blocks` counts units of 512 bytes.
        let cache_bytes = std::fs::metadata(self.parts()).map_or(0, |file| file.blocks() * 512);
        Ok(free_bytes(&self.path)? + cache_bytes)
    }

    /// The path of the snapshot cache.
    #[must_use]
    pub fn parts(&self) -> PathBuf {
        self.path("parts.redb")
    }

    /// Root of the object store.
    #[must_use]
    pub fn objects(&self) -> PathBuf {
        self.path(OBJECTS)
    }
}

/// Bytes of the disk at `path` that are free.
fn free_bytes(path: &Path) -> io::Result<u64> {
    let disk = rustix::fs::statvfs(path)?;
    Ok(disk.f_bavail * disk.f_frsize)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_process_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let first = DataDir::open(folder.path()).unwrap();
        assert!(matches!(DataDir::open(folder.path()), Err(DataDirError::InUse(_))));
        drop(first);
        DataDir::open(folder.path()).unwrap();
    }
}
