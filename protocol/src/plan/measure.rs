//! Measures: the values that the features of a view take from each event, and share.
//!
//! A row is what one event contributes to a view. For each measure, a row stores one 64-bit number (its word) and
//! possibly a text.

use serde::{Deserialize, Serialize};

use super::{ExactLimits, Operator, SequenceField};
use crate::expression::{Expression, ListType, ResultType, ValueType};
use crate::ids::ColumnId;
use crate::limits;
use crate::number::NumericDomain;
use crate::value::record;

/// What each row contributes to an aggregate. Features with the same filter, value and rank share a measure.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Measure {
    /// Hash of the canonical definition, the view's filter included.
    pub id: ColumnId,
    /// The feature's own filter.
    pub filter: Option<Expression>,
    /// The aggregated expression; `None` if rows are only counted.
    pub value: Option<(Expression, MeasureType)>,
    /// The `by` expression of `min_by` or `max_by`. If set, the rank occupies the row's word, so the value is stored as
    /// the row's text, in digits if necessary.
    pub rank: Option<Expression>,
    /// Overrides the default number of distinct values that are counted exactly.
    pub exact_up_to: Option<u32>,
    /// Overrides [`limits::TEXT_BYTES_MAX`], the length of the longest text that is kept.
    #[serde(skip)]
    pub text_limit: Option<u16>,
    /// Set if this measure uses values that are looked up in other views. The index of a companion measure, which
    /// counts the rows whose looked-up values are marked as approximate or late.
    #[serde(skip)]
    pub marks: Option<usize>,
}

impl Measure {
    /// Whether rows have a text in addition to their number.
    #[must_use]
    pub fn has_text(&self) -> bool {
        self.rank.is_some()
            || matches!(self.items(), MeasureType::Texts | MeasureType::WideDecimals(_) | MeasureType::Records)
    }

    /// The maximum length of a row's text in bytes; 0 if rows have no text.
    #[must_use]
    pub fn text_bytes_max(&self) -> usize {
        match &self.value {
            // The expression packs a record, and has one argument for each field.
            Some((packing, MeasureType::Records)) => {
                packing.arguments().iter().map(|field| record::field_bytes_max(field.of)).sum()
            }
            _ if self.has_text() => self.text_limit.map_or(limits::TEXT_BYTES_MAX, usize::from),
            _ => 0,
        }
    }

    #[must_use]
    pub fn exact_limits(&self) -> ExactLimits {
        ExactLimits::of(self.exact_up_to)
    }

    /// The type of a result over this measure. For a measure of records, `field` selects the field that is returned.
    #[must_use]
    pub fn result_type(&self, operator: Operator, field: Option<&SequenceField>) -> ResultType {
        match (operator.result_type(self.items()), field) {
            (ResultType::List(list), Some(field)) => ResultType::List(ListType::native(field.of, list.max)),
            (_, Some(field)) => ResultType::Scalar(field.of),
            // A histogram has at most as many entries as values are counted exactly.
            (ResultType::Counts(counts), None) => {
                ResultType::Counts(ListType { max: self.exact_limits().categories, ..counts })
            }
            (unchanged, None) => unchanged,
        }
    }

    /// The type of its values; integer if rows are only counted.
    #[must_use]
    pub fn items(&self) -> MeasureType {
        self.value.as_ref().map_or(MeasureType::Numbers(NumericDomain::Int), |(_, items)| *items)
    }
}

/// The type of a measure's values. Rows and cells store each as one word: an unscaled number, 0 or 1, or the hash of a
/// text that is stored separately.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum MeasureType {
    Numbers(NumericDomain),
    Bools,
    /// Texts of at most [`Measure::text_bytes_max`] bytes.
    Texts,
    /// Numbers of `decimal(38, s)`, with this scale. Such a number does not fit a word, so its unscaled digits are
    /// stored as the row's text. This avoids widening the word for all other numbers.
    WideDecimals(u8),
    /// Several fields of an event, as in `last_n: [item, price]`, packed into a text: see [`record`].
    Records,
}

impl MeasureType {
    /// The numeric domain of the values.
    #[must_use]
    pub fn domain(self) -> NumericDomain {
        match self {
            Self::Numbers(domain) => domain,
            Self::WideDecimals(scale) => NumericDomain::Decimal(scale),
            Self::Bools | Self::Texts | Self::Records => NumericDomain::Int,
        }
    }
}

impl From<MeasureType> for ValueType {
    fn from(items: MeasureType) -> Self {
        match items {
            MeasureType::Numbers(domain) => domain.into(),
            MeasureType::Bools => Self::Bool,
            MeasureType::Texts | MeasureType::Records => Self::Text,
            MeasureType::WideDecimals(scale) => Self::Decimal(scale),
        }
    }
}
