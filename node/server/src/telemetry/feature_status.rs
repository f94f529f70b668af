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
    /// The version of the newest definitions seen, and the cached counters of their views.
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
        let (cached_index, known) = self.of_views.read().clone();
        if cached_index == plan.index {
            return known;
        }

        let counters = counters(&self.series, plan);
        if cached_index < plan.index {
            *self.of_views.write() = (plan.index, Arc::clone(&counters));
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
    let Some(view_counters) = counters.get(view) else { return };
    for (counter, count) in view_counters.iter().zip(counts) {
        if count > 0 {
            counter.inc_by(count);
        }
    }
}
