//! Builds and decodes the gRPC columns of request values.

use super::v1::request_column::Values;
use super::v1::{RequestColumn, Texts};
use crate::number::SCALE_MAX;
use crate::request::{RawRequestColumn, RawRequestValue, RequestValueError};
use crate::time::Timestamp;
use crate::value::Value;

impl RequestColumn {
    /// A column of texts, which the server parses as the declared type.
    #[must_use]
    pub fn texts(name: impl Into<String>, values: impl IntoIterator<Item = String>) -> Self {
        let values = Some(Values::Texts(Texts { values: values.into_iter().collect() }));
        Self { name: name.into(), values, nulls: Vec::new() }
    }

    /// Decodes the column for `entities` entities, without type conversion.
    pub fn to_raw(&self, entities: usize) -> Result<RawRequestColumn<'_>, RequestValueError> {
        let malformed = |why| RequestValueError::Malformed { name: self.name.clone(), why };
        let mut values: Vec<RawRequestValue<'_>> = match &self.values {
            None => vec![RawRequestValue::Null; entities],
            Some(Values::Ints(ints)) => ints.values.iter().map(|int| number(int)).collect(),
            Some(Values::Floats(floats)) => floats.values.iter().map(|float| number(float)).collect(),
            Some(Values::Decimals(decimals)) => {
                let scale = u8::try_from(decimals.scale).ok().filter(|scale| *scale <= SCALE_MAX);
                let scale = scale.ok_or(malformed("a scale is at most 18"))?;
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
        };
        for place in &self.nulls {
            let value = usize::try_from(*place).ok().and_then(|place| values.get_mut(place));
            *value.ok_or(malformed("nulls name an entity that has no value anyway"))? = RawRequestValue::Null;
        }
        Ok(RawRequestColumn { name: &self.name, values })
    }
}

/// A number as text; for a float, the shortest form that round-trips.
fn number(value: &dyn ToString) -> RawRequestValue<'static> {
    RawRequestValue::Number(value.to_string().into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::v1::{Bools, Decimals, Floats, Ints};

    fn column(values: Values, nulls: &[u32]) -> RequestColumn {
        RequestColumn { name: "x".to_owned(), values: Some(values), nulls: nulls.to_vec() }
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
        let none = RequestColumn { name: "x".to_owned(), values: None, nulls: Vec::new() };
        assert_eq!(none.to_raw(2).unwrap().values, [RawRequestValue::Null, RawRequestValue::Null]);
        let misplaced = column(Values::Ints(Ints { values: vec![1, 2] }), &[2]);
        let outside = misplaced.to_raw(2);
        assert!(matches!(outside, Err(RequestValueError::Malformed { .. })));
        let fine = column(Values::Decimals(Decimals { unscaled: vec![1], scale: 19 }), &[]).to_raw(1).unwrap_err();
        assert_eq!(fine.to_string(), "request value `x`: a scale is at most 18");
    }
}
