//! TLS with SCRAM, PLAIN and OAUTHBEARER against a real listener.

use serde_json::Value;

use crate::harness::{FinishedCommand, TestFolder, TestTopic, secure_brokers};

const DEFINITIONS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../data/definitions/prefix.yaml");
/// An unsigned JWT for the user `grid` until 2100.
const TOKEN: &str = "eyJhbGciOiJub25lIn0.eyJzdWIiOiJncmlkIiwiZXhwIjo0MTAyNDQ0ODAwfQ.";

/// Reads a topic of three records over the secured listener, as a node of its own.
fn read(sasl: &[&str], ca: &str) -> FinishedCommand {
    let (address, own_ca) = secure_brokers();
    let scratch = TestFolder::new();
    let ca = format!("ssl.ca.location={}", if ca.is_empty() { own_ca } else { ca });
    let settings = [&["security.protocol=SASL_SSL", "sasl.username=grid", &ca], sasl].concat();
    let data = scratch.at("data");
    let mut arguments = vec!["state", "digest", "--definitions", DEFINITIONS, "--brokers", address, "--data", &data];
    arguments.extend(["--report", "json", "--wait", "60s"]);
    arguments.extend(settings.iter().flat_map(|setting| ["--kafka-setting", setting]));
    FinishedCommand::of(&arguments)
}

#[test]
fn read_needs_password_and_certificate() {
    let topic = TestTopic::create("prefix", 1, &[]);
    let value = br#"{"user_id":"u1","amount":1,"ts":1767225600000}"#.as_slice();
    topic.produce(&[(0, 1_767_225_600_000, None, Some(value)); 3], &[]);

    let scratch = TestFolder::new();
    let token = format!("sasl.oauthbearer.file={}", scratch.write("token", TOKEN));
    let scram = ["sasl.mechanism=SCRAM-SHA-512", "sasl.password=grid-secret"];
    for sasl in [
        scram.as_slice(),
        &["sasl.mechanism=PLAIN", "sasl.password=grid-secret"],
        &["sasl.mechanism=OAUTHBEARER", "sasl.oauthbearer.method=file", "sasl.oauthbearer.extensions=pool=1", &token],
    ] {
        let report = read(sasl, "").report();
        assert_eq!(report["v"], serde_json::json!({"0": 3}), "{report}");
        assert_ne!(report["pages"], Value::from(0));
    }

    let wrong = read(&[scram[0], "sasl.password=guessed"], "");
    assert_eq!(wrong.code, Some(1));
    assert!(!wrong.stderr.contains("guessed"), "a password is shown: {}", wrong.stderr);
    let foreign = scratch.write("ca.pem", "");
    assert_eq!(read(&scram, &foreign).code, Some(1));
}
