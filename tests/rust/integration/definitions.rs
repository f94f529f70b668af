//! Tests of the control log on one node: which definitions a start uses, `plan`, `upgrade` and partial coverage.

use featuregrid_protocol::codec;
use featuregrid_protocol::control::ControlDecision;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::position::ActivationPoint;
use serde_json::{Value, json};

use crate::harness::{BackgroundProcess, FinishedCommand, TestFolder, free_address};
use crate::released::{golden, unpack};

const FIRST: &str = include_str!("../../data/definitions/push.yaml");
const LARGE: &str = "      large: { count: true, where: amount > 50, windows: [1h, lifetime] }\n";
const SECOND_SOURCE: &str = "  refunds: { kafka: { topic: refunds }, format: json, fields: { user_id: user_id }, event_timestamp: ts }\nfeature_views:";

struct SingleNode {
    data: TestFolder,
    address: String,
}

impl SingleNode {
    fn new(data: TestFolder) -> Self {
        Self { data, address: free_address() }
    }

    fn serve<T>(&self, text: &str, run: impl FnOnce(&[&str]) -> T) -> T {
        let file = self.data.write("start.yaml", text);
        let serve = ["serve", "--definitions", &file, "--data", &self.data.at(""), "--listen", &self.address];
        run(&[&serve[..], &["--ranges", "4", "--feast", "off", "--metrics", "off"]].concat())
    }

    fn start(&self, text: &str) -> BackgroundProcess {
        let environment = [("FEATUREGRID_LOG", "warn")];
        let process =
            self.serve(text, |serve| BackgroundProcess::logged(&environment, serve, &self.data.at("log.txt")));
        self.json(&["state", "digest", "--wait", "120s"]);
        process
    }

    fn run(&self, command: &[&str]) -> FinishedCommand {
        FinishedCommand::of(&[command, &["--address", &self.address]].concat())
    }

    fn json(&self, command: &[&str]) -> Value {
        self.run(&[command, &["-o", "json"]].concat()).report()
    }

    fn apply(&self, text: &str) -> Value {
        self.json(&["apply", &self.data.write("applied.yaml", text), "--wait", "120s"])
    }

    fn push(&self, time: &str) {
        let event = json!({ "id": time, "user_id": "u1", "shop": "s1", "amount": 70, "ts": time });
        self.json(&["push", "payments", &event.to_string()]);
    }

    fn active(&self) -> Value {
        self.json(&["definitions"])["definitions"].take()
    }

    /// The message with which both `plan` and `apply` refuse the text.
    fn refusal(&self, text: &str) -> String {
        let file = self.data.write("refused.yaml", text);
        let [plan, apply] = ["plan", "apply"].map(|command| self.run(&[command, &file]));
        assert_eq!([plan.code, apply.code], [Some(1); 2], "{}", plan.stderr);
        assert!(apply.stderr.contains(plan.stderr.trim()), "{}\n{}", plan.stderr, apply.stderr);
        plan.stderr
    }
}

fn released_definitions() -> String {
    std::fs::read_to_string(golden("02b0c23/definitions.yaml")).expect("the file exists")
}

#[test]
fn start_applies_its_file_only_after_an_edit() {
    let node = SingleNode::new(TestFolder::new());
    let process = node.start(FIRST);
    assert_eq!(node.apply(FIRST)["control_index"], 0);
    assert_eq!(node.json(&["status"])["format_level"], 5);
    node.apply(&format!("{FIRST}{LARGE}"));
    node.push("2025-03-01T12:00:00Z");
    process.kill_9();

    let process = node.start(FIRST);
    let reply = node.json(&["get", "spend", "user_id=u1", "--as-of", "2025-03-01T12:01:00Z"]);
    assert_eq!(reply["features"]["large_1h"], 1, "{reply}");
    let log = std::fs::read_to_string(node.data.at("log.txt")).expect("the node has a log");
    assert_eq!(log.matches("featuregrid apply").count(), 1, "{log}");
    process.kill_9();

    for edited in [&FIRST.replace("24h", "12h"), FIRST] {
        let _process = node.start(edited);
        assert_eq!(node.active(), edited);
    }
}

#[test]
fn new_source_needs_a_backfill_and_a_topic_cannot_change() {
    let node = SingleNode::new(TestFolder::new());
    let _process = node.start(FIRST);
    let two_sources = FIRST.replace("feature_views:", SECOND_SOURCE);
    let file = node.data.write("refused.yaml", &two_sources);
    for command in ["plan", "apply"] {
        let refusal = node.run(&[command, &file, "--from-now"]).stderr;
        assert!(refusal.contains("refused.yaml:11:3: source `refunds` is new"), "{refusal}");
    }
    // Without an event, the source would be replaced.
    node.push("2025-03-02T02:00:30Z");
    assert!(node.refusal(&FIRST.replace("topic: payments", "topic: other")).contains("topic"));
    node.apply(&two_sources);
    assert_eq!(node.active(), two_sources);
}

#[test]
fn released_folder_stays_at_level_1_until_upgrade_and_then_coverage_clears() {
    let node = SingleNode::new(unpack("02b0c23/data.tar.xz"));
    let released = released_definitions();
    let process = node.start(&released);
    let index = node.apply(&format!("{released}# edited\n"))["control_index"].as_u64().expect("an index is a number");
    for name in [format!("{index:020}"), format!("{index:020}.decision")] {
        let object = std::fs::read(node.data.at(&format!("objects/control/{name}"))).expect("the object exists");
        let header = object.windows(8).find(|header| header.starts_with(b"FGR1")).expect("the object is a record");
        assert_eq!(header[6..], [1, 0], "the version of {name}");
    }
    assert_eq!(node.json(&["status"])["format_level"], 1);
    let digest = node.json(&["state", "digest"])["sha256"].take();
    for previous in [1, 5] {
        assert_eq!(node.json(&["upgrade"]), json!({ "format_level": 5, "previous_format_level": previous }));
    }
    assert_eq!(node.json(&["state", "digest"])["sha256"], digest);

    node.push("2025-03-02T02:00:30Z");
    node.json(&["apply", &node.data.write("applied.yaml", &format!("{released}{LARGE}")), "--from-now"]);
    process.kill_9();
    let _process = node.start(&released);
    for (as_of, is_partial) in [("2025-03-02T03:00:59Z", true), ("2025-03-02T03:01:00Z", false)] {
        let reply = node.json(&["get", "visits", "user_id=u1", "shop=s1", "--as-of", as_of]);
        assert_eq!(reply["flags"]["large_1h"] == json!(["partial_coverage"]), is_partial, "{reply}");
        assert_eq!(reply["flags"]["large_lifetime"], json!(["partial_coverage"]), "{reply}");
    }
    let status = node.json(&["status"]);
    assert_eq!(status["format_level"], 5);
    let stays = |view, feature| json!({ "view": view, "feature": feature, "whole_from": null });
    assert_eq!(status["partial_features"], json!([stays("spend", "large"), stays("visits", "large_lifetime")]));
}

#[test]
fn definitions_of_level_2_are_refused_by_start_plan_and_apply_until_upgrade() {
    let node = SingleNode::new(unpack("02b0c23/data.tar.xz"));
    let newer = released_definitions().replace("path: shop,", "path: [shop],");
    let start = node.serve(&newer, FinishedCommand::of);
    let _process = node.start(&released_definitions());
    for refusal in [start.stderr, node.refusal(&newer)] {
        assert!(refusal.contains(".yaml:10:") && refusal.contains("run `featuregrid upgrade` first"), "{refusal}");
    }
    node.json(&["upgrade"]);
    node.apply(&newer);
    assert_eq!(node.active(), newer);
}

#[test]
fn node_refuses_to_start_in_a_cluster_at_a_newer_level() {
    let node = SingleNode::new(unpack("02b0c23/data.tar.xz"));
    let newer = FormatLevel(FormatLevel::NEWEST.0 + 1);
    let path = node.data.at("objects/control/00000000000000000001.decision");
    let mut object = std::fs::read(&path).expect("the object exists");
    object.truncate(object.windows(4).position(|magic| magic == b"FGR1").expect("the object is a record"));
    object.extend(codec::encode(&ControlDecision::active(newer, ActivationPoint::default())).expect("it is small"));
    std::fs::write(path, object).expect("the folder is writable");
    let refused = node.serve(&released_definitions(), FinishedCommand::of);
    assert_eq!(refused.code, Some(1));
    let expected = format!("1.decision is of format level {newer}, which this release cannot read; use the release");
    assert!(refused.stderr.contains(&expected), "{}", refused.stderr);
}
