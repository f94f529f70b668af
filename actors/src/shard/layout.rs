//! A plan prepared for execution in a shard: the shapes of all ladders, and how each feature is computed.
//!
//! A *tile* aggregates one slice of time. For each column, a tile has a *cell* of numeric accumulators, and may have
//! *collections* such as sketches and lists. A *ladder* arranges tiles in levels, from fine and recent to coarse and
//! old. A *page* holds one entity's ladder, and the ladder's *shape* describes the memory layout of its pages.
//!
//! T is the maximum event time of a view's source. As T advances, the boundaries between the levels move, and older
//! data is *folded* (merged) into coarser tiles.
//!
//! The *results* of a view are its features, followed by the formulas that are derived from them. A *group* is a set of
//! windows that a read evaluates in one pass.
//!
//! `enabled(Mutation::..)` guards a deliberate bug that only the simulator turns on. In production it is false.

use std::ops::Range;
use std::sync::Arc;

use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::{ControlIndex, SourceId, ViewId};
use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::plan::{
    DoubtCounters, FeaturePlan, FormulaInput, LadderLevel, MissingPolicy, Operator, Plan, ViewPlan, Window, WindowShift,
};
use featuregrid_protocol::time::{Span, Timestamp};

use super::frontier::max_event_time;
use super::lookup_marks::FeatureMarks;
use crate::aggregate::{AnswerSpec, BadRows, BasicSlots, CollectionKind};
use crate::expression::DerivedEvaluators;
use crate::window::{LadderBounds, LadderShape, WindowIndex};

#[derive(Debug)]
pub(crate) struct PlanLayout {
    pub(crate) plan: Arc<Plan>,
    /// Parallel to [`Plan::all_views`].
    pub(crate) views: Vec<ViewLayout>,
    /// Ladders of all views, view by view.
    pub(crate) shapes: Vec<LadderShape>,
    /// Per shape: its view and its ladder index within the view.
    pub(crate) places: Vec<(ViewId, u16)>,
    /// The indexes of the replayed views whose source has a `row_key`.
    pub(crate) replayed_changes: Vec<usize>,
}

#[derive(Debug)]
pub(crate) struct ViewLayout {
    pub(crate) id: ViewId,
    /// The view id under which this view's event ids are stored.
    pub(crate) ids: ViewId,
    /// A lower bound on the view's T, so that imported events are folded even if the topic is empty (trace G14 in
    /// docs/internals/protocols.md).
    clock_floor: Timestamp,
    /// The source whose maximum event time is used to fold the view's pages.
    pub(crate) source: SourceId,
    /// The indexes of the view's ladders in [`PlanLayout::shapes`].
    pub(crate) ladders: Range<usize>,
    /// Whether lookups read the view, so that it needs a replay buffer.
    pub(crate) is_replayed: bool,
    pub(crate) max_age: Option<Span>,
    pub(crate) missing: MissingPolicy,
    pub(crate) features: Vec<FeatureLayout>,
    /// Per result: its dependencies in evaluation order, ending with itself.
    pub(crate) dependencies: Vec<Vec<usize>>,

    /// The indices of all results.
    pub(crate) all: Arc<[usize]>,
    pub(crate) derivations: DerivedEvaluators,
}

#[derive(Debug)]
pub(crate) struct FeatureLayout {
    /// Index among the view's ladders.
    pub(crate) ladder: usize,
    pub(crate) column: usize,
    pub(crate) shift: WindowShift,
    /// The feature's own window.
    pub(crate) own: WindowAccess,
    /// The baseline window of an anomaly feature.
    pub(crate) baseline: Option<WindowAccess>,
    pub(crate) answer: AnswerSpec,
    /// Set if the value can be computed from the [`crate::aggregate::BasicStatistics`] of the window at the evaluation
    /// time, which is the fast path.
    pub(crate) basic: Option<BasicSlots>,
    /// Whether the feature counts events, in a column that includes those for which the view's filter is undecided.
    pub(crate) subtracts_bad_rows: bool,
    /// With `row_key`, the ids that count the rows whose join key or event time is unknown.
    pub(crate) unplaced_rows: Option<DoubtCounters>,
    /// The first evaluation time at which the feature has all its events. Earlier values have partial coverage.
    pub(crate) whole_from: Timestamp,
    /// How far back the feature's windows extend; `None` if that is unbounded.
    pub(crate) reach: Option<LadderLevel>,
    /// How to detect approximate lookups, if the feature uses looked-up values.
    pub(crate) marks: Option<FeatureMarks>,
}

/// A window that a feature reads.
#[derive(Debug)]
pub(crate) struct WindowAccess {
    /// The window's group within its ladder, and its index in that group.
    pub(crate) target: WindowIndex,
    /// The index of its group among all groups of the view.
    pub(crate) group: usize,
    /// The index of the collection to read, if any.
    pub(crate) gather: Option<usize>,
    /// For a last-n window: n, and the collection to build from those rows.
    pub(crate) last_n: Option<(u16, Option<CollectionKind>)>,
}

/// The boundaries of the ladders of the views that were read last. The entities of a read mostly share them.
#[derive(Debug, Default)]
pub(crate) struct ViewBoundsCache(Vec<ViewBounds>);

#[derive(Debug, Default)]
struct ViewBounds {
    /// The control index, view and T for which `ladders` was computed.
    key: Option<(ControlIndex, ViewId, Timestamp)>,
    ladders: Vec<LadderBounds>,
}

impl ViewBoundsCache {
    /// The boundaries of a view's ladders, in order.
    pub(crate) fn get(&mut self, layout: &PlanLayout, view: &ViewLayout, t_max: Timestamp) -> &[LadderBounds] {
        // The index of the view's first ladder serves as its slot in the cache.
        if self.0.len() <= view.ladders.start {
            self.0.resize_with(view.ladders.start + 1, ViewBounds::default);
        }

        let ViewBounds { key, ladders } = &mut self.0[view.ladders.start];
        let wanted = Some((layout.plan.index, view.id, t_max));
        if *key != wanted {
            *key = wanted;
            ladders.clear();
            layout.extend_bounds(view, t_max, ladders);
        }
        ladders
    }
}

impl PlanLayout {
    pub(crate) fn new(plan: Arc<Plan>) -> Self {
        let mut views = Vec::new();
        let mut shapes = Vec::<LadderShape>::new();
        let mut places = Vec::new();
        let mut replayed_changes = Vec::new();
        // `view_of_rows` returns each of `all_views` with its source, including the hidden views of a backfill.
        for (view, source) in (0..).map_while(|index| plan.view_of_rows(index)) {
            let first = shapes.len();
            shapes.extend((0..view.ladders.len()).map(|ladder| LadderShape::new(source, view, ladder)));
            places.extend((0..view.ladders.len()).map(|ladder| (view.id, ladder as u16)));

            let features =
                view.features.iter().map(|feature| feature_layout(&plan, view, &shapes[first..], feature)).collect();
            let is_served_aggregate = views.len() < plan.views.len() && view.table.is_none() && first < shapes.len();
            let is_replayed = is_served_aggregate
                && source.level >= FormatLevel::LOOKUP_CUTOFFS
                && plan.derivations().is_looked_up(&view.name);
            if is_replayed && source.has_row_key() {
                replayed_changes.push(views.len());
            }
            views.push(ViewLayout {
                is_replayed,
                id: view.id,
                ids: if enabled(Mutation::G1IdsNotHandedOver) { view.id } else { view.ids() },
                clock_floor: source.past.clock_floor,
                source: view.source,
                ladders: first..shapes.len(),
                max_age: view.max_age,
                missing: view.missing,
                features,
                dependencies: dependencies(view),
                all: (0..view.results().count()).collect(),
                derivations: DerivedEvaluators::new(view),
            });
        }
        Self { plan, views, shapes, places, replayed_changes }
    }

    /// The boundaries of every ladder at the T of its view's source.
    pub(crate) fn bounds(&self, clocks: &[Timestamp], out: &mut Vec<LadderBounds>) {
        out.clear();
        for view in &self.views {
            self.extend_bounds(view, view.t_max(clocks), out);
        }
    }

    fn extend_bounds(&self, view: &ViewLayout, t_max: Timestamp, out: &mut Vec<LadderBounds>) {
        out.extend(self.shapes[view.ladders.clone()].iter().map(|shape| LadderBounds::at(shape, t_max)));
    }

    /// The view of a ladder, if an erasure after control entry `since` may affect its keys.
    pub(crate) fn erased_view(&self, ladder: usize, since: ControlIndex) -> Option<&ViewPlan> {
        let erasures = &self.plan.erasures;
        if erasures.last_index() <= since {
            return None;
        }
        let (view_id, _) = self.places[ladder];
        let (view, _) = self.plan.view_of_rows(self.view(view_id)?)?;
        view.keys.iter().any(|(name, _)| erasures.join_keys().contains(name)).then_some(view)
    }

    /// The view that owns a ladder, which is an index into [`Self::shapes`].
    pub(crate) fn view_of_ladder(&self, ladder: usize) -> &ViewLayout {
        &self.views[self.views.partition_point(|view| view.ladders.end <= ladder)]
    }

    /// The index of a view.
    pub(crate) fn view(&self, id: ViewId) -> Option<usize> {
        self.views.iter().position(|view| view.id == id)
    }
}

impl ViewLayout {
    /// The view's T. `clocks` has the maximum event time of each source, as a range has applied it.
    pub(crate) fn t_max(&self, clocks: &[Timestamp]) -> Timestamp {
        max_event_time(clocks, self.source).max(self.clock_floor)
    }
}

/// The transitive dependencies of each result.
fn dependencies(view: &ViewPlan) -> Vec<Vec<usize>> {
    let mut dependencies: Vec<Vec<usize>> = (0..view.features.len()).map(|feature| vec![feature]).collect();
    for derived in &view.derived {
        let mut inputs: Vec<usize> = Vec::new();
        for (input, _) in derived.formula.inputs() {
            if let FormulaInput::Result(result) = view.formula_input(input)
                && let Some(needed) = dependencies.get(result)
            {
                inputs.extend(needed);
            }
        }
        // Add the result's own index. Inputs have lower indexes, so sorting gives the evaluation order.
        inputs.push(dependencies.len());
        inputs.sort_unstable();
        inputs.dedup();
        dependencies.push(inputs);
    }
    dependencies
}

/// Decides how one feature is read. `shapes` are those of the view's ladders.
fn feature_layout(plan: &Plan, view: &ViewPlan, shapes: &[LadderShape], feature: &FeaturePlan) -> FeatureLayout {
    let shape = &shapes[feature.ladder];
    let groups_before = shapes[..feature.ladder].iter().map(|shape| shape.groups.len()).sum::<usize>();
    let access = |window: Window, requested: Option<CollectionKind>| {
        let target = shape.target(window, feature.shift);
        // A last-n window stores its rows, and builds the requested collection from them at each read.
        let collected = window.last_n().map(CollectionKind::LastRows).or(requested);
        WindowAccess {
            target,
            group: groups_before + target.group,
            gather: collected.and_then(|collects| shape.collection_index(feature.column, collects)),
            last_n: window.last_n().map(|n| (n, requested)),
        }
    };

    let baseline = feature.operator.baseline();
    let answer = AnswerSpec::of(view, feature);
    let main_window = access(feature.window, answer.collection());

    let needs_only_cells = main_window.gather.is_none() && main_window.last_n.is_none();
    let group = &shape.groups[main_window.target.group];
    // Evaluating a group yields one row of cells for each of its windows, and then one for the lifetime aggregate,
    // whose `window` is `None`.
    let row = main_window.target.window.unwrap_or(group.windows.len());
    let marks = FeatureMarks::new(view, feature, shape, groups_before);
    // The fast path supports no collections, no decay, and no exclusion of the current event.
    let is_plain = needs_only_cells && !group.anchor.is_decaying() && feature.shift != WindowShift::Current;
    let basic =
        if is_plain && marks.is_none() { shape.cells.basic_slots(row, feature.column, feature.operator) } else { None };

    let includes_bad_rows = shape.cells.cell_spec(feature.column).bad == BadRows::Uncertain;
    let counts_events = matches!(feature.operator, Operator::Count | Operator::Rate) && !shape.has_retractions;

    FeatureLayout {
        subtracts_bad_rows: includes_bad_rows && counts_events && main_window.last_n.is_none(),
        ladder: feature.ladder,
        column: feature.column,
        shift: feature.shift,
        basic,
        marks,
        unplaced_rows: view.counter_ids(&view.ladders[feature.ladder]).filter(|_| shape.has_retractions),
        own: main_window,
        baseline: baseline.map(|baseline| access(baseline.window, None)),
        answer,
        whole_from: plan.feature_coverage().whole_from(view, feature),
        reach: feature.reach(),
    }
}
