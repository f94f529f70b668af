//! Finds the features that a change of definitions affects although it does not touch them.

use std::collections::{BTreeMap, BTreeSet};

use super::change::signatures;
use crate::plan::{MissingPolicy, Plan, ViewPlan};

/// One sentence for each view whose nulls change, and for each result whose column gets another name.
#[must_use]
pub fn side_effects(old: &Plan, new: &Plan) -> Vec<String> {
    let nulls = new.views.iter().filter_map(|view| changed_nulls(old.view(&view.name)?, view));
    nulls.chain(renamed_columns(old, new)).collect()
}

fn changed_nulls(before: &ViewPlan, now: &ViewPlan) -> Option<String> {
    let [was, is] = [before, now].map(ViewPlan::longest_window);
    if was == is || [before.missing, now.missing].contains(&MissingPolicy::Empty) {
        return None;
    }
    let known = signatures(before);
    let results = signatures(now).into_iter().enumerate();
    let unchanged = results.filter(|(result, signature)| known.contains(signature) && !now.is_request_only(*result));
    let names: Vec<String> = unchanged.map(|(_, (name, _))| format!("`{name}`")).collect();
    let grows = was.is_some_and(|was| is.is_none_or(|is| is.span + is.hop > was.span + was.hop));
    let mut states = ["null (NOT_FOUND)", "the value of an empty window, such as 0"];
    if !grows {
        states.reverse();
    }
    let [from, to] = states;
    let [was, is] =
        [was, is].map(|level| level.map_or_else(|| "lifetime".to_owned(), |it| it.span.max(it.hop).to_string()));
    (!names.is_empty()).then(|| format!(
        "feature view `{}`: its longest window changes from {was} to {is}, so for an entity whose last event lies between the two, {} change from {from} to {to}; use another view, or `missing: empty`",
        now.name,
        names.join(", ")
    ))
}

/// For each name of a result, the views that have it.
fn views_by_result(plan: &Plan) -> BTreeMap<&str, BTreeSet<&str>> {
    let mut views: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for view in plan.readable_views() {
        for result in view.results() {
            views.entry(result).or_default().insert(view.name());
        }
    }
    views
}

fn renamed_columns(old: &Plan, new: &Plan) -> Vec<String> {
    let [before, now] = [old, new].map(views_by_result);
    let mut lines = Vec::new();
    for (result, [were, are]) in now.iter().filter_map(|(result, are)| Some((result, [before.get(result)?, are]))) {
        for view in were.intersection(are) {
            let full = format!("{view}__{result}");
            let added = are.difference(were).next().map(|other| (other, *result, &*full));
            // Requests that name a removed view are refused.
            let mut lost = were.difference(are).filter(|other| new.readable_index(other).is_some());
            if let Some((other, from, to)) = added.or(lost.next().map(|other| (other, &*full, *result))) {
                lines.push(format!(
                    "the column `{from}` is renamed to `{to}` where `{view}` and `{other}` are both requested; request full names, which never change"
                ));
            }
        }
    }
    lines
}
