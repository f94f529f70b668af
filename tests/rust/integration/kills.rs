//! `featuregrid demo --verify --kills`: a node is killed at every crash point during ingest and reads, and nothing is
//! lost, duplicated or rolled back. Node processes must exit with their parent.

use crate::harness::{BackgroundProcess, FinishedCommand, S3Server, TestFolder, brokers, eventually};

#[test]
fn a_node_that_is_killed_over_and_over_loses_nothing() {
    let s3 = S3Server::start();
    let scratch = TestFolder::new();
    let killed = scratch.at("killed");
    let demo = ["demo", "fraud", "--verify", "--kills", "5", "--events", "60000", "--seed", "5", "--report", "json"];
    let places = ["--brokers", brokers(), "--topic", "killed", "--store", "s3://grid/killed", "--data", &killed];
    let run = FinishedCommand::with_env(&s3.environment(), &[&demo[..], &places[..], &["--deadline", "30s"]].concat());
    let report = run.report();
    for held in ["differing", "token_regressions"] {
        assert_eq!(report[held], 0, "{held}: {}\n{report}", run.stdout);
    }
    assert_eq!((&report["accounting"], &report["records"]), (&"holds".into(), &60_000.into()), "{report}");
    assert!(report["kills"].as_u64() >= Some(5), "{report}");
    for point in ["in_upload", "upload_to_cas", "cas_to_commit", "in_recovery", "running"] {
        assert!(report["crash_points"][point].as_u64() >= Some(1), "{point}: {report}");
    }
    for counted in ["reads", "failed_reads", "replies_compared"] {
        assert!(report[counted].as_u64() > Some(0), "{counted}: {report}");
    }
    assert!(report["recovery_ms"]["max"].is_number(), "{report}");
}

#[test]
fn node_process_exits_with_its_parent() {
    let scratch = TestFolder::new();
    let data = scratch.at("orphans");
    let demo = ["demo", "--verify", "--kills", "5", "--brokers", brokers(), "--topic", "orphans", "--data", &data];
    let node = format!("{data}/node");
    let count_processes = || {
        let processes = std::fs::read_dir("/proc").expect("Linux lists its processes").flatten();
        let lines = processes.filter_map(|process| std::fs::read(process.path().join("cmdline")).ok());
        lines.filter(|line| line.split(|byte| *byte == 0).any(|word| word == node.as_bytes())).count()
    };
    let demo = BackgroundProcess::start(&demo);
    eventually("the node starts", || count_processes() == 1);
    demo.kill_9();
    eventually("the node exits", || count_processes() == 0);
}
