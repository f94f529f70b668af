//! Parses the YAML of a definitions file, which must be one document without anchors, aliases, tags or duplicate keys.
//! Its `version` is expanded into the keys that it stands for.

use std::collections::BTreeMap;

use super::version;
use crate::diagnostics::errors::{ErrorCollector, quoted};
use crate::diagnostics::location::{LocatedText, SourceText, TextLocation};
use crate::format_level::FormatLevel;
use crate::limits;
use crate::yaml::{YamlFile, YamlNode, YamlProblem, YamlValue};

const VARIABLE_ADVICE: &str =
    "; inside braces or brackets, a value with a variable needs quotes, as in `{ topic: '${ENV}.payments' }`";

/// The root of the document, or `None` after an error that leaves nothing to check.
pub(super) fn parse(text: &str, errors: &mut ErrorCollector) -> Option<YamlNode> {
    let root = parse_after(text, 0, errors);
    if root.is_none() && errors.is_empty() {
        errors.add(TextLocation::START, "the file is empty; begin with `project: NAME`");
    }
    root
}

/// Like [`parse`], for one of several files, whose line numbers start after `lines_before`. The file may be empty.
pub(super) fn parse_after(text: &str, lines_before: usize, errors: &mut ErrorCollector) -> Option<YamlNode> {
    let file = YamlFile::parse_after(text, lines_before);
    if let Some(at) = file.separating_tab {
        // Older releases cannot parse this, so it is an error until the cluster has been upgraded to format level 3.
        errors.require_level(FormatLevel::THREE, at, "a tab after a colon");
    }

    let problem = file.problems.first();
    let mut root = file.documents.into_iter().next();
    if let Some(root) = &mut root {
        remove_duplicates(root, problem.map(|problem| problem.at), errors);
    }

    if let Some(problem) = problem {
        let line = SourceText::new(text).line(problem.at.line - lines_before);
        let advice = if line.contains("${") { VARIABLE_ADVICE } else { "" };
        errors.add(problem.at, message(&problem.value) + advice);
        return None;
    }
    if let Some(root) = &mut root {
        version::expand(root, errors);
    }
    root
}

fn message(problem: &YamlProblem) -> String {
    let refused = |what: &str| format!("{what} is not allowed in definitions; write the value out");
    match problem {
        YamlProblem::Syntax(why) => {
            format!("this is not valid YAML: {why}; check indentation, quotes and brackets up to here")
        }
        YamlProblem::Alias => refused("an alias"),
        YamlProblem::Anchor { .. } => refused("an anchor"),
        YamlProblem::Tag { .. } => refused("a tag"),
        YamlProblem::TooDeep => {
            format!("this is nested deeper than the limit of {} levels", limits::DEFINITIONS_DEPTH_MAX)
        }
        YamlProblem::CollectionAsKey { .. } => "a key must be a name; lists and maps belong after the `:`".to_owned(),
        YamlProblem::FurtherDocument => {
            "a second YAML document begins here, but a definitions file has only one; remove `---`".to_owned()
        }
    }
}

/// Keeps the first entry of each key and reports the others. Also rejoins split decimal types. `end` is the location of
/// the first YAML problem, if any; map entries from there on are dropped unchecked.
fn remove_duplicates(node: &mut YamlNode, end: Option<TextLocation>, errors: &mut ErrorCollector) {
    match &mut node.value {
        YamlValue::Scalar(_) => {}
        YamlValue::List(nodes) => {
            for node in nodes {
                remove_duplicates(node, end, errors);
            }
        }
        YamlValue::Map(entries) => {
            let mut seen: BTreeMap<String, TextLocation> = BTreeMap::new();
            for (key, mut value) in std::mem::take(entries) {
                if end.is_some_and(|end| value.at >= end) {
                    break;
                }
                remove_duplicates(&mut value, end, errors);
                if let Some((_, before)) = entries.last_mut() {
                    let was_joined = complete_decimal_type(before, &key);
                    if was_joined {
                        continue;
                    }
                }

                if let Some(first) = seen.get(&key.value) {
                    report_duplicate(&key, *first, errors);
                } else {
                    seen.insert(key.value.clone(), key.at);
                    entries.push((key, value));
                }
            }
        }
    }
}

pub(super) fn report_duplicate(key: &LocatedText, first: TextLocation, errors: &mut ErrorCollector) {
    let first = errors.line_name(first);
    errors.add(key.at, format!("{} is defined twice, first in {first}; remove one", quoted(&key.value)));
}

/// Inside braces YAML splits `decimal(38, 2)` at the comma, and takes `2)` for the next key. Joins the two again, so
/// that no type needs quotes. Returns whether `key` was appended to the value `before` it.
fn complete_decimal_type(before: &mut YamlNode, key: &LocatedText) -> bool {
    let YamlValue::Scalar(scalar) = &mut before.value else { return false };
    let halves = [scalar.text.strip_prefix("decimal("), key.value.strip_suffix(')')];
    let is_split = halves.iter().all(|half| half.is_some_and(|digits| digits.trim().parse::<u8>().is_ok()));
    if is_split {
        scalar.text = format!("{}, {}", scalar.text, key.value);
    }
    is_split
}
