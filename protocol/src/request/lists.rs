//! Converts the request values (inputs sent with a read) that are lists or vectors. A list arrives item by item, or as
//! JSON.
//!
//! A list of records, such as `cart`, is declared as one list for each field, such as `cart_price`. The `records` of
//! each such declaration is `cart`.

use std::collections::BTreeMap;

use serde_json::value::RawValue;

use super::{RawRequestValue, RequestValueError, TypedRequestColumns, TypedRequestValue, truncate};
use crate::expression::{ResultType, ValueType, field_name};
use crate::limits::REQUEST_TEXT_BYTES_MAX;
use crate::plan::{FieldKind, RequestValue};
use crate::value::Value;

/// Converts a raw value to the list or vector type `of`. The error is a description of the invalid value.
pub(super) fn read(raw: &RawRequestValue<'_>, of: ResultType) -> Result<Value, String> {
    match raw {
        RawRequestValue::List(items) => of_items(items.iter().cloned(), of),
        RawRequestValue::Composite(json) | RawRequestValue::Text(json) => {
            match serde_json::from_str::<Vec<&RawValue>>(json) {
                Ok(items) => of_items(items.into_iter().map(RawRequestValue::of_json), of),
                Err(_) => Err(format!("`{}`, which is not a JSON list such as [1, 2] or [\"a\"]", truncate(json))),
            }
        }
        single => Err(single.to_string()),
    }
}

fn of_items<'r>(items: impl ExactSizeIterator<Item = RawRequestValue<'r>>, of: ResultType) -> Result<Value, String> {
    let wrong = |at: usize, item: &RawRequestValue<'_>| match text_bytes(item) {
        0..=REQUEST_TEXT_BYTES_MAX => format!("a list whose item {at} is {item}"),
        _ => format!("a list whose item {at} is longer than the limit of {REQUEST_TEXT_BYTES_MAX} bytes"),
    };

    match of {
        ResultType::Vector(dimension) if items.len() == usize::from(dimension) => {
            let number =
                |raw: &RawRequestValue<'_>| float(raw).map(|value| value as f32).filter(|value| value.is_finite());
            let numbers = items.enumerate().map(|(at, raw)| number(&raw).ok_or_else(|| wrong(at, &raw)));
            numbers.collect::<Result<_, _>>().map(Value::Vector)
        }
        ResultType::List(list) if items.len() <= list.max.into() => {
            let items = items.enumerate().map(|(at, raw)| item(&raw, list.item).ok_or_else(|| wrong(at, &raw)));
            items.collect::<Result<_, _>>().map(Value::List)
        }
        _ => Err(format!("a list of {} items", items.len())),
    }
}

fn item(raw: &RawRequestValue<'_>, of: ValueType) -> Option<Value> {
    if *raw == RawRequestValue::Null {
        return Some(Value::Null);
    }
    if text_bytes(raw) > REQUEST_TEXT_BYTES_MAX {
        return None;
    }

    // Apart from floats, an item is converted like a single request value.
    let kind = match of {
        ValueType::Float => return float(raw).map(Value::Float),
        ValueType::Bool => FieldKind::Bool,
        ValueType::Text => FieldKind::Text,
        ValueType::Timestamp => FieldKind::Timestamp,
        ValueType::Int | ValueType::Decimal(_) => FieldKind::Number(of.domain()?),
    };

    Some(match (TypedRequestValue::single(raw, kind)?, of) {
        (TypedRequestValue::Number(unscaled), ValueType::Decimal(scale)) => {
            Value::Decimal { unscaled: unscaled.into(), scale }
        }
        (TypedRequestValue::Number(int), _) => Value::Int(int.into()),
        (TypedRequestValue::Bool(truth), _) => Value::Bool(truth),
        (TypedRequestValue::Text(text), _) => Value::Text(text),
        (TypedRequestValue::Timestamp(at), _) => Value::Timestamp(at),
        (TypedRequestValue::Null | TypedRequestValue::List(_), _) => Value::Null,
    })
}

fn float(raw: &RawRequestValue<'_>) -> Option<f64> {
    let float = match raw {
        RawRequestValue::Float(float) => *float,
        RawRequestValue::Number(text) | RawRequestValue::Text(text) => text.parse().ok()?,
        _ => return None,
    };
    // Adding zero turns -0 into 0, as expressions expect.
    float.is_finite().then_some(float + 0.0)
}

pub(super) fn text_bytes(raw: &RawRequestValue<'_>) -> usize {
    match raw {
        RawRequestValue::Text(text) | RawRequestValue::Composite(text) => text.len(),
        RawRequestValue::List(items) => items.iter().map(text_bytes).sum(),
        _ => 0,
    }
}

/// Extracts one field from `all`, a JSON list of objects. For example, if `records` is `cart` and `name` is
/// `cart_price`, then `[{"price": 3}, {"price": 5}]` becomes `[3,5]`.
pub(super) fn field_of(
    all: &RawRequestValue<'_>,
    records: &str,
    name: &str,
    declared: &[RequestValue],
) -> Result<RawRequestValue<'static>, RequestValueError> {
    let is_declared = |field: &String| declared.iter().any(|value| value.name == field_name(records, field));
    let extract = |json: &str| {
        let objects: Vec<BTreeMap<String, &RawValue>> = serde_json::from_str(json).ok()?;
        // Skip the prefix, such as `cart_`.
        let field = &name[records.len() + 1..];

        let mut items = Vec::with_capacity(objects.len());
        for object in &objects {
            match object.get(field) {
                Some(item) => items.push(item.get()),
                None if object.keys().all(is_declared) => items.push("null"),
                // The object has an unknown member, which may be a misspelling of the absent field.
                None => return None,
            }
        }
        Some(RawRequestValue::Composite(format!("[{}]", items.join(",")).into()))
    };

    let list = match all {
        RawRequestValue::Null => Some(RawRequestValue::Null),
        RawRequestValue::Composite(json) | RawRequestValue::Text(json) => extract(json),
        _ => None,
    };
    list.ok_or_else(|| RequestValueError::Malformed {
        name: name.to_owned(),
        why: "its records must be a JSON list of objects, each with this field or a null for it",
    })
}

/// The lists of the fields of one list of records must be equally long in each row.
pub(super) fn check_records(declared: &[RequestValue], sent: &TypedRequestColumns) -> Result<(), RequestValueError> {
    // The fields of one list are declared next to each other, so comparing adjacent declarations is enough. `sent.0`
    // has one column for each declaration.
    for (at, pair) in declared.windows(2).enumerate() {
        let are_of_same_list = pair[0].records.is_some() && pair[0].records == pair[1].records;
        if !are_of_same_list {
            continue;
        }

        let rows = sent.0[at].len().max(sent.0[at + 1].len());
        for row in 0..rows {
            let lengths = [at, at + 1].map(|value| sent.row(row).get(value).list_length());
            if lengths[0] != lengths[1] {
                return Err(RequestValueError::UnevenRecords {
                    names: [pair[0].name.clone(), pair[1].name.clone()],
                    row,
                    lengths,
                });
            }
        }
    }
    Ok(())
}

impl TypedRequestValue {
    /// The number of items of a list or a vector; 0 for other values.
    pub(super) fn list_length(&self) -> usize {
        match self {
            Self::List(list) if let Value::List(items) = &**list => items.len(),
            Self::List(list) if let Value::Vector(numbers) = &**list => numbers.len(),
            _ => 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::expression::ListType;
    use crate::wire::v1::RequestColumn;

    #[test]
    fn list_is_the_same_item_by_item_and_as_json() {
        let cents = ResultType::List(ListType::native(ValueType::Decimal(2), 2));
        let json =
            |text: &str, of| read(&RawRequestValue::Text(text.into()), of).map_or_else(|why| why, |it| it.to_string());
        let column = RequestColumn {
            null_items: vec![1],
            ..RequestColumn::lists("a", &[vec!["1.5".into(), String::new()], Vec::new()])
        };
        let lists = column.to_raw(2).unwrap().values.into_iter().map(|raw| read(&raw, cents).unwrap().to_string());
        assert_eq!(Vec::from_iter(lists), [json("[1.50, null]", cents), json("[]", cents)]);
        assert_eq!(json("[1, 2, 3]", cents), "a list of 3 items");
        assert_eq!(json("[1, true]", cents), "a list whose item 1 is true");
        assert_eq!(json("[1, 1e39]", ResultType::Vector(2)), "a list whose item 1 is 1e39");
        assert!(RequestColumn { lengths: vec![3], ..column }.to_raw(1).is_err());
    }

    #[test]
    fn single_list_holds_for_all_rows_and_records_are_even() {
        let list = |length| TypedRequestValue::List(Value::List(vec![Value::Null; length].into()).into());
        let declared =
            ["a", "b"].map(|name| RequestValue { name: name.into(), kind: FieldKind::Text, records: Some("r".into()) });
        let sent = TypedRequestColumns(vec![vec![list(2)], vec![list(2), list(2), list(1)]]);
        assert_eq!(check_records(&declared, &sent.rows(&[1, 0])), Ok(()));
        assert!(matches!(check_records(&declared, &sent), Err(RequestValueError::UnevenRecords { row: 2, .. })));
    }
}
