//! Rewrites definitions so that they reach nothing outside of a chaos run.

use std::fmt::Write as _;

use featuregrid_protocol::yaml::{YamlFile, YamlNode, YamlStyle, YamlValue};
use serde_json::json;

/// The name of the connection that all file-backed tables use during a run.
pub(super) const CONNECTION: &str = "chaos";

pub(super) fn topic(run: &str, source: &str) -> String {
    format!("{run}-{source}")
}

pub(super) fn table_file(table: &str) -> String {
    format!("{table}.jsonl")
}

/// Returns the definitions without their sinks, and with the topics and table files of the run named `run`. `text` must
/// be valid definitions.
pub(super) fn rewrite(text: &str, run: &str) -> String {
    let mut out = String::new();
    if let Some(root) = YamlFile::parse(text.trim_start_matches('\u{feff}')).documents.first() {
        write_node(root, &[], run, &mut out);
    }
    out
}

/// Appends `node` to `out` as block-style YAML, in which each scalar keeps its meaning. `path` lists the keys that lead
/// to the node.
fn write_node(node: &YamlNode, path: &[&str], run: &str, out: &mut String) {
    let indent = "  ".repeat(path.len());
    let inline = match (path, &node.value) {
        (["sources" | "tables", source, "kafka", "topic"], _) => json!(topic(run, source)).to_string(),
        (["tables", _, "files", "connection"], _) => CONNECTION.to_owned(),
        (["tables", table, "files", "path"], _) => table_file(table),
        (_, YamlValue::Scalar(scalar)) if scalar.style == YamlStyle::Plain && !scalar.text.contains('\n') => {
            scalar.text.clone()
        }
        (_, YamlValue::Scalar(scalar)) => json!(scalar.text).to_string(),
        (_, YamlValue::List(items)) if items.is_empty() => "[]".to_owned(),
        (_, YamlValue::Map(entries)) if entries.is_empty() => "{}".to_owned(),
        (_, YamlValue::List(items)) => {
            for item in items {
                let _ = write!(out, "\n{indent}-");
                write_node(item, &[path, &["-"]].concat(), run, out);
            }
            return;
        }
        (_, YamlValue::Map(entries)) => {
            // Omit the top-level `sinks` section.
            for (key, value) in entries.iter().filter(|(key, _)| !path.is_empty() || key.value != "sinks") {
                let _ = write!(out, "\n{indent}{}:", json!(key.value));
                write_node(value, &[path, &[key.value.as_str()]].concat(), run, out);
            }
            return;
        }
    };
    let _ = write!(out, " {inline}");
}

#[cfg(test)]
mod tests {
    use featuregrid_protocol::definition::compile;
    use featuregrid_protocol::ids::ControlIndex;
    use featuregrid_protocol::plan::SourceKind;

    use super::*;

    #[test]
    fn only_topics_files_and_sinks_change() {
        let text = include_str!("../../../../docs/examples/tables.yaml").replace("decimal(2)", "decimal(38, 2)")
            + "sinks:\n  out: { trigger: event, features: [spend], kafka: { topic: out } }\n";
        let mut expected = compile(&text, "before", None, ControlIndex(0)).unwrap();
        let plan = compile(&rewrite(&text, "run"), "after", None, ControlIndex(0)).unwrap();
        for source in &mut expected.sources {
            let files = match &mut source.kind {
                SourceKind::Table(table) => table.files.as_mut(),
                SourceKind::Events | SourceKind::ChangingRows(..) | SourceKind::Derived(_) => None,
            };
            match files {
                Some(files) => (files.connection, files.path) = ("chaos".to_owned(), format!("{}.jsonl", source.name)),
                None => source.topic = format!("run-{}", source.name),
            }
        }
        assert_eq!(
            (&plan.sources, &plan.views, &plan.joined_views),
            (&expected.sources, &expected.views, &expected.joined_views)
        );
        assert_eq!((plan.sinks.len(), expected.sinks.len()), (0, 1));
    }
}
