//! A differential test: runs random definitions over random logs through the product's record path and the reference
//! implementation, without network or faults.
//!
//! ```text
//! seed, number -> case: parameters -> successive plans, a log -> delivery: lagging partitions, definitions changes,
//!                 snapshot round trips -> reads at chosen times -> comparison with the reference implementation
//! ```
//! Reading order: [`log`] (with [`payloads`]), [`plans`], [`product`], [`case`], [`training`], [`tally`]; [`golden`] is
//! independent. Record outcomes, partition counters and values must be equal at all offsets and under all definitions.

pub mod log;
pub mod payloads;
pub mod plans;
pub mod product;
pub mod case;
pub mod training;
pub mod tally;
pub mod golden;
mod trace;

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};

use case::{Case, Difference};
use parking_lot::Mutex;
use serde::Serialize;
use tally::{Counted, Tally};

/// A run stops after this many differing cases.
const DIFFERING_CASES_MAX: usize = 20;
/// One in this many cases also compares training sets with the served values.
const TRAINED_EVERY: u64 = 16;

/// The result of a run; the fields are the keys of `--report json`.
#[derive(Clone, Debug, Serialize)]
pub struct Report {
    pub seed: u64,
    pub cases: u64,
    /// Compared values whose key was found and whose evaluation time was in range.
    pub compared: u64,
    /// Compared values that were not found or out of range.
    pub absent: u64,
    /// Differing values of both kinds. Any other difference in a case's state counts as one.
    pub differing: u64,
    /// Hash of all inputs and reads, in order; the same for every build.
    pub trace_hash: String,
    /// Coverage histograms.
    pub drawn: Tally,
    #[serde(skip)]
    pub differences: Vec<Difference>,
}

/// Runs the cases of a seed on all cores until `values` values were compared or too many cases differ. Results are
/// counted in case order, so a run is the same on every machine.
#[must_use]
#[expect(clippy::disallowed_methods, reason = "a case sees no other, and shares nothing but the count")]
pub fn compare(seed: u64, values: u64) -> Report {
    let next = AtomicU64::new(0);
    let run = Mutex::new(Run::new(seed, values));
    let work = || {
        loop {
            let number = next.fetch_add(1, Ordering::Relaxed);
            let outcome = Outcome::of(Case { seed, number });
            let mut run = run.lock();
            run.ended(number, outcome);
            if run.is_over() {
                break;
            }
        }
    };
    let jobs = std::thread::available_parallelism().map_or(1, Into::into);
    std::thread::scope(|scope| (0..jobs).for_each(|_| drop(scope.spawn(work))));
    run.into_inner().finish()
}

/// Runs one case of a seed alone.
#[must_use]
pub fn one(case: Case) -> Report {
    let mut run = Run { cases: case.number, ..Run::new(case.seed, u64::MAX) };
    run.ended(case.number, Outcome::of(case));
    Report { cases: 1, ..run.finish() }
}

/// Checks a result of the product against the reference implementation.
///
/// # Errors
/// Both results, if they differ.
pub fn agree<T: PartialEq + Debug>(got: T, want: T, context: impl FnOnce() -> String) -> Result<(), String> {
    if got == want { Ok(()) } else { Err(format!("{}\n  got {got:?}\n want {want:?}", context())) }
}

struct Outcome {
    tally: Tally,
    compared: u64,
    absent: u64,
    hash: u64,
    differences: Vec<Difference>,
}

impl Outcome {
    fn of(case: Case) -> Self {
        let mut tally = Tally::default();
        let mut counted = Counted::default();
        // A panic is a difference like any other.
        let run = catch_unwind(AssertUnwindSafe(|| {
            let (hash, mut differences) = case.run(&mut tally, &mut counted);
            if case.number % TRAINED_EVERY == TRAINED_EVERY - 1 {
                let mut trained = training::Tally::default();
                let checked = training::check(case, &mut trained);
                tally.trained(&trained);
                differences.extend(checked.err().map(|line| Difference { case, line }));
            }
            (hash, differences)
        }));
        let (hash, differences) = run.unwrap_or_else(|cause| {
            let text = cause.downcast_ref::<String>().map(String::as_str);
            let text = text.or_else(|| cause.downcast_ref::<&str>().copied()).unwrap_or("no message");
            (0, vec![Difference { case, line: format!("panic: {text}") }])
        });
        tally.read(&counted);
        Self { tally, compared: counted.compared, absent: counted.absent, hash, differences }
    }
}

/// Accumulates outcomes in case order.
struct Run {
    seed: u64,
    /// How many values are to be compared.
    values: u64,
    /// Number of the next case to count.
    cases: u64,
    /// Cases that finished out of order.
    early: BTreeMap<u64, Outcome>,
    differing_cases: usize,
    compared: u64,
    absent: u64,
    tally: Tally,
    hash: u64,
    differences: Vec<Difference>,
}

impl Run {
    fn new(seed: u64, values: u64) -> Self {
        let (early, tally, differences) = Default::default();
        Self { seed, values, cases: 0, early, differing_cases: 0, compared: 0, absent: 0, tally, hash: 0, differences }
    }

    fn is_over(&self) -> bool {
        self.compared >= self.values || self.differing_cases >= DIFFERING_CASES_MAX
    }

    fn ended(&mut self, number: u64, outcome: Outcome) {
        self.early.insert(number, outcome);
        while !self.is_over()
            && let Some(outcome) = self.early.remove(&self.cases)
        {
            self.cases += 1;
            self.compared += outcome.compared;
            self.absent += outcome.absent;
            self.tally.add(&outcome.tally);
            self.differing_cases += usize::from(!outcome.differences.is_empty());
            self.differences.extend(outcome.differences);
            self.hash = xxhash_rust::xxh3::xxh3_64_with_seed(&outcome.hash.to_le_bytes(), self.hash);
        }
    }

    fn finish(self) -> Report {
        Report {
            seed: self.seed,
            cases: self.cases,
            compared: self.compared,
            absent: self.absent,
            differing: self.differences.len() as u64,
            trace_hash: format!("{:016x}", self.hash),
            drawn: self.tally,
            differences: self.differences,
        }
    }
}
