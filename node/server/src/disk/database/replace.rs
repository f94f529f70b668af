//! Replaces a redb file by a copy while it is in use. Only that removes data from it, because redb keeps freed pages.

use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use featuregrid_base::crash::{self, CrashPoint};
use redb::{Builder, Database};

use super::{DatabaseFile, FileState};
use crate::disk::free_bytes;

/// After a pass of fewer bytes, writers can wait for the next one.
const SHORT_PASS_BYTES: usize = 1 << 20;
/// Writers may be as fast as the copy.
const PASSES_MAX: usize = 16;

/// The folder of a rename that a power loss may still undo, with all later writes.
#[derive(Debug, Default)]
pub(super) struct PendingRename(Option<File>);

impl PendingRename {
    pub(super) fn sync(&mut self) -> io::Result<()> {
        self.0.iter().try_for_each(File::sync_all)?;
        self.0 = None;
        Ok(())
    }
}

impl DatabaseFile {
    /// `copy` gets the old and the new database. It commits to the new one what has changed since its last call, and
    /// returns the size of that. Writers wait during its last call. A crash leaves one of the two files, whole.
    pub(crate) fn replace(
        &self,
        copy: impl FnMut(&Database, &Database) -> Result<usize, redb::Error>,
    ) -> Result<(), redb::Error> {
        let _replacing = self.replacing.lock();
        let path = self.path.with_extension("new");
        self.replace_through(&path, copy).inspect_err(|_| _ = std::fs::remove_file(&path))
    }

    fn replace_through(
        &self,
        path: &Path,
        mut copy: impl FnMut(&Database, &Database) -> Result<usize, redb::Error>,
    ) -> Result<(), redb::Error> {
        let own = std::fs::metadata(&self.path)?;
        // This also empties the copy that a crash has left.
        File::create(path)?.set_permissions(own.permissions())?;
        if free_bytes(path)? < own.len() {
            return Err(io::Error::other(format!("its copy needs {} free bytes", own.len())).into());
        }
        let folder = File::open(path.with_file_name("."))?;
        let new = Builder::new().set_cache_size(self.cache_bytes).create(path)?;
        for _ in 0..PASSES_MAX {
            if copy(&*self.database()?, &new)? < SHORT_PASS_BYTES {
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
        // Before the old file is closed, which frees its blocks.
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
