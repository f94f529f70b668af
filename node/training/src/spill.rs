//! The file for the events that do not fit into memory. It is created on first use, and has no name, so that its space
//! is freed however the process ends.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use featuregrid_actors::training::{KeyBuckets, RowBuckets, SpillFile};
use parking_lot::Mutex;

/// The minimum memory for buffered rows. With less, the index of spilled chunks would cost more than spilling saves.
const ROWS_BYTES_MIN: usize = 256 << 10;

#[derive(Debug, Default)]
pub(crate) struct TemporaryFile {
    file: Mutex<Option<Arc<File>>>,
    len: AtomicU64,
}

impl TemporaryFile {
    /// Creates buckets that spill to this file. The buckets may use `memory` minus `query_bytes`, but at least a
    /// quarter.
    pub(crate) fn buckets(self: &Arc<Self>, buckets: KeyBuckets, memory: usize, query_bytes: usize) -> RowBuckets {
        let left = memory.saturating_sub(query_bytes).max(memory / 4).max(ROWS_BYTES_MIN);
        RowBuckets::new(buckets, left, Arc::clone(self) as Arc<dyn SpillFile>)
    }

    pub(crate) fn len(&self) -> u64 {
        self.len.load(Ordering::Relaxed)
    }

    fn get_or_create(&self) -> io::Result<Arc<File>> {
        let mut slot = self.file.lock();
        if let Some(file) = &*slot {
            return Ok(Arc::clone(file));
        }
        let file = Arc::new(tempfile::tempfile()?);
        *slot = Some(Arc::clone(&file));
        Ok(file)
    }

    /// Calls `act` with the file, which is created if necessary, and adds advice to any error.
    fn access(&self, act: impl FnOnce(&File) -> io::Result<()>) -> io::Result<()> {
        self.get_or_create().and_then(|file| act(&file)).map_err(|error| {
            let folder = std::env::temp_dir();
            io::Error::other(format!(
                "the events do not fit into memory, and spilling them to a file in {} failed: {error}; set TMPDIR to a folder with space, or allow more memory (--memory, or --memory-limit of a node)",
                folder.display()
            ))
        })
    }
}

impl SpillFile for TemporaryFile {
    fn append(&self, bytes: &[u8]) -> io::Result<u64> {
        let position = self.len.fetch_add(bytes.len() as u64, Ordering::Relaxed);
        self.access(|file| file.write_all_at(bytes, position)).map(|()| position)
    }

    fn read(&self, position: u64, bytes: &mut [u8]) -> io::Result<()> {
        self.access(|file| file.read_exact_at(bytes, position))
    }
}
