//! The stored progress of the background work that removes erased data (format level 4).
//!
//! An erasure is identified by its control index, its number among all changes to the cluster. Each step is recorded as
//! the index of the latest erasure for which it is done, or 0. The step is then also done for all earlier erasures.

use serde::{Deserialize, Serialize};

use crate::ids::ControlIndex;

/// The progress of the steps in the object store. The node that owns the first key range writes this record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErasureProgress {
    /// Every key range has a full snapshot from after the erasure, which needs no earlier snapshot file (part).
    pub rebased: ControlIndex,
    /// The snapshot parts from before the erasure have been deleted.
    pub collected: ControlIndex,
    /// Snapshots, the event history and sinks need no record of the log from before the erasure.
    pub archived: ControlIndex,
    /// All other stored objects have been rewritten without the erased records.
    pub rewritten: ControlIndex,
    /// What keeps `archived` or `rewritten` from advancing. One line may be a [`RewriteCheckpoint`].
    pub problems: Vec<String>,
}

/// How far an unfinished pass over the objects has got.
///
/// The checkpoint is stored as a line of [`ErasureProgress::problems`], because the record cannot gain a field at
/// format level 4. The wording of the line is therefore a stored format. Release 0.3.0 only displays the line, and
/// starts the pass again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RewriteCheckpoint {
    pub erasure: ControlIndex,
    /// The path of the last object that is done. A pass visits objects in the order of their paths.
    pub path: String,
}

impl RewriteCheckpoint {
    const BEFORE_INDEX: &str = "the rewrite for erasure ";
    const BEFORE_PATH: &str = " has reached ";

    fn parse(line: &str) -> Option<Self> {
        let (erasure, path) = line.strip_prefix(Self::BEFORE_INDEX)?.split_once(Self::BEFORE_PATH)?;
        Some(Self { erasure: ControlIndex(erasure.parse().ok()?), path: path.to_owned() })
    }

    #[must_use]
    pub fn to_line(&self) -> String {
        format!("{}{}{}{}", Self::BEFORE_INDEX, self.erasure.0, Self::BEFORE_PATH, self.path)
    }
}

impl ErasureProgress {
    /// The checkpoint of the unfinished rewrite pass, if there is one.
    #[must_use]
    pub fn checkpoint(&self) -> Option<RewriteCheckpoint> {
        let stored = self.problems.iter().find_map(|line| RewriteCheckpoint::parse(line));
        stored.filter(|checkpoint| checkpoint.erasure > self.rewritten)
    }
}

/// The progress of the steps on one node. Each node writes its own record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeErasureProgress {
    /// The run of the node's process that wrote the record. The record does not apply to a later run, which may use
    /// another data folder.
    pub boot: u64,
    /// All replicas on the node have reached the erasure's activation offsets.
    pub passed: ControlIndex,
    /// The node's data folder contains none of the erased records.
    pub cleaned: ControlIndex,
    /// Why the last attempt to clean the data folder failed.
    pub problem: Option<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checkpoint_has_a_fixed_wording_and_ends_with_its_pass() {
        let checkpoint = RewriteCheckpoint { erasure: ControlIndex(7), path: "table/00002/5".to_owned() };
        assert_eq!(checkpoint.to_line(), "the rewrite for erasure 7 has reached table/00002/5");
        let problems = vec!["waiting".to_owned(), checkpoint.to_line()];
        let progress = ErasureProgress { problems, ..ErasureProgress::default() };
        assert_eq!(progress.checkpoint(), Some(checkpoint));
        assert_eq!(ErasureProgress { rewritten: ControlIndex(7), ..progress }.checkpoint(), None);
    }
}
