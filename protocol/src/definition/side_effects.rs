//! Finds the features that a change of definitions affects although their own definitions stay the same.

use std::collections::{BTreeMap, BTreeSet};

use super::change::signatures;
use crate::plan::{MissingPolicy, Plan, ViewPlan};

/// One sentence for each view whose nulls change, and for each result whose column gets another name.
#[must_use]
pub fn side_effects(old: &Plan, new: &Plan) -> Vec<String> {
    let nulls = new.views.iter().filter_map(|view| changed_nulls(old.view(&view.name)?, view));
    nulls.chain(renamed_columns(old, new)).collect()
}

/// An entity is NOT_FOUND if it has no event in the view's longest window. Changing that window therefore changes when
/// the view's other features are null.
fn changed_nulls(before: &ViewPlan, now: &ViewPlan) -> Option<String> {
    // `None` is a lifetime window. With `missing: empty`, an entity is never NOT_FOUND.
    let [old_window, new_window] = [before, now].map(ViewPlan::longest_window);
    if old_window == new_window || [before.missing, now.missing].contains(&MissingPolicy::Empty) {
        return None;
    }

    // Equal signatures mean equal definitions. A result that uses only request values does not depend on events.
    let known = signatures(before);
    let results = signatures(now).into_iter().enumerate();
    let unchanged = results.filter(|(result, signature)| known.contains(signature) && !now.is_request_only(*result));
    let names: Vec<String> = unchanged.map(|(_, (name, _))| format!("`{name}`")).collect();
    if names.is_empty() {
        return None;
    }

    let grows = match (old_window, new_window) {
        (None, _) => false,
        (Some(_), None) => true,
        // The old end of a window is rounded down to its `hop`, so the window reaches back by up to `span + hop`.
        (Some(old), Some(new)) => new.span + new.hop > old.span + old.hop,
    };
    let null = "null (NOT_FOUND)";
    let empty = "the value of an empty window, such as 0";
    let [from, to] = if grows { [null, empty] } else { [empty, null] };
    // A tumbling window has a span of 0, and its length is the hop.
    let [was, is] = [old_window, new_window]
        .map(|window| window.map_or_else(|| "lifetime".to_owned(), |level| level.span.max(level.hop).to_string()));
    Some(format!(
        "feature view `{}`: its longest window changes from {was} to {is}, so for an entity whose last event falls between the two, {} change from {from} to {to}; use another view, or `missing: empty`",
        now.name,
        names.join(", ")
    ))
}

/// For each name of a result, the views that have it.
fn views_by_result(plan: &Plan) -> BTreeMap<&str, BTreeSet<&str>> {
    let mut views: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for view in plan.reads().readable_views() {
        for result in view.results() {
            views.entry(result).or_default().insert(view.name());
        }
    }
    views
}

/// A column is named `VIEW__RESULT` instead of `RESULT` if several requested views have that result. Adding or removing
/// a result in one view can therefore rename the column of another.
fn renamed_columns(old: &Plan, new: &Plan) -> Vec<String> {
    let [before, now] = [old, new].map(views_by_result);
    let mut lines = Vec::new();
    for (result, new_views) in &now {
        let Some(old_views) = before.get(result) else { continue };
        for view in old_views.intersection(new_views) {
            let full = format!("{view}__{result}");
            let gained_by = new_views.difference(old_views).next();
            // Views that are removed entirely rename nothing, because requests that name them are refused.
            let lost_by = old_views.difference(new_views).find(|other| new.reads().readable_index(other).is_some());
            let (other, from, to) = match (gained_by, lost_by) {
                (Some(other), _) => (other, *result, full.as_str()),
                (None, Some(other)) => (other, full.as_str(), *result),
                (None, None) => continue,
            };
            lines.push(format!(
                "the column `{from}` is renamed to `{to}` where `{view}` and `{other}` are both requested; request full names, which never change"
            ));
        }
    }
    lines
}
