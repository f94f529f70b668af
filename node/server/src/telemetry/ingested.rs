//! Ingest metrics, derived from the counters that log readers already maintain.
//!
//! A log reader may re-read offsets after a restart or a seek. The counters at an offset are deterministic, so a
//! partition's meter adds only the part past its high-water mark and counts no record twice.

use std::sync::Arc;

use featuregrid_actors::decode::{DeadReason, RecordOutcome};
use featuregrid_protocol::ids::{Offset, PartitionId};
use featuregrid_protocol::plan::{LatePolicy, Plan};
use featuregrid_protocol::position::PartitionCounters;
use parking_lot::Mutex;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

use super::metrics::{IntCounter, MetricLabels, NodeMetrics, family, labels, of};
use super::names;

const OUTCOMES: [&str; 5] = ["routed", "unmatched", "tombstone", "late", "dead_lettered"];

/// The counters of one source.
#[derive(Debug)]
pub(super) struct SourceMeter {
    name: String,
    outcomes: [IntCounter; OUTCOMES.len()],
    /// Dead letters (rejected records), by reason.
    dead: [IntCounter; DeadReason::ALL.len()],
    /// Late records, by the policy that was applied to them.
    late: [IntCounter; LatePolicy::ALL.len()],
}

type CounterFamily = Family<MetricLabels, IntCounter, fn() -> IntCounter>;

/// The meters of all sources, by id.
#[derive(Debug)]
pub(super) struct SourceMeters {
    outcomes: CounterFamily,
    dead: CounterFamily,
    late: CounterFamily,
    /// The dead letters that were written to their topic or file.
    written: CounterFamily,
    meters: Mutex<Vec<Arc<SourceMeter>>>,
}

impl SourceMeters {
    pub(super) fn new(registry: &mut Registry, plan: &Plan) -> Self {
        let names =
            [&names::EVENTS_INGESTED, &names::EVENTS_REJECTED, &names::EVENTS_LATE, &names::DEAD_LETTERS_WRITTEN];
        let [outcomes, dead, late, written] =
            names.map(|name| family(registry, name, IntCounter::default as fn() -> IntCounter));
        let meters = Self { outcomes, dead, late, written, meters: Mutex::default() };
        meters.follow(plan);
        meters
    }

    /// Adds a meter for each source of `plan` that has none yet.
    pub(super) fn follow(&self, plan: &Plan) {
        let meter = |name: &str| SourceMeter {
            name: name.to_owned(),
            outcomes: OUTCOMES.map(|outcome| of(&self.outcomes, &names::EVENTS_INGESTED, &[name, outcome])),
            dead: DeadReason::ALL.map(|reason| of(&self.dead, &names::EVENTS_REJECTED, &[name, reason.name()])),
            late: LatePolicy::ALL.map(|policy| of(&self.late, &names::EVENTS_LATE, &[name, policy.name()])),
        };

        let mut meters = self.meters.lock();
        let new = plan.sources.iter().skip(meters.len());
        meters.extend(new.map(|source| Arc::new(meter(&source.name))));
    }

    pub(super) fn get(&self, partition: PartitionId) -> Option<Arc<SourceMeter>> {
        self.meters.lock().get(usize::from(partition.source().0)).cloned()
    }
}

/// Dead-letter reasons and late actions of one poll, which the partition counters lack. Local to the reading thread.
#[derive(Debug, Default)]
pub struct PollTally {
    dead: [u64; DeadReason::ALL.len()],
    late: [u64; LatePolicy::ALL.len()],
}

impl PollTally {
    /// Counts the outcome of a record past the high-water mark.
    pub fn add(&mut self, outcome: RecordOutcome, policy: LatePolicy) {
        match outcome {
            RecordOutcome::Dead(reason) => self.dead[reason as usize] += 1,
            RecordOutcome::Late => self.late[policy as usize] += 1,
            RecordOutcome::Routed(_) | RecordOutcome::Unmatched | RecordOutcome::Tombstone => {}
        }
    }
}

/// Adds the records of one partition to the counters of its source.
#[derive(Debug)]
pub struct PartitionMeter {
    source: Arc<SourceMeter>,
    counted: Mutex<HighWaterMark>,
}

#[derive(Debug)]
struct HighWaterMark {
    /// The first offset that is not counted yet.
    next: Offset,
    /// The partition's totals at `next`.
    counters: PartitionCounters,
}

impl PartitionMeter {
    pub(super) fn new(source: Arc<SourceMeter>, next: Offset, counters: PartitionCounters) -> Self {
        Self { source, counted: Mutex::new(HighWaterMark { next, counters }) }
    }

    /// Moves the high-water mark to a log reader's start offset without counting: other nodes read the skipped records.
    pub(super) fn begin(&self, next: Offset, counters: &PartitionCounters) {
        let mut counted = self.counted.lock();
        if next > counted.next {
            *counted = HighWaterMark { next, counters: counters.clone() };
        }
    }

    /// The high-water mark: records before it are counted.
    #[must_use]
    pub fn next(&self) -> Offset {
        self.counted.lock().next
    }

    /// Counts the records up to `next`, given the partition's counters there, and drains `tally`. Returns the new
    /// high-water mark.
    pub fn read_to(&self, next: Offset, counters: &PartitionCounters, tally: &mut PollTally) -> Offset {
        let mut counted = self.counted.lock();
        if next <= counted.next {
            return counted.next;
        }

        let outcomes = |totals: &PartitionCounters| {
            [totals.routed, totals.unmatched, totals.tombstones, totals.late, totals.dead_lettered]
        };
        let PollTally { dead, late } = std::mem::take(tally);
        add(&self.source.outcomes, outcomes(counters), outcomes(&counted.counters));
        add(&self.source.dead, dead, [0; DeadReason::ALL.len()]);
        add(&self.source.late, late, [0; LatePolicy::ALL.len()]);

        *counted = HighWaterMark { next, counters: counters.clone() };
        next
    }
}

/// Increments each counter by the growth of its total from `before` to `now`.
fn add<const N: usize>(counters: &[IntCounter; N], now: [u64; N], before: [u64; N]) {
    for ((counter, now), before) in counters.iter().zip(now).zip(before) {
        if now > before {
            counter.inc_by(now - before);
        }
    }
}

impl NodeMetrics {
    pub(crate) fn count_dead_letters(&self, partition: PartitionId, reason: &str, count: u64) {
        let Some(source) = self.sources.get(partition) else { return };
        let labels = labels(&names::DEAD_LETTERS_WRITTEN, &[&source.name, reason]);
        self.sources.written.get_or_create(&labels).inc_by(count);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counters(records: u64, late: u64) -> PartitionCounters {
        PartitionCounters { records, late, routed: records - late, ..PartitionCounters::default() }
    }

    #[test]
    fn reading_again_adds_nothing() {
        let plan = featuregrid_protocol::definition::compile(
            featuregrid_fixtures::DEFINITIONS,
            "w1.yaml",
            None,
            featuregrid_protocol::ids::ControlIndex(0),
        )
        .unwrap();
        let metrics = NodeMetrics::new(&plan);
        let partition = featuregrid_protocol::ids::PartitionId(0);
        let meter = metrics.partition(partition, 100, &counters(50, 5)).unwrap();
        assert_eq!(meter.next(), 100);
        let mut tally = PollTally::default();
        tally.add(RecordOutcome::Late, LatePolicy::Drop);
        tally.add(RecordOutcome::Dead(DeadReason::Future), LatePolicy::Drop);
        assert_eq!(meter.read_to(110, &counters(60, 6), &mut tally), 110);
        // The log reader restarts from an earlier offset.
        let again = metrics.partition(partition, 90, &counters(40, 4)).unwrap();
        assert_eq!(again.read_to(105, &counters(55, 6), &mut tally), 110);
        assert_eq!(again.read_to(120, &counters(70, 6), &mut tally), 120);
        // Another node has read for a while.
        metrics.partition(partition, 500, &counters(400, 30)).unwrap();
        assert_eq!(again.read_to(501, &counters(401, 30), &mut tally), 501);
        let source = metrics.sources.get(partition).unwrap();
        assert_eq!(source.outcomes.each_ref().map(|counter| counter.get()), [20, 0, 0, 1, 0]);
        assert_eq!(source.late.each_ref().map(|counter| counter.get()), [0, 0, 1]);
        assert_eq!(source.dead.iter().map(|counter| counter.get()).sum::<u64>(), 1);
    }
}
