//! Parameters and timeline of the workloads whose records are all valid and evenly spaced.

use featuregrid_protocol::ids::PartitionId;
use featuregrid_protocol::partitioner;
use featuregrid_protocol::time::{Span, Timestamp};

use super::{ExpectedCounts, GeneratedRecord};
use crate::random::RandomStream;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EvenParameters {
    /// Equal parameters make equal records.
    pub seed: u64,
    /// How many records.
    pub events: u64,
    /// Partitions of the topic.
    pub partitions: u32,
    /// How many users or sensors there are.
    pub keys: u32,
    /// The first CreateTime, a whole millisecond.
    pub start: Timestamp,
    /// The time the records are spread over.
    pub span: Span,
    /// How far an event time may lie behind its record's CreateTime; less than the allowed lateness.
    pub disorder: Span,
}

/// The time line of a workload: which record is next, and when.
#[derive(Clone, Debug)]
pub(super) struct EvenTimeline {
    parameters: EvenParameters,
    times: RandomStream,
    records: u64,
}

/// Log timestamp and event time of a record.
#[derive(Clone, Copy, Debug)]
pub(super) struct RecordTimes {
    created: Timestamp,
    pub(super) event: Timestamp,
}

impl EvenTimeline {
    pub(super) fn new(parameters: EvenParameters, root: &RandomStream) -> Self {
        Self { times: root.fork("time"), parameters, records: 0 }
    }

    pub(super) fn keys(&self) -> u32 {
        self.parameters.keys.max(1)
    }

    /// The times of the next record, in whole milliseconds; `None` after the last.
    pub(super) fn next(&mut self) -> Option<RecordTimes> {
        let EvenParameters { events, start, span, disorder, .. } = &self.parameters;
        if self.records >= *events {
            return None;
        }
        let passed = u128::from(self.records) * span.0.max(0) as u128 / u128::from(*events);
        self.records += 1;
        let created = *start + Span::millis((passed / 1000) as i64);
        Some(RecordTimes { created, event: created - Span::millis(self.times.between(0, disorder.0.max(0) / 1000)) })
    }

    pub(super) fn produced(&self, key: Vec<u8>, moment: RecordTimes, payload: Vec<u8>) -> GeneratedRecord {
        let partition = PartitionId(partitioner::partition(&key, self.parameters.partitions));
        GeneratedRecord { partition, key, log_timestamp: moment.created, payload: Some(payload) }
    }

    /// Every record is routed: none is late, malformed or unmatched.
    pub(super) fn expected(&self) -> ExpectedCounts {
        ExpectedCounts { records: self.records, routed: self.records, ..ExpectedCounts::default() }
    }
}
