//! Benchmark of the memory per entity, which is bounded by its windows regardless of the number of events.

use std::sync::Arc;

use featuregrid_protocol::limits::FRAME_ROWS_MAX;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::time::Span;
use featuregrid_simulations::random::RandomStream;

use super::rows::{DISORDER, FrameGenerator, START, pages, shard};

/// How many times per run memory is sampled and progress is reported.
const MEMORY_SAMPLES: u64 = 100;
/// Number of entities whose pages are inspected.
const INSPECTED_ENTITIES: u64 = 2_000;

#[derive(Clone, Debug, PartialEq)]
pub struct MemoryBenchReport {
    /// Keys with a page.
    pub entities: usize,
    /// Used slots and index.
    pub bytes_per_entity: usize,
    /// Allocated bytes, including free slots.
    pub reserved_bytes_per_entity: usize,
    /// The maximum of `bytes_per_entity` over all samples of the run.
    pub bytes_per_entity_max: usize,
    /// Hop and mean number of tiles of each level, finest first, over an evenly spaced sample of entities.
    pub tiles_per_entity: Vec<(Span, f64)>,
    /// Mean number of rows not yet folded into tiles, over the same sample.
    pub raw_rows_per_entity: f64,
}

/// Applies `events` events to the plan's first view, spread evenly over `span`. `key_of` maps an event to a key in
/// `0..keys`; `on_progress` is called after each percent.
#[must_use]
pub fn memory(
    plan: Plan,
    keys: u64,
    events: u64,
    span: Span,
    mut key_of: impl FnMut(u64) -> u64,
    mut on_progress: impl FnMut(u64),
) -> MemoryBenchReport {
    let plan = Arc::new(plan);
    let (mut shard, ranges) = shard(&plan, 1);
    let mut frames = FrameGenerator::new(&plan);
    let mut random = RandomStream::new(1);
    let mut done = 0;
    let mut largest = 0;
    let mut next_sample = 0;
    while done < events {
        let until = (done + FRAME_ROWS_MAX as u64).min(events);
        let rows = (done..until).map(|event| {
            let passed = (u128::from(event) * span.0.unsigned_abs() as u128 / u128::from(events)) as i64;
            let ts = START + Span(passed) - Span(random.between(0, DISORDER.0));
            (key_of(event), ts, random.between(1, 100_000))
        });
        shard.apply(&frames.frame(rows), &ranges);
        done = until;
        if done >= next_sample {
            next_sample += (events / MEMORY_SAMPLES).max(1);
            largest = largest.max(shard.bytes_per_entity());
            on_progress(done);
        }
    }
    let entities = shard.entities();
    let bytes_per_entity = shard.bytes_per_entity();
    let reserved_bytes_per_entity = shard.reserved_bytes().div_ceil(entities.max(1));
    // Inspect last, because inspecting a page folds it.
    let mut tiles: Vec<(Span, f64)> = Vec::new();
    let mut raw_rows: f64 = 0.0;
    let mut sampled: f64 = 0.0;
    for user in (0..keys).step_by((keys / INSPECTED_ENTITIES).max(1) as usize) {
        for page in pages(&mut shard, user) {
            tiles.resize(page.levels.len().max(tiles.len()), (Span(0), 0.0));
            tiles.iter_mut().zip(&page.levels).for_each(|(sum, level)| *sum = (level.hop, sum.1 + level.tiles as f64));
            raw_rows += page.raw_rows as f64;
            sampled += 1.0;
        }
    }
    tiles.iter_mut().for_each(|(_, sum)| *sum /= f64::max(sampled, 1.0));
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
    use crate::bench::six_windows;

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
