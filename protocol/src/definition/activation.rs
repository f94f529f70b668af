//! Computes the plan that follows each entry of the control log. Nodes, tools and the simulator all use this code.
//!
//! Most entries are just compiled. A backfill takes two entries. The first keeps the served plan, and adds hidden
//! *prepared views* in which the new state (ladders of tiles) is built from past events. The second is the *switch*,
//! which replaces the served plan with the backfill's *target* plan.
//!
//! An entry takes effect at an activation point, `at`, which has an offset and a maximum event time for each partition.
//!
//! A source's `past` has the facts that do not follow from its current definition, such as its imports from files.
//!
//! A *derived source* extends the events of its parent with looked-up values, and a loader writes them to a log with
//! the parent's offsets. The lookups of earlier events are computed by a *fill*, the first stage of a backfill.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::compile::prepared_id;
use super::entry::EntryCompiler;
use super::owned::CLUSTER_FILE;
use super::source_changes;
use crate::backfill::{BackfillEnd, BackfillRequest, PartitionBackfill};
use crate::control::{ControlChange, ControlEntry};
use crate::diagnostics::errors::DefinitionErrors;
use crate::erasure::Erasure;
use crate::format_level::FormatLevel;
use crate::ids::{ControlIndex, Offset, PartitionId, SourceId};
use crate::import::{ImportScope, ImportedPast, LogCutover};
use crate::plan::{
    BackfillPlan, EarlierTimeRules, FeaturePlan, FillPlan, LadderPlan, LostRows, Plan, SourcePast, SourcePlan,
    ViewBackfill, ViewPlan,
};
use crate::position::{ActivationPoint, LogCursor};
use crate::shared::SharedVec;
use crate::time::Timestamp;

/// The plan from `entry` on, which was activated at `at` and `level`.
///
/// # Errors
/// The entry's text does not compile, although the proposing node has checked it.
pub fn next_plan(
    previous: Option<&Plan>,
    entry: &ControlEntry,
    level: FormatLevel,
    at: &ActivationPoint,
) -> Result<Plan, DefinitionErrors> {
    next_plan_with(previous, entry, level, at, |compiler, text| compiler.compile(text, CLUSTER_FILE))
}

/// Like [`next_plan`], but calls `compile` if a text must be compiled.
pub(super) fn next_plan_with(
    previous: Option<&Plan>,
    entry: &ControlEntry,
    level: FormatLevel,
    at: &ActivationPoint,
    compile: impl FnOnce(EntryCompiler<'_>, &str) -> Result<Plan, DefinitionErrors>,
) -> Result<Plan, DefinitionErrors> {
    let index = entry.index;
    // A derived source and its parent must change at the same offsets.
    let at = &previous.map_or_else(|| at.clone(), |previous| previous.derivations().aligned(at));
    let mut plan = match (&entry.change, previous) {
        (change, Some(served)) if let Some(request) = change.backfill_request() => {
            let compiler = EntryCompiler { backfill: Some(&request), ..EntryCompiler::new(previous, index) };
            let target = super::backfill_target(&request, served, index, || compile(compiler, &request.definitions))?;
            begin(served, request, target, level, at)
        }
        (ControlChange::EndBackfill { end, .. }, Some(served)) => match served.backfill() {
            Some(backfill) if *end == BackfillEnd::Switched => switch(served, backfill, index, at),
            // The backfill was cancelled or has failed.
            _ => without_backfill(served, index),
        },
        (change, _) => compile(EntryCompiler::new(previous, index), change.definitions())?,
    };

    if let Some(request) = entry.change.erasure().cloned() {
        let mut reach = plan.erasure_rules().reach(level, at, request.time);
        if let ControlChange::EraseUnread { unread, .. } = &entry.change {
            reach.unread.extend(unread);
        }
        plan.add_erasure(Erasure { index, request, at: at.offsets.clone(), sources: plan.sources.len(), reach });
    }
    if let ControlChange::TruncatedGenesis { newest_deleted, .. } = &entry.change {
        // This is the first entry of a cluster whose topics had already deleted records. Each source remembers up to
        // which event time its events may be missing.
        for (id, source) in (0..).map(SourceId).zip(&mut plan.sources) {
            match newest_deleted.get(&id) {
                Some(newest) if source.has_row_topic() => {
                    source.past.lost_rows = Some(LostRows::before_first_load(source, *newest));
                }
                Some(newest) => source.past.newest_deleted = *newest,
                None => {}
            }
        }
        // A derived source lacks the same events as its parent.
        plan.inherit_pasts();
        // Record in the plan's coverage that the features are complete only after these times.
        plan.cover_from_start();
    }
    if let ControlChange::LostRows { source, lost, .. } = entry.change {
        plan.sources[source].past.note_lost_rows(lost);
    }
    if let ControlChange::Sources { change, .. } = &entry.change {
        source_changes::apply(&mut plan, change, at);
    }
    source_changes::settle_successors(&mut plan, at);
    source_changes::end_removed(&mut plan, at);
    remember_earlier_rules(&mut plan, previous, at);
    remember_unflagged_rows(&mut plan, previous, level, at);
    Ok(plan.activated_at(level, at))
}

/// The served plan as the plan of entry `index`. A running backfill is recorded as ended without a switch.
fn without_backfill(served: &Plan, index: ControlIndex) -> Plan {
    Plan { index, backfills: served.backfills.after_end(false), ..served.clone() }
}

/// For each source whose lateness or deduplication rules change at `at`, records the rules of the earlier records.
fn remember_earlier_rules(plan: &mut Plan, previous: Option<&Plan>, at: &ActivationPoint) {
    for (source, before) in plan.sources.iter_mut().zip(previous.iter().flat_map(|plan| &plan.sources)) {
        let spans = |source: &SourcePlan| (source.lateness_horizon(), source.id_retention());
        if spans(source) != spans(before) {
            let (lateness_horizon, id_retention) = spans(before);
            let maxima = at.maxima.clone();
            source.past.earlier_rules.push(EarlierTimeRules { lateness_horizon, id_retention, maxima });
        }
    }
}

/// At the upgrade to [`FormatLevel::UNDECIDED_FILTERS`], records which changing and imported rows precede it.
fn remember_unflagged_rows(plan: &mut Plan, previous: Option<&Plan>, level: FormatLevel, at: &ActivationPoint) {
    let sources = plan.sources.iter_mut().zip(previous.iter().flat_map(|plan| &plan.sources));
    for (id, (source, before)) in (0..).map(SourceId).zip(sources) {
        let is_raised = before.level < FormatLevel::UNDECIDED_FILTERS && level >= FormatLevel::UNDECIDED_FILTERS;
        if is_raised && source.has_row_key() {
            // The maximum event time of a table log is at least the load time of each of its records.
            source.past.unflagged_until = at.max_event_time(id);
        }
        if is_raised && let Some(import) = &source.past.import {
            source.past.unflagged_import_rows = import.rows();
        }
    }
}

/// Starts a backfill: returns the served plan, extended by the prepared views and the new sources that they need.
fn begin(served: &Plan, request: BackfillRequest, mut target: Plan, level: FormatLevel, at: &ActivationPoint) -> Plan {
    let index = target.index;
    for source in &mut target.sources {
        source.level = level;
    }
    record_import_cutover(&mut target, &request, level, at);
    // Pass each parent's import, now with its cutover, on to its derived sources.
    target.inherit_pasts();
    let at = &start_derived_sources(served, &mut target, at);

    let (views, partitions) = backfill_work(&request, &target, at);

    // The new backfill replaces any that is running.
    let mut plan = without_backfill(served, index);
    add_pending_sources(&mut plan, &target);
    hide_table_loads(&mut plan, &target, &views);

    // Past events are delivered in separate backfill partitions, in which each backfill has its own interval of
    // offsets. Reserve one that is large enough for the longest partition or import.
    let imported = target.sources.iter().filter_map(|source| source.past.import.as_ref()).map(ImportedPast::rows);
    let longest = at.offsets.0.values().copied().chain(imported).max().unwrap_or(0);
    let offsets = plan.backfills.begin(level, longest);
    plan.backfills.running = Some(Arc::new(BackfillPlan {
        index,
        offsets,
        at: at.clone(),
        fills: FillPlan::all(served, &target, &request),
        request,
        target,
        views,
        first_view: plan.served_views().count(),
        partitions,
    }));
    plan
}

/// What a backfill has to do: the prepared views that it builds, and the partitions that it reads for them.
fn backfill_work(
    request: &BackfillRequest,
    target: &Plan,
    at: &ActivationPoint,
) -> (Vec<ViewPlan>, BTreeMap<PartitionId, PartitionBackfill>) {
    let mut partitions = request.partitions.clone();
    let views = if let Some(import) = &request.import
        && import.scope == ImportScope::Addition
    {
        prepare_all_ladders(target, import.source, &partitions)
    } else {
        select_backfilled_partitions(&mut partitions, target, at);
        prepare_new_ladders(target, &partitions)
    };

    // Drop the partitions that have nothing to read between the start of the backfill and this entry.
    partitions.retain(|partition, read| partition.is_import() || read.start.next < at.offsets.get(*partition));
    read_derived_from_history(&mut partitions, target, at);
    (views, partitions)
}

/// Records where the log was when the request's import began, because the files may lack the records that are appended
/// later. Lower format levels have no such cutover.
fn record_import_cutover(target: &mut Plan, request: &BackfillRequest, level: FormatLevel, at: &ActivationPoint) {
    if level >= FormatLevel::IMPORT_INTERVALS
        && let Some(import) = &request.import
    {
        let past = &mut target.sources[import.source].past;
        past.import = past
            .import
            .as_ref()
            .map(|imported| imported.cut_over(&LogCutover::new(import.source, at, &import.log_ends)));
    }
}

/// The prepared views for an import that only adds events to `source`. The events affect every ladder in the views of
/// that source and of its derived sources.
fn prepare_all_ladders(
    target: &Plan,
    source: SourceId,
    partitions: &BTreeMap<PartitionId, PartitionBackfill>,
) -> Vec<ViewPlan> {
    let affected = target.views.iter().filter(|view| target.sources.root_source(view.source) == source);
    affected.map(|view| prepared(view, 0, target.index, partitions)).collect()
}

/// The prepared views for the ladders that `target` introduces. In each view, these follow the existing ladders.
fn prepare_new_ladders(target: &Plan, partitions: &BTreeMap<PartitionId, PartitionBackfill>) -> Vec<ViewPlan> {
    let index = target.index;
    let is_existing = |ladder: &&LadderPlan| ladder.columns.iter().any(|column| column.since < index);
    let existing = |view: &ViewPlan| view.ladders.iter().take_while(is_existing).count();
    backfilled_views(target).map(|view| prepared(view, existing(view), index, partitions)).collect()
}

fn backfilled_views(target: &Plan) -> impl Iterator<Item = &ViewPlan> {
    target.served_views().filter(move |view| view.is_backfilled_at(target.index))
}

/// Leaves in `partitions` exactly those that feed a backfilled view. One that the request lacks is read from offset 0.
fn select_backfilled_partitions(
    partitions: &mut BTreeMap<PartitionId, PartitionBackfill>,
    target: &Plan,
    at: &ActivationPoint,
) {
    for partition in at.offsets.0.keys() {
        partitions.entry(*partition).or_insert(PartitionBackfill::from_offset(0));
    }
    partitions.retain(|partition, _| backfilled_views(target).any(|view| view.source == partition.source()));
}

/// A backfill reads a partition from the event history (the archive in the object store) up to `history_end`, and from
/// the log from `log_start` on. For derived sources, both are moved to `at`, because the fill waits until the history
/// has all earlier records.
fn read_derived_from_history(
    partitions: &mut BTreeMap<PartitionId, PartitionBackfill>,
    target: &Plan,
    at: &ActivationPoint,
) {
    for (partition, read) in partitions.iter_mut().filter(|(id, _)| target.sources.is_derived(id.source())) {
        read.history_end = at.offsets.get(*partition);
        read.log_start = read.history_end;
    }
}

/// Adds the new sources of `target` to `plan` as pending: they are ingested, but not served before the switch.
pub(super) fn add_pending_sources(plan: &mut Plan, target: &Plan) {
    let pending = |source: &SourcePlan| SourcePlan {
        past: SourcePast { is_pending: true, ..source.past.clone() },
        ..source.clone()
    };
    let existing = plan.sources.len();
    plan.sources.extend(target.sources.iter().skip(existing).map(pending));

    for id in target.derivations().derived_sources() {
        if plan.sources[id].past.is_pending {
            // The derived source's loader must decode records as the parent's active definition does.
            let parent = &plan.sources[target.sources.root_source(id)];
            plan.sources[id] =
                SourcePlan { format: parent.format.clone(), undated: parent.undated, ..pending(&target.sources[id]) };
            // `fill` names the backfill whose stored lookups the source uses. The copy from `target` names this
            // backfill, whose lookups do not exist yet. The switch brings the name back.
            plan.sources[id].past.derived.fill = None;
        }
    }
}

/// Hides the rows that the backfill loads into the tables among `prepared_views`, until the switch.
fn hide_table_loads(plan: &mut Plan, target: &Plan, prepared_views: &[ViewPlan]) {
    for table in prepared_views.iter().filter(|view| view.table.is_some()) {
        let source = &mut plan.sources[table.source];
        // A row view is the internal table of a source with `row_key`.
        if table.is_row_view() {
            // The source may be left from a cancelled attempt, and any of its settings may have changed since. So take
            // the target's settings and its key definitions (for erasures), and preserve the rest of `past`.
            let keys = target.source_of(table).past.keys.clone();
            *source =
                SourcePlan { past: SourcePast { keys, ..source.past.clone() }, ..target.source_of(table).clone() };
        }
        // Records that are loaded for a backfill in this set are not served.
        source.past.unserved_stages.insert(target.index);
    }
}

/// Starts each derived source that has no loader yet at the offsets of its parent. Returns `at`, extended by the
/// partitions of these sources.
fn start_derived_sources(served: &Plan, target: &mut Plan, at: &ActivationPoint) -> ActivationPoint {
    let mut at = at.clone();
    let lacks_loader = |id: &SourceId| served.derivations().declaring(*id).next().is_none();
    for source in target.derivations().derived_sources().into_iter().filter(lacks_loader) {
        // Advance the source's partitions in `at` to those of its parent. The derived log begins there.
        at.raise_source(source, target.sources.root_source(source));
        let offsets = at.offsets.0.iter().filter(|(partition, _)| partition.source() == source);
        let start = offsets.map(|(partition, next)| {
            let max = at.maxima.get(partition).copied().unwrap_or(Timestamp::MIN);
            (partition.number(), LogCursor { next: *next, max })
        });
        target.sources[source].past.derived.start = start.collect();
    }
    at
}

/// The hidden view in which entry `index` prepares all but the first `existing` ladders of `view`.
fn prepared(
    view: &ViewPlan,
    existing: usize,
    index: ControlIndex,
    partitions: &BTreeMap<PartitionId, PartitionBackfill>,
) -> ViewPlan {
    let id = prepared_id(view.id, index);
    // Without the existing ladders, the others move to the front. Features of existing ladders are omitted.
    let moved =
        |feature: &FeaturePlan| Some(FeaturePlan { ladder: feature.ladder.checked_sub(existing)?, ..feature.clone() });
    let of_source = partitions.iter().filter(|(partition, _)| partition.source() == view.source);
    // The offsets that the backfill reads. The end is not known yet, so `switch` sets it.
    let intervals = of_source.map(|(partition, read)| (*partition, read.start.next..Offset::MAX)).collect();
    let features = match existing {
        0 => view.features.clone(),
        _ => view.features.iter().filter_map(moved).collect(),
    };

    ViewPlan {
        id,
        ladders: view.ladders[existing..].to_vec(),
        features,
        derived: SharedVec::default(),
        // `ids` is the id under which the view stores event ids for deduplication.
        backfilled: Some(ViewBackfill { since: index, ids: id, intervals }),
        ..view.clone()
    }
}

/// Ends a backfill successfully: returns its target as the plan of entry `index`.
fn switch(served: &Plan, backfill: &BackfillPlan, index: ControlIndex, at: &ActivationPoint) -> Plan {
    let mut plan = Plan { index, backfills: served.backfills.after_end(true), ..backfill.target.clone() };
    // A new sink sends nothing for the events before the switch (trace G8 in docs/internals/protocols.md).
    for sink in plan.sinks.iter_mut().filter(|sink| sink.since == backfill.index) {
        Arc::make_mut(sink).since = index;
    }

    // Record in each view which offsets the backfill has read.
    for view in plan.views.iter_mut().filter(|view| view.is_backfilled_at(backfill.index)) {
        let Some(hidden) = backfill.views.iter().find(|hidden| hidden.name == view.name) else { continue };
        let Some(this_backfill) = &hidden.backfilled else { continue };
        let Some(all_backfills) = &mut view.backfilled else { continue };
        for (partition, interval) in &this_backfill.intervals {
            all_backfills.intervals.push((*partition, interval.start..at.offsets.get(*partition)));
        }
    }
    plan
}
