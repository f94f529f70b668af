//! Benchmark of reading a full ladder, compared with merging the same number of words. A ladder holds the tiles of an
//! entity (the aggregates of time slices), from fine and recent to coarse and old.
//!
//! The baseline loops over plain tiles. It merges counts, sum, sum of squares with carry, minimum and maximum, and
//! copies the running aggregate at the end of each window. It does no division or lookup and builds no reply.

use std::hint::black_box;
use std::sync::Arc;

use featuregrid_actors::window::AsOf;
use featuregrid_protocol::diagnostics::errors::DefinitionErrors;
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_simulations::random::RandomStream;

use super::{WindowBenchCase, median, scaled};
use crate::bench::rows::{FrameGenerator, GeneratedRow, START, encode, pages, shard};
use crate::bench::six_windows;

/// Few enough entities that their state stays in the CPU cache together with the code.
const ENTITIES: u64 = 8;
const READS: u64 = 200_000;
const WINDOWS: usize = 6;
/// Words per tile: start, counts (two), sum, squares (two), minimum, maximum.
const WORDS: usize = 8;

pub(super) fn case(scale: u64) -> Result<WindowBenchCase, DefinitionErrors> {
    let plan = Arc::new(six_windows::plan(six_windows::FULL)?);
    let (mut shard, ranges) = shard(&plan, 1);
    let mut random = RandomStream::new(1);
    let times = event_times(START + Span::seconds(30 * 86_400));
    let newest = times.last().copied().unwrap_or(START);
    let row_of = |event, _: &mut _| GeneratedRow { user: event % ENTITIES, ts: times[(event / ENTITIES) as usize] };
    for frame in FrameGenerator::new(&plan).frames(times.len() as u64 * ENTITIES, row_of) {
        shard.apply(&frame, &ranges);
    }

    let mut keys = vec![Vec::new(); ENTITIES as usize];
    for (user, key) in (0..).zip(&mut keys) {
        encode(user, key);
    }
    let (tiles, raw_rows) = pages(&mut shard, 0).fold((0, 0), |(tiles, rows), page| {
        (tiles + page.levels.iter().map(|level| level.tiles).sum::<usize>(), rows + page.raw_rows)
    });

    let reads = scaled(READS, scale);
    let as_of = AsOf::At(newest + Span::TICK);
    let read = |()| {
        for nth in 0..reads {
            black_box(shard.read(0, &keys[(nth % ENTITIES) as usize], as_of));
        }
    };
    let value = median(reads, || (), read);

    let words = (tiles + raw_rows) * WORDS;
    let pages: Vec<Vec<u64>> = (0..ENTITIES).map(|_| (0..words).map(|_| random.below(1 << 40)).collect()).collect();
    let merge = |()| {
        for nth in 0..reads {
            black_box(merged(black_box(&pages[(nth % ENTITIES) as usize])));
        }
    };
    let limit = median(reads, || (), merge);

    let workload = format!(
        "one read of {} features over {WINDOWS} windows, {tiles} tiles and {raw_rows} rows; limit: merging {} bytes",
        plan.views[0].features.len(),
        words * size_of::<u64>()
    );
    Ok(WindowBenchCase { case: "read", workload, value, limit })
}

/// Event times up to `end`, dense enough that each tile of each level gets several.
fn event_times(end: Timestamp) -> Vec<Timestamp> {
    let mut times = Vec::new();
    let mut age = Span::seconds(30 * 86_400);
    while age.0 > 200_000 {
        times.push(end - age);
        age = Span(age.0 - (age.0 / 500).max(200_000));
    }
    times
}

/// The baseline loop: merges the tiles from newest to oldest, and returns the aggregate of each window. `WORDS` lists
/// the meaning of the indexes.
fn merged(page: &[u64]) -> [[u64; WORDS]; WINDOWS] {
    let mut answers = [[0; WORDS]; WINDOWS];
    let mut running = [0u64; WORDS];
    (running[6], running[7]) = (u64::MAX, 0);

    let tiles = page.as_chunks::<WORDS>().0;
    let tiles_per_window = tiles.len().div_ceil(WINDOWS).max(1);
    for (answer, tiles) in answers.iter_mut().zip(tiles.rchunks(tiles_per_window)) {
        for tile in tiles.iter().rev() {
            running[0] = tile[0];
            for word in 1..4 {
                running[word] = running[word].wrapping_add(tile[word]);
            }
            let (low, carry) = running[4].overflowing_add(tile[4]);
            running[4] = low;
            running[5] = running[5].wrapping_add(tile[5]).wrapping_add(u64::from(carry));
            running[6] = running[6].min(tile[6]);
            running[7] = running[7].max(tile[7]);
        }
        *answer = running;
    }
    answers
}
