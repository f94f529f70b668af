//! The metrics of the loaders that a node runs.

use featuregrid_protocol::time::Span;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

use super::metrics::{IntGauge, MetricLabels, SecondsGauge, family, of, seconds};
use super::names;

#[derive(Debug)]
pub struct TableMeters {
    state: Family<MetricLabels, IntGauge, fn() -> IntGauge>,
    lag: Family<MetricLabels, SecondsGauge, fn() -> SecondsGauge>,
}

impl TableMeters {
    pub(super) fn new(registry: &mut Registry) -> Self {
        Self {
            state: family(registry, &names::TABLE_STATE, IntGauge::default),
            lag: family(registry, &names::TABLE_LAG, SecondsGauge::default),
        }
    }

    /// Takes the table, the state and the lag of each loader. The series of the others disappear, so that alerts end.
    pub fn set<'a>(&self, states: [&str; 4], loaders: impl Iterator<Item = (&'a str, &'a str, Span)>) {
        self.state.clear();
        self.lag.clear();
        for (table, current, lag) in loaders {
            for state in states {
                of(&self.state, &names::TABLE_STATE, &[table, state]).set((state == current).into());
            }
            of(&self.lag, &names::TABLE_LAG, &[table]).set(seconds(lag));
        }
    }
}
