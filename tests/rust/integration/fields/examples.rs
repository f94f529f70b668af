//! Runs `tests/data/input/cases` and the manual's examples of input through `featuregrid eval`.

use std::fs;

use serde_json::{Value, json};

use crate::harness::{FinishedCommand, TestFolder};

const CASES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../data/input/cases");
const PAGES: [&str; 2] = ["docs/reference/input.md", "docs/use/formats.md"];

fn eval(definitions: &str, events: &str, spine: &str) -> FinishedCommand {
    FinishedCommand::of(&["eval", definitions, "--events", events, "--spine", spine])
}

/// Each of `expected` has values by feature, and may have `flags` by feature.
fn assert_rows(run: &FinishedCommand, expected: &[Value], context: &str) {
    let context = format!("{context}\n{}{}", run.stdout, run.stderr);
    assert_eq!((run.code, run.stdout.lines().count()), (Some(0), expected.len()), "{context}");
    for (line, expected) in run.stdout.lines().zip(expected) {
        let row: Value = serde_json::from_str(line).expect("a row is JSON");
        for (name, want) in expected.as_object().expect("values by name").iter().filter(|(name, _)| *name != "flags") {
            let got = &row["features"][name];
            assert!(got == want || want.is_number() && got.as_f64() == want.as_f64(), "{name}: {context}");
            if let Some(flags) = expected["flags"].get(name) {
                assert_eq!(&row["flags"][name], flags, "{name}: {context}");
            }
        }
    }
}

#[test]
fn cases_are_right_after_the_fix_and_explained_before_it() {
    let cases: Vec<_> = fs::read_dir(CASES).unwrap().map(|entry| entry.unwrap().path()).collect();
    assert!(cases.len() >= 10);
    for case in cases {
        let file = |name: &str| case.join(name).display().to_string();
        let run = |definitions: &str| eval(&file(definitions), &file("events.jsonl"), &file("spine.jsonl"));
        let expected: Vec<Value> = serde_json::from_slice(&fs::read(file("expected.json")).unwrap()).unwrap();
        let fixed = run("fixed.yaml");
        assert_rows(&fixed, &expected, &file("fixed.yaml"));
        let first = run("definitions.yaml");
        assert!(first.stdout == fixed.stdout || first.stderr.contains("events.jsonl:"), "{case:?}: {}", first.stderr);
    }
}

/// Completes the settings of an example. Those of the view begin at `where` or `features`.
fn definitions(settings: &str, key: &str) -> String {
    let view_at = settings.find("\nwhere:").or(settings.find("\nfeatures:")).expect("an example has features");
    let (source, view) = settings.split_at(view_at);
    let format = if source.contains("format:") { "" } else { "format: json" };
    let source = format!("\nkafka: {{ topic: t }}\n{format}\n{source}").replace('\n', "\n    ");
    let view = format!("\nentity: e\nsource: s{view}").replace('\n', "\n    ");
    format!(
        "project: p\nentities: {{ e: {{ join_keys: [{key}] }} }}\nsources:\n  s:{source}\nfeature_views:\n  v:{view}"
    )
}

/// An example is three blocks: `yaml`, `jsonl`, and `text` with reads (`KEY=VALUE -> {...}`) and messages.
#[test]
fn examples_of_the_page_hold() {
    let page =
        PAGES.map(|page| fs::read_to_string(format!("{}/../../{page}", env!("CARGO_MANIFEST_DIR"))).unwrap()).concat();
    let blocks: Vec<_> = page.split("```").skip(1).step_by(2).filter_map(|block| block.split_once('\n')).collect();
    let mut examples = 0;
    for blocks in blocks.windows(3) {
        let [("yaml", settings), ("jsonl", events), ("text", results)] = blocks else { continue };
        let mut key = "";
        let mut spine = String::new();
        let mut expected = Vec::new();
        for (entity, values) in results.lines().filter_map(|line| line.split_once(" -> ")) {
            let (name, value) = entity.split_once('=').unwrap();
            key = name;
            spine += &format!("{}\n", json!({name: value, "as_of": "2026-01-15T12:30:00Z"}));
            expected.push(serde_json::from_str(values).unwrap());
        }
        let folder = TestFolder::new();
        let definitions = folder.write("definitions.yaml", &definitions(settings, key));
        let run = eval(&definitions, &folder.write("events.jsonl", events), &folder.write("spine.jsonl", &spine));
        assert_rows(&run, &expected, settings);
        for message in results.lines().filter(|line| !line.contains(" -> ")) {
            assert!(run.stderr.contains(message), "{message}\n{}", run.stderr);
        }
        examples += 1;
    }
    assert!(examples >= 12);
    assert_eq!(examples, page.matches("```jsonl").count(), "an example lacks one of its blocks");
}
