//! What happened in a run of the simulator or of `featuregrid chaos`, on one time axis. `page` and `chart` render it.
//! Times are milliseconds since the start of the run.

mod chart;
mod page;

use std::collections::BTreeMap;

use serde::Serialize;

/// The events that are shown before a violation.
pub const EVENTS_SHOWN: usize = 50;

/// In order of precedence: a run has the last one of its checks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum RunVerdict {
    #[default]
    Passed,
    Inconclusive,
    Failed,
}

impl RunVerdict {
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Passed => "passed",
            Self::Inconclusive => "inconclusive",
            Self::Failed => "failed",
        }
    }

    #[must_use]
    pub fn failed_if(has_failed: bool) -> Self {
        if has_failed { Self::Failed } else { Self::Passed }
    }
}

#[derive(Clone, Debug, Serialize)]
pub struct RunCheck {
    pub name: &'static str,
    pub verdict: RunVerdict,
    pub detail: String,
}

#[derive(Clone, Debug, Default, Serialize)]
pub struct FaultSpan {
    pub fault: &'static str,
    /// The affected node, and the fault's other parameters.
    pub target: String,
    pub at_ms: u64,
    pub ended_ms: u64,
    /// What was observed; only in real runs.
    pub effect: Option<String>,
    /// From its end until the cluster was whole.
    pub recovery_ms: Option<u64>,
    /// The failed reads that were sent between the start of the fault and the recovery.
    pub failed_reads: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LaneState {
    Serving,
    /// The node is starting or waiting.
    Unready,
    Frozen,
    Down,
}

#[derive(Clone, Copy, Debug)]
struct LaneChange {
    at_ms: u64,
    state: LaneState,
    owned: u32,
}

#[derive(Clone, Copy, Debug)]
pub struct ReadSample {
    /// When it was sent.
    pub at_ms: u64,
    /// `None` if it failed.
    pub latency_ms: Option<f32>,
    pub staleness_ms: Option<f32>,
}

#[derive(Clone, Debug, Default, Serialize)]
pub struct MarkedViolation {
    pub at_ms: u64,
    pub description: String,
    pub expected: Option<String>,
    pub served: Option<String>,
    /// The last [`EVENTS_SHOWN`] before it.
    pub events: Vec<String>,
}

#[derive(Clone, Debug, Default, Serialize)]
pub struct RunTimeline {
    pub title: String,
    /// Repeats the run.
    pub command: String,
    pub duration_ms: u64,
    pub checks: Vec<RunCheck>,
    pub notes: Vec<String>,
    pub faults: Vec<FaultSpan>,
    pub violation: Option<MarkedViolation>,
    #[serde(skip)]
    pub reads: Vec<ReadSample>,
    /// By the number of the node.
    #[serde(skip)]
    lanes: BTreeMap<u32, Vec<LaneChange>>,
}

impl RunTimeline {
    #[must_use]
    pub fn verdict(&self) -> RunVerdict {
        self.checks.iter().map(|check| check.verdict).max().unwrap_or_default()
    }

    pub fn check(&mut self, name: &'static str, verdict: RunVerdict, detail: impl Into<String>) {
        self.checks.push(RunCheck { name, verdict, detail: detail.into() });
    }

    /// Times must not fall.
    pub fn observe_node(&mut self, node: u32, at_ms: u64, state: LaneState, owned: u32) {
        let lane = self.lanes.entry(node).or_default();
        if lane.last().is_none_or(|last| (last.state, last.owned) != (state, owned)) {
            lane.push(LaneChange { at_ms, state, owned });
        }
    }

    /// Sets the end, and counts the failed reads of each fault.
    pub fn finish(&mut self, duration_ms: u64) {
        self.duration_ms = duration_ms;
        let failed: Vec<u64> = self.reads.iter().filter(|it| it.latency_ms.is_none()).map(|it| it.at_ms).collect();
        for fault in &mut self.faults {
            let span = fault.at_ms..=fault.recovery_ms.map_or(duration_ms, |recovery| fault.ended_ms + recovery);
            fault.failed_reads = failed.iter().filter(|at| span.contains(at)).count() as u64;
        }
    }
}

/// For example `1.5 s`.
#[must_use]
pub fn seconds(millis: u64) -> String {
    format!("{:.1} s", millis as f64 / 1000.0)
}
