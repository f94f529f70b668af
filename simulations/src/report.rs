//! Results of one or many runs: counters, coverage marks and the trace hash.

use std::collections::BTreeMap;

use serde::Serialize;

/// The first invariant that broke, and when.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct InvariantViolation {
    pub invariant: &'static str,
    /// Simulated milliseconds since the run began.
    pub at_ms: u64,
    /// A description of the violation.
    pub found: String,
}

pub(crate) type CheckResult = Result<(), InvariantViolation>;

#[derive(Clone, Debug, Default)]
pub struct RunReport {
    pub violation: Option<InvariantViolation>,
    /// Rows that an owner's state lacks or has twice, as counted by the accounting.
    pub rows_lost: u64,
    /// Readings that differ from the reference implementation.
    pub differing: u64,
    /// Simulated milliseconds.
    pub simulated_ms: u64,
    /// Records appended to the log.
    pub events: u64,
    /// Reads answered and compared.
    pub reads: u64,
    /// Faults begun, by kind.
    pub faults: BTreeMap<&'static str, u64>,
    /// Coverage counters, by name.
    pub marks: BTreeMap<&'static str, u64>,
    /// Hash of everything that happened, in order.
    pub trace_hash: u64,
}

/// Totals of many runs; the fields are the keys of `--report json`.
#[derive(Clone, Debug, Default, Serialize)]
pub struct SimSummary {
    /// Runs.
    pub seeds: u64,
    /// Runs in which an invariant broke.
    pub violations: u64,
    pub rows_lost: u64,
    pub differing: u64,
    pub simulated_hours: f64,
    /// Processor time of the runs, as wall time of busy threads.
    pub core_hours: f64,
    pub density: ActivityRates,
    /// Faults begun, by kind.
    pub faults: BTreeMap<&'static str, u64>,
    pub cas: CasOutcomes,
    /// Coverage counters, by name.
    pub marks: BTreeMap<&'static str, u64>,
    /// Hash over the runs' hashes in order of seed.
    pub trace_hash: String,
}

/// Conditional writes by outcome. In the last two cases the writer received no reply.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct CasOutcomes {
    /// Applied.
    pub done: u64,
    /// 412: the precondition failed.
    pub lost: u64,
    /// 409: a concurrent write.
    pub conflict409: u64,
    /// Applied, immediately or late.
    pub unknown_applied: u64,
    /// Never applied.
    pub unknown_lost: u64,
}

/// Activity per simulated time; low rates mean that a run was idle.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct ActivityRates {
    /// Records per second.
    pub events_per_s: f64,
    /// Compared reads per second.
    pub reads_per_s: f64,
    /// Faults per hour.
    pub faults_per_h: f64,
    /// Changes of a range's owner per hour.
    pub moves_per_h: f64,
}

/// Adds runs up, in order of seed.
#[derive(Debug, Default)]
pub struct SimSummaryBuilder {
    summary: SimSummary,
    simulated_ms: u64,
    events: u64,
    reads: u64,
    hash: u64,
}

impl SimSummaryBuilder {
    pub fn add(&mut self, run: &RunReport) {
        let summary = &mut self.summary;
        summary.seeds += 1;
        summary.violations += u64::from(run.violation.is_some());
        summary.rows_lost += run.rows_lost;
        summary.differing += run.differing;
        for (name, count) in &run.faults {
            *summary.faults.entry(name).or_default() += count;
        }
        for (name, count) in &run.marks {
            *summary.marks.entry(name).or_default() += count;
        }
        self.simulated_ms += run.simulated_ms;
        self.events += run.events;
        self.reads += run.reads;
        self.hash = xxhash_rust::xxh3::xxh3_64_with_seed(&run.trace_hash.to_le_bytes(), self.hash);
    }

    #[must_use]
    pub fn finish(mut self, core_seconds: f64) -> SimSummary {
        let hours = self.simulated_ms as f64 / 3_600_000.0;
        let per = |count: u64, time: f64| if time > 0.0 { (count as f64 / time * 100.0).round() / 100.0 } else { 0.0 };
        let mark = |name: &str| self.summary.marks.get(name).copied().unwrap_or(0);
        let moves = mark("owner_changes");
        self.summary.cas = CasOutcomes {
            done: mark("writes_done"),
            lost: mark("writes_lost"),
            conflict409: mark("conflict409"),
            unknown_applied: mark("unknown_applied"),
            unknown_lost: mark("unknown_lost"),
        };
        self.summary.density = ActivityRates {
            events_per_s: per(self.events, hours * 3_600.0),
            reads_per_s: per(self.reads, hours * 3_600.0),
            faults_per_h: per(self.summary.faults.values().sum(), hours),
            moves_per_h: per(moves, hours),
        };
        self.summary.simulated_hours = hours;
        self.summary.core_hours = core_seconds / 3_600.0;
        self.summary.trace_hash = format!("{:016x}", self.hash);
        self.summary
    }
}
