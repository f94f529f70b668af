//! Definitions and seeded random numbers for the unit tests of this crate.

use featuregrid_protocol::definition;
use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::plan::Plan;
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt as _, SeedableRng as _};
use xxhash_rust::xxh3::xxh3_64_with_seed;

pub(crate) const DEFINITIONS: &str = include_str!("../../../tests/accept/fraud.yaml");

/// [`DEFINITIONS`], compiled.
pub(crate) fn plan() -> Plan {
    definition::compile(DEFINITIONS, "definitions", None, ControlIndex(0)).unwrap()
}

#[derive(Debug)]
pub(crate) struct TestRng {
    seed: u64,
    generator: Xoshiro256PlusPlus,
}

impl TestRng {
    pub(crate) fn new(seed: u64) -> Self {
        Self { seed, generator: Xoshiro256PlusPlus::seed_from_u64(seed) }
    }

    /// An independent stream, so that draws of one consumer do not change those of another.
    pub(crate) fn fork(&self, consumer: &str) -> Self {
        Self::new(xxh3_64_with_seed(consumer.as_bytes(), self.seed))
    }

    pub(crate) fn next(&mut self) -> u64 {
        self.generator.random()
    }

    /// 0 if `bound` is 0.
    pub(crate) fn below(&mut self, bound: u64) -> u64 {
        self.generator.random_range(0..bound.max(1))
    }

    pub(crate) fn chance(&mut self, per_mille: u32) -> bool {
        self.generator.random_ratio(per_mille, 1000)
    }
}
