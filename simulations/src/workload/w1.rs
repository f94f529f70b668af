//! W1, the reference workload of all ingest benchmarks: payments by user. `payload` writes the JSON.
//!
//! Records of about 300 bytes in the shape of a general event envelope (metadata, payload, context), keyed by user over
//! four partitions. Event times advance evenly over the span and are then moved back by up to `disorder`; the record's
//! CreateTime is the time before that. Some are moved back far enough to be late for certain: by two minutes, and only
//! once their partition has seen an event more than the allowed minute after that. Some are malformed, each kind in
//! turn.

mod payload;

use featuregrid_protocol::ids::PartitionId;
use featuregrid_protocol::partitioner;
use featuregrid_protocol::plan::ReadingVersion;
use featuregrid_protocol::time::{Span, Timestamp};

use crate::random::RandomStream;

use super::zipf::ZipfSampler;
use super::{ExpectedCounts, GeneratedRecord, RecordGenerator};
use payload::{PayloadDefect, PaymentEvent};

/// The definitions the workload is made for: one view by user, thirty features.
pub const DEFINITIONS: &str = include_str!("w1.yaml");

/// Must match [`DEFINITIONS`].
const ALLOWED_LATENESS: Span = Span::seconds(60);
/// More than lateness plus disorder, so that no late record is borderline.
const LATE_BY: Span = Span::seconds(120);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct W1Parameters {
    /// Equal parameters make equal records.
    pub seed: u64,
    /// How many records.
    pub events: u64,
    /// Partitions of the topic.
    pub partitions: u32,
    /// Users, the first of them the most active: Zipf 0.8.
    pub users: u32,
    /// The first CreateTime, a whole millisecond.
    pub start: Timestamp,
    /// The time the records are spread over.
    pub span: Span,
    /// How far an event time may lie behind its record's CreateTime; less than the allowed lateness.
    pub disorder: Span,
    /// Of 100,000 records, how many are late.
    pub late: u32,
    /// Of 100,000 records, how many are malformed.
    pub malformed: u32,
    /// Of 100,000 records, how many have no payload.
    pub tombstones: u32,
    /// The `reading` of the source, which decides whether an invalid amount rejects its record.
    pub reading: ReadingVersion,
}

impl W1Parameters {
    /// The standard W1 parameters.
    #[must_use]
    pub fn new(seed: u64, events: u64) -> Self {
        Self {
            seed,
            events,
            partitions: 4,
            users: 100_000,
            start: Timestamp(1_767_225_600_000_000), // 2026-01-01T00:00:00Z
            span: Span::seconds(48 * 3600),
            disorder: Span::seconds(2),
            late: 1000,
            malformed: 100,
            tombstones: 0,
            reading: ReadingVersion::One,
        }
    }
}

/// The records of W1, in the order they are appended.
#[derive(Clone, Debug)]
pub struct W1Workload {
    parameters: W1Parameters,
    users: ZipfSampler,
    user_stream: RandomStream,
    time_stream: RandomStream,
    fate_stream: RandomStream,
    content_stream: RandomStream,
    expected: ExpectedCounts,
    /// Late records that were drawn but could not be placed in a partition yet.
    pending_late: u64,
    malformed: usize,
    /// The maximum accepted event time of each partition.
    newest: Vec<Timestamp>,
}

enum RecordKind {
    Good,
    Malformed(PayloadDefect),
    Tombstone,
}

impl W1Workload {
    #[must_use]
    pub fn new(parameters: W1Parameters) -> Self {
        let root = RandomStream::new(parameters.seed);
        Self {
            users: ZipfSampler::new(parameters.users),
            user_stream: root.fork("user"),
            time_stream: root.fork("time"),
            fate_stream: root.fork("fate"),
            content_stream: root.fork("content"),
            expected: ExpectedCounts::default(),
            pending_late: 0,
            malformed: 0,
            newest: vec![Timestamp::MIN; parameters.partitions.max(1) as usize],
            parameters,
        }
    }

    /// Expected outcomes of the records generated so far.
    #[must_use]
    pub fn expected(&self) -> ExpectedCounts {
        self.expected
    }

    fn fate(&mut self) -> RecordKind {
        let W1Parameters { tombstones, malformed, late, .. } = self.parameters;
        let drawn = self.fate_stream.below(100_000) as u32;
        if drawn < tombstones {
            return RecordKind::Tombstone;
        }
        if drawn < tombstones + malformed {
            self.malformed += 1;
            return RecordKind::Malformed(PayloadDefect::ALL[self.malformed % PayloadDefect::ALL.len()]);
        }
        self.pending_late += u64::from(drawn < tombstones + malformed + late);
        RecordKind::Good
    }

    /// CreateTime of the next record, on a whole millisecond.
    fn created(&self) -> Timestamp {
        let W1Parameters { start, span, events, .. } = &self.parameters;
        let passed = u128::from(self.expected.records) * span.0.max(0) as u128 / u128::from((*events).max(1));
        *start + Span::millis((passed / 1000) as i64)
    }

    /// The event time of a valid record. It is shifted back if a late record is pending and this one would certainly be
    /// late.
    fn event_time(&mut self, partition: PartitionId, disordered: Timestamp) -> Timestamp {
        let newest = &mut self.newest[partition.0 as usize];
        let shifted = disordered - LATE_BY;
        if self.pending_late > 0 && shifted < *newest - ALLOWED_LATENESS {
            self.pending_late -= 1;
            self.expected.late += 1;
            return shifted;
        }
        *newest = disordered.max(*newest);
        self.expected.routed += 1;
        disordered
    }
}

impl Iterator for W1Workload {
    type Item = GeneratedRecord;

    fn next(&mut self) -> Option<GeneratedRecord> {
        if self.expected.records >= self.parameters.events {
            return None;
        }
        let created = self.created();
        let disorder_millis = self.parameters.disorder.0.max(0) / 1000;
        let disordered = created - Span::millis(self.time_stream.between(0, disorder_millis));
        let user = self.users.draw(&mut self.user_stream) + 1;
        let key = payload::user(user);
        let partition = PartitionId(partitioner::partition(&key, self.parameters.partitions));
        let fate = self.fate();
        self.expected.records += 1;
        let mut event = PaymentEvent::draw(&mut self.content_stream, user, disordered);
        let payload = match fate {
            RecordKind::Tombstone => {
                self.expected.tombstones += 1;
                None
            }
            RecordKind::Good => {
                event.ts = self.event_time(partition, disordered);
                Some(event.json(&key))
            }
            RecordKind::Malformed(kind)
                if kind.is_invalid_amount() && self.parameters.reading != ReadingVersion::One =>
            {
                self.expected.routed += 1;
                let newest = &mut self.newest[partition.0 as usize];
                *newest = disordered.max(*newest);
                Some(event.malformed(&key, kind))
            }
            RecordKind::Malformed(kind) => {
                self.expected.dead_lettered += 1;
                if kind.is_rejected_by_view() {
                    self.expected.rejected += 1;
                    let newest = &mut self.newest[partition.0 as usize];
                    *newest = disordered.max(*newest);
                }
                Some(event.malformed(&key, kind))
            }
        };
        Some(GeneratedRecord { partition, key, log_timestamp: created, payload })
    }
}

impl RecordGenerator for W1Workload {
    fn expected(&self) -> ExpectedCounts {
        self.expected
    }
}

#[cfg(test)]
mod tests;
