//! Extracts the declared fields of a source from JSON payloads, by path.
//!
//! The whole payload is validated, including escapes and encoding, regardless of the declared fields: a decodable
//! record advances the partition's maximum event time, and definitions must never change which records are late. Only
//! declared paths are extracted, as slices of the payload, so a number stays text and never passes through a float. If
//! a key is repeated, the last value wins.

mod surrogates;

use std::borrow::Cow;
use std::fmt;

use serde::de::{DeserializeSeed, Deserializer as _, Error as _, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;

/// One field of one record.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum DecodedField<'a> {
    /// The path does not exist.
    #[default]
    Missing,
    Null,
    Bool(bool),
    /// A number, as written.
    Number(&'a str),
    /// Text, unescaped.
    Text(Cow<'a, str>),
    /// An object or a list.
    Composite,
}

/// A tree of the declared paths.
#[derive(Clone, Debug)]
pub struct JsonDecoder {
    root: PathNode,
    slots: usize,
}

#[derive(Clone, Debug, Default)]
struct PathNode {
    children: Vec<(String, PathNode)>,
    /// The slots of the paths that end here.
    leaves: Vec<usize>,
}

impl JsonDecoder {
    /// A decoder that puts the field at `paths[slot]` into `slot`.
    #[must_use]
    pub fn new<'p>(paths: impl IntoIterator<Item = &'p [String]>) -> Self {
        let mut root = PathNode::default();
        let mut slots = 0;
        for (slot, path) in paths.into_iter().enumerate() {
            let mut node = &mut root;
            for name in path {
                let at = node.children.iter().position(|(child, _)| child == name).unwrap_or_else(|| {
                    node.children.push((name.clone(), PathNode::default()));
                    node.children.len() - 1
                });
                node = &mut node.children[at].1;
            }
            node.leaves.push(slot);
            slots = slot + 1;
        }
        Self { root, slots }
    }

    /// Fills `fields`, one per slot. Returns whether the payload is exactly one JSON object.
    pub fn decode<'a>(&self, payload: &'a [u8], fields: &mut Vec<DecodedField<'a>>) -> bool {
        let Ok(text) = std::str::from_utf8(payload) else { return false };
        if payload.contains(&b'\\') && !surrogates::are_paired(text) {
            return false;
        }
        // The fast path fails on a number beyond the float range where an object was expected. Such a payload is valid,
        // so retry on the slow path.
        self.parse(text, fields, false) || self.parse(text, fields, true)
    }

    fn parse<'a>(&self, text: &'a str, fields: &mut Vec<DecodedField<'a>>, slow_path: bool) -> bool {
        fields.clear();
        fields.resize(self.slots, DecodedField::Missing);
        let mut json = serde_json::Deserializer::from_str(text);
        let inner = PathVisitor { node: &self.root, fields, slow_path, must_be_object: true };
        inner.deserialize(&mut json).is_ok() && json.end().is_ok()
    }
}

impl PathNode {
    fn clear_slots(&self, fields: &mut [DecodedField<'_>]) {
        for slot in &self.leaves {
            fields[*slot] = DecodedField::Missing;
        }
        for (_, child) in &self.children {
            child.clear_slots(fields);
        }
    }
}

/// Reads the value at an inner node: descends into objects and skips other values.
struct PathVisitor<'n, 'f, 'a> {
    node: &'n PathNode,
    fields: &'f mut Vec<DecodedField<'a>>,
    /// The slow path: inspects the first byte of each value before descending.
    slow_path: bool,
    must_be_object: bool,
}

impl<'a> DeserializeSeed<'a> for PathVisitor<'_, '_, 'a> {
    type Value = ();

    fn deserialize<D: serde::Deserializer<'a>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'n, 'a> PathVisitor<'n, '_, 'a> {
    fn child<A: MapAccess<'a>>(&mut self, node: &'n PathNode, map: &mut A) -> Result<(), A::Error> {
        node.clear_slots(self.fields);
        let slow_path = self.slow_path;
        if node.leaves.is_empty() && !slow_path {
            return map.next_value_seed(PathVisitor { node, fields: self.fields, slow_path, must_be_object: false });
        }
        let raw: &'a RawValue = map.next_value()?;
        let field = leaf(raw.get()).map_err(A::Error::custom)?;
        for slot in &node.leaves {
            self.fields[*slot] = field.clone();
        }
        if field == DecodedField::Composite && !node.children.is_empty() {
            let mut json = serde_json::Deserializer::from_str(raw.get());
            let inner = PathVisitor { node, fields: self.fields, slow_path, must_be_object: false };
            json.deserialize_any(inner).map_err(A::Error::custom)?;
        }
        Ok(())
    }

    fn scalar<E: serde::de::Error>(&self) -> Result<(), E> {
        if self.must_be_object { Err(E::custom("the payload is not a JSON object")) } else { Ok(()) }
    }
}

impl<'a> Visitor<'a> for PathVisitor<'_, '_, 'a> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_map<A: MapAccess<'a>>(mut self, mut map: A) -> Result<(), A::Error> {
        while let Some(at) = map.next_key_seed(ChildName(self.node))? {
            match at {
                Some(at) => self.child(&self.node.children[at].1, &mut map)?,
                None => {
                    map.next_value::<IgnoredAny>()?;
                }
            }
        }
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'a>>(self, mut seq: A) -> Result<(), A::Error> {
        while seq.next_element::<IgnoredAny>()?.is_some() {}
        self.scalar()
    }

    fn visit_unit<E: serde::de::Error>(self) -> Result<(), E> {
        self.scalar()
    }

    fn visit_bool<E: serde::de::Error>(self, _: bool) -> Result<(), E> {
        self.scalar()
    }

    fn visit_i64<E: serde::de::Error>(self, _: i64) -> Result<(), E> {
        self.scalar()
    }

    fn visit_u64<E: serde::de::Error>(self, _: u64) -> Result<(), E> {
        self.scalar()
    }

    fn visit_f64<E: serde::de::Error>(self, _: f64) -> Result<(), E> {
        self.scalar()
    }

    fn visit_str<E: serde::de::Error>(self, _: &str) -> Result<(), E> {
        self.scalar()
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

fn leaf(raw: &str) -> Result<DecodedField<'_>, serde_json::Error> {
    Ok(match raw.as_bytes() {
        [b'"', .., b'"'] if !raw.contains('\\') => DecodedField::Text(Cow::Borrowed(&raw[1..raw.len() - 1])),
        [b'"', ..] => DecodedField::Text(Cow::Owned(serde_json::from_str(raw)?)),
        [b'n', ..] => DecodedField::Null,
        [b't', ..] => DecodedField::Bool(true),
        [b'f', ..] => DecodedField::Bool(false),
        [b'{' | b'[', ..] => DecodedField::Composite,
        _ => DecodedField::Number(raw),
    })
}

#[cfg(test)]
mod tests;
