//! One real Apache Kafka broker, shared by all tests of a run.

use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::OnceLock;

use super::TestFolder;

/// The address of the TLS and SASL listener, and the path of its CA certificate.
pub(crate) fn secure_brokers() -> (&'static str, &'static str) {
    static SECURED: OnceLock<(String, String)> = OnceLock::new();
    let (address, ca) = SECURED.get_or_init(|| {
        let folder = Path::new(start().1).join("secure");
        let address = std::fs::read_to_string(folder.join("address")).expect("the broker was started with SECURE=1");
        (address.trim().to_owned(), folder.join("ca.pem").display().to_string())
    });
    (address, ca)
}

/// The bootstrap address. The broker starts on first use and stops with this process.
pub(crate) fn brokers() -> &'static str {
    start().0
}

/// The address, and the broker's folder.
fn start() -> (&'static str, &'static str) {
    static BROKER: OnceLock<(String, String, TestFolder)> = OnceLock::new();
    let (address, path, _) = BROKER.get_or_init(|| {
        let folder = TestFolder::new();
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../servers/kafka/broker");
        let output = Command::new(script)
            .args(["start", &folder.at("kafka")])
            .env("UNTIL_PID", std::process::id().to_string())
            .env("SECURE", "1")
            .stdin(Stdio::null())
            .stderr(Stdio::inherit())
            .output()
            .expect("tests/servers/kafka/broker starts");
        assert!(output.status.success(), "Kafka did not start: run .ci/setup, or see the lines above");
        let stdout = String::from_utf8_lossy(&output.stdout);
        (stdout.lines().last().unwrap_or_default().to_owned(), folder.at("kafka"), folder)
    });
    (address, path)
}
