//! Relates a training set to the control log: what its sources have from their past, and which rows of the spine were
//! served under other definitions, by their column `control_index`.

use std::collections::BTreeMap;

use featuregrid_protocol::definition;
use featuregrid_protocol::ids::{ControlIndex, Offset, SourceId};
use featuregrid_protocol::import::ImportedPast;
use featuregrid_protocol::plan::{Plan, SourcePast};
use featuregrid_protocol::time::Timestamp;
use serde::{Deserialize, Serialize};

use super::events::{EventInput, histories, replaced_tables};
use super::spine::Spine;
use super::table_loads::TableLoads;
use crate::past::HistoryReader;

const CONTROL_INDEX: &str = "control_index";

/// The number of rows for each control index whose sources or views differ from those of `plan`. Indexes that the store
/// does not have are left out: a copy of the history may lack the control log.
pub(super) fn rows_of_other_definitions(
    plan: &Plan,
    spine: &Spine,
    reader: &HistoryReader,
) -> anyhow::Result<BTreeMap<u64, usize>> {
    let mut rows: BTreeMap<u64, usize> = BTreeMap::new();
    let Some(column) = spine.columns.iter().find(|column| column.name == CONTROL_INDEX) else { return Ok(rows) };
    for index in (0..spine.rows.len()).filter_map(|row| column.cells.json(row)?.as_u64()) {
        *rows.entry(index).or_default() += 1;
    }
    let mut other = BTreeMap::new();
    for (index, count) in rows {
        // Entries are numbered without gaps, so no later one exists.
        let Some(entry) = reader.control_entry(ControlIndex(index))? else { break };
        let served = definition::compile(entry.change.definitions(), "the control log", None, plan.index);
        if !served.is_ok_and(|served| {
            (&served.sources, &served.views, &served.joined_views) == (&plan.sources, &plan.views, &plan.joined_views)
        }) {
            other.insert(index, count);
        }
    }
    Ok(other)
}

/// What the cluster knows of the past of each source. It is empty without an event history.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct StoredPast(BTreeMap<SourceId, StoredSourcePast>);

/// The fields of [`SourcePast`] that a training set uses.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct StoredSourcePast {
    import: Option<ImportedPast>,
    newest_deleted: Timestamp,
    first_load_end: Option<Offset>,
    backlog_ends: BTreeMap<u32, Offset>,
}

impl StoredPast {
    /// # Errors
    /// The store does not answer, or an entry is damaged.
    pub fn read(plan: &Plan, events: &[EventInput]) -> anyhow::Result<Self> {
        let mut past = Self::default();
        for reader in histories(events) {
            let loads = TableLoads::read(plan, reader, &replaced_tables(plan, events))?;
            let mut backlog = reader.first_backlog()?;
            for served in reader.served_plan()?.map(|served| served.sources).unwrap_or_default() {
                let Some(id) = plan.source_id(&served.name) else { continue };
                let stored = StoredSourcePast {
                    import: served.past.import,
                    newest_deleted: served.past.newest_deleted,
                    first_load_end: loads.first_load_end(id),
                    backlog_ends: backlog.sources.remove(&served.name).unwrap_or_default(),
                };
                past.0.insert(id, stored);
            }
        }
        Ok(past)
    }

    /// `plan` with this past, and so with partial coverage where its topics had deleted records.
    #[must_use]
    pub fn apply(&self, plan: &Plan) -> Plan {
        let mut plan = plan.clone();
        for (id, stored) in &self.0 {
            let StoredSourcePast { import, newest_deleted, first_load_end, backlog_ends } = stored.clone();
            let past = &mut plan.sources[usize::from(id.0)].past;
            *past = SourcePast { import, newest_deleted, first_load_end, backlog_ends, ..past.clone() };
        }
        if !self.0.is_empty() {
            plan.cover_from_start();
        }
        plan
    }
}
