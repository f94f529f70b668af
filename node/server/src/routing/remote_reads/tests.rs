//! Tests of hedging, of the ordering of slow nodes, of request batching, and of reads that find no replica.

use featuregrid_actors::replicas::ReplicaTable;
use featuregrid_actors::shard::{ResultSelection, ShardAssignment, ViewReading};
use featuregrid_actors::window::AsOf;
use featuregrid_admission::{AdmissionLimits, ReadAdmission};
use featuregrid_base::clock;
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::range::RangeSet;
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::value::EdgePrecision;
use tokio::sync::Notify;

use super::*;
use crate::routing::RouterDependencies;
use crate::state::plans::PlanRegistry;

/// Nodes by number: 0 answers, 1 is gone, 2 never answers, 3 refuses.
#[derive(Default)]
struct FakeNodes {
    holders: Mutex<Vec<NodeId>>,
    heard: Notify,
    asked: Mutex<Vec<u32>>,
    unresponsive: Mutex<UnresponsiveNodes<NodeId>>,
}

impl RemoteReads for FakeNodes {
    fn holders(&self, _: RangeId) -> Vec<NodeId> {
        self.holders.lock().clone()
    }

    fn next_heartbeat(&self) -> Notified<'_> {
        self.heard.notified()
    }

    fn unresponsive_nodes(&self) -> &Mutex<UnresponsiveNodes<NodeId>> {
        &self.unresponsive
    }

    fn send_request(&self, node: NodeId, _: Arc<RemoteRequest>, _: Instant) -> RemoteFuture<Option<RemoteReply>> {
        self.asked.lock().push(node.0);
        Box::pin(async move {
            match node.0 {
                0 => {
                    let mut table = featuregrid_actors::shard::AnswerTable::default();
                    table.push(reading(), &Arc::new(OffsetVector::default()));
                    Some(RemoteReply::Readings(table))
                }
                1 => None,
                3 => Some(RemoteReply::Refused(ReadError::Behind)),
                _ => std::future::pending().await,
            }
        })
    }
}

fn reading() -> ViewReading {
    ViewReading {
        evaluation_time: Timestamp(7),
        edge: EdgePrecision::Exact,
        readings: Vec::new(),
        index: ControlIndex(0),
        newest_event: None,
        range: RangeId::WHOLE,
    }
}

/// A router without replicas, and a read of one entity.
fn router(fake: &Arc<FakeNodes>, timeout: Duration) -> (ReadRouter, RoutedRead) {
    let plan = Arc::new(featuregrid_fixtures::plan());
    let read = RoutedRead {
        index: plan.index,
        selections: [ResultSelection::whole(&plan, 0)].into(),
        sent: Arc::default(),
        entities: [EntityLookup { key: Arc::from(&b"u1"[..]), as_of: AsOf::At(Timestamp(7)) }].into(),
        at_least: OffsetVector::default(),
        deadline: Instant::now() + timeout,
        ticket: None,
    };
    let dependencies = RouterDependencies {
        plans: Arc::new(PlanRegistry::new(plan, featuregrid_fixtures::DEFINITIONS)),
        replicas: Default::default(),
        remote_reads: Some(Arc::clone(fake) as Arc<dyn RemoteReads>),
        progress: Arc::default(),
        recovery: Arc::default(),
        assignment: ShardAssignment::new(1, 1),
        visible: Arc::default(),
        admission: ReadAdmission::new(AdmissionLimits::new(1, 1, 1 << 20)),
    };
    (ReadRouter::new(dependencies, Vec::new()), read)
}

#[tokio::test]
async fn read_without_a_replica_is_not_repeated_while_nothing_changes() {
    let fake = Arc::new(FakeNodes { holders: Mutex::new(vec![NodeId(1)]), ..FakeNodes::default() });
    let (router, read) = router(&fake, Duration::from_millis(200));
    assert_eq!(router.read(read).await, Err(ReadError::NoReplica));
    assert_eq!(*fake.asked.lock(), [1]);
}

#[tokio::test]
async fn read_without_a_replica_is_repeated_at_a_new_view_and_at_a_heartbeat() {
    let fake = Arc::new(FakeNodes { holders: Mutex::new(vec![NodeId(1)]), ..FakeNodes::default() });
    let (router, read) = router(&fake, Duration::from_secs(60));
    let mut reading_entity = Box::pin(router.read(read));
    assert!((&mut reading_entity).now_or_never().is_none());

    let view = ReplicaTable::new(&[], &RangeSet::default()).view(clock::monotonic());
    router.replicas().publish(Arc::new(view));
    assert!((&mut reading_entity).now_or_never().is_none());
    assert_eq!(*fake.asked.lock(), [1, 1]);

    *fake.holders.lock() = vec![NodeId(0)];
    fake.heard.notify_waiters();
    assert_eq!(reading_entity.await.unwrap().at(0, 0).to_reading(), reading());
    assert_eq!(*fake.asked.lock(), [1, 1, 0]);
}

async fn asked(holders: &[u32]) -> (bool, Option<ReadError>, Vec<u32>) {
    asked_of(&Arc::default(), holders).await
}

async fn asked_of(fake: &Arc<FakeNodes>, holders: &[u32]) -> (bool, Option<ReadError>, Vec<u32>) {
    // Only a request to the silent node alone has to reach its deadline.
    let timeout = Duration::from_millis(if holders == [2] { 300 } else { 30_000 });
    let holders = holders.iter().copied().map(NodeId).collect();
    let question = Arc::new(RemoteRequest::Pages { view: ViewId(0), range: RangeId::WHOLE, skip: 0 });
    let deadline = Instant::now() + timeout;
    let answered = send_request(Arc::clone(fake) as Arc<dyn RemoteReads>, holders, question, deadline).await;
    let asked = fake.asked.lock().clone();
    (answered.is_ok(), answered.err(), asked)
}

#[tokio::test]
async fn next_node_is_queried_when_one_does_not_reply() {
    assert_eq!(asked(&[0, 2]).await, (true, None, vec![0]));
    assert_eq!(asked(&[1, 0]).await, (true, None, vec![1, 0]));
    assert_eq!(asked(&[2, 0]).await, (true, None, vec![2, 0]));
    assert_eq!(asked(&[3, 1]).await, (false, Some(ReadError::Behind), vec![3, 1]));
    assert_eq!(asked(&[2]).await, (false, Some(ReadError::NoReplica), vec![2]));
    assert_eq!(asked(&[]).await, (false, Some(ReadError::NoReplica), vec![]));
}

#[tokio::test]
async fn slow_node_is_queried_last() {
    let fake = Arc::default();
    let order = |fake: &Arc<FakeNodes>| {
        let mut nodes = [0, 1, 2, 3].map(NodeId);
        fake.unresponsive.lock().order(&mut nodes);
        nodes.map(|node| node.0)
    };
    assert!(asked_of(&fake, &[1, 3, 0]).await.0);
    assert_eq!(order(&fake), [0, 1, 2, 3], "a node that fails immediately is not slow");
    assert!(asked_of(&fake, &[2, 0]).await.0);
    assert_eq!(order(&fake), [0, 1, 3, 2]);
}

#[test]
fn rows_with_the_same_replicas_share_a_request() {
    let nodes = |nodes: &[u32]| nodes.iter().copied().map(NodeId).collect::<Vec<_>>();
    let groups = |sizes: [usize; 3]| {
        let holders = [nodes(&[1, 2]), nodes(&[2, 1]), nodes(&[2])];
        let mut next = 0..;
        holders.into_iter().zip(sizes).map(|(it, size)| (it, next.by_ref().take(size).collect())).collect()
    };
    let asked = |sizes| {
        batches(groups(sizes), ENTITIES_MAX)
            .into_iter()
            .map(|(holders, rows)| (holders, rows.len()))
            .collect::<Vec<_>>()
    };
    assert_eq!(asked([2, 3, 1]), [(nodes(&[2, 1]), 5), (nodes(&[2]), 1)]);
    let many = ENTITIES_MAX + 1;
    assert_eq!(asked([1, many, 0]), [(nodes(&[2, 1]), ENTITIES_MAX), (nodes(&[2, 1]), 1), (nodes(&[1, 2]), 1)]);
}

#[tokio::test]
async fn loss_of_the_last_holder_is_noticed_at_a_heartbeat() {
    let fake = Arc::new(FakeNodes { holders: Mutex::new(vec![NodeId(0)]), ..FakeNodes::default() });
    let (router, _) = router(&fake, Duration::ZERO);
    let ranges = RangeSet::from_iter([RangeId::WHOLE]);
    let mut unserved = std::pin::pin!(router.unserved_elsewhere(&ranges));
    fake.heard.notify_waiters();
    assert!((&mut unserved).now_or_never().is_none());
    fake.holders.lock().clear();
    fake.heard.notify_waiters();
    assert!(unserved.now_or_never().is_some());
}
