//! The metrics of erasures.

use prometheus_client::registry::Registry;

use super::metrics::{IntCounter, SecondsGauge, register};
use super::names;

#[derive(Debug, Default)]
pub struct ErasureMeters {
    pub(crate) pending: SecondsGauge,
    pub(crate) records: IntCounter,
}

impl ErasureMeters {
    pub(super) fn new(registry: &mut Registry) -> Self {
        let meters = Self::default();
        register(registry, &names::ERASURE_PENDING, meters.pending.clone());
        register(registry, &names::ERASED_RECORDS, meters.records.clone());
        meters
    }
}
