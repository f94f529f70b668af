//! A tree-walking expression evaluator with big integers (`number`) and owned strings.
//!
//! Nothing is compiled, cached or short-circuited.

mod number;

use std::cmp::Ordering;

use featuregrid_protocol::expression::{
    self, DatePart, Expression, ExpressionFunction, ExpressionKind, ExpressionLiteral, ValueType,
};
use featuregrid_protocol::time::{Timestamp, zone};
use featuregrid_protocol::value;
use num_bigint::BigInt;
use xxhash_rust::xxh3::xxh3_64;

use crate::timestamp;

/// A value of any type.
#[derive(Clone, Debug, PartialEq)]
pub enum ReferenceValue {
    Null,
    /// The computation did not yield a finite number.
    Bad,
    Bool(bool),
    /// Of an exact type, unscaled.
    Number(i128),
    /// Finite, and never minus zero.
    Float(f64),
    Text(String),
    Timestamp(Timestamp),
}

/// The value of an expression over `inputs`, of an event at `event_time`.
pub fn evaluate(
    expression: &Expression,
    inputs: &dyn Fn(usize, ValueType) -> ReferenceValue,
    event_time: Timestamp,
) -> ReferenceValue {
    let of = expression.of;
    match &expression.kind {
        ExpressionKind::Input(at) => inputs(*at, of),
        ExpressionKind::EventTime => ReferenceValue::Timestamp(event_time),
        ExpressionKind::Literal(literal) => literal_value(literal),
        ExpressionKind::Call(function, arguments) => {
            let types: Vec<ValueType> = arguments.iter().map(|argument| argument.of).collect();
            let values = arguments.iter().map(|argument| evaluate(argument, inputs, event_time)).collect();
            apply(function, values, &types, of)
        }
    }
}

fn literal_value(literal: &ExpressionLiteral) -> ReferenceValue {
    match literal {
        ExpressionLiteral::Null => ReferenceValue::Null,
        ExpressionLiteral::Bool(value) => ReferenceValue::Bool(*value),
        ExpressionLiteral::Number(unscaled) => ReferenceValue::Number(*unscaled),
        ExpressionLiteral::Text(text) => ReferenceValue::Text(text.clone()),
        ExpressionLiteral::Timestamp(timestamp) => ReferenceValue::Timestamp(*timestamp),
    }
}

fn apply(
    function: &ExpressionFunction,
    mut values: Vec<ReferenceValue>,
    types: &[ValueType],
    of: ValueType,
) -> ReferenceValue {
    let is = |value: &ReferenceValue, wanted: bool| *value == ReferenceValue::Bool(wanted);
    let is_absent = |value: &ReferenceValue| matches!(value, ReferenceValue::Null | ReferenceValue::Bad);
    // Functions that handle absent values themselves.
    match function {
        ExpressionFunction::And if values.iter().any(|value| is(value, false)) => return ReferenceValue::Bool(false),
        ExpressionFunction::And if values.iter().all(|value| is(value, true)) => return ReferenceValue::Bool(true),
        ExpressionFunction::Or if values.iter().any(|value| is(value, true)) => return ReferenceValue::Bool(true),
        ExpressionFunction::Or if values.iter().all(|value| is(value, false)) => return ReferenceValue::Bool(false),
        ExpressionFunction::And | ExpressionFunction::Or => return ReferenceValue::Null,
        ExpressionFunction::If => return values.swap_remove(if is(&values[0], true) { 1 } else { 2 }),
        ExpressionFunction::IsNull => return ReferenceValue::Bool(is_absent(&values[0])),
        ExpressionFunction::Coalesce => {
            let is_bad = values.contains(&ReferenceValue::Bad);
            let nothing = if is_bad { ReferenceValue::Bad } else { ReferenceValue::Null };
            return values.into_iter().find(|value| !is_absent(value)).unwrap_or(nothing);
        }
        _ => {}
    }
    // The other functions propagate null, then bad. A non-numeric result is null instead of bad.
    let is_number = of.is_number();
    if values.contains(&ReferenceValue::Null) || (!is_number && values.contains(&ReferenceValue::Bad)) {
        return ReferenceValue::Null;
    }
    if values.contains(&ReferenceValue::Bad) {
        return ReferenceValue::Bad;
    }
    computed(function, &values, types, of).unwrap_or(if is_number { ReferenceValue::Bad } else { ReferenceValue::Null })
}

/// Applies a function to arguments that are all present; `None` if the result is undefined.
fn computed(
    function: &ExpressionFunction,
    values: &[ReferenceValue],
    types: &[ValueType],
    of: ValueType,
) -> Option<ReferenceValue> {
    let truth = |value| Some(ReferenceValue::Bool(value));
    match (function, values) {
        (ExpressionFunction::Not, [ReferenceValue::Bool(value)]) => truth(!value),
        (ExpressionFunction::Compare(op), [left, right]) => truth(op.holds(order(left, right)?)),
        (ExpressionFunction::In, [value, list @ ..]) => truth(list.contains(value)),
        (ExpressionFunction::Concat, [ReferenceValue::Text(left), ReferenceValue::Text(right)]) => {
            Some(ReferenceValue::Text(format!("{left}{right}")))
        }
        (ExpressionFunction::Lower, [ReferenceValue::Text(text)]) => {
            Some(ReferenceValue::Text(shift_chars(text, 'A'..='Z', 32)))
        }
        (ExpressionFunction::Upper, [ReferenceValue::Text(text)]) => {
            Some(ReferenceValue::Text(shift_chars(text, 'a'..='z', -32)))
        }
        (ExpressionFunction::Trim, [ReferenceValue::Text(text)]) => {
            Some(ReferenceValue::Text(text.trim_matches([' ', '\t', '\n', '\r']).into()))
        }
        (ExpressionFunction::Size, [ReferenceValue::Text(text)]) => {
            Some(ReferenceValue::Number(text.chars().count() as i128))
        }
        (ExpressionFunction::Contains, [ReferenceValue::Text(text), ReferenceValue::Text(part)]) => {
            truth(occurrences(text, part).next().is_some())
        }
        (ExpressionFunction::StartsWith, [ReferenceValue::Text(text), ReferenceValue::Text(part)]) => {
            truth(occurrences(text, part).any(|at| at == 0))
        }
        (ExpressionFunction::EndsWith, [ReferenceValue::Text(text), ReferenceValue::Text(part)]) => {
            truth(occurrences(text, part).any(|at| at + part.len() == text.len()))
        }
        (ExpressionFunction::Matches, [ReferenceValue::Text(text), ReferenceValue::Text(pattern)]) => {
            truth(expression::pattern(pattern).ok()?.find(text.as_bytes()).is_some())
        }
        (ExpressionFunction::Capture, [ReferenceValue::Text(text), ReferenceValue::Text(pattern)]) => {
            let group = expression::pattern(pattern).ok()?.captures(text.as_bytes())?.get(1)?;
            let is_whole = text.is_char_boundary(group.start()) && text.is_char_boundary(group.end());
            is_whole.then(|| ReferenceValue::Text(text[group.range()].into()))
        }
        (ExpressionFunction::Hash(below), [ReferenceValue::Text(text)]) => {
            Some(ReferenceValue::Number(i128::from(xxh3_64(text.as_bytes())) % i128::from(*below)))
        }
        (ExpressionFunction::Between, [ReferenceValue::Timestamp(left), ReferenceValue::Timestamp(right)]) => {
            Some(ReferenceValue::Number(i128::from(left.0) - i128::from(right.0)))
        }
        (ExpressionFunction::Calendar(part, zone), [ReferenceValue::Timestamp(at)]) => {
            calendar(*part, zone, *at).map(ReferenceValue::Number)
        }
        (ExpressionFunction::Bucketize, [value, bounds @ ..]) => {
            let below = bounds.iter().filter(|bound| order(bound, value).is_some_and(Ordering::is_le));
            Some(ReferenceValue::Number(below.count() as i128))
        }
        (ExpressionFunction::Least, values) => extreme(values, Ordering::Less),
        (ExpressionFunction::Greatest, values) => extreme(values, Ordering::Greater),
        (ExpressionFunction::Convert, [value]) => convert(value, types[0], of),
        (_, [ReferenceValue::Float(_), ..]) => floats(function, values).and_then(|value| match of {
            ValueType::Int => number::of_float(value, 0).map(ReferenceValue::Number),
            _ => number::finite(value).map(ReferenceValue::Float),
        }),
        (ExpressionFunction::Divide, [ReferenceValue::Number(left), ReferenceValue::Number(right)]) => {
            let left = number::fraction(*left, types[0])?;
            let right = number::fraction(*right, types[1])?;
            number::nearest(left.0 * right.1, left.1 * right.0).map(ReferenceValue::Float)
        }
        _ => {
            exact(function, values, types, of).and_then(|value| i128::try_from(value).ok()).map(ReferenceValue::Number)
        }
    }
}

/// Exact numbers, with integers of any size.
fn exact(
    function: &ExpressionFunction,
    values: &[ReferenceValue],
    types: &[ValueType],
    of: ValueType,
) -> Option<BigInt> {
    let numbers: Option<Vec<BigInt>> = values
        .iter()
        .map(|value| match value {
            ReferenceValue::Number(number) => Some(BigInt::from(*number)),
            _ => None,
        })
        .collect();
    let numbers = numbers?;
    let zero = BigInt::from(0);
    Some(match (function, numbers.as_slice()) {
        (ExpressionFunction::Add, [left, right]) => left + right,
        (ExpressionFunction::Subtract, [left, right]) => left - right,
        (ExpressionFunction::Multiply, [left, right]) => left * right,
        (ExpressionFunction::Remainder, [left, right]) if *right != zero => left % right,
        (ExpressionFunction::Negate, [value]) => -value,
        (ExpressionFunction::Absolute, [value]) => {
            if *value < zero {
                -value
            } else {
                value.clone()
            }
        }
        (ExpressionFunction::Floor, [value]) => number::floor(value, &number::power(types[0].scale()?)),
        (ExpressionFunction::Ceiling, [value]) => -number::floor(&-value, &number::power(types[0].scale()?)),
        (ExpressionFunction::Quotient, [left, right]) if *right != zero => {
            // (left / 10^a) / (right / 10^b) x 10^s
            let above = number::power(types[1].scale()? + of.scale()?);
            let below = number::power(types[0].scale()?);
            number::half_even(left * above, right * below)
        }
        _ => return None,
    })
}

/// Float functions, as defined by IEEE 754 or `libm`.
fn floats(function: &ExpressionFunction, values: &[ReferenceValue]) -> Option<f64> {
    let floats: Option<Vec<f64>> = values
        .iter()
        .map(|value| match value {
            ReferenceValue::Float(float) => Some(*float),
            _ => None,
        })
        .collect();
    Some(match (function, floats?.as_slice()) {
        (ExpressionFunction::Add, [left, right]) => left + right,
        (ExpressionFunction::Subtract, [left, right]) => left - right,
        (ExpressionFunction::Multiply, [left, right]) => left * right,
        (ExpressionFunction::Divide, [left, right]) => left / right,
        (ExpressionFunction::Negate, [value]) => -value,
        (ExpressionFunction::Absolute, [value]) => value.abs(),
        (ExpressionFunction::Floor, [value]) => value.floor(),
        (ExpressionFunction::Ceiling, [value]) => value.ceil(),
        (ExpressionFunction::Log, [value]) => libm::log(*value),
        (ExpressionFunction::Exp, [value]) => libm::exp(*value),
        (ExpressionFunction::SquareRoot, [value]) => value.sqrt(),
        (ExpressionFunction::Power, [value, exponent]) => libm::pow(*value, *exponent),
        _ => return None,
    })
}

fn convert(value: &ReferenceValue, from: ValueType, to: ValueType) -> Option<ReferenceValue> {
    match (value, to) {
        (ReferenceValue::Number(unscaled), ValueType::Text) => {
            let value = value::Value::Decimal { unscaled: *unscaled, scale: from.scale()? };
            Some(ReferenceValue::Text(value.to_string()))
        }
        (ReferenceValue::Number(unscaled), ValueType::Float) => {
            let (above, below) = number::fraction(*unscaled, from)?;
            number::nearest(above, below).map(ReferenceValue::Float)
        }
        (ReferenceValue::Number(unscaled), _) => {
            let value = number::half_even(number::power(to.scale()?) * unscaled, number::power(from.scale()?));
            i128::try_from(value).ok().map(ReferenceValue::Number)
        }
        (ReferenceValue::Float(float), ValueType::Text) => Some(ReferenceValue::Text(float.to_string())),
        (ReferenceValue::Float(float), _) => number::of_float(*float, to.scale()?).map(ReferenceValue::Number),
        (ReferenceValue::Bool(value), ValueType::Text) => Some(ReferenceValue::Text(value.to_string())),
        (ReferenceValue::Timestamp(at), ValueType::Text) => Some(ReferenceValue::Text(at.to_string())),
        (ReferenceValue::Text(text), ValueType::Float) => {
            text.parse().ok().and_then(number::finite).map(ReferenceValue::Float)
        }
        (ReferenceValue::Text(text), ValueType::Timestamp) => timestamp::of_text(text).map(ReferenceValue::Timestamp),
        (ReferenceValue::Text(text), _) => match crate::number::read(text, to.scale()?) {
            crate::number::ReferenceNumber::Unscaled(unscaled) => Some(ReferenceValue::Number(unscaled)),
            crate::number::ReferenceNumber::Bad | crate::number::ReferenceNumber::Malformed => None,
        },
        _ => None,
    }
}

/// The first minimum or maximum, depending on `side`.
fn extreme(values: &[ReferenceValue], side: Ordering) -> Option<ReferenceValue> {
    let (first, rest) = values.split_first()?;
    let further = |found, value| if order(value, found) == Some(side) { value } else { found };
    Some(rest.iter().fold(first, further).clone())
}

/// How two values of one type compare.
fn order(left: &ReferenceValue, right: &ReferenceValue) -> Option<Ordering> {
    match (left, right) {
        (ReferenceValue::Bool(left), ReferenceValue::Bool(right)) => Some(left.cmp(right)),
        (ReferenceValue::Number(left), ReferenceValue::Number(right)) => Some(left.cmp(right)),
        (ReferenceValue::Float(left), ReferenceValue::Float(right)) => left.partial_cmp(right),
        (ReferenceValue::Text(left), ReferenceValue::Text(right)) => Some(left.as_bytes().cmp(right.as_bytes())),
        (ReferenceValue::Timestamp(left), ReferenceValue::Timestamp(right)) => Some(left.cmp(right)),
        _ => None,
    }
}

/// Shifts the code points in `which` by `by`.
fn shift_chars(text: &str, which: std::ops::RangeInclusive<char>, by: i32) -> String {
    let moved = |c: char| char::from_u32((c as u32).wrapping_add_signed(by)).unwrap_or(c);
    text.chars().map(|c| if which.contains(&c) { moved(c) } else { c }).collect()
}

/// All byte offsets at which `part` occurs in `text`.
fn occurrences<'t>(text: &'t str, part: &'t str) -> impl Iterator<Item = usize> + 't {
    (0..=text.len()).filter(move |at| text.as_bytes()[*at..].starts_with(part.as_bytes()))
}

/// A part of the date and time in a zone, counted year by year; `None` outside the years 1 to 9999.
fn calendar(part: DatePart, name: &str, at: Timestamp) -> Option<i128> {
    // No zone changes its offset on the last two days of 9999.
    let in_range = if at <= Timestamp::LATEST { at.0.min(jiff::Timestamp::MAX.as_second() * 1_000_000) } else { at.0 };
    let timestamp = jiff::Timestamp::from_microsecond(in_range).ok()?;
    let offset = i64::from(zone::find(name)?.to_offset(timestamp).seconds());
    let seconds = at.0.div_euclid(1_000_000) + offset;
    let days = seconds.div_euclid(86_400);
    let second = seconds.rem_euclid(86_400);
    let (year, month, day) = timestamp::date(days);
    Some(i128::from(match part {
        DatePart::Hour => second / 3_600,
        // 1970 began on a Thursday.
        DatePart::Weekday => (days + 3).rem_euclid(7) + 1,
        DatePart::Day => day,
        DatePart::Month => month,
        DatePart::Year => year,
    }))
}

#[cfg(test)]
mod tests;
