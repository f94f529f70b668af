//! Detects the changes that a running cluster cannot make without a backfill. The commands `apply` and `plan` share
//! these checks, so both refuse the same files.
//!
//! `served` is the plan in force, and `plan` the proposed one. A view stores its state in columns, which are grouped in
//! ladders. A column whose `since` equals `plan.index` is created by this change, and so starts empty.

use super::objects;
use crate::diagnostics::errors::ErrorCollector;
use crate::format_level::FormatLevel;
use crate::ids::SourceId;
use crate::plan::{ObjectKind, Plan, ViewPlan};
use crate::yaml::YamlNode;

const ADVICE: &str = "use `featuregrid apply` of this release, without --from-now";

/// Reports the sources and tables of `plan` that are new or would lack past data. `root` is the YAML tree of `plan`.
pub(super) fn check_new_sources(
    served: &Plan,
    plan: &Plan,
    level: FormatLevel,
    root: &YamlNode,
    errors: &mut ErrorCollector,
) {
    // The first column of a table's only ladder represents its rows.
    let is_empty = |table: &ViewPlan| table.ladders[0].columns[0].since == plan.index;
    let advice = match level < FormatLevel::BACKFILLS {
        true => "stop all nodes, then start them with this file; or run `featuregrid upgrade` first",
        false => ADVICE,
    };

    for source in objects::all(root).filter(|object| object.is(ObjectKind::Source)) {
        let name = &source.name.value;
        if plan.tables().any(|table| table.name == *name && is_empty(table)) {
            errors.add(
                source.name.at,
                format!("table `{name}` is new or changed, and its rows would be missing; {ADVICE}"),
            );
        } else if plan.sources.id_of(name).is_some_and(|source| needs_rows(served, plan, source)) {
            let why = "has `row_key`, so a new or changed view or format needs all its rows";
            errors.add(source.name.at, format!("source `{name}` {why}; {ADVICE}"));
        } else if plan.sources.id_of(name).is_some_and(|source| has_new_lookups(served, plan, source)) {
            errors.add(
                source.name.at,
                format!("source `{name}` has new lookups, which would be missing for past events; {ADVICE}"),
            );
        } else if plan.sources.id_of(name).is_some_and(|source| served.source(source).is_none()) {
            errors.add(
                source.name.at,
                format!(
                    "source `{name}` is new, and a running cluster cannot add a source without a backfill; {advice}"
                ),
            );
        }
    }
}

/// Whether a source with `row_key` must be reloaded. A new column would otherwise subtract replaced rows that it never
/// added (trace U8 in `docs/internals/protocols.md`).
fn needs_rows(served: &Plan, plan: &Plan, source: SourceId) -> bool {
    let ladders = plan.served_views().filter(|view| view.source == source).flat_map(|view| &view.ladders);
    let has_new_column = ladders.flat_map(|ladder| &ladder.columns).any(|column| column.since == plan.index);
    let [before, now] = [served, plan].map(|plan| plan.source(source).map(|declared| &declared.format));
    plan.sources.has_row_key(source) && (has_new_column || before != now)
}

/// Whether a derived source looks up a value (an input) that it does not look up in `served`.
fn has_new_lookups(served: &Plan, plan: &Plan, source: SourceId) -> bool {
    let Some(proposed) = plan.sources.derived(source) else { return false };
    // A removed source stays in `sources`, but not in `derived_sources`.
    match served.sources.derived(source) {
        Some(before) if served.derivations().derived_sources().contains(&source) => {
            proposed.inputs.iter().any(|input| !before.has_input(input.id))
        }
        _ => !proposed.inputs.is_empty(),
    }
}
