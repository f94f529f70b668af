//! Tests against real Kafka: settings, new partitions, re-created topics, retention, backpressure, codecs, transactions
//! and large records. Each test has its own topics on the shared broker.

#![expect(clippy::disallowed_methods, reason = "real processes run in real time")]

mod faults;
mod waking;

use std::time::{Duration, Instant};

use serde_json::Value;

use crate::harness::{
    BackgroundProcess, FinishedCommand, TestFolder, TestTopic, TestTopicRecord, brokers, eventually, free_address,
};
use crate::telemetry;

const BASE_MS: i64 = 1_767_225_600_000; // 2026-01-01T00:00:00Z
const TIMEOUT: Duration = Duration::from_secs(120);

fn definitions(topic: &str) -> String {
    format!(
        "project: real
entities:
  user: {{ join_keys: [user_id] }}
sources:
  payments:
    kafka: {{ topic: {topic} }}
    format: json
    fields: {{ user_id: user_id, amount: {{ path: amount, type: int }} }}
    event_timestamp: ts
    allowed_lateness: 1h
feature_views:
  spend:
    entity: user
    source: payments
    features:
      spend: {{ sum: amount, windows: [1h, lifetime] }}
"
    )
}

fn payload(user: usize, at: i64) -> Vec<u8> {
    format!("{{\"user_id\":\"u{user}\",\"amount\":1,\"ts\":{at}}}").into_bytes()
}

/// Produces records 10 ms apart, round robin over `partitions`.
fn fill(topic: &TestTopic, count: usize, partitions: std::ops::Range<i32>, settings: &[(&str, &str)]) {
    let width = partitions.len();
    let values: Vec<_> = (0..count).map(|at| payload(at % 7, BASE_MS + 10 * at as i64)).collect();
    let lines: Vec<TestTopicRecord<'_>> = values
        .iter()
        .enumerate()
        .map(|(at, value)| {
            (partitions.start + (at % width) as i32, BASE_MS + 10 * at as i64, None, Some(value.as_slice()))
        })
        .collect();
    topic.produce(&lines, settings);
}

/// A node that consumes a topic.
struct KafkaNodeFixture {
    scratch: TestFolder,
    definitions: String,
    address: String,
    program: Option<BackgroundProcess>,
}

impl KafkaNodeFixture {
    fn start(topic: &str, more: &[&str]) -> Self {
        Self::with(&definitions(topic), more)
    }

    fn with(definitions: &str, more: &[&str]) -> Self {
        let scratch = TestFolder::new();
        let definitions = scratch.write("definitions.yaml", definitions);
        let address = free_address();
        let mut served = Self { scratch, definitions, address, program: None };
        served.start_again(more);
        served
    }

    fn start_again(&mut self, more: &[&str]) {
        let data = self.scratch.at("data");
        let log = self.scratch.at("log.txt");
        let base = ["serve", "--definitions", &self.definitions, "--brokers", brokers(), "--data", &data];
        let arguments = [&base[..], &["--listen", &self.address, "--feast", "off"], more].concat();
        self.program =
            Some(BackgroundProcess::logged(&[("FEATUREGRID_LOG", "warn,featuregrid=info")], &arguments, &log));
    }

    fn stop(&mut self) {
        let program = self.program.take().expect("it runs");
        assert_eq!(program.terminate(), Some(0), "{}", self.log());
        // librdkafka's own format is `%7|...`; its lines must go through the node's logger instead.
        assert!(!self.log().lines().any(|line| line.starts_with('%')), "{}", self.log());
    }

    fn log(&self) -> String {
        std::fs::read_to_string(self.scratch.at("log.txt")).unwrap_or_default()
    }

    /// Polls the status until it satisfies the predicate.
    fn status(&self, description: &str, is: impl Fn(&Value) -> bool) -> Value {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let run = FinishedCommand::of(&["status", "--address", &self.address, "-o", "json"]);
            let status = serde_json::from_str(run.stdout.lines().last().unwrap_or_default()).unwrap_or(Value::Null);
            if is(&status) {
                return status;
            }
            assert!(Instant::now() < deadline, "no {description} in {status}\n{}{}", run.stderr, self.log());
            std::thread::sleep(Duration::from_millis(100));
        }
    }

    fn wait_for_records(&self, records: u64) -> Value {
        self.status(&format!("{records} records"), |status| sum(status, "records") == records)
    }

    fn wait_for_snapshots(&self) {
        let run = FinishedCommand::of(&["snapshot", "wait", "--address", &self.address, "--wait", "5m"]);
        assert_eq!(run.code, Some(0), "{}{}", run.stderr, self.log());
    }

    fn wait_for_halt(&self, by: &str) -> Value {
        self.status(by, |status| status["partitions"][0]["halted"].as_str().is_some_and(|halted| halted.contains(by)))
    }
}

fn sum(status: &Value, counter: &str) -> u64 {
    let partitions = status["partitions"].as_array().into_iter().flatten();
    partitions.filter_map(|partition| partition[counter].as_u64()).sum()
}

#[test]
fn settings_of_librdkafka_are_taken_or_refused_before_anything_starts() {
    let scratch = TestFolder::new();
    let file = scratch.write("definitions.yaml", &definitions("nobody-asks"));
    let serve = |setting: &str| {
        let data = scratch.at("data");
        let base = ["serve", "--definitions", &file, "--brokers", "127.0.0.1:1", "--data", &data];
        let run = FinishedCommand::of(&[&base[..], &["--kafka-setting", setting]].concat());
        assert_eq!(run.code, Some(1), "{}", run.stderr);
        assert!(!std::path::Path::new(&data).exists(), "nothing was started");
        run.stderr
    };
    assert!(serve("security.protocal=SSL").contains("did you mean `security.protocol`?"));
    assert!(serve("auto.offset.reset=earliest").contains("halts a partition instead of resetting it"));
    assert!(serve("fetch.wait.max.ms=soon").contains("fetch.wait.max.ms"));

    let topic = TestTopic::create("settings", 1, &[("message.timestamp.after.max.ms", "9223372036854775807")]);
    fill(&topic, 10, 0..1, &[]);
    let taken = ["--kafka-setting", "client.id=my-grid", "--kafka-setting", "fetch.max.bytes=2000000"];
    let mut served = KafkaNodeFixture::start("settings", &taken);
    served.wait_for_records(10);
    assert!(served.log().contains("message.timestamp.after.max.ms"), "{}", served.log());
    served.stop();
}

#[test]
fn append_time_lateness_requires_log_append_time() {
    let by_append = |topic: &str| {
        let clock = "allowed_lateness: 1h\n    lateness_clock: append_time\n    max_skew: 2h\n";
        definitions(topic).replace("allowed_lateness: 1h\n", clock)
    };
    TestTopic::create("dated-by-producers", 1, &[]);
    let scratch = TestFolder::new();
    let file = scratch.write("definitions.yaml", &by_append("dated-by-producers"));
    let run =
        FinishedCommand::of(&["serve", "--definitions", &file, "--brokers", brokers(), "--data", &scratch.at("data")]);
    assert_eq!(run.code, Some(1), "{}", run.stderr);
    assert!(run.stderr.contains("(message.timestamp.type=CreateTime)"), "{}", run.stderr);

    let topic = TestTopic::create("dated-by-brokers", 1, &[("message.timestamp.type", "LogAppendTime")]);
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).expect("a clock after 1970");
    let minutes = |minutes: i64| payload(1, since.as_millis() as i64 + 60_000 * minutes);
    // By event time the first record would make the other two late. Producer timestamps are ignored.
    let values = [minutes(90), minutes(-50), minutes(-70)];
    let lines: Vec<TestTopicRecord<'_>> =
        values.iter().map(|value| (0, BASE_MS, None, Some(value.as_slice()))).collect();
    topic.produce(&lines, &[]);
    let mut served = KafkaNodeFixture::with(&by_append("dated-by-brokers"), &[]);
    let status = served.wait_for_records(3);
    assert_eq!((sum(&status, "late"), sum(&status, "routed")), (1, 2), "{status}");
    served.stop();
}

#[test]
fn new_partitions_are_found_and_read_from_their_beginning() {
    let topic = TestTopic::create("growing", 2, &[]);
    fill(&topic, 100, 0..2, &[]);
    let mut served = KafkaNodeFixture::start("growing", &[]);
    served.wait_for_records(100);
    topic.grow(4);
    fill(&topic, 60, 2..4, &[]);
    let status = served.wait_for_records(160);
    assert_eq!(status["partitions"].as_array().map(Vec::len), Some(4));
    assert_eq!(status["accounting"], "holds");
    assert!(served.log().contains("found a new partition"), "{}", served.log());
    served.stop();
    served.start_again(&[]);
    served.wait_for_records(160);
    served.stop();
}

#[test]
fn new_partition_halts_if_it_has_lost_records_before_it_is_found() {
    let topic = TestTopic::create("growing-cut", 1, &[]);
    fill(&topic, 30, 0..1, &[]);
    let mut served = KafkaNodeFixture::start("growing-cut", &[]);
    served.wait_for_records(30);
    served.stop();
    topic.grow(2);
    fill(&topic, 20, 1..2, &[]);
    topic.delete_before(1, 5);
    served.start_again(&[]);
    let by = "offset 0 is needed, but retention has deleted the records before 5";
    served.status(by, |status| {
        status["partitions"][1]["halted"].as_str().is_some_and(|halted| halted.contains(by))
            && sum(status, "records") == 30
    });
    served.stop();
}

fn features(read: &Value) -> &Value {
    &read["features"]
}

/// The definitions with a second source and view on the topic `visits`.
fn with_visits(topic: &str, visits: &str) -> String {
    let source = format!(
        "  visits:
    kafka: {{ topic: {visits} }}
    format: json
    fields: {{ user_id: user_id }}
    event_timestamp: ts
feature_views:
  visiting:
    entity: user
    source: visits
    features:
      visits: {{ count: true, windows: [lifetime] }}
"
    );
    definitions(topic).replacen("feature_views:\n", &source, 1)
}

#[test]
fn halted_partition_does_not_block_reads_or_other_topics() {
    let payments = TestTopic::create("halts", 1, &[]);
    let visits = TestTopic::create("goes-on", 1, &[]);
    fill(&payments, 21, 0..1, &[]);
    fill(&visits, 7, 0..1, &[]);
    let mut served = KafkaNodeFixture::with(&with_visits("halts", "goes-on"), &[]);
    served.wait_for_records(28);
    let read = |served: &KafkaNodeFixture, view: &str| {
        let run = FinishedCommand::of(&["get", view, "user_id=u1", "--address", &served.address, "-o", "json"]);
        assert_eq!(run.code, Some(0), "{}{}", run.stderr, served.log());
        run.last_line()
    };
    let spend = read(&served, "spend");
    let visiting = read(&served, "visiting");
    served.wait_for_snapshots();
    payments.delete();
    let payments = TestTopic::create("halts", 1, &[]);
    served.wait_for_halt("deleted and created again");
    assert_eq!(features(&read(&served, "spend")), features(&spend), "what it has");
    assert_eq!(features(&read(&served, "visiting")), features(&visiting));
    served.stop();

    fill(&payments, 50, 0..1, &[]);
    served.start_again(&[]);
    served.wait_for_halt("deleted and created again");
    // The halt occurs before recovery is complete, and until then reads return a retryable error.
    served.status("the rest is read", |status| status["recovery"]["done"] == true);
    assert_eq!(features(&read(&served, "visiting")), features(&visiting));
    assert_eq!(features(&read(&served, "spend")), features(&spend), "what its snapshots have");
    fill(&visits, 7, 0..1, &[]);
    served.status("7 more", |status| status["partitions"][1]["records"] == 14);
    assert_ne!(features(&read(&served, "visiting")), features(&visiting), "the other topic is read on");
    served.stop();
}

#[test]
fn a_topic_may_be_created_after_the_start() {
    let mut served = KafkaNodeFixture::start("comes-later", &[]);
    eventually("it waits for the topic", || served.log().contains("waiting for missing topics"));
    let topic = TestTopic::create("comes-later", 1, &[]);
    fill(&topic, 30, 0..1, &[]);
    served.wait_for_records(30);
    served.stop();
}

#[test]
fn a_re_created_topic_halts_its_partitions_and_stays_halted() {
    let topic = TestTopic::create("recreated", 1, &[]);
    fill(&topic, 20, 0..1, &[]);
    let mut served = KafkaNodeFixture::start("recreated", &[]);
    served.wait_for_records(20);
    served.wait_for_snapshots();
    topic.delete();
    let topic = TestTopic::create("recreated", 1, &[]);
    // More records than before, so the Kafka client sees no offset error.
    fill(&topic, 50, 0..1, &[]);
    let status = served.wait_for_halt("deleted and created again");
    assert_eq!(sum(&status, "records"), 20, "nothing of the new topic is read: {status}");
    let digest = FinishedCommand::of(&["state", "digest", "--address", &served.address, "--wait", "60s"]);
    assert_eq!(digest.code, Some(1));
    assert!(digest.stderr.contains("featuregrid sources resume"), "{}", digest.stderr);
    served.stop();

    served.start_again(&[]);
    served.wait_for_halt("deleted and created again");
    let status = served.status("the snapshots are restored", |status| status["recovery"]["done"] == true);
    assert_eq!(sum(&status, "records"), 20, "nothing of the new topic is read: {status}");
    served.stop();
}

#[test]
fn a_topic_re_created_while_the_node_was_away_is_recognised() {
    let topic = TestTopic::create("recreated-away", 2, &[]);
    fill(&topic, 20, 0..2, &[]);
    let mut served = KafkaNodeFixture::start("recreated-away", &[]);
    served.wait_for_records(20);
    served.stop();
    topic.delete();
    fill(&TestTopic::create("recreated-away", 2, &[]), 50, 0..2, &[]);
    served.start_again(&[]);
    let status = served.wait_for_halt("deleted and created again");
    assert_eq!(sum(&status, "records"), 0, "{status}");
    served.stop();
}

#[test]
fn records_lost_to_retention_halt_their_partition() {
    let topic = TestTopic::create("cut", 2, &[]);
    fill(&topic, 40, 0..2, &[]);
    let mut served = KafkaNodeFixture::start("cut", &[]);
    served.wait_for_records(40);
    served.stop();
    topic.delete_before(0, 5);
    served.start_again(&[]);
    let status = served.wait_for_halt("offset 0 is needed, but retention has deleted the records before 5");
    let other = status["partitions"][1]["halted"].as_str();
    assert_eq!(other, Some(""), "the other partition continues: {status}");
    served.stop();
}

#[test]
fn a_stalled_shard_pauses_consumption_and_loses_nothing() {
    let topic = TestTopic::create("stalled", 4, &[]);
    let mut served = KafkaNodeFixture::start("stalled", &["--plant", "stalled_shard"]);
    for _ in 0..10 {
        fill(&topic, 20_000, 0..4, &[]);
    }
    let status = served.wait_for_records(200_000);
    assert_eq!(status["accounting"], "holds");
    let log = served.log();
    assert!(log.contains("consumption paused"), "{log}");
    assert!(log.contains("consumption resumed"), "{log}");
    served.stop();
}

#[test]
fn full_memory_pauses_consumption_and_reports_the_duration() {
    const BUDGET: u64 = 2 << 20;
    let topic = TestTopic::create("full", 1, &[]);
    let metrics = free_address();
    let more = ["--memory-budget", "2MiB", "--disk-budget", "off", "--metrics", &metrics];
    fill(&topic, 7, 0..1, &[]);
    let mut served = KafkaNodeFixture::start("full", &more);
    // Recovery must cover the records present at startup, so the bulk is produced afterwards.
    served.wait_for_records(7);
    let values: Vec<_> = (0..50_000).map(|at| payload(at, BASE_MS)).collect();
    let lines: Vec<TestTopicRecord<'_>> =
        values.iter().map(|value| (0, BASE_MS, None, Some(value.as_slice()))).collect();
    topic.produce(&lines, &[]);
    served.status("pause", |status| status["paused"] == true);
    let waited = |page: &str| telemetry::sum(page, "featuregrid_backpressure_seconds_total{cause=\"memory\"}");
    let deadline = Instant::now() + TIMEOUT;
    let page = loop {
        let page = telemetry::scrape(&metrics);
        if waited(&page) >= 2 {
            break page;
        }
        assert!(Instant::now() < deadline, "{page}");
        std::thread::sleep(Duration::from_millis(100));
    };
    assert_eq!(telemetry::sum(&page, "featuregrid_consumption_paused"), 1);
    let bytes = telemetry::sum(&page, "featuregrid_state_bytes");
    assert!((BUDGET * 9 / 10..2 * BUDGET).contains(&bytes), "{bytes} bytes of {BUDGET}");
    let read = telemetry::sum(&page, "featuregrid_events_ingested_total");
    assert!(read < 50_007, "{read} records were read");
    std::thread::sleep(Duration::from_secs(1));
    assert_eq!(telemetry::sum(&telemetry::scrape(&metrics), "featuregrid_events_ingested_total"), read, "it pauses");
    let run = FinishedCommand::of(&["get", "spend", "user_id=u1", "--address", &served.address]);
    assert_eq!(run.code, Some(0), "reads continue: {}", run.stderr);
    assert!(served.log().contains("entity state has reached the memory budget"), "{}", served.log());
    served.stop();

    served.start_again(&[]);
    served.wait_for_records(50_007);
    served.stop();
}

#[test]
fn every_codec_transactions_tombstones_and_large_records_are_read() {
    let topic = TestTopic::create("mixed", 2, &[("max.message.bytes", "12000000")]);
    let codecs = ["none", "gzip", "snappy", "lz4", "zstd"];
    for codec in codecs {
        fill(&topic, 100, 0..2, &[("compression.type", codec)]);
    }
    // 100 committed, 100 aborted, 100 committed: markers and aborted records are holes.
    let producer = topic.producer(&[("transactional.id", "mixed"), ("compression.type", "lz4")]);
    transactions(&topic, &producer);
    let keyed = payload(1, BASE_MS);
    let mut large = payload(2, BASE_MS);
    large.pop();
    large.extend_from_slice(b",\"pad\":\"");
    large.resize((10 << 20) - 2, b'x');
    large.extend_from_slice(b"\"}");
    let mut too_large = large.clone();
    too_large.truncate(large.len() - 2);
    too_large.resize((10 << 20) + 100, b'x');
    too_large.extend_from_slice(b"\"}");
    let lines: [TestTopicRecord<'_>; 5] = [
        (0, BASE_MS, Some("k"), None),
        (1, BASE_MS, None, None),
        (0, BASE_MS, Some("k"), Some(&keyed)),
        (1, BASE_MS, None, Some(&large)),
        (1, BASE_MS, None, Some(&too_large)),
    ];
    topic.produce(&lines, &[]);

    let mut served = KafkaNodeFixture::start("mixed", &[]);
    let status = served.wait_for_records(705);
    assert_eq!(sum(&status, "tombstones"), 2, "{status}");
    assert_eq!(sum(&status, "dead_lettered"), 1, "{status}");
    assert_eq!(sum(&status, "routed"), 702, "{status}");
    assert_eq!(status["accounting"], "holds");
    served.stop();
}

fn transactions(topic: &TestTopic, producer: &rdkafka::producer::BaseProducer) {
    use rdkafka::producer::Producer as _;
    let values: Vec<_> = (0..100).map(|at| payload(at % 7, BASE_MS)).collect();
    let lines: Vec<TestTopicRecord<'_>> =
        values.iter().enumerate().map(|(at, value)| (at as i32 % 2, BASE_MS, None, Some(value.as_slice()))).collect();
    producer.init_transactions(TIMEOUT).expect("the broker keeps transactions");
    for commit in [true, false, true] {
        producer.begin_transaction().expect("none is open");
        topic.send(producer, &lines);
        let end = if commit { producer.commit_transaction(TIMEOUT) } else { producer.abort_transaction(TIMEOUT) };
        end.expect("the broker ends it");
    }
}
