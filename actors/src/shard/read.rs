//! Reads the features of one view of one entity.
//!
//! An entity's events are aggregated in *tiles*, each for one slice of time. A view has one or more series of tiles,
//! called *ladders*. A *page* is the state of one entity in one ladder.
//!
//! `ShardReader::read_into` has four steps, which pass their data through scratch buffers:
//!
//! 1. *Fold* the pages: merge old rows into tiles. Age is measured from T (`t_max`), the source's newest event time.
//! 2. Resolve the evaluation time. A time that would split a tile is *rounded* down. A time that is more than the
//!    source's `slack` before T is *out of range*.
//! 3. Evaluate the windows. A *group* is a set of windows that are evaluated in one pass over a page.
//! 4. Compute the *results*. A view lists its aggregates (`features`) first, and then the formulas over them.
//!
//! `enabled(Mutation::..)` guards a deliberate bug that only the simulator turns on. In production it is false.

use std::borrow::Cow;
use std::sync::Arc;

use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::key::{KEYLESS, KeyHash};
use featuregrid_protocol::mutations;
use featuregrid_protocol::mutations::Mutation;
use featuregrid_protocol::plan::{MissingPolicy, Plan, WindowShift};
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::request::TypedRequestRow;
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_protocol::value::{EdgePrecision, FeatureReading, PackedReading, PackedReadings, Value, ValueStatus};
use serde::{Deserialize, Serialize};

use super::Shard;
use super::buffers::ReadBuffers;
use super::frontier::FrontierTable;
use super::layout::{FeatureLayout, PlanLayout, ViewLayout, WindowAccess};
use super::lookahead::{PageAccess, PageLookahead};
use super::lookup_marks::RangeDoubts;
use super::lookup_replay::{AnsweringState, ReplayedRead};
use super::range::find;
use super::ranges::ShardRanges;
use super::slab::PageSlab;
use super::table::VersionRead;
use crate::aggregate::{
    CellForm, MeasureAccumulator, ValueCollection, answer, basic_answer, compare_with_baseline, last_n,
};
use crate::entity::EntityPage;
use crate::expression::EvaluationTally;
use crate::window::{
    AsOf, EvaluationTime, LadderShape, NewestEvents, WindowPass, WindowResults, requested_time, resolve,
};

/// Which results of a view are read, and in which order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResultSelection {
    /// Index into the plan's views.
    pub view: usize,
    /// Indices among the view's results.
    pub results: Arc<[usize]>,
}

impl ResultSelection {
    /// Every result of a view of `plan`.
    ///
    /// # Panics
    /// If the plan has no such view.
    #[must_use]
    pub fn whole(plan: &Plan, view: usize) -> Self {
        Self { view, results: (0..plan.views[view].results().count()).collect() }
    }

    /// The index of `result` in the readings.
    #[must_use]
    pub fn index_of(&self, result: usize) -> Option<usize> {
        // A whole view has each result at its own index.
        let is_in_place = self.results.get(result) == Some(&result);
        if is_in_place { Some(result) } else { self.results.iter().position(|selected| *selected == result) }
    }
}

/// The results of one view of one entity at one evaluation time.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ViewReading {
    /// The effective evaluation time, or the requested one if that is out of range.
    pub evaluation_time: Timestamp,
    /// Whether the evaluation time had to be rounded.
    pub edge: EdgePrecision,
    /// The feature values, in the order of the selection.
    pub readings: Vec<FeatureReading>,
    /// The control index in force.
    pub index: ControlIndex,
    /// The time of the entity's newest unexpired event.
    pub newest_event: Option<Timestamp>,
    /// The entity's range, whose positions tell which offsets the readings include.
    pub range: RangeId,
}

/// The fields of a [`ViewReading`] apart from its readings.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadingContext {
    pub evaluation_time: Timestamp,
    pub edge: EdgePrecision,
    pub index: ControlIndex,
    pub newest_event: Option<Timestamp>,
    pub range: RangeId,
}

impl ViewReading {
    pub(super) fn into_parts(self) -> (ReadingContext, Vec<FeatureReading>) {
        let Self { evaluation_time, edge, readings, index, newest_event, range } = self;
        (ReadingContext { evaluation_time, edge, index, newest_event, range }, readings)
    }
}

impl ReadingContext {
    pub(crate) fn with_readings(self, readings: Vec<FeatureReading>) -> ViewReading {
        let Self { evaluation_time, edge, index, newest_event, range } = self;
        ViewReading { evaluation_time, edge, readings, index, newest_event, range }
    }
}

/// Where a read puts its results.
pub(crate) trait ReadingList {
    fn append_reading(&mut self, reading: FeatureReading);
    fn append_small(&mut self, reading: PackedReading);
}

impl ReadingList for Vec<FeatureReading> {
    #[inline(always)]
    fn append_reading(&mut self, reading: FeatureReading) {
        self.push(reading);
    }

    #[inline(always)]
    fn append_small(&mut self, reading: PackedReading) {
        self.push(reading.unpack(&[]).to_reading());
    }
}

impl ReadingList for PackedReadings {
    #[inline(always)]
    fn append_reading(&mut self, reading: FeatureReading) {
        self.push(reading);
    }

    #[inline(always)]
    fn append_small(&mut self, reading: PackedReading) {
        self.push_small(reading);
    }
}

/// A key whose hash is known.
#[derive(Clone, Copy)]
pub(crate) struct HashedKey<'k> {
    pub(crate) hash: KeyHash,
    pub(crate) key: &'k [u8],
}

/// Reads the resident entities of a shard. Access is exclusive, because a read folds pages.
#[derive(Debug)]
pub struct ShardReader<'s> {
    pub(super) ranges: &'s mut ShardRanges,
    /// The log positions and the newest event times (clocks) that the ranges have reached.
    pub(super) frontiers: &'s FrontierTable,
    /// The memory of all pages. `lend` borrows one page, and updates its slot if the page moves.
    pub(super) slab: &'s mut PageSlab,
    pub(super) scratch: &'s mut ReadBuffers,
    is_caching: bool,
}

impl Shard {
    #[inline]
    #[must_use]
    pub fn reader(&mut self) -> ShardReader<'_> {
        ShardReader {
            ranges: &mut self.ranges,
            frontiers: &self.frontiers,
            slab: &mut self.slab,
            scratch: &mut self.read_buffers,
            is_caching: self.is_caching,
        }
    }

    /// Reads all results of `view`, an index into the plan of the key's range, without request values. `key` is
    /// canonical. `None` if the range or view is absent.
    pub fn read(&mut self, view: usize, key: &[u8], as_of: AsOf) -> Option<ViewReading> {
        self.reader().read_with(view, key, as_of, TypedRequestRow::default())
    }

    /// Calls `read` with each item, while the pages of the next ones are prefetched. `key_of` gives the view and the
    /// key hash of an item.
    pub(crate) fn for_each_read<T>(
        &mut self,
        items: &[T],
        key_of: impl Fn(&T) -> (usize, KeyHash),
        mut read: impl FnMut(&mut Self, &T),
    ) {
        let mut lookahead = PageLookahead::new(PageAccess::READ, items.len());
        for (at, item) in items.iter().enumerate() {
            lookahead.locate(&self.ranges, &self.slab, at, |at| key_of(&items[at]));
            read(self, item);
        }
    }
}

impl ShardReader<'_> {
    /// Like [`Shard::read`], with the values that were `sent` in the request.
    pub fn read_with(
        &mut self,
        view: usize,
        key: &[u8],
        as_of: AsOf,
        sent: TypedRequestRow<'_>,
    ) -> Option<ViewReading> {
        let range_index = self.ranges.find(KeyHash::of(key))?;
        let all = Arc::clone(&self.ranges[range_index].layout.views.get(view)?.all);
        self.read_results(view, &all, key, as_of, sent)
    }

    /// Like [`Self::read_with`], but computes only `results` and their dependencies.
    pub fn read_results(
        &mut self,
        view: usize,
        results: &[usize],
        key: &[u8],
        as_of: AsOf,
        sent: TypedRequestRow<'_>,
    ) -> Option<ViewReading> {
        let mut readings = Vec::with_capacity(results.len());
        let context =
            self.read_into(view, results, HashedKey { hash: KeyHash::of(key), key }, as_of, sent, &mut readings)?;
        Some(context.with_readings(readings))
    }

    /// Like [`Self::read_results`], but appends to `readings`. If it fails, it may have appended some.
    #[inline]
    pub(crate) fn read_into(
        &mut self,
        view: usize,
        results: &[usize],
        HashedKey { hash, key }: HashedKey<'_>,
        as_of: AsOf,
        sent: TypedRequestRow<'_>,
        readings: &mut impl ReadingList,
    ) -> Option<ReadingContext> {
        // Set by `repeat_read`, if the buffers still have this entity's windows.
        let is_repeat = std::mem::take(&mut self.scratch.is_repeat);
        let range_index = self.ranges.find(hash)?;
        let layout = Arc::clone(&self.ranges[range_index].layout);
        let view_layout = layout.views.get(view)?;
        let t_max = match as_of {
            AsOf::Now { clock } if mutations::enabled(Mutation::TFromWallClock) => clock,
            _ => view_layout.t_max(self.frontiers.clocks(self.ranges[range_index].frontier)),
        };
        // An empty key encodes a null join key.
        if key.is_empty() || (mutations::enabled(Mutation::Q9KeylessIsNull) && key == KEYLESS) {
            return Some(self.read_null_key(range_index, results, as_of, readings));
        }

        let newest_events = self.fold_entity(range_index, &layout, view_layout, t_max, hash, key);
        let source = layout.plan.source_of(&layout.plan.views[view]);
        // A table stores versions of a row instead of aggregates.
        if let Some(table) = &layout.shapes[view_layout.ladders.start].table {
            let read =
                VersionRead { range: range_index, ladder: view_layout.ladders.start, table, source, as_of, t_max };
            return Some(self.read_version(read, results, readings));
        }

        let state = match as_of {
            AsOf::Lookup(time) => {
                self.ranges[range_index].state_for_lookup(view_layout, key, time, newest_events, t_max)
            }
            AsOf::At(_) | AsOf::Now { .. } => AnsweringState::Present,
        };
        if let AnsweringState::Replayed(time) = state {
            let read = ReplayedRead { range: range_index, view, key: HashedKey { hash, key }, time };
            return self.read_replayed(read, results, sent, readings);
        }

        let requested = requested_time(as_of, newest_events, source.max_skew);
        // Both times are `None` if they are out of range.
        let evaluation_time =
            resolve(requested, newest_events, t_max, source.slack).filter(|_| state == AnsweringState::Present);
        // A feature that excludes the current event is evaluated one tick earlier.
        let tick_before = resolve(requested - Span::TICK, newest_events, t_max, source.slack);

        if !is_repeat {
            self.scratch.mark_needed_groups(&layout, view_layout, results);
            self.scratch.has_rows = match evaluation_time {
                Some(time) => self.evaluate(range_index, &layout, view_layout, time.at, tick_before),
                None => false,
            };
        }
        // `derivation` caches the results that formulas have used, with the aggregates first. A repeated read reuses
        // the aggregates, but not the formulas, which may depend on request values.
        let reusable_results = if is_repeat { view_layout.features.len() } else { 0 };
        self.scratch.derivation.keep_first(reusable_results);

        let edge = evaluation_time.map_or(EdgePrecision::Exact, |time| view_layout.edge(time, tick_before));
        let tally = EvaluationTally::at_edge(edge);
        // With `missing: empty`, an entity without rows has the values of empty windows.
        let is_found = self.scratch.has_rows || view_layout.missing == MissingPolicy::Empty;
        let has_values = is_found && evaluation_time.is_some();
        // `null_status` explains the null of each aggregate if there are no values.
        let (reported_time, null_status) = match evaluation_time {
            Some(resolved) => (resolved.at, ValueStatus::NotFound),
            None => (as_of.nominal_time(), ValueStatus::OutOfRange),
        };
        // The time of the entity's newest event, but only if that event is older than the view's `max_age`.
        let outdated_newest = match evaluation_time {
            Some(resolved) if is_found => self.newest_outside_max_age(range_index, &layout, view_layout, resolved),
            _ => None,
        };

        let positions = self.frontiers.positions(self.ranges[range_index].frontier);
        // Doubts are events that an approximate lookup may have assigned to the wrong entity.
        let doubts = RangeDoubts::new(&layout.plan, view_layout.source, positions);
        let aggregate_reading = |reader: &Self, feature: &FeatureLayout| {
            let mut reading = if has_values {
                reader.scratch.reading(&layout, view_layout, feature, reported_time, tick_before)
            } else {
                feature.null_with_status(null_status, reported_time)
            };
            reading.inexact_input |= doubts.affect(feature, reported_time);
            reading
        };

        for result in results {
            let is_too_old =
                outdated_newest.is_some_and(|newest| view_layout.ages_with(*result, newest, reported_time));
            let reading = match view_layout.features.get(*result) {
                // The fast path for simple aggregates.
                Some(feature)
                    if has_values
                        && !is_too_old
                        && !doubts.may_lack_row(feature, reported_time)
                        && let Some(reading) = self.scratch.basic_reading(feature, reported_time) =>
                {
                    readings.append_small(reading);
                    continue;
                }
                Some(feature) => aggregate_reading(self, feature),
                // A result beyond the aggregates is a formula, which reads the aggregates that it needs.
                None => self.derive(view_layout, *result, sent, &tally, aggregate_reading)?,
            };
            readings.append_reading(with_age(reading, is_too_old));
        }

        Some(ReadingContext {
            evaluation_time: reported_time,
            edge: evaluation_time.map_or(EdgePrecision::Exact, |resolved| view_layout.edge(resolved, tick_before)),
            index: layout.plan.index,
            newest_event: newest_events.newest,
            range: self.ranges[range_index].range,
        })
    }

    /// Lets the next read reuse the windows of the last one. The next call must be a read that differs from the last
    /// one only in its request values.
    pub fn repeat_read(&mut self) {
        self.scratch.is_repeat = true;
    }

    fn read_null_key(
        &self,
        range_index: usize,
        results: &[usize],
        as_of: AsOf,
        readings: &mut impl ReadingList,
    ) -> ReadingContext {
        for _ in results {
            readings.append_reading(FeatureReading::NOT_FOUND);
        }
        let state = &self.ranges[range_index];
        ReadingContext {
            evaluation_time: as_of.nominal_time(),
            edge: EdgePrecision::Exact,
            index: state.layout.plan.index,
            newest_event: None,
            range: state.range,
        }
    }

    /// Folds the entity's pages to T, and returns their newest event times.
    ///
    /// Each ladder has a hash table of pages. `scratch.buckets` receives the entity's index in each table, or `None` if
    /// it has no page there, so that the later steps need not search again.
    pub(super) fn fold_entity(
        &mut self,
        range_index: usize,
        layout: &PlanLayout,
        view: &ViewLayout,
        t_max: Timestamp,
        hash: KeyHash,
        key: &[u8],
    ) -> NewestEvents {
        let mut newest_events = NewestEvents::default();
        self.scratch.buckets.clear();
        for (ladder, bounds) in view.ladders.clone().zip(self.scratch.view_bounds.get(layout, view, t_max)) {
            let shape = &layout.shapes[ladder];
            let state = &mut self.ranges[range_index];
            let table = &mut state.tables[ladder];
            let bucket = find(table, shape, self.slab, hash, key);
            self.scratch.buckets.push(bucket);
            let Some(entry) = bucket.and_then(|bucket| table.get_bucket_mut(bucket)) else { continue };

            // A running snapshot scan needs the page at its own T, so it must encode the page before this fold.
            if let Some(scan) = &mut state.scan {
                scan.before_change(ladder, layout, entry, self.slab);
            }
            entry.mark = entry.mark.used();
            let mut memory = self.slab.lend(&mut entry.slot);
            let mut page = EntityPage::open(shape, &mut memory);
            page.fold(bounds, &mut self.scratch.leaving);
            // A page without such an event reports `Timestamp::MIN`.
            let event = |ts: Timestamp| Some(ts).filter(|ts| *ts > Timestamp::MIN);
            newest_events.newest = newest_events.newest.max(event(page.newest()));
            newest_events.newest_tiled = newest_events.newest_tiled.max(event(page.newest_tiled()));
        }
        newest_events
    }

    /// Evaluates the marked groups of the entity folded last. Groups that exclude the current event use `tick_before`.
    ///
    /// Returns whether the entity is *found*, which means that some ladder has a row in its longest window.
    fn evaluate(
        &mut self,
        range_index: usize,
        layout: &PlanLayout,
        view: &ViewLayout,
        evaluation_time: Timestamp,
        tick_before: Option<EvaluationTime>,
    ) -> bool {
        let shapes = &layout.shapes[view.ladders.clone()];
        // The buffers list the groups of all ladders in a row, so each ladder continues where the previous one stopped.
        let mut group_buffers = self.scratch.window_results.iter_mut().zip(&self.scratch.wanted);
        let mut found = false;
        for ((ladder, shape), bucket) in view.ladders.clone().zip(shapes).zip(&self.scratch.buckets) {
            let entry = bucket.and_then(|bucket| self.ranges[range_index].tables[ladder].get_bucket_mut(bucket));
            let mut memory = entry.map(|entry| self.slab.lend(&mut entry.slot));
            for (nth, (group, (out, is_wanted))) in shape.groups.iter().zip(group_buffers.by_ref()).enumerate() {
                // The first group has the longest window, and so determines whether the entity is found. If no result
                // needs that group, first try the cheaper test for a recent tile.
                let has_recent_tile = |memory| EntityPage::open(shape, memory).has_recent_tile(evaluation_time);
                if !found && nth == 0 && !is_wanted {
                    found = memory.as_mut().is_some_and(has_recent_tile);
                }
                // While no row is found, the first group is evaluated even if no result needs it.
                let determines_found = nth == 0 && !found;
                if !is_wanted && !determines_found {
                    continue;
                }

                let group_time = match (group.anchor.is_before, tick_before) {
                    (false, _) => evaluation_time,
                    _ if mutations::enabled(Mutation::CurrentIncluded) => evaluation_time,
                    (true, Some(before)) => before.at,
                    // The earlier time is out of range, which `reading` reports without looking at this group.
                    (true, None) => continue,
                };
                match &mut memory {
                    Some(memory) => EntityPage::open(shape, memory).read(nth, group_time, self.is_caching, out),
                    // Without a page, a pass over nothing yields empty windows.
                    None => WindowPass::start(out, shape, group, CellForm::Narrow, group_time, |_| false).finish(),
                }
                if determines_found {
                    found |= shape.longest.is_some_and(|window| out.rows(shape, Some(window)) > 0);
                    found |= shape.lifetime && out.rows(shape, None) > 0;
                }
            }
        }
        found
    }

    /// The time of the newest row in the view's longest windows, if it is older than `max_age`. `None` for a rounded
    /// evaluation time, where exact row times are unavailable.
    fn newest_outside_max_age(
        &mut self,
        range_index: usize,
        layout: &PlanLayout,
        view: &ViewLayout,
        evaluation_time: EvaluationTime,
    ) -> Option<Timestamp> {
        let max_age = view.max_age?;
        if evaluation_time.edge != EdgePrecision::Exact {
            return None;
        }

        let newest_per_ladder = view.ladders.clone().zip(&self.scratch.buckets).filter_map(|(ladder, bucket)| {
            let shape = &layout.shapes[ladder];
            let entry = self.ranges[range_index].tables[ladder].get_bucket_mut((*bucket)?)?;
            let mut memory = self.slab.lend(&mut entry.slot);
            let page = EntityPage::open(shape, &mut memory);
            let newest = page.newest_before(evaluation_time.at);
            // Ignore rows outside the longest window: they may be pruned at any time.
            (newest > Timestamp::MIN && page.is_in_longest_window(newest, evaluation_time.at)).then_some(newest)
        });
        newest_per_ladder.max().filter(|newest| evaluation_time.at - *newest > max_age)
    }
}

impl ReadBuffers {
    /// Marks the window groups that these results need. A feature reads up to three kinds of windows:
    ///
    /// - `own` is the window that the feature aggregates.
    /// - `marks` has windows that reveal rows with approximate lookups.
    /// - `baseline` is the window with which an anomaly feature compares its own.
    fn mark_needed_groups(&mut self, layout: &PlanLayout, view: &ViewLayout, results: &[usize]) {
        let groups = layout.shapes[view.ladders.clone()].iter().map(|shape| shape.groups.len()).sum::<usize>();
        let Self { wanted, window_results, .. } = self;
        wanted.clear();
        wanted.resize(groups, false);
        window_results.resize_with(window_results.len().max(groups), WindowResults::default);
        if let [only] = wanted.as_mut_slice() {
            *only = true;
            return;
        }

        let needed = results.iter().filter_map(|result| view.dependencies.get(*result)).flatten();
        for feature in needed.filter_map(|needed| view.features.get(*needed)) {
            wanted[feature.own.group] = true;
            for window in feature.marks.iter().flat_map(|marks| &marks.windows) {
                wanted[window.group] = true;
            }
            if let Some(baseline) = &feature.baseline {
                wanted[baseline.group] = true;
            }
        }
    }

    /// Equal to [`Self::reading`] for a feature that needs only basic statistics, in a fraction of the time. Returns
    /// `None` if this fast path does not apply.
    #[inline(always)]
    fn basic_reading(&self, feature: &FeatureLayout, evaluation_time: Timestamp) -> Option<PackedReading> {
        let results = &self.window_results[feature.own.group];
        let window = feature.own.target.window;
        let rows = results.basic(feature.basic.as_ref()?);
        let partial_coverage = results.is_truncated() | (evaluation_time < feature.whole_from);
        let has_invalid_input = rows.bad > 0;
        if has_invalid_input && feature.subtracts_bad_rows {
            return None;
        }
        Some(basic_answer(&feature.answer, rows)?.with_flags(
            has_invalid_input,
            partial_coverage,
            results.is_rounded(window),
        ))
    }

    /// Computes a feature from the evaluated windows.
    ///
    /// The flag `partial_coverage` means that events are missing: either a session was truncated at its lookback limit,
    /// or the time is before `whole_from`, from which the feature has all events of its window.
    #[inline(never)]
    fn reading(
        &self,
        layout: &PlanLayout,
        view: &ViewLayout,
        feature: &FeatureLayout,
        evaluation_time: Timestamp,
        tick_before: Option<EvaluationTime>,
    ) -> FeatureReading {
        if feature.shift == WindowShift::Current && tick_before.is_none() {
            return feature.null_with_status(ValueStatus::OutOfRange, evaluation_time);
        }

        let shape = &layout.shapes[view.ladders.start + feature.ladder];
        let results_of = |access: &WindowAccess| &self.window_results[access.group];
        let main_window = &feature.own;
        let window = feature.own.target.window;
        let mut is_truncated = results_of(main_window).is_truncated();
        let mut rounded = results_of(main_window).is_rounded(window);
        let (mut rows, collected) = window_aggregate(shape, feature.column, main_window, results_of(main_window));
        if feature.subtracts_bad_rows {
            rows.n -= rows.bad;
        }
        let mut reading = match (&feature.baseline, &collected) {
            (Some(baseline), Some(collected)) => {
                is_truncated |= results_of(baseline).is_truncated();
                rounded |= results_of(baseline).is_rounded(baseline.target.window);
                let (baseline_rows, _) = window_aggregate(shape, feature.column, baseline, results_of(baseline));
                compare_with_baseline(&feature.answer, &rows, collected, &baseline_rows)
            }
            _ => {
                let window_end = results_of(main_window).head(&shape.groups[main_window.target.group], window);
                answer(&feature.answer, &rows, collected.as_deref(), window_end)
            }
        };

        reading.partial_coverage = is_truncated | (evaluation_time < feature.whole_from);
        reading.rounded = rounded;
        reading.inexact_input |= feature.marks.as_ref().is_some_and(|marks| self.has_marked_row(shape, marks));
        reading
    }
}

impl FeatureLayout {
    fn null_with_status(&self, status: ValueStatus, evaluation_time: Timestamp) -> FeatureReading {
        let partial_coverage = evaluation_time < self.whole_from;
        FeatureReading { value: Value::Null, status, inexact_input: false, partial_coverage, rounded: false }
    }
}

impl ViewLayout {
    /// Whether a result is flagged as too old, given that the entity's `newest` event exceeds `max_age`. With `missing:
    /// empty`, only results whose windows reach that event are flagged.
    fn ages_with(&self, result: usize, newest: Timestamp, time: Timestamp) -> bool {
        let mut features = self.dependencies[result].iter().filter_map(|needed| self.features.get(*needed));
        features.any(|feature| {
            self.missing == MissingPolicy::NotFound
                || feature.reach.is_none_or(|reach| !reach.begins_after(newest, time))
        })
    }

    /// Whether the evaluation time of any feature was rounded.
    fn edge(&self, evaluation_time: EvaluationTime, before: Option<EvaluationTime>) -> EdgePrecision {
        let is_rounded = before.is_some_and(|before| before.edge == EdgePrecision::Rounded)
            && self.features.iter().any(|feature| feature.shift == WindowShift::Current);
        if is_rounded { EdgePrecision::Rounded } else { evaluation_time.edge }
    }
}

/// A column's aggregate over a window, or over its last n rows.
#[inline]
fn window_aggregate<'s>(
    shape: &LadderShape,
    column: usize,
    access: &WindowAccess,
    results: &'s WindowResults,
) -> (MeasureAccumulator, Option<Cow<'s, ValueCollection>>) {
    let rows = match shape.groups[access.target.group].anchor.is_decaying() {
        true => results.decayed(column),
        false => results.cell(shape, access.target.window, column),
    };
    let collected = access.gather.and_then(|gather| results.collection(access.target.window, gather));
    match access.last_n {
        None => (rows, collected.map(Cow::Borrowed)),
        Some((n, collection_kind)) => {
            let (rows, collected) = last_n(n, collected, rows.bad, collection_kind);
            (rows, collected.map(Cow::Owned))
        }
    }
}

/// Flags a reading as too old but keeps its value. Other statuses, such as `Defaulted`, take precedence.
#[inline(always)]
fn with_age(mut reading: FeatureReading, is_too_old: bool) -> FeatureReading {
    if is_too_old && matches!(reading.status, ValueStatus::Present | ValueStatus::NullValue) {
        reading.status = ValueStatus::OutsideMaxAge;
    }
    reading
}
