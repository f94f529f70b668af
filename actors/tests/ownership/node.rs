//! A test node with one ownership engine. Instead of applying rows, it records which offsets it processed under which
//! control index.

use std::collections::BTreeMap;
use std::sync::Arc;

use featuregrid_actors::ownership::EncodedSnapshot;
use featuregrid_actors::ownership::engine::OwnershipEngine;
use featuregrid_actors::ports::MonotonicTime;
use featuregrid_protocol::control::ControlChange;
use featuregrid_protocol::ids::{ControlIndex, Incarnation, NodeId, Offset, PartitionId};
use featuregrid_protocol::position::{OffsetVector, PartitionPosition, PartitionPositions};
use featuregrid_protocol::range::RangeId;

/// Offsets of one partition that were applied under one index.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AppliedInterval {
    pub(crate) partition: PartitionId,
    pub(crate) from: Offset,
    pub(crate) to: Offset,
    pub(crate) index: ControlIndex,
}

pub(crate) struct EngineTestNode {
    pub(crate) id: NodeId,
    pub(crate) engine: OwnershipEngine,
    /// Local microseconds per second of the world.
    pub(crate) rate: i64,
    pub(crate) next: OffsetVector,
    pub(crate) intervals: Vec<AppliedInterval>,
    pub(crate) active: BTreeMap<ControlIndex, OffsetVector>,
    pub(crate) cutting: Vec<RangeId>,
    /// The node is frozen until this simulated time.
    pub(crate) stalled_until: i64,
    /// Whether there is a process at all.
    pub(crate) alive: bool,
    /// A hold that is not confirmed yet.
    pub(crate) holding: Option<ControlIndex>,
}

impl EngineTestNode {
    pub(crate) fn new(id: NodeId, seed: u64, rate: i64, v0: OffsetVector) -> Self {
        let genesis = ControlChange::Genesis { ranges: 2, v0, definitions: String::new() };
        Self {
            id,
            engine: OwnershipEngine::new(id, seed, Some(genesis)),
            rate,
            next: OffsetVector::default(),
            intervals: Vec::new(),
            active: BTreeMap::new(),
            cutting: Vec::new(),
            stalled_until: 0,
            alive: true,
            holding: None,
        }
    }

    /// Starts a new incarnation, with or without the previous one's state.
    pub(crate) fn restart(&mut self, seed: u64, keeps_memory: bool) {
        self.engine = OwnershipEngine::new(self.id, seed, None);
        self.cutting.clear();
        self.holding = None;
        self.alive = true;
        if !keeps_memory {
            self.clear_state();
        }
    }

    pub(crate) fn clear_state(&mut self) {
        self.next = OffsetVector::default();
        self.intervals.clear();
    }

    /// The node's own clock; it starts anywhere.
    pub(crate) fn clock(&self, world: i64) -> MonotonicTime {
        MonotonicTime(i64::from(self.id.0) * 1_000_003 + world / 1000 * self.rate / 1000)
    }

    pub(crate) fn index_at(&self, partition: PartitionId, offset: Offset) -> ControlIndex {
        let newest = self.active.iter().rev().find(|(_, at)| at.get(partition) <= offset);
        newest.map(|(index, _)| *index).unwrap_or_default()
    }

    /// Processes one partition, at most up to `end`.
    pub(crate) fn fold(&mut self, partition: PartitionId, end: Offset) {
        let from = self.next.get(partition);
        let end = if self.engine.held_by().is_some() { from } else { end };
        for offset in from..end {
            let index = self.index_at(partition, offset);
            match self.intervals.last_mut() {
                Some(last) if (last.partition, last.to, last.index) == (partition, offset, index) => last.to += 1,
                _ => self.intervals.push(AppliedInterval { partition, from: offset, to: offset + 1, index }),
            }
            self.next.0.insert(partition, offset + 1);
        }
    }

    /// Adopts durable state where it is ahead.
    pub(crate) fn restore(&mut self, v: &OffsetVector, index: ControlIndex) {
        for (partition, to) in &v.0 {
            let from = self.next.get(*partition);
            if from < *to {
                self.intervals.push(AppliedInterval { partition: *partition, from, to: *to, index });
                self.next.0.insert(*partition, *to);
            }
        }
    }

    pub(crate) fn newest(&self) -> ControlIndex {
        self.active.keys().next_back().copied().unwrap_or_default()
    }

    pub(crate) fn snapshot(&self) -> EncodedSnapshot {
        let positions: PartitionPositions =
            self.next.0.iter().map(|(p, next)| (*p, PartitionPosition::start(*next))).collect();
        EncodedSnapshot {
            positions,
            index: self.newest(),
            since: None,
            replaces_deltas: false,
            erasure: ControlIndex(0),
            part: Arc::from(self.newest().0.to_le_bytes()),
        }
    }

    pub(crate) fn incarnation(&self) -> Option<Incarnation> {
        self.engine.incarnation()
    }
}
