//! The record of a sink, and what is stored if it cannot be delivered.
//!
//! A sink exports feature values. An event triggers a record, or the end of an interval does if the sink has `every`.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::ids::{ControlIndex, Epoch, Offset, PartitionId};
use crate::position::OffsetVector;
use crate::row::Position;
use crate::time::Timestamp;
use crate::value::Value;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct SinkRecord {
    /// The record's id, without the name of the sink.
    pub id: String,
    /// The log record that triggered this record.
    pub event: Option<Position>,
    /// Whether a late event caused this record to replace the one already sent for an interval. If so, `event`
    /// identifies the revision.
    pub is_correction: bool,
    /// Canonical key bytes.
    pub key: Vec<u8>,
    /// One for each slot of the sink: its columns, followed by the values that only conditions and requests use.
    pub values: Vec<Value>,
    /// The evaluation time. Together with offsets and index it determines the features.
    pub at: Timestamp,
    /// The log offsets of the state from which the features were read.
    pub offsets: OffsetVector,
    /// The version of the definitions (the control index) under which the record was evaluated.
    pub index: ControlIndex,
    /// Counts the owners of the key's range, so a later owner has a higher epoch.
    pub epoch: Epoch,
    /// Orders the evaluations of a range within an epoch.
    pub sequence: u64,
    /// The W3C trace context.
    pub traceparent: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SinkFailure {
    /// The values could no longer be computed.
    Skipped,
    /// The model did not return a prediction.
    Model,
    /// The destination or its schema does not accept the record.
    Refused,
    TooLarge,
    /// The event was decoded before the sink needed one of its fields.
    Redefined,
}

impl SinkFailure {
    /// In the order of the variants.
    pub const NAMES: [&str; 5] = ["skipped", "model", "refused", "too_large", "redefined"];

    #[must_use]
    pub fn name(self) -> &'static str {
        Self::NAMES[self as usize]
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SinkDeadLetter {
    pub reason: SinkFailure,
    pub explanation: String,
    pub content: DeadLetterContent,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum DeadLetterContent {
    /// A record that can be replayed. The values follow the slots that the sink had at the record's control index.
    Record(Box<SinkRecord>),
    /// Some or all events at these offsets have no record.
    Events(PartitionId, Range<Offset>),
    /// Some or all entities have no record for the intervals in this time.
    Intervals(Range<Timestamp>),
}

/// The dead letters that are stored together in one object.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct SinkDeadLetters(pub Vec<SinkDeadLetter>);
