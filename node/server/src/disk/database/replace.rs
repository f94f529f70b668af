//! Replaces a redb file by a copy while it is in use. This is the only way to physically erase data, because redb
//! leaves the content of freed pages in the file.
//!
//! The copy is made in passes while writers continue. Only the last, short pass blocks them.

use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use featuregrid_base::crash::{self, CrashPoint};
use redb::{Builder, Database};

use super::{DatabaseFile, FileState};
use crate::disk::free_bytes;

/// When a pass copies fewer bytes than this, the next one is short enough to block the writers.
const SHORT_PASS_BYTES: usize = 1 << 20;
/// Limits the passes, because writers may add data as fast as it is copied.
const PASSES_MAX: usize = 16;

/// The folder of a rename that has not been synced yet. Until it is, a power loss could undo the rename and thus lose
/// all later writes.
#[derive(Debug, Default)]
pub(super) struct PendingRename(Option<File>);

impl PendingRename {
    pub(super) fn sync(&mut self) -> io::Result<()> {
        if let Some(folder) = &self.0 {
            folder.sync_all()?;
        }
        self.0 = None;
        Ok(())
    }
}

impl DatabaseFile {
    /// Replaces the file with a copy. `copy` receives the old and the new database, commits to the new one what has
    /// changed since its last call, and returns the bytes copied. Writers are blocked during its last call. A crash
    /// leaves either the old or the new file intact.
    pub(crate) fn replace(
        &self,
        copy: impl FnMut(&Database, &Database) -> Result<usize, redb::Error>,
    ) -> Result<(), redb::Error> {
        let _replacing = self.replacing.lock();
        let path = self.path.with_extension("new");
        let result = self.replace_through(&path, copy);
        if result.is_err() {
            _ = std::fs::remove_file(&path);
        }
        result
    }

    fn replace_through(
        &self,
        path: &Path,
        mut copy: impl FnMut(&Database, &Database) -> Result<usize, redb::Error>,
    ) -> Result<(), redb::Error> {
        let original = std::fs::metadata(&self.path)?;
        // This also empties the copy that a crash has left.
        File::create(path)?.set_permissions(original.permissions())?;
        if free_bytes(path)? < original.len() {
            return Err(io::Error::other(format!("its copy needs {} free bytes", original.len())).into());
        }

        let folder = File::open(path.with_file_name("."))?;
        let new = Builder::new().set_cache_size(self.cache_bytes).create(path)?;
        for _ in 0..PASSES_MAX {
            let copied_bytes = copy(&*self.database()?, &new)?;
            if copied_bytes < SHORT_PASS_BYTES {
                break;
            }
        }

        let mut writing = self.writing.lock();
        let old = self.database()?;
        copy(&old, &new)?;
        crash::at(CrashPoint::DuringErasureCleanup);
        std::fs::rename(path, &self.path)?;
        *self.state.lock() = FileState::Open(Arc::new(new), Instant::now());
        *writing = PendingRename(Some(folder));
        writing.sync()?;

        // Unblock the writers before `old` is dropped, because closing the old file frees its blocks, which takes time.
        drop(writing);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::os::fd::OwnedFd;

    use super::*;

    #[test]
    fn no_write_succeeds_before_the_rename_is_durable() {
        let folder = tempfile::tempdir().unwrap();
        let file = DatabaseFile::open(&folder.path().join("file.redb"), 1 << 20).unwrap();
        let writes_with = |folder: File| {
            *file.writing.lock() = PendingRename(Some(folder));
            [(); 2].map(|()| file.write(|_| Ok(())).is_ok())
        };
        // A pipe cannot be synced.
        assert_eq!(writes_with(OwnedFd::from(io::pipe().unwrap().0).into()), [false; 2]);
        assert_eq!(writes_with(File::open(folder.path()).unwrap()), [true; 2]);
    }
}
