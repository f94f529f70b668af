//! Finds the spine rows from between a backup and the restore from it. What the lost cluster had recorded of that time
//! is gone: when events became visible, and which versions the tables from files had.

use std::collections::BTreeMap;

use featuregrid_actors::training::TrainingMode;
use featuregrid_archive::HistoryReader;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::store_copy::ClusterRestore;

use crate::spine::Spine;

/// For each restore that affects some rows, the warning without its subject, and the number of these rows.
pub(crate) fn rows_before_restores(
    plan: &Plan,
    spine: &Spine,
    mode: TrainingMode,
    reader: &HistoryReader,
) -> anyhow::Result<BTreeMap<String, usize>> {
    let mut effects = Vec::new();
    if mode == TrainingMode::AsKnown {
        effects
            .push("without a token, they treat each event of that period as known from its log timestamp".to_owned());
    }
    let of_files = plan.tables().filter(|table| !plan.source_of(table).has_row_topic());
    let tables = Vec::from_iter(of_files.map(|table| format!("`{}`", table.name)));
    if !tables.is_empty() {
        effects.push(format!("any versions that {} had in that time are lost", tables.join(", ")));
    }
    let effects = effects.join(", and ");

    let mut found = BTreeMap::new();
    for ClusterRestore { copied_at, restored_at, .. } in reader.restores()?.0 {
        let rows = spine.rows.iter().filter(|row| (copied_at..restored_at).contains(&row.as_of)).count();
        if rows > 0 && !effects.is_empty() {
            found.insert(format!("fall between a backup and its restore at {restored_at}; {effects}"), rows);
        }
    }
    Ok(found)
}
