//! Benchmark of applying rows to entity state, compared with the cost of memory access alone.
//!
//! The baseline loop has a hash index and 256 bytes of state per entity, touches two cache lines, and uses batches of
//! 32 so that cache misses overlap. Do not optimize it: earlier ratios would no longer be comparable.

use std::sync::Arc;
use std::time::Instant;

use featuregrid_protocol::key::KeyHash;
use featuregrid_simulations::random::RandomStream;
use hashbrown::HashTable;
use serde_json::{Value, json};

use super::rows::{FrameGenerator, GeneratedRow, shard};
use crate::statistics::round;

/// The number of ranges in the measured shard, which is what each of eight shards has.
const RANGES: u32 = 32;
/// Events per second of event time: busy enough that several fall into one tile.
const RATE: i64 = 10_000;
const BATCH: usize = 32;

/// Runs one case for each number of entities.
pub fn run(keys: Vec<u64>, events: u64) -> anyhow::Result<Value> {
    let mut cases = Vec::new();
    for entities in keys {
        // One after the other: shard and baseline may not fit into memory at the same time.
        let value = fold(entities, events)?;
        let limit = limit(entities, events);
        cases.push(json!({
            "workload": format!("W1's view, {entities} entities, uniform"),
            "keys": entities,
            "events": events,
            "value": round(value, 1),
            "unit": "ns/event",
            "limit": round(limit, 1),
            "ratio": round(value / limit, 1),
        }));
    }
    Ok(json!({ "cases": cases }))
}

/// Folds uniformly random events of W1's view into entities that exist already, and returns nanoseconds per event.
fn fold(entities: u64, events: u64) -> anyhow::Result<f64> {
    let plan = Arc::new(super::plan()?);
    let (mut shard, ranges) = shard(&plan, RANGES);
    let mut generator = FrameGenerator::new(&plan);
    for frame in generator.frames(entities, |event, _| GeneratedRow::at_rate(event, event, RATE)) {
        shard.apply(&frame, &ranges);
    }

    let mut spent = std::time::Duration::ZERO;
    for frame in generator.frames(events, |event, random| GeneratedRow::at_rate(random.below(entities), event, RATE)) {
        let begin = Instant::now();
        shard.apply(&frame, &ranges);
        spent += begin.elapsed();
    }
    Ok(spent.as_nanos() as f64 / events as f64)
}

/// Runs the baseline loop for `events`, rounded up to whole batches, and returns nanoseconds per event.
fn limit(entities: u64, events: u64) -> f64 {
    let hash = |user: u64| KeyHash::of(&user.to_le_bytes()).0;
    let mut index: HashTable<(u64, u32)> = HashTable::with_capacity(entities as usize);
    let mut states = vec![[0u64; 32]; entities as usize];
    for user in 0..entities {
        let hash = hash(user);
        index.insert_unique(hash, (hash, user as u32), |(hash, _)| *hash);
    }

    let batches = events.div_ceil(BATCH as u64);
    let mut random = RandomStream::new(2);
    let mut spent = std::time::Duration::ZERO;
    for _ in 0..batches {
        let hashes: [u64; BATCH] = std::array::from_fn(|_| hash(random.below(entities)));
        let begin = Instant::now();
        let slots = hashes.map(|hash| index.find(hash, |(other, _)| *other == hash).map_or(0, |(_, slot)| *slot));
        for (slot, hash) in slots.into_iter().zip(hashes) {
            let state = &mut states[slot as usize];
            state[0] += 1;
            state[8] ^= hash;
        }
        spent += begin.elapsed();
    }
    std::hint::black_box(&states);
    spent.as_nanos() as f64 / (batches * BATCH as u64) as f64
}
