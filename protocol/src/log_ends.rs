//! Stored samples of the log's end offsets, from which a node computes the staleness of restored state.

use serde::{Deserialize, Serialize};

use crate::position::OffsetVector;
use crate::time::Timestamp;

/// End offsets of all partitions, with the wall-clock time of the sampling node; oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogEnds {
    pub samples: Vec<(Timestamp, OffsetVector)>,
}
