//! Converts feature values to Arrow arrays, for training sets and sinks.

use std::sync::Arc;

use anyhow::Context as _;
use arrow_array::types::Float32Type;
use arrow_array::{
    ArrayRef, BooleanArray, Decimal128Array, Float64Array, Int64Array, ListArray, StringArray,
    TimestampMicrosecondArray,
};
use arrow_buffer::OffsetBuffer;
use arrow_schema::Field;
use featuregrid_actors::sinks::encode::{to_float, to_text};
use featuregrid_protocol::expression::{ResultType, ValueType};
use featuregrid_protocol::number::WIDE_DIGITS;
use featuregrid_protocol::value::Value;

/// Builds one column. Histograms become JSON text. Lists do too, unless their type or `has_native_lists` asks for Arrow
/// lists.
pub fn array(result_type: ResultType, has_native_lists: bool, values: &[&Value]) -> anyhow::Result<ArrayRef> {
    match result_type {
        ResultType::Scalar(value_type) => scalars(value_type, values),
        ResultType::Vector(_) => Ok(vectors(values)),
        ResultType::List(list) if list.is_native || has_native_lists => lists(list.item, values),
        ResultType::List(_) | ResultType::Counts(_) => scalars(ValueType::Text, values),
    }
}

/// Finds an integer in `value` that does not fit into a 64-bit column.
#[must_use]
pub fn unfit_int(result_type: ResultType, value: &Value) -> Option<i128> {
    match value {
        Value::Int(int) if result_type.item() == ValueType::Int => i64::try_from(*int).is_err().then_some(*int),
        Value::List(items) => items.iter().find_map(|item| unfit_int(result_type, item)),
        _ => None,
    }
}

fn scalars(value_type: ValueType, values: &[&Value]) -> anyhow::Result<ArrayRef> {
    let values = values.iter().map(|value| Some(*value).filter(|value| **value != Value::Null));
    // The integer that Arrow stores: a decimal's digits without the point, or a time in microseconds.
    let unscaled = |value: Option<&Value>| match value? {
        Value::Int(int) | Value::Decimal { unscaled: int, .. } => Some(*int),
        Value::Timestamp(at) => Some(at.0.into()),
        _ => None,
    };
    let int = |value| unscaled(value).map(i64::try_from).transpose().context("a whole number does not fit in 64 bits");

    Ok(match value_type {
        ValueType::Bool => Arc::new(values.map(|value| Some(*value? == Value::Bool(true))).collect::<BooleanArray>()),
        ValueType::Int => Arc::new(values.map(int).collect::<Result<Int64Array, _>>()?),
        ValueType::Float => Arc::new(values.map(|value| to_float(value?)).collect::<Float64Array>()),
        ValueType::Text => Arc::new(values.map(|value| value.map(to_text)).collect::<StringArray>()),
        ValueType::Timestamp => {
            Arc::new(values.map(int).collect::<Result<TimestampMicrosecondArray, _>>()?.with_timezone("UTC"))
        }
        ValueType::Decimal(scale) => Arc::new(
            values.map(unscaled).collect::<Decimal128Array>().with_precision_and_scale(WIDE_DIGITS, scale as i8)?,
        ),
    })
}

fn lists(value_type: ValueType, values: &[&Value]) -> anyhow::Result<ArrayRef> {
    // Arrow stores the items of all rows in one array, and separately each row's offset and whether it is null.
    let rows = || values.iter().map(|value| if let Value::List(items) = value { Some(&**items) } else { None });
    let all_items: Vec<&Value> = rows().flat_map(Option::unwrap_or_default).collect();
    let items = scalars(value_type, &all_items)?;
    let offsets = OffsetBuffer::from_lengths(rows().map(|list| list.unwrap_or_default().len()));
    let validity = rows().map(|list| list.is_some()).collect();

    let field = Field::new_list_field(items.data_type().clone(), true);
    Ok(Arc::new(ListArray::try_new(field.into(), offsets, items, Some(validity))?))
}

fn vectors(values: &[&Value]) -> ArrayRef {
    let lists = values
        .iter()
        .map(|value| if let Value::Vector(numbers) = value { Some(numbers.iter().copied().map(Some)) } else { None });
    Arc::new(ListArray::from_iter_primitive::<Float32Type, _, _>(lists))
}
