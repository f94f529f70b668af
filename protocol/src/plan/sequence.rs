//! Sequences, which are stored as one list of records, and read as one result for each field.

use serde::{Deserialize, Serialize};

use super::{ReadableView, ResultType, ViewPlan};
use crate::expression::ValueType;

/// What a result takes from each record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SequenceField {
    /// The name of the records in expressions.
    pub sequence: String,
    /// Its index among the packed fields; `None` for the event time, which every stored row has anyway.
    pub place: Option<u8>,
    pub of: ValueType,
}

impl<'p> ReadableView<'p> {
    /// The sequence of which a result is a field. Its name stands for all of them in a list of features.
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
        let own = self.features.iter().enumerate().filter(|(at, feature)| {
            feature.field.as_ref().is_some_and(|field| field.sequence == sequence)
                && matches!(self.result_type(*at), ResultType::List(_))
        });
        record_fields(sequence, own.map(|(_, feature)| feature.name.as_str()))
    }
}

/// The fields of `records`, from the names of their lists.
pub fn record_fields<'n>(records: &str, lists: impl Iterator<Item = &'n str>) -> Vec<String> {
    lists.filter_map(|list| list.strip_prefix(records)?.strip_prefix('_')).map(str::to_owned).collect()
}
