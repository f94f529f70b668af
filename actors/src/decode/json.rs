//! Extracts the declared fields of a source from JSON payloads, by path.
//!
//! The whole payload is validated, including escapes and encoding, regardless of the declared fields: a decodable
//! record advances the partition's maximum event time, and definitions must never change which records are late. Only
//! declared paths are extracted, as slices of the payload, so a number stays text and never passes through a float. If
//! a key is repeated, the last value wins.
//!
//! A *slot* is the index of a field in a record's list of extracted values. A source's `reading` setting selects strict
//! (version 1) or lenient (version 2) conversions.

pub(super) mod lenient;
pub(super) mod blank;
mod scanner;
mod surrogates;
mod visitor;

use featuregrid_protocol::plan::{PathStep, ReadingVersion};

use self::scanner::JsonScanner;
use self::visitor::{ParseMode, PathVisitor};
use super::field::DecodedField;

/// How many levels of JSON inside strings a path may enter with `reading: 2`.
const NESTED_TEXTS_MAX: u8 = 4;

/// A tree of the declared paths.
#[derive(Clone, Debug)]
pub struct JsonDecoder {
    root: PathNode,
    slots: usize,
    mode: ParseMode,
}

#[derive(Clone, Debug, Default)]
struct PathNode {
    /// The object members on declared paths, by name.
    children: Vec<(String, PathNode)>,
    /// The list elements on declared paths, by index. A negative index counts from the end.
    elements: Vec<(i32, PathNode)>,
    /// The slots of the paths that end here.
    leaves: Vec<usize>,
    /// The slots of the paths that continue.
    below: Vec<usize>,
}

impl JsonDecoder {
    /// A decoder that puts the field at `paths[slot]` into `slot`. Slots without a path are left to the caller.
    #[must_use]
    pub fn new<'p>(paths: impl IntoIterator<Item = Option<&'p [PathStep]>>, reading: ReadingVersion) -> Self {
        let mut root = PathNode::default();
        let mut slots = 0;
        for (slot, path) in paths.into_iter().enumerate() {
            slots = slot + 1;
            let Some(path) = path else { continue };
            let mut node = &mut root;
            for step in path {
                node.below.push(slot);
                node = match step {
                    PathStep::Name(name) => branch(&mut node.children, name),
                    PathStep::Index(index) => branch(&mut node.elements, index),
                };
            }
            node.leaves.push(slot);
        }

        let is_lenient = reading == ReadingVersion::Two;
        let texts_left = if is_lenient { NESTED_TEXTS_MAX } else { 0 };
        Self { root, slots, mode: ParseMode { is_lenient, texts_left, has_escapes: true, is_slow: false } }
    }

    /// Fills `fields`, one per slot. Returns whether the payload is exactly one JSON object. `reading: 2` also accepts
    /// a list, an object or list inside a JSON string, and the deviations that the `lenient` module repairs.
    pub fn decode<'a>(&self, payload: &'a [u8], fields: &mut Vec<DecodedField<'a>>) -> bool {
        fields.clear();
        fields.resize_with(self.slots, DecodedField::default);

        let payload = if self.mode.is_lenient { lenient::without_prefix(payload) } else { payload };
        let Ok(text) = simdutf8::basic::from_utf8(payload) else { return false };
        let is_record = match payload.trim_ascii_start() {
            [b'{', ..] => true,
            [b'[', ..] | [b'"', b'{' | b'[', ..] => self.mode.is_lenient,
            _ => false,
        };
        is_record && self.root.read(text, fields, self.mode)
    }

    /// Like `decode`, but accepts any JSON value. Returns whether `text` is valid JSON.
    pub fn decode_value<'a>(&self, text: &'a str, fields: &mut [DecodedField<'a>]) -> bool {
        self.root.clear_below(fields);
        self.root.read(text, fields, self.mode)
    }
}

/// Follows the rest of a path into a string from a non-JSON payload, by the rules of `reading: 2`.
#[must_use]
pub fn follow_json(text: &str, path: &[PathStep]) -> DecodedField<'static> {
    let decoder = JsonDecoder::new([Some(path)], ReadingVersion::Two);
    let mut field = DecodedField::Missing;
    decoder.root.enter_text(text, std::slice::from_mut(&mut field), decoder.mode);
    field
}

/// Returns the child for `key`, which is created if absent.
fn branch<'n, K: Clone + PartialEq>(branches: &'n mut Vec<(K, PathNode)>, key: &K) -> &'n mut PathNode {
    let at = branches.iter().position(|(known, _)| known == key).unwrap_or_else(|| {
        branches.push((key.clone(), PathNode::default()));
        branches.len() - 1
    });
    &mut branches[at].1
}

impl PathNode {
    /// Reads a whole JSON document as the value of this node. Returns whether the document is valid.
    fn read<'a>(&self, text: &'a str, fields: &mut [DecodedField<'a>], mode: ParseMode) -> bool {
        if JsonScanner::read(self, text, fields, mode) {
            return true;
        }

        // The fast path gave up, and may have filled some slots.
        self.clear_below(fields);
        self.read_slowly(text, fields, mode)
    }

    /// The general decoder, which defines what is valid.
    fn read_slowly<'a>(&self, text: &'a str, fields: &mut [DecodedField<'a>], mode: ParseMode) -> bool {
        let mode = ParseMode { has_escapes: text.as_bytes().contains(&b'\\'), ..mode };
        if mode.has_escapes && !surrogates::are_paired(text) {
            return false;
        }
        PathVisitor { node: self, fields, mode }.document(text) || self.retry(text, fields, mode)
    }

    /// The second attempt, which in lenient mode also repairs `NaN` and `Infinity`. The first attempt can fail on valid
    /// JSON, if a number beyond the float range appears where an object was expected.
    #[cold]
    fn retry<'a>(&self, text: &'a str, fields: &mut [DecodedField<'a>], mode: ParseMode) -> bool {
        // `is_slow` reads each value as raw text first, so numbers are never parsed. The repair may add escapes.
        let mode = ParseMode { is_slow: true, has_escapes: true, ..mode };
        let repaired = if mode.is_lenient { lenient::quote_non_finite(text) } else { None };
        let Some(repaired) = repaired else {
            self.clear_below(fields);
            return PathVisitor { node: self, fields, mode }.document(text);
        };

        // The repaired text is temporary, so the values must be copied out of it.
        let mut found = vec![DecodedField::Missing; fields.len()];
        let is_valid = PathVisitor { node: self, fields: &mut found, mode }.document(&repaired);
        for slot in self.below.iter().chain(&self.leaves) {
            fields[*slot] = std::mem::take(&mut found[*slot]).into_owned();
        }
        is_valid
    }

    /// Continues the paths inside a text. Broken JSON there spoils only their fields, never the record.
    fn enter_text(&self, text: &str, fields: &mut [DecodedField<'_>], mode: ParseMode) {
        if mode.texts_left == 0 || !text.trim_ascii_start().starts_with(['{', '[', '"']) {
            return;
        }

        let mut found = vec![DecodedField::Missing; fields.len()];
        let is_valid = self.read(text, &mut found, ParseMode { texts_left: mode.texts_left - 1, ..mode });
        for slot in &self.below {
            let field = std::mem::take(&mut found[*slot]);
            fields[*slot] = if is_valid { field.into_owned() } else { DecodedField::invalid(text.as_bytes()) };
        }
    }

    #[inline]
    fn clear_below(&self, fields: &mut [DecodedField<'_>]) {
        for slot in &self.below {
            fields[*slot] = DecodedField::Missing;
        }
    }
}

#[cfg(test)]
mod tests;
