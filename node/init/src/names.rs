//! Turns the names of columns into identifiers, and any text into YAML.

use featuregrid_protocol::definition::RESERVED;
use serde_json::Value;

/// Leaves room for the suffixes of features within the limit of names.
const NAME_CHARS_MAX: usize = 64;

/// Converts text to an identifier; `None` if the text has no ASCII letter or digit. A valid name is left unchanged, so
/// that the same file can supply the keys of a training set.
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
    // In camel case, the last word begins at the last capital that follows a lower-case character.
    let mut start = 0;
    let mut follows_lowercase = false;
    for (at, character) in word.char_indices() {
        if follows_lowercase && character.is_uppercase() {
            start = at;
        }
        follows_lowercase = character.is_lowercase();
    }
    word[start..].to_lowercase()
}

/// Writes a YAML string. The text is quoted unless every YAML parser would read it literally.
pub(crate) fn scalar(text: &str) -> String {
    const KEYWORDS: [&str; 9] = ["true", "false", "null", "yes", "no", "on", "off", "y", "n"];
    let is_plain = text.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
        && text.chars().all(|c| c.is_ascii_alphanumeric() || "_./-".contains(c))
        && !KEYWORDS.contains(&text.to_lowercase().as_str());
    if is_plain {
        return text.to_owned();
    }

    // JSON does not escape these characters, but YAML rejects them or treats them as line breaks.
    let escape =
        |c: char| match c.is_control() || matches!(c, '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}') {
            true => format!("\\u{:04x}", u32::from(c)),
            false => c.to_string(),
        };
    Value::from(text).to_string().chars().map(escape).collect()
}

/// Writes a field path in YAML: joined with dots, or as a list if a name is empty or contains a dot.
pub(crate) fn path(names: &[String]) -> String {
    if names.iter().all(|name| !name.is_empty() && !name.contains('.')) {
        return scalar(&names.join("."));
    }
    format!("[{}]", names.iter().map(|name| scalar(name)).collect::<Vec<_>>().join(", "))
}
