//! Benchmark of folding events with many measures, compared with few.

use std::sync::Arc;

use featuregrid_protocol::diagnostics::errors::DefinitionErrors;
use featuregrid_protocol::frame::Frame;

use super::{WindowBenchCase, median, scaled};
use crate::bench::rows::{FrameGenerator, GeneratedRow, shard};
use crate::bench::six_windows;

const MANY: usize = 30;
const FEW: usize = 3;
/// Few enough entities that their state, a hundred kilobytes each, stays in the CPU cache.
const ENTITIES: u64 = 200;
const EVENTS: u64 = 300_000;
/// Events per second of event time: busy enough that several fall into one tile.
const RATE: i64 = 200;

pub(super) fn case(scale: u64) -> Result<WindowBenchCase, DefinitionErrors> {
    let events = scaled(EVENTS, scale);
    let value = folded(MANY, events)?;
    let limit = folded(FEW, events)?;
    let workload = format!(
        "one event into {MANY} sums of distinct measures over 5m, 1h, 24h, {ENTITIES} entities; limit: into {FEW}"
    );
    Ok(WindowBenchCase { case: "measures", workload, value, limit })
}

/// Returns the CPU nanoseconds that a shard needs to fold one event into this many measures.
fn folded(measures: usize, events: u64) -> Result<f64, DefinitionErrors> {
    let sums: Vec<String> = (1..=measures).map(|factor| format!("sum: amount * {factor}")).collect();
    let plan = Arc::new(six_windows::plan_with_windows("5m, 1h, 24h", &sums)?);
    let (mut shard, ranges) = shard(&plan, 1);

    let mut generator = FrameGenerator::new(&plan);
    let mut batch = || -> Vec<Frame> {
        generator.frames(events, |event, random| GeneratedRow::at_rate(random.below(ENTITIES), event, RATE)).collect()
    };
    let mut apply = |frames: Vec<Frame>| {
        for frame in &frames {
            _ = shard.apply(frame, &ranges);
        }
    };

    // Warm up, so that the kernel's cost of allocating memory for growing pages is not measured.
    apply(batch());
    Ok(median(events, batch, apply))
}
