//! Stores the evicted entities of one shard in a temporary file. Each entity is one *record*, addressed by a number.
//!
//! The content can be rebuilt from snapshots and the log, so the file is unlinked, starts empty and is never synced.
//! Any error stops the shard, which restarts with a new file.

mod blocks;
mod extents;

use std::fs::OpenOptions;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use featuregrid_actors::shard::EvictionStore;
use featuregrid_base::clock;

use self::blocks::RecordBlocks;
use crate::telemetry::{NodeMetrics, PipelineStage};

/// Disk space that eviction leaves free for other writers.
const FREE_BYTES_MIN: u64 = 1 << 30;
/// Free disk space that a deletion needs, because the remaining records of a block move.
const DELETION_FREE_BYTES_MIN: u64 = 64 << 20;

/// Where shards store evicted entities.
#[derive(Clone, Debug)]
pub struct EvictionFolder {
    pub path: PathBuf,
    /// Bytes of records that each shard may keep there.
    pub bytes: u64,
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
        Ok(Box::new(EvictionFile { blocks: self.create()?, older: None, folder: self.clone(), metrics }))
    }

    fn create(&self) -> io::Result<RecordBlocks> {
        let path = self
            .path
            .join(format!("passive-{}", featuregrid_object_store::local::hex(&featuregrid_base::entropy::bytes())));
        let file = OpenOptions::new().read(true).write(true).create_new(true).open(&path)?;
        // Unlink it now, so that the space is freed however the process exits.
        std::fs::remove_file(&path)?;
        Ok(RecordBlocks::new(file))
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
            older.write(&[], gone)?;
        }
        self.blocks.write(records, gone)
    }

    fn read(&mut self, numbers: &[u64]) -> io::Result<Vec<Vec<u8>>> {
        let begin = clock::monotonic();
        let mut records = Vec::with_capacity(numbers.len());
        if let Some(older) = &self.older {
            // The numbers ascend, and the older file has the lowest ones, so its records come first.
            let in_older = &numbers[..numbers.partition_point(|number| older.holds(*number))];
            records.extend(older.read(in_older)?);
        }
        records.extend(self.blocks.read(&numbers[records.len()..])?);

        self.metrics.record_stage(PipelineStage::Activate, clock::monotonic() - begin);
        Ok(records)
    }

    /// Moves some records to a new file, which the first call creates. Returns whether more remain.
    fn copy_slice(&mut self) -> io::Result<bool> {
        let mut older = match self.older.take() {
            Some(older) => older,
            None => std::mem::replace(&mut self.blocks, self.folder.create()?),
        };

        let has_more = self.blocks.take_from(&mut older)?;
        if has_more {
            self.older = Some(older);
        } else {
            // Closing frees all blocks of the file, which takes too long for a shard.
            tokio::task::spawn_blocking(move || drop(older));
        }
        Ok(self.older.is_some())
    }
}

#[cfg(test)]
mod tests {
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
        let file = tempfile::NamedTempFile::new().unwrap();
        let records = Vec::from_iter((0..20).map(record));
        let mut read_only = RecordBlocks::new(std::fs::File::open(&file).unwrap());
        assert!(read_only.write(&records, &[]).is_err());

        let mut blocks = RecordBlocks::new(file.reopen().unwrap());
        blocks.write(&records, &[]).unwrap();
        file.as_file().set_len(10_000).unwrap();
        assert_eq!(blocks.read(&[7]).unwrap(), [record(7).1]);
        assert!(blocks.read(&[8]).is_err() && blocks.write(&[], &[18, 19]).is_err());
    }

    #[tokio::test]
    async fn copy_leaves_out_removed_records_while_the_file_is_used() {
        let folder = tempfile::tempdir().unwrap();
        let at = EvictionFolder { path: folder.path().to_owned(), bytes: u64::MAX };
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
        let at = EvictionFolder { path: folder.path().to_owned(), bytes: 3000 };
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
