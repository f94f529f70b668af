//! Relates a training set to the control log: what its sources have from their past, and which rows of the spine were
//! served under other definitions, by their column `control_index`.

use std::collections::BTreeMap;

use featuregrid_protocol::definition;
use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::plan::SourcePlan;

use super::spine::Spine;
use crate::history::HistoryReader;

const CONTROL_INDEX: &str = "control_index";

/// The number of rows for each control index whose sources or views differ from those of `plan`. Indexes that the store
/// does not have are left out: a copy of the history may lack the control log.
///
/// # Errors
/// The store does not answer, or an entry is damaged.
pub fn rows_of_other_definitions(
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

/// `plan` with the imports of the cluster, and with partial coverage where its topics had deleted records.
///
/// # Errors
/// The store does not answer, or an entry is damaged.
pub fn with_stored_past(plan: &Plan, reader: &HistoryReader) -> anyhow::Result<Plan> {
    let served = reader.served_plan()?.map(|served| served.sources).unwrap_or_default();
    let mut plan = plan.clone();
    for source in &mut plan.sources {
        if let Some(SourcePlan { past, .. }) = served.iter().find(|served| served.name == source.name) {
            source.past.import = past.import;
            source.past.newest_deleted = past.newest_deleted;
        }
    }
    plan.cover_from_start();
    Ok(plan)
}
