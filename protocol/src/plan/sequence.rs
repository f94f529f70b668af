//! Sequences: features that keep several fields of each event. A sequence is stored as one list of records, and read as
//! one result per field, named `SEQUENCE_FIELD`.

use serde::{Deserialize, Serialize};

use super::{ReadableView, ResultType, ViewPlan};
use crate::expression::ValueType;

/// The field that one result of a sequence extracts from each record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SequenceField {
    /// The name of the sequence, by which expressions refer to its records.
    pub sequence: String,
    /// The index among the packed fields; `None` for the event time, which every stored row has anyway.
    pub place: Option<u8>,
    pub of: ValueType,
}

impl<'p> ReadableView<'p> {
    /// The name of the sequence that a result is a field of. In a list of features, this name selects all fields.
    #[must_use]
    pub fn sequence_of(self, result: usize) -> Option<&'p str> {
        let Self::Stored(view) = self else { return None };
        Some(&view.features.get(result)?.field.as_ref()?.sequence)
    }
}

impl ViewPlan {
    /// The fields of a list of records; empty if no sequence has this name.
    #[must_use]
    pub fn sequence_fields(&self, sequence: &str) -> Vec<String> {
        let lists = self.features.iter().enumerate().filter(|(at, feature)| {
            feature.field.as_ref().is_some_and(|field| field.sequence == sequence)
                && matches!(self.result_type(*at), ResultType::List(_))
        });
        record_fields(sequence, lists.map(|(_, feature)| feature.name.as_str()))
    }
}

/// Extracts the field names from the list names that have the form `RECORDS_FIELD`.
pub fn record_fields<'n>(records: &str, lists: impl Iterator<Item = &'n str>) -> Vec<String> {
    lists.filter_map(|list| list.strip_prefix(records)?.strip_prefix('_')).map(str::to_owned).collect()
}
