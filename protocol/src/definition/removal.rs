//! Guards the removal of event sources. A removed source loses its offsets for good, and a file often lacks one by
//! mistake, so the user must name each source that is to go.

use std::collections::BTreeSet;

use super::objects;
use crate::diagnostics::errors::{ErrorCollector, quoted};
use crate::diagnostics::location::TextLocation;
use crate::format_level::FormatLevel;
use crate::plan::{ObjectKind, Plan};
use crate::yaml::YamlNode;

/// Reports the event sources that `plan` drops although `named` lacks them, and the names that remove nothing. A source
/// that is removed already may be named again, so that a deployment can be repeated.
pub(super) fn check(
    served: &Plan,
    plan: &Plan,
    named: &BTreeSet<String>,
    root: &YamlNode,
    errors: &mut ErrorCollector,
) {
    let declared = || objects::all(root).filter(|object| object.is(ObjectKind::Source));
    let at = declared().next().map_or(TextLocation::START, |source| source.name.at);

    for (before, after) in served.sources.iter().zip(&plan.sources) {
        let name = &before.name;
        let is_replaced = || plan.sources.id_of(name).is_some_and(|id| !plan.sources[id].past.is_pending);
        if before.has_segments() || before.past.is_pending || !after.past.is_pending || is_replaced() {
            continue;
        }
        if named.contains(name) {
            errors.require_level(FormatLevel::SOURCE_CHANGES, at, "removing a source");
            continue;
        }
        let has_owner = !served.metadata.owner(ObjectKind::Source, name).is_empty();
        let of_others = if has_owner { "; for the files of one owner, add --only" } else { "" };
        let advice = format!("keep it, or remove it with `featuregrid apply --remove-source {name}`{of_others}");
        errors.add(TextLocation::START, format!("source {} is missing; {advice}", quoted(name)));
    }

    for name in named {
        if let Some(source) = declared().find(|source| source.name.value == *name) {
            let message =
                format!("--remove-source names {}, which is still declared; delete it and its views", quoted(name));
            errors.add(source.name.at, message);
        } else if served.sources.id_of(name).is_none() {
            let known = served.sources.event_sources().map(|source| source.name.as_str());
            errors.add_unknown(at, format!("--remove-source: there is no source {}", quoted(name)), name, known);
        }
    }
}
