//! Checks docs/reference/definitions.md against the schema and the compiler: each key has a row in the table of its section, each row
//! names a key, and each example compiles.

use std::collections::BTreeSet;

use serde_json::Value;

use super::*;

const PAGE: &str = include_str!("../../../../docs/reference/definitions.md");

/// A table of the page and, in the schema, the section that it describes.
const TABLES: [(&str, &str); 12] = [
    ("File", "file"),
    ("Entities", "entity"),
    ("Sources", "source"),
    ("Fields", "field"),
    ("Derived sources", "derived_source"),
    ("Lookups", "lookup"),
    ("Feature views", "view"),
    ("Derived features", "derived"),
    ("Features", "feature"),
    ("Tables", "table"),
    ("Joined views", "joined_view"),
    ("Joins", "join"),
];

/// Where examples are inserted.
const TEMPLATE: &str = "project: shop
entities:
  user:
    join_keys: [user_id]
sources:
  payments:
    kafka: { topic: payments }
    format: json
    fields:
      user_id: user_id
      type: { path: type, type: text }
      country: country
      amount: { path: amount, type: decimal(2) }
    event_timestamp: created_at
    event_id: id
feature_views:
  spend:
    entity: user
    source: payments
    features:
      total: { count: true, windows: [1h] }
";

/// The rows of all tables under a heading, without headers, as cells.
fn rows(heading: &str) -> Vec<Vec<&'static str>> {
    let is_heading = |line: &&str| line.starts_with('#') && line.trim_start_matches('#').trim() == heading;
    let section = PAGE.lines().skip_while(|line| !is_heading(line)).skip(1).take_while(|line| !line.starts_with('#'));
    let mut lines: Vec<&str> = section.collect();
    // A header is the line before its ruler.
    while let Some(ruler) = lines.iter().position(|line| line.starts_with("|---")) {
        lines.drain(ruler - 1..=ruler);
    }
    let rows = lines.into_iter().filter_map(|line| line.strip_prefix('|')?.strip_suffix('|'));
    let rows: Vec<Vec<&str>> = rows.map(|row| row.split('|').map(str::trim).collect()).collect();
    assert!(!rows.is_empty(), "no table under `{heading}`");
    rows
}

/// The code spans of a cell.
fn codes(cell: &str) -> Vec<&str> {
    cell.split('`').skip(1).step_by(2).collect()
}

/// The keys of a section; those of a map with a fixed form are `outer.inner`.
fn keys(schema: &Value, section: &str) -> BTreeSet<String> {
    let properties = schema["$defs"][section]["properties"].as_object();
    let keys = properties.into_iter().flatten().flat_map(|(key, value)| {
        let inner = value["$ref"].as_str().and_then(|reference| reference.strip_prefix("#/$defs/"));
        match inner.map(|inner| keys(schema, inner)) {
            Some(inner) if !inner.is_empty() => inner.into_iter().map(|inner| format!("{key}.{inner}")).collect(),
            _ => vec![key.clone()],
        }
    });
    keys.collect()
}

/// The template with `example` inserted below the line `parent`, replacing an entry with the same key.
fn with(parent: &str, example: &str) -> String {
    let depth = |line: &str| line.len() - line.trim_start().len();
    let mut lines: Vec<&str> = TEMPLATE.lines().collect();
    let (first, indent) = match lines.iter().position(|line| *line == parent) {
        None => (0, 0),
        Some(at) => (at + 1, depth(parent) + 2),
    };
    let key = example.split_inclusive(':').next().unwrap();
    let siblings = lines[first..].iter().take_while(|line| depth(line) >= indent);
    if let Some(old) = siblings.clone().position(|line| depth(line) == indent && line.trim_start().starts_with(key)) {
        let below = siblings.skip(old + 1).take_while(|line| depth(line) > indent).count();
        lines.drain(first + old..=first + old + below);
    }
    let line = format!("{:indent$}{example}", "");
    lines.insert(first, &line);
    lines.join("\n") + "\n"
}

fn schema() -> Value {
    serde_json::from_str(SCHEMA).unwrap()
}

#[test]
fn each_key_has_a_row_and_each_row_a_key() {
    let schema = schema();
    for (heading, section) in TABLES {
        let described: Vec<&str> = rows(heading).into_iter().flat_map(|row| codes(row[0])).collect();
        let written: BTreeSet<String> = described.iter().map(|key| (*key).to_owned()).collect();
        assert_eq!(written, keys(&schema, section), "`{heading}`");
        // Operators and their parameters have separate rows.
        assert_eq!(described.len(), written.len(), "`{heading}` describes a key twice: {described:?}");
    }
}

#[test]
fn each_example_compiles_and_defaults_are_as_described() {
    for block in PAGE.split("```yaml\n").skip(1) {
        plan(block.split("```").next().unwrap());
    }
    let lines = [("File", ""), ("Entities", "  user:"), ("Sources", "  payments:"), ("Feature views", "  spend:")];
    for (heading, parent) in lines {
        for row in rows(heading) {
            let [key, .., default, _, example] = row[..] else { panic!("{row:?}") };
            if let [example] = codes(example)[..] {
                plan(&with(parent, example));
            }
            if let ([key], [value]) = (&codes(key)[..], &codes(default)[..]) {
                assert_eq!(plan(&with(parent, &format!("{key}: {value}"))), plan(TEMPLATE), "default of {key}");
            }
        }
    }
    let joined = format!("{TEMPLATE}joined_views:\n  both:\n");
    for row in rows("Joined views") {
        let mut keys = vec![codes(row[4])[0], "joins: { paid: spend }", "derived: { n: paid.total_1h }"];
        keys.retain(|key| *key == codes(row[4])[0] || !key.starts_with(codes(row[0])[0]));
        keys.dedup();
        plan(&format!("{joined}    {}", keys.join("\n    ")));
    }
    for row in rows("Tables") {
        let example = codes(row[4])[0];
        let is_topic = example.starts_with("kafka") || example.starts_with("format");
        let origin = if is_topic {
            ["kafka: { topic: users }", "format: json"]
        } else {
            ["files: { connection: c, path: p }", "timestamp: at"]
        };
        let others =
            ["entity: user", "fields: { user_id: id, op: { path: op, type: text } }"].into_iter().chain(origin);
        let others = others.filter(|other| other.split(':').next() != example.split(':').next());
        plan(&format!("{TEMPLATE}tables:\n  users:\n    {example}\n    {}", others.collect::<Vec<_>>().join("\n    ")));
    }
    for row in rows("Joins") {
        plan(&format!(
            "{joined}    joins: {{ paid: spend, other: {} }}\n    derived: {{ n: other.total_1h }}",
            codes(row[4])[0]
        ));
    }
    for row in rows("Fields") {
        plan(&with("    fields:", &format!("example: {}", codes(row[4])[0])));
    }
    for row in rows("Derived features") {
        plan(&with("  spend:", &format!("derived: {{ example: {} }}", codes(row[4])[0])));
    }
    for row in rows("Features") {
        let example = codes(row[row.len() - 1])[0];
        // A row with several operators has an example of the first.
        let first = codes(row[0])[0];
        let all = codes(row[0]);
        let is_of_operators = row.len() == 4;
        for key in if is_of_operators { all } else { vec![first] } {
            let example = example.replacen(&format!("{{ {first}:"), &format!("{{ {key}:"), 1);
            assert!(example.contains(&format!("{key}:")), "{key}: {example}");
            plan(&with("    features:", &format!("example: {example}")));
        }
    }
}

#[test]
fn both_forms_of_a_window_are_the_same() {
    let schema = schema();
    let mut described = BTreeSet::new();
    for row in rows("Windows") {
        let feature =
            |window: &str| plan(&with("    features:", &format!("spend: {{ count: true, windows: [{window}] }}")));
        let short = feature(codes(row[0])[0]);
        let results = codes(row[2]);
        let names: Vec<&str> = short.views[0].features.iter().map(|feature| feature.name.as_str()).collect();
        let own: Vec<&&str> = names.iter().filter(|name| name.starts_with("spend")).collect();
        assert_eq!((own.first(), own.last()), (results.first().as_ref(), results.last().as_ref()), "{row:?}");
        let Some(map) = codes(row[1]).first().copied() else { continue };
        assert_eq!(feature(map), short, "{row:?}");
        let parts = map.trim_matches(['{', '}']).split(", ");
        let written: BTreeSet<String> = parts.map(|part| part.split(':').next().unwrap().trim().to_owned()).collect();
        let section = map.trim_start_matches("{ ").split(':').next().unwrap();
        assert_eq!(written, keys(&schema, section), "{row:?}");
        described.insert(section);
    }
    let windows = schema["$defs"]["window"]["oneOf"].as_array().unwrap().iter();
    let references = windows.filter_map(|window| window["$ref"].as_str()?.strip_prefix("#/$defs/"));
    assert_eq!(described, references.filter(|name| *name != "duration").collect());
}
