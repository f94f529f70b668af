//! Decides where a stopped source continues in its topic, and whether it loses events (`docs/internals/protocols.md`,
//! section M, rules R4 and R5).
//!
//! The snapshots and the event history each have a position in every partition, with a checksum of the last record.
//! The caller searches the topic for these records. If it finds them all at one distance from their offsets, the topic
//! is a mirror, and every reader continues in it. In any other topic, the source gets new offsets above all old ones.
//!
//! "Kafka's offsets" are those of the topic. All other offsets are the cluster's own.

use std::collections::BTreeMap;

use featuregrid_protocol::ids::Offset;
use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::position::{LogCursor, PartitionPosition, RecordFingerprint};
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::source_change::{Continuation, PartitionBinding, PartitionResumption};
use featuregrid_protocol::time::Timestamp;
use thiserror::Error;

/// The distance from the furthest known position to the first record of an unrelated topic. After a crash of all
/// nodes, sinks and the tokens of clients may be ahead of everything that is stored (trace M2).
const UNUSED_OFFSETS: Offset = 1 << 20;

/// How far the cluster has read a partition.
#[derive(Clone, Debug)]
pub struct ReadPartition {
    /// The position of each range's snapshot. Not empty.
    pub snapshots: BTreeMap<RangeId, PartitionPosition>,
    /// The end of the event history, if the source has one.
    pub history: Option<PartitionPosition>,
    /// The ends of the logs of its derived sources. Their loaders can read the history, so they need no match.
    pub derived: Vec<LogCursor>,
    /// The offset at which the source has stopped. No replica is beyond it.
    pub limit: Offset,
    pub binding: PartitionBinding,
}

/// What the search has found in a partition of the topic. All offsets are Kafka's, except for the keys of `copies`.
#[derive(Clone, Debug, Default)]
pub struct FoundPartition {
    pub earliest: Offset,
    pub end: Offset,
    /// Whether this is the log that was read, and it still has the last record or has deleted it by retention.
    pub is_same_log: bool,
    /// For the offset of each last record, where the topic has copies of it.
    pub copies: BTreeMap<Offset, Vec<Offset>>,
    /// The first event that is newer than all that were read, and so cannot have been counted.
    pub first_newer: Option<Offset>,
}

/// What the operator has said about a topic that is no faithful mirror.
#[derive(Clone, Copy, Debug, Default)]
pub struct ResumeChoice {
    /// Kafka's offset at which to continue.
    pub at: Option<Offset>,
    /// Whether the topic has exactly the events that were not read yet.
    pub is_complete: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResumeBasis {
    /// The log has all records that are needed.
    SameLog,
    /// The topic is a copy with all records that are needed.
    Mirror,
    /// The topic begins where the old one has ended.
    Successor,
    /// Retention has deleted records that a range needs.
    Expired,
    /// The topic has the last record that was read, but not those that a range or the history still needs.
    PartialMirror,
    /// The topic lacks the last record that was read.
    Unmatched,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionDecision {
    pub basis: ResumeBasis,
    pub resumption: PartitionResumption,
    /// Kafka's offset of the first record that no range has read.
    pub kafka_offset: Offset,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum ResumeRefusal {
    #[error("--at specifies offset {at}, but the partition has offsets from {earliest} to {end}")]
    OutOfBounds { at: Offset, earliest: Offset, end: Offset },
    #[error("offset {copy} holds a record that was already counted; leave out --at, or name a later offset")]
    BeforeCopy { copy: Offset },
    #[error(
        "the topic has records that were read, but not the last one, so it is a mirror that is behind; wait for the mirror, or use --allow-gap instead of --complete"
    )]
    MirrorBehind,
    #[error(
        "the topic begins with records that are no newer than the counted events, so it may be a mirror that is behind; wait for the mirror, or, if none of them was counted, add --at earliest"
    )]
    OlderEvents,
    #[error(
        "snapshots or the event history end before offset {needed} of the old topic, so records are lost; use --allow-gap instead of --complete"
    )]
    ReaderBehind { needed: Offset },
}

impl ResumeBasis {
    /// Whether events may be lost.
    #[must_use]
    pub fn has_gap(self) -> bool {
        match self {
            Self::SameLog | Self::Mirror | Self::Successor => false,
            Self::Expired | Self::PartialMirror | Self::Unmatched => true,
        }
    }

    /// The name in the output of commands.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::SameLog => "same_log",
            Self::Mirror => "mirror",
            Self::Successor => "successor",
            Self::Expired => "expired",
            Self::PartialMirror => "partial_mirror",
            Self::Unmatched => "unmatched",
        }
    }
}

impl ReadPartition {
    /// The positions from which a reader must continue in the topic.
    fn positions(&self) -> impl Iterator<Item = &PartitionPosition> {
        self.snapshots.values().chain(&self.history)
    }

    /// The records to search for, by offset.
    #[must_use]
    pub fn last_records(&self) -> BTreeMap<Offset, RecordFingerprint> {
        self.positions().filter_map(|position| position.last).map(|last| (last.offset, last)).collect()
    }

    /// The lowest maximum event time of a position that has a last record.
    #[must_use]
    pub fn oldest_time(&self) -> Timestamp {
        let with_record = self.positions().filter(|position| position.last.is_some());
        with_record.map(|position| position.max).min().unwrap_or(self.furthest().max)
    }

    /// The furthest stored position, with the counters of the furthest snapshot.
    #[must_use]
    pub fn furthest(&self) -> PartitionPosition {
        let of_snapshots = self.snapshots.values().max_by_key(|position| position.next);
        let mut furthest = of_snapshots.cloned().unwrap_or_else(|| PartitionPosition::start(0));
        let derived = self.derived.iter().map(|end| PartitionPosition::from(*end));
        for other in self.history.iter().cloned().chain(derived) {
            if other.next > furthest.next {
                furthest = PartitionPosition { counters: furthest.counters, ..other };
            }
        }
        furthest
    }

    #[must_use]
    pub fn has_read_nothing(&self) -> bool {
        let furthest = self.furthest();
        furthest.last.is_none() && furthest.counters.records == 0 && furthest.max == Timestamp::MIN
    }

    /// Whether the partition has moved to the very beginning of a new topic, and has read nothing there.
    #[must_use]
    pub fn is_quiet_since_move(&self) -> bool {
        let has_moved = self.binding.from < self.binding.first;
        has_moved && self.binding.kafka_offset(self.limit.max(self.furthest().next)) == 0
    }

    /// Every range skips to `next`.
    fn skip_to(&self, next: Offset) -> Continuation {
        let mut counts: BTreeMap<Offset, usize> = BTreeMap::new();
        for position in self.snapshots.values() {
            *counts.entry(position.next).or_default() += 1;
        }
        let usual = counts.into_iter().max_by_key(|(_, count)| *count).map_or(0, |(next, _)| next);
        let offsets = self.snapshots.iter().map(|(range, position)| (*range, position.next));
        Continuation::Skip {
            position: PartitionPosition { next, last: None, ..self.furthest() },
            usual,
            exceptions: offsets.filter(|(_, next)| *next != usual).collect(),
        }
    }
}

impl FoundPartition {
    /// Whether the partition begins with records that are not known to be new.
    fn has_older_events(&self) -> bool {
        self.first_newer.unwrap_or(self.end) > self.earliest
    }

    /// By how much the cluster's offsets exceed Kafka's, if the topic has exactly one copy of the record before
    /// `position`.
    fn shift_at(&self, position: &PartitionPosition) -> Option<i64> {
        let [copy] = self.copies.get(&position.last?.offset)?[..] else { return None };
        Some(position.next as i64 - (copy as i64 + 1))
    }

    /// Whether a reader at `position` continues with the right record under `shift`.
    fn continues(&self, position: &PartitionPosition, shift: i64) -> bool {
        match position.last {
            Some(_) => self.shift_at(position) == Some(shift),
            // The reader has read nothing, so it must get exactly the beginning of the copy.
            None => position.next as i64 - shift == self.earliest as i64,
        }
    }
}

/// Decides for all partitions of a source. The error has the number of the partition.
pub fn decide_source(
    partitions: &BTreeMap<u32, (ReadPartition, FoundPartition, ResumeChoice)>,
) -> Result<BTreeMap<u32, PartitionDecision>, (u32, ResumeRefusal)> {
    // A partition without records gives no evidence, so it is as complete as the others show the topic to be.
    let is_mirror = partitions.values().any(|(read, found, _)| mirror_shift(read, found).is_some());
    let decisions = partitions.iter().map(|(number, (read, found, choice))| {
        let is_complete = choice.is_complete || (is_mirror && read.has_read_nothing() && choice.at.is_none());
        let decision = decide(read, found, ResumeChoice { is_complete, ..*choice }).and_then(|decision| {
            // A mirror that lacks the last record looks like a successor, except for the times of its events.
            let may_repeat = !read.has_read_nothing() && choice.at.is_none() && found.has_older_events();
            if decision.basis == ResumeBasis::Successor && may_repeat {
                return Err(ResumeRefusal::OlderEvents);
            }
            Ok(decision)
        });
        decision.map(|decision| (*number, decision)).map_err(|refusal| (*number, refusal))
    });
    decisions.collect()
}

fn decide(
    read: &ReadPartition,
    found: &FoundPartition,
    choice: ResumeChoice,
) -> Result<PartitionDecision, ResumeRefusal> {
    if found.is_same_log {
        return Ok(in_same_log(read, found));
    }
    match mirror_shift(read, found) {
        Some(shift) => Ok(in_mirror(read, found, shift)),
        None => in_other_log(read, found, choice),
    }
}

/// The shift of a topic that has all records that any replica has read.
fn mirror_shift(read: &ReadPartition, found: &FoundPartition) -> Option<i64> {
    found.shift_at(&read.furthest()).filter(|shift| found.end as i64 + shift >= read.limit as i64)
}

fn in_same_log(read: &ReadPartition, found: &FoundPartition) -> PartitionDecision {
    let binding = read.binding;
    let earliest = binding.earliest(found.earliest);
    let next = read.furthest().next.max(earliest);
    let (basis, continuation) = match read.snapshots.values().all(|position| position.next >= earliest) {
        true => (ResumeBasis::SameLog, Continuation::From(earliest..=Offset::MAX)),
        false => (ResumeBasis::Expired, read.skip_to(next)),
    };
    let resumption = PartitionResumption { binding, continuation };
    PartitionDecision { basis, resumption, kafka_offset: binding.kafka_offset(next) }
}

fn in_mirror(read: &ReadPartition, found: &FoundPartition, shift: i64) -> PartitionDecision {
    let furthest = read.furthest().next;
    let lowest = read.positions().map(|position| position.next).min().unwrap_or(furthest);
    let (basis, from, continuation) = match read.positions().all(|position| found.continues(position, shift)) {
        true => (ResumeBasis::Mirror, lowest, Continuation::From(lowest..=furthest)),
        false => (ResumeBasis::PartialMirror, furthest, read.skip_to(furthest)),
    };
    let binding = PartitionBinding { from, first: from, shift, foreign_before: furthest.max(read.limit) };
    let resumption = PartitionResumption { binding, continuation };
    PartitionDecision { basis, resumption, kafka_offset: binding.kafka_offset(furthest) }
}

fn in_other_log(
    read: &ReadPartition,
    found: &FoundPartition,
    choice: ResumeChoice,
) -> Result<PartitionDecision, ResumeRefusal> {
    let FoundPartition { earliest, end, .. } = *found;
    let furthest = read.furthest().next.max(read.limit);
    let last_copy = found.copies.values().flatten().copied().max();
    if choice.is_complete {
        if last_copy.is_some() && choice.at.is_none() {
            return Err(ResumeRefusal::MirrorBehind);
        }
        if read.positions().any(|position| position.next < furthest) {
            return Err(ResumeRefusal::ReaderBehind { needed: read.binding.kafka_offset(furthest) });
        }
    }

    // An older event may be the copy of a counted one, and so is left out unless the operator knows better.
    let after_copies = last_copy.map_or(earliest, |copy| copy + 1);
    let default = if choice.is_complete { earliest } else { found.first_newer.unwrap_or(end).max(after_copies) };
    let at = choice.at.unwrap_or(default);
    if !(earliest..=end).contains(&at) {
        return Err(ResumeRefusal::OutOfBounds { at, earliest, end });
    }
    if let Some(copy) = last_copy.filter(|copy| *copy >= at) {
        return Err(ResumeRefusal::BeforeCopy { copy });
    }

    let first = furthest + if enabled(Mutation::M2ReusesOffsets) { 0 } else { UNUSED_OFFSETS };
    let (basis, from, continuation) = match choice.is_complete {
        true => (ResumeBasis::Successor, furthest, Continuation::From(furthest..=furthest)),
        false => (ResumeBasis::Unmatched, first, read.skip_to(first)),
    };
    let binding = PartitionBinding { from, first, shift: first as i64 - at as i64, foreign_before: first };
    Ok(PartitionDecision { basis, resumption: PartitionResumption { binding, continuation }, kafka_offset: at })
}

#[cfg(test)]
mod tests;
