//! Microbenchmarks of windows, each compared with a minimal loop. Results are the median CPU time of several runs.
//!
//! - `read`: six windows x five statistics over a full ladder, against merging as many words.
//! - `measures`: thirty distinct measures per event, against three.
//! - `expressions`: compiled expressions, against hand-written Rust.

mod expressions;
mod measures;
mod read;

use std::time::Duration;

use featuregrid_protocol::diagnostics::errors::DefinitionErrors;

use crate::cpu;

/// Runs of each loop; odd, so that one is in the middle.
const RUNS: usize = 5;

/// A result and its baseline from the same run.
#[derive(Clone, Debug, PartialEq)]
pub struct WindowBenchCase {
    pub case: &'static str,
    pub workload: String,
    /// The measured cost, in [`WindowBenchCase::UNIT`].
    pub value: f64,
    /// The cost of the baseline.
    pub limit: f64,
}

impl WindowBenchCase {
    pub const UNIT: &str = "cpu ns";
}

/// Runs all cases. `scale` is their length in thousandths of a full run.
pub fn windows(scale: u64) -> Result<Vec<WindowBenchCase>, DefinitionErrors> {
    let mut cases = vec![read::case(scale)?, measures::case(scale)?];
    cases.extend(expressions::cases(scale));
    Ok(cases)
}

/// The median CPU nanoseconds per operation, where one run has `count` operations. `prepare` is not timed.
fn median<T>(count: u64, mut prepare: impl FnMut() -> T, mut run: impl FnMut(T)) -> f64 {
    let mut runs: Vec<Duration> = (0..RUNS)
        .map(|_| {
            let prepared = prepare();
            let before = cpu::used();
            run(prepared);
            cpu::used() - before
        })
        .collect();
    runs.sort_unstable();
    runs[RUNS / 2].as_nanos() as f64 / count.max(1) as f64
}

/// `scale` thousandths of `number`, at least one.
fn scaled(number: u64, scale: u64) -> u64 {
    (number * scale / 1_000).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_case_has_a_limit() {
        let cases = windows(1).unwrap();
        let names: Vec<&str> = cases.iter().map(|case| case.case).collect();
        assert_eq!(names, ["read", "measures", "filter", "arithmetic", "buckets"]);
    }
}
