//! Builds and decodes the gRPC columns of request values, the inputs that a client sends with a read.
//!
//! A column has one value per entity, and `nulls` lists the entities whose value is null. In a column of lists,
//! `values` has the items of all lists in a row, `lengths` the length of each list, and `null_items` the indexes of
//! null items.

use super::v1::request_column::Values;
use super::v1::{Floats, RequestColumn, Texts};
use crate::limits::REQUEST_VALUES_MAX;
use crate::number::SCALE_MAX;
use crate::request::{RawRequestColumn, RawRequestValue, RequestValueError};
use crate::time::Timestamp;
use crate::value::Value;

impl RequestColumn {
    /// A column of texts, which the server parses as the declared type.
    #[must_use]
    pub fn texts(name: impl Into<String>, values: impl IntoIterator<Item = String>) -> Self {
        let values = Some(Values::Texts(Texts { values: values.into_iter().collect() }));
        Self { name: name.into(), values, ..Self::default() }
    }

    /// A list of texts for each entity, or a single one for all. The server parses them as the declared type.
    #[must_use]
    pub fn lists(name: impl Into<String>, lists: &[Vec<String>]) -> Self {
        let lengths = lists.iter().map(|list| list.len() as u32).collect();
        Self { lengths, ..Self::texts(name, lists.concat()) }
    }

    /// A vector for each entity, or a single one for all.
    #[must_use]
    pub fn vectors(name: impl Into<String>, vectors: &[&[f32]]) -> Self {
        let values = Some(Values::Floats(Floats { values: vectors.concat().into_iter().map(f64::from).collect() }));
        let lengths = vectors.iter().map(|vector| vector.len() as u32).collect();
        Self { name: name.into(), values, lengths, ..Self::default() }
    }

    /// Decodes the column for `entities` entities, without type conversion.
    pub fn to_raw(&self, entities: usize) -> Result<RawRequestColumn<'_>, RequestValueError> {
        let item_count: usize = self.lengths.iter().map(|length| *length as usize).sum();
        if item_count.max(self.lengths.len()) > REQUEST_VALUES_MAX {
            return Err(RequestValueError::TooManyItems);
        }

        let flat = self.flat_values(entities, item_count)?;
        let mut values = if self.lengths.is_empty() { flat } else { self.group_into_lists(flat, item_count)? };

        for entity in &self.nulls {
            let Some(value) = usize::try_from(*entity).ok().and_then(|index| values.get_mut(index)) else {
                return Err(self.malformed("`nulls` has an index that is out of range"));
            };
            *value = RawRequestValue::Null;
        }
        Ok(RawRequestColumn { name: &self.name, values })
    }

    /// Decodes `values`: one value per entity, or the `item_count` items of all lists.
    fn flat_values(&self, entities: usize, item_count: usize) -> Result<Vec<RawRequestValue<'_>>, RequestValueError> {
        Ok(match &self.values {
            // Without `values`, everything is null.
            None if self.lengths.is_empty() => vec![RawRequestValue::Null; entities],
            // `null_items` must name every item. If it names fewer, `group_into_lists` rejects the column.
            None => vec![RawRequestValue::Null; self.null_items.len().min(item_count)],
            Some(Values::Ints(ints)) => ints.values.iter().map(|int| number(int)).collect(),
            Some(Values::Floats(floats)) => floats.values.iter().copied().map(RawRequestValue::Float).collect(),
            Some(Values::Decimals(decimals)) => {
                let scale = u8::try_from(decimals.scale).ok().filter(|scale| *scale <= SCALE_MAX);
                let scale = scale.ok_or_else(|| self.malformed("a scale is at most 18"))?;
                let decimal = |unscaled: &i64| number(&Value::Decimal { unscaled: (*unscaled).into(), scale });
                decimals.unscaled.iter().map(decimal).collect()
            }
            Some(Values::Texts(texts)) => {
                texts.values.iter().map(|text| RawRequestValue::Text(text.as_str().into())).collect()
            }
            Some(Values::Bools(bools)) => bools.values.iter().map(|value| RawRequestValue::Bool(*value)).collect(),
            Some(Values::TimestampsMicros(at)) => {
                at.values.iter().map(|micros| RawRequestValue::Timestamp(Timestamp(*micros))).collect()
            }
        })
    }

    /// Applies `null_items`, and groups the items by `lengths`, whose sum is `item_count`.
    fn group_into_lists<'r>(
        &self,
        mut items: Vec<RawRequestValue<'r>>,
        item_count: usize,
    ) -> Result<Vec<RawRequestValue<'r>>, RequestValueError> {
        if items.len() != item_count {
            return Err(self.malformed("`lengths` must add up to the number of values"));
        }
        for index in &self.null_items {
            let item = items
                .get_mut(*index as usize)
                .ok_or_else(|| self.malformed("`null_items` has an index that is out of range"))?;
            *item = RawRequestValue::Null;
        }

        let mut remaining = items.into_iter();
        let take_list = |length: &u32| RawRequestValue::List(remaining.by_ref().take(*length as usize).collect());
        Ok(self.lengths.iter().map(take_list).collect())
    }

    fn malformed(&self, why: &'static str) -> RequestValueError {
        RequestValueError::Malformed { name: self.name.clone(), why }
    }
}

fn number(value: &dyn ToString) -> RawRequestValue<'static> {
    RawRequestValue::Number(value.to_string().into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::v1::{Bools, Decimals, Floats, Ints};

    fn column(values: Values, nulls: &[u32]) -> RequestColumn {
        RequestColumn {
            name: "x".to_owned(),
            values: Some(values),
            nulls: nulls.to_vec(),
            lengths: Vec::new(),
            null_items: Vec::new(),
        }
    }

    #[test]
    fn numbers_keep_their_digits() {
        let shown = |values| -> Vec<String> {
            column(values, &[]).to_raw(2).unwrap().values.iter().map(ToString::to_string).collect()
        };
        assert_eq!(shown(Values::Ints(Ints { values: vec![i64::MIN, 7] })), ["-9223372036854775808", "7"]);
        assert_eq!(shown(Values::Decimals(Decimals { unscaled: vec![-5, 1230], scale: 2 })), ["-0.05", "12.3"]);
        assert_eq!(shown(Values::Floats(Floats { values: vec![0.1, f64::NAN] })), ["0.1", "NaN"]);
        assert_eq!(shown(Values::Bools(Bools { values: vec![true, false] })), ["true", "false"]);
        let instants = shown(Values::TimestampsMicros(Ints { values: vec![0, 1] }));
        assert_eq!(instants, ["the timestamp 1970-01-01T00:00:00Z", "the timestamp 1970-01-01T00:00:00.000001Z"]);
        assert_eq!(
            RequestColumn::texts("x", ["a".to_owned()]).to_raw(1).unwrap().values,
            [RawRequestValue::Text("a".into())]
        );
    }

    #[test]
    fn listed_entities_are_null() {
        let some = column(Values::Ints(Ints { values: vec![1, 2] }), &[1]);
        assert_eq!(some.to_raw(2).unwrap().values, [RawRequestValue::Number("1".into()), RawRequestValue::Null]);
        let none = RequestColumn {
            name: "x".to_owned(),
            values: None,
            nulls: Vec::new(),
            lengths: Vec::new(),
            null_items: Vec::new(),
        };
        assert_eq!(none.to_raw(2).unwrap().values, [RawRequestValue::Null, RawRequestValue::Null]);
        let misplaced = column(Values::Ints(Ints { values: vec![1, 2] }), &[2]);
        let outside = misplaced.to_raw(2);
        assert!(matches!(outside, Err(RequestValueError::Malformed { .. })));
        let fine = column(Values::Decimals(Decimals { unscaled: vec![1], scale: 19 }), &[]).to_raw(1).unwrap_err();
        assert_eq!(fine.to_string(), "request value `x`: a scale is at most 18");
    }
}
