//! Measures the memory of entities and of event ids, and returns the results as JSON.

use featuregrid_protocol::time::Span;
use featuregrid_simulations::random::RandomStream;
use featuregrid_simulations::workload::zipf::ZipfSampler;
use serde_json::{Value, json};

use crate::bench::ids::{HORIZON, ids};
use crate::bench::memory::{MemoryBenchReport, memory};
use crate::bench::{plan, round, six_windows};

/// Design targets for the size of an entity with six windows.
const COUNT_AND_SUM_BYTES: usize = 1_700;
const FULL_BYTES: usize = 5_000;

pub fn measure_ids(count: u64) -> anyhow::Result<Value> {
    let measured = ids(count)?;
    Ok(json!({
        "workload": format!(
            "payments with ids over {} keys and a day, ids known for {HORIZON}, windows up to 1h", measured.entities
        ),
        "ids": count,
        "bytes_after_quarter": measured.bytes_after_quarter,
        "bytes_at_end": measured.bytes_at_end,
        "id_bytes_at_end": measured.id_bytes_at_end,
        "unit": "bytes",
        "growth_after_horizon": round(measured.growth(), 4),
        "limit": 0.05,
    }))
}

pub fn measure_w1(keys: u64, events: u64, span: Span) -> anyhow::Result<Value> {
    let measured = memory(plan()?, keys, events, span, |event| event % keys, |_| {});
    Ok(json!({
        "workload": format!("W1's view, {keys} keys, {events} events over {span}"),
        "keys": measured.entities,
        "events": events,
        "bytes_per_entity": measured.bytes_per_entity,
        "bytes_per_entity_max": measured.bytes_per_entity_max,
        "reserved_bytes_per_entity": measured.reserved_bytes_per_entity,
        "unit": "bytes",
        "limit": 24_576,
    }))
}

pub fn measure_six_windows(keys: u64, events: u64, span: Span, exponent: f64) -> anyhow::Result<Value> {
    let zipf = ZipfSampler::with_exponent(u32::try_from(keys).unwrap_or(u32::MAX), exponent);
    let mut cases = Vec::new();
    let mut measure = |case: &str, features: &[&str], limit: usize| -> anyhow::Result<MemoryBenchReport> {
        let mut random = RandomStream::new(2);
        let on_progress = |done: u64| eprintln!("{case}: {done} of {events} events");
        let measured =
            memory(six_windows::plan(features)?, keys, events, span, |_| zipf.draw(&mut random).into(), on_progress);
        let tiles = measured.tiles_per_entity.iter();
        cases.push(json!({
            "case": case,
            "workload": format!("{} over {}, {keys} keys with Zipf {exponent}, {events} events over {span}", features.join(", "), six_windows::WINDOWS),
            "value": measured.bytes_per_entity,
            "unit": "bytes",
            "limit": limit,
            "ratio": round(measured.bytes_per_entity as f64 / limit as f64, 2),
            "reserved_bytes_per_entity": measured.reserved_bytes_per_entity,
            "bytes_per_entity_max": measured.bytes_per_entity_max,
            "tiles_per_entity": tiles.map(|(hop, tiles)| (hop.to_string(), round(*tiles, 2).into())).collect::<serde_json::Map<_, _>>(),
            "raw_rows_per_entity": round(measured.raw_rows_per_entity, 2),
        }));
        Ok(measured)
    };
    let count_and_sum = measure("count and sum", six_windows::COUNT_AND_SUM, COUNT_AND_SUM_BYTES)?;
    let full = measure("full statistics", six_windows::FULL, FULL_BYTES)?;
    Ok(json!({
        "keys": full.entities,
        "events": events,
        "zipf": exponent,
        "span": span.to_string(),
        "count_and_sum_bytes_per_entity": count_and_sum.bytes_per_entity,
        "full_bytes_per_entity": full.bytes_per_entity,
        "cases": cases,
    }))
}
