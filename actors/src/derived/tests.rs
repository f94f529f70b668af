//! The definitions and the node that the tests of derived sources share.

mod cancelled_import;
mod evaluator;
mod fills;
mod flags;
mod loader;
mod repair;

use std::sync::Arc;

use featuregrid_protocol::definition::compile;
use featuregrid_protocol::derived::{LookupId, LookupMark, LookupValue, RecordLookups};
use featuregrid_protocol::ids::{ControlIndex, Offset, PartitionId};
use featuregrid_protocol::plan::{FillPlan, Plan};
use featuregrid_protocol::position::{PartitionPosition, PartitionPositions};
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::table_log::{SegmentHead, TableRecord};
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_protocol::value::{FeatureReading, Value, ValueStatus};

use super::*;
use crate::decode::{RawRecord, RecordDecoder};
use crate::ownership::control::ActivationHistory;
use crate::ports::MonotonicTime;
use crate::shard::Shard;
use crate::window::AsOf;

/// Lines that are appended are further features of `by_user`, or further views.
const SHOP: &str = "project: p
entities:
  user: { join_keys: [user_id] }
  merchant: { join_keys: [merchant_id] }
  category: { join_keys: [category] }
sources:
  payments:
    kafka: { topic: payments }
    format: json
    fields: { user_id: user, merchant_id: merchant, amount: { path: amount, type: int } }
    event_timestamp: ts
  enriched:
    from: payments
    with: { merchant: merchants, before: user_history }
    fields: { category: merchant.category, is_above: amount > before.mean_30d }
tables:
  merchants:
    entity: merchant
    kafka: { topic: merchants }
    format: json
    fields: { merchant_id: id, category: { path: category, type: text } }
feature_views:
  user_history: { entity: user, source: payments, features: { mean: { mean: amount, windows: [30d], hop: 1d } } }
  by_category: { entity: category, source: enriched, features: { total: { sum: amount, window: 1d } } }
  by_user:
    entity: user
    source: enriched
    features:
      above: { count: true, where: is_above, window: 1d }
";

/// The indexes of the lookups of `enriched`, and of their inputs.
const MERCHANT: usize = 0;
const BEFORE: usize = 1;

fn plan(text: &str) -> Arc<Plan> {
    Arc::new(compile(text, "d.yaml", None, ControlIndex(0)).unwrap_or_else(|errors| panic!("{errors}")))
}

fn partition(plan: &Plan, source: &str) -> PartitionId {
    PartitionId::of(plan.sources.id_of(source).unwrap(), 0).unwrap()
}

fn input_id(plan: &Plan, source: &str, input: usize) -> LookupId {
    plan.sources.derived(plan.sources.id_of(source).unwrap()).unwrap().inputs[input].id
}

fn at(time: &str) -> Timestamp {
    Timestamp::parse(&format!("2026-01-01T{time}Z")).unwrap()
}

fn text(text: &str) -> Value {
    Value::Text(text.into())
}

/// All are of the user `u`.
fn payment(time: Timestamp, merchant: &str, amount: i64) -> TableRecord {
    let payload = format!(r#"{{"user":"u","merchant":"{merchant}","amount":{amount},"ts":"{time}"}}"#);
    TableRecord { payload: Some(payload.into_bytes()), ..TableRecord::default() }
}

fn logged(record: &TableRecord, offset: Offset, log_timestamp: Timestamp) -> RawRecord<'_> {
    RawRecord { offset, log_timestamp, ..record.into() }
}

/// A shard with one range, over one partition of each source.
struct TestNode {
    plan: Arc<Plan>,
    shard: Shard,
}

impl TestNode {
    fn new(definitions: &str) -> Self {
        let plan = plan(definitions);
        let mut shard = Shard::new(Arc::clone(&plan));
        shard.add_range(RangeId::split_evenly(1)[0], PartitionPositions::new());
        Self { plan, shard }
    }

    fn position(&self, source: &str) -> PartitionPosition {
        let positions = self.shard.positions(self.shard.ranges().next().unwrap()).unwrap();
        positions.get(&partition(&self.plan, source)).cloned().unwrap_or(PartitionPosition::start(0))
    }

    fn apply(&mut self, source: &str, record: &RawRecord<'_>) {
        let partition = partition(&self.plan, source);
        let mut decoder = RecordDecoder::new(Arc::clone(&self.plan), partition, self.position(source));
        decoder.record(record);
        self.shard.apply(&decoder.cut().unwrap().into_local_frame(partition), &self.shard.ranges().collect());
    }

    fn read(&mut self, view: &str, key: &str, result: &str, time: Timestamp) -> FeatureReading {
        let index = self.plan.view_index(view).unwrap();
        let view = &self.plan.views[index];
        let key = self.plan.key_encoder().encode_read_key(view, [key].into_iter());
        self.shard.read(index, &key, AsOf::At(time)).unwrap().readings.remove(view.result_index(result).unwrap())
    }
}
