//! Partial coverage of features that began at an activation.

use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::limits::EVALUATION_TIME_STEP;
use featuregrid_protocol::plan::{FeaturePlan, Plan, ViewPlan, WindowShift};
use featuregrid_protocol::time::Timestamp;

use crate::timestamp::floor;

/// Whether a window of the feature at `t` can reach back to an event that lies before the start of its column.
pub(crate) fn is_partial(plan: &Plan, view: &ViewPlan, feature: &FeaturePlan, t: Timestamp) -> bool {
    let since = view.ladders[feature.ladder].columns[feature.column].since;
    let Some(start) = plan.coverage.iter().find(|start| start.since == since && start.source == view.source) else {
        return since > ControlIndex(0);
    };
    let t = match feature.shift {
        WindowShift::Nothing => t,
        WindowShift::Current => t - EVALUATION_TIME_STEP,
        WindowShift::Back(back) => t - back,
    };
    let mut windows = [feature.window].into_iter().chain(feature.operator.baseline().map(|baseline| baseline.window));
    start.newest_missing > Timestamp::MIN
        && windows.any(|window| window.tail().is_none_or(|tail| floor(t - tail.span, tail.hop) <= start.newest_missing))
}
