//! Remembers the *shapes* of JSON values, which are their keys, brackets and nulls. Warnings about names depend only on
//! the shape. Most files have few shapes, so few of their rows need to be parsed for these warnings.

use std::collections::HashSet;

use serde::de::IgnoredAny;

use super::cell::{json_in_text, resembles_null};

/// The limit for the remembered shapes. If keys are data, such as product ids, each row has a shape of its own.
const SHAPE_BYTES_MAX: usize = 1 << 20;

#[derive(Default)]
pub(crate) struct SeenShapes {
    shapes: HashSet<Vec<u8>>,
    bytes: usize,
    /// The shape of the last row that was looked up.
    last: Vec<u8>,
}

impl SeenShapes {
    pub(crate) fn has_shape_of(&mut self, json: &str) -> bool {
        self.last.clear();
        write_shape(json.as_bytes(), &mut self.last);
        self.shapes.contains(&self.last)
    }

    pub(crate) fn remember_last(&mut self) {
        if self.bytes >= SHAPE_BYTES_MAX {
            self.shapes.clear();
            self.bytes = 0;
        }
        self.bytes += self.last.len();
        self.shapes.insert(self.last.clone());
    }
}

/// Appends the keys and brackets of `json`, the `n` of each null and the `N` of each bare `NaN`, and an `e` for each
/// text that resembles null.
fn write_shape(mut json: &[u8], shape: &mut Vec<u8>) {
    while let [byte, rest @ ..] = json {
        json = match byte {
            b'"' => {
                let (text, after) = json.split_at(quoted_length(json));
                if after.trim_ascii_start().starts_with(b":") {
                    shape.extend_from_slice(text);
                } else if resembles_null(text) {
                    shape.push(b'e');
                } else if text.get(1).is_some_and(|first| b"{[ \\".contains(first)) {
                    // A backslash may begin an escaped line break or quote before the first bracket.
                    write_shape_of_text(text, shape);
                }
                after
            }
            b'{' | b'}' | b'[' | b']' | b'n' | b'N' => {
                shape.push(*byte);
                rest
            }
            _ => rest,
        };
    }
}

/// Appends the shape of the JSON that the string `quoted` holds, if any. Invalid JSON causes no warning, so it must
/// not share a shape with valid JSON.
fn write_shape_of_text(quoted: &[u8], shape: &mut Vec<u8>) {
    if let Some(text) = str::from_utf8(quoted).ok().and_then(json_in_text)
        && serde_json::from_str::<IgnoredAny>(&text).is_ok()
    {
        shape.push(b't');
        write_shape(text.as_bytes(), shape);
    }
}

/// The length of the string at the start of `json`, with its quotes.
fn quoted_length(json: &[u8]) -> usize {
    let mut at = 1;
    while let Some(byte) = json.get(at) {
        match byte {
            b'"' => return at + 1,
            b'\\' => at += 2,
            _ => at += 1,
        }
    }
    json.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_same_shape(first: &str, second: &str) -> bool {
        let mut shapes = SeenShapes::default();
        assert!(!shapes.has_shape_of(first));
        shapes.remember_last();
        shapes.has_shape_of(second)
    }

    #[test]
    fn values_and_spacing_are_not_part_of_a_shape() {
        assert!(is_same_shape(r#"{"a":1,"b":{"c":"x"}}"#, r#"{"a" : true, "b": {"c": "\"n\":{\\"}}"#));
    }

    #[test]
    fn keys_nesting_and_nulls_are_part_of_a_shape() {
        for other in [r#"{"a":{"B":1},"c":1}"#, r#"{"a":{"b":1,"c":1}}"#, r#"{"a":{"b":null},"c":1}"#, r#"{"a\"#] {
            assert!(!is_same_shape(r#"{"a":{"b":1},"c":1}"#, other), "{other}");
        }
    }

    #[test]
    fn bare_nan_has_another_shape_than_a_number() {
        assert!(!is_same_shape(r#"{"a":1}"#, r#"{"a":NaN}"#));
        assert!(!is_same_shape(r#"{"a":"{\"b\":NaN}"}"#, r#"{"a":"{\"B\":NaN}"}"#));
    }

    #[test]
    fn json_in_a_text_is_part_of_a_shape() {
        assert!(is_same_shape(r#"{"a":"{\"b\":1}"}"#, r#"{"a":"{\"b\":2}"}"#));
        assert!(!is_same_shape(r#"{"a":"{\"b\":1}"}"#, r#"{"a":"{\"B\":1}"}"#));
    }

    #[test]
    fn json_in_a_text_may_begin_with_a_line_break() {
        assert!(!is_same_shape(r#"{"a":"\n\t{\"b\":1}"}"#, r#"{"a":"\n\t{\"B\":1}"}"#));
    }

    #[test]
    fn invalid_json_in_a_text_does_not_hide_valid_json() {
        assert!(!is_same_shape(r#"{"a":"{\"B\":}"}"#, r#"{"a":"{\"B\":1}"}"#));
    }

    #[test]
    fn remembered_shapes_are_bounded() {
        let mut shapes = SeenShapes::default();
        for number in 0..3_000 {
            shapes.has_shape_of(&format!("{{\"{number:01000}\":1}}"));
            shapes.remember_last();
        }
        assert!(shapes.shapes.len() <= SHAPE_BYTES_MAX / 1_000);
    }
}
