//! The invariants of every run, one per file. They observe facts as they occur and have no access to node internals.
//!
//! | guarantee | checked by |
//! |---|---|
//! | every value is the fold of the log up to its token | `reads_equal_oracle`, `state_is_function_of_logs` |
//! | no update is lost or counted twice | `no_rows_lost` |
//! | an epoch has one writer, and a zombie no effect | `single_owner_per_epoch`, `epochs_rise_by_one`, `no_effect_without_lease` |
//! | snapshots are complete and are not lost | `snapshot_restorable`, `referenced_parts_stay`, `durable_v_monotone` |
//! | recovery may be interrupted any number of times | `recovery_repeats` |
//! | every record is counted once: applied, late, dead-lettered, tombstone or unmatched | `state_is_function_of_logs` |
//! | the reads of a node never go back | `reads_monotonic` |
//! | the replica table agrees with shard, log readers and ownership after every step | `replica_table_agrees` |
//! | queues and holds are bounded | `bounded_queues`, `hold_bounded` |
//! | definitions change everywhere at the same record | `decisions_agree` |
//! | the cluster recovers after the last fault | `liveness` |

mod bounded_queues;
mod decisions_agree;
mod durable_v_monotone;
mod epochs_rise_by_one;
mod hold_bounded;
mod liveness;
mod no_effect_without_lease;
mod no_rows_lost;
mod reads_equal_oracle;
mod reads_monotonic;
mod replica_table_agrees;
mod recovery_repeats;
mod referenced_parts_stay;
mod single_owner_per_epoch;
mod sinks_deliver;
mod snapshot_restorable;
mod state_is_function_of_logs;

pub(crate) use durable_v_monotone::DurableVMonotone;
pub(crate) use epochs_rise_by_one::EpochsRiseByOne;
use featuregrid_actors::shard::ViewReading;
use featuregrid_oracle::{ReferenceAnswer, ReferenceAsOf};
use featuregrid_protocol::control::ControlDecision;
use featuregrid_protocol::ids::{ControlIndex, Epoch, Incarnation, Nonce, PartitionId};
use featuregrid_protocol::manifest::Manifest;
use featuregrid_protocol::position::{OffsetVector, PartitionCounters, PartitionPositions};
use featuregrid_protocol::range::RangeId;
pub(crate) use no_effect_without_lease::NoEffectWithoutLease;
pub use replica_table_agrees::ReplicaFacts;

use crate::environment::event_queue::SimMicros;

/// An event of the simulation, as seen by a global observer.
#[derive(Clone, Copy, Debug)]
pub enum ObservedFact<'a> {
    /// The records of a sink were compared with what is expected.
    Sink { name: &'a str, fault: Option<&'a str> },
    /// A manifest was written to the store.
    Manifest { before: Option<&'a Manifest>, after: &'a Manifest },
    /// A decision was written to the store.
    Decided { index: ControlIndex, decision: &'a ControlDecision },
    /// A node applied a decision.
    DecisionApplied { node: Incarnation, index: ControlIndex, decision: &'a ControlDecision },
    /// A node had an externally visible effect.
    Output {
        node: Incarnation,
        range: RangeId,
        /// The epoch in which the node assumes that it owns the range.
        epoch: Epoch,
        /// Which of the node's processes it was.
        process: u64,
        /// The manifest in the store at that moment.
        current: Option<&'a Manifest>,
    },
    /// A read was answered.
    Read {
        node: Incarnation,
        view: &'a str,
        /// Canonical key bytes.
        key: &'a [u8],
        as_of: ReferenceAsOf,
        /// The token that the request required.
        at_least: &'a OffsetVector,
        /// The token of the answer.
        v: &'a OffsetVector,
        got: &'a ViewReading,
        want: &'a ReferenceAnswer,
        /// Names of the features.
        features: &'a [&'a str],
    },
    /// A node answered a client's read of a range at these offsets.
    Served { node: Incarnation, range: RangeId, v: &'a OffsetVector },
    /// An entry has come into force. It has `limits` while the source is stopped.
    Activated { limits: Option<&'a OffsetVector> },
    /// A node has made a step.
    Replicas { node: Incarnation, replicas: &'a [ReplicaFacts] },
    /// The state of a replica was inspected.
    State {
        node: Incarnation,
        range: RangeId,
        index: ControlIndex,
        positions: &'a PartitionPositions,
        /// Hash of its canonical bytes.
        hash: u64,
        /// Expected counters at these positions.
        accounting: &'a std::collections::BTreeMap<PartitionId, PartitionCounters>,
        /// Applied rows of the range per view: (name, actual, expected).
        rows: &'a [(String, u64, u64)],
    },
    /// A manifest was restored into an empty shard.
    Restored {
        manifest: &'a Manifest,
        /// Control index and positions of the restored state, or the error.
        state: Result<(ControlIndex, &'a PartitionPositions), &'a str>,
    },
    /// The durable offsets of a range changed, through a manifest or the record in its owner's lease.
    Durable { range: RangeId, before: &'a OffsetVector, after: &'a OffsetVector },
    /// A part was deleted.
    Removed {
        part: &'a str,
        /// The current manifest, and those in flight that may still be written.
        manifests: &'a [&'a Manifest],
    },
    /// A node restored a range from its snapshot.
    Recovered {
        node: Incarnation,
        range: RangeId,
        /// The version of the manifest.
        version: Nonce,
        index: ControlIndex,
        v: &'a OffsetVector,
        /// Digest of its pages.
        state: [u8; 32],
    },
    /// How long a node was held by an entry of the control log.
    Held {
        node: Incarnation,
        index: ControlIndex,
        for_us: SimMicros,
        /// Extra time allowed because the store was unavailable or the node was paused.
        excused_us: SimMicros,
    },
    /// The size of a queue.
    Queue { node: Incarnation, name: &'static str, length: usize, bound: usize },
    /// A node halted a partition although the log is intact.
    Halted { node: Incarnation, reason: &'a str },
    /// The run is over: every fault has long ended.
    End {
        /// Unmet liveness conditions.
        missing: &'a [String],
    },
}

pub trait SimInvariant {
    /// The invariant's name in reports.
    fn name(&self) -> &'static str;
    /// Checks a fact.
    ///
    /// # Errors
    /// A description of the violation.
    fn observe(&mut self, at: SimMicros, fact: &ObservedFact<'_>) -> Result<(), String>;
}

/// Creates all invariants.
#[must_use]
pub fn all() -> Vec<Box<dyn SimInvariant>> {
    vec![
        Box::new(reads_equal_oracle::ReadsEqualOracle),
        Box::<state_is_function_of_logs::StateIsFunctionOfLogs>::default(),
        Box::new(no_rows_lost::NoRowsLost),
        Box::<single_owner_per_epoch::SingleOwnerPerEpoch>::default(),
        Box::new(epochs_rise_by_one::EpochsRiseByOne),
        Box::new(durable_v_monotone::DurableVMonotone),
        Box::new(no_effect_without_lease::NoEffectWithoutLease),
        Box::<decisions_agree::DecisionsAgree>::default(),
        Box::new(hold_bounded::HoldBounded),
        Box::new(snapshot_restorable::SnapshotRestorable),
        Box::new(referenced_parts_stay::ReferencedPartsStay),
        Box::<recovery_repeats::RecoveryRepeats>::default(),
        Box::<reads_monotonic::ReadsMonotonic>::default(),
        Box::new(replica_table_agrees::ReplicaTableAgrees),
        Box::new(sinks_deliver::SinksDeliver),
        Box::new(bounded_queues::BoundedQueues),
        Box::new(liveness::LivenessInvariant),
    ]
}
