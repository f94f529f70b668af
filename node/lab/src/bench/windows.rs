//! Microbenchmarks of windows, each compared with a minimal loop. Results are the median CPU time of several runs.
//!
//! - `read`: six windows x five statistics over a full ladder, against merging as many words.
//! - `measures`: thirty distinct measures per event, against three.
//! - `expressions`: compiled expressions, against hand-written Rust.

mod expressions;
mod measures;
mod read;

use featuregrid_protocol::diagnostics::errors::DefinitionErrors;
use serde_json::{Value, json};

use crate::statistics::round;
use crate::{cpu, statistics};

/// The number of runs of each loop. An odd number makes the median an actual measurement.
const RUNS: usize = 5;

/// A result and its baseline from the same run.
struct WindowBenchCase {
    case: &'static str,
    workload: String,
    /// The measured cost, in nanoseconds of CPU time.
    value: f64,
    /// The cost of the baseline.
    limit: f64,
}

pub fn run() -> anyhow::Result<Value> {
    let cases = windows(1_000)?.into_iter().map(|WindowBenchCase { case, workload, value, limit }| {
        json!({
            "case": case,
            "workload": workload,
            "value": round(value, 1),
            "unit": "cpu ns",
            "limit": round(limit, 1),
            "ratio": round(value / limit.max(f64::MIN_POSITIVE), 2),
        })
    });
    Ok(json!({ "cases": cases.collect::<Value>() }))
}

/// Runs all cases. `scale` is their length in thousandths of a full run.
fn windows(scale: u64) -> Result<Vec<WindowBenchCase>, DefinitionErrors> {
    let mut cases = vec![read::case(scale)?, measures::case(scale)?];
    cases.extend(expressions::cases(scale));
    Ok(cases)
}

/// The median CPU nanoseconds per operation, where one run has `count` operations. `prepare` is not timed.
fn median<T>(count: u64, mut prepare: impl FnMut() -> T, mut run: impl FnMut(T)) -> f64 {
    let runs = (0..RUNS).map(|_| {
        let prepared = prepare();
        cpu::timed(|| run(prepared)).1.as_nanos() as f64
    });
    statistics::median(runs.collect()) / count.max(1) as f64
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
