//! The check of new definitions for a running cluster. `apply` and `plan` share it, so both refuse the same files.

use thiserror::Error;

use super::{document, draft};
use crate::diagnostics::errors::{DefinitionErrors, ErrorCollector};
use crate::diagnostics::location::SourceText;
use crate::format_level::FormatLevel;
use crate::ids::ControlIndex;
use crate::plan::Plan;
use crate::plan::ViewPlan;

#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ChangeRefusal {
    #[error(transparent)]
    Invalid(#[from] DefinitionErrors),
    /// The file is valid, but needs a backfill, or a restart of all nodes.
    #[error(transparent)]
    NewSource(DefinitionErrors),
}

/// Compiles `text` as the next definitions of a cluster that runs `active` at `level`, without a backfill.
pub fn compile_change(text: &str, file: &str, active: &Plan, level: FormatLevel) -> Result<Plan, ChangeRefusal> {
    let plan = super::compile_at_level(text, file, Some(active), ControlIndex(active.index.0 + 1), level)?;
    let is_empty = |table: &&ViewPlan| table.ladders[0].columns[0].since == plan.index;
    let tables: Vec<&str> = plan.tables().filter(is_empty).map(|table| table.name.as_str()).collect();
    if plan.sources.len() == active.sources.len() && tables.is_empty() {
        return Ok(plan);
    }
    // A plan has no locations, so the new sources are looked up in the draft.
    let mut errors = ErrorCollector::default();
    let source_text = SourceText::new(text);
    let draft = document::parse(text, &mut errors).map(|root| draft::read(&root, &source_text, &mut errors));
    let names = draft.and_then(|draft| draft.sources).into_iter().flatten().map(|source| source.name);
    for name in names.filter(|name| active.source_id(&name.value).is_none() || tables.contains(&name.value.as_str())) {
        if tables.contains(&name.value.as_str()) {
            let advice = "use `featuregrid apply` of this release, without --from-now";
            errors.add(name.at, format!("table `{}` is new or changed, and would lack its rows; {advice}", name.value));
            continue;
        }
        let advice = match level < FormatLevel::THREE {
            true => "stop all nodes, then start them with this file; or run `featuregrid upgrade` first",
            false => "use `featuregrid apply` of this release, without --from-now",
        };
        errors.add(
            name.at,
            format!(
                "source `{}` is new, and a running cluster cannot add a source without a backfill; {advice}",
                name.value
            ),
        );
    }
    Err(ChangeRefusal::NewSource(errors.finish(file, &source_text)))
}
