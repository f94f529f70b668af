//! The substring, truncate, split and replace functions of expressions. Each returns `None` if an argument is invalid or a size
//! limit is exceeded.

use featuregrid_protocol::expression::{Regex, SplitLimit};
use featuregrid_protocol::limits::COMPUTED_TEXT_BYTES_MAX;

fn bounded(text: &str) -> Option<&str> {
    (text.len() <= COMPUTED_TEXT_BYTES_MAX).then_some(text)
}

/// The characters at the indexes `start..end`, clamped to the length of the text.
pub(super) fn substring(text: &str, start: i128, end: i128) -> Option<&str> {
    if start < 0 || start > end {
        return None;
    }
    let byte_offset = |char_index: i128| {
        let Ok(char_index) = usize::try_from(char_index) else { return text.len() };
        text.char_indices().nth(char_index).map_or(text.len(), |(offset, _)| offset)
    };
    bounded(&text[byte_offset(start)..byte_offset(end)])
}

/// The longest beginning of the text that has at most `bytes` bytes.
pub(super) fn truncate(text: &str, bytes: i128) -> Option<&str> {
    let end = usize::try_from(bytes.min(text.len() as i128)).ok()?;
    bounded(&text[..text.floor_char_boundary(end)])
}

pub(super) fn split<'t>(text: &'t str, separator: &str, limit: SplitLimit) -> Option<Vec<&'t str>> {
    // An empty separator splits into characters, but also yields an empty part at each end. Drop those.
    let parts = bounded(text)?.split(separator).filter(|part| !part.is_empty() || !separator.is_empty());
    let parts: Vec<_> = parts.collect();
    limit.allows(parts.len()).then_some(parts)
}

pub(super) fn replace(text: &str, old: &str, new: &str) -> Option<String> {
    let count = bounded(text)?.matches(old).count();
    let result_len = text.len() - count * old.len() + count * new.len();
    (result_len <= COMPUTED_TEXT_BYTES_MAX).then(|| text.replace(old, new))
}

pub(super) fn replace_matches(text: &str, pattern: &Regex, replacement: &str) -> Option<String> {
    let bytes = bounded(text)?.as_bytes();
    let mut replaced = Vec::new();
    let mut copied = 0;
    for groups in pattern.captures_iter(bytes) {
        if replaced.len() > COMPUTED_TEXT_BYTES_MAX {
            return None;
        }
        let matched = groups.get(0)?;
        // An empty match can lie inside a character.
        if !text.is_char_boundary(matched.start()) {
            continue;
        }
        replaced.extend_from_slice(&bytes[copied..matched.start()]);
        groups.expand(replacement.as_bytes(), &mut replaced);
        copied = matched.end();
    }

    replaced.extend_from_slice(&bytes[copied..]);
    String::from_utf8(replaced).ok().filter(|replaced| bounded(replaced).is_some())
}
