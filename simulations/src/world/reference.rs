//! Feeds all records and activations to the reference implementation and queries it for expected results.

use std::collections::BTreeMap;
use std::sync::Arc;

use featuregrid_oracle::{ReferenceAnswer, ReferenceAsOf, ReferenceError, ReferenceModel, ReferenceRecord};
use featuregrid_protocol::erasure::ErasureKey;
use featuregrid_protocol::ids::{ControlIndex, PartitionId, SourceId};
use featuregrid_protocol::key::KeyHash;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::{OffsetVector, PartitionCounters};
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::time::Timestamp;

use super::log::SimLogRecord;

#[derive(Debug, Default)]
pub struct ReferenceAdapter {
    reference: ReferenceModel,
    plans: BTreeMap<ControlIndex, Arc<Plan>>,
}

/// Expected counters per partition and applied rows per view, for a range at one control index and offset vector.
pub type ExpectedRangeCounts = (BTreeMap<PartitionId, PartitionCounters>, Vec<(Arc<str>, u64)>);

impl ReferenceAdapter {
    /// Records an appended log record.
    pub fn record(&mut self, partition: PartitionId, record: &SimLogRecord) -> Result<(), ReferenceError> {
        let payload = record.payload.as_ref().map(|payload| payload.to_vec());
        let SimLogRecord { offset, timestamp: log_timestamp, admit, .. } = *record;
        self.reference.push(partition, ReferenceRecord { offset, log_timestamp, admit, payload })
    }

    /// An entry came into force.
    pub fn activate(&mut self, at: OffsetVector, plan: Arc<Plan>, erased: Vec<ErasureKey>) {
        self.plans.insert(plan.index, Arc::clone(&plan));
        self.reference.activate_erasing(plan.index, at, plan, erased);
    }

    /// The newest plan in force.
    #[must_use]
    pub fn latest(&self) -> Option<&Arc<Plan>> {
        self.plans.values().next_back()
    }

    /// The plan of an entry.
    #[must_use]
    pub fn plan(&self, index: ControlIndex) -> Option<&Arc<Plan>> {
        self.plans.get(&index)
    }

    /// The maximum event time of a source before `v`; `None` before genesis.
    pub fn max_event_time(&mut self, source: SourceId, v: &OffsetVector) -> Option<Timestamp> {
        let index = self.latest()?.index;
        Some(self.reference.state_at(index, v).ok()?.t_max(source))
    }

    /// The expected result of a read.
    pub fn read(
        &mut self,
        index: ControlIndex,
        v: &OffsetVector,
        view: &str,
        key: &[u8],
        as_of: ReferenceAsOf,
    ) -> Result<ReferenceAnswer, ReferenceError> {
        self.reference.state_at(index, v)?.read(view, key, as_of)
    }

    pub fn events(
        &mut self,
        index: ControlIndex,
        v: &OffsetVector,
        view: &str,
    ) -> Result<Vec<featuregrid_oracle::ReferenceEvent>, ReferenceError> {
        self.reference.state_at(index, v)?.events(view)
    }

    /// Whether the entity with this canonical key has any row in a view.
    pub fn has_entity(
        &mut self,
        index: ControlIndex,
        v: &OffsetVector,
        view: &str,
        key: &[u8],
    ) -> Result<bool, ReferenceError> {
        Ok(self.reference.state_at(index, v)?.keys(view)?.any(|known| known == key))
    }

    /// The expected counters and applied rows of a range.
    pub fn range(
        &mut self,
        index: ControlIndex,
        v: &OffsetVector,
        range: RangeId,
    ) -> Result<ExpectedRangeCounts, ReferenceError> {
        let cut = self.reference.state_at(index, v)?;
        let mut rows = Vec::new();
        for view in &cut.plan().views {
            let count = cut.rows(&view.name, |key| range.contains(KeyHash::of(key)))?;
            rows.push((Arc::from(view.name.as_str()), count));
        }
        Ok((cut.accounting(), rows))
    }
}
