//! Benchmark of the memory per entity, which is bounded by its windows regardless of the number of events.

use std::sync::Arc;

use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::time::Span;
use featuregrid_simulations::random::RandomStream;
use featuregrid_simulations::workload::zipf::ZipfSampler;
use serde_json::{Value, json};

use super::rows::{FrameGenerator, GeneratedRow, pages, shard};
use super::{plan, six_windows};
use crate::statistics::round;

/// How many times per run memory is sampled and progress is reported.
const MEMORY_SAMPLES: u64 = 100;
/// Number of entities whose pages are inspected.
const INSPECTED_ENTITIES: u64 = 2_000;
/// Design targets for the size of an entity with six windows.
const COUNT_AND_SUM_BYTES: usize = 1_700;
const FULL_BYTES: usize = 5_000;

#[derive(Debug)]
struct MemoryBenchReport {
    /// The number of keys that have state.
    entities: usize,
    /// The bytes in used memory slots and in the index.
    bytes_per_entity: usize,
    /// Allocated bytes, including free slots.
    reserved_bytes_per_entity: usize,
    /// The maximum of `bytes_per_entity` over all samples of the run.
    bytes_per_entity_max: usize,
    /// Hop and mean number of tiles of each level, finest first, over an evenly spaced sample of entities.
    tiles_per_entity: Vec<(Span, f64)>,
    /// Mean number of rows not yet folded into tiles, over the same sample.
    raw_rows_per_entity: f64,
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

/// Applies `events` events to the plan's first view, spread evenly over `span`. `key_of` maps an event to a key in
/// `0..keys`; `on_progress` is called after each percent.
fn memory(
    plan: Plan,
    keys: u64,
    events: u64,
    span: Span,
    mut key_of: impl FnMut(u64) -> u64,
    mut on_progress: impl FnMut(u64),
) -> MemoryBenchReport {
    let plan = Arc::new(plan);
    let (mut shard, ranges) = shard(&plan, 1);
    let mut largest = 0;
    let mut next_sample = 0;
    let row_of = |event, random: &mut _| GeneratedRow::spread(key_of(event), event, events, span, random);
    for frame in FrameGenerator::new(&plan).frames(events, row_of) {
        shard.apply(&frame, &ranges);
        let done = frame.chunk.to;
        if done >= next_sample {
            next_sample += (events / MEMORY_SAMPLES).max(1);
            largest = largest.max(shard.statistics().bytes_per_entity());
            on_progress(done);
        }
    }

    let entities = shard.statistics().entities();
    let bytes_per_entity = shard.statistics().bytes_per_entity();
    let reserved_bytes_per_entity = shard.statistics().reserved_bytes().div_ceil(entities.max(1));

    // Inspect last, because inspecting an entity folds its buffered rows into tiles, which changes its size.
    let mut tiles: Vec<(Span, f64)> = Vec::new();
    let mut raw_rows: f64 = 0.0;
    let mut sampled: f64 = 0.0;
    for user in (0..keys).step_by((keys / INSPECTED_ENTITIES).max(1) as usize) {
        for page in pages(&mut shard, user) {
            tiles.resize(page.levels.len().max(tiles.len()), (Span(0), 0.0));
            for ((hop, sum), level) in tiles.iter_mut().zip(&page.levels) {
                *hop = level.hop;
                *sum += level.tiles as f64;
            }
            raw_rows += page.raw_rows as f64;
            sampled += 1.0;
        }
    }
    for (_, sum) in &mut tiles {
        *sum /= f64::max(sampled, 1.0);
    }

    MemoryBenchReport {
        entities,
        bytes_per_entity,
        reserved_bytes_per_entity,
        bytes_per_entity_max: largest.max(bytes_per_entity),
        tiles_per_entity: tiles,
        raw_rows_per_entity: raw_rows / f64::max(sampled, 1.0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entity_is_bounded_by_its_windows() {
        let of = |events| {
            let plan = six_windows::plan(six_windows::COUNT_AND_SUM).unwrap();
            memory(plan, 10, events, Span::seconds(30 * 86_400), |event| event % 10, |_| {})
        };
        let few = of(20_000);
        let many = of(80_000);
        assert_eq!((few.entities, many.entities, many.tiles_per_entity.len()), (10, 10, 6));
        assert!(many.bytes_per_entity < few.bytes_per_entity * 2, "{few:?} {many:?}");
        let days = many.tiles_per_entity[5];
        assert!(days.0 == Span::seconds(86_400) && (22.0..=25.0).contains(&days.1), "{many:?}");
    }
}
