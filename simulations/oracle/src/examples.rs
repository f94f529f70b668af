//! Tests with results computed by hand, none taken from the product. This file has the helpers, `plans` the
//! definitions, and each other module tests one topic.

mod accounting;
mod activation;
mod defaults;
mod derived;
mod exact;
mod ids;
mod evaluation_time;
mod last;
mod lists;
mod percentiles;
mod plans;
mod sequences;
mod windows;

use featuregrid_protocol::ids::{ControlIndex, Offset, PartitionId};
use featuregrid_protocol::key;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::request::TypedRequestValue;
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_protocol::value::{FeatureReading, Value, ValueStatus};

use crate::{ReferenceAnswer, ReferenceAsOf, ReferenceModel, ReferenceRecord};

/// 2026-01-01T12:00:00Z, a multiple of every hop used here.
const NOON: Timestamp = Timestamp(1_767_268_800_000_000);

/// Noon plus `micros`.
fn noon(micros: i64) -> Timestamp {
    NOON + Span(micros)
}

/// Converts seconds to microseconds.
fn seconds(seconds: i64) -> i64 {
    seconds * 1_000_000
}

struct TestLog(ReferenceModel);

impl TestLog {
    fn new(plan: Plan) -> Self {
        let mut oracle = ReferenceModel::new();
        oracle.activate(ControlIndex(0), OffsetVector::default(), plan);
        Self(oracle)
    }

    /// Appends a payload with the log timestamp noon plus `log_micros`.
    fn payload(&mut self, partition: u32, offset: Offset, log_micros: i64, payload: &str) {
        let payload = Some(payload.as_bytes().to_vec());
        let record = ReferenceRecord { offset, log_timestamp: noon(log_micros), admit: false, payload };
        self.0.push(PartitionId(partition), record).unwrap();
    }

    /// Appends an event of `user` whose event time and log timestamp are noon plus `micros`.
    fn event(&mut self, partition: u32, offset: Offset, user: &str, micros: i64, amount: &str) {
        let ts = noon(micros);
        let payload = format!(r#"{{"user_id":"{user}","amount":{amount},"ts":"{ts}"}}"#);
        self.payload(partition, offset, micros, &payload);
    }

    /// Appends an event of user `u` at noon plus `micros` with these JSON members.
    fn event_with(&mut self, micros: i64, members: &str) {
        let payload = format!(r#"{{"user_id":"u","ts":"{}",{members}}}"#, noon(micros));
        self.payload(0, micros as Offset, micros, &payload);
    }

    fn read(&mut self, index: u64, v: &[Offset], user: &str, as_of: ReferenceAsOf) -> ReferenceAnswer {
        let mut bytes = Vec::new();
        key::encode([user], &mut bytes);
        self.0.state_at(ControlIndex(index), &vector(v)).unwrap().read("spend", &bytes, as_of).unwrap()
    }

    /// Reads with request values.
    fn read_with(
        &mut self,
        index: u64,
        v: &[Offset],
        user: &str,
        as_of: ReferenceAsOf,
        sent: &[TypedRequestValue],
    ) -> Vec<FeatureReading> {
        let mut bytes = Vec::new();
        key::encode([user], &mut bytes);
        let cut = self.0.state_at(ControlIndex(index), &vector(v)).unwrap();
        cut.read_with("spend", &bytes, as_of, sent).unwrap().readings
    }

    /// Reads the first feature at noon plus `micros`, at the end of the log.
    fn first(&mut self, user: &str, micros: i64) -> FeatureReading {
        self.read(0, &[1000, 1000, 1000, 1000], user, ReferenceAsOf::At(noon(micros))).readings.remove(0)
    }
}

/// A token: the next offset of partitions 0, 1, ...
fn vector(v: &[Offset]) -> OffsetVector {
    OffsetVector((0..).map(PartitionId).zip(v.iter().copied()).collect())
}

fn present(value: Value) -> FeatureReading {
    FeatureReading { value, ..none(ValueStatus::Present) }
}

fn count(count: i128) -> FeatureReading {
    present(Value::Int(count))
}

fn decimal(unscaled: i128) -> FeatureReading {
    present(Value::Decimal { unscaled, scale: 2 })
}

fn none(status: ValueStatus) -> FeatureReading {
    FeatureReading { value: Value::Null, status, inexact_input: false, partial_coverage: false, rounded: false }
}
