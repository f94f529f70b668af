//! The clock, the random numbers, the counters and the trace of a run.

use std::fmt::Write as _;

use featuregrid_protocol::time::{Span, Timestamp};

use crate::random::RandomStream;
use crate::report::{CheckResult, InvariantViolation, RunReport};

const START: Timestamp = Timestamp(1_767_268_800_000_000);

pub(crate) struct RunContext {
    pub(crate) now: Timestamp,
    pub(crate) random: RandomStream,
    pub(crate) report: RunReport,
    trace: Vec<String>,
}

impl RunContext {
    pub(crate) fn new(seed: u64) -> Self {
        Self { now: START, random: RandomStream::new(seed), report: RunReport::default(), trace: Vec::new() }
    }

    pub(crate) fn advance(&mut self, most: Span) {
        self.now = self.now + Span(self.random.between(1, most.0));
    }

    fn elapsed_ms(&self) -> u64 {
        (self.now - START).0.unsigned_abs() / 1000
    }

    pub(crate) fn note(&mut self, line: String) {
        self.trace.push(format!("{} ms: {line}", self.elapsed_ms()));
    }

    pub(crate) fn mark(&mut self, name: &'static str) {
        *self.report.marks.entry(name).or_default() += 1;
    }

    pub(crate) fn fault(&mut self, name: &'static str) {
        *self.report.faults.entry(name).or_default() += 1;
        self.note(name.to_owned());
    }

    pub(crate) fn violation(&self, invariant: &'static str, found: String) -> InvariantViolation {
        InvariantViolation { invariant, at_ms: self.elapsed_ms(), found }
    }

    pub(crate) fn finish(self, verdict: CheckResult, trace: Option<&mut String>) -> RunReport {
        if let Some(trace) = trace {
            self.trace.iter().for_each(|line| _ = writeln!(trace, "{line}"));
        }
        let trace_hash = xxhash_rust::xxh3::xxh3_64(self.trace.concat().as_bytes());
        RunReport { violation: verdict.err(), trace_hash, simulated_ms: self.elapsed_ms(), ..self.report }
    }
}
