//! `eval` and `training-set` on files as people have them: formats, order, label types, warnings and exit codes.

use std::sync::LazyLock;

use serde_json::{Value, json};

use crate::harness::{BackgroundProcess, FinishedCommand, TestFolder, free_address, spend_with_features};

const SAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../data/input/files");
static DEFINITIONS: LazyLock<String> =
    LazyLock::new(|| spend_with_features("      spend: { sum: amount, window: lifetime }\n"));
const SPINE: &str = "user_id,as_of\n7,1772800000\n";
const EVENTS: &str = "user_id,amount,ts\n7,1.5,1772700000000\n";

fn run(command: &[&str], definitions: &str, events: &str, spine: &str) -> FinishedCommand {
    let folder = TestFolder::new();
    let definitions = folder.write("definitions.yaml", definitions);
    let events = folder.write("events", events);
    let spine = folder.write("spine", spine);
    FinishedCommand::of(&[command, &[&definitions, "--events", &events, "--spine", &spine]].concat())
}

fn spend(definitions: &str, events: &str) -> Value {
    run(&["eval"], definitions, events, SPINE).report()["features"]["spend"].take()
}

fn assert_says(run: &FinishedCommand, code: i32, part: &str) {
    assert!(run.code == Some(code) && run.stderr.contains(part), "{:?}, no {part:?} in {}", run.code, run.stderr);
}

#[test]
fn samples_yield_their_value_or_name_the_cause() {
    for line in include_str!("../../data/input/files/expected.jsonl").lines() {
        let trial: Value = serde_json::from_str(line).unwrap();
        let folder = trial["folder"].as_str().unwrap();
        let path = |name: &str, default| format!("{SAMPLES}/{folder}/{}", trial[name].as_str().unwrap_or(default));
        let texts = |name: &str| trial[name].as_array().into_iter().flatten().filter_map(Value::as_str);
        let definitions = path("definitions", "definitions.yaml");
        let events = path("events", "events.jsonl");
        let spine = path("spine", "spine.jsonl");
        let mut command = vec!["eval", &definitions, "--events", &events, "--spine", &spine];
        command.extend(texts("flags"));
        let run = FinishedCommand::of(&command);
        let row: Value = serde_json::from_str(run.stdout.lines().next().unwrap_or("null")).unwrap();
        assert_eq!(row["features"]["spend_1h"], trial["spend"], "{line}: {}", run.stderr);
        texts("says").for_each(|part| assert_says(&run, trial["spend"].is_null().into(), part));
    }
}

#[test]
fn unsorted_rows_count_like_sorted_ones_in_any_memory() {
    let definitions = DEFINITIONS.replace("timestamp: ts\n", "timestamp: ts\n    event_id: id\n");
    // Each id occurs twice, with different amounts.
    let row = |n: u64| format!("{},{n},{},{}\n", n / 2 % 20, 1_772_700_000_000 + n * 10_000, n / 2);
    let table = |step: u64| (0..2000).fold("user_id,amount,ts,id\n".to_owned(), |all, n| all + &row(n * step % 2000));
    let spine =
        (0..30).fold("user_id,as_of\n".to_owned(), |all, n| all + &format!("{},{}\n", n / 2, 1_772_701_000 + n * 700));
    let sorted = run(&["eval", "--order=arrival"], &definitions, &table(1), &spine);
    assert_says(&sorted, 0, "applied 1000 + duplicate 1000");
    for (step, memory) in [(1999, "--memory=1GiB"), (777, "--memory=80KiB")] {
        let shuffled = run(&["eval", memory], &definitions, &table(step), &spine);
        assert_eq!((&shuffled.stdout, &shuffled.stderr), (&sorted.stdout, &sorted.stderr));
    }
    assert_says(&run(&["eval", "--memory=1KiB"], &definitions, &table(1), &spine), 1, "increase --memory");
}

#[test]
fn kcat_lines_supply_key_headers_and_timestamp() {
    let definitions = DEFINITIONS
        .replace("user_id: user_id", "user_id: { from: key }")
        .replace("path: amount", "from: headers, path: amount")
        .replace("timestamp: ts", "timestamp: { from: record, path: timestamp }");
    for headers in [json!(["amount", "1", "amount", "2.5"]), json!({"amount": "2.5"})] {
        let line = json!({
            "topic": "payments", "partition": 3, "offset": 17, "tstype": "create", "ts": 1_772_700_000_000_u64,
            "broker": 1, "headers": headers, "key": "7", "payload": "{}",
        });
        assert_eq!(spend(&definitions, &line.to_string()), 2.5);
    }
}

#[test]
fn events_may_use_the_names_of_log_columns() {
    assert_eq!(spend(&DEFINITIONS, r#"{"user_id":7,"amount":2,"ts":1772700000000,"offset":1,"payload":"x"}"#), 2);
    assert_eq!(spend(&DEFINITIONS, "source,partition,payload,user_id,amount,ts\nweb,a,x,7,2,1772700000000"), 2);
}

#[test]
fn a_field_is_found_by_path_or_name_in_any_case() {
    let nested = DEFINITIONS.replace("path: amount", "path: order.total");
    for (name, cell) in [("order.total", "2"), ("ORDER", r#"{"total": 2}"#), ("Amount", "2")] {
        assert_eq!(spend(&nested, &format!("User ID;TS;{name}\n7;1772700000000;{cell}")), 2, "{name}");
    }
    assert_eq!(spend(&nested, r#"{"USER_ID":7,"TS":1772700000000,"ORDER":{"total":2}}"#), 2);
    assert_says(&run(&["eval"], &nested, "user_id,ts,sum\n", SPINE), 1, "column `order.total` is missing");
}

#[test]
fn a_table_may_hold_the_exploded_list_or_its_rows() {
    let definitions =
        DEFINITIONS.replace("path: amount", "path: items.price").replace("json", "json\n    explode: items");
    assert_eq!(spend(&definitions, "user_id;ts;ITEMS\n7;1772700000000;[{\"price\": 1}, {\"price\": 2}]"), 3);
    assert_eq!(spend(&definitions, "user_id;ts;items.price\n7;1772700000000;1\n7;1772700000000;2"), 3);
}

#[test]
fn files_need_no_log_timestamps_under_reading_2() {
    let definitions = DEFINITIONS.replace("format: json", "format: json\n    reading: 2");
    assert_eq!(spend(&definitions, "user_id,amount,ts\n7.0,2,1772700000"), 2);
    assert_eq!(spend(&definitions, r#"{"user_id":7,"amount":2,"ts":1772700000}"#), 2);
}

#[test]
fn suspicious_input_is_pointed_out() {
    let eval = |events, spine| run(&["eval"], &DEFINITIONS, events, spine);
    assert_says(
        &eval(EVENTS, "user_id,as_of\n007,1772800000"),
        0,
        r#"the spine has ["007"], and the events have ["7"]"#,
    );
    assert_says(&eval(EVENTS, "user_id,as_of\n7,20260305"), 0, "spine:2: `as_of` is read as 1970");
    assert_says(&eval(EVENTS, ""), 0, "the spine has no rows");
    assert_says(&eval("", SPINE), 0, "the events have no rows");
    assert_eq!(spend(&DEFINITIONS, "user_id;amount;ts\n7;1,5;1772700000000"), 1.5);
    assert_says(&eval(EVENTS, SPINE), 0, "more than an hour after the last event");
    assert!(!eval(EVENTS, "user_id,as_of\n7,1772700001").stderr.contains("warning"));
}

#[test]
fn the_ending_selects_the_output_format() {
    let folder = TestFolder::new();
    let spine = "user_id,as_of,note,zip,label\n7,1772800000,\"a,b\",007,1\n8,1772800000,,1,0.5\n";
    let write =
        |name| run(&["training-set", "--known=as-happened", "-o", &folder.at(name)], &DEFINITIONS, EVENTS, spine);
    assert_says(&write("table.xlsx"), 1, "the extension `.xlsx` is unknown");
    assert_eq!((write("table.CSV").code, write("table.parquet").code), (Some(0), Some(0)));
    assert_eq!(
        std::fs::read_to_string(folder.at("table.CSV")).unwrap(),
        "user_id,as_of,note,zip,label,spend,spend__status,flags\n\
         7,1772800000,\"a,b\",007,1,1.5,PRESENT,\n\
         8,1772800000,,1,0.5,,NOT_FOUND,\n"
    );
    let definitions = folder.write("definitions.yaml", &DEFINITIONS);
    let events = folder.write("events", EVENTS);
    let row = FinishedCommand::of(&["eval", &definitions, "--events", &events, "--spine", &folder.at("table.parquet")])
        .report();
    assert_eq!((&row["zip"], &row["label"]), (&json!("1"), &json!(0.5)));
}

#[test]
fn another_port_of_a_node_is_explained() {
    let folder = TestFolder::new();
    let definitions = folder.write("definitions.yaml", &DEFINITIONS);
    let [address, feast, metrics] = std::array::from_fn(|_| free_address());
    let serve = ["serve", "--definitions", &definitions, "--data", &folder.at("data"), "--listen", &address];
    let _node = BackgroundProcess::start(&[&serve[..], &["--feast", &feast, "--metrics", &metrics]].concat());
    for wrong in [feast, metrics] {
        let digest = FinishedCommand::of(&["state", "digest", "--address", &wrong, "--wait", "60s"]);
        assert_says(&digest, 1, "not the gRPC port for clients");
    }
}
