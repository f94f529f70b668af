//! `featuregrid demo --verify`: compares every value with the reference implementation, over the embedded log and a
//! real topic.

use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};

use featuregrid_tests::binary;
use serde_json::Value;

use crate::harness::{FinishedCommand, TestFolder, brokers};

/// Runs a demo whose reads do not fail on a busy machine.
fn demo(arguments: &[&str]) -> FinishedCommand {
    FinishedCommand::of(&[&["demo", "--deadline", "30s"], arguments].concat())
}

fn check(report: &Value, events: u64) {
    assert_eq!(report["differing"], 0, "{report}");
    assert_eq!(report["accounting"], "holds", "{report}");
    assert_eq!(report["records"], events, "{report}");
    for counter in ["late", "dead_lettered", "routed", "compared", "keys"] {
        assert!(report[counter].as_u64() > Some(0), "{counter} in {report}");
    }
    let sum: u64 = ["late", "dead_lettered", "tombstones", "unmatched", "routed"]
        .iter()
        .filter_map(|counter| report[counter].as_u64())
        .sum();
    assert_eq!(sum, events, "{report}");
}

#[test]
fn embedded_log_matches_the_reference() {
    let run = demo(&["fraud", "--events", "50000", "--seed", "3", "--verify", "--report", "json"]);
    check(&run.report(), 50_000);
}

#[test]
fn real_topic_matches_the_reference() {
    let topic = ["--brokers", brokers(), "--topic", "demo-verify"];
    let run = ["fraud", "--events", "100000", "--seed", "4", "--verify", "--report", "json"];
    check(&demo(&[&run[..], &topic[..]].concat()).report(), 100_000);
}

#[test]
fn iot_and_reco_demos_match_the_reference() {
    for name in ["iot", "reco"] {
        let run = demo(&[name, "--events", "8000", "--seed", "3", "--verify", "-o", "json"]);
        let report = run.report();
        assert_eq!(report["differing"], 0, "{name}: {report}");
        assert_eq!(report["accounting"], "holds", "{name}: {report}");
        assert_eq!(report["routed"], 8000, "{name}: {report}");
    }
}

#[test]
fn cluster_matches_the_reference_under_chaos() {
    // With a long deadline, reads would queue on a slow machine until the nodes lose their leases.
    let run = ["demo", "fraud", "--nodes", "3", "--chaos", "--verify", "--for", "50s", "--report", "json"];
    let run = FinishedCommand::of(&[&run[..], &["--brokers", brokers(), "--topic", "chaos"]].concat());
    let report = run.last_line();
    // The numbers of failed reads and injected faults depend on machine load, so they are not checked.
    assert_eq!(report["differing"], 0, "{report}");
    for counted in ["compared", "joins", "owner_changes"] {
        assert!(report[counted].as_u64() > Some(0), "{counted}: {report}\n{}", run.stderr);
    }
}

#[test]
fn a_live_demo_prints_json_lines_into_a_pipe() {
    let run = demo(&["fraud", "--events", "2000", "--for", "2s"]);
    let line = run.report();
    assert!(line["features"]["u1"]["spend_1h"].is_number(), "{line}");
    assert!(run.stderr.contains("featuregrid get user_spend user_id=u1"), "{}", run.stderr);
}

#[test]
fn a_live_demo_reports_freshness() {
    let scratch = TestFolder::new();
    let live = ["demo", "--events", "100", "--for", "2m", "--deadline", "30s", "--data", &scratch.at("data")];
    let mut live = Command::new(binary()).args(live).stdout(Stdio::piped()).spawn().expect("the binary starts");
    let lines = BufReader::new(live.stdout.take().expect("it is piped")).lines().map_while(Result::ok);
    let mut updates = lines.filter_map(|line| serde_json::from_str::<Value>(&line).ok());
    let is_reported = updates.any(|update| update["freshness_ms"]["p99"].is_number());
    live.kill().and_then(|()| live.wait()).expect("it ends");
    assert!(is_reported);
}

#[test]
fn a_wrong_window_is_noticed_and_shown() {
    let run = demo(&["fraud", "--events", "20000", "--seed", "3", "--verify", "--plant", "tail_off_by_one"]);
    assert_eq!(run.code, Some(1), "{}", run.stderr);
    assert!(run.stdout.contains("view key feature as_of want got"), "{}", run.stdout);
}
