//! The metrics of the table loaders on this node. A loader copies the source of a table to the object store.

use std::collections::BTreeMap;

use featuregrid_protocol::table_log::{LoadReport, TableLedger};
use featuregrid_protocol::time::Span;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

use super::metrics::{IntGauge, MetricLabels, SecondsGauge, family, of, seconds};
use super::names;

#[derive(Debug)]
pub struct TableMeters {
    state: Family<MetricLabels, IntGauge, fn() -> IntGauge>,
    lag: Family<MetricLabels, SecondsGauge, fn() -> SecondsGauge>,
    load_rows: Family<MetricLabels, IntGauge, fn() -> IntGauge>,
    stale_rows: Family<MetricLabels, IntGauge, fn() -> IntGauge>,
}

impl TableMeters {
    pub(super) fn new(registry: &mut Registry) -> Self {
        Self {
            state: family(registry, &names::TABLE_STATE, IntGauge::default),
            lag: family(registry, &names::TABLE_LAG, SecondsGauge::default),
            load_rows: family(registry, &names::TABLE_LOAD_ROWS, IntGauge::default),
            stale_rows: family(registry, &names::TABLE_STALE_ROWS, IntGauge::default),
        }
    }

    /// Sets the state and lag gauges. `states` lists all possible states, and `loaders` yields the table name, current
    /// state and lag of each loader. The series of other tables disappear, so that their alerts end.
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

    /// Sets the row counts from each table's ledger, which is the loader's record of its loads.
    pub fn set_rows(&self, ledgers: &BTreeMap<String, TableLedger>) {
        self.load_rows.clear();
        self.stale_rows.clear();

        for (table, ledger) in ledgers {
            let LoadReport { loaded, changed, deleted, rejected, incomplete, .. } = ledger.report.unwrap_or_default();
            for (outcome, rows) in [
                ("loaded", loaded),
                ("changed", changed),
                ("deleted", deleted),
                ("rejected", rejected),
                ("incomplete", incomplete),
            ] {
                of(&self.load_rows, &names::TABLE_LOAD_ROWS, &[table, outcome]).set(rows);
            }
            of(&self.stale_rows, &names::TABLE_STALE_ROWS, &[table]).set(ledger.stale_rows);
        }
    }
}
