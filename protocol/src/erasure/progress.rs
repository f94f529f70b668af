//! How far erasures have got. Each index is that of the latest erasure for which a step is done, or 0. The step is then
//! also done for all earlier ones. Format level 4.

use serde::{Deserialize, Serialize};

use crate::ids::ControlIndex;

/// The steps in the object store. The owner of the first range writes it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErasureProgress {
    /// Every range has a snapshot from after the erasure, which needs no earlier part.
    pub rebased: ControlIndex,
    /// The earlier parts are deleted.
    pub collected: ControlIndex,
    /// Snapshots, the event history and sinks need no record of the log from before the erasure.
    pub archived: ControlIndex,
    /// No other object has the erased records.
    pub rewritten: ControlIndex,
    /// What keeps `archived` or `rewritten` from advancing.
    pub problems: Vec<String>,
}

/// The steps of one node, which writes it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeErasureProgress {
    /// It says nothing about a later incarnation, which may have another data folder.
    pub boot: u64,
    /// All its replicas have reached the activation offsets.
    pub passed: ControlIndex,
    /// Its data folder has none of the erased records.
    pub cleaned: ControlIndex,
    /// Why the last attempt to clean it has failed.
    pub problem: Option<String>,
}
