//! Compiles YAML definitions to a checked [`Plan`], and reports errors with line and column.
//!
//! The stages are `document` (a YAML tree), `draft` (syntax checks, using `shape`) and `compile` (names, types and the
//! layout of state). Each continues after an error where possible, so that one run reports all errors.
//!
//! - Input: users provide a `set` of files, which `merge` and `variables` turn into the one text that `entry` compiles.
//! - Changes: `change` and `side_effects` compare two plans, and `running` and `removal` check a change for a running
//!   cluster.
//! - Control log: `activation` and `source_changes` compute the plan after each entry, and `log_compiler` caches the
//!   compilations.
//! - Teams: `owned` replaces the `objects` of one owner, and `rights` limits who may change them. `metadata` reads
//!   owners and descriptions, and `redefinition` guards protected features.
//! - Features: `written` finds the source text of a feature, and `meaning` builds a canonical text of its semantics.

mod activation;
mod change;
mod compile;
mod document;
mod draft;
mod entry;
mod log_compiler;
mod label;
mod meaning;
mod merge;
mod metadata;
mod objects;
mod owned;
mod redefinition;
mod removal;
mod rights;
mod running;
mod set;
mod shape;
mod side_effects;
mod source_changes;
mod text_limit;
mod variables;
mod version;
mod omitted_values;
mod warnings;
mod written;

pub use self::activation::next_plan;
pub use self::change::{ChangeEffect, ChangeKind, LostCoverage, PlanChange, changes, lost_coverage};
use self::entry::EntryCompiler;
pub use self::entry::{amended, is_amendment};
pub use self::log_compiler::ControlLogCompiler;
pub use self::meaning::result_meaning;
pub use self::merge::DefinitionFile;
pub use self::redefinition::{redefined_results, redefined_services, removed_owners};
pub use self::rights::{ChangeRights, check_places, is_backfill_within, visible_text};
pub use self::set::{ChangeRefusal, DefinitionSet};
pub use self::shape::RESERVED;
pub use self::side_effects::side_effects;
pub use self::variables::{VariableValues, read_variables};
pub use self::warnings::{change_warnings, deprecated_uses, may_accept_more, warnings};
pub use self::written::WrittenDefinitions;
use crate::backfill::BackfillRequest;
use crate::diagnostics::errors::DefinitionErrors;
use crate::format_level::FormatLevel;
use crate::ids::{ControlIndex, SourceId};
use crate::import::ImportScope;
use crate::plan::{CoverageStart, FillPlan, LostRows, Plan};
use crate::time::Timestamp;

/// The JSON schema of a definitions file, for editors. It covers the structure; only [`compile()`] resolves names.
pub const SCHEMA: &str = include_str!("definition/schema.json");

/// Compiles definitions as entry `index` of the control log, the numbered changes of a cluster. `file` is the name used
/// in messages.
///
/// The result depends only on the control log. Features that exist in the `previous` plan keep their state; new state
/// starts at `index`.
///
/// # Errors
/// All errors in the file.
pub fn compile(text: &str, file: &str, previous: Option<&Plan>, index: ControlIndex) -> Result<Plan, DefinitionErrors> {
    compile_at_level(text, file, previous, index, FormatLevel::NEWEST)
}

/// Like [`compile()`], for a cluster at `level`: whatever needs a higher one is an error.
///
/// # Errors
/// All errors in the file.
pub fn compile_at_level(
    text: &str,
    file: &str,
    previous: Option<&Plan>,
    index: ControlIndex,
    level: FormatLevel,
) -> Result<Plan, DefinitionErrors> {
    EntryCompiler { level, ..EntryCompiler::new(previous, index) }.compile(text, file)
}

/// Compiles a [`visible_text`], the part of the definitions that a caller may see. Objects that refer to missing ones
/// are left out. The ids in the plan differ from those of the cluster.
///
/// # Errors
/// The text is from a later release.
pub fn compile_part(text: &str) -> Result<Plan, DefinitionErrors> {
    let compiler = EntryCompiler { is_part: true, ..EntryCompiler::new(None, ControlIndex(0)) };
    compiler.compile(&rights::complete_part(text), owned::CLUSTER_FILE)
}

/// Compiles the definitions that will be served after a backfill that begins at entry `index`.
///
/// # Errors
/// All errors in the file.
pub fn compile_backfill(
    request: &BackfillRequest,
    file: &str,
    served: &Plan,
    index: ControlIndex,
) -> Result<Plan, DefinitionErrors> {
    let compiler = EntryCompiler { backfill: Some(request), ..EntryCompiler::new(Some(served), index) };
    backfill_target(request, served, index, || compiler.compile(&request.definitions, file))
}

/// The plan after a *backfill*, which builds state from past events while the `served` plan stays in force.
///
/// Besides the compiled definitions, the plan records in each source's `past` what the backfill can read: which events
/// were imported from files, and which were deleted before the cluster could read them.
fn backfill_target(
    request: &BackfillRequest,
    served: &Plan,
    index: ControlIndex,
    compile: impl FnOnce() -> Result<Plan, DefinitionErrors>,
) -> Result<Plan, DefinitionErrors> {
    // An import that only appends events keeps all existing state, so nothing is compiled.
    let is_addition = request.import.as_ref().is_some_and(|import| import.scope == ImportScope::Addition);
    let mut plan = if is_addition {
        // Any running backfill ends without taking effect.
        let has_switched = false;
        Plan { index, backfills: served.backfills.after_end(has_switched), ..served.clone() }
    } else {
        compile()?
    };

    for (id, source) in (0..).map(SourceId).zip(&mut plan.sources) {
        // The newest event that the backfill cannot read, or `Timestamp::MIN` if none is missing.
        let mut newest_missing = request.sources.get(&id).map_or(Timestamp::MIN, |backfill| backfill.newest_missing);
        let is_new_source = served.source(id).is_none();
        if is_new_source && source.has_row_topic() && newest_missing > Timestamp::MIN {
            // Unlike events, these rows can return with a snapshot, so their loss is not a property of the new state.
            source.past.lost_rows = Some(LostRows::before_first_load(source, newest_missing));
            newest_missing = Timestamp::MIN;
        }
        let past = &mut source.past;
        if is_new_source {
            past.newest_deleted = newest_missing;
        }
        if let Some(import) = &request.import
            && import.source == id
        {
            past.import = Some(import.apply(past.import.as_ref()));
            past.unflagged_import_rows = past.unflagged_import_rows.min(import.first_changed_row());
            // The source's maximum event time never falls below its newest imported event.
            past.clock_floor = past.clock_floor.max(import.newest);
        }
        // State that begins with this backfill is complete only for times after `newest_missing`.
        plan.coverage.push(CoverageStart { since: index, source: id, newest_missing });
    }

    // A derived source has the events of its parent source, extended by looked-up values, and so shares the parent's
    // imports.
    plan.inherit_pasts();
    // If the backfill must compute these values for past events (a *fill*), record which fill has them.
    for source in FillPlan::all(served, &plan, request).into_keys() {
        plan.sources[source].past.derived.fill = Some(index);
    }
    Ok(plan)
}

#[cfg(test)]
mod tests;
