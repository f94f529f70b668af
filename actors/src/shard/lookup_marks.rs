//! Finds the results that include an approximate lookup (docs/internals/protocols.md, section L, rule R8).
//!
//! A *lookup* adds a value from a table or a view to an event. The value is *marked* if it could not be read for the
//! time of its event. Each ladder (the time tiles of a view) has a hidden column that counts the rows with a marked
//! value, so a read can flag the windows that contain one.
//!
//! The column is not enough if the looked-up value is part of the entity's key, because the row may then have gone to
//! the wrong entity. Such an event is a *doubt*, and flags the feature for all entities. Every range must see the
//! doubts, so they are counted in the partition positions: in `counters.views`, under ids that belong to no real view.
//! A changing row whose join key or event time is unknown is counted in the same way.

use std::cell::Cell;

use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::plan::{DoubtCounters, FeaturePlan, NewestDoubt, Plan, ViewPlan};
use featuregrid_protocol::position::{PartitionPosition, PartitionPositions};
use featuregrid_protocol::time::Timestamp;

use super::buffers::ReadBuffers;
use super::layout::FeatureLayout;
use crate::window::LadderShape;

#[derive(Debug)]
pub(crate) struct FeatureMarks {
    /// The hidden column that counts the rows with a marked value.
    column: usize,
    /// The windows that cover the rows of the feature.
    pub(super) windows: Vec<MarkedWindow>,
    /// The ids under which the doubts of the feature's ladder are counted, if the ladder can have any.
    doubt_counters: Option<DoubtCounters>,
    feature: FeaturePlan,
}

#[derive(Debug)]
pub(super) struct MarkedWindow {
    /// Windows that are evaluated together form a *group*. This is the index of the window's group in the view.
    pub(super) group: usize,
    /// The index of the window in its group, or `None` for the lifetime window.
    window: Option<usize>,
}

impl FeatureMarks {
    /// Returns `None` if the feature uses no lookup. `first_group` is the first window group of the feature's ladder.
    pub(super) fn new(view: &ViewPlan, feature: &FeaturePlan, shape: &LadderShape, first_group: usize) -> Option<Self> {
        let ladder = &view.ladders[feature.ladder];
        let mark_measure = view.measures[ladder.columns[feature.column].measure].marks?;
        let baseline = feature.operator.baseline().map(|baseline| baseline.window);
        let windows = [feature.window].into_iter().chain(baseline).map(|window| {
            let target = shape.target(window, feature.shift);
            match window.decay() {
                // A decaying window does not compute the hidden column, so use the ladder's longest window instead.
                Some(_) => MarkedWindow { group: first_group, window: shape.longest },
                None => MarkedWindow { group: first_group + target.group, window: target.window },
            }
        });
        Some(Self {
            column: ladder.columns.iter().position(|column| column.measure == mark_measure)?,
            windows: windows.collect(),
            doubt_counters: view.doubt_counters(ladder),
            feature: feature.clone(),
        })
    }
}

/// Moves a range's positions past the backfills that have ended, whether or not the range has read them completely.
///
/// Backfills deliver the past events of a partition through a *virtual partition*. Each backfill uses the next interval
/// of its offsets, and counts doubts in its position. This function sets the position to the end of the last interval,
/// and retains only the doubts about ladders that are served.
///
/// A cancelled import that appends to the served ladders therefore leaves its doubts behind. Each replica retains those
/// that it had read, so some replicas may flag values that are exact.
pub(super) fn pass_ended_backfills(plan: &Plan, positions: &mut PartitionPositions) {
    for (partition, last) in &plan.backfills.ended.0 {
        let position = positions.entry(*partition).or_insert_with(|| PartitionPosition::start(0));
        // A later backfill has already advanced this position.
        if position.next > *last {
            continue;
        }

        let served_counters =
            || plan.views.iter().flat_map(|view| view.ladders.iter().filter_map(|ladder| view.counter_ids(ladder)));
        let mut counters = std::mem::take(&mut position.counters);
        counters.views.retain(|id, _| served_counters().any(|doubts| doubts.contains(*id)));
        *position = PartitionPosition { counters, ..PartitionPosition::start(*last) };
    }
}

impl ReadBuffers {
    /// Whether a window of the entity that was evaluated last has a row with a marked value.
    pub(super) fn has_marked_row(&self, shape: &LadderShape, marks: &FeatureMarks) -> bool {
        marks
            .windows
            .iter()
            .any(|marked| self.window_results[marked.group].cell(shape, marked.window, marks.column).n > 0)
    }
}

/// The doubts of one source in one range, during the read of an entity.
pub(super) struct RangeDoubts<'r> {
    plan: &'r Plan,
    source: SourceId,
    positions: &'r PartitionPositions,
    /// The last ladder's counters and the result of [`Self::newest`], which all features of the ladder share.
    cached: Cell<Option<(DoubtCounters, Option<NewestDoubt>)>>,
}

impl<'r> RangeDoubts<'r> {
    #[inline]
    pub(super) fn new(plan: &'r Plan, source: SourceId, positions: &'r PartitionPositions) -> Self {
        Self { plan, source, positions, cached: Cell::new(None) }
    }

    /// Whether any entity of the range may lack an event of the feature, or have one of another entity.
    #[inline]
    pub(super) fn affect(&self, feature: &FeatureLayout, time: Timestamp) -> bool {
        let Some(marks) = &feature.marks else { return self.may_lack_row(feature, time) };
        let Some(counters) = marks.doubt_counters else { return false };
        // From `whole_after` on, the newest doubt has left the feature's windows.
        self.newest(counters).is_some_and(|newest| time < marks.feature.whole_after(newest.event_time()))
    }

    /// Whether the feature may lack a changing row whose join key or event time is unknown.
    #[inline]
    pub(super) fn may_lack_row(&self, feature: &FeatureLayout, time: Timestamp) -> bool {
        let newest = feature.unplaced_rows.and_then(|counters| self.newest(counters));
        newest.is_some_and(|newest| time < newest.placed_from(self.plan.sources[self.source].past.snapshots))
    }

    fn newest(&self, counters: DoubtCounters) -> Option<NewestDoubt> {
        if let Some((_, newest)) = self.cached.get().filter(|(cached, _)| *cached == counters) {
            return newest;
        }

        // `live` maps a backfill's virtual partition to the real one, so the doubts of past events count too.
        let of_source = self.positions.iter().filter(|(partition, _)| partition.live().source() == self.source);
        let from_positions = of_source.filter_map(|(_, position)| counters.newest_in(&position.counters));
        // A replay for a training set records its doubts in the plan instead.
        let from_training =
            self.plan.source(self.source).and_then(|source| counters.newest_among(&source.past.derived.doubts));
        let newest = from_positions.chain(from_training).max();
        self.cached.set(Some((counters, newest)));
        newest
    }
}
