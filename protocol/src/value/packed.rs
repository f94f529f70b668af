//! Stores many feature readings in one allocation, at a quarter of their size.
//! A reading is the value of one feature with its status and flags.
//!
//! A large read spends more time on cache misses than on arithmetic, so the size of its results decides its latency.

mod reading;

use std::borrow::Cow;
use std::ops::Range;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

pub use self::reading::{PackedKind, PackedReading};
use super::{CompactValue, FeatureReading, Value, ValueStatus};

/// A list of [`FeatureReading`]s.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PackedReadings {
    items: Vec<PackedReading>,
    /// The values that do not fit into a word. Items refer to them by index.
    large: Vec<Value>,
    large_bytes: usize,
}

/// Consecutive items of [`PackedReadings`].
#[derive(Clone, Copy, Debug)]
pub struct PackedSlice<'a> {
    items: &'a [PackedReading],
    all: &'a PackedReadings,
}

/// A borrowed [`FeatureReading`].
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct CompactReading<'a> {
    pub value: CompactValue<'a>,
    pub status: ValueStatus,
    pub inexact_input: bool,
    pub partial_coverage: bool,
    pub rounded: bool,
}

impl PackedReadings {
    #[must_use]
    pub fn with_capacity(readings: usize) -> Self {
        Self { items: Vec::with_capacity(readings), ..Self::default() }
    }

    #[must_use]
    pub fn len(&self) -> usize {
        self.items.len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    /// Removes all readings and keeps the capacity.
    pub fn clear(&mut self) {
        self.items.clear();
        self.large.clear();
        self.large_bytes = 0;
    }

    /// The memory in use.
    #[inline]
    #[must_use]
    pub fn bytes(&self) -> usize {
        size_of_val(&*self.items) + self.large_bytes
    }

    #[inline]
    pub fn push(&mut self, reading: FeatureReading) {
        let FeatureReading { value, status, inexact_input, partial_coverage, rounded } = reading;
        let packed = match value.compact() {
            CompactValue::Null => PackedReading::NULL,
            CompactValue::Bool(truth) => PackedReading::bool(truth),
            CompactValue::Int(int) => PackedReading::int(int),
            CompactValue::Decimal { unscaled, scale } => PackedReading::decimal(unscaled, scale),
            CompactValue::Float(float) => PackedReading::float(float),
            CompactValue::Large(_) => {
                self.large_bytes += value.bytes();
                self.large.push(value);
                PackedReading::large(self.large.len() - 1)
            }
        };
        self.items.push(packed.with_status(status).with_flags(inexact_input, partial_coverage, rounded));
    }

    /// Appends a packed reading, whose kind must not be [`PackedKind::Large`].
    #[inline(always)]
    pub fn push_small(&mut self, reading: PackedReading) {
        debug_assert_ne!(reading.kind(), PackedKind::Large, "a large value belongs to its own list");
        self.items.push(reading);
    }

    /// Appends readings of another list.
    #[inline]
    pub fn extend_from(&mut self, other: PackedSlice<'_>) {
        if other.all.large.is_empty() {
            self.items.extend_from_slice(other.items);
        } else {
            // The indexes of large values refer to the other list, so the readings must be packed again.
            for reading in other.iter() {
                self.push(reading.to_reading());
            }
        }
    }

    /// # Panics
    /// If the range is out of bounds.
    #[inline]
    #[must_use]
    pub fn slice(&self, range: Range<usize>) -> PackedSlice<'_> {
        PackedSlice { items: &self.items[range], all: self }
    }
}

impl Serialize for PackedReadings {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        (&self.items, &self.large).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for PackedReadings {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (items, large) = <(Vec<PackedReading>, Vec<Value>)>::deserialize(deserializer)?;
        if !items.iter().all(|item| item.is_valid(large.len())) {
            return Err(D::Error::custom("a packed reading has an unknown kind or status, or lacks its value"));
        }
        Ok(Self { items, large_bytes: large.iter().map(Value::bytes).sum(), large })
    }
}

impl<'a> PackedSlice<'a> {
    /// # Panics
    /// If the index is out of bounds.
    #[inline(always)]
    #[must_use]
    pub fn at(self, index: usize) -> CompactReading<'a> {
        self.items[index].unpack(&self.all.large)
    }

    /// # Panics
    /// If the index is out of bounds.
    #[inline(always)]
    #[must_use]
    pub fn packed(self, index: usize) -> PackedReading {
        self.items[index]
    }

    pub fn iter(self) -> impl ExactSizeIterator<Item = CompactReading<'a>> {
        (0..self.items.len()).map(move |index| self.at(index))
    }
}

impl FeatureReading {
    #[inline]
    #[must_use]
    pub fn compact(&self) -> CompactReading<'_> {
        let Self { ref value, status, inexact_input, partial_coverage, rounded } = *self;
        CompactReading { value: value.compact(), status, inexact_input, partial_coverage, rounded }
    }
}

impl<'a> CompactReading<'a> {
    /// Like [`Self::to_reading`], without a copy of a large value.
    #[inline]
    #[must_use]
    pub fn to_borrowed(self) -> FeatureReading<Cow<'a, Value>> {
        let Self { value, status, inexact_input, partial_coverage, rounded } = self;
        let value =
            if let CompactValue::Large(large) = value { Cow::Borrowed(large) } else { Cow::Owned(value.to_value()) };
        FeatureReading { value, status, inexact_input, partial_coverage, rounded }
    }

    #[inline]
    #[must_use]
    pub fn to_reading(self) -> FeatureReading {
        let Self { value, status, inexact_input, partial_coverage, rounded } = self;
        FeatureReading { value: value.to_value(), status, inexact_input, partial_coverage, rounded }
    }
}

#[cfg(test)]
mod tests;
