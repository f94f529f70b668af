//! Benchmark of each operator and window type: the time of a row and of a read, on quiet and on busy keys.
//!
//! Events and reads alternate, so a read also pays for the cached results that the preceding events have invalidated.
//! Some reads are compared with the reference implementation.

use std::sync::Arc;
use std::time::Instant;

use anyhow::Context;
use featuregrid_actors::decode::{RawRecord, RecordDecoder};
use featuregrid_actors::window::AsOf;
use featuregrid_oracle::{ReferenceAsOf, ReferenceModel};
use featuregrid_protocol::definition;
use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::{OffsetVector, PartitionPosition};
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_simulations::random::RandomStream;
use serde::Serialize;

use super::rows::{PARTITION, START, encode, shard};
use crate::reference::copy_of;
use crate::statistics::{median, round};

/// The operators that are measured with `window: 7d`. The first is the baseline for all cases.
const OPERATORS: &[&str] = &[
    "sum: x",
    "count: true",
    "mean: x",
    "min: x",
    "max: x",
    "first: x",
    "last: x",
    "first_n: x, n: 5",
    "last_n: x, n: 5",
    "last_n_distinct: tag, n: 5",
    "min_by: tag, by: x",
    "max_by: tag, by: x",
    "variance: x",
    "variance_sample: x",
    "stddev: x",
    "stddev_sample: x",
    "percentile: x, p: 90",
    "median: x",
    "distinct_count: tag",
    "mode: kind",
    "mode_share: kind",
    "top_k: kind, k: 3",
    "top_k_share: kind, k: 3",
    "histogram: kind",
    "entropy: kind",
    "any: x > 500",
    "all: x > 5",
    "time_since_first: true",
    "time_since_last: true",
    "inter_arrival_mean: true",
    "rate: true",
    "anomaly_count: x, sigmas: 2, baseline: 24h",
    "anomaly_rate: x, sigmas: 2, baseline: 24h",
];
/// The operators that have a half-life instead of a window.
const DECAYED: &[&str] =
    &["decayed_count: true", "decayed_sum: x", "decayed_mean: x", "decayed_variance: x", "decayed_stddev: x"];
/// The other window types, each for a sum.
const WINDOWS: &[&str] = &[
    "1h, hop: exact",
    "lifetime",
    "tumbling 1h",
    "series 1h count 24",
    "hopping 1h every 5m",
    "calendar day Europe/Berlin",
    "session 30m",
    "last 20",
];

/// The time between two events, of any key.
const GAP: Span = Span::seconds(30);
/// Events before the measurement: those of eight days, which fill every window.
const WARM_UP_EVENTS: usize = 8 * 2880;
const EVENTS_PER_READ: usize = 3;
/// The number of reads whose times are added. The result is the median of such batches.
const BATCH_READS: usize = 100;
const COMPARED_READS: usize = 3;
/// A busy key has 960 events a day, a quiet one has one.
const BUSY_KEYS: u64 = 3;
const QUIET_KEYS: u64 = 3000;

/// The costs of one feature.
#[derive(Clone, Debug, Serialize)]
pub struct OperatorCase {
    pub feature: String,
    pub quiet: OperatorCost,
    pub busy: OperatorCost,
}

#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct OperatorCost {
    pub row_ns: f64,
    pub read_ns: f64,
    /// The cost of a read and the rows before it, relative to the same cost for the baseline `sum`.
    pub ratio: f64,
    pub compared: usize,
    pub differing: usize,
}

struct BenchEvent {
    user: u64,
    ts: Timestamp,
    payload: String,
}

/// Measures each feature whose definition contains `filter`, and the sum. `on_case` gets each result.
///
/// # Errors
/// The reference implementation has refused a record or a read.
pub fn operators(reads: usize, filter: &str, mut on_case: impl FnMut(OperatorCase)) -> anyhow::Result<()> {
    let features = (OPERATORS.iter().map(|operator| format!("{operator}, window: 7d")))
        .chain(DECAYED.iter().map(|operator| format!("{operator}, half_life: 1h")))
        .chain(WINDOWS.iter().map(|window| format!("sum: x, window: {window}")));
    let features: Vec<String> = features.collect();
    anyhow::ensure!(
        features.iter().any(|feature| feature.contains(filter)),
        "--only {filter}: no feature contains this text; write an operator such as `percentile`, or a window such as `session`"
    );

    let logs = [QUIET_KEYS, BUSY_KEYS].map(|keys| events(keys, WARM_UP_EVENTS + reads * EVENTS_PER_READ));
    let total = |cost: &OperatorCost| cost.read_ns + EVENTS_PER_READ as f64 * cost.row_ns;
    let mut baseline_costs = None;
    for (_, feature) in features.into_iter().enumerate().filter(|(at, feature)| *at == 0 || feature.contains(filter)) {
        let plan = Arc::new(plan(&feature)?);
        let mut costs = [measure(&plan, &logs[0])?, measure(&plan, &logs[1])?];
        let baselines = *baseline_costs.get_or_insert(costs);
        for (cost, baseline) in costs.iter_mut().zip(&baselines) {
            cost.ratio = round(total(cost) / total(baseline), 1);
        }
        let [quiet, busy] = costs;
        on_case(OperatorCase { feature, quiet, busy });
    }
    Ok(())
}

fn plan(feature: &str) -> anyhow::Result<Plan> {
    let text = format!(
        "project: bench\nentities: {{ user: {{ join_keys: [k] }} }}\nsources:\n  events:\n    kafka: {{ topic: events }}\n    \
         format: json\n    event_timestamp: ts\n    fields: {{ k: k, x: {{ path: x, type: int }}, \
         tag: {{ path: tag, type: text }}, kind: {{ path: kind, type: text }} }}\n\
         feature_views:\n  view: {{ entity: user, source: events, features: {{ f: {{ {feature} }} }} }}\n"
    );
    Ok(definition::compile(&text, "bench", None, ControlIndex(0))?)
}

/// Generates random events in which small values of `x` are the most frequent. There are 100 tags and 8 kinds.
fn events(keys: u64, count: usize) -> Vec<BenchEvent> {
    let mut random = RandomStream::new(keys);
    let event = |nth: i64| {
        let user = random.below(keys);
        let ts = START + Span(nth * GAP.0 + random.between(0, GAP.0 - 1));
        let most = 2 << random.below(10);
        let [x, tag, kind] = [most, 100, 8].map(|bound| random.below(bound));
        let payload = format!(r#"{{"k":"u{user}","ts":"{ts}","x":{x},"tag":"t{tag}","kind":"c{kind}"}}"#);
        BenchEvent { user, ts, payload }
    };
    (0..count as i64).map(event).collect()
}

fn measure(plan: &Arc<Plan>, events: &[BenchEvent]) -> anyhow::Result<OperatorCost> {
    let (mut shard, ranges) = shard(plan, 1);
    let mut decoder = RecordDecoder::new(Arc::clone(plan), PARTITION, PartitionPosition::start(0));
    let mut reference = ReferenceModel::new();
    reference.activate(ControlIndex(0), OffsetVector::default(), Arc::clone(plan));

    let mut cost = OperatorCost::default();
    let mut key = Vec::new();
    // For each step, the time to apply its rows and the time of its read.
    let mut times = Vec::new();
    let compares_every = ((events.len() - WARM_UP_EVENTS) / EVENTS_PER_READ / COMPARED_READS).max(1);
    for (step, events) in events.chunks(EVENTS_PER_READ).enumerate() {
        let first = step * EVENTS_PER_READ;
        for (offset, BenchEvent { ts, payload, .. }) in (first as u64..).zip(events) {
            let record =
                RawRecord { offset, log_timestamp: *ts, payload: Some(payload.as_bytes()), ..RawRecord::default() };
            decoder.record(&record);
            reference.push(PARTITION, copy_of(&record))?;
        }
        let frame = decoder.cut().context("the events have no rows")?.into_local_frame(PARTITION);
        encode(events[0].user, &mut key);
        let at = frame.chunk.max_after + Span::TICK;

        let began = Instant::now();
        shard.apply(&frame, &ranges);
        if first < WARM_UP_EVENTS {
            continue;
        }
        let applied = Instant::now();
        let reading = shard.read(0, &key, AsOf::At(at));
        times.push([applied - began, applied.elapsed()]);

        if times.len().is_multiple_of(compares_every) {
            let state = reference.state_at(ControlIndex(0), &OffsetVector([(PARTITION, frame.chunk.to)].into()))?;
            let wanted = state.read_with(&plan.views[0].name, &key, ReferenceAsOf::At(at), &[])?;
            cost.compared += 1;
            cost.differing += usize::from(reading.is_none_or(|reading| reading.readings != wanted.readings));
        }
    }

    let median_ns = |part: usize| {
        let mean = |batch: &[[std::time::Duration; 2]]| {
            batch.iter().map(|times| times[part].as_nanos() as f64).sum::<f64>() / batch.len() as f64
        };
        median(times.chunks(BATCH_READS).map(mean).collect())
    };
    Ok(OperatorCost { row_ns: (median_ns(0) / EVENTS_PER_READ as f64).round(), read_ns: median_ns(1).round(), ..cost })
}
