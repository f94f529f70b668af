//! Staged loads: a new or changed table is loaded into a hidden *prepared view* during a backfill, and served only when
//! the backfill switches to the new definitions (`docs/internals/protocols.md`, section T, rule R11).
//!
//! A `TableStaging` is the staged load that the plan asks for now. The *ledger* is the loader's stored record of its
//! progress, and `ledger.stage` is the staged load that the loader last began. The two differ after a backfill begins
//! or ends, until `enter` updates the ledger.

use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::{ControlIndex, ViewId};
use featuregrid_protocol::plan::{Plan, RecordFormat, SourcePlan};
use featuregrid_protocol::table_log::{StagedLoad, TableLedger};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TableStaging {
    /// The control entry that began the backfill.
    pub index: ControlIndex,
    /// The prepared view.
    pub rows: ViewId,
    /// Whether the table is already served and is being changed, rather than added.
    pub is_served: bool,
    /// Whether the table is added, or gets another topic or path.
    pub has_new_source: bool,
}

impl TableStaging {
    /// The staging of `table`, or `None` unless the running backfill of `served` loads that table before its switch.
    #[must_use]
    pub fn of(served: &Plan, table: &str) -> Option<Self> {
        let backfill = served.backfill()?;
        let prepared = backfill.views.iter().find(|view| view.table.is_some() && view.name == table)?;

        let before = served.source_of(prepared);
        let after = backfill.target.source_of(prepared);
        let is_served = served.view(table).is_some();
        let has_new_source = !is_served || before.origin() != after.origin();
        if is_served && !Self::is_possible(before, after) {
            return None;
        }
        Some(Self { index: backfill.index, rows: prepared.id, is_served, has_new_source })
    }

    /// Whether a change of a served table can be staged. Format and schemas must stay the same, because records are
    /// decoded with those that were active when they were written (trace G10 in `docs/internals/protocols.md`).
    #[must_use]
    pub fn is_possible(before: &SourcePlan, after: &SourcePlan) -> bool {
        // Binary formats have schemas, whose ids may mean something else in another topic.
        let has_same_schemas = before.topic == after.topic || !matches!(after.format, RecordFormat::Binary(_));
        before.level >= FormatLevel::STAGED_TABLES && before.format == after.format && has_same_schemas
    }
}

/// Whether a loader with this plan and staging can continue from the source position that was stored with `ledger`.
pub(super) fn continues(ledger: &TableLedger, plan: &Plan, staging: Option<TableStaging>) -> bool {
    match (ledger.stage, staging) {
        (Some(stage), Some(staging)) => stage.index == staging.index,
        (None, Some(_)) => false,
        // The stage is over. Continue only if its backfill switched and no row was rejected: a prepared view produces
        // no dead letters, so rejected rows must be loaded again.
        (Some(stage), None) => {
            plan.backfills.has_switched(stage.index) && ledger.report.is_none_or(|report| report.rejected == 0)
        }
        (None, None) => true,
    }
}

/// Ends the ledger's stage unless it belongs to `staging`, and begins the new one. If the ended stage was cancelled,
/// the ledger's list of files is rolled back.
pub(super) fn enter(ledger: &mut TableLedger, plan: &Plan, staging: Option<TableStaging>) {
    let index = staging.map(|staging| staging.index);
    if let Some(ended) = ledger.stage.take_if(|stage| Some(stage.index) != index) {
        let files_before_stage = std::mem::take(&mut ledger.served_files);
        if !plan.backfills.has_switched(ended.index) {
            ledger.files = files_before_stage;
        }
    }

    if let Some(index) = index
        && ledger.stage.is_none()
    {
        ledger.stage = Some(StagedLoad { index, end: None });
        // Save the list of loaded files for the rollback above.
        ledger.served_files = ledger.files.clone();
    }
}

#[cfg(test)]
mod tests {
    use featuregrid_protocol::definition::compile;
    use featuregrid_protocol::table_log::{LoadReport, LoadedFile, PathHash};

    use super::*;

    const STAGING: TableStaging =
        TableStaging { index: ControlIndex(1), rows: ViewId(0), is_served: true, has_new_source: false };

    /// The plan after the backfill of [`STAGING`] has ended.
    fn plan(has_switched: bool) -> Plan {
        let text = "project: p\nentities: { e: { join_keys: [k] } }
tables: { t: { entity: e, files: { connection: c, path: t }, fields: { k: k, v: { path: v, type: int } } } }";
        let mut plan = compile(text, "test", None, ControlIndex(0)).unwrap();
        plan.backfills.switched.extend(has_switched.then_some(STAGING.index));
        plan
    }

    #[test]
    fn only_a_stage_that_has_switched_replaces_the_served_files() {
        for (has_switched, expected) in [(true, "staged"), (false, "served")] {
            let files = |name| [(PathHash::of(name), LoadedFile::default())].into();
            let mut ledger = TableLedger { files: files("served"), ..TableLedger::default() };
            enter(&mut ledger, &plan(false), Some(STAGING));
            ledger.files = files("staged");
            // A loader that restarts within its stage enters it again.
            enter(&mut ledger, &plan(false), Some(STAGING));
            enter(&mut ledger, &plan(has_switched), None);
            assert_eq!((ledger.files, ledger.stage), (files(expected), None));
        }
    }

    #[test]
    fn a_position_holds_within_its_stage_and_after_a_switch_without_rejected_rows() {
        let mut ledger = TableLedger::default();
        assert!(continues(&ledger, &plan(false), None) && !continues(&ledger, &plan(false), Some(STAGING)));
        enter(&mut ledger, &plan(false), Some(STAGING));
        assert!(continues(&ledger, &plan(false), Some(STAGING)));
        assert!(!continues(&ledger, &plan(false), Some(TableStaging { index: ControlIndex(3), ..STAGING })));
        assert!(continues(&ledger, &plan(true), None) && !continues(&ledger, &plan(false), None));
        ledger.report = Some(LoadReport { rejected: 1, ..LoadReport::default() });
        assert!(!continues(&ledger, &plan(true), None));
    }
}
