//! Which imported rows a source had at each control index (version of the definitions), so that the reply to a past
//! read can be reproduced after a later import. An *import* supplies past events from files.
//!
//! An *addition* is an import that only appends rows, and replaces no event of the log. So a reply from before it saw a
//! prefix of the present rows. After any other kind of import, reproducing a reply needs the import that was active at
//! its time.

use std::collections::BTreeMap;

use featuregrid_protocol::ids::{ControlIndex, Offset, SourceId};
use featuregrid_protocol::import::ImportedPast;
use featuregrid_protocol::plan::{BackfillPlan, Plan};
use featuregrid_protocol::position::OffsetVector;
use serde::{Deserialize, Serialize};

use crate::ownership::control::ActivationHistory;

/// The imports of one source, over the whole control log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportStages {
    /// The completed imports, oldest first; empty if the source has never had one.
    changes: Vec<ImportStep>,
    /// By partition number, the offsets at which the last change took effect.
    changed_at: BTreeMap<u32, Offset>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct ImportStep {
    index: ControlIndex,
    /// The total number of imported rows from `index` on.
    rows: Offset,
    is_addition: bool,
}

/// What a reply has seen of the imports of a source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ServedImport {
    /// The number of rows.
    pub rows: Offset,
    /// The control entry that replaced these rows, or `None` if the present import still begins with them.
    pub replaced_at: Option<ControlIndex>,
}

/// The import that a source has in a plan. `source` is its stored name, here and in [`ImportStages::of`].
#[must_use]
pub fn import_of<'p>(plan: &'p Plan, source: &str) -> Option<&'p ImportedPast> {
    plan.source(plan.sources.id_of_stored(source)?)?.past.import.as_ref()
}

impl ImportStages {
    #[must_use]
    pub fn of(history: &ActivationHistory, source: &str) -> Self {
        let mut stages = Self::default();
        // An import takes two consecutive entries of the control log: `before` begins it, and `activation` ends it.
        for (before, activation) in history.iter().zip(history.iter().skip(1)) {
            let Some(import) = import_of(&activation.plan, source) else { continue };
            let was_running =
                before.plan.imports().running_import().is_some_and(|imported| imported.stored_name() == source);
            // An import runs as a backfill, which has switched if it was completed rather than cancelled.
            if was_running && activation.plan.backfills.has_switched(before.index) {
                let is_addition = before.plan.backfill().is_some_and(BackfillPlan::is_addition);
                stages.changes.push(ImportStep { index: activation.index, rows: import.rows(), is_addition });
                let id = activation.plan.sources.id_of_stored(source);
                let offsets = activation.at.0.iter().filter(|(partition, _)| Some(partition.source()) == id);
                stages.changed_at = offsets.map(|(partition, next)| (partition.number(), *next)).collect();
            }
        }
        stages
    }

    /// The imported rows that were served at a control index, or `None` if the source has never had an import.
    #[must_use]
    pub fn served_at(&self, index: ControlIndex) -> Option<ServedImport> {
        if self.changes.is_empty() {
            return None;
        }

        let (earlier, later) = self.changes.split_at(self.changes.partition_point(|change| change.index <= index));
        let rows = earlier.last().map_or(0, |change| change.rows);
        let replaced_at = later.iter().find(|change| !change.is_addition).map(|change| change.index);
        Some(ServedImport { rows, replaced_at })
    }

    /// Whether the last import may have happened after a token (the offsets of a reply) was issued. `source` is the id
    /// of the source in the token.
    ///
    /// Offsets only grow. So a token that is past `changed_at` in any partition was certainly issued after the import,
    /// and any other token may be older.
    #[must_use]
    pub fn may_follow(&self, token: &OffsetVector, source: SourceId) -> bool {
        let mut offsets = token.0.iter().filter(|(partition, _)| partition.source() == source);
        !self.changes.is_empty()
            && offsets.all(|(partition, next)| *next <= self.changed_at.get(&partition.number()).copied().unwrap_or(0))
    }
}

#[cfg(test)]
mod tests {
    use featuregrid_protocol::ids::PartitionId;

    use super::*;

    /// A first import, an addition, a replacement and another addition.
    fn stages() -> ImportStages {
        let step = |(index, rows, is_addition)| ImportStep { index: ControlIndex(index), rows, is_addition };
        let changes = [(2, 10, false), (4, 15, true), (6, 12, false), (8, 20, true)].map(step).into();
        ImportStages { changes, changed_at: [(0, 5), (1, 7)].into() }
    }

    #[test]
    fn only_a_replacement_ends_the_rows_of_a_reply() {
        let served = |index| stages().served_at(ControlIndex(index)).map(|it| (it.rows, it.replaced_at.map(|at| at.0)));
        let expected = [(0, Some(2)), (10, Some(6)), (15, Some(6)), (12, None), (20, None)];
        assert_eq!([1, 2, 5, 7, 9].map(served), expected.map(Some));
        assert_eq!(ImportStages::default().served_at(ControlIndex(9)), None);
    }

    #[test]
    fn token_is_newer_than_the_import_only_beyond_its_offsets() {
        let token = |first, second| OffsetVector([(PartitionId(0), first), (PartitionId(1), second)].into());
        let tokens = [token(4, 7), token(5, 7), token(5, 8)];
        assert_eq!(tokens.map(|token| stages().may_follow(&token, SourceId(0))), [true, true, false]);
        assert!(!ImportStages::default().may_follow(&token(0, 0), SourceId(0)));
    }
}
