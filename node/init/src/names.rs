//! Turns the names of columns into identifiers, and any text into YAML.

use featuregrid_protocol::definition::RESERVED;
use serde_json::Value;

/// Leaves room for the suffixes of features within the limit of names.
const NAME_CHARS_MAX: usize = 64;

/// A valid name stays as it is, so that the column is also a column of a spine. `None` if it has no ASCII letter or digit.
pub(crate) fn identifier(text: &str) -> Option<String> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let parts = text.split(|c| !is_allowed(c)).filter(|part| !part.is_empty());
    let mut name = parts.collect::<Vec<_>>().join("_");
    if name != text {
        name.make_ascii_lowercase();
    }
    name.truncate(NAME_CHARS_MAX);
    if name.starts_with(|c: char| c.is_ascii_digit()) {
        name.insert(0, '_');
    }
    if RESERVED.contains(&name.as_str()) {
        name.push('_');
    }
    name.contains(|c: char| c.is_ascii_alphanumeric()).then_some(name)
}

/// The last word of a name in lower case: `id` for `userId`, `user_id` and `User ID`.
pub(crate) fn last_word(name: &str) -> String {
    let word = name.rsplit(|c: char| !c.is_alphanumeric()).find(|word| !word.is_empty()).unwrap_or_default();
    let pairs = word.char_indices().skip(1).zip(word.chars());
    let start = pairs.filter(|((_, c), before)| c.is_uppercase() && before.is_lowercase()).last();
    word[start.map_or(0, |((at, _), _)| at)..].to_lowercase()
}

/// In quotes, unless every reader of YAML takes it for this text.
pub(crate) fn scalar(text: &str) -> String {
    const KEYWORDS: [&str; 9] = ["true", "false", "null", "yes", "no", "on", "off", "y", "n"];
    let is_plain = text.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
        && text.chars().all(|c| c.is_ascii_alphanumeric() || "_./-".contains(c))
        && !KEYWORDS.contains(&text.to_lowercase().as_str());
    if is_plain {
        return text.to_owned();
    }
    // JSON leaves these as they are, but YAML refuses them or ends a line there.
    let escape =
        |c: char| match c.is_control() || matches!(c, '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}') {
            true => format!("\\u{:04x}", u32::from(c)),
            false => c.to_string(),
        };
    Value::from(text).to_string().chars().map(escape).collect()
}

/// With dots if no name has one.
pub(crate) fn path(names: &[String]) -> String {
    if names.iter().all(|name| !name.is_empty() && !name.contains('.')) {
        return scalar(&names.join("."));
    }
    format!("[{}]", names.iter().map(|name| scalar(name)).collect::<Vec<_>>().join(", "))
}
