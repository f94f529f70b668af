//! Tests of discovery through one seed and of departure detection.
use std::collections::BTreeMap;
use std::time::Instant;

use featuregrid_protocol::ids::{Incarnation, NodeId};

use super::*;

type SeenMembers = Arc<Mutex<BTreeMap<NodeId, MemberLiveness>>>;

fn start_member(node: u32, cluster: u64, seed: &str) -> (GossipService, SeenMembers, SocketAddr) {
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    let address = socket.local_addr().unwrap();
    let seen = SeenMembers::default();
    let listener = Arc::clone(&seen);
    let settings = GossipSettings {
        socket,
        me: MemberId { incarnation: Incarnation { node: NodeId(node), boot: 1 }, address, joined: 0 },
        cluster: Nonce(cluster),
        keyring: Arc::new(ClusterKeyring::load(&format!("{}=", "A".repeat(43))).unwrap()),
        seeds: vec![seed.to_owned()],
        profile: GossipProfile::Fast,
        listener: Box::new(move |all| {
            let all = all.into_iter().map(|(member, liveness)| (member.incarnation.node, liveness));
            *listener.lock() = all.collect();
        }),
    };
    (GossipService::start(settings).unwrap(), seen, address)
}

async fn until(seen: &SeenMembers, wanted: &[(u32, MemberLiveness)]) {
    let wanted: BTreeMap<NodeId, MemberLiveness> =
        wanted.iter().map(|(node, liveness)| (NodeId(*node), *liveness)).collect();
    let late = Instant::now() + Duration::from_secs(120);
    while *seen.lock() != wanted {
        assert!(Instant::now() < late, "{:?} instead of {wanted:?}", seen.lock());
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_discover_each_other_and_detect_departures() {
    use MemberLiveness::{Alive, Down};
    let (first, seen, seed) = start_member(1, 7, "nowhere.invalid:1");
    let seed = seed.to_string();
    let (second, of_second, _) = start_member(2, 7, &seed);
    let (third, of_third, _) = start_member(3, 7, &seed);
    let (_stranger, of_stranger, _) = start_member(4, 8, &seed);
    until(&seen, &[(2, Alive), (3, Alive)]).await;
    until(&of_second, &[(1, Alive), (3, Alive)]).await;
    until(&of_third, &[(1, Alive), (2, Alive)]).await;
    drop(second);
    until(&seen, &[(2, Down), (3, Alive)]).await;
    until(&of_third, &[(1, Alive), (2, Down)]).await;
    assert!(of_stranger.lock().is_empty(), "another grid");
    drop((first, third));
}
