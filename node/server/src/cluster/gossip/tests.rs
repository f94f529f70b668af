//! Tests of discovery through one seed and of departure detection.
use std::collections::BTreeMap;
use std::time::Instant;

use featuregrid_protocol::ids::{Incarnation, NodeId};

use super::*;

type Heard = Arc<Mutex<BTreeMap<NodeId, MemberLiveness>>>;

fn talk(node: u32, grid: u64, seed: &str) -> (Gossip, Heard, SocketAddr) {
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    let address = socket.local_addr().unwrap();
    let heard = Heard::default();
    let listener = Arc::clone(&heard);
    let beginning = Beginning {
        socket,
        me: Seat { life: Incarnation { node: NodeId(node), boot: 1 }, address, denials: 0 },
        grid: Nonce(grid),
        keyring: Arc::new(Keyring::parse(&format!("{}=", "A".repeat(43))).unwrap()),
        seeds: vec![seed.to_owned()],
        profile: Profile::Fast,
        listener: Box::new(move |all| {
            let all = all.into_iter().map(|(seat, liveness)| (seat.life.node, liveness));
            *listener.lock() = all.collect();
        }),
    };
    (Gossip::start(beginning).unwrap(), heard, address)
}

async fn until(heard: &Heard, wanted: &[(u32, MemberLiveness)]) {
    let wanted: BTreeMap<NodeId, MemberLiveness> =
        wanted.iter().map(|(node, liveness)| (NodeId(*node), *liveness)).collect();
    let late = Instant::now() + Duration::from_secs(20);
    while *heard.lock() != wanted {
        assert!(Instant::now() < late, "{:?} instead of {wanted:?}", heard.lock());
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_discover_each_other_and_detect_departures() {
    use MemberLiveness::{Alive, Down};
    let (first, heard, seed) = talk(1, 7, "nowhere.invalid:1");
    let seed = seed.to_string();
    let (second, of_second, _) = talk(2, 7, &seed);
    let (third, of_third, _) = talk(3, 7, &seed);
    let (_stranger, of_stranger, _) = talk(4, 8, &seed);
    until(&heard, &[(2, Alive), (3, Alive)]).await;
    until(&of_second, &[(1, Alive), (3, Alive)]).await;
    until(&of_third, &[(1, Alive), (2, Alive)]).await;
    drop(second);
    until(&heard, &[(2, Down), (3, Alive)]).await;
    until(&of_third, &[(1, Alive), (2, Down)]).await;
    assert!(of_stranger.lock().is_empty(), "another grid");
    drop((first, third));
}
