//! Splits a JSON payload into the rows that `explode` names.
//!
//! For example, `explode: orders.items` yields one row per item. `orders.items.price` is read from each item, and
//! `orders.id` is shared by the items of an order.
//!
//! Each of the nested lists, here `orders` and `items`, is a *level*. A list from which the path selects one element,
//! as in `orders[0].items`, is not a level. A field is read from the elements of the deepest level on its path. A
//! *slot* is the index of a field among those of its source.

use std::borrow::Cow;

use featuregrid_protocol::limits::RECORD_ROWS_MAX;
use featuregrid_protocol::plan::{FieldSlot, PathStep, ReadingVersion, RecordPart, SourcePlan};
use serde_json::value::RawValue;

use super::field::DecodedField;
use super::json::JsonDecoder;

/// The payload's fields for each row of a record. At most one row beyond [`RECORD_ROWS_MAX`] is read.
#[derive(Debug)]
pub(super) struct ExplodedRows<'a> {
    /// The extracted values. Rows share them by index, because a copy per row could take a thousand times the size of
    /// the record.
    values: Vec<DecodedField<'a>>,
    /// For each row and slot, an index into `values`.
    cells: Vec<usize>,
    /// The number of slots in a row.
    slots: usize,
}

impl<'a> ExplodedRows<'a> {
    pub(super) fn new(values: Vec<DecodedField<'a>>, cells: Vec<usize>, slots: usize) -> Self {
        Self { values, cells, slots }
    }

    pub(super) fn len(&self) -> usize {
        self.cells.len() / self.slots
    }

    /// Visits the value of a slot in each row.
    pub(super) fn update(&mut self, slot: FieldSlot, mut visit: impl FnMut(&mut DecodedField<'a>)) {
        for row in self.cells.chunks(self.slots) {
            visit(&mut self.values[row[slot]]);
        }
    }

    /// Replaces `fields` by those of a row.
    pub(super) fn load<'r>(&'r self, row: usize, fields: &mut Vec<DecodedField<'r>>) {
        fields.clear();
        fields.extend(self.cells[row * self.slots..][..self.slots].iter().map(|at| self.values[*at].borrowed()));
    }
}

#[derive(Debug)]
pub(super) struct JsonExploder {
    /// Outermost first. Level 0 has the whole payload as its only element, and the elements of the last are the rows.
    levels: Vec<ListLevel>,
    /// The number of slots in a row.
    slots: usize,
    /// Parses JSON that is embedded in a string. Present only with the lenient setting `reading: 2`.
    inner_text: Option<JsonDecoder>,
}

#[derive(Debug)]
struct ListLevel {
    /// The fields that are read from each element of this level.
    slots: Vec<FieldSlot>,
    /// Extracts `slots` from an element, and then the list of the next level as one extra field.
    decoder: JsonDecoder,
}

impl ListLevel {
    /// `prefixes` has the path of each level's list.
    fn new(source: &SourcePlan, prefixes: &[&[PathStep]], level: usize) -> Self {
        let deepest_level_on = |path: &[PathStep]| prefixes.iter().rposition(|prefix| path.starts_with(prefix));
        let level_fields = source
            .extracted_fields()
            .enumerate()
            .filter(|(_, field)| field.from == RecordPart::Payload && deepest_level_on(&field.path) == Some(level));

        // The decoder's paths are relative to an element of this level: in `orders`, `orders.id` becomes `id`.
        let depth = prefixes[level].len();
        let (slots, mut paths): (Vec<_>, Vec<_>) =
            level_fields.map(|(slot, field)| (slot, Some(&field.path[depth..]))).unzip();
        let next_list_path = prefixes.get(level + 1).map(|next| &next[depth..]);
        paths.push(next_list_path);
        Self { slots, decoder: JsonDecoder::new(paths, source.reading) }
    }
}

impl JsonExploder {
    /// Returns `None` if the source has no `explode`.
    pub(super) fn new(source: &SourcePlan) -> Option<Self> {
        let path = source.explode.as_deref()?;
        // Each level is identified by a prefix of the path. For `orders.items`:
        //
        //   level  prefix        elements
        //   0      (empty)       the whole payload
        //   1      (empty)       the elements of the payload if it is a list, or else the payload again
        //   2      orders        the orders
        //   3      orders.items  the items, which are the rows
        let is_followed_by_index = |depth: usize| matches!(path.get(depth), Some(PathStep::Index(_)));
        let list_depths = (0..=path.len()).filter(|depth| !is_followed_by_index(*depth));
        let prefixes: Vec<&[PathStep]> = [0].into_iter().chain(list_depths).map(|depth| &path[..depth]).collect();

        let levels = (0..prefixes.len()).map(|level| ListLevel::new(source, &prefixes, level));

        // The empty path selects the whole value.
        let inner_text =
            (source.reading == ReadingVersion::Two).then(|| JsonDecoder::new([Some(&[][..])], source.reading));
        Some(Self { levels: levels.collect(), slots: source.extracted_fields().count(), inner_text })
    }

    /// Extracts the rows, or returns `None` if the payload is undecodable. Slots outside the payload stay `Missing`.
    pub(super) fn rows<'a>(&self, payload: &'a [u8]) -> Option<ExplodedRows<'a>> {
        let mut found = Vec::new();
        if !self.levels[0].decoder.decode(payload, &mut found) {
            return None;
        }

        // Index 0 is the shared value of all slots that are not filled.
        let mut rows = ExplodedRows { values: vec![DecodedField::Missing], cells: Vec::new(), slots: self.slots };
        self.add_element(0, &mut found, |field| field, &mut rows);
        Some(rows)
    }

    /// Adds the rows of one element of `level`. `found` is the output of the level's decoder. `keep` converts a value
    /// for storage in `rows`: it copies a value that borrows from a temporary string rather than from the payload.
    ///
    /// Rows are filled from the inside out: the last level creates them, and each level adds its own values as the
    /// recursion returns.
    fn add_element<'t, 'a>(
        &self,
        level: usize,
        found: &mut [DecodedField<'t>],
        keep: fn(DecodedField<'t>) -> DecodedField<'a>,
        rows: &mut ExplodedRows<'a>,
    ) {
        let slots = &self.levels[level].slots;
        let first_new_cell = rows.cells.len();
        // The extra field after the slots is the list of the next level.
        let next_list = self.json_of(std::mem::take(&mut found[slots.len()]));
        let is_last_level = level + 1 == self.levels.len();
        if is_last_level {
            // The element is a row. All its cells start at index 0, which is `Missing`.
            rows.cells.resize(first_new_cell + self.slots, 0);
        } else {
            match next_list {
                Some(Cow::Borrowed(list)) => self.add_list(level + 1, list, keep, rows),
                Some(Cow::Owned(list)) => self.add_list(level + 1, &list, |field| field.into_owned(), rows),
                None => {}
            }
        }

        // Share this element's values with the rows that were just added, if any.
        if rows.cells.len() == first_new_cell {
            return;
        }
        for (slot, value) in slots.iter().zip(found) {
            for row in rows.cells[first_new_cell..].chunks_mut(self.slots) {
                row[*slot] = rows.values.len();
            }
            rows.values.push(keep(std::mem::take(value)));
        }
    }

    /// Adds the rows of each element of `list`. A value that is not a list is treated as a list of one.
    fn add_list<'t, 'a>(
        &self,
        level: usize,
        list: &'t str,
        keep: fn(DecodedField<'t>) -> DecodedField<'a>,
        rows: &mut ExplodedRows<'a>,
    ) {
        let ListLevel { slots, decoder } = &self.levels[level];
        let elements: Option<Vec<&RawValue>> =
            if list.starts_with('[') { serde_json::from_str(list).ok() } else { None };
        let single = if elements.is_none() { Some(list) } else { None };

        let mut found = vec![DecodedField::Missing; slots.len() + 1];
        for element in elements.into_iter().flatten().map(RawValue::get).chain(single) {
            if rows.len() > RECORD_ROWS_MAX {
                return;
            }
            // The result can be ignored, because the whole payload has been validated.
            decoder.decode_value(element, &mut found);
            self.add_element(level, &mut found, keep, rows);
        }
    }

    /// The JSON text of the value where a list is expected; `None` if there is no value.
    fn json_of<'t>(&self, value: DecodedField<'t>) -> Option<Cow<'t, str>> {
        match value {
            DecodedField::Composite(json) | DecodedField::Number(json) => Some(json),
            DecodedField::Bool(truth) => Some(truth.to_string().into()),
            DecodedField::Text(text) | DecodedField::Invalid(text) => {
                // A string that holds a JSON list or object is unwrapped. Any other string is quoted again.
                let mut inner = [DecodedField::Missing];
                let is_json = self.inner_text.as_ref().is_some_and(|decoder| decoder.decode_value(&text, &mut inner));
                match &inner {
                    [DecodedField::Composite(json)] if is_json => Some(json.to_string().into()),
                    _ => serde_json::to_string(&text).ok().map(Cow::Owned),
                }
            }
            _ => None,
        }
    }
}
