//! Sources that follow an earlier source of the same name or topic (`docs/internals/protocols.md`, section M).
//!
//! A *successor* is a source that a backfill adds to replace another, its *predecessor*. Both are read until the switch.
//! If they name the same topic, they *share a log*: each offset means the same record in both, so tokens and the
//! positions of sinks carry over.

use std::collections::BTreeMap;

use super::{SourceList, SourcePlan};
use crate::ids::{ControlIndex, Offset, PartitionId, SourceId};
use crate::mutations::{Mutation, enabled};
use crate::position::OffsetVector;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SourceSuccession {
    /// The source that this one replaces. A source that is declared again after its removal has none.
    pub predecessor: Option<SourceId>,
    /// The first of the sources of events that share a log with this one, if any does.
    pub log_origin: Option<SourceId>,
    /// Set from the switch on.
    pub takeover: Option<SourceTakeover>,
}

/// Where a source has begun to serve.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceTakeover {
    pub index: ControlIndex,
    /// By partition number, the offsets before which a replayed dead letter is one of an earlier source.
    pub earlier_replays: BTreeMap<u32, Offset>,
}

impl SourcePlan {
    #[must_use]
    pub fn predecessor(&self) -> Option<SourceId> {
        self.stream().succession.as_ref()?.predecessor
    }

    /// The control entry from which this source has served in the place of an earlier one.
    #[must_use]
    pub fn took_over_at(&self) -> Option<ControlIndex> {
        Some(self.stream().succession.as_ref()?.takeover.as_ref()?.index)
    }

    /// Whether the source follows an earlier one, and has never served.
    #[must_use]
    pub fn awaits_takeover(&self) -> bool {
        self.stream().succession.as_ref().is_some_and(|succession| succession.takeover.is_none())
    }

    /// The offset before which replayed dead letters are skipped. An earlier source has refused their originals, which
    /// this source reads and judges itself (trace M7).
    #[must_use]
    pub fn skips_replays_before(&self, partition: PartitionId) -> Offset {
        let applies = !partition.is_import() && !enabled(Mutation::M7CountsReplays);
        let Some(succession) = self.stream().succession.as_ref().filter(|_| applies) else { return 0 };
        match &succession.takeover {
            Some(takeover) => takeover.earlier_replays.get(&partition.number()).copied().unwrap_or(0),
            None => Offset::MAX,
        }
    }
}

impl SourceList {
    /// The first source of the log whose offsets `source` has.
    #[must_use]
    pub fn log_origin(&self, source: SourceId) -> SourceId {
        let root = self.root_source(source);
        self.by_id(root).and_then(|plan| plan.stream().succession.as_ref()?.log_origin).unwrap_or(root)
    }

    /// The sources of events that share the log of `source`, including its own root, oldest first.
    pub fn sharing_log(&self, source: SourceId) -> impl DoubleEndedIterator<Item = SourceId> {
        let origin = self.log_origin(source);
        (origin.0..self.len() as u16)
            .map(SourceId)
            .filter(move |id| !self.is_derived(*id) && self.log_origin(*id) == origin)
    }

    /// Whether `source` replaces `earlier`, and has its offsets.
    #[must_use]
    pub fn continues(&self, source: SourceId, earlier: SourceId) -> bool {
        self.by_id(source).and_then(SourcePlan::predecessor) == Some(earlier)
            && self.log_origin(source) == self.log_origin(earlier)
    }

    /// Whether a running backfill is replacing the source.
    #[must_use]
    pub fn is_being_replaced(&self, source: SourceId) -> bool {
        self.followed().any(|(_, other)| other.predecessor() == Some(source) && other.awaits_takeover())
    }

    /// Whether the definitions of this plan have a successor in the place of `source`.
    #[must_use]
    pub fn has_replaced(&self, source: SourceId) -> bool {
        self.iter().any(|other| other.predecessor() == Some(source) && !other.past.is_pending)
    }

    /// Raises the offsets of `source` to those of its predecessors and successors, so that a token holds across a
    /// replacement. That includes a token from a node that has switched before this one.
    pub fn follow_replacements(&self, source: SourceId, offsets: &mut OffsetVector) {
        let Some(own) = self.by_id(source) else { return };
        let is_version = |other: SourceId| {
            other != source
                && self.log_origin(other) == self.log_origin(source)
                && [own.name.as_str(), own.root_name()].contains(&self[other].name.as_str())
        };
        let of_versions =
            offsets.0.iter().filter(|(partition, _)| !partition.is_import() && is_version(partition.source()));
        for (partition, next) in Vec::from_iter(of_versions.map(|(partition, next)| (*partition, *next))) {
            offsets.raise(&OffsetVector([(partition.in_source(source), next)].into()));
        }
    }
}
