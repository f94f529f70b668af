//! Normalizes numeric join keys, so that `7` and `7.0` identify the same entity in events, reads and training sets.
//! This applies to sources with `reading: 2`, the second version of the conversion rules. Version 1 uses keys verbatim.

use std::borrow::Cow;
use std::sync::Arc;

use super::{FieldPlan, JoinKey, Plan, ReadingVersion, SourcePlan, ViewPlan};
use crate::{key, number};

impl ReadingVersion {
    /// The key of a value that is known to be a number.
    #[must_use]
    pub fn number_key(self, number: &str) -> Cow<'_, str> {
        match self {
            Self::One => number.into(),
            Self::Two => number::shortest(number).unwrap_or(number.into()),
        }
    }
}

impl FieldPlan {
    /// The key of a text. Without a declared type only `7.0` is taken for a number: `007`, `1.10` and `12e3` are
    /// plausible ids, and merging two entities is worse than keeping two spellings apart.
    #[must_use]
    pub fn text_key<'t>(&self, text: &'t str) -> Cow<'t, str> {
        if self.rules.reading != ReadingVersion::Two {
            return text.into();
        }

        let is_number = match self.kind {
            // Only numeric types have a scale.
            Some(_) => self.scale().is_some(),
            None => is_whole_float(text),
        };
        if is_number { self.rules.reading.number_key(text) } else { text.into() }
    }

    /// Whether `text` looks like `7.0`, and is another key than `7`.
    #[must_use]
    pub fn keeps_whole_float(&self, text: &str) -> bool {
        is_whole_float(text) && self.text_key(text) == text
    }
}

/// Whether `text` is an integer followed by a point and only zeros, such as `7.0` or `7.00`.
fn is_whole_float(text: &str) -> bool {
    text.ends_with('0') && text.trim_end_matches('0').strip_suffix('.').is_some_and(number::is_shortest_integer)
}

impl SourcePlan {
    /// Normalizes `text` to the stored spelling of `key`. Returns `None` if the field lists the text as a null.
    pub(super) fn spell<'t>(&self, key: &JoinKey, text: &'t str) -> Option<Cow<'t, str>> {
        match key {
            JoinKey::Field(slot) => {
                let field = &self.fields[*slot];
                let is_number = field.scale().is_some();
                if field.rules.lists_as_null(text, is_number) { None } else { Some(field.text_key(text)) }
            }
            // Only numeric types have a domain.
            JoinKey::Computed(expression) if expression.of.domain().is_some() => Some(self.reading.number_key(text)),
            JoinKey::Computed(_) => Some(text.into()),
        }
    }
}

/// Spells and encodes the keys of a read as the source of the view does.
#[derive(Clone, Copy)]
pub struct ReadKeyEncoder<'p> {
    pub(super) plan: &'p Plan,
}

impl ReadKeyEncoder<'_> {
    /// Encodes a requested key as canonical bytes. A null key yields no bytes, and so matches no entity.
    pub fn encode_read_key<'t>(self, view: &ViewPlan, parts: impl Iterator<Item = &'t str>) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.write_read_key(view, parts, &mut bytes);
        bytes
    }

    /// Like [`Self::encode_read_key`], into a buffer whose content it replaces.
    pub fn write_read_key<'t>(self, view: &ViewPlan, parts: impl Iterator<Item = &'t str>, bytes: &mut Vec<u8>) {
        bytes.clear();
        if view.keys.is_empty() {
            // A view without join keys has a single entity, with a fixed key.
            return bytes.extend_from_slice(key::KEYLESS);
        }
        for (at, part) in parts.enumerate() {
            match self.read_key(view, at, part) {
                Some(part) => key::encode([&*part], bytes),
                None => return bytes.clear(),
            }
        }
    }

    /// Encodes the key of each row. `columns` has one column per key part.
    #[must_use]
    pub fn encode_read_keys(
        self,
        view: &ViewPlan,
        columns: &[Vec<Option<impl AsRef<str>>>],
        rows: usize,
    ) -> Vec<Arc<[u8]>> {
        let mut bytes = Vec::new();
        let encode = |row: usize| {
            if columns.iter().any(|column| column[row].is_none()) {
                return Arc::default();
            }
            self.write_read_key(view, columns.iter().flat_map(|column| &column[row]).map(AsRef::as_ref), &mut bytes);
            bytes.as_slice().into()
        };
        (0..rows).map(encode).collect()
    }

    /// Whether two views with the same join keys are certain to spell each key in the same way.
    #[must_use]
    pub fn spell_keys_alike(self, one: &ViewPlan, other: &ViewPlan) -> bool {
        let is_verbatim = |view: &ViewPlan| {
            let source = self.plan.source_of(view);
            let has_nulls =
                |key: &JoinKey| matches!(key, JoinKey::Field(slot) if !source.fields[*slot].rules.nulls.is_empty());
            source.reading == ReadingVersion::One && !view.keys.iter().any(|(_, key)| has_nulls(key))
        };
        one.source == other.source || (is_verbatim(one) && is_verbatim(other))
    }

    /// Normalizes `text`, the part with index `part` of a requested key, to the spelling that the view stores. Returns
    /// `None` if the text represents null.
    #[must_use]
    pub fn read_key<'t>(self, view: &ViewPlan, part: usize, text: &'t str) -> Option<Cow<'t, str>> {
        let Some((_, key)) = view.keys.get(part) else { return Some(text.into()) };
        self.plan.source_of(view).spell(key, text)
    }
}
