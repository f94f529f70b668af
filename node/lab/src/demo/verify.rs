//! `featuregrid demo --verify`: ingests a whole workload and compares every value with the reference implementation,
//! using [`crate::reference`].

use std::time::{Duration, Instant};

use anyhow::Context;
use featuregrid_base::say;
use featuregrid_oracle::ReferenceModel;
use featuregrid_server::node::Node;
use featuregrid_server::node::status::{NodeStatus, ViewStatus, status};
use featuregrid_server::routing::RoutedRead;
use featuregrid_simulations::workload::{ExpectedCounts, RecordGenerator};
use serde_json::{Map, Value, json};

use super::{DemoResources, DemoSettings, start};
use crate::in_process::{CATCH_UP_TIMEOUT, catch_up, entity_now, view_read};
use crate::load::producer::append;
use crate::outcome::CheckOutcome;
use crate::reference::{self, ValueComparison, ValueMismatch};
use crate::statistics::percentile_ms;

/// Default number of records.
pub(super) const EVENTS: u64 = 100_000;
/// At most this many records are appended one by one, to measure freshness.
const ONE_BY_ONE: u64 = 300;
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// How many of `events` records are appended in bulk; the rest follow one by one.
pub(super) fn bulk(events: u64) -> u64 {
    events - (events / 10).min(ONE_BY_ONE)
}

pub(super) async fn run(settings: &DemoSettings, resources: DemoResources) -> anyhow::Result<CheckOutcome> {
    let events = settings.events.unwrap_or(EVENTS);
    let mut records = settings.workload.verification_records(settings.seed, events);
    let ends = append(&*resources.log, records.by_ref().take(bulk(events) as usize))?;

    let begin = Instant::now();
    let node = start(settings.definitions(), resources).await?;
    node.catch_up(&ends, Instant::now() + CATCH_UP_TIMEOUT).await?;
    let speed = bulk(events) as f64 / begin.elapsed().as_secs_f64();

    let verified = DemoVerification::of(&node, records, settings.deadline).await?;
    let outcome = verified.outcome(speed);
    node.stop_shared().await;
    Ok(outcome)
}

/// The result of verifying a node that has ingested the whole log.
pub(super) struct DemoVerification {
    /// The reference implementation, loaded with the whole log.
    pub(super) reference: ReferenceModel,
    pub(super) comparison: ValueComparison,
    state: NodeStatus,
    accounting: Result<(), String>,
    expected: ExpectedCounts,
    freshness: Value,
}

impl DemoVerification {
    /// Appends what is left of the records one by one, and compares everything.
    pub(super) async fn of(
        node: &Node,
        mut records: Box<dyn RecordGenerator>,
        deadline: Option<Duration>,
    ) -> anyhow::Result<Self> {
        let mut times = append_one_by_one(node, &mut *records, deadline.unwrap_or(READ_TIMEOUT)).await?;
        let freshness = json!({"p50": percentile_ms(&mut times, 500), "p99": percentile_ms(&mut times, 990)});

        let expected = records.expected();
        let ends = catch_up(node).await?;
        let state = status(node).await;
        let mut reference = reference::load_reference(node, &ends)?;
        let comparison = reference::compare(node, &mut reference, &ends).await?;
        let accounting = reference::accounting(&state, &mut reference, node, &ends, Some(expected))?;
        Ok(Self { reference, comparison, state, accounting, expected, freshness })
    }

    fn report(&self, records_per_second: f64) -> Value {
        let Self { comparison, state, accounting, expected, freshness, .. } = self;
        let view = |view: &ViewStatus| {
            let ViewStatus { name, rows, applied, duplicate, rejected } = view;
            (name.clone(), json!({"rows": rows, "applied": applied, "duplicate": duplicate, "rejected": rejected}))
        };
        let totals = &state.totals;
        json!({
            "records": totals.records,
            "late": totals.late,
            "dead_lettered": totals.dead_lettered,
            "tombstones": totals.tombstones,
            "unmatched": totals.unmatched,
            "routed": totals.routed,
            "views": state.views.iter().map(view).collect::<Map<_, _>>(),
            "keys": comparison.keys,
            "compared": comparison.compared,
            "differing": comparison.differing,
            "accounting": accounting.as_ref().map_or_else(String::as_str, |()| "holds"),
            "generated": expected.records,
            "state_bytes": state.bytes,
            "records_per_second": records_per_second.round(),
            "freshness_ms": freshness,
        })
    }

    /// Prints the first mismatches. The demo has passed if no value differs and the accounting holds.
    pub(super) fn outcome(&self, records_per_second: f64) -> CheckOutcome {
        if !self.comparison.mismatches.is_empty() {
            say!("view key feature as_of want got");
            for mismatch in &self.comparison.mismatches {
                let ValueMismatch { view, key, feature, as_of, want, got } = mismatch;
                say!("{view} {key} {feature} {as_of} {want} {got}");
            }
        }
        let has_passed = self.comparison.differing == 0 && self.accounting.is_ok();
        CheckOutcome { report: self.report(records_per_second), has_passed }
    }
}

/// Appends the remaining records one by one. Returns the times until each was visible to a read.
async fn append_one_by_one(
    node: &Node,
    records: &mut dyn RecordGenerator,
    deadline: Duration,
) -> anyhow::Result<Vec<Duration>> {
    let mut latencies = Vec::new();
    for record in records {
        let name = String::from_utf8(record.key.clone()).context("the key is not text")?;
        let at_least = append(&*node.log, std::iter::once(record))?;
        let acked = Instant::now();
        let read = view_read(&node.router.plan(), 0, [entity_now(&name)], deadline);
        node.router.read(RoutedRead { at_least, ..read }).await?;
        latencies.push(acked.elapsed());
    }
    Ok(latencies)
}
