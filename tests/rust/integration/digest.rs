//! `featuregrid state digest`: one hash, whatever the number of ranges, the order of consumption and the crashes.

use std::time::Duration;

use crate::harness::{BackgroundProcess, FinishedCommand, TestFolder, brokers, free_address};

const DEFINITIONS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/examples/fraud.yaml");

fn fill(topic: &str) {
    let run = ["demo", "fraud", "--events", "60000", "--seed", "5", "--verify", "--report", "json"];
    FinishedCommand::of(&[&run[..], &["--brokers", brokers(), "--topic", topic, "--deadline", "30s"]].concat())
        .report();
}

fn digest(arguments: &[&str]) -> (String, String) {
    let report = FinishedCommand::of(&[&["state", "digest", "--report", "json"], arguments].concat()).report();
    (report["sha256"].as_str().unwrap_or_default().to_owned(), report["v"].to_string())
}

#[test]
#[expect(clippy::disallowed_methods, reason = "real processes run in real time")]
fn digest_is_independent_of_ranges_order_and_crashes() {
    fill("payments");
    let scratch = TestFolder::new();
    let topic = ["--definitions", DEFINITIONS, "--brokers", brokers()];
    let rebuilt = |data: &str, more: &[&str]| digest(&[&topic[..], &["--data", &scratch.at(data)], more].concat());
    let few = rebuilt("few", &["--ranges", "64"]);
    assert_eq!(few.0.len(), 64, "a sha256 in hex");
    assert_eq!(rebuilt("many", &["--ranges", "256"]), few);
    assert_eq!(rebuilt("serial", &["--ranges", "256", "--one-partition-after-the-other"]), few);

    let address = &free_address();
    let data = scratch.at("served");
    let serve = [&["serve"], &topic[..], &["--data", &data, "--listen", address, "--feast", "off"]].concat();
    let first = BackgroundProcess::start(&serve);
    std::thread::sleep(Duration::from_millis(700)); // roughly mid-ingest; any point must work
    first.kill_9();
    let second = BackgroundProcess::start(&serve);
    assert_eq!(digest(&["--address", address, "--wait", "60s"]), few);
    assert_eq!(second.terminate(), Some(0));
}
