//! The reasons for halting a partition, with advice for the operator. A halt never ends automatically.

use featuregrid_protocol::ids::{Offset, PartitionId};
use featuregrid_protocol::range::RangeId;
use thiserror::Error;

/// Why a partition can no longer be consumed safely. State stays readable, but no more rows are applied.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum HaltReason {
    /// The node's own log reader disagrees with the local topic id or maximum event time.
    #[error("{partition}: the log and the state differ before offset {next}; {}", self.advice())]
    PrefixDiffers { partition: PartitionId, next: Offset },
    /// Two local ranges are at the same offset with different positions.
    #[error("{partition}: ranges {one} and {other} are at offset {next} with different maximum event times; {}", self.advice())]
    PositionsDiffer { partition: PartitionId, next: Offset, one: RangeId, other: RangeId },
    /// The record that local ranges applied at `offset` differs from the one in the log, or in other local ranges.
    #[error("{partition} was truncated and refilled: offset {offset} holds another record than was read; {}", self.advice())]
    LogReplaced { partition: PartitionId, offset: Offset },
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
            Self::PrefixDiffers { .. } => "restart the node, and report this as a bug",
            Self::PositionsDiffer { .. } => "restore the ranges of this node from their snapshots",
            Self::LogReplaced { .. } | Self::RetentionPassed { .. } => {
                "continue with `featuregrid sources resume`; see docs/operate/sources.md"
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn halt_message_includes_cause_and_advice() {
        let halt = HaltReason::RetentionPassed { partition: PartitionId(3), next: 7, earliest: 9 };
        assert_eq!(
            halt.to_string(),
            "p3: offset 7 is needed, but the log begins at 9; continue with `featuregrid sources resume`; see docs/operate/sources.md"
        );
    }
}
