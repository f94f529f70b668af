//! The layout of a decision log: a sink whose records are both the served values of a service and a spine for them.
//!
//! The columns are the four of the call, the join keys, the request values, the three that a training set reads, each
//! served value with its status, their flags, and the time of the call.

use std::ops::Range;

use super::SlotIndex;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DecisionLog {
    pub service: String,
    pub push_values: PushValues,
    /// The slots of the join keys and the request values.
    pub inputs: Range<SlotIndex>,
    /// The slot with the flags of all served values.
    pub flags: SlotIndex,
}

/// Which of the two results of a push is logged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PushValues {
    Before,
    After,
}

impl DecisionLog {
    /// The first columns.
    pub const CALL_COLUMNS: [&str; 4] = ["decision_id", "row", "service", "call"];
    /// The columns that follow [`Self::inputs`].
    pub const SPINE_COLUMNS: [&str; 3] = ["as_of", "control_index", "tokens"];
    /// The prefix of the served values, which keeps them apart from those that a training set adds.
    pub const SERVED: &str = "served_";

    /// The slot with the status of the served value in `slot`.
    #[must_use]
    pub fn status_slot(slot: SlotIndex) -> SlotIndex {
        slot + 1
    }
}
