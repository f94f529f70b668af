//! Determines how a backfill affects derived sources, and what to warn the user about (`docs/internals/protocols.md`,
//! section L, rules R11 and R13).
//!
//! A derived source enriches the events of its parent with values that are looked up in tables or views. A *fill* is
//! the first stage of a backfill, and computes these values for past events. Throughout this file, `served` is the plan
//! in force and `target` is the plan after the change.
//!
//! A *dated* table has a timestamp field, and so has past versions of its rows. An *import* supplies past events from
//! files. A view's aggregates are *columns*, grouped in *ladders*, and a column's `since` is the number of the
//! definition change that added it.

use std::collections::BTreeSet;

use featuregrid_protocol::backfill::BackfillRequest;
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::import::{ImportChange, ImportScope};
use featuregrid_protocol::plan::{FillPlan, LookupInput, Plan, SourcePlan, ViewPlan};
use featuregrid_protocol::time::Timestamp;

use super::needed_from;

/// The names of the served views that use looked-up values which the fills of `request` replace. Rebuilding these views
/// may outdate further ones.
#[must_use]
pub fn outdated_views(served: &Plan, target: &Plan, request: &BackfillRequest) -> BTreeSet<String> {
    // An import that only adds events replaces no lookups.
    if request.import.as_ref().is_some_and(|import| import.scope == ImportScope::Addition) {
        return BTreeSet::new();
    }

    let fills = FillPlan::all(served, target, request);
    let is_outdated = |view: &&ViewPlan| uses_replaced_lookups(served, target, request, view, fills.get(&view.source));
    target.views.iter().filter(is_outdated).map(|view| view.name.clone()).collect()
}

/// Whether `view` has aggregated an *input* (a looked-up field) whose past values change. `fill` is the fill of the
/// view's source, if there is one.
fn uses_replaced_lookups(
    served: &Plan,
    target: &Plan,
    request: &BackfillRequest,
    view: &ViewPlan,
    fill: Option<&FillPlan>,
) -> bool {
    let Some(derived) = target.sources.derived(view.source) else { return false };
    let Some(served_derived) = served.sources.derived(view.source) else { return false };
    // The source's maximum event time determines the oldest event that the view's windows need.
    let clock = request.sources.get(&view.source).map_or(Timestamp::MIN, |source| source.clock);
    let oldest_needed = needed_from(target.source_of(view), view.ladders.iter(), clock);
    // A repair is an automatic backfill that corrects approximate lookups.
    let is_repair = !request.fill.repair.is_empty();

    let is_replaced = |input: &LookupInput| {
        // A new input has no earlier values, and events that have left all windows do not matter.
        let recomputed_times = fill.and_then(|fill| fill.recomputed.get(&input.id));
        let is_recomputed =
            served_derived.has_input(input.id) && recomputed_times.is_some_and(|times| oldest_needed < times.end);
        let reads_repaired_view = is_repair && request.rebuild.contains(&derived.lookups[input.lookup].view);
        is_recomputed || reads_repaired_view
    };
    derived.inputs_of_view(view).any(is_replaced)
}

/// Whether rebuilding a served view with lookups would lose events that its windows include at `now`. If a feature is
/// already flagged as partial, no flag would reveal the loss.
#[must_use]
pub fn loses_events(served: &Plan, target: &Plan, view: &ViewPlan, now: Timestamp) -> bool {
    if !view.uses_lookups() {
        return false;
    }

    // Compare the time of the newest event that a feature lacks, with and without the rebuild.
    let missing_if_rebuilt = target.feature_coverage().newest_missing(view.source, target.index);
    view.features.iter().any(|feature| {
        let since = view.ladders[feature.ladder].columns[feature.column].since;
        let missing_as_served = served.feature_coverage().newest_missing(view.source, since);
        // `whole_after` is the time at which the window has moved past the missing events.
        missing_if_rebuilt > missing_as_served && feature.whole_after(missing_if_rebuilt) > now
    })
}

/// Whether an import can change the lookups of events that views have already aggregated. `clock` returns the maximum
/// event time (T) of a source.
pub fn changes_lookups(
    served: &Plan,
    import: &ImportChange,
    clock: impl Fn(SourceId, &SourcePlan) -> Timestamp,
) -> bool {
    let request = BackfillRequest { import: Some(import.clone()), ..BackfillRequest::default() };
    // An import changes no definitions, so the served plan is also the target.
    FillPlan::all(served, served, &request).iter().any(|(source, fill)| {
        let parent = served.sources.root_source(*source);
        let newest = clock(parent, &served.sources[parent]);
        // `outdated` has the event times at which the import changes a looked-up view. Times after the newest event
        // concern no event so far.
        fill.outdated.values().any(|times| times.start <= newest)
    })
}

/// Advice for a user whose load may have changed past rows of `table`. Returns `None` unless the table is dated and a
/// derived source looks it up.
#[must_use]
pub fn advice_after_load(plan: &Plan, table: &str) -> Option<String> {
    let is_dated = plan.source_of(plan.view(table)?).table()?.dated.is_some();
    if !is_dated {
        return None;
    }
    let readers = plan
        .derivations()
        .derived_sources()
        .into_iter()
        .filter(|id| plan.derivations().looked_up(*id).any(|view| view.name == table));
    let names = Vec::from_iter(readers.map(|id| plan.sources[id].name.as_str())).join(",");
    (!names.is_empty()).then(|| format!(
        "past events keep the rows that they looked up; after correcting past data, run `featuregrid apply DEFINITIONS --refill {names}`"
    ))
}

/// Finds a new table without past rows that replaces a table which a derived source has looked up, as after a rename.
#[must_use]
pub fn replacing_table<'p>(served: &Plan, target: &'p Plan) -> Option<&'p ViewPlan> {
    let in_target = target.derivations().derived_sources();
    let is_new_without_past = |view: &&ViewPlan| {
        let lacks_past = is_undated(target, view) || target.sources.has_row_key(view.source);
        lacks_past && served.table_of(view.source).is_none()
    };
    let in_both = served.derivations().derived_sources().into_iter().filter(|id| in_target.contains(id));
    let mut losing_a_table = in_both.filter(|id| drops_table_lookup(served, target, *id));
    losing_a_table.find_map(|id| target.derivations().looked_up(id).find(is_new_without_past))
}

/// Whether the derived source `id` stops looking up a table, or a source whose rows change.
fn drops_table_lookup(served: &Plan, target: &Plan, id: SourceId) -> bool {
    served.derivations().looked_up(id).any(|view| {
        let is_dropped = target.derivations().looked_up(id).all(|other| other.source != view.source);
        is_dropped && served.sources.has_table_log(view.source)
    })
}

/// Whether a view's state differs from a replay of its history: a column was added without a backfill and lacks earlier
/// events, or has counted events that a changed `event_id` would make duplicates.
fn differs_from_history(served: &Plan, target: &Plan, view: &ViewPlan) -> bool {
    let source = target.source_of(view);
    let has_other_ids = served.source(view.source).is_some_and(|before| before.event_id != source.event_id);
    let lacks_past = |since| {
        // The change that added the column was not a completed (*switched*) backfill, and the column lacks newer events
        // than the source itself does.
        !served.backfills.has_switched(since)
            && target.feature_coverage().newest_missing(view.source, since) > source.newest_missing(Timestamp::MIN)
    };

    let columns = view.ladders.iter().flat_map(|ladder| &ladder.columns);
    let mut existing_columns = columns.filter(|column| column.since < target.index);
    view.table.is_none() && existing_columns.any(|column| has_other_ids || lacks_past(column.since))
}

fn is_undated(plan: &Plan, view: &ViewPlan) -> bool {
    !plan.source_of(view).has_own_times()
}

/// Warns about the views among `added` that cannot tell what their rows were in the past. The derived source `name`
/// begins to look these views up.
fn warn_of_missing_past<'p>(
    target: &Plan,
    name: &str,
    added: impl Iterator<Item = &'p ViewPlan>,
    lines: &mut Vec<String>,
) {
    let (changing, others): (Vec<_>, Vec<_>) = added.partition(|view| target.sources.has_row_key(view.source));
    lines.extend(changing.iter().map(|view| {
        format!(
            "the rows of `{}` change, so the lookups of `{name}` from before their first load are flagged",
            view.name
        )
    }));
    // A fill counts the events that precede the versions in a topic, so only files need a warning in advance.
    let has_only_present_rows =
        |view: &&&ViewPlan| is_undated(target, view) && target.source_of(view).files().is_some();
    lines.extend(others.iter().filter(has_only_present_rows).map(|table| format!(
        "table `{}` has no `timestamp`, so the events of `{name}` from before its first load get the rows of that load",
        table.name
    )));
}

/// Warnings for the user about the lookups that `target` adds. `has_history` tells whether `history.every` is set.
#[must_use]
pub fn warnings(served: &Plan, target: &Plan, has_history: bool) -> Vec<String> {
    let mut lines = Vec::new();
    for id in target.derivations().derived_sources() {
        let name = &target.sources[id].name;
        let is_new = !served.derivations().derived_sources().contains(&id);

        let added = target.derivations().looked_up(id).filter(|view| {
            is_new || served.derivations().looked_up(id).all(|known| known.id != view.id || known.source != view.source)
        });
        warn_of_missing_past(target, name, added, &mut lines);

        for view in target.derivations().looked_up(id).filter(|view| differs_from_history(served, target, view)) {
            let view = &view.name;
            lines.push(format!("`{name}` looks up `{view}`, whose state contains different events from its history, so new lookups differ from past ones or need repairs; add --rebuild {view}"));
        }

        let longest_wait = |plan: &Plan| plan.sources.derived(id)?.lookups.iter().map(|lookup| lookup.wait).max();
        if !is_new
            && let Some(wait) = longest_wait(target)
            && longest_wait(served) < Some(wait)
        {
            lines.push(format!("a miss delays all views of `{name}` by {wait}, even during the backfill"));
        }
        if is_new && !has_history {
            lines.push(format!(
                "`{name}`, its parent and everything it looks up have an event history in the object store, although `history.every` is off"
            ));
        }
    }
    lines
}
