//! Reads that arrive while the test holds the shards.

use std::sync::atomic::Ordering::Relaxed;

use featuregrid_protocol::client::{Client, ClientTimeouts};
use featuregrid_protocol::wire::OVERLOADED_TRAILER;
use futures_util::StreamExt as _;
use futures_util::future::{join_all, try_join_all};
use futures_util::stream::FuturesUnordered;
use tokio::sync::OwnedSemaphorePermit;
use tonic::transport::Channel;

use super::allocations::CountedNode;
use super::*;

const PATIENCE: Duration = Duration::from_secs(600);

async fn read(mut client: FeatureGridClient<Channel>, timeout: Duration) -> Result<Value, tonic::Status> {
    let mut read = tonic::Request::new(request(&["u1"]));
    read.set_timeout(timeout);
    Ok(client.get_features(read).await?.into_inner().features[0].value(0))
}

async fn hold_shards(node: &Node) -> Vec<OwnedSemaphorePermit> {
    try_join_all(node.router.handles().iter().map(|shard| shard.stall_reads())).await.unwrap()
}

async fn reads_of_shards(node: &Node) -> u64 {
    node.router.statuses().await.iter().map(|status| status.reads).sum()
}

#[test]
fn surplus_of_ten_thousand_reads_is_refused_and_no_expired_one_reaches_a_shard() {
    CountedNode::with(&DEFINITIONS, 200, async |CountedNode { node, counts, address, .. }, client| {
        let held = hold_shards(node).await;
        let expired = join_all((0..200).map(|_| read(client.clone(), Duration::from_millis(100)))).await;
        assert!(expired.iter().all(Result::is_err));
        // This call follows them on their connection.
        client.clone().describe(featuregrid_protocol::wire::v1::DescribeRequest {}).await.unwrap();
        while node.router.admission().status().in_flight > 0 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }

        let before = counts.bytes.load(Relaxed);
        let mut reads: FuturesUnordered<_> = (0..10_000).map(|_| read(client.clone(), PATIENCE)).collect();
        while reads.len() > 200 {
            let refused = reads.next().await.unwrap().unwrap_err();
            assert_eq!(refused.code(), Code::Unavailable, "{refused}");
            assert_eq!(refused.metadata().get(OVERLOADED_TRAILER).unwrap(), "full");
        }
        // Each read that waits takes several KiB.
        let grown = counts.bytes.load(Relaxed) - before;
        println!("the node has grown by {grown} bytes");
        assert!(grown < 24 << 20, "{grown}");
        let mut admin = AdminClient::connect(format!("http://{address}")).await.unwrap();
        admin.get_status(GetStatusRequest::default()).await.unwrap();
        assert_eq!(reads_of_shards(node).await, 0);

        drop(held);
        assert!(reads.all(async |value| value.unwrap() == Value::Int(1)).await);
        assert_eq!(read(client, PATIENCE).await.unwrap(), Value::Int(1));
        assert_eq!(reads_of_shards(node).await, 201);
    });
}

#[test]
fn client_repeats_refused_reads_only_within_its_budget() {
    CountedNode::with(&DEFINITIONS, 1, async |CountedNode { node, address, .. }, _| {
        let timeouts = ClientTimeouts { deadline: PATIENCE, hedge_after: PATIENCE };
        let client = Client::connect(&[address.to_string(), format!("http://{address}")], timeouts).unwrap();
        let slot = node.router.admission().ticket(featuregrid_admission::ReadClass::Client, PATIENCE);
        slot.receive(0).unwrap();
        for _ in 0..1000 {
            assert_eq!(client.read(request(&["u1"])).await.unwrap_err().code(), Code::Unavailable);
        }
        assert_eq!(client.stats().failovers, 299);
        drop(slot);
        for _ in 0..2 {
            let matrix = client.read(request(&["u2", "u1"])).await.unwrap();
            assert_eq!(matrix.names().nth(1).unwrap(), "spend:total_1h");
            assert_eq!([0, 1].map(|entity| matrix.value(1, entity).to_string()), ["null", "12.5"]);
        }
    });
}
