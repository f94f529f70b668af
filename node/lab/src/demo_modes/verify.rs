//! `featuregrid demo --verify`: ingests a whole workload and compares every value with the reference implementation,
//! using [`crate::demo::verify`].

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context;
use featuregrid_actors::shard::ResultSelection;
use featuregrid_actors::window::AsOf;
use featuregrid_base::{clock, say};
use featuregrid_oracle::ReferenceModel;
use featuregrid_protocol::key;
use featuregrid_server::node::Node;
use featuregrid_server::node::status::{NodeStatus, ViewStatus, status};
use featuregrid_server::routing::{EntityLookup, RoutedRead};
use featuregrid_simulations::workload::{ExpectedCounts, RecordGenerator};
use serde_json::{Map, Value, json};

use super::{CATCH_UP_TIMEOUT, DemoResources, DemoSettings, start};
use crate::demo::{append, verify};
use crate::outcome::CheckOutcome;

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
    let ends = append(&*resources.log, &mut records.by_ref().take(bulk(events) as usize))?;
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
    pub(super) comparison: verify::ValueComparison,
    state: NodeStatus,
    accounting: Result<(), String>,
    expected: ExpectedCounts,
    freshness: Vec<Duration>,
}

impl DemoVerification {
    /// Appends what is left of the records one by one, and compares everything.
    pub(super) async fn of(
        node: &Node,
        mut records: Box<dyn RecordGenerator>,
        deadline: Option<Duration>,
    ) -> anyhow::Result<Self> {
        let freshness = append_one_by_one(node, &mut *records, deadline.unwrap_or(READ_TIMEOUT)).await?;
        let expected = records.expected();
        let v = node.log_ends()?;
        node.catch_up(&v, Instant::now() + CATCH_UP_TIMEOUT).await?;
        let state = status(node).await;
        let mut reference = verify::load_reference(node, &v)?;
        let comparison = verify::compare(node, &mut reference, &v).await?;
        let accounting = verify::accounting(&state, &mut reference, node, &v, Some(expected))?;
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
            "freshness_ms": {"p50": percentile(freshness, 50), "p99": percentile(freshness, 99)},
        })
    }

    /// Prints the first mismatches. The demo has passed if no value differs and the accounting holds.
    pub(super) fn outcome(&self, records_per_second: f64) -> CheckOutcome {
        if !self.comparison.mismatches.is_empty() {
            say!("view key feature as_of want got");
            for mismatch in &self.comparison.mismatches {
                let verify::ValueMismatch { view, key, feature, as_of, want, got } = mismatch;
                say!("{view} {key} {feature} {as_of} {want} {got}");
            }
        }
        let has_passed = self.comparison.differing == 0 && self.accounting.is_ok();
        CheckOutcome { report: self.report(records_per_second), has_passed }
    }
}

/// A percentile of sorted durations, in milliseconds.
pub(super) fn percentile(sorted: &[Duration], percent: usize) -> Option<f64> {
    let at = (sorted.len() * percent).div_ceil(100).saturating_sub(1);
    sorted.get(at).map(|took| took.as_micros() as f64 / 1000.0)
}

/// Appends the remaining records one by one. Returns the sorted times until each was visible to a read.
async fn append_one_by_one(
    node: &Node,
    records: &mut dyn RecordGenerator,
    deadline: Duration,
) -> anyhow::Result<Vec<Duration>> {
    let mut took = Vec::new();
    for record in records {
        let mut bytes = Vec::new();
        key::encode([std::str::from_utf8(&record.key).context("the key is not text")?], &mut bytes);
        let at_least = append(&*node.log, &mut std::iter::once(record))?;
        let acked = Instant::now();
        let plan = node.router.plan();
        let read = RoutedRead {
            index: plan.index,
            selections: [ResultSelection::whole(&plan, 0)].into(),
            sent: Arc::default(),
            entities: [EntityLookup { key: bytes.into(), as_of: AsOf::Now { clock: clock::wall() } }].into(),
            at_least,
            deadline: acked + deadline,
        };
        node.router.read(read).await?;
        took.push(acked.elapsed());
    }
    took.sort_unstable();
    Ok(took)
}
