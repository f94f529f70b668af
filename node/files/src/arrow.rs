//! Values as Arrow arrays, where training sets and sinks need the same.

use std::sync::Arc;

use arrow_array::types::Float32Type;
use arrow_array::{ArrayRef, ListArray};
use featuregrid_protocol::value::Value;

/// Lists of 32-bit floats. Every value other than a vector is null.
pub fn vectors<'v>(values: impl Iterator<Item = &'v Value>) -> ArrayRef {
    let list = |value: &'v Value| {
        if let Value::Vector(numbers) = value { Some(numbers.iter().copied().map(Some)) } else { None }
    };
    Arc::new(ListArray::from_iter_primitive::<Float32Type, _, _>(values.map(list)))
}
