//! Finds the results that include an approximate lookup (PROTOCOLS L R8).
//!
//! A ladder has a column that counts the rows with a marked value. That does not suffice if the value decides the
//! entity, because the right one then lacks the row. Such events are counted in the positions, which all ranges have.

use featuregrid_protocol::ids::ViewId;
use featuregrid_protocol::plan::{FeaturePlan, ViewPlan};

use super::Shard;
use super::layout::{FeatureLayout, PlanLayout, ViewLayout};
use crate::window::LadderShape;

#[derive(Debug)]
pub(crate) struct FeatureMarks {
    column: usize,
    /// Those that cover the rows of the feature.
    pub(super) windows: Vec<MarkedWindow>,
    doubt_counter: Option<ViewId>,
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
            doubt_counter: view.doubt_counter(ladder),
        })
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
    ) -> bool {
        feature.marks.as_ref().and_then(|marks| marks.doubt_counter).is_some_and(|counter| {
            let mut positions = self.frontiers.positions(self.ranges[range].frontier).iter();
            positions
                .any(|(partition, it)| partition.source() == view.source && it.counters.views.contains_key(&counter))
                || layout.plan.source(view.source).is_some_and(|source| source.past.derived.doubts.contains(&counter))
        })
    }
}
