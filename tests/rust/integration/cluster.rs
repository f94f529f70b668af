//! Tests of real clusters over one topic and one store. Any node serves all keys, no read fails while nodes are killed,
//! restarted or stopped, and the final state equals that of a single node.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::harness::{BackgroundProcess, FinishedCommand, TestFolder, brokers, eventually, free_address};

const DEFINITIONS: &str = include_str!("../../../simulations/src/workload/w1.yaml");
const KEY: (&str, &str) = ("FEATUREGRID_GOSSIP__KEYS", "MDEyMzQ1Njc4OTAxMjM0NTY3ODkwMTIzNDU2Nzg5MDE=");

struct ClusterFixture {
    scratch: TestFolder,
    definitions: String,
    /// The client and gossip addresses of each node.
    addresses: Vec<(String, String)>,
}

impl ClusterFixture {
    fn of(topic: &str, nodes: usize) -> Self {
        let scratch = TestFolder::new();
        let definitions = DEFINITIONS.replace("topic: payments", &format!("topic: {topic}"));
        let definitions = scratch.write("definitions.yaml", &definitions);
        let produce = ["produce", "payments", "--topic", topic, "--create", "4", "--count", "30000", "--seed", "9"];
        assert_eq!(FinishedCommand::of(&[&produce[..], &["--brokers", brokers()]].concat()).code, Some(0));
        Self { scratch, definitions, addresses: (0..nodes).map(|_| (free_address(), free_address())).collect() }
    }

    fn start(&self, node: usize, key: (&str, &str)) -> BackgroundProcess {
        let (listen, gossip) = &self.addresses[node];
        let seeds = self.addresses.iter().map(|(_, gossip)| gossip.as_str()).collect::<Vec<_>>().join(",");
        let store = format!("file://{}", self.scratch.at("store"));
        let name = format!("n{node}");
        let data = self.scratch.at(&format!("n{node}"));
        let serve = ["serve", "--definitions", &self.definitions, "--brokers", brokers(), "--store", &store];
        let own = ["--data", &data, "--name", &name, "--listen", listen, "--gossip", gossip, "--seeds", &seeds];
        let quiet = ["--feast", "off", "--metrics", "off", "--snapshot-interval", "3s", "--history-every", "off"];
        BackgroundProcess::logged(&[key], &[&serve[..], &own, &quiet].concat(), &self.log(node))
    }

    /// The path of a node's log file.
    fn log(&self, node: usize) -> String {
        self.scratch.at(&format!("n{node}.log"))
    }

    /// Waits until `node` reports `nodes` live members that together own all ranges.
    fn wait_for_members(&self, node: usize, nodes: usize) {
        let address = &self.addresses[node].0;
        let nodes = nodes.to_string();
        let run = FinishedCommand::of(&["members", "--address", address, "--wait-for", &nodes, "--wait", "60s"]);
        assert_eq!(run.code, Some(0), "{}", run.stderr);
    }

    /// The number of ranges that each node owns, according to `node`.
    fn owned(&self, node: usize) -> Vec<u64> {
        let run = FinishedCommand::of(&["ranges", "--address", &self.addresses[node].0, "-o", "json"]);
        let owners: Vec<Value> = run.stdout.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
        let count = |node: usize| owners.iter().filter(|range| range["owner"] == format!("n{node}")).count() as u64;
        (0..self.addresses.len()).map(count).collect()
    }

    /// The number of replicas that each live node serves, according to `node`.
    fn held(&self, node: usize) -> Vec<u64> {
        let run = FinishedCommand::of(&["members", "--address", &self.addresses[node].0, "-o", "json"]);
        let members = run.stdout.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        members.filter(|member| member["state"] == "alive").filter_map(|member| member["held"].as_u64()).collect()
    }

    fn until_owned(&self, node: usize, holds: impl Fn(&[u64]) -> bool) {
        until(|| self.owned(node), holds);
    }

    fn digest(&self, node: usize) -> Value {
        digest(&self.addresses[node].0)
    }
}

impl Drop for ClusterFixture {
    /// Prints the logs of the nodes if the test failed.
    fn drop(&mut self) {
        for node in (0..self.addresses.len()).filter(|_| std::thread::panicking()) {
            eprintln!("== n{node}\n{}", std::fs::read_to_string(self.log(node)).unwrap_or_default());
        }
    }
}

fn digest(address: &str) -> Value {
    let digest = ["state", "digest", "--address", address, "--wait", "60s", "--report", "json"];
    FinishedCommand::of(&digest).report()["sha256"].clone()
}

#[expect(clippy::disallowed_methods, reason = "real processes run in real time")]
fn until(poll: impl Fn() -> Vec<u64>, holds: impl Fn(&[u64]) -> bool) {
    let deadline = Instant::now() + Duration::from_secs(120);
    while !holds(&poll()) {
        assert!(Instant::now() < deadline, "{:?}", poll());
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// Stops background threads, even if the test fails.
struct StopOnDrop<'s>(&'s AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[test]
fn no_read_fails_while_nodes_come_and_go() {
    let cluster = ClusterFixture::of("grid", 3);
    let mut nodes: Vec<Option<BackgroundProcess>> = (0..3).map(|node| Some(cluster.start(node, KEY))).collect();
    (0..3).for_each(|node| cluster.wait_for_members(node, 3));
    let before = cluster.digest(0);
    assert!((1..3).all(|node| cluster.digest(node) == before));
    cluster.until_owned(0, |owned| owned.iter().all(|count| *count >= 76) && owned.iter().sum::<u64>() == 256);
    // Two replicas of each range, spread over three nodes.
    until(|| cluster.held(1), |held| held.iter().sum::<u64>() == 512 && held.iter().all(|count| *count < 256));
    assert!((0..3).all(|node| cluster.digest(node) == before));
    for (address, _) in &cluster.addresses {
        let run = FinishedCommand::of(&["status", "--address", address]);
        assert_eq!(run.code, Some(0), "a part of the keys is no broken accounting: {}", run.stdout);
    }

    let stop = AtomicBool::new(false);
    let reads = AtomicU32::new(0);
    std::thread::scope(|scope| {
        let _stop_guard = StopOnDrop(&stop);
        scope.spawn(|| {
            while !stop.load(Ordering::Relaxed) {
                let key = format!("user_id=u{}", reads.fetch_add(1, Ordering::Relaxed) % 100);
                let address = &cluster.addresses[1].0;
                let run = FinishedCommand::of(&["get", "user_spend", &key, "--address", address, "--deadline", "30s"]);
                assert_eq!(run.code, Some(0), "{}", run.stderr);
            }
        });
        scope.spawn(|| {
            let events =
                ["produce", "payments", "--topic", "grid", "--count", "30000", "--rate", "3000/s", "--seed", "10"];
            assert_eq!(FinishedCommand::of(&[&events[..], &["--brokers", brokers()]].concat()).code, Some(0));
        });
        nodes[2].take().into_iter().for_each(BackgroundProcess::kill_9);
        cluster.until_owned(1, |owned| owned[2] == 0 && owned[0] + owned[1] == 256);
        nodes[2] = Some(cluster.start(2, KEY));
        cluster.wait_for_members(2, 3);
        cluster.until_owned(1, |owned| owned[2] >= 76);
        let stopped = nodes[0].take().map(BackgroundProcess::terminate);
        let log = std::fs::read_to_string(cluster.log(0)).expect("it wrote lines");
        assert_eq!(stopped, Some(Some(0)), "{log}");
        assert!(log.contains("all ranges were handed over"), "{log}");
        cluster.until_owned(1, |owned| owned[0] == 0);
        eventually("more than ten reads", || reads.load(Ordering::Relaxed) > 10);
    });
    let address = free_address();
    let data = cluster.scratch.at("alone");
    let read = ["serve", "--definitions", &cluster.definitions, "--brokers", brokers(), "--data", &data];
    let listen = ["--listen", &address, "--feast", "off", "--metrics", "off"];
    let _one = BackgroundProcess::with_env(&[], &[&read[..], &listen].concat());
    let whole = digest(&address);
    assert!((1..3).all(|node| cluster.digest(node) == whole));
    assert!(FinishedCommand::of(&["members", "--address", &address]).stdout.contains("this is a single node"));
}

#[test]
fn all_nodes_change_their_definitions_at_one_offset() {
    let cluster = ClusterFixture::of("applied", 3);
    let _nodes: Vec<BackgroundProcess> = (0..3).map(|node| cluster.start(node, KEY)).collect();
    (0..3).for_each(|node| cluster.wait_for_members(node, 3));
    let address = |node: usize| cluster.addresses[node].0.as_str();
    let spend = "      spend:";
    let tries = format!("      tries: {{ count: true, windows: [24h] }}\n{spend}");
    let before = FinishedCommand::of(&["definitions", "--address", address(0)]).stdout;
    let more = cluster.scratch.write("more.yaml", &before.replace(spend, &tries));

    let applied = std::thread::scope(|scope| {
        scope.spawn(|| {
            let events =
                ["produce", "payments", "--topic", "applied", "--count", "10000", "--rate", "5000/s", "--seed", "10"];
            assert_eq!(FinishedCommand::of(&[&events[..], &["--brokers", brokers()]].concat()).code, Some(0));
        });
        FinishedCommand::of(&["apply", &more, "--address", address(1), "--wait", "120s", "-o", "json"])
    });
    assert_eq!(applied.code, Some(0), "{}", applied.stderr);
    let at = &applied.report()["at"];
    assert!(
        at.as_array().is_some_and(|at| at.len() == 4 && at.iter().all(|at| at["offset"].as_u64() > Some(0))),
        "{at}"
    );
    for node in 0..3 {
        let known = FinishedCommand::of(&["definitions", "--address", address(node), "-o", "json"]);
        assert_eq!((known.report()["control_index"].as_u64(), &known.report()["at"]), (Some(1), at));
    }
    let whole = cluster.digest(0);
    assert!((1..3).all(|node| cluster.digest(node) == whole));
    // `snapshot wait` on any node covers the ranges of all owners.
    let wait = FinishedCommand::of(&["snapshot", "wait", "--address", address(2)]);
    assert_eq!(wait.code, Some(0), "{}", wait.stderr);

    // Compare all values, including the new count, with the reference implementation.
    let nodes = (0..3).map(address).collect::<Vec<_>>().join(",");
    let load = ["load", "payments", "--addresses", &nodes, "--brokers", brokers(), "--for", "2s", "--deadline", "30s"];
    let load = FinishedCommand::of(
        &[&load[..], &["--events", "500/s", "--reads", "50/s", "--verify", "--report", "json"]].concat(),
    );
    assert_eq!(load.code, Some(0), "{}\n{}", load.stdout, load.stderr);
    assert!(load.report()["compared"].as_u64() > Some(1000), "{}", load.stdout);
}

/// Covers common drain bugs: a drain counts as done before it starts, two drains wait for each other, a restarted node
/// is still considered draining, and the last node waits for a successor.
#[test]
fn drains_complete_and_do_not_survive_a_restart() {
    let cluster = ClusterFixture::of("drained", 3);
    let mut nodes: Vec<BackgroundProcess> = (0..3).map(|node| cluster.start(node, KEY)).collect();
    (0..3).for_each(|node| cluster.wait_for_members(node, 3));
    cluster.until_owned(0, |owned| owned.iter().all(|count| *count >= 76));
    let drain = |node: &str, how: &[&str]| {
        FinishedCommand::of(&[&["drain", node, "--address", &cluster.addresses[0].0], how].concat())
    };

    std::thread::scope(|scope| {
        let both = ["n1", "n2"].map(|node| scope.spawn(move || drain(node, &["--wait", "60s"])));
        for run in both.map(|drain| drain.join().expect("it ends")) {
            assert_eq!((run.code, run.stdout.contains("owns no ranges")), (Some(0), true), "{}", run.stderr);
        }
    });
    cluster.until_owned(0, |owned| owned == [256, 0, 0]);
    assert_eq!(drain("n1", &["--wait", "60s"]).code, Some(0), "a second time changes nothing");
    let refused = drain("n0", &[]);
    assert!(refused.code == Some(1) && refused.stderr.contains("there is no other node"), "{}", refused.stderr);

    assert_eq!(nodes.remove(1).terminate(), Some(0));
    nodes.insert(1, cluster.start(1, KEY));
    assert_eq!(drain("n2", &["--undo"]).code, Some(0));
    cluster.until_owned(0, |owned| owned.iter().all(|count| *count >= 76));

    std::thread::scope(|scope| {
        let all: Vec<_> = nodes.into_iter().map(|node| scope.spawn(|| node.terminate())).collect();
        assert!(all.into_iter().all(|ended| ended.join().expect("it ends") == Some(0)));
    });
}

#[test]
fn command_aimed_at_the_peer_port_is_explained() {
    let cluster = ClusterFixture::of("peer-port", 1);
    let _node = cluster.start(0, KEY);
    cluster.wait_for_members(0, 1);
    let run = FinishedCommand::of(&["status", "--address", &cluster.addresses[0].1]);
    assert!(run.code == Some(1) && run.stderr.contains("not the gRPC port for clients"), "{}", run.stderr);
}

#[test]
fn node_with_another_gossip_key_cannot_join() {
    let cluster = ClusterFixture::of("keys", 2);
    let first = cluster.start(0, KEY);
    cluster.wait_for_members(0, 1);
    let other = (KEY.0, "MTIzNDU2Nzg5MDEyMzQ1Njc4OTAxMjM0NTY3ODkwMTI=");
    let second = cluster.start(1, other);
    let members =
        FinishedCommand::of(&["members", "--address", &cluster.addresses[1].0, "--wait-for", "2", "--wait", "3s"]);
    assert_ne!(members.code, Some(0), "{}", members.stdout);
    let members = FinishedCommand::of(&["members", "--address", &cluster.addresses[0].0, "-o", "json"]);
    assert_eq!(members.stdout.lines().count(), 1, "{}", members.stdout);
    drop((first, second));

    let refused = ["serve", "--definitions", &cluster.definitions, "--brokers", brokers(), "--store", "file:///tmp/x"];
    let run = FinishedCommand::of(&[&refused[..], &["--data", "/tmp/x", "--gossip", "127.0.0.1:0"]].concat());
    assert!(run.code == Some(1) && run.stderr.contains("set gossip.keys (FEATUREGRID_GOSSIP__KEYS)"), "{}", run.stderr);
}

/// The self-test creates certificates and a cluster, then connects with foreign, old or no certificates.
#[test]
fn tls_rejects_untrusted_clients_and_rotates_without_failed_reads() {
    let selftest = ["selftest", "tls", "--brokers", brokers(), "--seconds", "1", "--deadline", "30s", "-o", "json"];
    let run = FinishedCommand::of(&selftest);
    let found: Value = serde_json::from_str(run.stdout.lines().last().unwrap_or_default()).unwrap_or_default();
    assert_eq!(run.code, Some(0), "{}{}", run.stdout, run.stderr);
    assert_eq!(
        (&found["refused"], &found["unnamed"], &found["failed_reads"]),
        (&5.into(), &0.into(), &0.into()),
        "{found}"
    );
}
