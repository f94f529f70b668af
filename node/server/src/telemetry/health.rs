//! The metrics of feature health.

use featuregrid_protocol::wire::v1::FeatureHealth;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

use super::metrics::{IntCounter, MetricLabels, SecondsGauge, family, of, raise, register};
use super::names;

#[derive(Debug)]
pub struct HealthMeters {
    drift: Family<MetricLabels, SecondsGauge, fn() -> SecondsGauge>,
    missing: Family<MetricLabels, SecondsGauge, fn() -> SecondsGauge>,
    dropped: IntCounter,
}

impl HealthMeters {
    pub(super) fn new(registry: &mut Registry) -> Self {
        let dropped = IntCounter::default();
        register(registry, &names::HEALTH_DROPPED, dropped.clone());
        Self {
            drift: family(registry, &names::FEATURE_DRIFT, SecondsGauge::default),
            missing: family(registry, &names::FEATURE_MISSING, SecondsGauge::default),
            dropped,
        }
    }

    /// Replaces all series, so that those of features without a value disappear and their alerts end.
    pub fn set(&self, features: &[FeatureHealth], dropped: u64) {
        raise(&self.dropped, dropped);
        self.drift.clear();
        self.missing.clear();

        for FeatureHealth { view, feature, psi, served, .. } in features {
            let missing = served.as_ref().and_then(|served| served.missing_ratio);
            for (gauges, name, value) in
                [(&self.drift, &names::FEATURE_DRIFT, *psi), (&self.missing, &names::FEATURE_MISSING, missing)]
            {
                if let Some(value) = value {
                    of(gauges, name, &[view, feature]).set(value);
                }
            }
        }
    }
}
