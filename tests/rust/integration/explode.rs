//! Follows records of several rows with wide decimals through a node, its event history and `eval`.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use serde_json::{Value, json};

use crate::harness::{BackgroundProcess, FinishedCommand, TestFolder, free_address};

const DEFINITIONS: &str = "project: chain
entities:
  wallet: { join_keys: [wallet] }
sources:
  blocks:
    kafka: { topic: blocks }
    format: json
    explode: transfers
    fields:
      wallet: wallet
      amount: { path: transfers.amount, type: decimal(38, 18) }
      memo: { path: transfers.memo, type: text }
    event_timestamp: transfers.at
    event_id: id
feature_views:
  moved:
    entity: wallet
    source: blocks
    features:
      n: { count: true, window: 24h }
      total: { sum: amount, window: 24h }
      memos: { first_n: memo, n: 9, window: 24h }
";

/// Compares the sum as text, because a JSON parser would round it.
fn assert_features(output: &str, total: &str, memos: &str) {
    assert!(output.contains(&format!("\"total\":{total}")) && output.contains(memos), "{output}");
}

#[test]
fn each_row_counts_exactly_in_serving_and_training() {
    let folder = TestFolder::new();
    let definitions = folder.write("definitions.yaml", DEFINITIONS);
    let address = free_address();
    let data = folder.at("data");
    let store = format!("file://{}", folder.at("store"));
    let serve = ["serve", "--definitions", &definitions, "--data", &data, "--store", &store, "--listen", &address];
    let serve =
        [&serve[..], &["--ranges", "2", "--history-every", "1s", "--feast", "off", "--metrics", "off"]].concat();
    let run = |arguments: &[&str]| FinishedCommand::of(&[arguments, &["--address", &address]].concat());
    let catch_up = || run(&["state", "digest", "--wait", "120s", "-o", "json"]).report();
    let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("it is later than 1970").as_millis() as i64 - 1_000;
    let block = |id: u32, rows: &[(&str, i64)]| {
        let row = |(memo, age): &(&str, i64)| json!({ "memo": memo, "at": now - age, "amount": "1000000000000.000000000000000001" });
        json!({ "id": id, "wallet": "w", "transfers": rows.iter().map(row).collect::<Value>() }).to_string()
    };
    let first = block(1, &[("b", 0), ("c", 0), ("a", 500)]);
    let records = [first.clone(), first, block(2, &[]), block(3, &[("d", 0), ("late", 600_000)])];

    let node = BackgroundProcess::start(&serve);
    catch_up();
    let pushed = run(&["push", "blocks", &records[0], "--features", "moved", "-o", "json"]);
    assert_eq!(pushed.report()["before"]["n"], Value::Null);
    assert_eq!(run(&["snapshot", "wait"]).code, Some(0));
    node.kill_9();
    let node = BackgroundProcess::start(&serve);
    catch_up();
    for record in &records[1..] {
        run(&["push", "blocks", record, "-o", "json"]).report();
    }
    let get = ["get", "moved", "wallet=w", "-o", "json"];
    let spine = folder.write("spine.jsonl", &json!({ "wallet": "w", "as_of": now + 1 }).to_string());
    let events = folder.write("events.jsonl", &records.join("\n"));
    for command in
        [pushed, run(&get), FinishedCommand::of(&["eval", &definitions, "--events", &events, "--spine", &spine])]
    {
        assert_features(&(command.stdout + &command.stderr), "3000000000000.000000000000000003", r#"["a","b","c"]"#);
    }

    assert_eq!(run(&["dlq", "ls", "-o", "json"]).report()["payload"], records[3]);
    assert_eq!(run(&["dlq", "replay", "-o", "json"]).report()["replayed"], 1);
    catch_up();
    let started = Instant::now();
    while run(&["status", "-o", "json"]).report()["history"]["lag"] != 0 {
        assert!(started.elapsed() < Duration::from_secs(300), "the event history is not written");
        std::thread::park_timeout(Duration::from_millis(200));
    }
    let training = [
        "training-set",
        &definitions,
        "--events",
        &store,
        "--spine",
        &spine,
        "--known",
        "as-happened",
        "--incomplete",
        "allow",
    ];
    let table = folder.at("table.jsonl");
    FinishedCommand::of(&[&training[..], &["-o", &table, "--report", "json"]].concat()).report();
    for output in [run(&get).stdout, std::fs::read_to_string(table).expect("the table is written")] {
        assert_features(&output, "5000000000000.000000000000000005", r#"["late","a","b","c","d"]"#);
    }
    assert_eq!(node.terminate(), Some(0));
}

#[test]
fn eval_names_the_path_that_reaches_the_rows() {
    let folder = TestFolder::new();
    let spine = folder.write("spine.jsonl", r#"{"wallet":"w","as_of":"2026-01-15T12:30:00Z"}"#);
    for (from, to, rows, message) in [
        ("explode: transfers", "explode: moves", 2, "events.jsonl:1: explode: `moves` is missing or empty"),
        ("explode: transfers", "", 2, "write explode: transfers"),
        ("transfers.at", "at", 2, "did you mean path: transfers.at?"),
        ("", "", 1025, "more than 1024 rows"),
    ] {
        let definitions = folder.write("definitions.yaml", &DEFINITIONS.replace(from, to));
        let transfers = vec![json!({ "at": "2026-01-15T12:00:00Z" }); rows];
        let events = folder.write("events.jsonl", &json!({ "wallet": "w", "transfers": transfers }).to_string());
        let run = FinishedCommand::of(&["eval", &definitions, "--events", &events, "--spine", &spine]);
        assert!(run.code == Some(1) && run.stderr.contains(message), "{message}: {}", run.stderr);
    }
}
