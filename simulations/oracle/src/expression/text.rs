//! Parts and replacements of texts, character by character. `None` is an invalid result.

use featuregrid_protocol::expression::{ExpressionFunction, character_pattern};
use featuregrid_protocol::limits::COMPUTED_TEXT_BYTES_MAX;

use super::ReferenceValue::{self, Number, Text};

pub(super) fn fits(text: &str) -> bool {
    text.len() <= COMPUTED_TEXT_BYTES_MAX
}

pub(super) fn edit(function: &ExpressionFunction, values: &[ReferenceValue]) -> Option<String> {
    let edited = match (function, values) {
        (ExpressionFunction::Substring, [Text(text), Number(start)]) => substring(text, *start, i128::MAX)?,
        (ExpressionFunction::Substring, [Text(text), Number(start), Number(end)]) => substring(text, *start, *end)?,
        (ExpressionFunction::Truncate, [Text(text), Number(bytes @ 0..)]) => {
            let fitting =
                text.char_indices().take_while(|(at, character)| (at + character.len_utf8()) as i128 <= *bytes);
            fitting.map(|(_, character)| character).collect()
        }
        (_, [Text(text), ..]) if !fits(text) => return None,
        (ExpressionFunction::Replace, [Text(text), Text(old), Text(new)]) if old.is_empty() => {
            text.chars().fold(new.clone(), |before, character| before + &String::from(character) + new)
        }
        (ExpressionFunction::Replace, [Text(text), Text(old), Text(new)]) => parts(text, old).join(new),
        (ExpressionFunction::ReplaceMatches, [Text(text), Text(old), Text(new)]) => {
            let pattern = character_pattern(old).ok()?;
            let mut edited = text.clone().into_bytes();
            for groups in pattern.captures_iter(text.as_bytes()).collect::<Vec<_>>().iter().rev() {
                let matched = groups.get(0)?.range();
                if text.is_char_boundary(matched.start) {
                    let mut expanded = Vec::new();
                    groups.expand(new.as_bytes(), &mut expanded);
                    edited.splice(matched, expanded);
                }
            }
            String::from_utf8(edited).ok()?
        }
        _ => return None,
    };
    fits(&edited).then_some(edited)
}

pub(super) fn split(text: &str, separator: &str) -> Option<Vec<String>> {
    fits(text).then(|| parts(text, separator))
}

fn substring(text: &str, start: i128, end: i128) -> Option<String> {
    let inside = (0..).zip(text.chars()).filter(|(at, _)| (start..end).contains(at));
    (0 <= start && start <= end).then(|| inside.map(|(_, character)| character).collect())
}

fn parts(text: &str, separator: &str) -> Vec<String> {
    if separator.is_empty() {
        return text.chars().map(String::from).collect();
    }
    let mut parts = Vec::new();
    let mut current = String::new();
    for character in text.chars() {
        current.push(character);
        if let Some(part) = current.strip_suffix(separator) {
            parts.push(part.to_owned());
            current.clear();
        }
    }
    parts.push(current);
    parts
}
