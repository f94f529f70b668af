//! An immutable copy of the replica table, for any thread. The table has the state of this node's copy (replica) of
//! each key range.
//!
//! `enabled(Mutation::..)` guards a deliberate bug that only the simulator turns on. In production it is false.

use featuregrid_protocol::ids::Epoch;
use featuregrid_protocol::key::KeyHash;
use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::range::{RangeId, RangeSet};

use crate::ports::MonotonicTime;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ReplicaState {
    Absent,
    /// Needed here; its state is being loaded, or is about to be.
    Restoring,
    /// Fed by the log readers, but possibly behind what was served before.
    CatchingUp,
    /// Answers reads, and is advertised to other nodes.
    Serving,
    /// No longer advertised; answers reads until the log readers have stopped feeding it.
    Draining,
}

/// The right to have effects outside the node, such as sending sink records. Check it immediately before each effect,
/// with a clock that counts suspended time: an outdated copy then allows nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EffectRights {
    /// When the node's lease expires.
    pub(super) until: MonotonicTime,
    /// For each range index, the epoch (the number of this ownership) in which the range may have effects, if any.
    pub(super) epochs: Vec<Option<Epoch>>,
}

impl Default for EffectRights {
    fn default() -> Self {
        Self { until: MonotonicTime::MIN, epochs: Vec::new() }
    }
}

impl EffectRights {
    #[must_use]
    pub fn is_leased(&self, now: MonotonicTime) -> bool {
        now < self.until
    }

    /// The epoch in which the range may have effects: it is owned, restored, and not being handed over.
    #[must_use]
    pub fn epoch(&self, range: RangeId, now: MonotonicTime) -> Option<Epoch> {
        if self.is_leased(now) { self.epoch_if_leased(range) } else { None }
    }

    /// Like `epoch`, but does not check the lease. Returns `None` for a range of another range count, as after a split.
    #[must_use]
    pub fn epoch_if_leased(&self, range: RangeId) -> Option<Epoch> {
        let epoch = *self.epochs.get(range.index())?;
        let is_current_layout = range.bits == RangeId::bits_of(self.epochs.len());
        if is_current_layout { epoch } else { None }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplicaView {
    /// The state of every range of the cluster, by range index.
    pub(super) states: Vec<(RangeId, ReplicaState)>,
    pub owned: RangeSet,
    /// Ranges that have not served since the start of the node or the loss of their shard.
    pub recovering: RangeSet,
    /// Whether the first replicas were restored. The log readers begin only then, at the lowest of their positions.
    pub has_started: bool,
    pub rights: EffectRights,
}

impl ReplicaView {
    /// A node that serves all ranges and owns them in `epoch`, for running sinks without the ownership protocol.
    #[must_use]
    pub fn of_all(ranges: &RangeSet, epoch: Option<Epoch>, until: MonotonicTime) -> Self {
        Self {
            states: ranges.iter().map(|range| (range, ReplicaState::Serving)).collect(),
            owned: if epoch.is_some() { ranges.clone() } else { RangeSet::default() },
            recovering: RangeSet::default(),
            has_started: true,
            rights: EffectRights { until, epochs: vec![epoch; ranges.len()] },
        }
    }

    #[must_use]
    pub fn state(&self, range: RangeId) -> ReplicaState {
        // A shard may have split its ranges earlier or later than the table, so use the lowest state among the table's
        // ranges that overlap `range`.
        let [first, last] = [range.prefix, range.last()].map(|hash| self.range_of(KeyHash(hash)).index());
        let states = self.states.get(first..=last).unwrap_or_default();
        states.iter().map(|(_, state)| *state).min().unwrap_or(ReplicaState::Absent)
    }

    /// The range that contains a key hash.
    #[must_use]
    pub fn range_of(&self, hash: KeyHash) -> RangeId {
        RangeId::of(hash, RangeId::bits_of(self.states.len()))
    }

    /// All ranges of the cluster.
    pub fn states(&self) -> impl ExactSizeIterator<Item = (RangeId, ReplicaState)> {
        self.states.iter().copied()
    }

    #[must_use]
    pub fn serves_reads(&self, range: RangeId) -> bool {
        let least =
            if enabled(Mutation::ReadWhileCatchingUp) { ReplicaState::CatchingUp } else { ReplicaState::Serving };
        self.state(range) >= least
    }

    #[must_use]
    pub fn ranges_where(&self, predicate: impl Fn(ReplicaState) -> bool) -> RangeSet {
        self.states().filter(|(_, state)| predicate(*state)).map(|(range, _)| range).collect()
    }

    /// The ranges that heartbeats advertise.
    #[must_use]
    pub fn serving(&self) -> RangeSet {
        self.ranges_where(|state| state == ReplicaState::Serving)
    }

    /// The ranges that the node has or is restoring, and will keep.
    #[must_use]
    pub fn wanted(&self) -> RangeSet {
        self.ranges_where(|state| !matches!(state, ReplicaState::Absent | ReplicaState::Draining))
    }

    /// The ranges that log readers must feed.
    #[must_use]
    pub fn fed(&self) -> RangeSet {
        self.ranges_where(|state| matches!(state, ReplicaState::CatchingUp | ReplicaState::Serving))
    }

    /// The ranges to snapshot. After a takeover, a range can be owned before it is restored.
    #[must_use]
    pub fn restored_owned(&self) -> RangeSet {
        self.owned.iter().filter(|range| self.state(*range) >= ReplicaState::CatchingUp).collect()
    }

    /// Whether startup has restored its replicas, and every `recovering` range is loaded again. The ranges may still be
    /// catching up.
    #[must_use]
    pub fn is_restored(&self) -> bool {
        self.has_started && self.recovering.iter().all(|range| self.state(range) >= ReplicaState::CatchingUp)
    }
}
