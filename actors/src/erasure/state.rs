//! Determines which step of an erasure is due, and which steps are pending (`docs/internals/protocols.md`, section X,
//! rules R3, R5 and R6).
//!
//! An erasure removes all data of some keys, and is identified by its control index, an increasing number. For each
//! milestone, the store records the latest erasure to reach it:
//!
//! - `rebased`: every range has a new base snapshot.
//! - `collected`: the older snapshots are deleted.
//! - `archived`: snapshots, history and sinks are past the erasure.
//! - `rewritten`: the stored objects are rewritten.
//! - `passed`, for each node: the node has read its logs up to the erasure.
//! - `cleaned`, for each node: the node has cleaned its data folder.
//!
//! An erasure is complete when these three steps, which users see by name, are done:
//!
//! ```text
//! step        waits for                              reaches
//! snapshots   rebased                                collected
//! objects     archived, passed by all live nodes     rewritten
//! nodes       archived, rebased, passed by the node  cleaned
//! ```

use featuregrid_protocol::erasure::{ErasureProgress, NodeErasureProgress};
use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::manifest::SnapshotPart;

use crate::ports::ObjectKey;

/// The progress of all erasures, as recorded in the object store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ErasureState {
    pub store: ErasureProgress,
    /// The live nodes. While this list is empty, no step that depends on nodes is due or done.
    pub live: Vec<ErasureMember>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ErasureMember {
    pub name: String,
    pub progress: NodeErasureProgress,
}

impl ErasureMember {
    /// `boot` is the number of the node's running process, if there is one, and increases with each restart. Progress
    /// that an earlier process stored is ignored.
    #[must_use]
    pub fn new(name: String, boot: Option<u64>, stored: NodeErasureProgress) -> Self {
        let is_current = boot.is_none_or(|boot| boot <= stored.boot);
        Self { name, progress: if is_current { stored } else { NodeErasureProgress::default() } }
    }
}

impl ErasureState {
    /// The latest erasure that is complete in the object store. Nodes may still have to clean their disks.
    #[must_use]
    pub fn complete_in_store(&self) -> ControlIndex {
        self.store.collected.min(self.store.rewritten)
    }

    #[must_use]
    pub fn complete(&self) -> ControlIndex {
        self.complete_in_store().min(self.cleaned())
    }

    /// The erasure for which stored objects should be rewritten now, if any.
    ///
    /// All nodes must have passed the erasure, because an erased record may also contribute to other entities, which a
    /// lagging node has yet to update. An interrupted rewrite, which has left a checkpoint, is finished first, because
    /// daily erasures would otherwise keep restarting it.
    #[must_use]
    pub fn due_rewrite(&self) -> Option<ControlIndex> {
        let passed = self.live.iter().map(|node| node.progress.passed).min()?;
        let wanted = self.store.checkpoint().map_or(self.store.archived, |checkpoint| checkpoint.erasure);
        let due = wanted.min(passed);
        (due > self.store.rewritten).then_some(due)
    }

    /// The erasure for which this node, with the progress `own`, should clean its data folder now.
    ///
    /// Cleaning must wait for all three milestones. Before them, the log in the data folder is still needed, and a
    /// restore could put an old snapshot part back into the cache.
    #[must_use]
    pub fn due_cleaning(&self, own: &NodeErasureProgress) -> Option<ControlIndex> {
        let due = own.passed.min(self.store.archived).min(self.store.rebased);
        (due > own.cleaned).then_some(due)
    }

    /// The names of the unfinished steps. Empty if the erasure is complete.
    #[must_use]
    pub fn pending(&self, erasure: ControlIndex) -> Vec<&'static str> {
        let steps = [("snapshots", self.store.collected), ("objects", self.store.rewritten), ("nodes", self.cleaned())];
        steps.into_iter().filter(|(_, done)| *done < erasure).map(|(name, _)| name).collect()
    }

    /// Messages that explain why the erasure is not complete.
    #[must_use]
    pub fn problems(&self, erasure: ControlIndex) -> Vec<String> {
        let mut problems = if self.store.rewritten < erasure { self.store.problems.clone() } else { Vec::new() };
        if self.store.rebased < erasure {
            problems.push("some ranges have no new snapshot yet; see `featuregrid status` if this persists".to_owned());
        } else if self.store.collected < erasure {
            problems.push("the old snapshots stay until they are older than store.garbage_age".to_owned());
        }

        for ErasureMember { name, progress } in self.live.iter().filter(|node| node.progress.cleaned < erasure) {
            let behind = (progress.passed < erasure).then_some("it has not read its logs up to the erasure yet");
            if let Some(why) = progress.problem.as_deref().or(behind) {
                problems.push(format!("{name}: {why}"));
            }
        }
        problems
    }

    fn cleaned(&self) -> ControlIndex {
        self.live.iter().map(|node| node.progress.cleaned).min().unwrap_or_default()
    }
}

/// The latest erasure, up to `limit`, that has been applied to all of these snapshot parts.
pub fn passed_by_parts(parts: impl IntoIterator<Item = ObjectKey>, limit: ControlIndex) -> ControlIndex {
    parts.into_iter().fold(limit, |least, key| match key {
        // A part's name records the latest erasure that was applied to it.
        ObjectKey::Part(_, name) => least.min(SnapshotPart::erasure_in(&name)),
        _ => least,
    })
}

#[cfg(test)]
mod tests {
    use featuregrid_protocol::range::RangeId;

    use super::*;

    fn node(steps: [u64; 2]) -> NodeErasureProgress {
        let [passed, cleaned] = steps.map(ControlIndex);
        NodeErasureProgress { boot: 1, passed, cleaned, problem: None }
    }

    fn state(steps: [u64; 4], nodes: &[[u64; 2]]) -> ErasureState {
        let [rebased, collected, archived, rewritten] = steps.map(ControlIndex);
        ErasureState {
            store: ErasureProgress { rebased, collected, archived, rewritten, problems: vec!["damaged".into()] },
            live: nodes.iter().map(|steps| ErasureMember::new("a".into(), Some(1), node(*steps))).collect(),
        }
    }

    #[test]
    fn objects_wait_for_the_history_and_the_slowest_node() {
        assert_eq!(state([0, 0, 5, 0], &[[5, 0], [3, 0]]).due_rewrite(), Some(ControlIndex(3)));
        assert_eq!(state([5, 5, 3, 3], &[[5, 0]]).due_rewrite(), None);
        assert_eq!(state([5, 5, 5, 0], &[]).due_rewrite(), None);
    }

    #[test]
    fn a_node_waits_for_bases_and_the_history_but_not_for_objects() {
        assert_eq!(state([5, 0, 5, 0], &[]).due_cleaning(&node([5, 3])), Some(ControlIndex(5)));
        for [rebased, archived, passed] in [[3, 5, 5], [5, 3, 5], [5, 5, 3]] {
            assert_eq!(state([rebased, 0, archived, 0], &[]).due_cleaning(&node([passed, 3])), None);
        }
    }

    #[test]
    fn each_step_keeps_only_later_erasures_pending() {
        for (step, state) in [
            ("snapshots", state([5, 3, 5, 5], &[[5, 5]])),
            ("objects", state([5, 5, 5, 3], &[[5, 5]])),
            ("nodes", state([5; 4], &[[5, 5], [3, 3]])),
        ] {
            assert_eq!(state.complete(), ControlIndex(3));
            assert_eq!([3, 5].map(|index| state.pending(ControlIndex(index))), [vec![], vec![step]]);
            assert_eq!([3, 5].map(|index| state.problems(ControlIndex(index)).len()), [0, 1]);
        }
    }

    #[test]
    fn a_restarted_node_must_confirm_again() {
        let cleaned = |boot| ErasureMember::new("a".into(), boot, node([5, 5])).progress.cleaned.0;
        assert_eq!([None, Some(1), Some(2)].map(cleaned), [5, 5, 0]);
    }

    #[test]
    fn the_oldest_part_decides() {
        let passed = |names: &[&str]| {
            passed_by_parts(names.iter().map(|name| ObjectKey::Part(RangeId::WHOLE, (*name).into())), ControlIndex(5)).0
        };
        assert_eq!([passed(&[]), passed(&["a-x7"]), passed(&["a-x5", "b-x3"]), passed(&["a-x5", "b"])], [5, 5, 3, 0]);
    }
}
