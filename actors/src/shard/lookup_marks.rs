//! Finds the results that include an approximate lookup (PROTOCOLS L R8).
//!
//! A ladder has a column that counts the rows with a marked value. That does not suffice if the value decides the
//! entity, because the right one then lacks the row. Such events are counted in the positions, which all ranges have.

use featuregrid_protocol::plan::{DoubtCounters, FeaturePlan, Plan, ViewPlan};
use featuregrid_protocol::position::{PartitionPosition, PartitionPositions};
use featuregrid_protocol::time::Timestamp;

use super::Shard;
use super::layout::{FeatureLayout, PlanLayout, ViewLayout};
use crate::window::LadderShape;

#[derive(Debug)]
pub(crate) struct FeatureMarks {
    column: usize,
    /// Those that cover the rows of the feature.
    pub(super) windows: Vec<MarkedWindow>,
    doubt_counters: Option<DoubtCounters>,
    feature: FeaturePlan,
}

#[derive(Debug)]
pub(super) struct MarkedWindow {
    /// Its index among all groups of the view.
    pub(super) group: usize,
    window: Option<usize>,
}

impl FeatureMarks {
    /// `first_group` is that of the feature's ladder.
    pub(super) fn new(view: &ViewPlan, feature: &FeaturePlan, shape: &LadderShape, first_group: usize) -> Option<Self> {
        let ladder = &view.ladders[feature.ladder];
        let marks = view.measures[ladder.columns[feature.column].measure].marks?;
        let baseline = feature.operator.baseline().map(|baseline| baseline.window);
        let windows = [feature.window].into_iter().chain(baseline).map(|window| {
            let target = shape.target(window, feature.shift);
            match window.decay() {
                // The pass of a half-life computes only the columns that decay.
                Some(_) => MarkedWindow { group: first_group, window: shape.longest },
                None => MarkedWindow { group: first_group + target.group, window: target.window },
            }
        });
        Some(Self {
            column: ladder.columns.iter().position(|column| column.measure == marks)?,
            windows: windows.collect(),
            doubt_counters: view.doubt_counters(ladder),
            feature: feature.clone(),
        })
    }
}

/// Moves positions past the backfills that have ended. Of their doubts, those about the served ladders stay.
pub(super) fn pass_ended_backfills(plan: &Plan, positions: &mut PartitionPositions) {
    for (partition, last) in &plan.backfills.ended.0 {
        let position = positions.entry(*partition).or_insert_with(|| PartitionPosition::start(0));
        if position.next > *last {
            continue;
        }
        let served = || plan.views.iter().flat_map(|view| view.ladders.iter().filter_map(|it| view.doubt_counters(it)));
        let mut counters = std::mem::take(&mut position.counters);
        counters.views.retain(|id, _| served().any(|it| it.all().contains(id)));
        *position = PartitionPosition { counters, ..PartitionPosition::start(*last) };
    }
}

impl Shard {
    /// Whether a window of the entity that was evaluated last has a row with a marked value.
    pub(super) fn has_marked_row(&self, shape: &LadderShape, marks: &FeatureMarks) -> bool {
        marks.windows.iter().any(|it| self.scratch.window_results[it.group].cell(shape, it.window, marks.column).n > 0)
    }

    /// Whether any entity of a range may lack an event of the feature, or have one of another entity.
    #[inline]
    pub(super) fn is_in_doubt(
        &self,
        range: usize,
        layout: &PlanLayout,
        view: &ViewLayout,
        feature: &FeatureLayout,
        time: Timestamp,
    ) -> bool {
        let Some(marks) = &feature.marks else { return false };
        let Some(counters) = marks.doubt_counters else { return false };
        let positions = self.frontiers.positions(self.ranges[range].frontier).iter();
        let own = positions.filter(|(partition, _)| partition.live().source() == view.source);
        let counted = own.filter_map(|(_, it)| Some(it.counters.views.range(counters.all()).next_back()?.0));
        let trained =
            layout.plan.source(view.source).and_then(|it| it.past.derived.doubts.range(counters.all()).next_back());
        counted
            .chain(trained)
            .max()
            .is_some_and(|id| time < marks.feature.whole_after(DoubtCounters::newest_event(*id)))
    }
}
