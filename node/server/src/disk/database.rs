//! Opens and commits the redb files of the data folder so that damage is never taken for data.
//!
//! redb has a checksum for every page, but verifies them only on request. If its latest commit is damaged, it returns
//! to the one before, because a crash during a commit looks the same.

use std::io::ErrorKind;
use std::path::Path;

use redb::{Builder, Database, WriteTransaction};

/// Verifies the whole file, or creates it if there is none.
pub(crate) fn open(path: &Path, cache_bytes: usize) -> Result<Database, redb::Error> {
    let mut builder = Builder::new();
    builder.set_cache_size(cache_bytes);
    if !path.try_exists()? {
        // The file gets its name when it is complete, so an empty one is a truncated one.
        let new = path.with_extension("new");
        std::fs::File::create(&new)?;
        drop(builder.create(&new)?);
        std::fs::rename(new, path)?;
    }
    // redb trusts some numbers of its header, which has no checksum.
    let open = std::panic::AssertUnwindSafe(|| Ok(builder.set_check_integrity_on_open(true).open(path)?));
    std::panic::catch_unwind(open).unwrap_or_else(|_| Err(redb::Error::Corrupted("its header is not valid".to_owned())))
}

/// Commits twice, so that the commit before the latest one has the changes too.
pub(crate) fn commit(database: &Database, transaction: WriteTransaction) -> Result<(), redb::Error> {
    transaction.commit()?;
    let repeat = || -> Result<(), redb::Error> { Ok(database.begin_write()?.commit()?) };
    // The changes are durable, so this is no failure of theirs. The next transaction reports it.
    if let Err(error) = repeat() {
        tracing::warn!(%error, "cannot repeat a commit");
    }
    Ok(())
}

/// Whether the content of the file is the cause, and not the system.
pub(crate) fn is_damage(error: &redb::Error) -> bool {
    match error {
        redb::Error::Io(error) => matches!(error.kind(), ErrorKind::InvalidData | ErrorKind::UnexpectedEof),
        redb::Error::Corrupted(_) | redb::Error::UpgradeRequired(_) => true,
        _ => false,
    }
}
