//! The status that a node reports for a sink. The counts start at zero with each process.

use featuregrid_protocol::diagnostics::quotation::InputQuotation;
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::time::Span;
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SinkCounts {
    /// The records triggered, except waiting ones that were dropped and will be triggered again from the stored
    /// position.
    pub triggered: u64,
    pub sent: u64,
    /// The records that failed a condition of the sink, were erased, or were ignored by the destination.
    pub filtered: u64,
    /// The records that failed permanently and became dead letters.
    pub dead: u64,
    /// The records that could no longer be computed, or for which the buffer had no room.
    pub skipped: u64,
    /// The records that are still buffered.
    pub waiting: u64,
}

impl SinkCounts {
    /// Whether every triggered record is accounted for (law 6 in docs/internals/architecture.md).
    #[must_use]
    pub fn is_balanced(&self) -> bool {
        self.triggered == self.sent + self.filtered + self.dead + self.skipped + self.waiting
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SinkStatus {
    pub name: String,
    /// The ranges for which this node sends.
    pub ranges: u32,
    /// The ranges that are sending a record for every entity, after `sinks resend`.
    pub resending_ranges: u32,
    pub counts: SinkCounts,
    pub retries: u64,
    pub buffer_bytes: u64,
    /// For how long the log has held events that are not delivered.
    pub lag: Span,
    /// The lowest delivered position among the node's ranges.
    pub offsets: OffsetVector,
    /// Whether ingest is waiting for the sink.
    pub holds_ingest: bool,
    /// Why the sink makes no progress.
    pub obstacle: Option<InputQuotation>,
    /// The latest obstacle or reason for a dead letter.
    pub last_error: Option<InputQuotation>,
}
