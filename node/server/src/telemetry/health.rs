//! The metrics of feature health.

use featuregrid_protocol::wire::v1::FeatureHealth;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

use super::metrics::{IntCounter, MetricLabels, SecondsGauge, family, of, raise, register};
use super::names;

#[derive(Debug)]
pub struct HealthMeters {
    /// The population stability index (`psi`) of each feature. `SecondsGauge` serves as a plain `f64` gauge.
    drift: Family<MetricLabels, SecondsGauge, fn() -> SecondsGauge>,
    /// The share of served values that are null or a default.
    missing: Family<MetricLabels, SecondsGauge, fn() -> SecondsGauge>,
    /// The sampled rows that were dropped because the queue was full.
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
            if let Some(psi) = psi {
                of(&self.drift, &names::FEATURE_DRIFT, &[view, feature]).set(*psi);
            }
            if let Some(ratio) = served.as_ref().and_then(|served| served.missing_ratio) {
                of(&self.missing, &names::FEATURE_MISSING, &[view, feature]).set(ratio);
            }
        }
    }
}
