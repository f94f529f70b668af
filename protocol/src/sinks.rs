//! Stored formats of sinks: how far each has sent, and its dead letters. `erasure` finds the records of a key.

mod dead_letter;
mod erasure;
mod positions;

pub use self::dead_letter::{DeadLetterContent, SinkDeadLetter, SinkDeadLetters, SinkFailure, SinkRecord};
pub use self::erasure::SinkKey;
pub use self::positions::{
    CommittedPositions, IntervalProgress, PositionTable, PositionVersion, SinkPosition, SinkPositions,
};
pub use crate::position::LogCursor;
