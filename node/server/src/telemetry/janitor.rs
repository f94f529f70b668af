//! The metrics of the janitor, the task that deletes unneeded objects from the object store in periodic sweeps.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

use super::metrics::register;
use super::names;

#[derive(Debug, Default)]
pub(crate) struct JanitorMeters {
    deleted: Family<[(&'static str, &'static str); 1], Counter>,
    sweeps: Family<[(&'static str, &'static str); 2], Counter>,
}

/// The counters of one kind of sweep.
pub(crate) struct SweepMeters {
    pub(crate) deleted: Counter,
    pub(crate) completed: Counter,
    pub(crate) failed: Counter,
}

impl JanitorMeters {
    pub(super) fn new(registry: &mut Registry) -> Self {
        let meters = Self::default();
        register(registry, &names::JANITOR_DELETED, meters.deleted.clone());
        register(registry, &names::JANITOR_SWEEPS, meters.sweeps.clone());
        meters
    }

    pub(crate) fn of(&self, kind: &'static str) -> SweepMeters {
        let sweeps = |outcome| self.sweeps.get_or_create_owned(&[("kind", kind), ("outcome", outcome)]);
        SweepMeters {
            deleted: self.deleted.get_or_create_owned(&[("kind", kind)]),
            completed: sweeps("completed"),
            failed: sweeps("failed"),
        }
    }
}
