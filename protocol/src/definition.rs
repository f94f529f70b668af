//! Compiles YAML definitions to a checked [`Plan`], and reports errors with line and column.
//!
//! The stages are `document` (a YAML tree), `draft` (syntax checks, using `shape`) and `compile` (names, types,
//! columns, ladders). Each continues after an error where possible, so that one run reports all errors. `change`
//! compares two plans, with `side_effects`. `running` checks a change for a running cluster, and `activation` follows
//! the control log. `written` finds the text of a feature.

mod activation;
mod change;
mod compile;
mod document;
mod draft;
mod running;
mod shape;
mod side_effects;
mod warnings;
mod written;

pub use self::activation::next_plan;
pub use self::change::{ChangeEffect, ChangeKind, LostCoverage, PlanChange, changes, lost_coverage};
pub use self::running::{ChangeRefusal, compile_change};
pub use self::shape::RESERVED;
pub use self::side_effects::side_effects;
pub use self::warnings::{may_accept_more, warnings};
pub use self::written::WrittenDefinitions;
use crate::backfill::BackfillRequest;
use crate::diagnostics::errors::{DefinitionErrors, ErrorCollector};
use crate::diagnostics::location::{SourceText, TextLocation};
use crate::format_level::FormatLevel;
use crate::ids::ControlIndex;
use crate::ids::SourceId;
use crate::import::ImportScope;
use crate::limits;
use crate::plan::Plan;
use crate::plan::{CoverageStart, SourcePlan};
use crate::time::Timestamp;

/// The JSON schema of a definitions file, for editors. It covers the structure; only [`compile()`] resolves names.
pub const SCHEMA: &str = include_str!("definition/schema.json");

/// Compiles definitions as control entry `index`, following `previous`. `file` is the name used in messages.
///
/// The result depends only on the control log. Features that exist in `previous` keep their columns and ladders; new
/// columns start at `index`.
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
    compile_entry(text, file, previous, index, level, None)
}

/// Compiles the definitions that answer after a backfill that begins at entry `index`.
///
/// # Errors
/// All errors in the file.
pub fn compile_backfill(
    request: &BackfillRequest,
    file: &str,
    served: &Plan,
    index: ControlIndex,
) -> Result<Plan, DefinitionErrors> {
    let is_addition = request.import.as_ref().is_some_and(|import| import.scope == ImportScope::Addition);
    let mut plan = match is_addition {
        true => Plan { index, backfills: served.backfills.after_end(false), ..served.clone() },
        false => compile_entry(&request.definitions, file, Some(served), index, FormatLevel::NEWEST, Some(request))?,
    };
    for (source, SourcePlan { past, .. }) in (0..).map(SourceId).zip(&mut plan.sources) {
        let newest_missing = request.sources.get(&source).map_or(Timestamp::MIN, |source| source.newest_missing);
        if served.source(source).is_none() {
            past.newest_deleted = newest_missing;
        }
        if let Some(import) = request.import.as_ref().filter(|import| import.source == source) {
            past.import = Some(import.apply(past.import.as_ref()));
            past.clock_floor = past.clock_floor.max(import.newest);
        }
        plan.coverage.push(CoverageStart { since: index, source, newest_missing });
    }
    Ok(plan)
}

fn compile_entry(
    text: &str,
    file: &str,
    previous: Option<&Plan>,
    index: ControlIndex,
    level: FormatLevel,
    backfill: Option<&BackfillRequest>,
) -> Result<Plan, DefinitionErrors> {
    let mut errors = ErrorCollector::at_level(level);
    let source = SourceText::new(text);
    if text.len() > limits::DEFINITIONS_BYTES_MAX {
        let message = format!("the file has {} bytes; the limit is {}", text.len(), limits::DEFINITIONS_BYTES_MAX);
        errors.add(TextLocation::START, message);
        return Err(errors.finish(file, &source));
    }
    let plan = document::parse(text, &mut errors).and_then(|root| {
        let draft = draft::read(&root, &source, &mut errors);
        compile::plan(&draft, previous, index, backfill, &mut errors)
    });
    match plan {
        Some(plan) if errors.is_empty() => Ok(plan),
        _ => Err(errors.finish(file, &source)),
    }
}

#[cfg(test)]
mod tests;
