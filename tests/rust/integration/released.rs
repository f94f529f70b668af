//! Compatibility with the releases: their data folders and buckets open with the same values, and their commands and
//! flags are accepted. `tests/data/golden/write` recorded the files and describes them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::Command;

use serde_json::Value;

use crate::harness::{BackgroundProcess, FinishedCommand, S3Server, TestFolder, free_address};

const RELEASES: [&str; 4] = ["02b0c23", "e8495e68", "51a6da3b", "ff822d52"];
const STORE: &str = "s3://grid/golden";
/// Records at the end of the recorded log that are in no snapshot.
const TAIL: u64 = 10;

pub(crate) fn golden(name: &str) -> String {
    format!("{}/../data/golden/{name}", env!("CARGO_MANIFEST_DIR"))
}

fn json_lines(path: &str) -> Vec<Value> {
    let text = std::fs::read_to_string(path).expect("the file exists");
    assert!(!text.is_empty(), "{path} is empty");
    text.lines().map(|line| serde_json::from_str(line).expect("each line is JSON")).collect()
}

pub(crate) fn unpack(archive: &str) -> TestFolder {
    let folder = TestFolder::new();
    let status = Command::new("tar").args(["-xJf", &golden(archive), "-C", &folder.at("")]).status();
    assert!(status.expect("tar starts").success(), "cannot unpack {archive}: run .ci/setup");
    folder
}

/// Uploads files by PUT: a file that is placed in the server's folder has no ETag, which conditional writes need.
fn upload(s3: &S3Server, path: &Path, key: &str) {
    if path.is_dir() {
        for entry in path.read_dir().expect("the folder is readable") {
            let name = entry.expect("the folder is readable").file_name();
            upload(s3, &path.join(&name), &format!("{key}/{}", name.display()));
        }
        return;
    }
    let settings = BTreeMap::from_iter(s3.environment());
    let status = Command::new("curl")
        .args(["--silent", "--show-error", "--fail-with-body", "--noproxy", "*"])
        .args(["--aws-sigv4", &format!("aws:amz:{}:s3", settings["AWS_REGION"])])
        .args(["--user", &format!("{}:{}", settings["AWS_ACCESS_KEY_ID"], settings["AWS_SECRET_ACCESS_KEY"])])
        .args(["--header", "x-amz-content-sha256: UNSIGNED-PAYLOAD", "--upload-file"])
        .arg(path)
        .arg(format!("{}/{}", settings["AWS_ENDPOINT_URL"], key.replace('=', "%3D")))
        .status();
    assert!(status.expect("curl starts: run .ci/setup").success(), "cannot upload {key}");
}

/// Starts a node twice: on the recorded state, then on the snapshots that it has added to it. All recorded reads have
/// `--as-of`, so the date does not matter.
fn assert_same_replies(release: &str, replies: &str, environment: &[(&str, &str)], flags: &[&str]) {
    let definitions = golden(&format!("{release}/definitions.yaml"));
    for replayed in [TAIL, 0] {
        let address = free_address();
        let serve = ["serve", "--definitions", &definitions, "--listen", &address, "--ranges", "4"];
        let settings = ["--feast", "off", "--metrics", "off"];
        let node = BackgroundProcess::with_env(environment, &[&serve[..], &settings, flags].concat());
        let call = |command: &str| {
            let run = FinishedCommand::of(&command.split(' ').chain(["--address", &address]).collect::<Vec<_>>());
            assert_eq!(run.code, Some(0), "{command}: {}", run.stderr);
            run
        };
        call("snapshot wait --wait 120s");
        for recorded in json_lines(&golden(&format!("{release}/{replies}"))) {
            let command = recorded["command"].as_str().expect("a command is text");
            let reply = call(&format!("{command} -o json")).last_line();
            for (key, value) in recorded["reply"].as_object().expect("a reply is an object") {
                assert_eq!(&reply[key], value, "{key} of `{command}`");
            }
        }
        // A node that ignored the snapshots would compute the same values from the log.
        let status = call("status -o json").last_line();
        assert_eq!(status["recovery"]["from"], "manifest", "{status}");
        assert_eq!(status["recovery"]["replayed_records"], replayed, "{status}");
        assert_eq!(node.terminate(), Some(0));
    }
}

#[test]
fn released_data_folder_opens_with_the_same_values_and_digest() {
    for release in RELEASES {
        let data = unpack(&format!("{release}/data.tar.xz"));
        assert_same_replies(release, "data.jsonl", &[], &["--data", &data.at("")]);
    }
}

#[test]
fn released_bucket_opens_with_the_same_values_digest_and_history() {
    RELEASES.into_iter().for_each(assert_bucket_opens);
}

fn assert_bucket_opens(release: &str) {
    let golden = |name| golden(&format!("{release}/{name}"));
    let s3 = S3Server::start();
    upload(&s3, Path::new(&golden("bucket")), STORE.trim_start_matches("s3://"));
    let mut environment = s3.environment();
    environment.push(("AWS_EC2_METADATA_DISABLED", "true"));

    let scratch = TestFolder::new();
    let output = scratch.at("training.jsonl");
    let training = ["training-set", &golden("definitions.yaml"), "--events", STORE, "--spine", &golden("spine.jsonl")];
    let run =
        FinishedCommand::with_env(&environment, &[&training[..], &["--known", "as-happened", "-o", &output]].concat());
    assert_eq!(run.code, Some(0), "{}", run.stderr);
    assert_eq!(json_lines(&output), json_lines(&golden("training.jsonl")));

    let data = unpack(&format!("{release}/log.tar.xz"));
    assert_same_replies(release, "bucket.jsonl", &environment, &["--data", &data.at(""), "--store", STORE]);
}

/// A column whose id changes is taken for another one when the control log is read again.
#[test]
fn released_definitions_keep_their_column_ids() {
    let scratch = TestFolder::new();
    for recorded in json_lines(&golden("column_ids.1.jsonl")) {
        let file = scratch.write("definitions.yaml", recorded["definitions"].as_str().expect("definitions are text"));
        let report = FinishedCommand::of(&["validate", &file, "-o", "json"]).report();
        let views = report["views"].as_array().expect("views are a list");
        let ids = views.iter().map(|view| (view["name"].as_str().unwrap_or_default(), view["column_ids"].clone()));
        assert_eq!(ids.collect::<Value>(), recorded["column_ids"], "{}", recorded["name"]);
    }
}

/// Parses a command line without running the command. Unlike a search in the help, this finds hidden aliases.
fn parse(line: &str) -> FinishedCommand {
    FinishedCommand::of(&line.split_whitespace().chain(["--help"]).collect::<Vec<_>>())
}

/// Whether a line of `commands.txt` holds for today's binary.
fn is_accepted(line: &str) -> bool {
    let (command, flags) = line.split_once(':').expect("a line begins with a command");
    let Some((flags, choices)) = flags.split_once(" =") else {
        return flags.split_whitespace().all(|flag| parse(&format!("{command} {flag}")).code == Some(0));
    };
    let flags: Vec<&str> = flags.split_whitespace().collect();
    // The error names the flag, so equal errors mean that all spellings are still one flag.
    let errors: Vec<String> = flags.iter().map(|flag| parse(&format!("{command} {flag}")).stderr).collect();
    errors.iter().all(|error| error.contains("a value is required") && *error == errors[0])
        && choices.split_whitespace().all(|choice| parse(&format!("{command} {} {choice}", flags[0])).code == Some(0))
}

#[test]
fn released_commands_and_flags_are_accepted() {
    let files =
        RELEASES.map(|it| std::fs::read_to_string(golden(&format!("{it}/commands.txt"))).expect("the file exists"));
    let commands: BTreeSet<&str> = files.iter().flat_map(|file| file.lines()).collect();
    assert!(commands.len() > 300, "commands.txt is incomplete");
    let refused: Vec<&str> = commands.into_iter().filter(|line| !is_accepted(line)).collect();
    assert!(refused.is_empty(), "keep these, if only as hidden aliases: {refused:#?}");
}

#[test]
fn removed_or_changed_flags_are_detected() {
    let removed = ["gone: -h", "state gone: -h", "get: --gone =", "get: -Z", "get: -o = gone", "demo: gone"];
    let changed = ["get: --address", "ranges: --busy =", "get: -o --address ="];
    for line in removed.into_iter().chain(changed) {
        assert!(!is_accepted(line), "{line}");
    }
}
