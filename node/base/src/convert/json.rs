//! Converts JSON request values, from a Feast request or a spine row, without regard to their declared types, and
//! feature values to JSON.

use std::borrow::Cow;

use featuregrid_protocol::request::RawRequestValue;
use featuregrid_protocol::value::Value;
use serde_json::value::RawValue;

/// A JSON value; numbers keep their digits.
#[inline]
pub fn written(value: &RawValue) -> RawRequestValue<'_> {
    let text = value.get();
    match text.as_bytes().first() {
        Some(b'n') => RawRequestValue::Null,
        Some(b't') => RawRequestValue::Bool(true),
        Some(b'f') => RawRequestValue::Bool(false),
        // A string that cannot be decoded (a lone surrogate) is not treated as text.
        Some(b'"') => serde_json::from_str::<String>(text)
            .map_or(RawRequestValue::Composite, |text| RawRequestValue::Text(text.into())),
        Some(b'[' | b'{') | None => RawRequestValue::Composite,
        Some(_) => RawRequestValue::Number(Cow::Borrowed(text)),
    }
}

pub fn to_json(value: &Value) -> Box<RawValue> {
    RawValue::from_string(value.to_string()).unwrap_or_else(|_| RawValue::NULL.to_owned())
}

/// Whether two texts are the same JSON value, whatever their spacing.
#[must_use]
pub fn is_same_json(one: &str, other: &str) -> bool {
    let parsed = |text| serde_json::from_str::<serde_json::Value>(text).ok();
    one == other || parsed(one) == parsed(other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_json_kind_is_converted() {
        let read = |text: &str| written(serde_json::from_str::<&RawValue>(text).unwrap()).to_string();
        let texts = ["null", "true", "false", "-12.50", "1e400", "\"a\\u00e9\"", "[1]", "{}", "\"\\ud800\""];
        let composite = "a list or an object";
        let want = ["null", "true", "false", "-12.50", "1e400", "\"aé\"", composite, composite, composite];
        assert_eq!(texts.map(read), want);
    }
}
