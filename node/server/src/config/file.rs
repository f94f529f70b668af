//! Parses a configuration file: the subset of YAML with sections, keys and scalar values.

use std::collections::BTreeSet;

use featuregrid_base::secrets::printable_name;
use featuregrid_protocol::diagnostics::location::{LocatedText, LocatedValue, TextLocation, YamlStyle};
use featuregrid_protocol::yaml::{YamlFile, YamlNode, YamlProblem, YamlValue};

/// The maximum nesting: sections, their keys, and the keys of a table such as `kafka.settings`.
const DEPTH_MAX: usize = 3;
const TOO_DEEP: &str = "this is nested too deeply; a configuration consists of sections with keys";
const NO_LISTS: &str = "lists are not supported; separate multiple values with commas";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ConfigEntry {
    /// `section.key`.
    pub(super) name: String,
    /// The value, or `None` for YAML's null (`~`).
    pub(super) value: Option<String>,
    /// The location of the key.
    pub(super) at: TextLocation,
}

/// Reads `section: { key: value }`, in order of the file. The error is the first one in the file.
pub(super) fn parse(text: &str) -> Result<Vec<ConfigEntry>, LocatedText> {
    let file = YamlFile::parse(text);
    let mut entries = Vec::new();
    let mut seen = BTreeSet::new();
    let wrong_shape = file.documents.iter().try_for_each(|root| collect(root, &[], &mut seen, &mut entries)).err();

    let problems = file.problems.iter().filter_map(|problem| refusal(problem, &entries));
    let first_error = problems.chain(wrong_shape).min_by_key(|error| error.at);
    first_error.map_or(Ok(entries), Err)
}

/// Adds the entries below `node` to `entries`. `path` lists the keys that lead to the node.
fn collect(
    node: &YamlNode,
    path: &[&LocatedText],
    seen: &mut BTreeSet<String>,
    entries: &mut Vec<ConfigEntry>,
) -> Result<(), LocatedText> {
    let refused = |why: &str| Err(LocatedText { at: node.at, value: why.to_owned() });
    match (&node.value, path.last()) {
        (YamlValue::List(_), _) => refused(NO_LISTS),
        (YamlValue::Map(_), _) if path.len() == DEPTH_MAX => refused(TOO_DEEP),
        (YamlValue::Map(map), _) => {
            for (key, child) in map {
                let child_path = [path, &[key]].concat();
                collect(child, &child_path, seen, entries)?;
            }
            Ok(())
        }
        // A file of nothing but comments is one empty scalar.
        (YamlValue::Scalar(scalar), None) if scalar.text.is_empty() => Ok(()),
        (YamlValue::Scalar(_), None) => refused(
            "a configuration consists of sections with keys; write, for example, `node:`, and below it `  ranges: 256`",
        ),
        (YamlValue::Scalar(scalar), Some(key)) => {
            let name = path.iter().map(|key| key.value.as_str()).collect::<Vec<_>>().join(".");
            let is_new = seen.insert(name.clone());
            if !is_new {
                let name = printable_name(&name);
                return Err(LocatedText { at: key.at, value: format!("`{name}` is set twice; remove one") });
            }

            let is_null = scalar.style == YamlStyle::Plain && matches!(scalar.text.as_str(), "" | "~" | "null");
            entries.push(ConfigEntry { name, value: (!is_null).then(|| scalar.text.clone()), at: key.at });
            Ok(())
        }
    }
}

/// The error for a problem that the YAML parser found. Returns `None` for harmless ones: anchors and tags on maps, and
/// extra documents without entries.
fn refusal(problem: &LocatedValue<YamlProblem>, entries: &[ConfigEntry]) -> Option<LocatedText> {
    let why: &str = match &problem.value {
        YamlProblem::Syntax(why) => &format!("this is not valid YAML: {why}; check indentation and quotes up to here"),
        YamlProblem::Alias => "aliases are not supported; write the value out",
        YamlProblem::CollectionAsKey { is_list: true } => NO_LISTS,
        YamlProblem::CollectionAsKey { is_list: false } | YamlProblem::TooDeep => TOO_DEEP,
        YamlProblem::Anchor { is_on_scalar: true } | YamlProblem::Tag { is_on_scalar: true } => {
            "anchors and tags are not supported; write the value out"
        }
        YamlProblem::FurtherDocument if entries.first().is_some_and(|entry| entry.at < problem.at) => {
            "a second YAML document begins here, but a configuration has only one; remove `---`"
        }
        YamlProblem::Anchor { .. } | YamlProblem::Tag { .. } | YamlProblem::FurtherDocument => return None,
    };
    Some(LocatedText { at: problem.at, value: why.to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_have_line_and_column() {
        let entries = parse("# a comment\nnode:\n  ranges: 64\n  data: ~\nkafka: { brokers: 'a:1,b:2' }\n").unwrap();
        let shown: Vec<_> =
            entries.iter().map(|it| (it.name.as_str(), it.value.as_deref(), it.at.line, it.at.column)).collect();
        let wanted =
            [("node.ranges", Some("64"), 3, 3), ("node.data", None, 4, 3), ("kafka.brokers", Some("a:1,b:2"), 5, 10)];
        assert_eq!(shown, wanted);
        assert_eq!(parse("# nothing\n"), Ok(Vec::new()));
        assert_eq!(parse(""), Ok(Vec::new()));
    }

    #[test]
    fn dots_in_a_table_stay() {
        let entries = parse("kafka:\n  settings:\n    sasl.password: ''\n").unwrap();
        assert_eq!((entries[0].name.as_str(), entries[0].value.as_deref()), ("kafka.settings.sasl.password", Some("")));
    }

    #[test]
    fn other_yaml_is_refused_with_its_line() {
        for (text, line) in [
            ("node:\n  ranges: [1, 2]\n", 2),
            ("node:\n  ranges: &a 1\n", 2),
            ("node:\n  ranges: 1\n  ranges: 2\n", 3),
            ("just words\n", 1),
            ("node:\n ranges: 1\n   data: 2\n", 3),
            ("a: { b: { c: { d: 1 } } }\n", 1),
        ] {
            assert_eq!(parse(text).map_err(|wrong| wrong.at.line), Err(line), "{text}");
        }
    }
}
