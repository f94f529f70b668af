//! The observer of a run: passes facts to the invariants, counts coverage marks, and records the trace and its hash.
//! The first violation ends the run.

use std::fmt::Write as _;

use xxhash_rust::xxh3::Xxh3;

use crate::environment::event_queue::SimMicros;
use crate::invariants::{self, ObservedFact, SimInvariant};
use crate::report::{InvariantViolation, RunReport};

pub struct RunObserver<'t> {
    pub report: RunReport,
    invariants: Vec<Box<dyn SimInvariant>>,
    hasher: Xxh3,
    trace: Option<&'t mut String>,
}

impl<'t> RunObserver<'t> {
    /// `trace` receives one line per event.
    #[must_use]
    pub fn new(trace: Option<&'t mut String>) -> Self {
        Self { report: RunReport::default(), invariants: invariants::all(), hasher: Xxh3::new(), trace }
    }

    /// For a run that only counts.
    pub(super) fn drop_invariants(&mut self) {
        self.invariants.clear();
    }

    /// Increments a coverage counter.
    pub fn mark(&mut self, name: &'static str) {
        self.mark_many(name, 1);
    }

    pub fn mark_many(&mut self, name: &'static str, times: u64) {
        if times > 0 {
            *self.report.marks.entry(name).or_default() += times;
        }
    }

    /// Passes a fact to every invariant.
    pub fn observe(&mut self, at: SimMicros, fact: &ObservedFact<'_>) {
        if self.report.violation.is_some() {
            return;
        }
        for invariant in &mut self.invariants {
            if let Err(found) = invariant.observe(at, fact) {
                match fact {
                    ObservedFact::Read { .. } => self.report.differing += 1,
                    ObservedFact::State { rows, .. } => {
                        self.report.rows_lost +=
                            rows.iter().map(|(_, actual, expected)| actual.abs_diff(*expected)).sum::<u64>();
                    }
                    _ => {}
                }
                self.report.violation =
                    Some(InvariantViolation { invariant: invariant.name(), at_ms: (at / 1_000) as u64, found });
                return;
            }
        }
    }

    /// Adds an event to the trace hash, and to the trace if one is recorded. `text` is not hashed.
    pub fn note(&mut self, at: SimMicros, node: u32, kind: &'static str, detail: u64, text: impl FnOnce() -> String) {
        let mut bytes = [0u8; 20];
        bytes[..8].copy_from_slice(&at.to_le_bytes());
        bytes[8..12].copy_from_slice(&node.to_le_bytes());
        bytes[12..].copy_from_slice(&detail.to_le_bytes());
        self.hasher.update(&bytes);
        self.hasher.update(kind.as_bytes());
        if let Some(trace) = self.trace.as_deref_mut() {
            let _ = writeln!(trace, "{:>10.3} n{node} {kind} {}", at as f64 / 1_000.0, text());
        }
    }

    #[must_use]
    pub fn has_violation(&self) -> bool {
        self.report.violation.is_some()
    }

    /// The report, with the trace's hash.
    #[must_use]
    pub fn finish(mut self) -> RunReport {
        self.report.trace_hash = self.hasher.digest();
        self.report
    }
}
