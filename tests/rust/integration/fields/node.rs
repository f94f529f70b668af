//! Follows keys, headers and reasons through a node: on the embedded log, and on Kafka with dead letters and history.

#![expect(clippy::disallowed_methods, reason = "real processes run in real time")]

use std::time::{Duration, Instant};

use featuregrid_protocol::limits::RECORD_BYTES_MAX;
use featuregrid_protocol::time::{Span, Timestamp};
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::message::{Header, Headers as _, Message as _, OwnedHeaders};
use rdkafka::producer::{BaseRecord, Producer as _};
use rdkafka::{ClientConfig, Offset, TopicPartitionList};
use serde_json::{Value, json};

use crate::harness::{BackgroundProcess, FinishedCommand, TestFolder, TestTopic, brokers, free_address};
use crate::telemetry;

const DEFINITIONS: &str = "project: shop
entities:
  user: { join_keys: [user] }
sources:
  orders:
    kafka: { topic: field-orders }
    format: json
    reading: 2
    fields:
      user: { from: key, path: id }
      tenant: { from: headers, path: tenant, type: text }
      total: { path: total, type: decimal(2) }
      coupon: coupon
    event_timestamp: { from: record, path: timestamp }
feature_views:
  spend:
    entity: user
    source: orders
    features:
      orders: { count: true, window: lifetime }
      spend: { sum: total, window: lifetime }
      tenant: { last: tenant, window: lifetime }
";
const REASON: &str = r#"total: "BOI=" is not a valid decimal(2); Debezium's decimals need encoding: base64, and a type with the same scale as the database column"#;
const TIMEOUT: Duration = Duration::from_secs(60);

struct OrdersNode {
    process: BackgroundProcess,
    address: String,
    metrics: String,
}

impl OrdersNode {
    fn start(folder: &TestFolder, definitions: &str, flags: &[&str]) -> Self {
        let definitions = folder.write("definitions.yaml", definitions);
        let address = free_address();
        let metrics = free_address();
        let data = folder.at("data");
        let serve = ["serve", "--definitions", &definitions, "--data", &data, "--feast", "off"];
        let process =
            BackgroundProcess::start(&[&serve[..], &["--listen", &address, "--metrics", &metrics], flags].concat());
        let node = Self { process, address, metrics };
        node.catch_up();
        node
    }

    fn run(&self, arguments: &[&str]) -> FinishedCommand {
        FinishedCommand::of(&[arguments, &["--address", &self.address, "-o", "json"]].concat())
    }

    fn catch_up(&self) {
        self.run(&["state", "digest", "--wait", "60s"]).report();
    }

    fn first_dead_letter(&self) -> Value {
        self.run(&["dlq", "show", "--partition", "0", "--offset", "0"]).report()
    }
}

#[test]
fn pushed_key_and_headers_survive_a_crash_and_bad_values_are_reported() {
    let folder = TestFolder::new();
    let node = OrdersNode::start(&folder, DEFINITIONS, &[]);
    let file = folder.write("event.json", r#"{"total": 2.5, "Coupon": "x"}"#);
    let push = ["push", "orders", "--key", r#"{"id": 7.0}"#];
    node.run(&[&push[..], &["--file", &file, "--header", "tenant=a", "--header", "tenant=b=c"]].concat()).report();
    let partly = node.run(&[&push[..], &[r#"{"total": "BOI="}"#]].concat());
    assert!(partly.code == Some(0) && partly.stderr.contains(REASON), "{}", partly.stderr);
    let keyless = node.run(&["push", "orders", "{}"]);
    assert!(
        keyless.code != Some(0) && keyless.stderr.contains("user: `id` of the key is missing"),
        "{}",
        keyless.stderr
    );

    let problems = node.run(&["status"]).report()["input_problems"].take();
    assert!(problems[0].as_str().unwrap().ends_with(&format!("offset 1 (partly used): {REASON}")), "{problems}");
    assert_eq!(problems[1], "orders: coupon: no event has `coupon`; to read the similar field, use path: Coupon");
    let series = r#"featuregrid_fields_bad_total{source="orders",field="total"}"#;
    assert_eq!(telemetry::sum(&telemetry::scrape(&node.metrics), series), 1);

    node.process.kill_9();
    let node = OrdersNode::start(&folder, DEFINITIONS, &[]);
    for key in ["user=7", "user=7.0"] {
        let read = node.run(&["get", "spend", key]).report();
        assert_eq!(read["features"], json!({"orders": 2, "spend": 2.5, "tenant": "b=c"}));
    }
}

#[test]
fn push_refuses_seconds_that_are_read_as_milliseconds() {
    let folder = TestFolder::new();
    let definitions = DEFINITIONS.replace("reading: 2", "").replace("{ from: record, path: timestamp }", "at");
    let node = OrdersNode::start(&folder, &definitions, &[]);
    let push = node.run(&["push", "orders", r#"{"at": 1768478400}"#, "--key", r#"{"id": 7}"#]);
    assert!(push.code != Some(0) && push.stderr.contains("{ path: at, type: timestamp(s) }"), "{}", push.stderr);
}

#[test]
fn push_takes_the_largest_record_and_names_a_larger_file() {
    let folder = TestFolder::new();
    let node = OrdersNode::start(&folder, DEFINITIONS, &[]);
    let push = |file: &str| node.run(&["push", "orders", "--key", r#"{"id": 7}"#, "--file", file]);
    let largest = format!("{{{}}}", " ".repeat(RECORD_BYTES_MAX - 2));
    // The second exceeds the limit of a gRPC request, too.
    for content in [format!("{largest} "), largest.repeat(2)] {
        let refused = push(&folder.write("events.json", &content));
        assert_eq!(refused.code, Some(1), "{}", refused.stderr);
        let reason = "events.json: the event was not appended: it is larger than 10 MiB";
        assert!(refused.stderr.contains(reason), "{}", refused.stderr);
    }
    assert_eq!(push(&folder.write("event.json", &largest)).report()["offset"], 0);
}

#[test]
fn replayed_dead_letter_has_its_key_headers_and_first_append_time() {
    let topic = TestTopic::create("field-orders", 1, &[("message.timestamp.type", "LogAppendTime")]);
    let dead = TestTopic::create("field-orders-dead", 1, &[]);
    let producer = topic.producer(&[]);
    let headers = OwnedHeaders::new().insert(Header { key: "tenant", value: Some("acme") });
    // The schema id makes the payload invalid UTF-8, which the history must preserve.
    let payload: &[u8] = b"\0\0\0\0\xc8{\"total\": \"BOI=\"}";
    producer.send(BaseRecord::to(topic.0).key(r#"{"id": 7}"#).payload(payload).headers(headers)).unwrap();
    producer.flush(TIMEOUT).unwrap();
    let folder = TestFolder::new();
    let store = folder.at("store");
    let url = format!("file://{store}");
    let flags = ["--brokers", brokers(), "--dead-letters", dead.0, "--store", &url, "--history-every", "1s"];
    let node = OrdersNode::start(&folder, &DEFINITIONS.replace("(2)", "(2), on_error: reject"), &flags);
    let shown = node.first_dead_letter();
    let advice = "all features of the view lose the whole event; `on_error: ignore` leaves out only the value";
    let reason = format!("{REASON}; {advice}");
    assert_eq!(shown["explanation"], reason);
    assert_eq!(first_header(&dead, "__connect.errors.exception.message"), reason);

    let fixed = folder.write("fixed.yaml", &DEFINITIONS.replace("(2)", "(2), encoding: base64"));
    node.run(&["apply", &fixed]).report();
    assert!(node.first_dead_letter()["explanation"].as_str().unwrap().contains("accept the record"));
    assert_eq!(node.run(&["dlq", "replay"]).report()["replayed"], 1);
    node.catch_up();
    let as_of = shown["timestamp"].as_str().unwrap();
    let as_of = (Timestamp::parse(as_of).unwrap() + Span::TICK).to_string();
    let read = node.run(&["get", "spend", "user=7", "--as-of", &as_of]).report();
    assert_eq!(read["features"], json!({"orders": 1, "spend": 12.5, "tenant": "acme"}));

    let started = Instant::now();
    while node.run(&["status"]).report()["history"]["lag"] != 0 {
        assert!(started.elapsed() < 5 * TIMEOUT, "the event history is not written");
        std::thread::sleep(Duration::from_millis(200));
    }
    assert_eq!(node.process.terminate(), Some(0));
    let spine = folder.write("spine.jsonl", &json!({"user": 7, "as_of": as_of}).to_string());
    let history = format!("{store}/history");
    let row = FinishedCommand::of(&["eval", &fixed, "--events", &history, "--spine", &spine]).report();
    assert_eq!(row["features"], read["features"], "the rejected record and its replay count once");
}

fn first_header(topic: &TestTopic, name: &str) -> String {
    let mut config = ClientConfig::new();
    let consumer: BaseConsumer =
        config.set("bootstrap.servers", brokers()).set("group.id", topic.0).create().expect("valid settings");
    let mut start = TopicPartitionList::new();
    start.add_partition_offset(topic.0, 0, Offset::Beginning).expect("a valid offset");
    consumer.assign(&start).expect("the partition exists");
    let message = consumer.poll(TIMEOUT).expect("a record arrives").expect("it is readable");
    let header = message.headers().and_then(|headers| headers.iter().find(|header| header.key == name));
    String::from_utf8_lossy(header.and_then(|header| header.value).expect("it has the header")).into_owned()
}
