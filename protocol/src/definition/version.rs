//! Expands `version: 2` at the top of a file into the keys that it stands for.
//!
//! This happens when a file is parsed, before it is merged with others. So the version holds for one file, and every
//! later stage sees only explicit keys. A key that an object has already stays as it is.

use crate::diagnostics::errors::{ErrorCollector, quoted};
use crate::diagnostics::location::{LocatedText, TextLocation};
use crate::format_level::FormatLevel;
use crate::yaml::{YamlNode, YamlValue};

const KEY: &str = "version";

pub(super) fn expand(root: &mut YamlNode, errors: &mut ErrorCollector) {
    let Some(version) = root.take_member(KEY) else { return };
    let Some(word) = version.word("`version`", errors) else { return };
    errors.require_level(FormatLevel::FIVE, word.at, quoted(KEY));
    match word.value.as_str() {
        "1" => {}
        "2" => add_defaults(root, word.at),
        other => errors.add(word.at, format!("`version`: {} is not valid; write `version: 2`", quoted(other))),
    }
}

/// The added keys get the location `at`, so that an error about one of them points to the version.
fn add_defaults(root: &mut YamlNode, at: TextLocation) {
    for (section, objects) in root.entries_mut().into_iter().flatten() {
        for (name, object) in objects.entries_mut().into_iter().flatten() {
            let text = |value: &str| YamlNode::of_text(at, value.to_owned());
            let key = |key: &str| LocatedText { at, value: key.to_owned() };
            let scalars = defaults_of(&section.value, object).into_iter();
            let mut defaults = Vec::from_iter(scalars.map(|(name, value)| (key(name), text(value))));
            if section.value == "sources" && !is_derived(object) {
                let topic = YamlValue::Map(vec![(key("topic"), text(&name.value))]);
                defaults.extend([(key("kafka"), YamlNode { at, value: topic }), (key("format"), text("json"))]);
            }

            defaults.retain(|(key, _)| object.member(&key.value).is_none());
            if let Some(entries) = object.entries_mut() {
                entries.extend(defaults);
            }
        }
    }
}

fn is_derived(source: &YamlNode) -> bool {
    source.member("from").is_some() || source.member("with").is_some()
}

/// Stored definitions may have a version, so these must never change.
fn defaults_of(section: &str, object: &YamlNode) -> Vec<(&'static str, &'static str)> {
    let has = |key| object.member(key).is_some();
    let mut defaults = match section {
        "sources" if is_derived(object) => Vec::new(),
        "sources" if has("row_key") => vec![("keep_before", "auto")],
        "sources" => vec![("reading", "2"), ("push_returns", "all")],
        "tables" if has("kafka") => vec![("keep_before", "auto")],
        "feature_views" => vec![("missing", "empty"), ("max_text_bytes", "auto")],
        "tables" | "joined_views" | "sinks" => Vec::new(),
        _ => return Vec::new(),
    };
    if may_have_pattern(object) {
        defaults.push(("patterns", "characters"));
    }
    defaults
}

fn may_have_pattern(node: &YamlNode) -> bool {
    match &node.value {
        // A variable is substituted later, and may bring any text.
        YamlValue::Scalar(scalar) => ["matches", "capture", "${"].iter().any(|word| scalar.text.contains(word)),
        YamlValue::List(items) => items.iter().any(may_have_pattern),
        YamlValue::Map(entries) => entries.iter().any(|(_, value)| may_have_pattern(value)),
    }
}
