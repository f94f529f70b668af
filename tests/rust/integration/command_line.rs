//! Tests of the command line: settings and their sources, generated records, and errors when no node is reachable.

use crate::harness::{BackgroundProcess, FinishedCommand, TestFolder, brokers, eventually};

const IOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../node/lab/src/demo/iot.yaml");
const IOT_TEXT: &str = include_str!("../../../node/lab/src/demo/iot.yaml");

#[test]
fn explicit_port_must_be_free_but_default_port_need_not() {
    // If binding fails, the port is already in use, which serves the test as well.
    let _held = ["127.0.0.1:6566", "127.0.0.1:9464"].map(std::net::TcpListener::bind);
    let scratch = TestFolder::new();
    let definitions = concat!(env!("CARGO_MANIFEST_DIR"), "/../data/definitions/prefix.yaml");
    let data = scratch.at("data");
    let log = scratch.at("log.jsonl");
    let address = crate::harness::free_address();
    let serve = ["serve", "--definitions", definitions, "--data", &data, "--listen", &address];
    let program = BackgroundProcess::logged(&[("FEATUREGRID_LOG", "warn")], &serve, &log);
    let digest = FinishedCommand::of(&["state", "digest", "--address", &address, "--wait", "60s"]);
    assert_eq!(digest.code, Some(0), "{}", digest.stderr);
    assert_eq!(program.terminate(), Some(0));
    let log = std::fs::read_to_string(log).expect("it was written");
    for advice in ["choose another --feast, or --feast off", "choose another --metrics, or `--metrics off`"] {
        assert!(log.contains(advice), "{log}");
    }
    for (flag, address) in [("--feast", "127.0.0.1:6566"), ("--metrics", "127.0.0.1:9464")] {
        let refused = FinishedCommand::of(&[&serve[..], &[flag, address]].concat());
        assert_eq!(refused.code, Some(1), "{}", refused.stderr);
        assert!(refused.stderr.contains(&format!("choose another {flag}")), "{}", refused.stderr);
    }
}

#[test]
fn node_with_little_state_has_no_huge_pages() {
    let scratch = TestFolder::new();
    let data = scratch.at("data");
    let address = crate::harness::free_address();
    let serve = ["serve", "--definitions", IOT, "--data", &data, "--listen", &address];
    let program = BackgroundProcess::start(&[&serve[..], &["--feast", "off", "--metrics", "off"]].concat());
    FinishedCommand::of(&["state", "digest", "--address", &address, "--wait", "60s", "-o", "json"]).report();
    let status = program.proc_status();
    assert!(status.contains("THP_enabled:\t0\n"), "{status}");
}

#[test]
fn serve_reports_a_taken_port_without_a_panic() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = taken.local_addr().expect("it is bound").to_string();
    let scratch = TestFolder::new();
    let definitions = concat!(env!("CARGO_MANIFEST_DIR"), "/../data/definitions/prefix.yaml");
    let serve = ["serve", "--definitions", definitions, "--data", &scratch.at("data"), "--metrics", "off"];
    for flags in [["--listen", &address, "--feast", "off"], ["--listen", "127.0.0.1:0", "--feast", &address]] {
        let refused = FinishedCommand::of(&[&serve[..], &flags].concat());
        assert_eq!(refused.code, Some(1), "{}", refused.stderr);
        assert!(refused.stderr.contains("; choose another --"), "{}", refused.stderr);
        assert!(!refused.stderr.contains("panicked"), "{}", refused.stderr);
    }
}

#[test]
fn doctor_reports_missing_prerequisites() {
    let scratch = TestFolder::new();
    let definitions = scratch.write("definitions.yaml", &IOT_TEXT.replace("topic: ", "topic: nobody-made-"));
    let of =
        |arguments: &[&str]| FinishedCommand::of(&[&["doctor", "-o", "json", "--definitions"], arguments].concat());
    let well = of(&[&definitions]);
    assert_eq!(well.code, Some(0), "{}", well.stdout);
    let waits = of(&[&definitions, "--brokers", brokers()]);
    assert_eq!(waits.code, Some(0), "{}", waits.stdout);
    assert!(waits.stdout.contains("the node waits until they are created"), "{}", waits.stdout);
    let ill = of(&["nowhere.yaml"]);
    assert_eq!(ill.code, Some(1), "{}", ill.stdout);
    assert!(ill.stdout.contains("nowhere.yaml: No such file"), "{}", ill.stdout);
}

#[test]
fn config_show_reports_the_source_of_each_setting() {
    let scratch = TestFolder::new();
    let file = scratch.write("grid.yaml", "node:\n  ranges: 64\nserve:\n  listen: 127.0.0.1:7999\n");
    let show = ["config", "show", "--effective", "--config", &file];
    let report = FinishedCommand::of(&[&show[..], &["--listen", "127.0.0.1:0", "-o", "json"]].concat()).report();
    assert_eq!(report["node.ranges"]["value"], "64", "{report}");
    assert_eq!(report["node.ranges"]["from"], format!("{file}:2"), "{report}");
    assert_eq!(report["serve.listen"]["from"], "flag --listen", "{report}");
    assert_eq!(report["node.memory_budget"]["from"], "default", "{report}");

    // Without --effective the output is a configuration file with the default values.
    let reference = FinishedCommand::of(&["config", "show"]);
    let file = scratch.write("reference.yaml", &reference.stdout);
    let run = FinishedCommand::of(&["config", "show", "--effective", "--config", &file, "-o", "json"]).report();
    assert_eq!(run["serve.listen"]["value"], "127.0.0.1:7450", "{run}");
}

#[test]
fn unknown_setting_is_reported_with_its_location() {
    let scratch = TestFolder::new();
    let file = scratch.write("grid.yaml", "node:\n  rangs: 64\n");
    let run = FinishedCommand::of(&["serve", "--config", &file]);
    assert_eq!(run.code, Some(1), "{}", run.stdout);
    assert!(
        run.stderr.contains("grid.yaml:2:3: there is no setting `node.rangs`; did you mean `node.ranges`?"),
        "{}",
        run.stderr
    );
}

#[test]
fn unreachable_node_error_suggests_serve() {
    for command in [&["get", "v", "k=1"][..], &["status"], &["actor", "show", "k=1"], &["dlq", "ls"]] {
        let run = FinishedCommand::of(&[command, &["--address", "127.0.0.1:9"]].concat());
        assert_eq!(run.code, Some(1), "{command:?}");
        assert!(run.stderr.contains("featuregrid serve"), "{command:?}: {}", run.stderr);
    }
}

#[test]
fn completions_list_the_commands() {
    for shell in ["bash", "zsh", "fish"] {
        let run = FinishedCommand::of(&["completions", shell]);
        assert_eq!(run.code, Some(0), "{}", run.stderr);
        assert!(run.stdout.contains("produce") && run.stdout.contains("completions"), "{shell}");
    }
}

#[test]
fn simulated_readings_are_counted_and_read() {
    let topic = ["--brokers", brokers(), "--topic", "raw_readings"];
    let produce = ["produce", "sensors", "--count", "3000", "--create", "3", "-o", "json"];
    let report = FinishedCommand::of(&[&produce[..], &topic].concat()).report();
    assert_eq!(report["records"], 3000, "{report}");
    assert_eq!(report["topic"], "raw_readings", "{report}");
    assert!(report["bytes"].as_u64() > Some(3000 * 100) && report["records_per_second"].is_number(), "{report}");

    let digest = ["state", "digest", "-o", "json", "--definitions", IOT, "--brokers", brokers()];
    let digest = FinishedCommand::of(&digest).report();
    let read: u64 = digest["v"].as_object().into_iter().flatten().filter_map(|(_, next)| next.as_u64()).sum();
    assert_eq!(read, 3000, "{digest}");
    assert!(digest["pages"].as_u64() > Some(50), "{digest}");
}

#[test]
fn produce_derives_its_count_from_the_rate_and_stops_on_sigterm() {
    let produce = ["produce", "clicks", "--brokers", brokers(), "--create", "1", "--rate", "200/s", "-o", "json"];
    let paced = FinishedCommand::of(&[&produce[..], &["--topic", "paced", "--duration", "2s"]].concat());
    assert_eq!(paced.report()["records"], 400);

    let scratch = TestFolder::new();
    let log = scratch.at("log");
    let endless = BackgroundProcess::logged(&[], &[&produce[..], &["--topic", "endless"]].concat(), &log);
    eventually("it has started", || std::fs::read_to_string(&log).is_ok_and(|log| log.contains("created topic")));
    assert_eq!(endless.terminate(), Some(0));
}

#[test]
fn unoptimized_build_warns_in_a_benchmark_and_with_brokers() {
    let warnings = |run: &FinishedCommand| run.stderr.matches("`cargo install --locked --path node`").count();
    let expected = usize::from(cfg!(debug_assertions));
    let bench = FinishedCommand::of(&["bench", "ingest", "--brokers", brokers(), "--events", "1000", "-o", "json"]);
    assert_eq!(bench.report()["events"], 1000);
    assert_eq!((warnings(&bench), bench.stdout.lines().count()), (expected, 1), "{}", bench.stderr);

    // The missing definitions end the node before it connects.
    let scratch = TestFolder::new();
    let serve = ["serve", "--data", &scratch.at("data"), "--metrics", "off"];
    assert_eq!(warnings(&FinishedCommand::of(&serve)), 0);
    assert_eq!(warnings(&FinishedCommand::with_env(&[("FEATUREGRID_KAFKA__BROKERS", brokers())], &serve)), expected);
}
