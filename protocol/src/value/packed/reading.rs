//! A feature reading as two integers, which stay in registers on their way from a window into a reply.
//!
//! The word holds the value. The tag holds the value's kind, its status and its flags.

use serde::{Deserialize, Serialize};

use crate::value::{CompactReading, CompactValue, Value, ValueStatus};

// The parts of a tag, from its lowest bit: status (4 bits), flags (4), kind (8) and scale (8). Nodes exchange tags.
// The flags are, from their lowest bit: `rounded`, `inexact_input` and `partial_coverage`.
const STATUS: u32 = 0xf;
const FLAGS_SHIFT: u32 = 4;
const KIND_SHIFT: u32 = 8;
const SCALE_SHIFT: u32 = 16;

/// What the word of a [`PackedReading`] means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PackedKind {
    /// The word is 0.
    Null,
    Bool,
    Int,
    Decimal,
    Float,
    /// The word is an index into a list of values.
    Large,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[repr(C, packed(4))]
pub struct PackedReading {
    word: u64,
    tag: u32,
}

impl PackedReading {
    /// A null with the status [`ValueStatus::NullValue`]. The other constructors set the status `Present`.
    pub const NULL: Self = Self::new(PackedKind::Null, 0).with_status(ValueStatus::NullValue);

    #[inline(always)]
    const fn new(kind: PackedKind, word: u64) -> Self {
        Self { word, tag: ((kind as u32) << KIND_SHIFT) | ValueStatus::Present as u32 }
    }

    #[inline(always)]
    #[must_use]
    pub fn bool(truth: bool) -> Self {
        Self::new(PackedKind::Bool, truth.into())
    }

    #[inline(always)]
    #[must_use]
    pub fn int(int: i64) -> Self {
        Self::new(PackedKind::Int, int as u64)
    }

    #[inline(always)]
    #[must_use]
    pub fn decimal(unscaled: i64, scale: u8) -> Self {
        let Self { word, tag } = Self::new(PackedKind::Decimal, unscaled as u64);
        Self { word, tag: tag | (u32::from(scale) << SCALE_SHIFT) }
    }

    #[inline(always)]
    #[must_use]
    pub fn float(float: f64) -> Self {
        Self::new(PackedKind::Float, float.to_bits())
    }

    pub(super) fn large(index: usize) -> Self {
        Self::new(PackedKind::Large, index as u64)
    }

    #[inline(always)]
    pub(super) const fn with_status(self, status: ValueStatus) -> Self {
        Self { word: self.word, tag: (self.tag & !STATUS) | status as u32 }
    }

    /// Adds flags. Flags that are already set stay set.
    #[inline(always)]
    #[must_use]
    pub fn with_flags(self, inexact_input: bool, partial_coverage: bool, rounded: bool) -> Self {
        let flags = u32::from(rounded) | (u32::from(inexact_input) << 1) | (u32::from(partial_coverage) << 2);
        Self { word: self.word, tag: self.tag | (flags << FLAGS_SHIFT) }
    }

    #[inline(always)]
    #[must_use]
    pub fn word(self) -> u64 {
        self.word
    }

    #[inline(always)]
    #[must_use]
    pub fn kind(self) -> PackedKind {
        match (self.tag >> KIND_SHIFT) as u8 {
            0 => PackedKind::Null,
            1 => PackedKind::Bool,
            2 => PackedKind::Int,
            3 => PackedKind::Decimal,
            4 => PackedKind::Float,
            _ => PackedKind::Large,
        }
    }

    /// The scale of a decimal; 0 for other kinds.
    #[inline(always)]
    #[must_use]
    pub fn scale(self) -> u8 {
        (self.tag >> SCALE_SHIFT) as u8
    }

    #[inline(always)]
    #[must_use]
    pub fn status(self) -> ValueStatus {
        ValueStatus::ALL[(self.tag & STATUS) as usize]
    }

    /// The bits of `FeatureColumn.flags` in a reply: the three stored flags, and bit 3 if the value is null.
    #[inline(always)]
    #[must_use]
    pub fn flags(self) -> u8 {
        let status_and_flags = self.tag as u8;
        let stored_flags = status_and_flags >> FLAGS_SHIFT;
        let no_value_flag = u8::from(self.kind() == PackedKind::Null) << 3;
        stored_flags | no_value_flag
    }

    /// Whether the two differ at most in their words.
    #[inline(always)]
    #[must_use]
    pub fn is_like(self, other: Self) -> bool {
        self.tag == other.tag
    }

    /// # Panics
    /// If the reading is large and its index is out of bounds for `large`.
    #[inline(always)]
    #[must_use]
    pub fn unpack(self, large: &[Value]) -> CompactReading<'_> {
        let value = match self.kind() {
            PackedKind::Null => CompactValue::Null,
            PackedKind::Bool => CompactValue::Bool(self.word != 0),
            PackedKind::Int => CompactValue::Int(self.word as i64),
            PackedKind::Decimal => CompactValue::Decimal { unscaled: self.word as i64, scale: self.scale() },
            PackedKind::Float => CompactValue::Float(f64::from_bits(self.word)),
            PackedKind::Large => CompactValue::Large(&large[self.word as usize]),
        };
        let has = |bit: u32| (self.tag >> FLAGS_SHIFT >> bit) & 1 != 0;
        CompactReading {
            value,
            status: self.status(),
            rounded: has(0),
            inexact_input: has(1),
            partial_coverage: has(2),
        }
    }

    /// Whether the tag is valid, and any index fits a list of `large` values.
    pub(super) fn is_valid(self, large: usize) -> bool {
        let is_status_known = ((self.tag & STATUS) as usize) < ValueStatus::ALL.len();
        let is_kind_known = (self.tag >> KIND_SHIFT) as u8 <= PackedKind::Large as u8;
        let is_index_out_of_bounds = self.kind() == PackedKind::Large && self.word >= large as u64;
        is_status_known && is_kind_known && !is_index_out_of_bounds
    }
}
