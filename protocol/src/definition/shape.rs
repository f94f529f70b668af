//! Typed access to the YAML tree, with syntax checks: sections with known keys, names, durations and paths.
//!
//! A word is the text of a scalar with its location. Parameters named `what` say how error messages refer to the value.

use std::ops::RangeInclusive;

use crate::diagnostics::errors::{ErrorCollector, quoted};
use crate::diagnostics::location::{LocatedText, TextLocation, YamlStyle};
use crate::format_level::FormatLevel;
use crate::limits;
use crate::time::Span;
use crate::yaml::{YamlNode, YamlScalar, YamlValue};

/// Keywords and reserved words of the Common Expression Language (CEL), which are not allowed as names.
pub const RESERVED: [&str; 21] = [
    "true",
    "false",
    "null",
    "in",
    "as",
    "break",
    "const",
    "continue",
    "else",
    "for",
    "function",
    "if",
    "import",
    "let",
    "loop",
    "package",
    "namespace",
    "return",
    "var",
    "void",
    "while",
];

/// The message for keys that are planned but not implemented.
pub(super) const NOT_SUPPORTED: &str = "is not supported yet; remove it";

/// The known keys of an object or a feature: its own, and those of its metadata.
macro_rules! with_metadata {
    ($($key:literal),* $(,)?) => {
        &[$($key,)* "description", "owner", "tags", "protected", "deprecated"]
    };
}
pub(super) use with_metadata;

pub(super) const METADATA_KEYS: &[&str] = with_metadata![];

/// The members of an object or a feature, except for its metadata.
pub(super) fn without_metadata(node: &YamlNode) -> impl Iterator<Item = (&str, &YamlNode)> {
    node.members().filter(|(key, _)| !METADATA_KEYS.contains(key))
}

/// The keys of one kind of section.
pub(super) struct SectionKeys {
    pub(super) known: &'static [&'static str],
    /// Unsupported keys that users may try, each with advice.
    pub(super) unsupported: &'static [(&'static str, &'static str)],
}

/// A YAML map and its name in messages.
pub(super) struct YamlSection<'n> {
    /// The section's name in messages, such as "feature `total`".
    owner: String,
    at: TextLocation,
    pub(super) entries: &'n [(LocatedText, YamlNode)],
}

impl<'n> YamlSection<'n> {
    /// Opens a map with any keys. `at` is the location of its owner's name.
    pub(super) fn open(
        node: &'n YamlNode,
        at: TextLocation,
        owner: impl Into<String>,
        errors: &mut ErrorCollector,
    ) -> Option<Self> {
        let owner = owner.into();
        match &node.value {
            YamlValue::Map(entries) if !entries.is_empty() => Some(Self { owner, at, entries }),
            YamlValue::Map(_) => reject(errors, at, format!("{owner} is empty")),
            _ if node.is_empty() => reject(errors, at, format!("{owner} is empty")),
            _ => reject(errors, node.at, format!("{owner}: expected `key: value` lines, or {{ key: value }}")),
        }
    }

    /// Opens a map, and reports every key that `keys` does not list as known.
    pub(super) fn with_keys(
        node: &'n YamlNode,
        at: TextLocation,
        owner: impl Into<String>,
        keys: &SectionKeys,
        errors: &mut ErrorCollector,
    ) -> Option<Self> {
        let section = Self::open(node, at, owner, errors)?;
        for (key, _) in section.entries {
            let name = key.value.as_str();
            if let Some((_, advice)) = keys.unsupported.iter().find(|(absent, _)| *absent == name) {
                errors.add(key.at, format!("{}: `{name}` {advice}", section.owner));
            } else if !keys.known.contains(&name) {
                let message = format!("{}: unknown key {}", section.owner, quoted(name));
                errors.add_unknown(key.at, message, name, keys.known.iter().copied());
            }
        }
        Some(section)
    }

    pub(super) fn get(&self, key: &str) -> Option<&'n YamlNode> {
        self.entries.iter().find(|(word, _)| word.value == key).map(|(_, node)| node)
    }

    /// Returns a required key. `example` is shown if it is missing.
    pub(super) fn require(&self, key: &str, example: &str, errors: &mut ErrorCollector) -> Option<&'n YamlNode> {
        let node = self.get(key);
        if node.is_none() {
            errors.add(self.at, format!("{}: `{key}` is missing; add, for example, `{example}`", self.owner));
        }
        node
    }

    /// The text of an optional key.
    pub(super) fn text(&self, key: &str, errors: &mut ErrorCollector) -> Option<LocatedText> {
        self.get(key)?.word(&self.label(key), errors)
    }

    pub(super) fn count(
        &self,
        key: &str,
        allowed: RangeInclusive<usize>,
        errors: &mut ErrorCollector,
    ) -> Option<usize> {
        let word = self.text(key, errors)?;
        word.value.parse().ok().filter(|count| allowed.contains(count)).or_else(|| {
            let (least, most) = allowed.into_inner();
            reject(errors, word.at, format!("{}: write a whole number from {least} to {most}", self.label(key)))
        })
    }

    /// How messages name a key of this section.
    pub(super) fn label(&self, key: &str) -> String {
        format!("{}, `{key}`", self.owner)
    }
}

impl YamlNode {
    /// Whether the value is omitted or `null`.
    pub(super) fn is_empty(&self) -> bool {
        let YamlValue::Scalar(YamlScalar { text, style: YamlStyle::Plain, .. }) = &self.value else { return false };
        matches!(text.as_str(), "" | "~" | "null")
    }

    /// Expects a non-empty scalar.
    pub(super) fn word(&self, what: &str, errors: &mut ErrorCollector) -> Option<LocatedText> {
        match &self.value {
            YamlValue::Scalar(_) if self.is_empty() => reject(errors, self.at, format!("{what} is empty")),
            YamlValue::Scalar(scalar) => Some(LocatedText { at: self.at, value: scalar.text.clone() }),
            _ => reject(errors, self.at, format!("{what}: expected one value, not a list or map")),
        }
    }

    /// Expects a non-empty list.
    pub(super) fn list(&self, what: &str, example: &str, errors: &mut ErrorCollector) -> Option<&[YamlNode]> {
        match &self.value {
            YamlValue::List(nodes) if !nodes.is_empty() => Some(nodes),
            _ => reject(errors, self.at, format!("{what}: expected a list, for example {example}")),
        }
    }
}

/// Checks that a name is valid in expressions and result names. Returns false after reporting an error.
pub(super) fn check_name(word: &LocatedText, what: &str, errors: &mut ErrorCollector) -> bool {
    let name = word.value.as_str();
    let has_valid_start = name.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_');
    let has_valid_characters = name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    if !(has_valid_start && has_valid_characters) {
        let advice = "letters, digits and `_`, and do not start with a digit";
        errors.add(word.at, format!("{} is not a valid name for {what}; use {advice}", quoted(name)));
    } else if name.len() > limits::NAME_CHARS_MAX {
        errors.add(word.at, format!("the name of {what} can have at most {} characters", limits::NAME_CHARS_MAX));
    } else if RESERVED.contains(&name) {
        errors.add(word.at, format!("`{name}` is reserved in expressions; choose another name for {what}"));
    } else {
        return true;
    }
    false
}

/// Parses a boolean in one of YAML's spellings.
pub(super) fn truth(word: &LocatedText, errors: &mut ErrorCollector) -> Option<bool> {
    if matches!(word.value.as_str(), "True" | "TRUE" | "False" | "FALSE") {
        // Older releases accept only lower case.
        errors.require_level(FormatLevel::THREE, word.at, format!("`{}` with a capital letter", word.value));
        return Some(word.value.starts_with('T'));
    }
    word.value.parse().ok()
}

/// Parses a duration and checks its upper limit.
pub(super) fn duration(word: &LocatedText, what: &str, errors: &mut ErrorCollector) -> Option<Span> {
    match Span::parse(&word.value) {
        Ok(span) if span <= limits::DURATION_MAX => Some(span),
        Ok(_) => reject(
            errors,
            word.at,
            format!("{what}: {} is longer than the limit of {}", word.value, limits::DURATION_MAX),
        ),
        Err(_) => {
            let advice = match in_known_unit(&word.value) {
                Some(span) => format!("did you mean {span}?"),
                None => "write a whole number and one of us, ms, s, m, h, d, for example 5m".to_owned(),
            };
            reject(errors, word.at, format!("{what}: {} is not a duration; {advice}", quoted(&word.value)))
        }
    }
}

/// Parses a duration in the units of pandas or SQL, such as `5 minutes`, in order to suggest the right spelling.
fn in_known_unit(text: &str) -> Option<Span> {
    let (count, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit())?);
    let seconds = match unit.trim().to_lowercase().trim_end_matches('s') {
        "sec" | "second" => 1,
        "min" | "minute" => 60,
        "h" | "hr" | "hour" => 3600,
        "d" | "day" => 86_400,
        "w" | "week" => 7 * 86_400,
        _ => return None,
    };
    Span::seconds(seconds).0.checked_mul(count.parse().ok()?).map(Span)
}

/// Parses a non-zero duration within bounds. `noun` names it in messages: "a window".
pub(super) fn nonzero_duration(
    word: &LocatedText,
    noun: &str,
    example: &str,
    what: &str,
    errors: &mut ErrorCollector,
) -> Option<Span> {
    match duration(word, what, errors)? {
        Span(0) => {
            reject(errors, word.at, format!("{what}: {noun} must be longer than 0; write, for example, {example}"))
        }
        span => Some(span),
    }
}

/// Splits `a.b.c` into segments.
pub(super) fn path(word: &LocatedText, what: &str, errors: &mut ErrorCollector) -> Option<Vec<String>> {
    let steps: Vec<String> = word.value.split('.').map(str::to_owned).collect();
    if steps.iter().any(String::is_empty) {
        return reject(
            errors,
            word.at,
            format!("{what}: {} is not a path; write names separated by `.`", quoted(&word.value)),
        );
    }
    if steps.len() > limits::PATH_STEPS_MAX {
        return reject(errors, word.at, format!("{what}: a path can have at most {} names", limits::PATH_STEPS_MAX));
    }
    Some(steps)
}

/// Reports an error and returns `None`.
pub(super) fn reject<T>(errors: &mut ErrorCollector, at: TextLocation, message: impl Into<String>) -> Option<T> {
    errors.add(at, message);
    None
}
