//! Types and times as Feast's clients infer them.
use featuregrid_protocol::value::ValueCounts;
use proptest::prelude::*;

use super::*;

fn written(of: Value) -> String {
    let mut text = String::new();
    value(&mut text, &of);
    let mut quick = String::new();
    compact(&mut quick, of.compact());
    assert_eq!(quick, text);
    text
}

#[test]
fn integers_and_fractions_are_encoded_differently() {
    assert_eq!(written(Value::Int(42)), "42");
    assert_eq!(written(Value::Int(i128::from(i64::MIN))), "-9223372036854775808");
    assert_eq!(written(Value::Int(1 << 64)), "1.8446744073709552e19");
    assert_eq!(written(Value::Float(42.0)), "42.0");
    assert_eq!(written(Value::Float(1e300)), "1e300");
    assert_eq!(written(Value::Float(f64::NAN)), "null");
    assert_eq!(written(Value::Decimal { unscaled: 4200, scale: 2 }), "42.0");
    assert_eq!(written(Value::Decimal { unscaled: -5, scale: 2 }), "-0.05");
    assert_eq!(written(Value::Null), "null");
}

#[test]
fn empty_lists_and_histograms_are_null() {
    let histogram = |other| Value::Counts(Box::new(ValueCounts { values: Vec::new(), other }));
    assert_eq!(written(Value::List([].into())), "null");
    assert_eq!(written(Value::List([Value::Int(1)].into())), "[1]");
    assert_eq!(written(histogram(0)), "null");
    assert_eq!(written(histogram(2)), r#"{"__other__":2}"#);
}

#[test]
fn times_have_0_3_or_6_fractional_digits() {
    let at = |micros: i64| format_timestamp(Timestamp(1_767_268_800_000_000 + micros));
    assert_eq!(at(0), "2026-01-01T12:00:00Z");
    assert_eq!(at(500_000), "2026-01-01T12:00:00.500Z");
    assert_eq!(at(10), "2026-01-01T12:00:00.000010Z");
}

proptest! {
    /// A client parses the same value and infers the right type.
    #[test]
    fn values_are_read_back(float in any::<f64>(), unscaled in prop_oneof![any::<i64>(), -101..101i64], scale in 0_u8..12) {
        prop_assume!(float.is_finite());
        let text = written(Value::Float(float));
        prop_assert_eq!(serde_json::from_str::<f64>(&text).unwrap().to_bits(), float.to_bits());
        prop_assert!(!serde_json::from_str::<serde_json::Value>(&text).unwrap().is_i64(), "{}", text);
        let text = written(Value::Decimal { unscaled: i128::from(unscaled), scale });
        prop_assert!(serde_json::from_str::<serde_json::Value>(&text).unwrap().is_f64(), "{}", text);
        prop_assert!(text.contains('.'));
        let text = written(Value::Int(i128::from(unscaled)));
        prop_assert_eq!(serde_json::from_str::<i64>(&text).unwrap(), unscaled);
    }
}
