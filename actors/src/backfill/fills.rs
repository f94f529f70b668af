//! What the fills of derived sources add to a backfill (PROTOCOLS L R11 and R13).

use std::collections::BTreeSet;

use featuregrid_protocol::backfill::BackfillRequest;
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::import::{ImportChange, ImportScope};
use featuregrid_protocol::plan::{FillPlan, LookupInput, Plan, SourcePlan, ViewPlan};
use featuregrid_protocol::time::Timestamp;

use super::needed_from;

/// The served views that have values which the fills of a request replace. Rebuilding them may outdate further ones.
#[must_use]
pub fn outdated_views(served: &Plan, target: &Plan, request: &BackfillRequest) -> BTreeSet<String> {
    if request.import.as_ref().is_some_and(|import| import.scope == ImportScope::Addition) {
        return BTreeSet::new();
    }
    let fills = FillPlan::all(served, target, request);
    let is_outdated = |view: &&ViewPlan| {
        let (Some(derived), Some(before)) = (target.derived(view.source), served.derived(view.source)) else {
            return false;
        };
        let clock = request.sources.get(&view.source).map_or(Timestamp::MIN, |source| source.clock);
        let from = needed_from(target.source_of(view), view.ladders.iter(), clock);
        let is_replaced = |input: &LookupInput| {
            let times = fills.get(&view.source).and_then(|fill| fill.recomputed.get(&input.id));
            let inherits =
                !request.fill.repair.is_empty() && request.rebuild.contains(&derived.lookups[input.lookup].view);
            before.has_input(input.id) && times.is_some_and(|times| from < times.end) || inherits
        };
        derived.inputs_of_view(view).any(is_replaced)
    };
    target.views.iter().filter(is_outdated).map(|view| view.name.clone()).collect()
}

/// Whether a served view with lookups has events at `now` that it would lack if it were rebuilt. A feature that is partial
/// already would show that by no flag.
#[must_use]
pub fn loses_events(served: &Plan, target: &Plan, view: &ViewPlan, now: Timestamp) -> bool {
    let missing = target.newest_missing(view.source, target.index);
    view.uses_lookups()
        && view.features.iter().any(|feature| {
            let since = view.ladders[feature.ladder].columns[feature.column].since;
            missing > served.newest_missing(view.source, since) && feature.whole_after(missing) > now
        })
}

/// Whether the lookup of an event that views already have can see an import. `clock` returns the T of a source.
pub fn changes_lookups(
    served: &Plan,
    import: &ImportChange,
    clock: impl Fn(SourceId, &SourcePlan) -> Timestamp,
) -> bool {
    let request = BackfillRequest { import: Some(import.clone()), ..BackfillRequest::default() };
    FillPlan::all(served, served, &request).iter().any(|(source, fill)| {
        let parent = served.root_source(*source);
        let newest = clock(parent, &served.sources[usize::from(parent.0)]);
        fill.outdated.values().any(|times| times.start <= newest)
    })
}

/// What a user should know about the lookups that `target` adds.
#[must_use]
pub fn warnings(served: &Plan, target: &Plan) -> Vec<String> {
    let mut lines = Vec::new();
    for id in target.derived_sources() {
        let name = &target.sources[usize::from(id.0)].name;
        let is_new = !served.derived_sources().contains(&id);
        let is_undated = |view: &&ViewPlan| target.source_of(view).table.as_ref().is_some_and(|it| it.dated.is_none());
        let added = target.looked_up(id).filter(|view| is_new || served.looked_up(id).all(|it| it.id != view.id));
        lines.extend(added.filter(is_undated).map(|table| format!(
            "table `{}` has no `timestamp`, so the events of `{name}` from before its first load get the rows of that load",
            table.name
        )));
        lines.extend(is_new.then(|| format!(
            "`{name}`, its parent and all that it looks up have an event history in the object store, even if `history.every` is off"
        )));
    }
    lines
}
