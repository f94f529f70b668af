//! The reasons for halting a partition, with advice for the operator. A halt never ends automatically.

use featuregrid_protocol::ids::{LeaderEpoch, Offset, PartitionId, TopicId};
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::time::Timestamp;
use thiserror::Error;

/// Why a partition can no longer be consumed safely. State stays readable, but no more rows are applied.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum HaltReason {
    /// The topic was deleted and created again under its name.
    #[error("{partition}: the topic was re-created: its id was {} and is now {}; {}", hex(expected), hex(found), self.advice())]
    TopicRecreated {
        partition: PartitionId,
        /// The id the state was built from.
        expected: TopicId,
        /// The id two readers see.
        found: TopicId,
    },
    /// Two log readers disagree with the local maximum event time.
    #[error("{partition}: the maximum event time before offset {next} is {expected} in this state, but {found} for two readers; {}", self.advice())]
    PrefixDiffers {
        partition: PartitionId,
        next: Offset,
        /// The local maximum event time.
        expected: Timestamp,
        /// The log readers' maximum event time.
        found: Timestamp,
    },
    /// Two local ranges are at the same offset with different positions.
    #[error("{partition}: ranges {one} and {other} are at offset {next} with different maximum event times; {}", self.advice())]
    PositionsDiffer { partition: PartitionId, next: Offset, one: RangeId, other: RangeId },
    /// A new leader's log ends before the applied offset.
    #[error("{partition}: the log of leader {leader} ends at {end}, but offsets up to {next} were applied; {}", self.advice())]
    Truncated {
        partition: PartitionId,
        leader: LeaderEpoch,
        /// Where the common log ends.
        end: Offset,
        next: Offset,
    },
    /// Retention has deleted the next record.
    #[error("{partition}: offset {next} is needed, but the log begins at {earliest}; {}", self.advice())]
    RetentionPassed {
        partition: PartitionId,
        next: Offset,
        /// First offset the log still has.
        earliest: Offset,
    },
}

impl HaltReason {
    /// The recommended operator action.
    #[must_use]
    pub fn advice(&self) -> &'static str {
        match self {
            Self::TopicRecreated { .. } => "restore the old topic, or start a new cluster with the new one",
            Self::PrefixDiffers { .. } => {
                "compare the replicas of the partition, then restore the ranges from a snapshot before this offset"
            }
            Self::PositionsDiffer { .. } => "restore the ranges of this node from their snapshots",
            Self::Truncated { .. } => {
                "an unclean leader election lost records: restore snapshots from before the end of the log, or restore the log"
            }
            Self::RetentionPassed { .. } => {
                "restore the range from a newer snapshot, or start a new cluster from the beginning of the log"
            }
        }
    }
}

fn hex(topic: &TopicId) -> String {
    topic.0.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn halt_message_includes_cause_and_advice() {
        let halt = HaltReason::RetentionPassed { partition: PartitionId(3), next: 7, earliest: 9 };
        assert_eq!(
            halt.to_string(),
            "p3: offset 7 is needed, but the log begins at 9; restore the range from a newer snapshot, or start a new cluster from the beginning of the log"
        );
    }
}
