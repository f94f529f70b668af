//! A serde visitor that extracts the declared fields from a JSON text in one pass, by following the tree of their
//! paths.
//!
//! Each field has a *slot*, its index in `fields`. In a node of the tree, `leaves` are the slots of the paths that end
//! there, and `below` those of the paths that continue.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::fmt;

use serde::Deserialize as _;
use serde::de::{DeserializeSeed, Deserializer as _, Error as _, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;

use super::PathNode;
use super::lenient::BARE_NAN;
use crate::decode::field::DecodedField;

#[derive(Clone, Copy, Debug)]
pub(super) struct ParseMode {
    /// Whether common deviations from JSON, such as a bare `NaN`, are accepted.
    pub(super) is_lenient: bool,
    /// How many more nested JSON texts a path may enter.
    pub(super) texts_left: u8,
    /// Whether the document may contain escapes. If not, its strings are borrowed without a search for them.
    pub(super) has_escapes: bool,
    /// Whether every value is read as raw text before descending, so that serde parses no numbers. Set when a failed
    /// parse is retried: the fast way fails on valid JSON that has a number like `1e999` where a path expects an
    /// object.
    pub(super) is_slow: bool,
}

/// Reads the value of a node: descends where paths continue and skips the rest.
pub(super) struct PathVisitor<'n, 'f, 'a> {
    pub(super) node: &'n PathNode,
    pub(super) fields: &'f mut [DecodedField<'a>],
    pub(super) mode: ParseMode,
}

impl<'a> DeserializeSeed<'a> for PathVisitor<'_, '_, 'a> {
    type Value = ();

    fn deserialize<D: serde::Deserializer<'a>>(self, deserializer: D) -> Result<(), D::Error> {
        // The raw text is not needed if no path ends here.
        if self.node.leaves.is_empty() && !self.mode.is_slow {
            return deserializer.deserialize_any(self);
        }
        self.take(<&RawValue>::deserialize(deserializer)?.get()).map_err(D::Error::custom)
    }
}

impl<'n, 'a> PathVisitor<'n, '_, 'a> {
    /// Returns whether the text is exactly one JSON value.
    pub(super) fn document(self, text: &'a str) -> bool {
        let mut json = serde_json::Deserializer::from_str(text);
        self.deserialize(&mut json).is_ok() && json.end().is_ok()
    }

    fn for_child(&mut self, node: &'n PathNode) -> PathVisitor<'n, '_, 'a> {
        PathVisitor { node, fields: self.fields, mode: self.mode }
    }

    /// Reads a value whose text is known.
    #[inline(always)]
    pub(super) fn take(self, raw: &'a str) -> Result<(), serde_json::Error> {
        for slot in &self.node.leaves {
            set_leaf(&mut self.fields[*slot], raw, self.mode)?;
        }
        if self.node.below.is_empty() || !raw.starts_with(['{', '[', '"']) {
            return Ok(());
        }
        descend(self.node, self.fields, self.mode, raw)
    }
}

/// Follows the paths that continue inside `raw`. The visitor is passed in parts, so that the caller's fast path need
/// not build one in memory.
#[inline(never)]
fn descend<'a>(
    node: &PathNode,
    fields: &mut [DecodedField<'a>],
    mode: ParseMode,
    raw: &'a str,
) -> Result<(), serde_json::Error> {
    serde_json::Deserializer::from_str(raw).deserialize_any(PathVisitor { node, fields, mode })
}

impl<'a> Visitor<'a> for PathVisitor<'_, '_, 'a> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_map<A: MapAccess<'a>>(mut self, mut map: A) -> Result<(), A::Error> {
        while let Some(child_index) = map.next_key_seed(ChildName(self.node))? {
            match child_index {
                Some(child_index) => {
                    let node = &self.node.children[child_index].1;
                    // If a key is repeated, the last value wins.
                    node.clear_below(self.fields);
                    map.next_value_seed(self.for_child(node))?;
                }
                None => {
                    map.next_value::<IgnoredAny>()?;
                }
            }
        }
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'a>>(mut self, mut seq: A) -> Result<(), A::Error> {
        let elements = &self.node.elements;
        let from_end = elements.iter().filter(|(index, _)| *index < 0);
        let from_end = from_end.map(|(index, node)| (index.unsigned_abs() as usize, node));
        let tail_length = from_end.clone().map(|(distance, _)| distance).max().unwrap_or(0);

        // Negative indexes count from the end, but the length is unknown until the list ends. So buffer the last
        // elements, with the newest in front.
        let mut tail = VecDeque::new();
        let mut next = 0;
        while let Some(raw) = seq.next_element::<&RawValue>()? {
            if let Some((_, node)) = elements.iter().find(|(index, _)| *index == next) {
                self.for_child(node).take(raw.get()).map_err(A::Error::custom)?;
            }
            next += 1;
            tail.push_front(raw);
            tail.truncate(tail_length);
        }

        for (distance, node) in from_end {
            if let Some(raw) = tail.get(distance - 1) {
                self.for_child(node).take(raw.get()).map_err(A::Error::custom)?;
            }
        }
        Ok(())
    }

    fn visit_unit<E: serde::de::Error>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_bool<E: serde::de::Error>(self, _: bool) -> Result<(), E> {
        Ok(())
    }

    fn visit_i64<E: serde::de::Error>(self, _: i64) -> Result<(), E> {
        Ok(())
    }

    fn visit_u64<E: serde::de::Error>(self, _: u64) -> Result<(), E> {
        Ok(())
    }

    fn visit_f64<E: serde::de::Error>(self, _: f64) -> Result<(), E> {
        Ok(())
    }

    fn visit_str<E: serde::de::Error>(self, text: &str) -> Result<(), E> {
        // A path may continue inside a string that holds JSON.
        self.node.enter_text(text, self.fields, self.mode);
        Ok(())
    }
}

/// Finds a key among a node's children without allocating it.
struct ChildName<'n>(&'n PathNode);

impl<'a> DeserializeSeed<'a> for ChildName<'_> {
    type Value = Option<usize>;

    fn deserialize<D: serde::Deserializer<'a>>(self, deserializer: D) -> Result<Option<usize>, D::Error> {
        deserializer.deserialize_str(self)
    }
}

impl Visitor<'_> for ChildName<'_> {
    type Value = Option<usize>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a key")
    }

    fn visit_str<E>(self, key: &str) -> Result<Option<usize>, E> {
        Ok(self.0.children.iter().position(|(name, _)| name == key))
    }
}

/// Stores the JSON value `raw` in `field`. Each arm writes the field directly, because a returned value would be copied
/// through memory, which stalls the CPU.
#[inline(always)]
fn set_leaf<'a>(field: &mut DecodedField<'a>, raw: &'a str, mode: ParseMode) -> Result<(), serde_json::Error> {
    match raw.as_bytes() {
        [b'"', .., b'"'] if !mode.has_escapes || !raw.contains('\\') => {
            *field = DecodedField::Text(Cow::Borrowed(&raw[1..raw.len() - 1]));
        }
        // Before parsing, lenient mode replaces a bare `NaN` with this special string.
        [b'"', ..] if mode.is_lenient && raw == BARE_NAN => *field = DecodedField::Float(f64::NAN),
        [b'"', ..] => *field = DecodedField::Text(Cow::Owned(serde_json::from_str(raw)?)),
        [b'n', ..] => *field = DecodedField::Null,
        [b't', ..] => *field = DecodedField::Bool(true),
        [b'f', ..] => *field = DecodedField::Bool(false),
        [b'{' | b'[', ..] => *field = DecodedField::Composite(raw.into()),
        _ => *field = DecodedField::Number(raw.into()),
    }
    Ok(())
}
