//! Opens and commits the redb files of the data folder so that corrupt content is never mistaken for valid data.
//!
//! redb has a checksum for every page, but verifies them only on request. If its latest commit is damaged, it returns
//! to the one before, because a crash during a commit looks the same.
//!
//! redb leaves deleted data in its file. To erase such data, the module `replace` copies the live entries to a new file
//! while writers continue, and then renames the copy over the original.

mod replace;

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use featuregrid_base::obstacles::{ObstacleCause, ObstacleReporter};
use parking_lot::Mutex;
use redb::{Builder, Database, WriteTransaction};

use self::replace::PendingRename;

/// Opening verifies the whole file, so the pause before the next attempt is this multiple of the time that it took.
const PAUSE_FACTOR: u32 = 4;
const HELP: &str = "free space on its disk, or repair it; the next write then continues";
const DAMAGE_HELP: &str = "stop the node, and restore the file from a backup";

/// A redb database that reopens itself. After an I/O error, redb refuses all work until its file is opened again.
#[derive(Debug)]
pub(crate) struct DatabaseFile {
    path: PathBuf,
    cache_bytes: usize,
    state: Mutex<FileState>,
    /// Held during a write, and while `replace` renames a copy over the file. The value records a rename that is not
    /// yet synced to disk. The next write syncs it first, because a crash could otherwise bring back the old file.
    writing: Mutex<PendingRename>,
    /// Held while a copy is made.
    replacing: Mutex<()>,
    /// Shows a disk problem in the node's status.
    obstacle: ObstacleReporter,
}

#[derive(Debug)]
enum FileState {
    /// The database, and the earliest time at which it may be reopened after a failure.
    Open(Arc<Database>, Instant),
    /// The error that closed the file, and the earliest time at which it may be reopened.
    Closed(String, Instant),
    /// The file is corrupt. This state is final, because the node's state may not match a replacement file.
    Damaged(String),
}

impl DatabaseFile {
    /// Verifies the whole file, or creates it if there is none.
    pub(crate) fn open(path: &Path, cache_bytes: usize) -> Result<Self, redb::Error> {
        if !path.try_exists()? {
            // The file is renamed only after its initialization, so an empty file at `path` always indicates
            // truncation.
            let new = path.with_extension("new");
            std::fs::File::create(&new)?;
            drop(Builder::new().create(&new)?);
            std::fs::rename(new, path)?;
        }

        let state = Mutex::new(FileState::Open(Arc::new(open(path, cache_bytes)?), Instant::now()));
        Ok(Self {
            path: path.to_owned(),
            cache_bytes,
            state,
            writing: Mutex::default(),
            replacing: Mutex::default(),
            obstacle: ObstacleReporter::new(ObstacleCause::Disk),
        })
    }

    /// Runs transactions that need no disk space.
    pub(crate) fn read<T>(&self, act: impl FnOnce(&Database) -> Result<T, redb::Error>) -> Result<T, redb::Error> {
        self.with_database(act)
    }

    /// Calls `act` with the open database. An I/O error closes the file, so that a later call reopens it.
    fn with_database<T>(&self, act: impl FnOnce(&Database) -> Result<T, redb::Error>) -> Result<T, redb::Error> {
        let database = self.database()?;
        let done = act(&database);
        if let Err(error @ (redb::Error::Io(_) | redb::Error::PreviousIo)) = &done {
            let mut state = self.state.lock();
            // Another thread may have reopened or replaced the database meanwhile, and the new one must stay open.
            if let FileState::Open(current, due) = &*state
                && Arc::ptr_eq(current, &database)
            {
                *state = self.closed(error, *due);
            }
        }
        done
    }

    /// Like [`Self::read`], for writes. A success clears the disk problem from the node's status.
    pub(crate) fn write<T>(&self, act: impl FnOnce(&Database) -> Result<T, redb::Error>) -> Result<T, redb::Error> {
        let mut writing = self.writing.lock();
        writing.sync()?;
        let value = self.with_database(act)?;
        self.obstacle.clear();
        Ok(value)
    }

    /// Like [`Self::write`], for deletions. Waits until a running copy of the file is finished, because the copy picks
    /// up only additions.
    pub(crate) fn delete<T>(&self, act: impl FnOnce(&Database) -> Result<T, redb::Error>) -> Result<T, redb::Error> {
        let _replacing = self.replacing.lock();
        self.write(act)
    }

    /// Returns the open database, after reopening a closed file if that is due.
    fn database(&self) -> Result<Arc<Database>, redb::Error> {
        let mut state = self.state.lock();
        let began = Instant::now();
        if matches!(*state, FileState::Closed(_, due) if due <= began) {
            let opened = open(&self.path, self.cache_bytes);
            let due = Instant::now() + (began.elapsed() * PAUSE_FACTOR).max(Duration::from_millis(100));
            *state = match opened {
                Ok(database) => FileState::Open(Arc::new(database), due),
                Err(error) if is_damage(&error) => {
                    self.obstacle.report(format!("{}, which is damaged: {error}", self.path.display()), DAMAGE_HELP);
                    FileState::Damaged(error.to_string())
                }
                Err(error) => self.closed(&error, due),
            };
        }

        match &*state {
            FileState::Open(database, _) => Ok(Arc::clone(database)),
            FileState::Closed(why, _) => Err(io::Error::other(why.clone()).into()),
            FileState::Damaged(why) => Err(redb::Error::Corrupted(why.clone())),
        }
    }

    /// Reports `error` in the node's status, and returns the closed state.
    fn closed(&self, error: &redb::Error, due: Instant) -> FileState {
        let why = if let redb::Error::Io(error) = error { error.to_string() } else { error.to_string() };
        self.obstacle.report(format!("a write to {}: {why}", self.path.display()), HELP);
        FileState::Closed(why, due)
    }
}

fn open(path: &Path, cache_bytes: usize) -> Result<Database, redb::Error> {
    let mut builder = Builder::new();
    builder.set_cache_size(cache_bytes);
    // redb may panic here, because it trusts some numbers in its header, which has no checksum.
    let attempt = std::panic::AssertUnwindSafe(|| Ok(builder.set_check_integrity_on_open(true).open(path)?));
    std::panic::catch_unwind(attempt)
        .unwrap_or_else(|_| Err(redb::Error::Corrupted("its header is not valid".to_owned())))
}

/// Commits, and then adds an empty commit. If the latest commit is damaged later, redb falls back to one that still has
/// the changes.
pub(crate) fn commit(database: &Database, transaction: WriteTransaction) -> Result<(), redb::Error> {
    transaction.commit()?;
    let repeat = || -> Result<(), redb::Error> { Ok(database.begin_write()?.commit()?) };
    // The changes are already durable, so a failure here does not fail the commit. The next transaction reports it.
    if let Err(error) = repeat() {
        tracing::warn!(%error, "cannot repeat a commit");
    }
    Ok(())
}

/// Whether the error is caused by the file's content rather than by the operating system.
pub(crate) fn is_damage(error: &redb::Error) -> bool {
    match error {
        redb::Error::Io(error) => matches!(error.kind(), ErrorKind::InvalidData | ErrorKind::UnexpectedEof),
        redb::Error::Corrupted(_) | redb::Error::UpgradeRequired(_) => true,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use featuregrid_base::obstacles;

    use super::*;

    #[test]
    fn a_failed_file_is_opened_again_but_never_replaced() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("file.redb");
        let file = DatabaseFile::open(&path, 1 << 20).unwrap();
        let obstacle = || {
            let all = obstacles::active().into_iter().map(|it| it.waiting_for.to_string());
            all.filter(|it| it.contains(&*path.to_string_lossy())).collect::<String>()
        };
        let fail = || file.write(|_| Err::<(), _>(io::Error::from(ErrorKind::StorageFull).into())).unwrap_err();
        let write = || file.write(|database| commit(database, database.begin_write()?));
        fail();
        assert!(obstacle().starts_with("a write to"));
        write().unwrap();
        assert_eq!(obstacle(), "");

        fail();
        std::fs::write(&path, b"").unwrap();
        while !is_damage(&write().unwrap_err()) {
            std::thread::yield_now();
        }
        assert!(obstacle().contains("which is damaged"));
        assert_eq!(std::fs::read(&path).unwrap(), b"");
    }
}
