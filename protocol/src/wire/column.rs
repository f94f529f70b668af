//! Converts a feature's values for many entities to and from a gRPC column.
//!
//! The values of a feature have one type, so a column is usually a packed list. Numbers beyond 64 bits, lists and
//! counts use one message per value.
//!
//! `CompactValue` holds small numbers and booleans inline, and borrows any other value as `Large`.

use super::v1::feature_column::Values;
use super::v1::value::Kind;
use super::v1::{self, Bools, Decimals, FeatureColumn, Floats, Ints, Mixed, Status, Texts};
use crate::time::Timestamp;
use crate::value::{CompactValue, Value, ValueCounts};

impl Values {
    /// Builds the most compact column for these values; `None` if all are null. A null is encoded as the type's zero
    /// value.
    pub fn of<'v>(values: impl Iterator<Item = CompactValue<'v>> + Clone) -> Option<Self> {
        let all = values.clone();
        // The first non-null value selects the type. `None` means that some value does not fit a packed list.
        let packed_column = match values.clone().find(|value| !matches!(value, CompactValue::Null))? {
            CompactValue::Int(_) => {
                packed(all, |value| if let CompactValue::Int(int) = value { Some(int) } else { None })
                    .map(|values| Self::Ints(Ints { values }))
            }
            CompactValue::Decimal { scale, .. } => {
                let unscaled = |value| match value {
                    CompactValue::Decimal { unscaled, scale: other } if other == scale => Some(unscaled),
                    _ => None,
                };
                packed(all, unscaled).map(|unscaled| Self::Decimals(Decimals { unscaled, scale: u32::from(scale) }))
            }
            CompactValue::Float(_) => {
                packed(all, |value| if let CompactValue::Float(float) = value { Some(float) } else { None })
                    .map(|values| Self::Floats(Floats { values }))
            }
            CompactValue::Bool(_) => {
                Some(Self::Bools(Bools { values: all.map(|value| value == CompactValue::Bool(true)).collect() }))
            }
            CompactValue::Large(Value::Text(_)) => {
                let text = |value| match value {
                    CompactValue::Large(Value::Text(text)) => text.to_string(),
                    _ => String::new(),
                };
                Some(Self::Texts(Texts { values: all.map(text).collect() }))
            }
            CompactValue::Large(Value::Timestamp(_)) => {
                let micros =
                    |value| if let CompactValue::Large(Value::Timestamp(at)) = value { Some(at.0) } else { None };
                packed(all, micros).map(|values| Self::Ints(Ints { values }))
            }
            CompactValue::Large(Value::Vector(first)) => {
                let zeros = vec![0.0; first.len()];
                let mut vectors = v1::Vectors { values: Vec::new(), dimension: first.len() as u32 };
                for value in all {
                    let numbers =
                        if let CompactValue::Large(Value::Vector(numbers)) = value { numbers } else { &*zeros };
                    vectors.values.extend_from_slice(numbers);
                }
                Some(Self::Vectors(vectors))
            }
            CompactValue::Large(_) | CompactValue::Null => None,
        };
        Some(packed_column.unwrap_or_else(|| Self::Mixed(Mixed { values: values.map(v1::Value::from).collect() })))
    }
}

/// Converts all values, with the default for nulls. Returns `None` if `convert` fails. Unlike `collect` into an
/// `Option`, this allocates once.
fn packed<'v, T: Default>(
    values: impl Iterator<Item = CompactValue<'v>>,
    convert: impl Fn(CompactValue<'v>) -> Option<T>,
) -> Option<Vec<T>> {
    let mut packed = Vec::with_capacity(values.size_hint().0);
    for value in values {
        packed.push(if let CompactValue::Null = value { T::default() } else { convert(value)? });
    }
    Some(packed)
}

impl From<CompactValue<'_>> for v1::Value {
    fn from(value: CompactValue<'_>) -> Self {
        if let CompactValue::Large(value) = value { encode_value(value) } else { encode_value(&value.to_value()) }
    }
}

fn encode_all<'v>(values: impl Iterator<Item = &'v Value>) -> Mixed {
    Mixed { values: values.map(encode_value).collect() }
}

fn encode_value(value: &Value) -> v1::Value {
    let kind = match value {
        Value::Null => None,
        Value::Bool(truth) => Some(Kind::Bool(*truth)),
        Value::Int(int) => Some(i64::try_from(*int).map_or_else(|_| Kind::Decimal(int.to_string()), Kind::Int)),
        Value::Decimal { .. } => Some(Kind::Decimal(value.to_string())),
        Value::Float(float) => Some(Kind::Float(*float)),
        Value::Text(text) => Some(Kind::Text(text.to_string())),
        Value::Timestamp(at) => Some(Kind::Int(at.0)),
        Value::Vector(numbers) => {
            let float = |number: &f32| v1::Value { kind: Some(Kind::Float((*number).into())) };
            Some(Kind::List(Mixed { values: numbers.iter().map(float).collect() }))
        }
        Value::List(values) => Some(Kind::List(encode_all(values.iter()))),
        Value::Counts(counts) => {
            let (values, each) = counts.values.iter().map(|(value, count)| (encode_value(value), *count)).unzip();
            Some(Kind::Counts(v1::Counts { values, counts: each, other: counts.other }))
        }
    };
    v1::Value { kind }
}

impl FeatureColumn {
    /// In `flags`: the evaluation time or the start of an exact window was rounded.
    pub const ROUNDED: u32 = 1;
    /// In `flags`: an input was not a number of the domain.
    pub const INEXACT_INPUT: u32 = 2;
    /// In `flags`: the window may lack events, such as those from before the feature was added.
    pub const PARTIAL_COVERAGE: u32 = 4;
    /// In `flags`: there is no value.
    pub const NO_VALUE: u32 = 8;

    /// The flags shown with a status, in bit order.
    pub const FLAGS: [(u32, &'static str); 3] = [
        (Self::ROUNDED, "rounded"),
        (Self::INEXACT_INPUT, "inexact_input"),
        (Self::PARTIAL_COVERAGE, "partial_coverage"),
    ];

    /// The names of the [`FeatureColumn::FLAGS`] among some bits.
    pub fn flag_names(flags: u32) -> impl Iterator<Item = &'static str> {
        Self::FLAGS.into_iter().filter(move |(bit, _)| flags & bit != 0).map(|(_, name)| name)
    }

    /// The status of the entity at this index of the request.
    #[must_use]
    pub fn status(&self, entity: usize) -> Status {
        let status = entry_for_entity(&self.statuses, entity).and_then(|status| Status::try_from(status).ok());
        status.unwrap_or(Status::Unspecified)
    }

    /// The flags of the entity at this index of the request.
    #[must_use]
    pub fn flags_of(&self, entity: usize) -> u32 {
        entry_for_entity(&self.flags, entity).unwrap_or(Self::NO_VALUE)
    }

    /// The value of the entity at this index of the request; null if the index is out of range.
    #[must_use]
    pub fn value(&self, entity: usize) -> Value {
        if self.flags_of(entity) & Self::NO_VALUE != 0 {
            Value::Null
        } else {
            self.item(entity, self.r#type.unwrap_or_default())
        }
    }

    /// Like [`Self::value`], for an entity that is known to have one.
    pub(super) fn item(&self, entity: usize, of: v1::DataType) -> Value {
        let value = match &self.values {
            None => None,
            Some(Values::Ints(ints)) => ints.values.get(entity).map(|int| Value::Int(i128::from(*int))),
            Some(Values::Decimals(Decimals { unscaled, scale })) => {
                let decimal = unscaled.get(entity).zip(u8::try_from(*scale).ok());
                decimal.map(|(unscaled, scale)| Value::Decimal { unscaled: i128::from(*unscaled), scale })
            }
            Some(Values::Floats(floats)) => floats.values.get(entity).map(|float| Value::Float(*float)),
            Some(Values::Bools(bools)) => bools.values.get(entity).map(|truth| Value::Bool(*truth)),
            Some(Values::Texts(texts)) => texts.values.get(entity).map(|text| Value::Text(text.as_str().into())),
            Some(Values::Vectors(v1::Vectors { values, dimension })) => {
                // `chunks` would panic on a dimension of 0.
                values.chunks((*dimension).max(1) as usize).nth(entity).map(|numbers| Value::Vector(numbers.into()))
            }
            Some(Values::Mixed(mixed)) => mixed.values.get(entity).and_then(decode_value),
        };
        value.map_or(Value::Null, |value| typed(value, of))
    }

    /// Turns packed vectors into lists, for a client that has not asked for them.
    pub fn unpack_vectors(&mut self) {
        if let Some(Values::Vectors(v1::Vectors { values, dimension })) = &self.values {
            let entities = 0..values.len() / (*dimension).max(1) as usize;
            let values = entities.map(|entity| encode_value(&self.value(entity))).collect();
            self.values = Some(Values::Mixed(Mixed { values }));
        }
    }
}

/// Restores the types that travel as others: vectors, timestamps, and integers beyond 64 bits.
fn typed(value: Value, of: v1::DataType) -> Value {
    match (value, of.kind()) {
        // Only a vector type has a dimension.
        (Value::List(items), _) if of.dimension > 0 => {
            let number = |item: &Value| if let Value::Float(float) = item { *float as f32 } else { f32::NAN };
            Value::Vector(items.iter().map(number).collect())
        }
        (Value::List(items), _) => Value::List(items.into_iter().map(|item| typed(item, of)).collect()),
        (Value::Int(micros), v1::data_type::Kind::Timestamp) => Value::Timestamp(Timestamp(micros as i64)),
        (Value::Decimal { unscaled, scale: 0 }, v1::data_type::Kind::Int) => Value::Int(unscaled),
        (value, _) => value,
    }
}

/// The item of `entity` in a list that has either one item per entity, or a single item for all.
fn entry_for_entity<T: Copy>(items: &[T], entity: usize) -> Option<T> {
    match items {
        [all] => Some(*all),
        each => each.get(entity).copied(),
    }
}

fn decode_kind(kind: &Kind) -> Option<Value> {
    match kind {
        Kind::Int(int) => Some(Value::Int(i128::from(*int))),
        Kind::Float(float) => Some(Value::Float(*float)),
        Kind::Decimal(digits) => {
            let scale = digits.split_once('.').map_or(0, |(_, fraction)| fraction.len());
            let unscaled = digits.replacen('.', "", 1).parse().ok()?;
            Some(Value::Decimal { unscaled, scale: u8::try_from(scale).ok()? })
        }
        Kind::Bool(truth) => Some(Value::Bool(*truth)),
        Kind::Text(text) => Some(Value::Text(text.as_str().into())),
        Kind::List(list) => list.values.iter().map(decode_value).collect::<Option<_>>().map(Value::List),
        Kind::Counts(v1::Counts { values, counts, other }) => {
            let values = values.iter().zip(counts).map(|(value, count)| Some((decode_value(value)?, *count)));
            let counts = ValueCounts { values: values.collect::<Option<_>>()?, other: *other };
            Some(Value::Counts(counts.into()))
        }
    }
}

/// `None` if this release cannot decode the value.
fn decode_value(value: &v1::Value) -> Option<Value> {
    value.kind.as_ref().map_or(Some(Value::Null), decode_kind)
}

#[cfg(test)]
mod tests;
