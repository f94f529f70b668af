//! Tests of a node on S3: start, request counters, restart, and the refusal of a server that ignores write conditions.

use serde_json::Value;

use crate::harness::{
    BackgroundProcess, FinishedCommand, S3Server, TestFolder, UnconditionalS3Server, eventually, free_address,
};

const DEFINITIONS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../simulations/src/workload/w1.yaml");

fn status(address: &str) -> Value {
    let digest = FinishedCommand::of(&["state", "digest", "--address", address, "--wait", "60s"]);
    assert_eq!(digest.code, Some(0), "{}", digest.stderr);
    FinishedCommand::of(&["status", "--address", address, "-o", "json"]).report()
}

#[test]
fn node_starts_and_restarts_on_a_bucket() {
    let s3 = S3Server::start();
    let scratch = TestFolder::new();
    let address = free_address();
    let trial = ["selftest", "store", "--store", "s3://grid/prod", "--writers", "8", "--rounds", "10"];
    let run = FinishedCommand::with_env(&s3.environment(), &trial);
    let expected = "absent: winners_per_round=1 (10/10)\netag: winners_per_round=1 (10/10)\n";
    assert_eq!((run.code, run.stdout.as_str()), (Some(0), expected), "{}", run.stderr);
    let doctor = ["doctor", "--definitions", DEFINITIONS, "--store", "s3://grid/prod", "-o", "json"];
    let run = FinishedCommand::with_env(&s3.environment(), &doctor);
    assert_eq!(run.code, Some(0), "{}", run.stdout);
    let expected = ["s3://grid/prod supports conditional writes", "within 2 s of the object store"];
    assert!(expected.iter().all(|expected| run.stdout.contains(expected)), "{}", run.stdout);
    let data = scratch.at("data");
    let serve = [
        &["serve", "--definitions", DEFINITIONS, "--data", &data, "--store", "s3://grid/prod"][..],
        &["--listen", &address, "--feast", "off", "--metrics", "off"],
    ]
    .concat();
    for incarnation in 1..=2 {
        let node = BackgroundProcess::with_env(&s3.environment(), &serve);
        let store = status(&address)["store"].clone();
        assert_eq!(store["place"], "s3://grid/prod");
        // The check of the store at a start has winners and losers. On a slow machine, other writes may time out.
        assert!(["put_done", "put_lost"].iter().all(|it| store["requests"][it].as_u64() > Some(0)), "{store}");
        assert!(store["dollars"].as_f64() > Some(0.0) && store["prices"] == "S3 Standard, us-east-1", "{store}");
        eventually("all ranges are claimed", || s3.names("prod/manifest").len() >= 256);
        assert_eq!((s3.names("prod/control").len(), s3.names("prod/manifest").len()), (1, 256), "start {incarnation}");
        assert_eq!(s3.names("prod/part"), [""; 0], "trials are removed");
        if incarnation == 1 { node.kill_9() } else { assert_eq!(node.terminate(), Some(0)) }
    }
    assert!(!std::path::Path::new(&data).join("objects").exists(), "there is one object store");
}

#[test]
fn a_store_that_ignores_conditions_is_refused() {
    let careless = UnconditionalS3Server::start();
    let scratch = TestFolder::new();
    let data = scratch.at("data");
    let serve = ["serve", "--definitions", DEFINITIONS, "--data", &data, "--store", "s3://grid"];
    let run = FinishedCommand::with_env(
        &careless.environment(),
        &[&serve[..], &["--feast", "off", "--metrics", "off"]].concat(),
    );
    assert_eq!(run.code, Some(1), "{}", run.stderr);
    assert!(
        run.stderr.contains("s3://grid ignores the conditions of conditional writes: 4 concurrent writers tried to create one object, and 4 of them succeeded"),
        "{}",
        run.stderr
    );
    let trial = ["selftest", "store", "--store", "s3://grid", "--writers", "4", "--rounds", "3", "--report", "json"];
    let run = FinishedCommand::with_env(&careless.environment(), &trial);
    assert_eq!(run.code, Some(1), "{}", run.stderr);
    let report = run.last_line();
    assert_eq!((&report["holds"], &report["absent"]["winners_per_round"]["most"]), (&Value::Bool(false), &4.into()));
}

#[test]
fn missing_store_fails_at_startup() {
    let s3 = S3Server::start();
    let scratch = TestFolder::new();
    let data = scratch.at("data");
    let serve = ["serve", "--definitions", DEFINITIONS, "--data", &data, "--store", "s3://elsewhere/x"];
    let run = FinishedCommand::with_env(&s3.environment(), &serve);
    assert_eq!(run.code, Some(1), "{}", run.stderr);
    assert!(run.stderr.contains("s3://elsewhere/x: the bucket does not exist at http://127.0.0.1:"), "{}", run.stderr);
    let wrong = FinishedCommand::of(&["selftest", "store", "--store", "hdfs://grid"]);
    assert!(
        wrong.code == Some(1) && wrong.stderr.contains("flag --store: store.url: `hdfs://grid` is not an object store")
    );
}
