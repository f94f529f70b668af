//! Benchmark that checks that the memory of event ids is reclaimed. It applies many times more ids than are retained at
//! once.

use std::sync::Arc;

use featuregrid_protocol::definition;
use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::time::Span;
use serde_json::{Value, json};

use super::rows::{FrameGenerator, GeneratedRow, shard};
use crate::statistics::round;

/// The payments workload with event ids. The longest window is far shorter than a quarter of the run, so any later
/// growth in memory can only come from ids.
const DEFINITIONS: &str = "project: ids
entities:
  user: { join_keys: [user_id] }
sources:
  transactions:
    kafka: { topic: payments }
    format: json
    fields: { user_id: payload.user_id, amount: { path: payload.properties.amount, type: decimal(2) } }
    event_timestamp: metadata.timestamp
    event_id: metadata.event_id
    allowed_lateness: 10m
feature_views:
  user_spend:
    entity: user
    source: transactions
    features:
      events: { count: true, windows: [5m, 1h] }
      spend: { sum: amount, windows: [5m, 1h] }
";
/// The `allowed_lateness` of [`DEFINITIONS`].
const HORIZON: Span = Span::seconds(600);
const KEYS: u64 = 100_000;
const SPAN: Span = Span::seconds(86_400);
const RANGES: u32 = 32;

/// Applies `count` events with distinct ids. Before each memory measurement, `digest` folds all buffered rows into
/// their aggregates, as a snapshot does, so that these rows do not count as growth.
pub fn run(count: u64) -> anyhow::Result<Value> {
    let plan = Arc::new(definition::compile(DEFINITIONS, "ids", None, ControlIndex(0))?);
    let (mut shard, ranges) = shard(&plan, RANGES);
    let row_of = |event, random: &mut _| GeneratedRow::spread(event % KEYS, event, count, SPAN, random);

    let mut bytes_after_quarter = 0;
    for frame in FrameGenerator::new(&plan).frames(count, row_of) {
        if bytes_after_quarter == 0 && frame.chunk.from >= count / 4 {
            shard.digest();
            bytes_after_quarter = shard.statistics().bytes();
        }
        shard.apply(&frame, &ranges);
    }

    shard.digest();
    Ok(json!({
        "workload": format!(
            "payments with ids over {} keys and a day, ids known for {HORIZON}, windows up to 1h", KEYS.min(count)
        ),
        "ids": count,
        "bytes_after_quarter": bytes_after_quarter,
        "bytes_at_end": shard.statistics().bytes(),
        "id_bytes_at_end": shard.statistics().id_bytes(),
        "unit": "bytes",
        "growth_after_horizon": round(shard.statistics().bytes() as f64 / bytes_after_quarter.max(1) as f64 - 1.0, 4),
        "limit": 0.05,
    }))
}
