//! Tests of hedging, of the ordering of slow nodes, and of request batching.

use parking_lot::Mutex;

use super::*;

/// Nodes by number: 0 answers, 1 is gone, 2 never answers, 3 refuses.
#[derive(Default)]
struct FakeNodes {
    asked: Mutex<Vec<u32>>,
    unresponsive: Mutex<UnresponsiveNodes<NodeId>>,
}

impl RemoteReads for FakeNodes {
    fn holders(&self, _: RangeId) -> Vec<NodeId> {
        Vec::new()
    }

    fn unresponsive_nodes(&self) -> &Mutex<UnresponsiveNodes<NodeId>> {
        &self.unresponsive
    }

    fn send_request(&self, node: NodeId, _: Arc<RemoteRequest>, _: Instant) -> RemoteFuture<Option<RemoteReply>> {
        self.asked.lock().push(node.0);
        Box::pin(async move {
            match node.0 {
                0 => Some(RemoteReply::Readings(Vec::new(), Vec::new())),
                1 => None,
                3 => Some(RemoteReply::Refused(ReadError::Behind)),
                _ => std::future::pending().await,
            }
        })
    }
}

async fn asked(holders: &[u32]) -> (bool, Option<ReadError>, Vec<u32>) {
    asked_of(&Arc::default(), holders).await
}

async fn asked_of(fake: &Arc<FakeNodes>, holders: &[u32]) -> (bool, Option<ReadError>, Vec<u32>) {
    let holders = holders.iter().copied().map(NodeId).collect();
    let question = Arc::new(RemoteRequest::Pages { view: ViewId(0), range: RangeId::WHOLE, skip: 0 });
    let deadline = Instant::now() + Duration::from_millis(300);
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
    let asked =
        |sizes| batches(groups(sizes)).into_iter().map(|(holders, rows)| (holders, rows.len())).collect::<Vec<_>>();
    assert_eq!(asked([2, 3, 1]), [(nodes(&[2, 1]), 5), (nodes(&[2]), 1)]);
    let many = ENTITIES_MAX + 1;
    assert_eq!(asked([1, many, 0]), [(nodes(&[2, 1]), ENTITIES_MAX), (nodes(&[2, 1]), 1), (nodes(&[1, 2]), 1)]);
}
