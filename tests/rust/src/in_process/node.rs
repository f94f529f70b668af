//! Tests of a whole node on the embedded log: crashes, restarts, changed definitions and full memory change no value.
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use featuregrid_actors::host::ShardHandle;
use featuregrid_actors::shard::ResultSelection;
use featuregrid_actors::window::AsOf;
use featuregrid_base::log::{EventLog, LogError, NewRecord, OpenLog};
use featuregrid_protocol::control::ControlChange;
use featuregrid_protocol::ids::{ControlIndex, PartitionId, SourceId};
use featuregrid_protocol::key;
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_protocol::value::{Value, ValueStatus};
use featuregrid_server::cluster::ownership::{ActivationDeadline, ApplyError, RequestedChange};
use featuregrid_server::disk::DataDir;
use featuregrid_server::ingest::dead_letters::file::DeadLetterFile;
use featuregrid_server::ingest::embedded::EmbeddedLog;
use featuregrid_server::node::digest::{NodeDigest, digest};
use featuregrid_server::node::status::status;
use featuregrid_server::node::*;
use featuregrid_server::routing::{EntityLookup, ReadError, RoutedRead};
use featuregrid_server::telemetry::PipelineStage;
use featuregrid_simulations::workload::w1::{DEFINITIONS, W1Parameters, W1Workload};

use featuregrid_lab::reference;

const TIMEOUT: Duration = Duration::from_secs(60);

fn always(log: impl EventLog + 'static) -> Arc<OpenLog> {
    let log: Arc<dyn EventLog> = Arc::new(log);
    Arc::new(move |_| Ok(Arc::clone(&log)))
}

/// The control index would also count the entries that were aborted because the machine was slow.
fn activated_changes(node: &Node) -> usize {
    node.plans.history().iter().count() - 1
}

mod durable;
mod history;
mod outage;

struct Fixture {
    data: Arc<DataDir>,
    log: EmbeddedLog,
    records: W1Workload,
}

impl Fixture {
    fn new(folder: &tempfile::TempDir) -> Self {
        let data = Arc::new(DataDir::open(folder.path()).unwrap());
        let log = EmbeddedLog::open(&data.log(), 1).unwrap();
        let records = W1Workload::new(W1Parameters { users: 500, ..W1Parameters::new(11, 30_000) });
        Self { data, log, records }
    }

    fn append(&mut self, count: usize) {
        let records = self.records.by_ref().take(count);
        let append = |record: featuregrid_simulations::workload::GeneratedRecord| NewRecord {
            source: SourceId(0),
            key: Some(record.key),
            timestamp: record.log_timestamp,
            payload: record.payload,
            ..NewRecord::default()
        };
        self.log.append(&records.map(append).collect::<Vec<_>>()).unwrap();
    }

    fn settings(&self, definitions: &str) -> NodeSettings {
        NodeSettings::new(definitions, "fraud.yaml", self.log.clone().for_plans(), Arc::clone(&self.data), 64)
    }

    async fn start(&self, definitions: &str) -> Node {
        Node::start(self.settings(definitions)).await.unwrap()
    }

    /// Waits until everything appended is applied, and returns the digest.
    async fn digest(&self, node: &Node) -> NodeDigest {
        assert!(node.reaches(&self.log.ends(), Instant::now() + TIMEOUT).await, "{:?}", node.progress.any_halted());
        digest(node, Instant::now() + TIMEOUT).await.unwrap()
    }

    async fn differing(&self, node: &Node) -> u64 {
        let v = self.log.ends();
        let mut reference = reference::load_reference(node, &v).unwrap();
        let comparison = reference::compare(node, &mut reference, &v).await.unwrap();
        assert!(comparison.compared > 0);
        reference::accounting(&status(node).await, &mut reference, node, &v, None).unwrap().unwrap();
        comparison.differing
    }
}

/// Waits until the partition halts, and returns the reason.
async fn halts(node: &Node, partition: PartitionId) -> String {
    let halted = async {
        loop {
            if let Some(why) = node.progress.halted(partition) {
                return why;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, halted).await.expect("it halts")
}

/// Kills a shard and waits for its successor.
async fn restart_shard(node: &Node, at: usize) {
    let killed = node.router.handles().swap_remove(at);
    killed.cell().kill();
    wait_for_successor(node, at, &killed).await;
}

async fn wait_for_successor(node: &Node, at: usize, killed: &ShardHandle) {
    let late = Instant::now() + TIMEOUT;
    while node.router.handles()[at].is_same_instance(killed) {
        assert!(Instant::now() < late, "shard {at} is not restarted");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

fn read_u1(v: OffsetVector, deadline: Instant) -> RoutedRead {
    let mut bytes = Vec::new();
    key::encode(["u1"], &mut bytes);
    let as_of = AsOf::At(featuregrid_protocol::time::Timestamp(1_767_225_600_000_000));
    RoutedRead {
        index: ControlIndex(0),
        selections: [ResultSelection { view: 0, results: [0].into() }].into(),
        sent: Arc::default(),
        entities: [EntityLookup { key: bytes.into(), as_of }].into(),
        at_least: v,
        deadline,
        ticket: None,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_shard_comes_back_to_the_same_state() {
    let folder = tempfile::tempdir().unwrap();
    let mut fixture = Fixture::new(&folder);
    fixture.append(12_000);
    let node = fixture.start(DEFINITIONS).await;
    let before = fixture.digest(&node).await;
    for at in [0, 3, 3] {
        let killed = node.router.handles().swap_remove(at);
        killed.cell().kill();
        // Reads during the restart wait; they never see older state than before.
        let answer = node.router.read(read_u1(OffsetVector::default(), Instant::now() + TIMEOUT)).await;
        assert!(answer.unwrap().at(0, 0).token.covers(&before.v));
        fixture.append(3000);
        wait_for_successor(&node, at, &killed).await;
    }
    fixture.append(3000);
    let after = fixture.digest(&node).await;
    assert_eq!(fixture.differing(&node).await, 0);
    node.stop().await;
    let again = fixture.start(DEFINITIONS).await;
    assert_eq!(fixture.digest(&again).await, after);
    again.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn changed_definitions_are_activated_at_the_start() {
    let folder = tempfile::tempdir().unwrap();
    let mut fixture = Fixture::new(&folder);
    fixture.append(5000);
    let node = fixture.start(DEFINITIONS).await;
    assert_eq!(node.plans.latest().index, ControlIndex(0));
    let first = fixture.digest(&node).await;
    node.stop().await;

    let more = format!("{DEFINITIONS}      views: {{ count: true, where: type == \"view\", windows: [1h, 7d] }}\n");
    // A backfill takes two entries.
    for (definitions, changes) in [(more.as_str(), 2), (DEFINITIONS, 3), (more.as_str(), 5)] {
        let node = fixture.start(definitions).await;
        assert_eq!(activated_changes(&node), changes);
        fixture.append(1000);
        let second = fixture.digest(&node).await;
        assert_ne!(first.sha256, second.sha256);
        assert_eq!(fixture.differing(&node).await, 0);
        node.stop().await;
    }
    let node = fixture.start(&more).await;
    assert_eq!(activated_changes(&node), 5, "equal definitions are no change");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn definitions_change_during_ingest() {
    let folder = tempfile::tempdir().unwrap();
    let mut fixture = Fixture::new(&folder);
    fixture.append(3000);
    let node = fixture.start(DEFINITIONS).await;
    let more = format!("{DEFINITIONS}      views: {{ count: true, where: type == \"view\", windows: [1h, 7d] }}\n");
    let mut before = OffsetVector::default();
    let change = |text: &str, after| RequestedChange::Entry {
        upgraded_nodes: [].into(),
        change: ControlChange::Definitions { definitions: text.to_owned(), start_offsets: OffsetVector::default() },
        after,
    };
    let mut indexes = vec![ControlIndex(0)];
    for number in 1..6 {
        let definitions = if number % 2 == 1 { more.as_str() } else { DEFINITIONS };
        let applying =
            node.ownership.apply(change(definitions, indexes[number - 1]), ActivationDeadline::after_stall(TIMEOUT));
        let appending = async {
            for _ in 0..20 {
                fixture.append(50);
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        let (applied, ()) = tokio::join!(applying, appending);
        let applied = applied.unwrap();
        assert!(applied.index > indexes[number - 1]);
        indexes.push(applied.index);
        assert!(applied.at.covers(&before), "{:?} after {before:?}", applied.at);
        before = applied.at;
        assert_eq!(fixture.differing(&node).await, 0);
    }
    assert_eq!(
        node.ownership.apply(change(DEFINITIONS, indexes[4]), ActivationDeadline::after_stall(TIMEOUT)).await,
        Err(ApplyError::Superseded)
    );
    let same = node.ownership.apply(change(&more, indexes[5]), ActivationDeadline::after_stall(TIMEOUT)).await.unwrap();
    assert_eq!(same.index, indexes[5], "equal definitions are no change");
    let digest = fixture.digest(&node).await;
    node.stop().await;
    let again = fixture.start(&more).await;
    assert_eq!((again.plans.latest().index, fixture.digest(&again).await), (indexes[5], digest));
    assert_eq!(activated_changes(&again), 5);
    again.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stop_closes_the_dead_letter_file_that_another_thread_held() {
    let folder = tempfile::tempdir().unwrap();
    let fixture = Fixture::new(&folder);
    for _ in 0..20 {
        let node = fixture.start(DEFINITIONS).await;
        let file = Arc::clone(&node.dead_letter_file);
        let data = Arc::clone(&fixture.data);
        let holders = Arc::strong_count(&data);
        let writer = tokio::spawn(async move {
            // The node releases its data folder in the last step of a stop.
            while Arc::strong_count(&data) == holders {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
            drop(file);
        });
        node.stop().await;
        DeadLetterFile::open(&fixture.data.dead_letters(), || featuregrid_protocol::format_level::FormatLevel::NEWEST)
            .unwrap();
        writer.await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn epochs_increase_with_each_restart() {
    let folder = tempfile::tempdir().unwrap();
    let mut fixture = Fixture::new(&folder);
    fixture.append(10);
    let mut last = 0;
    for _ in 0..2 {
        let node = fixture.start(DEFINITIONS).await;
        node.owns_all().await;
        let epochs: Vec<u64> = node.ownership.owned().all().values().map(|manifest| manifest.epoch.0).collect();
        assert_eq!(epochs.len(), 64);
        assert!(epochs.iter().all(|epoch| *epoch > last), "{epochs:?}");
        last = epochs[0];
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn reading_pauses_at_the_memory_budget() {
    let folder = tempfile::tempdir().unwrap();
    let mut fixture = Fixture::new(&folder);
    fixture.append(30_000);
    let settings = NodeSettings { memory_budget: 100_000, ..fixture.settings(DEFINITIONS) };
    let node = Node::start(settings).await.unwrap();
    let late = Instant::now() + TIMEOUT;
    while !node.progress.is_paused() && Instant::now() < late {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    assert!(node.progress.is_paused());
    // What was polled before the pause may still be applied, and no more.
    assert!(!node.reaches(&fixture.log.ends(), Instant::now() + Duration::from_millis(300)).await);
    assert!(node.router.bytes() >= 100_000);
    let refused = node.router.read(read_u1(OffsetVector::default(), Instant::now() + Duration::from_millis(50))).await;
    assert_eq!(refused.unwrap_err(), ReadError::Rebuilding);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn state_may_be_larger_than_memory() {
    let folder = tempfile::tempdir().unwrap();
    let mut fixture = Fixture::new(&folder);
    fixture.append(30_000);
    let whole = fixture.start(DEFINITIONS).await;
    let digest = fixture.digest(&whole).await;
    let keys = status(&whole).await.keys;
    whole.stop().await;

    let other = tempfile::tempdir().unwrap();
    let data = Arc::new(DataDir::open(other.path()).unwrap());
    let settings =
        NodeSettings { data, memory_budget: 800_000, eviction_disk_bytes: 1 << 30, ..fixture.settings(DEFINITIONS) };
    let node = Node::start(settings).await.unwrap();
    assert_eq!(fixture.digest(&node).await, digest);
    let state = status(&node).await;
    assert!(state.keys == keys && state.evicted > 0 && state.evicted_bytes > 0 && state.bytes < 800_000, "{state:?}");
    assert_eq!(fixture.differing(&node).await, 0);
    assert!(node.metrics.stage(PipelineStage::Activate).count() > 0);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn at_least_gives_read_your_writes() {
    let folder = tempfile::tempdir().unwrap();
    let mut fixture = Fixture::new(&folder);
    fixture.append(100);
    let node = fixture.start(DEFINITIONS).await;
    assert!(node.reaches(&fixture.log.ends(), Instant::now() + TIMEOUT).await);
    let mut ahead = fixture.log.ends();
    *ahead.0.values_mut().next().unwrap() += 1;
    let refused = node.router.read(read_u1(ahead, Instant::now() + Duration::from_millis(50))).await;
    assert_eq!(refused.unwrap_err(), ReadError::Behind);
    for _ in 0..20 {
        fixture.append(1);
        let v = fixture.log.ends();
        let answers = node.router.read(read_u1(v.clone(), Instant::now() + TIMEOUT)).await.unwrap();
        assert!(answers.at(0, 0).token.covers(&v));
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn partitions_halt_when_retention_deleted_their_start() {
    struct ExpiredLog(EmbeddedLog);
    impl EventLog for ExpiredLog {
        fn name(&self, partition: PartitionId) -> String {
            self.0.name(partition)
        }
        fn topic(&self, partition: PartitionId) -> featuregrid_protocol::ids::TopicId {
            self.0.topic(partition)
        }
        fn partitions(&self) -> Result<Vec<PartitionId>, LogError> {
            self.0.partitions()
        }
        fn bounds(&self, partition: PartitionId) -> Result<featuregrid_base::log::PartitionBounds, LogError> {
            self.0.bounds(partition).map(|bounds| featuregrid_base::log::PartitionBounds { earliest: 5, ..bounds })
        }
        fn open(&self, from: &[(PartitionId, u64)]) -> Result<Box<dyn featuregrid_base::log::LogConsumer>, LogError> {
            self.0.open(from)
        }
        fn append(&self, records: &[NewRecord]) -> Result<Vec<featuregrid_protocol::row::Position>, LogError> {
            self.0.append(records)
        }
    }
    let folder = tempfile::tempdir().unwrap();
    let mut fixture = Fixture::new(&folder);
    fixture.append(1000);
    fixture.start(DEFINITIONS).await.stop().await;
    let settings = NodeSettings { log: always(ExpiredLog(fixture.log.clone())), ..fixture.settings(DEFINITIONS) };
    let node = Node::start(settings).await.unwrap();
    for partition in node.partitions() {
        let halted = halts(&node, partition).await;
        assert!(halted.contains("offset 0 is needed, but retention has deleted the records before 5"), "{halted}");
    }
    assert!(!node.reaches(&fixture.log.ends(), Instant::now() + TIMEOUT).await);
    assert_eq!(status(&node).await.totals.records, 0, "nothing resets");
    // Reads do not wait for a halted partition; a read whose `at_least` requires it fails.
    let answers = node.router.read(read_u1(OffsetVector::default(), Instant::now() + TIMEOUT)).await.unwrap();
    assert!(answers.at(0, 0).readings.iter().all(|reading| reading.status == ValueStatus::NotFound));
    let refused = node.router.read(read_u1(fixture.log.ends(), Instant::now() + Duration::from_millis(50))).await;
    assert_eq!(refused.unwrap_err(), ReadError::Behind);
    tokio::time::timeout(TIMEOUT, node.rebuilt()).await.unwrap();
    node.stop().await;
}

/// An embedded log that reveals its partitions gradually, like a topic that gains partitions.
struct GrowingLog {
    log: EmbeddedLog,
    shown: Arc<AtomicUsize>,
}

impl EventLog for GrowingLog {
    fn name(&self, partition: PartitionId) -> String {
        self.log.name(partition)
    }
    fn topic(&self, partition: PartitionId) -> featuregrid_protocol::ids::TopicId {
        self.log.topic(partition)
    }
    fn partitions(&self) -> Result<Vec<PartitionId>, LogError> {
        let mut partitions = self.log.partitions()?;
        partitions.truncate(self.shown.load(Ordering::Relaxed));
        Ok(partitions)
    }
    fn bounds(&self, partition: PartitionId) -> Result<featuregrid_base::log::PartitionBounds, LogError> {
        self.log.bounds(partition)
    }
    fn open(&self, from: &[(PartitionId, u64)]) -> Result<Box<dyn featuregrid_base::log::LogConsumer>, LogError> {
        self.log.open(from)
    }
    fn append(&self, records: &[NewRecord]) -> Result<Vec<featuregrid_protocol::row::Position>, LogError> {
        self.log.append(records)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn discovered_partition_is_read_from_its_beginning() {
    let folder = tempfile::tempdir().unwrap();
    let mut fixture = Fixture::new(&folder);
    fixture.append(10_000);
    let shown = Arc::new(AtomicUsize::new(2));
    let growing = || {
        let growing = GrowingLog { log: fixture.log.clone(), shown: Arc::clone(&shown) };
        NodeSettings { log: always(growing), ..fixture.settings(DEFINITIONS) }
    };
    let records = |status: featuregrid_server::node::status::NodeStatus| {
        let of = |partition: featuregrid_server::node::status::PartitionStatus| partition.position.counters.records;
        status.partitions.into_iter().map(of).collect::<Vec<_>>()
    };
    let ends: Vec<u64> = fixture.log.ends().0.into_values().collect();
    // One is found while the node runs, the other one while it does not.
    let node = Node::start(growing()).await.unwrap();
    shown.store(3, Ordering::Relaxed);
    let late = Instant::now() + TIMEOUT;
    while node.partitions().len() < 3 && Instant::now() < late {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert!(node.reaches(&node.log_ends().unwrap(), Instant::now() + TIMEOUT).await);
    assert_eq!(records(status(&node).await), ends[..3]);
    // A restarted shard uses the same start offset.
    restart_shard(&node, 0).await;
    assert!(node.reaches(&node.log_ends().unwrap(), Instant::now() + TIMEOUT).await);
    assert_eq!(records(status(&node).await), ends[..3]);
    node.stop().await;

    shown.store(4, Ordering::Relaxed);
    let node = Node::start(growing()).await.unwrap();
    assert!(node.reaches(&node.log_ends().unwrap(), Instant::now() + TIMEOUT).await);
    assert_eq!(records(status(&node).await), ends[..4]);
    let first = digest(&node, Instant::now() + TIMEOUT).await.unwrap();
    node.stop().await;

    // A replay finds the recorded start offsets.
    let node = Node::start(growing()).await.unwrap();
    assert!(node.reaches(&node.log_ends().unwrap(), Instant::now() + TIMEOUT).await);
    assert_eq!(digest(&node, Instant::now() + TIMEOUT).await.unwrap(), first);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partition_that_joins_later_is_read_from_its_beginning() {
    let folder = tempfile::tempdir().unwrap();
    let mut fixture = Fixture::new(&folder);
    fixture.append(10_000);
    let shown = Arc::new(AtomicUsize::new(2));
    let growing = GrowingLog { log: fixture.log.clone(), shown: Arc::clone(&shown) };
    let node = Node::start(NodeSettings { log: always(growing), ..fixture.settings(DEFINITIONS) }).await.unwrap();
    assert!(node.reaches(&node.log_ends().unwrap(), Instant::now() + TIMEOUT).await);
    assert_eq!(node.partitions().len(), 2);
    shown.store(3, Ordering::Relaxed);
    let late = Instant::now() + TIMEOUT;
    while node.partitions().len() < 3 && Instant::now() < late {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert!(node.reaches(&node.log_ends().unwrap(), Instant::now() + TIMEOUT).await);
    shown.store(4, Ordering::Relaxed);
    fixture.append(1000);
    while node.partitions().len() < 4 && Instant::now() < late {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let grown = fixture.digest(&node).await;
    // A restarted shard is also fed from the start of the new partitions.
    node.router.handles().swap_remove(1).cell().kill();
    fixture.append(1000);
    assert_ne!(fixture.digest(&node).await, grown);
    assert_eq!(fixture.differing(&node).await, 0);
    let grown = fixture.digest(&node).await;
    node.stop().await;
    let again = fixture.start(DEFINITIONS).await;
    assert_eq!(fixture.digest(&again).await, grown);
    again.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stalled_shard_pauses_consumption_and_loses_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let mut fixture = Fixture::new(&folder);
    fixture.append(2000);
    let node = fixture.start(DEFINITIONS).await;
    let before = fixture.digest(&node).await;
    let permits = node.router.handles()[0].stall().await.unwrap();
    fixture.append(28_000);
    let late = Instant::now() + TIMEOUT;
    while !node.progress.is_paused() && Instant::now() < late {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    assert!(node.progress.is_paused());
    assert!(!node.reaches(&fixture.log.ends(), Instant::now() + Duration::from_millis(300)).await);
    // Reads continue, including those of the stalled shard's keys.
    for user in 0..20 {
        let mut key = Vec::new();
        key::encode([format!("u{user}").as_str()], &mut key);
        let deadline = Instant::now() + TIMEOUT;
        let read = RoutedRead {
            entities: [EntityLookup { key: key.into(), as_of: AsOf::At(Timestamp(1_767_225_600_000_000)) }].into(),
            ..read_u1(before.v.clone(), deadline)
        };
        node.router.read(read).await.unwrap();
    }
    drop(permits);
    fixture.digest(&node).await;
    assert!(!node.progress.is_paused());
    assert!(node.progress.pauses() >= 1);
    assert_eq!(fixture.differing(&node).await, 0);
    node.stop().await;
}

/// A log whose readers panic now and then.
struct PanickingLog {
    log: EmbeddedLog,
    polls: Arc<AtomicU64>,
}

struct PanickingConsumer(Box<dyn featuregrid_base::log::LogConsumer>, Arc<AtomicU64>);

impl EventLog for PanickingLog {
    fn name(&self, partition: PartitionId) -> String {
        self.log.name(partition)
    }
    fn topic(&self, partition: PartitionId) -> featuregrid_protocol::ids::TopicId {
        self.log.topic(partition)
    }
    fn partitions(&self) -> Result<Vec<PartitionId>, LogError> {
        self.log.partitions()
    }
    fn bounds(&self, partition: PartitionId) -> Result<featuregrid_base::log::PartitionBounds, LogError> {
        self.log.bounds(partition)
    }
    fn open(&self, from: &[(PartitionId, u64)]) -> Result<Box<dyn featuregrid_base::log::LogConsumer>, LogError> {
        Ok(Box::new(PanickingConsumer(self.log.open(from)?, Arc::clone(&self.polls))))
    }
    fn append(&self, records: &[NewRecord]) -> Result<Vec<featuregrid_protocol::row::Position>, LogError> {
        self.log.append(records)
    }
}

impl featuregrid_base::log::LogConsumer for PanickingConsumer {
    fn assign(&mut self, from: &[(PartitionId, u64)]) -> Result<(), LogError> {
        self.0.assign(from)
    }
    fn poll(
        &mut self,
        wait: Duration,
        sink: &mut dyn FnMut(featuregrid_base::log::LogEvent<'_>),
    ) -> Result<(), LogError> {
        let poll = self.1.fetch_add(1, Ordering::Relaxed);
        self.0.poll(wait, sink)?;
        assert!(![3, 7, 9].contains(&poll), "planned");
        Ok(())
    }
    fn pause(&mut self, paused: bool) -> Result<(), LogError> {
        self.0.pause(paused)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn reader_resumes_from_shard_positions_after_a_panic() {
    let folder = tempfile::tempdir().unwrap();
    let mut fixture = Fixture::new(&folder);
    fixture.append(20_000);
    let polls = Arc::new(AtomicU64::new(0));
    let fragile = PanickingLog { log: fixture.log.clone(), polls: Arc::clone(&polls) };
    let node = Node::start(NodeSettings { log: always(fragile), ..fixture.settings(DEFINITIONS) }).await.unwrap();
    fixture.digest(&node).await;
    assert!(polls.load(Ordering::Relaxed) > 9);
    assert_eq!(fixture.differing(&node).await, 0);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_log_answers_not_found() {
    let folder = tempfile::tempdir().unwrap();
    let fixture = Fixture::new(&folder);
    let node = fixture.start(DEFINITIONS).await;
    let answers = node.router.read(read_u1(OffsetVector::default(), Instant::now() + TIMEOUT)).await.unwrap();
    let readings = answers.at(0, 0).to_reading().readings;
    assert!(readings.iter().all(|reading| reading.status == ValueStatus::NotFound && reading.value == Value::Null));
    node.stop().await;
}

/// A second source with its own clock, which runs a day behind.
const CLICKS: &str = "
  clicks:
    kafka: { topic: clicks }
    format: json
    fields: { user_id: user }
    event_timestamp: at
feature_views:
  clicking:
    entity: user
    source: clicks
    features:
      clicks: { count: true, windows: [5m, lifetime] }
";

#[tokio::test(flavor = "multi_thread")]
async fn added_source_starts_at_its_earliest_offset() {
    let folder = tempfile::tempdir().unwrap();
    let mut fixture = Fixture::new(&folder);
    fixture.append(5_000);
    fixture.start(DEFINITIONS).await.stop().await;
    // Its name sorts before the first source's, but it gets the higher id.
    let both = DEFINITIONS.replacen("feature_views:", CLICKS.trim_start_matches('\n'), 1);
    let log = fixture.log.with_sources(2).unwrap();
    let clicks = |minute: i64| NewRecord {
        source: SourceId(1),
        key: Some(b"u1".to_vec()),
        timestamp: Timestamp(1_767_268_800_000_000 + minute * 60_000_000),
        payload: Some(format!("{{\"user\":\"u1\",\"at\":{}}}", 1_767_268_800_000 + minute * 60_000).into_bytes()),
        ..NewRecord::default()
    };
    log.append(&(0..10).map(clicks).collect::<Vec<_>>()).unwrap();
    let node = fixture.start(&both).await;
    let first = fixture.digest(&node).await;
    assert_eq!(fixture.differing(&node).await, 0);
    let plan = node.plans.latest();
    let names: Vec<&str> = plan.sources.iter().map(|source| source.name.as_str()).collect();
    assert_eq!(names, ["transactions", "clicks"]);
    // A range that has not switched yet must not pass for one without pages.
    let range = RangeId::split_evenly(node.router.ranges())[0];
    assert!(node.router.pages(ControlIndex(plan.index.0 + 1), plan.views[0].id, range).await.is_none());
    node.stop().await;

    let again = fixture.start(&both).await;
    assert_eq!(fixture.digest(&again).await.sha256, first.sha256);
    again.stop().await;
}
