//! Feature values as JSON.

use featuregrid_protocol::value::Value;
use serde_json::value::RawValue;

pub fn to_json(value: &Value) -> Box<RawValue> {
    RawValue::from_string(value.to_string()).unwrap_or_else(|_| RawValue::NULL.to_owned())
}

/// Whether two texts are the same JSON value, whatever their spacing.
#[must_use]
pub fn is_same_json(one: &str, other: &str) -> bool {
    let parsed = |text| serde_json::from_str::<serde_json::Value>(text).ok();
    one == other || parsed(one) == parsed(other)
}
