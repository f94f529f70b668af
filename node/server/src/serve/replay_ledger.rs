//! Keeps track of the dead letters that were replayed, for one listing or one replay. All functions block.
//!
//! With Kafka, the object store has [`ReplayMarks`] for the whole cluster. The node's dead-letter file has marks too.
//! These suffice for the embedded log, which is in the same folder, and are all that older format levels have.
//!
//! Each replayed record names its original in a header. So whatever the store has not recorded, because a replay was
//! interrupted or the cluster was restored, is found by a search of the log.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::{Duration, Instant};

use featuregrid_actors::decode::RawRecord;
use featuregrid_actors::ports::{ObjectKey, ObjectPrefix};
use featuregrid_base::crash::{self, CrashPoint};
use featuregrid_base::error::ClassifiedError;
use featuregrid_base::log::{LogEvent, NewRecord, PartitionBounds};
use featuregrid_base::{clock, entropy};
use featuregrid_object_store::bulk::delete_all;
use featuregrid_object_store::read::list;
use featuregrid_object_store::record::{get_stored, update};
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::{Nonce, Offset, PartitionId};
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::replay_marks::{ReplayClaim, ReplayMarks};
use featuregrid_protocol::store_copy::ClusterRestore;
use featuregrid_protocol::time::Span;
use futures_util::future::try_join_all;

use crate::ingest::dead_letters::{DeadLetter, DeadLetterError};
use crate::node::Node;
use crate::store::restores;

const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
/// The time within which a claim must lead to its append.
const APPEND_WITHIN: Duration = Duration::from_secs(20);
/// Covers `APPEND_WITHIN`, the time for which a producer tries to deliver a record, and the difference between clocks.
const CLAIM_LIFETIME: Span = Span::seconds(300);
const POLL_WAIT: Duration = Duration::from_millis(100);
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// Bounds the memory of a listing. The dead letters of a partition come roughly in order, so few blocks are read twice.
const CACHED_BLOCKS_MAX: usize = 4096;

/// A partition, and the number of a block of its offsets.
type Block = (PartitionId, u64);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReplayState {
    Pending,
    Replayed,
    /// Another replay is appending it, or was interrupted a moment ago.
    Claimed,
    /// The dead letter may have been replayed, and the log has deleted the records that would tell.
    Unknown,
}

pub(super) struct ReplayLedger<'n> {
    node: &'n Node,
    /// Whether the store has the marks.
    is_shared: bool,
    blocks: BTreeMap<Block, ReplayMarks>,
    /// The claims whose records can no longer be searched for.
    unsearchable: BTreeSet<Nonce>,
    /// Before these offsets, the lost cluster of a restore may have replayed any dead letter.
    unknown_before: OffsetVector,
    /// The marks that only this node's file has.
    local_only: BTreeMap<Block, BTreeSet<Offset>>,
}

impl<'n> ReplayLedger<'n> {
    /// First adds the replays that a restore has lost to the store.
    pub(super) fn open(node: &'n Node) -> Result<Self, DeadLetterError> {
        let mut ledger = Self {
            node,
            is_shared: !node.log.is_embedded() && node.plans.format_level() >= FormatLevel::STORED_REPLAYS,
            blocks: BTreeMap::new(),
            unsearchable: BTreeSet::new(),
            unknown_before: OffsetVector::default(),
            local_only: BTreeMap::new(),
        };
        if ledger.is_shared {
            for restore in ledger.wait(restores::read(&*node.objects))?.0 {
                let unsearched = match &restore.unsearched_before {
                    Some(unsearched) => unsearched.clone(),
                    None => ledger.recover(&restore)?,
                };
                ledger.unknown_before.raise(&unsearched);
            }
        }
        Ok(ledger)
    }

    pub(super) fn state(&mut self, partition: PartitionId, offset: Offset) -> Result<ReplayState, DeadLetterError> {
        let is_marked_here = self.node.dead_letter_file.is_replayed(partition, offset)?;
        if !self.is_shared {
            return Ok(if is_marked_here { ReplayState::Replayed } else { ReplayState::Pending });
        }

        let block = block_of(partition, offset);
        self.load(block)?;
        let marks = &self.blocks[&block];
        if marks.is_replayed(offset) {
            return Ok(ReplayState::Replayed);
        }
        if is_marked_here {
            self.local_only.entry(block).or_default().insert(offset);
            return Ok(ReplayState::Replayed);
        }
        Ok(match marks.claim_of(offset) {
            Some(claim) if self.unsearchable.contains(&claim.id) => ReplayState::Unknown,
            Some(_) => ReplayState::Claimed,
            None if offset < self.unknown_before.get(partition) => ReplayState::Unknown,
            None => ReplayState::Pending,
        })
    }

    /// Lets a dead letter in the state `Unknown` be replayed.
    pub(super) fn release(&mut self, partition: PartitionId, offset: Offset) -> Result<(), DeadLetterError> {
        self.change(block_of(partition, offset), |marks| marks.release(offset))
    }

    /// Appends those dead letters that no other replay has claimed meanwhile, and returns their number.
    pub(super) fn replay(&mut self, mut letters: Vec<DeadLetter>) -> Result<u64, DeadLetterError> {
        let began = Instant::now();
        let id = Nonce(entropy::number());
        let claimed = if self.is_shared { self.claim(id, &mut letters)? } else { BTreeMap::new() };
        if began.elapsed() > APPEND_WITHIN {
            for block in claimed.into_keys() {
                self.change(block, |marks| marks.settle(id, &BTreeSet::new()))?;
            }
            return Err(DeadLetterError::Marks(ClassifiedError::unavailable(
                "the object store is too slow; try again",
            )));
        }

        let level = self.node.plans.format_level();
        let places: Vec<_> = letters.iter().map(|dead_letter| (dead_letter.partition, dead_letter.offset)).collect();
        let records: Vec<NewRecord> =
            letters.into_iter().map(|dead_letter| dead_letter.into_replay(clock::wall(), level)).collect();
        self.node.log.append(&records)?;
        crash::at(CrashPoint::InReplay);

        for (block, offsets) in claimed {
            self.change(block, |marks| marks.settle(id, &offsets))?;
        }
        self.node.dead_letter_file.set_replayed(&places)?;
        Ok(places.len() as u64)
    }

    /// Claims the dead letters, and retains those that it has got. Returns their offsets.
    fn claim(
        &mut self,
        id: Nonce,
        letters: &mut Vec<DeadLetter>,
    ) -> Result<BTreeMap<Block, BTreeSet<Offset>>, DeadLetterError> {
        let mut claimed: BTreeMap<Block, BTreeSet<Offset>> = BTreeMap::new();
        for dead_letter in &*letters {
            claimed.entry(block_of(dead_letter.partition, dead_letter.offset)).or_default().insert(dead_letter.offset);
        }
        let partitions = Vec::from_iter(BTreeSet::from_iter(claimed.keys().map(|(partition, _)| *partition)));
        let log_ends = self.node.log.ends(&partitions)?;
        let expires = clock::wall() + CLAIM_LIFETIME;

        let requests = claimed.iter().map(|(block, offsets)| {
            let claim = ReplayClaim { id, offsets: offsets.clone(), log_end: log_ends.get(block.0), expires };
            store_change(self.node, *block, move |marks| marks.claim(claim.clone()))
        });
        let stored = self.wait(try_join_all(requests))?;
        for ((block, offsets), marks) in claimed.iter_mut().zip(stored) {
            offsets.retain(|offset| marks.claim_of(*offset).is_some_and(|claim| claim.id == id));
            self.blocks.insert(*block, marks);
        }
        letters.retain(|dead_letter| {
            claimed[&block_of(dead_letter.partition, dead_letter.offset)].contains(&dead_letter.offset)
        });
        Ok(claimed)
    }

    /// Stores the marks that only this node had. Then deletes the blocks before `needed_from`, if that is given.
    pub(super) fn finish(mut self, needed_from: Option<&OffsetVector>) -> Result<(), DeadLetterError> {
        for (block, offsets) in std::mem::take(&mut self.local_only) {
            self.mark(block, &offsets)?;
        }
        let Some(needed_from) = needed_from.filter(|_| self.is_shared) else { return Ok(()) };

        let store = &*self.node.objects;
        let is_unused = |key: &ObjectKey| matches!(key, ObjectKey::ReplayMarks(partition, block) if *block < ReplayMarks::block_of(needed_from.get(*partition)));
        self.wait(async {
            let listed = list(store, ObjectPrefix::ReplayMarks).await?;
            let unused = Vec::from_iter(listed.into_iter().map(|listed| listed.key).filter(is_unused));
            Ok(delete_all(store, &unused).await?)
        })
    }

    /// Reads a block, and settles the claims that other replays have left in it.
    fn load(&mut self, block: Block) -> Result<(), DeadLetterError> {
        if self.blocks.contains_key(&block) {
            return Ok(());
        }
        if self.blocks.len() >= CACHED_BLOCKS_MAX {
            self.blocks.clear();
        }
        let key = ObjectKey::ReplayMarks(block.0, block.1);
        let marks: ReplayMarks =
            self.wait(async { Ok(get_stored(&*self.node.objects, &key).await?) })?.unwrap_or_default();
        let claims = marks.claims.clone();
        self.blocks.insert(block, marks);

        for claim in claims.into_iter().filter(|_| self.is_readable(block.0)).collect::<Vec<_>>() {
            // The time is read first, so that the search finds all records of an expired claim.
            let has_expired = clock::wall() > claim.expires;
            let PartitionBounds { earliest, end, .. } = self.node.log.bounds(block.0)?;
            let appended = &self.search(block.0, claim.log_end.max(earliest)..end)? & &claim.offsets;
            if appended == claim.offsets || (has_expired && earliest <= claim.log_end) {
                self.change(block, |marks| marks.settle(claim.id, &appended))?;
            } else if has_expired {
                self.mark(block, &appended)?;
                self.unsearchable.insert(claim.id);
            }
        }
        Ok(())
    }

    /// Marks what the lost cluster replayed after the copy was made. Returns [`ClusterRestore::unsearched_before`].
    fn recover(&mut self, restore: &ClusterRestore) -> Result<OffsetVector, DeadLetterError> {
        let plan = self.node.plans.latest();
        let mut unsearched = OffsetVector::default();
        let mut is_complete = true;
        for partition in self.node.partitions() {
            if plan.source(partition.source()).is_none_or(|source| source.has_segments() || source.has_ended()) {
                continue;
            }
            if !self.is_readable(partition) {
                // The next replay searches again.
                unsearched.0.insert(partition, Offset::MAX);
                is_complete = false;
                continue;
            }

            let PartitionBounds { earliest, end, .. } = self.node.log.bounds(partition)?;
            let from = restore.snapshots.get(partition).max(self.node.progress.start_offset(partition));
            let until = restore.ends.0.get(&partition).map_or(end, |at_restore| end.min(*at_restore));
            if from < earliest.min(until) {
                unsearched.0.insert(partition, earliest.min(until));
            }
            let found = Vec::from_iter(self.search(partition, from.max(earliest)..until)?);
            for offsets in found.chunk_by(|one, other| block_of(partition, *one) == block_of(partition, *other)) {
                self.mark(block_of(partition, offsets[0]), &offsets.iter().copied().collect())?;
            }
        }

        if is_complete {
            self.wait(restores::change(&*self.node.objects, |restores| {
                for searched in restores.0.iter_mut().filter(|other| other.copy == restore.copy) {
                    searched.unsearched_before.get_or_insert_with(|| unsearched.clone());
                }
            }))?;
        }
        Ok(unsearched)
    }

    fn is_readable(&self, partition: PartitionId) -> bool {
        self.node.progress.contains(partition) && !self.node.progress.is_blocked(partition)
    }

    /// The offsets of the dead letters that the records at `offsets` replay.
    fn search(&self, partition: PartitionId, offsets: Range<Offset>) -> Result<BTreeSet<Offset>, DeadLetterError> {
        let mut found = BTreeSet::new();
        if offsets.is_empty() {
            return Ok(found);
        }

        let mut reader = self.node.log.open(&[(partition, offsets.start)])?;
        let mut next = offsets.start;
        let mut progressed = Instant::now();
        while next < offsets.end {
            let before = next;
            reader.poll(POLL_WAIT, &mut |event| match event {
                LogEvent::Record(_, record) => {
                    next = record.offset + 1;
                    found.extend(original_of(partition, &record));
                }
                LogEvent::End(_, end) => next = next.max(end),
            })?;
            if next > before {
                progressed = Instant::now();
            } else if progressed.elapsed() > STALL_TIMEOUT {
                let why = format!("`{}` did not deliver offset {next}; try again", self.node.log.name(partition));
                return Err(DeadLetterError::Marks(ClassifiedError::unavailable(why)));
            }
        }
        Ok(found)
    }

    fn mark(&mut self, block: Block, offsets: &BTreeSet<Offset>) -> Result<(), DeadLetterError> {
        self.change(block, |marks| offsets.iter().for_each(|offset| marks.mark(*offset)))
    }

    fn change(&mut self, block: Block, apply: impl Fn(&mut ReplayMarks)) -> Result<(), DeadLetterError> {
        let stored = self.wait(store_change(self.node, block, apply))?;
        // A block that is not cached may have claims that `load` must settle.
        self.blocks.entry(block).and_modify(|cached| *cached = stored);
        Ok(())
    }

    fn wait<T>(&self, request: impl Future<Output = Result<T, ClassifiedError>>) -> Result<T, DeadLetterError> {
        self.node.runtime.block_on(request).map_err(DeadLetterError::Marks)
    }
}

/// Returns the marks after the change. `apply` must be idempotent.
async fn store_change(
    node: &Node,
    block: Block,
    apply: impl Fn(&mut ReplayMarks),
) -> Result<ReplayMarks, ClassifiedError> {
    let mut result = ReplayMarks::default();
    let key = ObjectKey::ReplayMarks(block.0, block.1);
    update(&*node.objects, &key, WRITE_TIMEOUT, |stored: Result<Option<ReplayMarks>, _>| {
        let before = stored?.unwrap_or_default();
        result = before.clone();
        apply(&mut result);
        Ok((result != before).then(|| result.clone()))
    })
    .await?;
    Ok(result)
}

fn block_of(partition: PartitionId, offset: Offset) -> Block {
    (partition, ReplayMarks::block_of(offset))
}

/// The offset of the dead letter of `partition` that a record replays.
fn original_of(partition: PartitionId, record: &RawRecord<'_>) -> Option<Offset> {
    let (of_original, offset) = record.headers.replay_of()?;
    (record.admit && of_original == partition).then_some(offset)
}
