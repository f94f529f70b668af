//! The types of results and of the names in expressions: single values, lists, histograms and vectors.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::ValueType;
use crate::limits::SHORT_LIST_ITEMS_MAX;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResultType {
    Scalar(ValueType),
    /// An ordered list of values.
    List(ListType),
    /// A count per value.
    Counts(ListType),
    /// A vector of this many 32-bit numbers.
    Vector(u16),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListType {
    pub item: ValueType,
    /// The maximum length.
    pub max: u16,
    /// Whether Parquet, Avro and Protobuf output uses the current list encoding. False for the list operators that
    /// already existed at format level 3 (an earlier version of the stored formats). Such lists have no null items, and
    /// keep their original encodings, such as JSON text in Parquet.
    pub is_native: bool,
}

impl ListType {
    #[must_use]
    pub fn native(item: ValueType, max: u16) -> Self {
        Self { item, max, is_native: true }
    }

    #[must_use]
    pub fn needs_level_four(self) -> bool {
        self.is_native || self.max > SHORT_LIST_ITEMS_MAX
    }
}

impl ResultType {
    /// The type of the value, of its items, or of the values that it counts.
    #[must_use]
    pub fn item(self) -> ValueType {
        match self {
            Self::Scalar(item) => item,
            Self::List(list) | Self::Counts(list) => list.item,
            Self::Vector(_) => ValueType::Float,
        }
    }

    #[must_use]
    pub fn is_scalar(self) -> bool {
        matches!(self, Self::Scalar(_))
    }

    #[must_use]
    pub fn is_native_list(self) -> bool {
        matches!(self, Self::List(list) if list.is_native)
    }

    /// The size of a vector in bytes; 0 for other types.
    #[must_use]
    pub fn vector_bytes(self) -> usize {
        if let Self::Vector(dimension) = self { usize::from(dimension) * size_of::<f32>() } else { 0 }
    }
}

impl fmt::Display for ResultType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Scalar(of) => of.fmt(f),
            Self::List(ListType { item, max, .. }) => write!(f, "a list of at most {max} items, each {item}"),
            Self::Counts(_) => f.write_str("a histogram"),
            Self::Vector(dimension) => write!(f, "vector({dimension})"),
        }
    }
}

impl From<ValueType> for ResultType {
    fn from(of: ValueType) -> Self {
        Self::Scalar(of)
    }
}
