//! Sequences: features that keep several fields of each event.
//!
//! For example, a feature `recent` with `last_n: [item, price]` is stored as one list of records, each with an item and
//! a price. A read returns one result per field: the lists `recent_item` and `recent_price`.

use serde::{Deserialize, Serialize};

use super::{ReadableView, ResultType, ViewPlan};
use crate::expression::ValueType;

/// The field that one result of a sequence extracts from each record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SequenceField {
    /// The name of the sequence, by which expressions refer to its records.
    pub sequence: String,
    /// The index of the field in the record; `None` for the event time, which is stored outside the record.
    pub place: Option<u8>,
    /// The type of the field's values.
    pub of: ValueType,
}

impl<'p> ReadableView<'p> {
    /// The name of the sequence that a result is a field of. In a list of features, this name selects all fields.
    #[must_use]
    pub fn sequence_of(self, result: usize) -> Option<&'p str> {
        let Self::Stored(view) = self else { return None };
        let field = view.features.get(result)?.field.as_ref()?;
        Some(&field.sequence)
    }
}

impl ViewPlan {
    /// The field names of a sequence, such as `item` and `price` for `recent`. Empty if there is no such sequence, or
    /// if it returns a single record instead of a list, like `max_by` without `n`.
    #[must_use]
    pub fn sequence_fields(&self, sequence: &str) -> Vec<String> {
        let list_names = self.features.iter().enumerate().filter_map(|(index, feature)| {
            let field = feature.field.as_ref()?;
            let is_list_of_sequence =
                field.sequence == sequence && matches!(self.result_type(index), ResultType::List(_));
            is_list_of_sequence.then_some(feature.name.as_str())
        });
        record_fields(sequence, list_names)
    }
}

/// Converts list names to field names: with the prefix `recent`, `recent_price` becomes `price`. Names without the
/// prefix are skipped.
pub fn record_fields<'n>(prefix: &str, list_names: impl Iterator<Item = &'n str>) -> Vec<String> {
    list_names.filter_map(|name| name.strip_prefix(prefix)?.strip_prefix('_')).map(str::to_owned).collect()
}
