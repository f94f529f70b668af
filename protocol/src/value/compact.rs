//! A borrowed value whose usual cases fit into a machine word.

use super::Value;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum CompactValue<'a> {
    Null,
    Bool(bool),
    Int(i64),
    Decimal {
        /// value x 10^scale
        unscaled: i64,
        /// Digits after the point.
        scale: u8,
    },
    Float(f64),
    /// A text, a timestamp, a list, a vector, counts, or a number beyond 64 bits.
    Large(&'a Value),
}

impl Value {
    #[inline(always)]
    #[must_use]
    pub fn compact(&self) -> CompactValue<'_> {
        match *self {
            Self::Null => CompactValue::Null,
            Self::Bool(truth) => CompactValue::Bool(truth),
            Self::Int(int) if let Ok(int) = int.try_into() => CompactValue::Int(int),
            Self::Decimal { unscaled, scale } if let Ok(unscaled) = unscaled.try_into() => {
                CompactValue::Decimal { unscaled, scale }
            }
            Self::Float(float) => CompactValue::Float(float),
            _ => CompactValue::Large(self),
        }
    }
}

impl CompactValue<'_> {
    #[inline]
    #[must_use]
    pub fn to_value(self) -> Value {
        match self {
            Self::Null => Value::Null,
            Self::Bool(truth) => Value::Bool(truth),
            Self::Int(int) => Value::Int(int.into()),
            Self::Decimal { unscaled, scale } => Value::Decimal { unscaled: unscaled.into(), scale },
            Self::Float(float) => Value::Float(float),
            Self::Large(value) => value.clone(),
        }
    }
}
