//! Feeds all records and activations to the reference implementation and queries it for expected results.

use std::collections::BTreeMap;
use std::sync::Arc;

use featuregrid_oracle::{ReferenceAnswer, ReferenceAsOf, ReferenceError, ReferenceModel, ReferenceRecord};
use featuregrid_protocol::ids::{ControlIndex, PartitionId};
use featuregrid_protocol::key::KeyHash;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::{OffsetVector, PartitionCounters};
use featuregrid_protocol::range::RangeId;

use super::log::LogRecord;

#[derive(Debug, Default)]
pub struct Judge {
    oracle: ReferenceModel,
    plans: BTreeMap<ControlIndex, Arc<Plan>>,
}

/// Expected counters per partition and applied rows per view, for a range at one control index and offset vector.
pub type RangeTruth = (BTreeMap<PartitionId, PartitionCounters>, Vec<(Arc<str>, u64)>);

impl Judge {
    /// Records an appended log record.
    pub fn record(&mut self, partition: PartitionId, record: &LogRecord) -> Result<(), ReferenceError> {
        let payload = record.payload.as_ref().map(|payload| payload.to_vec());
        let LogRecord { offset, timestamp: log_timestamp, admit, .. } = *record;
        self.oracle.push(partition, ReferenceRecord { offset, log_timestamp, admit, payload })
    }

    /// An entry came into force.
    pub fn activate(&mut self, at: OffsetVector, plan: Arc<Plan>) {
        self.plans.insert(plan.index, Arc::clone(&plan));
        self.oracle.activate(plan.index, at, plan);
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

    /// The expected result of a read.
    pub fn read(
        &mut self,
        index: ControlIndex,
        v: &OffsetVector,
        view: &str,
        key: &[u8],
        as_of: ReferenceAsOf,
    ) -> Result<ReferenceAnswer, ReferenceError> {
        self.oracle.state_at(index, v)?.read(view, key, as_of)
    }

    /// The expected counters and applied rows of a range.
    pub fn range(
        &mut self,
        index: ControlIndex,
        v: &OffsetVector,
        range: RangeId,
    ) -> Result<RangeTruth, ReferenceError> {
        let cut = self.oracle.state_at(index, v)?;
        let mut rows = Vec::new();
        for view in &cut.plan().views {
            let count = cut.rows(&view.name, |key| range.contains(KeyHash::of(key)))?;
            rows.push((Arc::from(view.name.as_str()), count));
        }
        Ok((cut.accounting(), rows))
    }
}
