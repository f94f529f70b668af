//! Loads a log into the reference implementation, and compares a node with it: all keys and features at several
//! evaluation times, and the counters. [`replies`] does the same for replies that were recorded.

pub mod replies;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use featuregrid_actors::decode::RawRecord;
use featuregrid_actors::ownership::control::ActivationHistory;
use featuregrid_actors::window::AsOf;
use featuregrid_base::log::{EventLog, LogEvent};
use featuregrid_oracle::{ReferenceAsOf, ReferenceModel, ReferenceRecord};
use featuregrid_protocol::ids::PartitionId;
use featuregrid_protocol::key;
use featuregrid_protocol::position::{OffsetVector, PartitionCounters};
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_protocol::value::FeatureReading;
use featuregrid_server::node::Node;
use featuregrid_server::node::status::NodeStatus;
use featuregrid_server::routing::{EntityLookup, RoutedRead};
use featuregrid_simulations::workload::ExpectedCounts;

use crate::in_process::view_read;

/// Keys read at once.
const BATCH: usize = 512;
/// Maximum number of mismatches that are reported.
const SHOWN_MAX: usize = 20;
/// How long one batch may wait for the state.
const READ_TIMEOUT: Duration = Duration::from_secs(30);

/// A value that differs from the reference implementation.
#[derive(Clone, Debug)]
pub struct ValueMismatch {
    pub view: String,
    /// Key parts, joined by commas.
    pub key: String,
    /// The feature name, or "instant" if the effective evaluation time differs.
    pub feature: String,
    /// The requested evaluation time.
    pub as_of: String,
    /// The value of the reference implementation.
    pub want: String,
    /// The value of the node.
    pub got: String,
}

impl fmt::Display for ValueMismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { view, key, feature, as_of, want, got } = self;
        write!(f, "{view} {key} {feature} {as_of} want {want} got {got}")
    }
}

#[derive(Clone, Debug, Default)]
pub struct ValueComparison {
    /// Distinct keys.
    pub keys: u64,
    /// Values compared.
    pub compared: u64,
    /// Values that differ.
    pub differing: u64,
    /// The features for which at least one non-null value was compared.
    pub present: BTreeSet<String>,
    /// The first mismatches.
    pub mismatches: Vec<ValueMismatch>,
}

/// Identifies the read whose values are being compared.
struct ComparedEntity<'a> {
    view: &'a str,
    key: &'a [u8],
    as_of: Timestamp,
}

impl ValueComparison {
    fn add(&mut self, entity: &ComparedEntity<'_>, feature: &str, want: String, got: String) {
        self.compared += 1;
        self.require_equal(entity, feature, want, got);
    }

    fn require_equal(&mut self, entity: &ComparedEntity<'_>, feature: &str, want: String, got: String) {
        self.differing += u64::from(want != got);
        if want != got && self.mismatches.len() < SHOWN_MAX {
            self.mismatches.push(ValueMismatch {
                view: entity.view.to_owned(),
                key: key::parts(entity.key).join(","),
                feature: feature.to_owned(),
                as_of: entity.as_of.to_string(),
                want,
                got,
            });
        }
    }
}

/// A reference implementation with all these definitions, and no records yet.
pub(crate) fn with_definitions(history: &ActivationHistory) -> ReferenceModel {
    let mut reference = ReferenceModel::new();
    for activation in history.iter() {
        reference.activate(activation.index, activation.at.clone(), Arc::clone(&activation.plan));
    }
    reference
}

pub(crate) fn copy_of(record: &RawRecord<'_>) -> ReferenceRecord {
    let RawRecord { offset, log_timestamp, admit, payload, .. } = *record;
    ReferenceRecord { offset, log_timestamp, admit, payload: payload.map(<[u8]>::to_vec) }
}

/// Loads a node's log up to `offsets` into the reference implementation.
pub fn load_reference(node: &Node, offsets: &OffsetVector) -> anyhow::Result<ReferenceModel> {
    read_log(&*node.log, &node.plans.history(), offsets)
}

/// Loads a log up to `offsets` into the reference implementation, with the given history of definitions.
pub fn read_log(
    log: &dyn EventLog,
    history: &ActivationHistory,
    offsets: &OffsetVector,
) -> anyhow::Result<ReferenceModel> {
    let mut reference = with_definitions(history);
    let mut from: BTreeMap<PartitionId, u64> = BTreeMap::new();
    for partition in log.partitions()? {
        from.insert(partition, log.bounds(partition)?.earliest);
    }
    let mut reader = log.open(&from.iter().map(|(partition, next)| (*partition, *next)).collect::<Vec<_>>())?;

    let deadline = Instant::now() + Duration::from_secs(300);
    let mut push_error = None;
    while from.iter().any(|(partition, next)| *next < offsets.get(*partition)) {
        reader.poll(Duration::from_millis(100), &mut |event| match event {
            LogEvent::Record(partition, record) => {
                from.insert(partition, record.offset + 1);
                if let Err(error) = reference.push(partition, copy_of(&record)) {
                    push_error = Some(error);
                }
            }
            LogEvent::End(partition, end) => {
                from.insert(partition, end);
            }
        })?;
        if let Some(error) = push_error {
            return Err(error).context("reading the log for the reference implementation");
        }
        if Instant::now() >= deadline {
            bail!("the log was not read to its end within five minutes");
        }
    }
    Ok(reference)
}

/// The evaluation times to compare: at the newest event, inside the slack, and after windows have begun to empty.
fn evaluation_times(t_max: Timestamp) -> Vec<Timestamp> {
    vec![
        t_max + Span::TICK,
        t_max,
        t_max - Span(7_500_001),
        t_max - Span::seconds(120),
        t_max + Span::seconds(3661),
        t_max + Span::seconds(86_400 + 1800),
    ]
}

/// Compares all values at `offsets`, which must be the node's current offsets.
///
/// # Errors
/// A read fails, or the reference implementation lacks the node's definitions or records.
pub async fn compare(
    node: &Node,
    reference: &mut ReferenceModel,
    offsets: &OffsetVector,
) -> anyhow::Result<ValueComparison> {
    let index = node.plans.latest().index;
    let state = reference.state_at(index, offsets)?;
    let plan = Arc::clone(state.plan());
    let mut comparison = ValueComparison::default();

    for (at, view) in plan.views.iter().enumerate() {
        let mut keys: Vec<Arc<[u8]>> = state.keys(&view.name)?.map(Arc::from).collect();
        comparison.keys += keys.len() as u64;
        let mut unknown_key = Vec::new();
        key::encode(view.keys.iter().map(|_| "no node has this key"), &mut unknown_key);
        keys.push(unknown_key.into());

        for as_of in evaluation_times(state.t_max(view.source)) {
            let asked = |key: &Arc<[u8]>| EntityLookup { key: Arc::clone(key), as_of: AsOf::At(as_of) };
            for keys in keys.chunks(BATCH) {
                let read = view_read(&plan, at, keys.iter().map(asked), READ_TIMEOUT);
                let answers = node.router.read(RoutedRead { index, at_least: offsets.clone(), ..read }).await?;
                for (key, answer) in keys.iter().zip(answers.of_selection(0)) {
                    let got = answer.to_reading();
                    let token = answer.token;
                    if !(token.covers(offsets) && offsets.covers(token)) {
                        bail!(
                            "the node advanced to {token:?} while {offsets:?} was compared; stop producing records, then try again"
                        );
                    }

                    let want = state.read(&view.name, key, ReferenceAsOf::At(as_of))?;
                    let entity = ComparedEntity { view: &view.name, key, as_of };
                    let wanted_time = format!("{} {:?}", want.evaluation_time, want.edge);
                    let served_time = format!("{} {:?}", got.evaluation_time, got.edge);
                    comparison.require_equal(&entity, "instant", wanted_time, served_time);
                    for ((result, want), got) in view.results().zip(&want.readings).zip(&got.readings) {
                        comparison.add(&entity, result, shown(want), shown(got));
                    }
                }
            }
        }
    }
    Ok(comparison)
}

/// Formats a reading for comparison, including its status, its flags and the bits of a float, so that 0.0 differs from
/// -0.0.
fn shown(reading: &FeatureReading) -> String {
    let bits = match &reading.value {
        featuregrid_protocol::value::Value::Float(float) => format!("/{:016x}", float.to_bits()),
        _ => String::new(),
    };
    let flag = |on: bool, name: &'static str| if on { name } else { "" };
    format!(
        "{}{bits}({}{}{}{})",
        reading.value,
        reading.status.name(),
        flag(reading.inexact_input, " INEXACT_INPUT"),
        flag(reading.partial_coverage, " PARTIAL_COVERAGE"),
        flag(reading.rounded, " ROUNDED"),
    )
}

/// Checks that the node's accounting holds and matches the reference implementation and the generator. The inner error
/// describes the first discrepancy.
///
/// # Errors
/// The reference implementation lacks a view.
pub fn accounting(
    status: &NodeStatus,
    reference: &mut ReferenceModel,
    node: &Node,
    offsets: &OffsetVector,
    expected: Option<ExpectedCounts>,
) -> anyhow::Result<Result<(), String>> {
    let state = reference.state_at(node.plans.latest().index, offsets)?;
    let totals = state.totals();
    if !status.accounting_holds {
        return Ok(Err(format!("the accounting of the node does not hold: {:?} {:?}", status.totals, status.views)));
    }
    if let Some(wrong) = differ("the reference implementation", &status.totals, &totals) {
        return Ok(Err(wrong));
    }

    for view in &status.views {
        let want = (state.applied(&view.name)?, state.duplicates(&view.name)?);
        let got = (view.applied, view.duplicate);
        if got != want {
            return Ok(Err(format!(
                "{}: (applied, duplicate) is {want:?} in the reference implementation, {got:?} here",
                view.name
            )));
        }
    }

    let Some(expected) = expected else { return Ok(Ok(())) };
    let generated = PartitionCounters {
        records: expected.records,
        late: expected.late,
        dead_lettered: expected.dead_lettered,
        tombstones: expected.tombstones,
        unmatched: expected.unmatched,
        routed: expected.routed,
        views: totals.views.clone(),
    };
    Ok(differ("the generator", &status.totals, &generated).map_or(Ok(()), Err))
}

fn differ(origin: &str, got: &PartitionCounters, want: &PartitionCounters) -> Option<String> {
    (got != want).then(|| format!("{origin} counts {want:?}, but the node counts {got:?}"))
}
