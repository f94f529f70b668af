//! Avro records from a real Kafka, with a mock registry that fails, lacks ids and assigns them again.

#![expect(clippy::disallowed_methods, reason = "real processes run in real time")]

use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::harness::{BackgroundProcess, FinishedCommand, MockRegistry, TestFolder, TestTopic, brokers, free_address};

const BASE_MS: i64 = 1_767_225_600_000;
const SPINE: &str = r#"{"user":"u","as_of":"2026-01-01T00:30:00Z"}"#;
const ORDER: &str =
    r#"{"type":"record","name":"Order","fields":[{"name":"user","type":"string"},{"name":"amount","type":"int"}]}"#;

/// `amount` is below 64, so it takes one byte.
fn order(schema: u8, amount: u8) -> [u8; 8] {
    [0, 0, 0, 0, schema, 2, b'u', 2 * amount]
}

struct Fixture {
    folder: TestFolder,
    topic: TestTopic,
    registry: MockRegistry,
    address: String,
    config: String,
}

impl Fixture {
    /// Schema 1 consists of a reference.
    fn new(topic: &'static str) -> Self {
        let folder = TestFolder::new();
        let registry = MockRegistry::start();
        let reference = json!({ "name": "Order", "subject": "shop/order", "version": 3 });
        registry.set("/schemas/ids/1", 200, json!({ "schema": "\"Order\"", "references": [reference] }));
        registry.set("/subjects/shop%2Forder/versions/3?deleted=true", 200, json!({ "schema": ORDER }));
        let address = free_address();
        let config = json!({
            "node": { "data": folder.at("data"), "ranges": 2 },
            "kafka": { "brokers": brokers() },
            "store": { "url": format!("file://{}", folder.at("store")), "snapshot_interval": "1h" },
            "history": { "every": "1s" },
            "serve": { "listen": address, "feast": "off", "metrics": "off" },
            "schema_registry": { "url": registry.url, "user": "reader", "password_file": folder.write("password", "secret\n") },
        });
        let config = folder.write("config.yaml", &format!("{config:#}"));
        Self { folder, topic: TestTopic::create(topic, 2, &[("retention.ms", "-1")]), registry, address, config }
    }

    fn definitions(&self, format: &Value) -> String {
        let definitions = json!({
            "project": "shop",
            "entities": { "user": { "join_keys": ["user"] } },
            "sources": { "orders": {
                "kafka": { "topic": self.topic.0 },
                "format": format,
                "fields": { "user": "user", "amount": { "path": "amount", "type": "int" } },
                "event_timestamp": { "from": "record", "path": "timestamp" },
            } },
            "feature_views": { "spend": {
                "entity": "user", "source": "orders", "features": { "sum": { "sum": "amount", "windows": ["lifetime"] } },
            } },
        });
        self.folder.write("definitions.yaml", &format!("{definitions:#}"))
    }

    fn serve(&self) -> BackgroundProcess {
        BackgroundProcess::start(&[
            "serve",
            "--config",
            &self.config,
            "--definitions",
            &self.definitions(&json!("avro")),
        ])
    }

    fn produce(&self, partition: i32, schema: u8, amount: u8) {
        self.topic.produce(&[(partition, BASE_MS, None, Some(&order(schema, amount)))], &[]);
    }

    fn run(&self, command: &[&str]) -> FinishedCommand {
        FinishedCommand::of(&[command, &["--address", &self.address]].concat())
    }

    fn await_output(&self, command: &[&str], expected: &str) {
        let deadline = Instant::now() + Duration::from_secs(120);
        loop {
            let FinishedCommand { stdout, stderr, .. } = self.run(command);
            if stdout.contains(expected) {
                return;
            }
            assert!(Instant::now() < deadline, "no `{expected}` in: {stdout}{stderr}");
            std::thread::sleep(Duration::from_millis(300));
        }
    }

    fn await_sum(&self, sum: u32) {
        self.await_output(&["get", "spend", "user=u", "-o", "json"], &format!("\"sum_lifetime\":{sum}}}"));
    }

    /// The only value of a training set.
    fn train(&self, events: &str) -> Value {
        let spine = self.folder.write("spine.jsonl", SPINE);
        let output = self.folder.at("set.jsonl");
        let command = ["training-set", &self.definitions(&json!("avro")), "--events", events, "--spine", &spine];
        let options = ["-o", &output, "--known", "as-happened", "--incomplete", "allow", "--report", "json"];
        FinishedCommand::with_env(&[("FEATUREGRID_CONFIG", &self.config)], &[&command[..], &options[..]].concat())
            .report();
        let text = std::fs::read_to_string(output).expect("it was written");
        serde_json::from_str::<Value>(&text).expect("one row")["features"]["sum_lifetime"].take()
    }
}

#[test]
fn partition_waits_for_a_new_schema_and_stored_schemas_outlive_the_registry() {
    let fixture = Fixture::new("schemas-outage");
    fixture.registry.set("/schemas/ids/2", 404, json!("the page of a proxy"));
    for (partition, schema, amount) in [(0, 1, 1), (0, 2, 2), (0, 1, 4), (1, 1, 8)] {
        fixture.produce(partition, schema, amount);
    }
    let node = fixture.serve();
    fixture.await_output(&["status"], "waiting for schema 2 (partition 0 of `schemas-outage`, offset 1)");
    fixture.await_sum(9);
    fixture.registry.set("/schemas/ids/2", 200, json!({ "schema": ORDER }));
    fixture.await_sum(15);
    fixture.await_output(&["status"], "event history: 4 events");
    let line = json!({ "offset": 0, "log_timestamp": BASE_MS, "payload_base64": "AAAAAAECdQ4=" });
    assert_eq!(fixture.train(&fixture.folder.write("events.jsonl", &line.to_string())), 7);
    node.kill_9();

    fixture.registry.set("/schemas/ids/2", 200, json!({ "schema": ORDER.replace("amount", "other") }));
    fixture.produce(1, 2, 16);
    assert_eq!(fixture.train(&format!("file://{}", fixture.folder.at("store"))), 15);
    let _node = fixture.serve();
    fixture.await_sum(31);
    fixture.await_output(&["status"], "schema 2: CONFLICT");
}

#[test]
fn unknown_and_unavailable_schemas_are_repaired_in_the_definitions() {
    let fixture = Fixture::new("schemas-repair");
    fixture.registry.set("/schemas/ids/8", 503, json!({}));
    for (schema, amount) in [(1, 1), (7, 2), (8, 4), (1, 8)] {
        fixture.produce(0, schema, amount);
    }
    let _node = fixture.serve();
    fixture.await_output(&["status"], "HTTP 503");
    fixture.await_output(&["dlq", "show", "--partition", "0", "--offset", "1"], "there is no schema 7");
    let repaired = fixture.definitions(&json!({ "avro": { "schemas": { "7": ORDER, "8": "none" } } }));
    fixture.run(&["apply", &repaired, "-o", "json"]).report();
    fixture.await_sum(9);
    fixture.run(&["dlq", "replay", "--partition", "0", "--offset", "1", "-o", "json"]).report();
    fixture.await_sum(11);

    let file = fixture.folder.at("order.avro");
    std::fs::write(&file, order(9, 16)).unwrap();
    let refused = fixture.run(&["push", "orders", "--file", &file]);
    assert!(refused.stderr.contains("schema 9: the registry does not have it"), "{}", refused.stderr);
    fixture.registry.set("/schemas/ids/10", 200, json!({ "schema": ORDER }));
    std::fs::write(&file, order(10, 16)).unwrap();
    fixture.run(&["push", "orders", "--file", &file, "-o", "json"]).report();
    fixture.await_sum(27);
}
