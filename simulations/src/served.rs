//! A simulated node that records the reads it serves, for comparison with training sets. Its partitions lag, events are
//! late or duplicated, and it occasionally crashes and resumes from its last snapshot.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use featuregrid_actors::decode;
use featuregrid_actors::decode::RecordDecoder;
use featuregrid_actors::shard::{RangeSnapshot, Shard, ViewReading};
use featuregrid_actors::window::AsOf;
use featuregrid_oracle::{ReferenceModel, ReferenceRecord};
use featuregrid_protocol::diagnostics::errors::DefinitionErrors;
use featuregrid_protocol::ids::{ControlIndex, Offset, PartitionId};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::{OffsetVector, PartitionPosition, PartitionPositions, offsets};
use featuregrid_protocol::range::{RangeId, RangeSet};
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_protocol::value::{EdgePrecision, FeatureReading, ValueStatus};
use featuregrid_protocol::{definition, key};

use crate::random::RandomStream;

pub const DEFINITIONS: &str = include_str!("served/definitions.yaml");

const PARTITIONS: u32 = 3;
const USERS: u64 = 40;
const RECORDS: u64 = 6_000;
const START: Timestamp = Timestamp(1_767_225_600_000_000);
/// Steps between snapshots.
const SNAPSHOT_EVERY: u64 = 150;
/// Maximum number of records applied per step.
const STRIDE: u64 = 12;

/// A record of the log, and when the node first made it visible.
#[derive(Clone, Debug)]
pub struct AppliedRecord {
    pub partition: PartitionId,
    pub record: ReferenceRecord,
    /// By the node's clock.
    pub applied_at: Timestamp,
}

/// A read of every view for one user and card, with its results.
#[derive(Clone, Debug)]
pub struct ServedRead {
    pub user: String,
    pub card: String,
    pub as_of: Timestamp,
    /// The node's clock.
    pub asked_at: Timestamp,
    /// The offsets that the node had applied.
    pub token: OffsetVector,
    /// The served results, by view.
    pub served: Vec<ServedView>,
    /// The results had all events arrived in time, from the reference implementation over the whole log.
    pub happened: Vec<ServedView>,
}

/// The answer of one view.
#[derive(Clone, Debug, PartialEq)]
pub struct ServedView {
    /// Whether the evaluation time was rounded.
    pub edge: EdgePrecision,
    /// By result.
    pub readings: Vec<FeatureReading>,
}

#[derive(Debug)]
pub struct ServingRun {
    pub plan: Arc<Plan>,
    /// In append order.
    pub log: Vec<AppliedRecord>,
    /// In request order.
    pub reads: Vec<ServedRead>,
    /// Crashes of the node.
    pub restarts: u64,
    /// Events that arrived after a read of their key with a later evaluation time.
    pub late_corrections: u64,
    /// Records that were too late to count.
    pub late: u64,
}

/// Counts of unusual results, which show that a run covered them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ServingCoverage {
    /// Reads with a rounded evaluation time.
    pub rounded: u64,
    /// Reads that were refused as too old.
    pub out_of_range: u64,
    /// Reads whose "as it happened" result differs from the served one.
    pub corrected: u64,
}

impl ServingRun {
    #[must_use]
    pub fn marks(&self) -> ServingCoverage {
        let count = |is: &dyn Fn(&ServedRead) -> bool| self.reads.iter().filter(|asked| is(asked)).count() as u64;
        let refused = |view: &ServedView| view.readings.iter().all(|reading| reading.status == ValueStatus::OutOfRange);
        ServingCoverage {
            rounded: count(&|asked| asked.served.iter().any(|view| view.edge == EdgePrecision::Rounded)),
            out_of_range: count(&|asked| asked.served.iter().any(refused)),
            corrected: count(&|asked| {
                asked.served.iter().zip(&asked.happened).any(|(served, happened)| served.readings != happened.readings)
            }),
        }
    }
}

/// Runs a node with one seed.
///
/// # Errors
/// The built-in definitions do not compile.
pub fn run(seed: u64) -> Result<ServingRun, DefinitionErrors> {
    let plan = Arc::new(definition::compile(DEFINITIONS, "served", None, ControlIndex(0))?);
    let root = RandomStream::new(seed);
    let mut producer = Producer::new(root.fork("producer"));
    let mut node = ServingNode::new(Arc::clone(&plan));
    let mut pace = root.fork("pace");
    let mut reads = root.fork("reads");
    let mut asked = Vec::new();
    for step in 1..=RECORDS {
        let clock = producer.produce();
        let partition = PartitionId(pace.below(PARTITIONS.into()) as u32);
        // Partition 2 is slow, so that T runs ahead of its applied records.
        if partition.0 != 2 || pace.chance(400) {
            node.consume(partition, clock, 1 + pace.below(STRIDE), &mut producer.log);
        }
        if step % SNAPSHOT_EVERY == 0 {
            node.snapshot();
        }
        if pace.chance(3) {
            node.crash();
        }
        for _ in 0..reads.below(3) {
            let back = [0, 0, 2_000_000, 60_000_000][reads.below(4) as usize];
            let as_of = clock - Span(reads.between(0, back));
            let user = format!("u{}", user(&mut reads));
            let card = format!("c{}", reads.below(2));
            asked.push(node.read(user, card, as_of, clock));
        }
    }
    // Apply the remaining records.
    let clock = producer.clock;
    (0..PARTITIONS).for_each(|number| node.consume(PartitionId(number), clock, RECORDS, &mut producer.log));
    let log = producer.log;
    let mut oracle = ReferenceModel::new();
    oracle.activate(ControlIndex(0), OffsetVector::default(), Arc::clone(&plan));
    for recorded in &log {
        let pushed = oracle.push(recorded.partition, recorded.record.clone());
        debug_assert!(pushed.is_ok(), "offsets rise");
    }
    let end = OffsetVector((0..PARTITIONS).map(|number| (PartitionId(number), Offset::MAX)).collect());
    let mut late = 0;
    if let Ok(cut) = oracle.state_at(ControlIndex(0), &end) {
        late = cut.totals().late;
        for asked in &mut asked {
            let views = plan.views.iter().map(|view| {
                cut.read_as_happened(&view.name, &key_of(&view.name, &plan, asked), asked.as_of)
                    .map(|answer| ServedView { edge: answer.edge, readings: answer.readings })
            });
            asked.happened = views.collect::<Result<_, _>>().unwrap_or_default();
        }
    }
    let ServingNode { restarts, late_corrections, .. } = node;
    Ok(ServingRun { plan, log, reads: asked, restarts, late_corrections, late })
}

/// The canonical key bytes of a view for a read.
fn key_of(view: &str, plan: &Plan, asked: &ServedRead) -> Vec<u8> {
    let mut bytes = Vec::new();
    let keys = plan.view(view).map_or(&[][..], |view| view.keys.as_slice());
    let parts = keys.iter().map(|(name, _)| if name == "card" { asked.card.as_str() } else { asked.user.as_str() });
    key::encode(parts, &mut bytes);
    bytes
}

/// Draws a user from a skewed distribution.
fn user(random: &mut RandomStream) -> u64 {
    let among = 1 + random.below(USERS);
    random.below(among)
}

/// Appends records: most on time, some out of order, late or duplicated.
struct Producer {
    random: RandomStream,
    clock: Timestamp,
    next: [Offset; PARTITIONS as usize],
    log: Vec<AppliedRecord>,
}

impl Producer {
    fn new(random: RandomStream) -> Self {
        Self { random, clock: START, next: [0; PARTITIONS as usize], log: Vec::new() }
    }

    fn produce(&mut self) -> Timestamp {
        let random = &mut self.random;
        let step = if random.chance(20) { 60_000_000 } else { 900_000 };
        self.clock = self.clock + Span(random.between(0, step));
        let again = self.log.len().checked_sub(1 + random.below(20) as usize).filter(|_| random.chance(40));
        let (partition, payload) = match again {
            Some(copy) => (self.log[copy].partition, self.log[copy].record.payload.clone()),
            None => {
                let user = user(random);
                (PartitionId((user % u64::from(PARTITIONS)) as u32), Some(payload(random, user, self.clock)))
            }
        };
        let payload = payload.filter(|_| !random.chance(5));
        let next = &mut self.next[partition.0 as usize];
        let offset = *next + if random.chance(30) { 2 } else { 0 };
        *next = offset + 1;
        let record = ReferenceRecord { offset, log_timestamp: self.clock, admit: random.chance(5), payload };
        self.log.push(AppliedRecord { partition, record, applied_at: Timestamp::MAX });
        self.clock
    }
}

fn payload(random: &mut RandomStream, user: u64, clock: Timestamp) -> Vec<u8> {
    let back = [100_000, 2_000_000, 28_000_000, 90_000_000][[0, 0, 0, 1, 1, 1, 1, 2, 2, 3][random.below(10) as usize]];
    let ts = clock - Span(random.between(0, back));
    let kind = ["purchase", "purchase", "purchase", "view", "refund"][random.below(5) as usize];
    let amount = match random.below(40) {
        0 => "null".to_owned(),
        1 => "1e400".to_owned(),
        2 => "true".to_owned(),
        _ => format!("{}.{:02}", random.below(500), random.below(100)),
    };
    let id = random.next();
    let card = random.below(2);
    let items = random.between(-3, 9);
    let text = format!(
        r#"{{"user_id":"u{user}","card":"c{card}","type":"{kind}","amount":{amount},"items":{items},"ts":"{ts}","id":"{id:x}"}}"#
    );
    text.into_bytes()
}

/// The product's record path and its last snapshot.
struct ServingNode {
    plan: Arc<Plan>,
    interpreters: BTreeMap<PartitionId, RecordDecoder>,
    shard: Shard,
    ranges: RangeSet,
    durable: Option<Vec<u8>>,
    restarts: u64,
    late_corrections: u64,
    /// The latest evaluation time read, per view and key.
    latest_reads: BTreeMap<(u16, Vec<u8>), Timestamp>,
}

impl ServingNode {
    fn new(plan: Arc<Plan>) -> Self {
        let shard = Shard::new(Arc::clone(&plan));
        let ranges = RangeSet::from_iter([RangeId::WHOLE]);
        let (interpreters, asked) = Default::default();
        let mut node = Self {
            plan,
            interpreters,
            shard,
            ranges,
            durable: None,
            restarts: 0,
            late_corrections: 0,
            latest_reads: asked,
        };
        node.start();
        node
    }

    /// From the last snapshot, or from the beginning.
    fn start(&mut self) {
        self.shard = Shard::new(Arc::clone(&self.plan));
        let beginning = || (0..PARTITIONS).map(|number| (PartitionId(number), PartitionPosition::start(0))).collect();
        let restored = self.durable.as_deref().and_then(|bytes| RangeSnapshot::decode(bytes).ok());
        let installed =
            restored.is_some_and(|snapshot| self.shard.install(&[snapshot], |_| Some(Arc::clone(&self.plan))).is_ok());
        if !installed {
            self.shard.add_range(RangeId::WHOLE, beginning());
        }
        let stands: PartitionPositions = self.shard.positions(RangeId::WHOLE).cloned().unwrap_or_default();
        let interpreter = |(partition, position): (PartitionId, PartitionPosition)| {
            (partition, RecordDecoder::new(Arc::clone(&self.plan), partition, position))
        };
        self.interpreters = stands.into_iter().map(interpreter).collect();
    }

    fn crash(&mut self) {
        self.restarts += 1;
        self.start();
    }

    fn snapshot(&mut self) {
        self.durable = self.shard.snapshot(RangeId::WHOLE).and_then(|snapshot| snapshot.encode().ok());
    }

    /// Reads and applies the next records of a partition.
    fn consume(&mut self, partition: PartitionId, clock: Timestamp, records: u64, log: &mut [AppliedRecord]) {
        let Some(interpreter) = self.interpreters.get_mut(&partition) else { return };
        let from = interpreter.position().next;
        let own = log.iter_mut().filter(|recorded| recorded.partition == partition);
        let mut due: VecDeque<&mut AppliedRecord> = own.filter(|recorded| recorded.record.offset >= from).collect();
        due.truncate(records as usize);
        for recorded in due {
            let ReferenceRecord { offset, log_timestamp, admit, ref payload } = recorded.record;
            interpreter.record(&decode::RawRecord {
                offset,
                log_timestamp,
                admit,
                payload: payload.as_deref(),
                ..decode::RawRecord::default()
            });
            let is_new = recorded.applied_at == Timestamp::MAX;
            recorded.applied_at = recorded.applied_at.min(clock);
            let Some(chunk) = interpreter.cut() else { continue };
            if is_new {
                let corrects = |row: &featuregrid_protocol::row::Row<'_>| {
                    self.latest_reads.get(&(row.head.view, row.key.to_vec())).is_some_and(|asked| row.head.ts < *asked)
                };
                self.late_corrections += chunk.rows.iter().filter(corrects).count() as u64;
            }
            self.shard.apply(&chunk.into_local_frame(partition), &self.ranges);
        }
    }

    fn read(&mut self, user: String, card: String, as_of: Timestamp, clock: Timestamp) -> ServedRead {
        let token = self.shard.positions(RangeId::WHOLE).map(offsets).unwrap_or_default();
        let served = Vec::new();
        let happened = Vec::new();
        let mut asked = ServedRead { user, card, as_of, asked_at: clock, token, served, happened };
        for (at, view) in self.plan.views.iter().enumerate() {
            let key = key_of(&view.name, &self.plan, &asked);
            let Some(ViewReading { edge, readings, .. }) = self.shard.read(at, &key, AsOf::At(as_of)) else { continue };
            asked.served.push(ServedView { edge, readings });
            let last = self.latest_reads.entry((at as u16, key)).or_insert(as_of);
            *last = (*last).max(as_of);
        }
        asked
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_has_crashes_corrections_and_refusals() {
        let served = run(7).unwrap();
        let ServingCoverage { rounded, out_of_range, corrected } = served.marks();
        let met = [served.restarts, served.late_corrections, served.late, rounded, out_of_range, corrected];
        assert!(met.into_iter().all(|count| count > 5), "{met:?}");
        let again = run(7).unwrap();
        assert!(again.reads.iter().zip(&served.reads).all(|(a, b)| a.served == b.served && a.token == b.token));
    }
}
