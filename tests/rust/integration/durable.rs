//! Tests of durability: recovery after the loss of a node, its disk or its topic, and the diagnostics for damaged or
//! stale state.

use serde_json::Value;

use crate::harness::{
    BackgroundProcess, FinishedCommand, S3Server, TestFolder, TestTopic, brokers, eventually, free_address,
};

const DEFINITIONS: &str = include_str!("../../../simulations/src/workload/w1.yaml");
const RECORDS: u64 = 20_000;

/// A node with its state in an S3 bucket.
struct DurableNodeFixture {
    s3: S3Server,
    scratch: TestFolder,
    definitions: String,
    topic: &'static str,
    address: String,
    incarnations: u32,
}

impl DurableNodeFixture {
    fn new(topic: &'static str) -> Self {
        let s3 = S3Server::start();
        let scratch = TestFolder::new();
        let definitions = DEFINITIONS.replace("topic: payments", &format!("topic: {topic}"));
        let definitions = scratch.write("definitions.yaml", &definitions);
        Self { s3, scratch, definitions, topic, address: free_address(), incarnations: 0 }
    }

    /// Produces records: dated over the last two days at full speed, or with current timestamps if a rate is given.
    fn fill(&self, records: u64, rate: &[&str]) {
        let records = records.to_string();
        let produce = ["produce", "payments", "--brokers", brokers()];
        let run = FinishedCommand::of(&[&produce[..], &["--topic", self.topic, "--count", &records], rate].concat());
        assert_eq!(run.code, Some(0), "{}", run.stderr);
    }

    fn serve(&mut self) -> Vec<String> {
        self.incarnations += 1; // a new data folder each time: only the bucket persists
        let data = self.scratch.at(&format!("data-{}", self.incarnations));
        let serve = ["serve", "--definitions", &self.definitions, "--brokers", brokers(), "--data", &data];
        let store = ["--store", "s3://grid/kept", "--snapshot-interval", "1s", "--listen", &self.address];
        let quiet = ["--ranges", "16", "--feast", "off", "--metrics", "off"];
        [&serve[..], &store, &quiet].concat().into_iter().map(str::to_owned).collect()
    }

    fn start(&mut self) -> BackgroundProcess {
        let arguments = self.serve();
        BackgroundProcess::with_env(&self.s3.environment(), &arguments.iter().map(String::as_str).collect::<Vec<_>>())
    }

    fn of_node(&self, command: &[&str]) -> FinishedCommand {
        FinishedCommand::of(&[command, &["--address", &self.address]].concat())
    }

    fn of_store(&self, command: &[&str]) -> FinishedCommand {
        FinishedCommand::with_env(&self.s3.environment(), &[command, &["--store", "s3://grid/kept"]].concat())
    }

    /// The state digest, once the whole log is applied.
    fn digest(&self) -> Value {
        self.of_node(&["state", "digest", "--wait", "60s", "-o", "json"]).report()
    }

    fn status(&self) -> Value {
        self.of_node(&["status", "-o", "json"]).last_line()
    }

    fn get(&self, more: &[&str]) -> FinishedCommand {
        self.of_node(&[&["get", "user_spend", "user_id=u1", "-o", "json"][..], more].concat())
    }

    fn make_durable(&self) {
        let run = self.of_node(&["snapshot", "wait", "--wait", "60s"]);
        assert_eq!(run.code, Some(0), "{}", run.stderr);
    }

    /// The output of `snapshot ls`, one object per range.
    fn ranges(&self) -> Vec<Value> {
        let run = self.of_store(&["snapshot", "ls", "-o", "json"]);
        assert_eq!(run.code, Some(0), "{}", run.stderr);
        run.stdout.lines().map(|line| serde_json::from_str(line).expect("an object a line")).collect()
    }
}

/// Up to where every range is durable, by partition.
fn least(ranges: &[Value], partitions: u64) -> Vec<i64> {
    let of = |partition: u64| ranges.iter().map(move |range| range["v"][partition.to_string()].as_i64().unwrap_or(0));
    (0..partitions).map(|partition| of(partition).min().unwrap_or(0)).collect()
}

#[test]
fn node_recovers_from_the_bucket_and_reports_damaged_parts() {
    let topic = TestTopic::create("kept", 2, &[]);
    let mut fixture = DurableNodeFixture::new("kept");
    fixture.fill(RECORDS, &[]);
    let node = fixture.start();
    let before = fixture.digest();
    let recovery = fixture.status()["recovery"].clone();
    assert_eq!(
        (&recovery["from"], recovery["replayed_records"].as_u64()),
        (&"log".into(), Some(RECORDS)),
        "{recovery}"
    );
    fixture.make_durable();
    let ranges = fixture.ranges();
    let durable = least(&ranges, 2);
    assert_eq!((ranges.len(), durable.iter().sum::<i64>()), (16, RECORDS as i64), "{ranges:?}");
    eventually("tools see what is durable", || topic.committed("featuregrid-payments") == durable);
    node.kill_9();

    (0..2).for_each(|partition| topic.delete_before(partition, durable[partition as usize]));
    fixture.fill(100, &["--rate", "200/s"]);
    let node = fixture.start();
    assert_ne!(fixture.digest()["sha256"], before["sha256"], "there is something new");
    let status = fixture.status();
    let recovery = &status["recovery"];
    assert_eq!(
        (&recovery["from"], recovery["replayed_records"].as_u64()),
        (&"manifest".into(), Some(100)),
        "{recovery}"
    );
    assert!(status["durability"]["debt_bytes"].as_u64() <= status["durability"]["debt_bytes_max"].as_u64());
    // One record changes one range; the idle ranges advance through the node record.
    fixture.make_durable();
    fixture.fill(1, &[]);
    fixture.make_durable();
    assert_eq!(least(&fixture.ranges(), 2).iter().sum::<i64>(), RECORDS as i64 + 101);
    node.kill_9();

    let whole = fixture.of_store(&["snapshot", "verify"]);
    assert_eq!(whole.code, Some(0), "{}{}", whole.stdout, whole.stderr);
    assert!(whole.stdout.starts_with("ranges=16 parts=") && whole.stdout.ends_with(" damaged=0\n"), "{}", whole.stdout);
    let ranges = fixture.ranges();
    let range = ranges[3]["range"].as_str();
    let name = ranges[3]["parts"][0]["name"].as_str();
    let range = range.unwrap_or_default();
    let name = name.unwrap_or_default();
    fixture.s3.flip(&format!("kept/part/{range}/{name}"), 300);
    let damaged = fixture.of_store(&["snapshot", "verify"]);
    let expected = format!("damaged: part {name} of range {range}, bytes 4..");
    assert_eq!(damaged.code, Some(1), "{}", damaged.stderr);
    assert!(damaged.stdout.contains(&expected) && damaged.stdout.contains("the checksum of block 0 does not match"));
    assert!(damaged.stdout.ends_with(" damaged=1\n"), "{}", damaged.stdout);
    let arguments = fixture.serve();
    let refused =
        FinishedCommand::with_env(&fixture.s3.environment(), &arguments.iter().map(String::as_str).collect::<Vec<_>>());
    assert_eq!(refused.code, Some(1), "{}", refused.stderr);
    assert!(refused.stderr.contains(name) && refused.stderr.contains("checksum"), "{}", refused.stderr);
}

#[test]
fn reply_reports_staleness() {
    let topic = TestTopic::create("ages", 2, &[]);
    let mut fixture = DurableNodeFixture::new("ages");
    fixture.fill(1000, &[]);
    let node = fixture.start();
    fixture.make_durable();
    let age = |run: &FinishedCommand| {
        run.report()["staleness_ms"].as_u64().unwrap_or_else(|| panic!("no staleness: {}", run.stdout))
    };
    assert!(fixture.get(&["--max-staleness", "1h"]).report()["staleness_ms"].is_u64());

    topic.delete();
    TestTopic::create("ages", 2, &[]);
    eventually("every partition halts", || {
        let status = fixture.status();
        let is_halted =
            |partition: &Value| partition["halted"].as_str().is_some_and(|why| why.contains("created again"));
        status["partitions"].as_array().is_some_and(|partitions| partitions.iter().all(is_halted))
    });
    let first = age(&fixture.get(&[]));
    eventually("the state ages", || age(&fixture.get(&[])) >= first + 1000);
    let second = age(&fixture.get(&[]));
    let refused = fixture.get(&["--max-staleness", "500ms"]);
    assert_eq!(refused.code, Some(1), "{}", refused.stdout);
    assert!(refused.stderr.contains("older than `max_staleness`") && refused.stderr.contains("created again"));
    assert_eq!(fixture.of_node(&["snapshot", "wait"]).code, Some(1), "a halted partition is never snapshotted");

    // After a restart, staleness continues from the data in the bucket.
    node.kill_9();
    let node = fixture.start();
    eventually("it answers", || fixture.get(&[]).code == Some(0));
    assert!(age(&fixture.get(&[])) > second);
    assert_eq!(fixture.get(&["--max-staleness", "1h"]).code, Some(0));
    assert_eq!(node.terminate(), Some(0));
}
