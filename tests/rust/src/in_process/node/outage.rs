//! A node whose log fails now and then.

use std::sync::mpsc::{Receiver, sync_channel};

use featuregrid_base::clock;
use featuregrid_base::log::outage::OutagePolicy;
use featuregrid_base::log::{LogConsumer, PartitionBounds};
use featuregrid_protocol::ids::TopicId;
use featuregrid_protocol::row::Position;
use parking_lot::Mutex;

use super::*;

/// Fails the given numbers of calls.
struct FailingLog {
    log: EmbeddedLog,
    listings: AtomicU64,
    opens: Arc<AtomicU64>,
    /// Of the polls of the log's end.
    polls: AtomicU64,
    /// A request for the uncommitted ends takes the receiver and waits for its sender to be dropped.
    stall: Arc<Mutex<Option<Receiver<()>>>>,
}

impl FailingLog {
    fn of(log: &EmbeddedLog) -> Self {
        let never = || AtomicU64::new(0);
        Self { log: log.clone(), listings: never(), opens: Arc::default(), polls: never(), stall: Arc::default() }
    }
}

fn count_down(failures: &AtomicU64) -> Result<(), LogError> {
    match failures.try_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1)) {
        Ok(_) => Err(LogError::Unavailable { what: "a test".to_owned(), why: "planned".to_owned(), help: "wait" }),
        Err(_) => Ok(()),
    }
}

impl EventLog for FailingLog {
    fn name(&self, partition: PartitionId) -> String {
        self.log.name(partition)
    }
    fn topic(&self, partition: PartitionId) -> TopicId {
        self.log.topic(partition)
    }
    fn partitions(&self) -> Result<Vec<PartitionId>, LogError> {
        count_down(&self.listings)?;
        self.log.partitions()
    }
    fn bounds(&self, partition: PartitionId) -> Result<PartitionBounds, LogError> {
        self.log.bounds(partition)
    }
    fn ends(&self, _: &[PartitionId]) -> Result<OffsetVector, LogError> {
        count_down(&self.polls)?;
        Ok(self.log.ends())
    }
    fn uncommitted_ends(&self, _: &[PartitionId]) -> Result<OffsetVector, LogError> {
        let stall = self.stall.lock().take();
        let _ = stall.map(|stall| stall.recv());
        Ok(OffsetVector::default())
    }
    fn open(&self, from: &[(PartitionId, u64)]) -> Result<Box<dyn LogConsumer>, LogError> {
        count_down(&self.opens)?;
        self.log.open(from)
    }
    fn append(&self, records: &[NewRecord]) -> Result<Vec<Position>, LogError> {
        self.log.append(records)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn start_and_readers_retry_a_failing_log() {
    let folder = tempfile::tempdir().unwrap();
    let mut fixture = Fixture::new(&folder);
    fixture.append(2000);
    let opens = Arc::new(AtomicU64::new(6));
    let log =
        always(FailingLog { listings: AtomicU64::new(2), opens: Arc::clone(&opens), ..FailingLog::of(&fixture.log) });
    let settings = NodeSettings { log, outage_policy: OutagePolicy::Wait, ..fixture.settings(DEFINITIONS) };
    let node = Node::start(settings).await.unwrap();
    fixture.digest(&node).await;
    assert_eq!(opens.load(Ordering::Relaxed), 0);
    assert_eq!(fixture.differing(&node).await, 0);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn first_replies_have_a_staleness_before_any_poll_of_the_log_succeeds() {
    let folder = tempfile::tempdir().unwrap();
    let mut fixture = Fixture::new(&folder);
    fixture.append(2000);
    let log = FailingLog { polls: AtomicU64::new(u64::MAX), ..FailingLog::of(&fixture.log) };
    let began = clock::monotonic();
    let node = Node::start(NodeSettings { log: always(log), ..fixture.settings(DEFINITIONS) }).await.unwrap();
    let staleness = node.progress.staleness(SourceId(0), &fixture.log.ends()).unwrap();
    assert!(staleness <= clock::monotonic() - began);
    assert_eq!(node.progress.staleness(SourceId(0), &OffsetVector::default()), None);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn log_end_is_sampled_while_the_search_for_transactions_hangs() {
    let folder = tempfile::tempdir().unwrap();
    let fixture = Fixture::new(&folder);
    let (_release, stalled) = sync_channel(0);
    let stall = Arc::new(Mutex::new(Some(stalled)));
    let log = FailingLog { stall: Arc::clone(&stall), ..FailingLog::of(&fixture.log) };
    let node = Node::start(NodeSettings { log: always(log), ..fixture.settings(DEFINITIONS) }).await.unwrap();
    let sampled = async {
        while stall.lock().is_some() {
            node.progress.sampled.notified().await;
        }
        node.progress.sampled.notified().await;
    };
    tokio::time::timeout(TIMEOUT, sampled).await.unwrap();
    node.stop().await;
}
