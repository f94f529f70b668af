//! Stored formats of sinks: how far each has sent, and its dead letters.

mod dead_letter;
mod positions;

pub use self::dead_letter::{DeadLetterContent, SinkDeadLetter, SinkDeadLetters, SinkFailure, SinkRecord};
pub use self::positions::{IntervalProgress, PositionTable, PositionVersion, SinkPosition, SinkPositions};
pub use crate::position::LogCursor;
