//! Benchmark of folding events with many measures, compared with few.

use std::sync::Arc;

use featuregrid_protocol::diagnostics::errors::DefinitionErrors;
use featuregrid_protocol::frame::Frame;
use featuregrid_protocol::limits::FRAME_ROWS_MAX;
use featuregrid_protocol::time::Span;
use featuregrid_simulations::random::RandomStream;

use super::{WindowBenchCase, median, scaled};
use crate::bench::rows::{FrameGenerator, START, shard};
use crate::bench::six_windows;

const MANY: usize = 30;
const FEW: usize = 3;
/// So few that their pages, a hundred kilobytes each, stay in the cache.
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

/// CPU nanoseconds for one event.
fn folded(measures: usize, events: u64) -> Result<f64, DefinitionErrors> {
    let sums: Vec<String> = (1..=measures).map(|digit| format!("sum: amount * {digit}")).collect();
    let plan = Arc::new(six_windows::plan_with_windows("5m, 1h, 24h", &sums)?);
    let (mut shard, ranges) = shard(&plan, 1);
    let mut frames = FrameGenerator::new(&plan);
    let mut random = RandomStream::new(1);
    let mut happened = 0;
    let mut batch = |count: u64| -> Vec<Frame> {
        let frame = |from: u64| {
            let rows = (from..(from + FRAME_ROWS_MAX as u64).min(count)).map(|_| {
                happened += 1;
                (random.below(ENTITIES), START + Span(happened * 1_000_000 / RATE), random.between(1, 100_000))
            });
            frames.frame(rows)
        };
        (0..count).step_by(FRAME_ROWS_MAX).map(frame).collect()
    };
    // Warm up, so that the kernel's cost of allocating memory for growing pages is not measured.
    for frame in batch(events) {
        shard.apply(&frame, &ranges);
    }
    Ok(median(
        events,
        || batch(events),
        |frames| {
            for frame in &frames {
                shard.apply(frame, &ranges);
            }
        },
    ))
}
