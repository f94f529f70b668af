//! Stores the evicted entities of one shard in a temporary redb file. Each entity is one *record*, addressed by a
//! number.
//!
//! The content can be rebuilt from snapshots and the log, so the file is unlinked, starts empty and is never synced.
//! Any error stops the shard, which restarts with a new file.

mod blocks;

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::sync::Arc;

use featuregrid_actors::shard::EvictionStore;
use featuregrid_base::clock;
use redb::{BackendError, Builder, StorageBackend};

use self::blocks::RecordBlocks;
use crate::telemetry::{NodeMetrics, PipelineStage};

/// The maximum size of redb's page cache for one shard. The cache holds the inner B-tree pages, and the OS caches the
/// rest.
const CACHE_BYTES_MAX: usize = 2 << 20;
/// Disk space that eviction leaves free for other writers.
const FREE_BYTES_MIN: u64 = 1 << 30;
/// Free disk space that a deletion needs, because redb copies the pages that it changes.
const DELETION_FREE_BYTES_MIN: u64 = 64 << 20;

/// Where shards store evicted entities.
#[derive(Clone, Debug)]
pub struct EvictionFolder {
    pub path: PathBuf,
    /// Bytes of records that each shard may keep there.
    pub bytes: u64,
    /// Memory for the pages of the file.
    pub cache_bytes: usize,
}

#[derive(Debug)]
struct EvictionFile {
    blocks: RecordBlocks,
    /// The previous file, while its records are being copied to a new one so that no erased data remains on disk. The
    /// records with the lowest numbers are copied last.
    older: Option<RecordBlocks>,
    folder: EvictionFolder,
    metrics: Arc<NodeMetrics>,
}

impl EvictionFolder {
    /// Creates an empty eviction file.
    pub fn open(&self, metrics: Arc<NodeMetrics>) -> io::Result<Box<dyn EvictionStore>> {
        Ok(Box::new(EvictionFile::new(self.create()?, self.clone(), metrics)?))
    }

    fn create(&self) -> io::Result<Unsynced> {
        let path = self
            .path
            .join(format!("passive-{}", featuregrid_object_store::local::hex(&featuregrid_base::entropy::bytes())));
        let file = OpenOptions::new().read(true).write(true).create_new(true).open(&path)?;
        // Unlink it now, so that the space is freed however the process exits.
        std::fs::remove_file(&path)?;
        Ok(Unsynced(file))
    }

    fn blocks_in(&self, file: impl StorageBackend) -> io::Result<RecordBlocks> {
        let opened = Builder::new().set_cache_size(self.cache_bytes.min(CACHE_BYTES_MAX)).create_with_backend(file);
        opened.map(RecordBlocks::new).map_err(io::Error::other)
    }
}

impl EvictionFile {
    fn new(file: impl StorageBackend, folder: EvictionFolder, metrics: Arc<NodeMetrics>) -> io::Result<Self> {
        Ok(Self { blocks: folder.blocks_in(file)?, older: None, folder, metrics })
    }
}

impl EvictionStore for EvictionFile {
    fn has_room(&mut self) -> bool {
        self.bytes() < self.folder.bytes && super::free_bytes(&self.folder.path).is_ok_and(|free| free > FREE_BYTES_MIN)
    }

    fn can_delete(&mut self) -> bool {
        super::free_bytes(&self.folder.path).is_ok_and(|free| free > DELETION_FREE_BYTES_MIN)
    }

    fn bytes(&self) -> u64 {
        self.blocks.bytes() + self.older.as_ref().map_or(0, RecordBlocks::bytes)
    }

    fn write(&mut self, records: &[(u64, Vec<u8>)], gone: &[u64]) -> io::Result<()> {
        if let Some(older) = &mut self.older {
            older.write(&[], gone).map_err(io::Error::other)?;
        }
        self.blocks.write(records, gone).map_err(io::Error::other)
    }

    fn read(&mut self, numbers: &[u64]) -> io::Result<Vec<Vec<u8>>> {
        let begin = clock::monotonic();
        let mut records = Vec::with_capacity(numbers.len());
        if let Some(older) = &mut self.older {
            // The numbers ascend, and the older file has the lowest ones, so its records come first.
            let in_older = &numbers[..numbers.partition_point(|number| older.holds(*number))];
            records.extend(older.read(in_older).map_err(io::Error::other)?.ok_or(io::ErrorKind::NotFound)?);
        }
        let rest = self.blocks.read(&numbers[records.len()..]).map_err(io::Error::other)?;
        records.extend(rest.ok_or(io::ErrorKind::NotFound)?);

        self.metrics.record_stage(PipelineStage::Activate, clock::monotonic() - begin);
        Ok(records)
    }

    /// Moves some records to a new file, which the first call creates. Returns whether more remain.
    fn copy_slice(&mut self) -> io::Result<bool> {
        let mut older = match self.older.take() {
            Some(older) => older,
            None => std::mem::replace(&mut self.blocks, self.folder.blocks_in(self.folder.create()?)?),
        };

        let has_more = self.blocks.take_from(&mut older).map_err(io::Error::other)?;
        if has_more {
            self.older = Some(older);
        } else {
            // Closing frees all blocks of the file, which takes too long for a shard.
            tokio::task::spawn_blocking(move || drop(older));
        }
        Ok(self.older.is_some())
    }
}

/// A redb backend that never syncs.
#[derive(Debug)]
struct Unsynced(File);

impl StorageBackend for Unsynced {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.0.metadata()?.len())
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        Ok(self.0.read_exact_at(out, offset)?)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        Ok(self.0.set_len(len)?)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        Ok(self.0.write_all_at(data, offset)?)
    }
}

#[cfg(test)]
mod tests {
    use featuregrid_fixtures::sim_disk::{DiskFault, SimDisk};
    use featuregrid_protocol::definition;
    use featuregrid_protocol::ids::ControlIndex;

    use super::*;

    fn metrics() -> Arc<NodeMetrics> {
        let text = featuregrid_fixtures::DEFINITIONS;
        Arc::new(NodeMetrics::new(&definition::compile(text, "fraud.yaml", None, ControlIndex(0)).unwrap()))
    }

    fn record(number: u64) -> (u64, Vec<u8>) {
        (number, vec![number as u8; 1000])
    }

    #[test]
    fn disk_failure_returns_an_error_and_no_wrong_record() {
        let metrics = metrics();
        let mut failed = 0;
        for seed in 0..200 {
            let disk = SimDisk::new(seed);
            let folder = EvictionFolder { path: std::env::temp_dir(), bytes: u64::MAX, cache_bytes: 1 << 20 };
            let mut file = EvictionFile::new(disk.clone(), folder, Arc::clone(&metrics)).unwrap();
            disk.fail_after(seed, DiskFault::Refusal(io::ErrorKind::StorageFull));
            for turn in 0..20 {
                let all: Vec<_> = (turn * 10..turn * 10 + 10).map(record).collect();
                let numbers: Vec<u64> = all.iter().map(|(number, _)| *number).collect();
                let read = file.write(&all, &[]).and_then(|()| file.read(&numbers));
                let Ok(read) = read else {
                    failed += 1;
                    break;
                };
                assert_eq!(read, all.into_iter().map(|(_, bytes)| bytes).collect::<Vec<_>>());
            }
        }
        assert!(failed > 100, "{failed} files failed");
    }

    #[tokio::test]
    async fn copy_leaves_out_removed_records_while_the_file_is_used() {
        let folder = tempfile::tempdir().unwrap();
        let at = EvictionFolder { path: folder.path().to_owned(), bytes: u64::MAX, cache_bytes: 1 << 20 };
        let mut file = at.open(metrics()).unwrap();
        file.write(&Vec::from_iter((0..600).map(record)), &[0]).unwrap();
        let mut live = 1..600;
        while file.copy_slice().unwrap() {
            file.write(&[record(live.end)], &[live.start]).unwrap();
            live = live.start + 1..live.end + 1;
            let (numbers, records): (Vec<_>, Vec<_>) = live.clone().map(record).unzip();
            assert!(file.read(&numbers).unwrap() == records);
        }
        assert!(live.start > 2, "it takes several slices");
        assert_eq!((file.bytes(), file.read(&Vec::from_iter(live)).unwrap().len()), (599_000, 599));
    }

    #[test]
    fn records_read_back_and_removal_frees_space() {
        let folder = tempfile::tempdir().unwrap();
        let at = EvictionFolder { path: folder.path().to_owned(), bytes: 3000, cache_bytes: 1 << 20 };
        let mut file = at.open(metrics()).unwrap();
        let records: Vec<_> = (0..4).map(record).collect();
        file.write(&records, &[]).unwrap();
        assert!(!file.has_room());
        assert_eq!(file.read(&[1, 3]).unwrap(), [record(1).1, record(3).1]);
        file.write(&[record(4)], &[0, 1, 2]).unwrap();
        assert!(file.has_room());
        assert_eq!((file.bytes(), file.read(&[4]).unwrap()), (2000, vec![record(4).1]));
        assert_eq!(file.read(&[1, 3]).unwrap_err().kind(), io::ErrorKind::NotFound);
        assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 0, "nothing is left behind");
    }
}
