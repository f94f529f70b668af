//! Resolves the entries of feature services to ordered lists of results.
//!
//! A result is one named output of a view. The entry `card` selects all results of that view, and `card:count_1h`
//! selects one.

use std::collections::BTreeMap;

use crate::definition::draft::{DefinitionsDraft, ServiceDraft};
use crate::diagnostics::errors::{ErrorCollector, quoted};
use crate::diagnostics::location::LocatedText;
use crate::plan::{Plan, ServicePlan, ServiceResult};

/// Reports entries that name an unknown view.
pub(super) fn check_views(draft: &DefinitionsDraft, errors: &mut ErrorCollector) {
    // The section of views is invalid, so their names are unknown.
    if draft.views.is_none() {
        return;
    }

    let joined = draft.joined_views.iter().map(|view| view.name.value.as_str());
    let names: Vec<&str> = draft.view_names().chain(joined).collect();
    for entry in draft.services.iter().flat_map(|service| &service.entries) {
        let (view, _) = split(entry);
        if !names.contains(&view) {
            errors.add_unknown(
                entry.at,
                format!("there is no feature view {}", quoted(view)),
                view,
                names.iter().copied(),
            );
        }
    }
}

/// Resolves a service. Unknown views are reported by [`check_views`].
pub(super) fn resolve(service: &ServiceDraft, plan: &Plan, errors: &mut ErrorCollector) -> ServicePlan {
    let mut results: Vec<ServiceResult> = Vec::new();
    // Maps each result name to the view that first provided it.
    let mut seen: BTreeMap<&str, usize> = BTreeMap::new();
    for entry in &service.entries {
        let (name, wanted) = split(entry);
        let Some(view_index) = plan.reads().readable_index(name) else { continue };
        let view = plan.reads().readable(view_index);

        // The name of a sequence (a list of records) selects the results of all its fields.
        let is_selected = |index: usize, result_name: &str| match wanted {
            Some(wanted) => wanted == result_name || view.sequence_of(index) == Some(wanted),
            None => true,
        };
        let mut selected =
            view.results().enumerate().filter(|&(index, result_name)| is_selected(index, result_name)).peekable();
        if let Some(wanted) = wanted
            && selected.peek().is_none()
        {
            let message = format!("there is no result {} in feature view {}", quoted(wanted), quoted(name));
            errors.add_unknown(entry.at, message, wanted, view.results());
        }

        for (result, result_name) in selected {
            let first_provider = *seen.entry(result_name).or_insert(view_index);
            let is_new = first_provider == view_index && !results.contains(&ServiceResult { view: view_index, result });
            if !is_new {
                // Report one duplicate per entry; its other results often have the same error.
                report_duplicate(
                    service,
                    entry,
                    result_name,
                    plan.reads().readable(first_provider).name(),
                    view.name(),
                    errors,
                );
                break;
            }
            results.push(ServiceResult { view: view_index, result });
        }
    }
    ServicePlan { name: service.name.value.clone(), results }
}

/// Splits `view` or `view:result`.
fn split(entry: &LocatedText) -> (&str, Option<&str>) {
    match entry.value.split_once(':') {
        Some((view, result)) => (view, Some(result)),
        None => (&entry.value, None),
    }
}

fn report_duplicate(
    service: &ServiceDraft,
    entry: &LocatedText,
    name: &str,
    before: &str,
    view: &str,
    errors: &mut ErrorCollector,
) {
    let owner = quoted(&service.name.value);
    let shown = quoted(name);
    let message = if before == view {
        format!("feature service {owner}: {shown} of {} is listed twice; remove one of the entries", quoted(view))
    } else {
        format!(
            "feature service {owner}: both {} and {} have a result {shown}; rename the feature in one of them, for example to `{view}_{name}`, or list individual results, for example `{view}:NAME`",
            quoted(before),
            quoted(view)
        )
    };
    errors.add(entry.at, message);
}
