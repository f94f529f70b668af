//! Tests number parsing against a naive implementation with wide integers.

use proptest::prelude::*;

use super::*;

#[test]
fn numbers_are_parsed_exactly() {
    let cents = NumericDomain::Decimal(2);
    for (text, want) in [
        ("12.50", 1250),
        ("-0.005", 0),
        ("0.015", 2),
        ("0.025", 2),
        ("0.0250000001", 3),
        ("1e3", 100_000),
        ("1.25E-1", 12),
        ("1.35e-1", 14),
        ("-.5", -50),
        ("7.", 700),
        ("0e999999999999999999", 0),
        ("1e-999999999999999999", 0),
    ] {
        assert_eq!(cents.parse(text), ParsedNumber::Unscaled(want), "{text}");
    }
    assert_eq!(NumericDomain::Int.parse("9223372036854775807"), ParsedNumber::Unscaled(i64::MAX));
    assert_eq!(NumericDomain::Int.parse("-9223372036854775808"), ParsedNumber::Unscaled(i64::MIN));
    for text in ["9223372036854775808", "NaN", "-Infinity", "inf", "1e400"] {
        assert_eq!(NumericDomain::Int.parse(text), ParsedNumber::Bad, "{text}");
    }
    for text in ["", "-", ".", "1.2.3", "abc", "1e", "0x10", " 1", "--1"] {
        assert_eq!(cents.parse(text), ParsedNumber::NotANumber, "{text}");
    }
}

proptest! {
    /// whole.fraction at a scale, rounded by comparing remainders of wide integers.
    #[test]
    fn half_even_agrees_with_wide_integers(negative: bool, whole in 0u64..1_000_000_000, fraction in "[0-9]{0,9}", scale in 0u8..6) {
        let text = format!("{}{whole}.{fraction}", if negative { "-" } else { "" });
        let nine = format!("{fraction:0<9}").parse::<i128>().unwrap();
        let wide = (i128::from(whole) * 1_000_000_000 + nine) * 10i128.pow(u32::from(scale));
        let quotient = wide / 1_000_000_000;
        let rest = wide % 1_000_000_000;
        let up = rest > 500_000_000 || (rest == 500_000_000 && quotient % 2 == 1);
        let magnitude = quotient + i128::from(up);
        let want = if negative { -magnitude } else { magnitude };
        prop_assert_eq!(NumericDomain::Decimal(scale).parse(&text), ParsedNumber::Unscaled(want as i64));
    }
}

#[test]
fn error_of_a_double_needs_no_digits() {
    let cases = [
        ("12.50", None),
        ("12.500", None),
        ("0.004", Some(3)),
        ("4e-3", Some(3)),
        ("1.5e3", None),
        ("-0.001", Some(3)),
        ("0.30000000000000004", None),
        ("0.09999999999999432", None),
        ("5.551115123125783e-17", None),
        ("0.0040000000000000036", Some(3)),
        ("1234567890123.456", Some(3)),
        ("1.000000000000000001", Some(18)),
    ];
    for (text, digits) in cases {
        assert_eq!(super::digits_beyond(text, 2), digits, "{text}");
    }
}
