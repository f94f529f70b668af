//! Runs the examples of the documentation: each `example` block of a page in `docs/reference` is a script, and each of its
//! lines must hold.
//!
//! A script passes record by record through the same decoder and shard that serve reads. `featuregrid eval` must return
//! the same values where it can run the script, and the state must have the same bytes in any order of the partitions.
//!
//! `script` parses scripts and `runner` runs them; `conformance` and `sensors` contain further scripts.

#![cfg(test)]

mod conformance;
mod script;
mod sensors;
mod runner;

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

use serde_json::Value as Json;

use self::runner::ScriptRunner;
use self::script::{ExamplePage, ExampleScript, ExpectedResult, ScriptLine};

/// The folder of the pages, and the page with the definitions that all examples share.
const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference");
const SHARED: &str = "docs/reference/notation.md";

/// All pages that have an example, as one. Sections are named by page, because two pages may use the same heading.
fn page() -> ExamplePage {
    let files = std::fs::read_dir(FOLDER).unwrap().map(|file| file.unwrap().file_name().into_string().unwrap());
    let names: BTreeSet<String> = files.filter(|name| name.ends_with(".md")).collect();
    let mut all = ExamplePage { definitions: String::new(), sections: Vec::new(), examples: Vec::new() };
    for name in names {
        let text = std::fs::read_to_string(format!("{FOLDER}/{name}")).unwrap();
        if !text.contains("```example") {
            continue;
        }
        let name = format!("docs/reference/{name}");
        let page = ExamplePage::parse(&name, &text).unwrap_or_else(|mistake| panic!("{mistake}"));
        if name == SHARED {
            all.definitions = page.definitions;
        }
        all.sections.extend(page.sections);
        all.examples.extend(page.examples);
    }
    assert!(!all.definitions.is_empty(), "{SHARED} has no definitions");
    all
}

fn assert_ok(result: Result<(), String>) {
    result.unwrap_or_else(|mistake| panic!("{mistake}"));
}

#[test]
fn every_section_has_an_example_and_every_example_holds() {
    let page = page();
    for section in &page.sections {
        let own = page.examples.iter().filter(|example| example.section == *section);
        assert!(own.count() > 0, "`{section}` has no example");
    }
    let expectations: usize = page.examples.iter().map(ExampleScript::expectations).sum();
    // Guards against examples silently not being found.
    assert!(expectations > 300, "{expectations} expectations");
    let mut mistakes = String::new();
    let mut reproduced = 0;
    for example in &page.examples {
        match run_example(&page.definitions, example) {
            Ok(reads) => reproduced += reads,
            Err(mistake) => mistakes += &mistake,
        }
    }
    assert!(mistakes.is_empty(), "\n{mistakes}");
    assert!(reproduced > 40, "{reproduced} reads were reproduced");
}

/// Runs an example. Returns how many of its reads a training set reproduces.
fn run_example(definitions: &str, example: &ExampleScript) -> Result<usize, String> {
    let mut runner = ScriptRunner::new(definitions, example);
    let mut mistakes = String::new();
    for (number, line) in &example.lines {
        if let Err(mistake) = runner.run_line(line) {
            mistakes += &format!("{number}: {mistake}\n");
        }
    }
    match runner.check_training_set() {
        Ok(reads) if mistakes.is_empty() => Ok(reads),
        Ok(_) => Err(mistakes),
        Err(mistake) => Err(format!("{mistakes}{}: {mistake}\n", example.lines[0].0)),
    }
}

#[test]
fn any_order_of_partitions_ends_in_the_same_bytes() {
    let page = page();
    let several = |example: &&ExampleScript| example.partitions().len() > 1;
    let compared: usize =
        page.examples.iter().filter(several).map(|example| compare_partition_orders(&page.definitions, example)).sum();
    assert!(compared > 1, "{compared} examples have several partitions");
}

/// Consumes the partitions of an example in two orders and compares the state.
fn compare_partition_orders(definitions: &str, example: &ExampleScript) -> usize {
    let ended = |order: &[u32]| {
        let mut runner = ScriptRunner::new(definitions, example);
        for partition in order {
            for (number, line) in example.lines.iter().filter(|(_, line)| line.partition() == Some(*partition)) {
                assert_ok(runner.append(line).map_err(|mistake| format!("{number}: {mistake}")));
            }
        }
        runner.digest()
    };
    let order = example.partitions();
    let reversed: Vec<u32> = order.iter().rev().copied().collect();
    assert_eq!(ended(&order), ended(&reversed), "line {}", example.lines[0].0);
    1
}

#[test]
fn eval_gives_the_same_values() {
    let page = page();
    let files = page.examples.iter().filter(|example| example.is_supported_by_eval());
    let compared: usize = files.map(|example| eval_agrees(&page.definitions, example)).sum();
    assert!(compared > 20, "{compared} values");
}

/// Compares the reads of an example with `featuregrid eval`. Returns the number of values.
fn eval_agrees(definitions: &str, example: &ExampleScript) -> usize {
    let folder = tempfile::tempdir().unwrap();
    let write = |name: &str, text: String| {
        let path = folder.path().join(name);
        std::fs::write(&path, text).unwrap();
        path
    };
    let events: String = example
        .lines
        .iter()
        .filter_map(|(_, line)| Some(line.payload()?.unwrap_or("null").to_owned() + "\n"))
        .collect();
    let reads: Vec<_> = example.lines.iter().filter_map(|(number, line)| Some((number, line.as_read()?))).collect();
    let row = |(_, read): &(&String, &script::ScriptRead)| {
        let sent: String = read.sent.iter().map(|(name, value)| format!(",{name:?}:{value}")).collect();
        format!("{{\"user_id\":{:?},\"as_of\":{:?}{sent}}}\n", read.user, read.at.to_string())
    };
    let mut eval = Command::new(featuregrid_tests::binary());
    eval.arg("eval").arg(write("definitions.yaml", example.definitions(definitions)));
    eval.arg("--events").arg(write("events.jsonl", events));
    eval.arg("--spine").arg(write("spine.jsonl", reads.iter().map(row).collect()));
    let output = eval.output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let lines: Vec<&str> = str::from_utf8(&output.stdout).unwrap().lines().collect();
    assert_eq!(lines.len(), reads.len());
    let mut compared = 0;
    for ((number, read), line) in reads.into_iter().zip(lines) {
        let got: BTreeMap<String, Json> = serde_json::from_str(line).unwrap();
        for ExpectedResult { name, value, status, flags } in &read.expected {
            let want: Json = serde_json::from_str(value).unwrap();
            let same = match (&got["features"][name], &want) {
                (Json::Number(got), Json::Number(want)) => got.as_f64() == want.as_f64(),
                (got, want) => got == want,
            };
            let same = same && got["status"][name] == *status && got["flags"][name] == serde_json::json!(flags);
            assert!(same, "line {number}: eval returns {line}");
            compared += 1;
        }
    }
    compared
}

/// Otherwise a misspelt line or block would not run, and no test would fail.
#[test]
fn unknown_statements_and_blocks_are_rejected() {
    let with = |line: &str| format!("```yaml\nproject: x\n```\n\n## A\n\n```example\n{line}\n```\n");
    assert!(ExamplePage::parse("page", &with("event 12:00 u1")).is_ok());
    for line in ["evnt 12:00 u1", "read 12:00 u1", "event noon u1", "read 12:00 u1 -> count_5m null"] {
        assert!(ExamplePage::parse("page", &with(line)).is_err(), "{line}");
    }
    assert!(ExamplePage::parse("page", &with("event 12:00 u1").replace("```example", "```sh")).is_err());
    let line = ScriptLine::parse("event 12:00 u1 -> late").unwrap();
    assert_eq!(line.partition(), Some(0));
}
