//! The logs, the control entries and the nodes of a run.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::ops::Range;
use std::sync::Arc;

use featuregrid_actors::decode::RawRecord;
use featuregrid_actors::ports::MonotonicTime;
use featuregrid_protocol::bundle::{BundleId, BundleIndex};
use featuregrid_protocol::derived::RecordPlace;
use featuregrid_protocol::ids::{ControlIndex, Offset, PartitionId, SourceId};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::table_log::{SegmentHead, TableRecord};
use featuregrid_protocol::time::Timestamp;

use super::bundles::BundleWrite;
use super::changes::SimControlLog;
use super::fill::FilledRecords;
use super::node::DerivedNode;
use super::producer::PaymentProducer;
use super::reference::{PARTITIONS, ReferenceShop};
use crate::random::RandomStream;
use crate::report::{InvariantViolation, RunReport};

const START: Timestamp = Timestamp(1_767_268_800_000_000);
pub(super) const NODES: usize = 2;

pub(super) struct DerivedWorld {
    /// Always a whole millisecond.
    pub(super) now: Timestamp,
    pub(super) random: RandomStream,
    pub(super) has_faults: bool,
    pub(super) producer: PaymentProducer,
    pub(super) reference: ReferenceShop,
    pub(super) logs: BTreeMap<PartitionId, StoredLog>,
    pub(super) bundles: BTreeMap<(SourceId, BundleId), BundleIndex>,
    /// Whether nodes learn of each other's bundles only by polling.
    pub(super) loses_all_notices: bool,
    /// Writes that reach the store after their loaders have given up.
    pub(super) delayed_writes: Vec<BundleWrite>,
    pub(super) fills: BTreeMap<(SourceId, ControlIndex), FilledRecords>,
    pub(super) control: SimControlLog,
    pub(super) nodes: [DerivedNode; NODES],
    /// The node that runs the loaders.
    pub(super) owner: usize,
    pub(super) report: RunReport,
    pub(super) trace: String,
}

/// A partition of a topic, of a table log or of a derived log.
#[derive(Default)]
pub(super) struct StoredLog {
    pub(super) records: BTreeMap<Offset, LoggedRecord>,
    pub(super) end: Offset,
    /// Only a derived log has them.
    pub(super) heads: Vec<SegmentHead>,
}

pub(super) struct LoggedRecord {
    pub(super) place: RecordPlace,
    pub(super) record: TableRecord,
}

impl LoggedRecord {
    pub(super) fn raw(&self) -> RawRecord<'_> {
        let RecordPlace { offset, log_timestamp, admit } = self.place;
        RawRecord { offset, log_timestamp, admit, ..(&self.record).into() }
    }
}

/// The partitions of the payments source, or of a source derived from it.
pub(super) fn partitions(source: SourceId) -> impl Iterator<Item = PartitionId> {
    (0..PARTITIONS as u32).map(move |number| PartitionId(number).in_source(source))
}

pub(super) fn source_id(plan: &Plan, name: &str) -> SourceId {
    plan.sources.id_of(name).unwrap_or_else(|| unreachable!("the definitions have `{name}`"))
}

/// The offset from which a derived partition has its own records; 0 for all others.
pub(super) fn start_offset(plan: &Plan, partition: PartitionId) -> Offset {
    plan.source(partition.source()).map_or(0, |source| source.past.derived.start_of(partition).next)
}

impl DerivedWorld {
    pub(super) fn new(seed: u64) -> Self {
        let control = SimControlLog::new(seed);
        Self {
            now: START,
            random: RandomStream::new(seed).fork("derived"),
            has_faults: false,
            producer: PaymentProducer::default(),
            reference: ReferenceShop::default(),
            logs: BTreeMap::new(),
            bundles: BTreeMap::new(),
            loses_all_notices: seed.is_multiple_of(3),
            delayed_writes: Vec::new(),
            fills: BTreeMap::new(),
            nodes: std::array::from_fn(|_| DerivedNode::new(&control.history.latest().plan)),
            control,
            owner: 0,
            report: RunReport::default(),
            trace: String::new(),
        }
    }

    pub(super) fn plan(&self) -> Arc<Plan> {
        Arc::clone(&self.control.history.latest().plan)
    }

    pub(super) fn monotonic(&self) -> MonotonicTime {
        MonotonicTime(self.now.0)
    }

    pub(super) fn ends(&self) -> OffsetVector {
        OffsetVector(self.logs.iter().map(|(partition, log)| (*partition, log.end)).collect())
    }

    pub(super) fn head(&self, partition: PartitionId) -> SegmentHead {
        self.logs.get(&partition).and_then(|log| log.heads.last()).cloned().unwrap_or_default()
    }

    pub(super) fn records(
        &self,
        partition: PartitionId,
        offsets: Range<Offset>,
    ) -> impl Iterator<Item = RawRecord<'_>> {
        let log = self.logs.get(&partition).filter(|_| !offsets.is_empty());
        log.map(|log| log.records.range(offsets)).into_iter().flatten().map(|(_, record)| record.raw())
    }

    pub(super) fn elapsed_ms(&self) -> u64 {
        (self.now - START).0.unsigned_abs() / 1000
    }

    pub(super) fn note(&mut self, line: &str) {
        let elapsed_ms = self.elapsed_ms();
        _ = writeln!(self.trace, "{elapsed_ms} ms: {line}");
    }

    pub(super) fn mark(&mut self, name: &'static str) {
        *self.report.marks.entry(name).or_default() += 1;
    }

    /// Whether some work is put off.
    pub(super) fn is_slow(&mut self, per_mille: u32) -> bool {
        self.has_faults && self.random.chance(per_mille)
    }

    pub(super) fn has_fault(&mut self, name: &'static str, per_mille: u32) -> bool {
        let happens = self.is_slow(per_mille);
        if happens {
            *self.report.faults.entry(name).or_default() += 1;
            self.note(name);
        }
        happens
    }

    pub(super) fn violation(&self, invariant: &'static str, found: String) -> InvariantViolation {
        InvariantViolation { invariant, at_ms: self.elapsed_ms(), found }
    }
}
