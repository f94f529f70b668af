//! Finds the rows of a spine that were served before the last import of one of their sources.
//!
//! An import adds past events from files, and so changes values that have already been served. If later imports have
//! only appended events, a row is reproduced from a prefix of the present import. If they have replaced events, the row
//! needs an additional pass over the events, with the import of its time. A warning counts the rows for which neither
//! is possible.
//!
//! The spine is the input table of keys and times. A row that records a served read has a token (the next offset of
//! each partition) and may have a control index: the number of the entry of the cluster's change log that was active.

use std::collections::{BTreeMap, BTreeSet};

use featuregrid_actors::ownership::control::ActivationHistory;
use featuregrid_actors::ports::{ObjectKey, ObjectPrefix};
use featuregrid_actors::training::{ImportStages, VisibilityCutoff};
use featuregrid_archive::reader::open_import;
use featuregrid_archive::{HistoryReader, PastError, StoredFills};
use featuregrid_object_store::read::list;
use featuregrid_protocol::ids::{ControlIndex, SourceId};
use featuregrid_protocol::plan::Plan;
use serde::{Deserialize, Serialize};

use crate::spine::Spine;

/// The limit of additional passes, each of which reads the events again.
pub const PASSES_MAX: usize = 32;

/// Rows that need the same earlier imports.
#[derive(Debug)]
pub struct ImportPass {
    /// For each source whose import was replaced, the last control entry before the replacement.
    pub(crate) entries: BTreeMap<SourceId, ControlIndex>,
    /// The numbers of the spine rows, in ascending order.
    pub(crate) rows: Vec<usize>,
}

/// Why a row is computed with the present imports, although it may have been served with others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum OtherImportCause {
    /// The row does not state the control index under which it was served.
    NoControlIndex,
    /// The files of the earlier import are deleted or damaged.
    Deleted,
    /// The limit of passes is reached.
    NoPass,
}

impl OtherImportCause {
    pub(crate) fn warning(self, rows: usize) -> String {
        let consequence = "so their values may differ from the served ones";
        match self {
            Self::NoControlIndex => format!(
                "{rows} rows may have been served before the last import, {consequence}; add the column `control_index` of their replies"
            ),
            Self::Deleted => {
                format!(
                    "{rows} rows were served with an import that has since been replaced, and whose files are deleted or damaged, {consequence}"
                )
            }
            Self::NoPass => format!(
                "{rows} rows were served before an import that replaced events, {consequence}; `featuregrid training-set` reproduces them on one machine, for up to {PASSES_MAX} such imports"
            ),
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct ServedImports {
    pub(crate) passes: Vec<ImportPass>,
    /// The number of rows that get no pass although they may need one, by cause.
    pub(crate) other_imports: BTreeMap<OtherImportCause, usize>,
}

impl ServedImports {
    /// Plans at most `passes_max` passes, preferring those with the most rows.
    pub(crate) fn find(plan: &Plan, spine: &Spine, reader: &HistoryReader, passes_max: usize) -> anyhow::Result<Self> {
        let mut found = Self::default();
        let Some(history) = reader.activations()? else { return Ok(found) };
        let mut passes = found.group_rows(plan, spine, history);
        if passes.is_empty() {
            return Ok(found);
        }

        let (store, runtime) = reader.store();
        let stored =
            runtime.block_on(list(&**store, ObjectPrefix::Imports))?.into_iter().map(|object| object.key).collect();
        passes.sort_by_key(|pass| std::cmp::Reverse(pass.rows.len()));
        for pass in passes {
            if found.passes.len() == passes_max {
                found.count(OtherImportCause::NoPass, pass.rows.len());
            } else if pass.is_stored(plan, history, reader, &stored)? {
                found.passes.push(pass);
            } else {
                found.count(OtherImportCause::Deleted, pass.rows.len());
            }
        }
        Ok(found)
    }

    /// Groups the rows by the earlier imports that they need, and counts the rows for which these are unknown.
    fn group_rows(&mut self, plan: &Plan, spine: &Spine, history: &ActivationHistory) -> Vec<ImportPass> {
        // The stages of a source tell which import it had at each control index.
        let stages_by_source: Vec<ImportStages> =
            plan.sources.iter().map(|source| ImportStages::of(history, source.import_name())).collect();
        let never_imported = stages_by_source.iter().all(|stages| *stages == ImportStages::default());
        if never_imported {
            return Vec::new();
        }

        let reads = spine.reads(plan);
        let mut groups: BTreeMap<BTreeMap<SourceId, ControlIndex>, Vec<usize>> = BTreeMap::new();
        for (number, (row, index)) in spine.rows.iter().zip(spine.control_indexes()).enumerate() {
            // A row reads several views. Each read with a token yields the view's source, its stages and the token.
            let mut served_reads = reads.iter().filter_map(|(read, view)| {
                let (_, VisibilityCutoff::Token(token)) = row.query(*read)? else { return None };
                let source = plan.views[*view].source;
                Some((source, &stages_by_source[usize::from(source.0)], token))
            });
            let Some(index) = index.filter(|index| history.plan(*index).is_some()) else {
                // Without a known index, only the offsets can show that the last import may have come after the read.
                if served_reads.any(|(source, stages, token)| stages.may_follow(token, source)) {
                    self.count(OtherImportCause::NoControlIndex, 1);
                }
                continue;
            };

            let mut entries = BTreeMap::new();
            for (source, stages, _) in served_reads {
                if let Some(entry) = last_entry_with_import(history, stages, index) {
                    entries.insert(source, entry);
                }
            }
            if !entries.is_empty() {
                groups.entry(entries).or_default().push(number);
            }
        }
        groups.into_iter().map(|(entries, rows)| ImportPass { entries, rows }).collect()
    }

    fn count(&mut self, cause: OtherImportCause, rows: usize) {
        *self.other_imports.entry(cause).or_default() += rows;
    }
}

/// The last control entry that still has the import which was served at `served_at`. `None` unless that import has been
/// replaced.
fn last_entry_with_import(
    history: &ActivationHistory,
    stages: &ImportStages,
    served_at: ControlIndex,
) -> Option<ControlIndex> {
    let replaced_at = stages.served_at(served_at)?.replaced_at?;
    history.iter().rev().map(|entry| entry.index).find(|index| *index < replaced_at)
}

impl ImportPass {
    /// Whether the import files and the computed lookups (fills) of this pass are still in the store.
    fn is_stored(
        &self,
        plan: &Plan,
        history: &ActivationHistory,
        reader: &HistoryReader,
        stored: &BTreeSet<ObjectKey>,
    ) -> Result<bool, PastError> {
        let (store, runtime) = reader.store();
        for (id, index) in &self.entries {
            let source = &plan.sources[*id];
            let Some(earlier) = history.plan(*index) else { continue };

            let earlier_source = earlier.sources.id_of_stored(source.stored_name()).and_then(|id| earlier.source(id));
            if let Some(fill) = earlier_source.and_then(|source| source.past.derived.fill)
                && runtime.block_on(StoredFills::find(&**store, source.stored_name(), fill))?.is_none()
            {
                return Ok(false);
            }

            if !are_import_files_stored(earlier, source.import_name(), reader, stored)? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// Whether `stored` has all files that a source had imported under the `earlier` plan. True if there was no import. For
/// a derived source, `import_name` is the name of its parent.
fn are_import_files_stored(
    earlier: &Plan,
    import_name: &str,
    reader: &HistoryReader,
    stored: &BTreeSet<ObjectKey>,
) -> Result<bool, PastError> {
    let Some(source) = earlier.sources.id_of_stored(import_name).and_then(|id| earlier.source(id)) else {
        return Ok(true);
    };
    let (store, runtime) = reader.store();
    match runtime.block_on(open_import(&**store, source)) {
        Ok(Some(import)) => Ok(import.index.files.iter().all(|file| stored.contains(&import.key(file)))),
        Ok(None) => Ok(true),
        Err(PastError::Damaged(_)) => Ok(false),
        Err(error) => Err(error),
    }
}
