//! Removes erased entities from the eviction store, in slices (docs/internals/protocols.md, section X, rule R6).
//!
//! The store has one *record* per evicted entity, with the *pages* of its state. Each record from before the erasure is
//! read. One that contains an erased page is reloaded into memory, which drops that page and makes the record obsolete.
//! Then the store copies the remaining records to new storage, so that no deleted bytes stay on disk.
//!
//! An erasure is identified by its index in the control log, so later erasures compare as greater.

use std::io;

use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::key::KeyHash;
use featuregrid_protocol::limits::RELOAD_BATCH_MAX;
use featuregrid_protocol::range::RangeId;

use super::{BoundedShard, MemoryBound};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CleanupProgress {
    More,
    /// A range has not activated the erasure's control entry yet, or a snapshot scan still needs the old records.
    Waiting,
    Done,
}

/// The progress of the cleanup. The shard stores it, so a caller may stop after any slice.
#[derive(Debug, Default)]
pub(super) struct EvictionCleanup {
    /// The erasure of the running cleanup, or else of the last one.
    erasure: ControlIndex,
    stage: CleanupStage,
}

#[derive(Debug, Default)]
enum CleanupStage {
    #[default]
    Idle,
    /// Checks the evicted records: the remaining `hashes` of the current range, then the remaining `ranges`.
    Reading { ranges: Vec<RangeId>, hashes: Vec<KeyHash> },
    /// Writes the remaining records to new storage.
    Copying,
}

impl BoundedShard {
    /// Runs the next slice of the cleanup for the erasures up to this one.
    ///
    /// # Errors
    /// As [`BoundedShard::enforce_limit`].
    pub fn clean(&mut self, erasure: ControlIndex) -> io::Result<CleanupProgress> {
        // A shard without a memory bound has no eviction store.
        let Self { shard, cleanup, bound: Some(MemoryBound { store, .. }), .. } = self else {
            return Ok(CleanupProgress::Done);
        };

        match &mut cleanup.stage {
            CleanupStage::Idle if cleanup.erasure >= erasure => return Ok(CleanupProgress::Done),
            CleanupStage::Idle if !shard.ranges.has_switched_to(erasure) => return Ok(CleanupProgress::Waiting),
            // The store has never had a record, so there is nothing to clean.
            CleanupStage::Idle if !shard.records.has_ever_evicted() => cleanup.erasure = erasure,
            CleanupStage::Idle => {
                let stage = CleanupStage::Reading { ranges: shard.ranges().collect(), hashes: Vec::new() };
                *cleanup = EvictionCleanup { erasure, stage };
            }
            // Check the next batch of the current range.
            CleanupStage::Reading { hashes, .. } if !hashes.is_empty() => {
                let batch_start = hashes.len().saturating_sub(RELOAD_BATCH_MAX);
                let numbers = shard.ranges.evicted_records(hashes.drain(batch_start..));
                let mut records = self.read(&numbers)?;
                records.retain(|record| self.shard.ranges.has_erased_page(record));
                self.shard.evictor().reload(records).map_err(io::Error::other)?;
            }
            // The current range is done. Start the next one, or delete the obsolete records after the last.
            CleanupStage::Reading { ranges, hashes } => match ranges.pop() {
                Some(range) => *hashes = shard.ranges.evicted_before(range, cleanup.erasure),
                None if shard.ranges.is_scanning_records() => return Ok(CleanupProgress::Waiting),
                None => {
                    // `write` takes the records to add, which are none, and the records to delete.
                    store.write(&[], &shard.evictor().take_obsolete_records())?;
                    cleanup.stage = CleanupStage::Copying;
                }
            },
            CleanupStage::Copying => {
                let has_more = store.copy_slice()?;
                if !has_more {
                    cleanup.stage = CleanupStage::Idle;
                }
            }
        }
        Ok(CleanupProgress::More)
    }
}
