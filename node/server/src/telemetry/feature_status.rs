//! Counts returned feature values by view and status.

use std::sync::Arc;

use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::value::ValueStatus;
use parking_lot::RwLock;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

use super::metrics::{IntCounter, MetricLabels, family, of};
use super::names;

/// The counters of each view, by status.
pub type FeatureStatusCounters = Arc<[[IntCounter; ValueStatus::ALL.len()]]>;

#[derive(Debug)]
pub(super) struct FeatureStatusMeter {
    series: Family<MetricLabels, IntCounter, fn() -> IntCounter>,
    /// The cached counters for the newest definitions.
    of_views: RwLock<(ControlIndex, FeatureStatusCounters)>,
}

impl FeatureStatusMeter {
    pub(super) fn new(registry: &mut Registry, plan: &Plan) -> Self {
        let series = family(registry, &names::FEATURE_STATUS, IntCounter::default as fn() -> IntCounter);
        let of_views = RwLock::new((plan.index, counters(&series, plan)));
        Self { series, of_views }
    }

    /// The counters for the views of `plan`.
    pub(super) fn of(&self, plan: &Plan) -> FeatureStatusCounters {
        let (index, known) = self.of_views.read().clone();
        if index == plan.index {
            return known;
        }

        let counters = counters(&self.series, plan);
        if index < plan.index {
            let mut known = self.of_views.write();
            *known = (plan.index, Arc::clone(&counters));
        }
        counters
    }
}

fn counters(series: &Family<MetricLabels, IntCounter, fn() -> IntCounter>, plan: &Plan) -> FeatureStatusCounters {
    let of_view =
        |view: &str| ValueStatus::ALL.map(|status| of(series, &names::FEATURE_STATUS, &[view, status.name()]));
    plan.reads().readable_views().map(|view| of_view(view.name())).collect()
}

/// Adds values of a view, by status.
pub fn add(counters: &FeatureStatusCounters, view: usize, counts: [u64; ValueStatus::ALL.len()]) {
    for (counter, count) in counters.get(view).into_iter().flatten().zip(counts).filter(|(_, count)| *count > 0) {
        counter.inc_by(count);
    }
}
