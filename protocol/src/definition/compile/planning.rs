//! Decides how a view stores its aggregates, so that a change of the definitions loses as little state as possible.
//!
//! - A *result* is one feature with one window.
//! - A *measure* is what a feature aggregates: a filter and an input. Measure 0 always counts the view's rows.
//! - A *tile* aggregates one slice of time. The length of the slice is the *hop*.
//! - A *ladder* holds an entity's tiles, with one *level* for each hop.
//! - A *column* of a ladder has the accumulators (sum, maximum and so on) of one measure.
//! - A *control entry* is a change of the definitions. A column's `since` is the index of the entry that added it.
//!
//! Planning has three steps:
//!
//! 1. Assign each result to an existing ladder whose levels cover its window. The levels of a ladder never change.
//! 2. Create ladders for the remaining results, one for each `LadderKind`.
//! 3. Add columns for missing accumulators, and drop what no result uses.
//!
//! A *backfill* computes new ladders from past events, and adds no column to an existing ladder. So in a backfill, step
//! 1 accepts a new result only if an existing column already has all events of its window.
//!
//! For example, a view has had a sum over 24h since index 0, and entry 3 adds a maximum over 24h. Without a backfill,
//! the existing ladder gets a column for the maximum, with the events since index 3. With one, the maximum gets a new
//! ladder, which is filled from past events.

use std::collections::{BTreeMap, BTreeSet};

use super::canonical::prepared_id;
use super::ladder::{self, WindowRequirement};
use super::view::{ResolvedResult, ResolvedView};
use crate::backfill::BackfillRequest;
use crate::diagnostics::errors::{ErrorCollector, quoted};
use crate::format_level::FormatLevel;
use crate::ids::{ColumnId, ControlIndex};
use crate::limits;
use crate::mutations::{Mutation, enabled};
use crate::plan::{
    AccumulatorSet, CalendarWindow, ColumnPlan, ExponentialDecay, FeaturePlan, LadderPlan, LargestEntity, LargestPage,
    Measure, Plan, ViewBackfill, ViewPlan, Window, first_whole_time,
};
use crate::time::{Span, Timestamp};

/// The properties that all windows of a ladder must share: [`LadderPlan::exact`] and [`LadderPlan::quarters`].
#[derive(Clone, Copy, PartialEq, Eq)]
struct LadderKind {
    /// Exact windows need tiles that store single rows.
    exact: bool,
    /// Calendar quarters and years need tiles that are the quarters of their time zone.
    quarters: Option<CalendarWindow>,
}

/// Plans a view as control entry `index`, which may begin a backfill. `slack` is the source's setting of that name,
/// which lengthens the retention of tiles.
pub(super) fn plan(
    view: ResolvedView,
    previous: Option<&Plan>,
    slack: Span,
    index: ControlIndex,
    backfill: Option<&BackfillRequest>,
    errors: &mut ErrorCollector,
) -> ViewPlan {
    let previous_view = previous.and_then(|plan| plan.views.iter().find(|before| before.id == view.id));
    let reusable_view = previous_view.filter(|before| can_reuse_state(before, &view, previous, backfill));

    // Assign each result to an existing ladder, if one covers it.
    let mut candidates: Vec<CandidateLadder> = reusable_view.map_or(Vec::new(), CandidateLadder::all);
    let backfill_clock =
        backfill.map(|request| request.sources.get(&view.source).map_or(Timestamp::MIN, |source| source.clock));
    let earlier = previous.zip(reusable_view).map(|(plan, view)| EarlierView { plan, view, backfill_clock });
    let mut assignments: Vec<Option<usize>> =
        view.results.iter().map(|result| earlier.as_ref()?.choose(&candidates, &view, result)).collect();
    // If existing and new ladders together would exceed the limit, a backfill rebuilds all of them.
    if backfill.is_some() && count_ladders(&view, &assignments) > limits::LADDERS_PER_VIEW_MAX {
        assignments.fill(None);
    }

    add_new_ladders(&view, &mut assignments, &mut candidates, errors);

    let (ladders, final_indexes) = finish_ladders(&view, candidates, &assignments, index);
    check_bounds(&view, &ladders, slack, errors);
    check_ttl(&view, slack, errors);

    let backfilled = backfilled(&view, &ladders, previous_view, backfill.map(|_| index));
    let features = view.results.iter().zip(assignments).filter_map(|(result, assignment)| {
        let ladder = *final_indexes.get(&assignment?)?;
        plan_feature(&view, result, &ladders, ladder)
    });
    ViewPlan {
        id: view.id,
        features: features.collect(),
        derived: view.derived.into(),
        request: view.request,
        name: view.name.value,
        entity: view.entity,
        source: view.source,
        keys: view.keys,
        filter: view.filter,
        max_age: view.max_age,
        missing: view.missing,
        measures: view.measures.into(),
        ladders,
        backfilled,
        table: None,
        is_label: view.is_label,
    }
}

/// The number of existing ladders in `assignments`, plus one new ladder for each kind among the unassigned results.
fn count_ladders(view: &ResolvedView, assignments: &[Option<usize>]) -> usize {
    // An existing ladder is identified by `Ok(index)`, and a new one by `Err(kind)`.
    count_distinct(view.results.iter().zip(assignments).map(|(result, at)| at.ok_or(result.ladder_kind())))
}

/// Adds the columns that the results need, and drops the candidates that no result uses. Returns the remaining ladders,
/// and a map from their indexes in `candidates` to their final ones.
fn finish_ladders(
    view: &ResolvedView,
    mut candidates: Vec<CandidateLadder>,
    assignments: &[Option<usize>],
    index: ControlIndex,
) -> (Vec<LadderPlan>, BTreeMap<usize, usize>) {
    for (result, assignment) in view.results.iter().zip(assignments) {
        if let Some(assignment) = assignment {
            candidates[*assignment].assign(view, result, index);
        }
    }

    let mut ladders = Vec::new();
    let mut final_indexes = BTreeMap::new();
    for (at, mut candidate) in candidates.into_iter().enumerate().filter(|(_, candidate)| !candidate.wanted.is_empty())
    {
        candidate.add_row_column(view, index);
        candidate.add_mark_columns(view, index);
        final_indexes.insert(at, ladders.len());
        ladders.push(candidate.ladder());
    }
    (ladders, final_indexes)
}

/// Binds a result to the first column of its ladder that has its measure and the needed accumulators.
fn plan_feature(
    view: &ResolvedView,
    result: &ResolvedResult,
    ladders: &[LadderPlan],
    ladder: usize,
) -> Option<FeaturePlan> {
    let answers = |column: &ColumnPlan| column.measure == result.measure && column.accumulators.has(view.needs(result));
    let column = ladders[ladder].columns.iter().position(answers)?;
    Some(FeaturePlan {
        name: result.named.name.value.clone(),
        operator: result.operator,
        ladder,
        column,
        window: result.named.window,
        shift: result.named.shift,
        default: result.default.clone(),
        field: result.field.clone(),
    })
}

/// Whether `view` may keep the state of `before`, its version in the `previous` plan.
fn can_reuse_state(
    before: &ViewPlan,
    view: &ResolvedView,
    previous: Option<&Plan>,
    backfill: Option<&BackfillRequest>,
) -> bool {
    // The id of measure 0 depends on the view's keys and filter, which determine the rows.
    let rows_id = |measures: &[Measure]| measures.first().map(|measure| measure.id);
    // The name of the source is part of that id too, but a replaced source has the name of its successor.
    if rows_id(&before.measures) != rows_id(&view.measures) || before.source != view.source {
        return false;
    }
    if backfill.is_some_and(|request| request.rebuild.contains(&before.name)) {
        return false;
    }

    let has_row_key = previous.is_some_and(|plan| plan.sources.has_row_key(view.source));
    // The mutation is a deliberate bug that only tests enable.
    if !has_row_key || enabled(Mutation::U8KeepsColumns) {
        return true;
    }
    // With `row_key`, a replaced row is subtracted from the state, unless a measure rejects the row. With other
    // measures, the subtracted rows could differ from the added ones (trace U8 in docs/internals/protocols.md).
    let ids = |measures: &[Measure]| BTreeSet::from_iter(measures.iter().map(|measure| measure.id));
    ids(&before.measures) == ids(&view.measures)
}

/// Creates one new ladder of each kind for the unassigned results. `assignments` has each result's index in
/// `candidates`.
fn add_new_ladders(
    view: &ResolvedView,
    assignments: &mut [Option<usize>],
    candidates: &mut Vec<CandidateLadder>,
    errors: &mut ErrorCollector,
) {
    let mut kinds = [false, true].map(|exact| LadderKind { exact, quarters: None }).to_vec();
    kinds.extend(view.results.iter().map(|result| result.ladder_kind()).filter(|kind| kind.quarters.is_some()));

    // A kind may be listed repeatedly. The repetitions find no unassigned result, and add nothing.
    for kind in kinds {
        let needs_ladder = |at: &usize| assignments[*at].is_none() && view.results[*at].ladder_kind() == kind;
        let indexes: Vec<usize> = (0..view.results.len()).filter(needs_ladder).collect();
        let results: Vec<&ResolvedResult> = indexes.iter().map(|at| &view.results[*at]).collect();
        let Some(added) = new_ladder(&results, kind, errors) else { continue };
        for at in indexes {
            assignments[at] = Some(candidates.len());
        }
        candidates.push(added);
    }
}

fn count_distinct<T: PartialEq>(items: impl Iterator<Item = T>) -> usize {
    let items: Vec<T> = items.collect();
    items.iter().enumerate().filter(|(at, item)| !items[..*at].contains(item)).count()
}

/// The view's record of its backfills, with the offset `intervals` that they have read. `backfill` is the index of this
/// entry, if it begins one.
fn backfilled(
    view: &ResolvedView,
    ladders: &[LadderPlan],
    before: Option<&ViewPlan>,
    backfill: Option<ControlIndex>,
) -> Option<ViewBackfill> {
    let earlier = before.and_then(|before| before.backfilled.clone());
    if let Some(since) = backfill {
        // A ladder's first column counts its rows, and so is as old as the ladder.
        let is_new = |ladder: &&LadderPlan| ladder.columns.first().is_some_and(|rows| rows.since == since);
        let new_ladders = ladders.iter().filter(is_new).count();
        if new_ladders > 0 {
            return Some(begin_backfill(view, since, new_ladders == ladders.len(), earlier));
        }
    }

    // This entry backfills nothing in the view. A removed measure may have rejected records that the view would now
    // accept, so the intervals no longer count as read.
    let record = earlier?;
    let stays = |old: &Measure| view.measures.iter().any(|measure| measure.id == old.id);
    let has_all_measures = before.is_some_and(|before| before.measures.iter().all(stays));
    Some(if has_all_measures { record } else { ViewBackfill { intervals: Vec::new(), ..record } })
}

/// The record for a backfill that begins at entry `since`. The field `ids` names the view under which event ids are
/// stored for deduplication.
fn begin_backfill(
    view: &ResolvedView,
    since: ControlIndex,
    rebuilds_all_ladders: bool,
    earlier: Option<ViewBackfill>,
) -> ViewBackfill {
    if rebuilds_all_ladders {
        // The backfill prepares the state in a hidden view, whose event ids then replace the old ones.
        return ViewBackfill { since, ids: prepared_id(view.id, since), intervals: Vec::new() };
    }
    match earlier {
        Some(earlier) => ViewBackfill { since, ..earlier },
        None => ViewBackfill { since, ids: view.id, intervals: Vec::new() },
    }
}

impl ResolvedView {
    /// Whether the view has sequences, long lists or a custom `exact_up_to`.
    pub(super) fn has_large_tiles(&self) -> bool {
        let is_long = |result| self.needs(result).rows().iter().any(|n| *n > limits::SHORT_LIST_ITEMS_MAX);
        self.measures.iter().any(|measure| measure.exact_up_to.is_some() || measure.text_limit.is_some())
            || self.results.iter().any(|result| result.field.is_some() || is_long(result))
    }

    /// The accumulators that a result needs.
    fn needs(&self, result: &ResolvedResult) -> AccumulatorSet {
        result.operator.accumulators_for_window(self.measures[result.measure].items(), result.named.window)
    }
}

impl ResolvedResult {
    fn ladder_kind(&self) -> LadderKind {
        LadderKind { exact: self.named.window.is_exact(), quarters: self.named.window.quarters() }
    }

    /// The result's window, and the *baseline* window with which some operators compare it.
    fn windows(&self) -> impl Iterator<Item = Window> {
        let baseline = self.operator.baseline().map(|baseline| baseline.window);
        [self.named.window].into_iter().chain(baseline)
    }

    /// How far before the evaluation time the windows start. Ignores lifetime windows that were limited to `ttl`.
    fn reach(&self, ttl: Span) -> Option<Span> {
        // A window's `tail` describes its old end, and is `None` if the window is unbounded.
        let baseline = self.operator.baseline().map(|baseline| baseline.window);
        // A baseline has no `is_lifetime`, so a limited one is recognized by its length.
        let baseline = baseline.filter(|window| window.tail().is_none_or(|tail| tail.span != ttl));
        let main = (!self.named.is_lifetime).then_some(self.named.window);
        let windows = main.into_iter().chain(baseline);
        windows.filter_map(|window| Some(self.named.shift.reach(window.tail()?.span))).max()
    }

    /// The accumulators needed over all rows of the view.
    fn row_accumulators(&self) -> AccumulatorSet {
        self.windows().map(Window::row_accumulators).fold(AccumulatorSet::NOTHING, AccumulatorSet::and)
    }
}

/// A ladder that may be part of the plan.
struct CandidateLadder {
    /// The ladder without its columns.
    shape: LadderPlan,
    /// The ladder's columns in the previous plan.
    existing: Vec<ExistingColumn>,
    /// The accumulators that features need, by measure, decay and start index.
    wanted: BTreeMap<(usize, Option<ExponentialDecay>, ControlIndex), AccumulatorSet>,
    /// The accumulators over all rows of the view, which every ladder counts.
    rows: AccumulatorSet,
}

struct ExistingColumn {
    id: ColumnId,
    keeps: AccumulatorSet,
    since: ControlIndex,
}

impl CandidateLadder {
    fn all(before: &ViewPlan) -> Vec<Self> {
        let existing = |column: &ColumnPlan| {
            let id = before.measures.get(column.measure)?.id;
            Some(ExistingColumn { id, keeps: column.accumulators, since: column.since })
        };
        let candidate = |ladder: &LadderPlan| Self {
            existing: ladder.columns.iter().filter_map(existing).collect(),
            shape: LadderPlan { columns: Vec::new(), ..ladder.clone() },
            wanted: BTreeMap::new(),
            rows: AccumulatorSet::NOTHING,
        };
        before.ladders.iter().map(candidate).collect()
    }

    /// The earliest start index of an existing column that has the needed accumulators.
    fn since(&self, view: &ResolvedView, measure: usize, needs: AccumulatorSet) -> Option<ControlIndex> {
        let id = view.measures[measure].id;
        let has_same_decay = |existing: &&ExistingColumn| existing.id == id && existing.keeps.decay() == needs.decay();
        let able = self.existing.iter().filter(has_same_decay).filter(|existing| existing.keeps.has(needs));
        able.map(|existing| existing.since).min()
    }

    /// The entry that added the ladder, and with it the column that counts rows. `None` for a new ladder.
    fn added_at(&self, view: &ResolvedView) -> Option<ControlIndex> {
        self.since(view, 0, AccumulatorSet::NOTHING)
    }

    /// Whether the levels cover the result's windows, and the row accumulators that they need exist since the ladder's
    /// start.
    fn covers(&self, view: &ResolvedView, result: &ResolvedResult) -> bool {
        let reaches = result.windows().all(|window| self.shape.covers(window, result.named.shift));
        reaches && self.since(view, 0, result.row_accumulators()) == self.added_at(view)
    }

    /// Assigns a result to an existing column with the needed accumulators, or to one that starts at `index`.
    fn assign(&mut self, view: &ResolvedView, result: &ResolvedResult, index: ControlIndex) {
        let needs = view.needs(result);
        let since = self.since(view, result.measure, needs).unwrap_or(index);
        let keeps = self.wanted.entry((result.measure, needs.decay(), since)).or_default();
        *keeps = keeps.and(needs);
        self.rows = self.rows.and(result.row_accumulators());
    }

    /// Every ladder counts the view's rows from its own start.
    fn add_row_column(&mut self, view: &ResolvedView, index: ControlIndex) {
        let since = self.added_at(view).unwrap_or(index);
        let keeps = self.wanted.entry((0, None, since)).or_default();
        *keeps = keeps.and(self.rows);
    }

    /// A measure that uses looked-up values has a companion measure, `marks`, which counts the approximate ones. Adds a
    /// column for the companion of each measure in this ladder.
    fn add_mark_columns(&mut self, view: &ResolvedView, index: ControlIndex) {
        let all: Vec<usize> = self.wanted.keys().filter_map(|(measure, ..)| view.measures[*measure].marks).collect();
        for marks in all {
            let since = self.since(view, marks, AccumulatorSet::NOTHING).unwrap_or(index);
            self.wanted.entry((marks, None, since)).or_default();
        }
    }

    /// Columns are ordered by measure, decay and start index, so the view's rows come first.
    fn ladder(self) -> LadderPlan {
        let columns = self.wanted.into_iter().map(|((measure, _, since), keeps)| ColumnPlan {
            measure,
            accumulators: keeps,
            since,
        });
        LadderPlan { columns: columns.collect(), ..self.shape }
    }
}

/// The view whose ladders are the candidates.
struct EarlierView<'p> {
    plan: &'p Plan,
    view: &'p ViewPlan,
    /// Set in a backfill: the source's newest event time.
    backfill_clock: Option<Timestamp>,
}

impl EarlierView<'_> {
    /// Among the ladders that cover a result, selects the one with the longest history for it, else the first.
    fn choose(&self, candidates: &[CandidateLadder], view: &ResolvedView, result: &ResolvedResult) -> Option<usize> {
        // Both closures return `None` if the candidate has no suitable column for the result.
        let since = |at: usize| candidates[at].since(view, result.measure, view.needs(result));
        let newest_missing_event =
            |at: usize| since(at).map(|since| self.plan.feature_coverage().newest_missing(view.source, since));
        let current_ladder =
            self.view.features.iter().find(|feature| self.is_same(feature, view, result)).map(|feature| feature.ladder);

        // After a backfill, a later ladder may have the longer history, but an unchanged feature must stay in its
        // ladder.
        let is_backfilled = self.view.backfilled.is_some();
        // The preferences, most important first (`false` sorts before `true`):
        // 1. The ladder has a suitable column.
        // 2. After a backfill: the unchanged feature is already in this ladder.
        // 3. After a backfill: the column's missing events lie furthest back.
        // 4. The column is the oldest.
        let order = |at: &usize| {
            let rank = is_backfilled.then(|| (current_ladder != Some(*at), newest_missing_event(*at)));
            (since(*at).is_none(), rank, since(*at))
        };
        let chosen = (0..candidates.len()).filter(|at| candidates[*at].covers(view, result)).min_by_key(order)?;

        let Some(clock) = self.backfill_clock else { return Some(chosen) };
        // A backfill cannot add a column to the chosen ladder, so one must exist.
        let newest_missing = newest_missing_event(chosen)?;
        // From this time on, the window has moved past all events that the column lacks.
        let complete_from = first_whole_time(newest_missing, result.operator, result.named.window, result.named.shift);
        let is_unchanged_feature = current_ladder.is_some();
        (is_unchanged_feature || complete_from <= clock).then_some(chosen)
    }

    fn is_same(&self, feature: &FeaturePlan, view: &ResolvedView, result: &ResolvedResult) -> bool {
        let measure = self.view.ladders[feature.ladder].columns[feature.column].measure;
        let named = &result.named;
        feature.name == named.name.value
            && (feature.operator, feature.window, feature.shift) == (result.operator, named.window, named.shift)
            && self.view.measures[measure].id == view.measures[result.measure].id
    }
}

/// A new ladder for the results that no existing ladder covers, if there are any.
fn new_ladder(
    unassigned: &[&ResolvedResult],
    LadderKind { exact, quarters }: LadderKind,
    errors: &mut ErrorCollector,
) -> Option<CandidateLadder> {
    if unassigned.is_empty() {
        return None;
    }

    let windows = unassigned.iter().flat_map(|result| result.windows().map(move |window| (result, window)));
    let windows: Vec<(&&ResolvedResult, Window)> = windows.collect();
    let wanted = windows.iter().filter_map(|(result, window)| {
        let tail = window.tail()?;
        let span = result.named.shift.reach(tail.span);
        // What error messages call the window's hop.
        let noun = match *window {
            Window::Complete { span, every, .. } if span != every => "step",
            Window::Tumbling { .. } | Window::Complete { .. } => "tumbling window",
            Window::Calendar { .. } => "calendar tile",
            Window::Decay(_) => "half-life",
            Window::Session { .. } => "session tile",
            Window::LastN { .. } => "tile of the last events",
            Window::Rolling { .. } | Window::Exact { .. } | Window::Lifetime => ladder::HOP,
        };
        let hop_at = result.named.hop_at.filter(|_| *window == result.named.window);
        Some(WindowRequirement { span, hop: tail.hop, noun, at: result.named.name.at, hop_at })
    });
    let wanted: Vec<WindowRequirement> = wanted.collect();

    let lifetime = windows.iter().any(|(_, window)| window.tail().is_none());
    let levels = ladder::levels(&wanted, errors)?;
    let shape = LadderPlan { levels, lifetime, exact, quarters, columns: Vec::new() };
    Some(CandidateLadder { shape, existing: Vec::new(), wanted: BTreeMap::new(), rows: AccumulatorSet::NOTHING })
}

/// State expires `ttl` after the last event. No window may still need it then, at any supported evaluation time.
fn check_ttl(view: &ResolvedView, slack: Span, errors: &mut ErrorCollector) {
    let Some(ttl) = view.ttl else { return };
    let reaches = view.results.iter().filter_map(|result| Some((result.reach(ttl.value)?, &result.named)));
    let Some((reach, longest)) = reaches.max_by_key(|(reach, _)| *reach) else { return };
    let least = Span(reach.0.saturating_add(slack.0));
    if ttl.value < least {
        let message = format!(
            "feature view {}, `ttl`: {} is too short: {} needs events of the last {reach}, and `slack` of the source adds {slack}; write at least {least}",
            quoted(&view.name.value),
            ttl.value,
            quoted(&longest.name.value)
        );
        errors.add(ttl.at, message);
    }
}

fn check_bounds(view: &ResolvedView, ladders: &[LadderPlan], slack: Span, errors: &mut ErrorCollector) {
    if ladders.len() > limits::LADDERS_PER_VIEW_MAX {
        let message = format!(
            "this view would need {} groups of windows, because windows were added in many changes; the limit is {}: define the new windows in another view",
            ladders.len(),
            limits::LADDERS_PER_VIEW_MAX
        );
        errors.add(view.name.at, message);
    }

    for ladder in ladders {
        if ladder.levels.len() > limits::LEVELS_MAX {
            let message =
                format!("this view has {} different hops; the limit is {}", ladder.levels.len(), limits::LEVELS_MAX);
            errors.add(view.name.at, message);
        }
        let tiles: Vec<i64> = ladder.tiles_max(slack).collect();
        let sum = tiles.iter().fold(0i64, |sum, tiles| sum.saturating_add(*tiles));
        if sum > limits::TILES_MAX as i64 {
            let each = ladder.levels.iter().zip(&tiles).map(|(level, tiles)| format!("{tiles} of {}", level.hop));
            let each: Vec<String> = each.collect();
            let message = format!(
                "an entity of this view could have {sum} tiles ({}; `slack` adds {slack} to the smallest ones); the limit is {}: use larger hops, shorter windows or a smaller `slack`",
                each.join(" + "),
                limits::TILES_MAX
            );
            errors.add(view.name.at, message);
            return;
        }
    }
    // The entities of a label are never stored or sent.
    if !view.is_label {
        check_entity_bytes(view, ladders, slack, errors);
    }
}

fn check_entity_bytes(view: &ResolvedView, ladders: &[LadderPlan], slack: Span, errors: &mut ErrorCollector) {
    let largest = LargestEntity::new(ladders, &view.measures, slack);
    let bytes_max = LargestEntity::bytes_max(view.keys.len());
    if largest.bytes() > bytes_max {
        let of_page = |page: &LargestPage| {
            let rows = match page.tile_rows {
                0 => String::new(),
                most => {
                    format!(" with up to {most} events of {} bytes each, because windows are exact", page.row_bytes)
                }
            };
            format!("{} tiles of {} bytes{rows}", page.tiles(), page.tile_bytes)
        };
        let pages: Vec<String> = largest.pages.iter().map(of_page).collect();
        let has_long_texts = view.measures.iter().any(|measure| measure.text_limit.is_some());
        let lower = match view.has_large_tiles() {
            true if has_long_texts => "a lower `max_text_bytes`, `n` or `exact_up_to`, fewer fields, ",
            true => "a lower `n` or `exact_up_to`, fewer fields, ",
            false => "",
        };
        let message = format!(
            "an entity of this view could have {} bytes ({}, and its latest events); the limit is {bytes_max}: use {lower}larger hops, shorter windows or a smaller `slack`, or move some features to another view",
            largest.bytes(),
            pages.join(" + "),
        );
        errors.add(view.name.at, message);
    } else if largest.bytes() > limits::ENTITY_BYTES_MAX {
        errors.require_level(FormatLevel::FIVE, view.name.at, "an entity of this size");
    }
}
