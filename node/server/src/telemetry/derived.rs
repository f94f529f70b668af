//! The metrics of derived sources, which copy the events of a parent source and add looked-up fields. The counts come
//! from the sources' shared logs, so every node has them.

use featuregrid_protocol::time::Span;
use featuregrid_protocol::wire::v1::TableSummary;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

use super::metrics::{IntGauge, MetricLabels, SecondsGauge, family, of, seconds};
use super::names;

#[derive(Debug)]
pub struct DerivedMeters {
    records: Family<MetricLabels, IntGauge, fn() -> IntGauge>,
    /// The lookups with an approximate result. The *mark* is the kind of approximation.
    marked_lookups: Family<MetricLabels, IntGauge, fn() -> IntGauge>,
    needs_repair: Family<MetricLabels, IntGauge, fn() -> IntGauge>,
    lag: Family<MetricLabels, SecondsGauge, fn() -> SecondsGauge>,
}

impl DerivedMeters {
    pub(super) fn new(registry: &mut Registry) -> Self {
        Self {
            records: family(registry, &names::DERIVED_RECORDS, IntGauge::default),
            marked_lookups: family(registry, &names::DERIVED_MARKED_LOOKUPS, IntGauge::default),
            needs_repair: family(registry, &names::DERIVED_NEEDS_REPAIR, IntGauge::default),
            lag: family(registry, &names::DERIVED_LAG, SecondsGauge::default),
        }
    }

    /// Replaces all series, so that those of a removed source disappear and its alerts end.
    pub fn set(&self, sources: &[TableSummary]) {
        self.records.clear();
        self.marked_lookups.clear();
        self.needs_repair.clear();
        self.lag.clear();

        for source in sources {
            let TableSummary { name, lag_micros, derived: Some(derived), .. } = source else { continue };
            for (outcome, records) in [("copied", derived.copied), ("refused", derived.refused)] {
                of(&self.records, &names::DERIVED_RECORDS, &[name, outcome]).set(records);
            }
            for (mark, lookups) in
                [("later", derived.later), ("rounded", derived.rounded), ("unfilled", derived.unfilled)]
            {
                of(&self.marked_lookups, &names::DERIVED_MARKED_LOOKUPS, &[name, mark]).set(lookups);
            }
            of(&self.needs_repair, &names::DERIVED_NEEDS_REPAIR, &[name]).set(derived.needs_repair.into());
            of(&self.lag, &names::DERIVED_LAG, &[name]).set(seconds(Span(*lag_micros)));
        }
    }
}
