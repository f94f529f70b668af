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

use crate::instant;

/// A value of any type.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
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
pub fn evaluate(expression: &Expression, inputs: &dyn Fn(usize, ValueType) -> Value, event_time: Timestamp) -> Value {
    let of = expression.of;
    match &expression.kind {
        ExpressionKind::Input(at) => inputs(*at, of),
        ExpressionKind::EventTime => Value::Timestamp(event_time),
        ExpressionKind::Literal(literal) => written(literal),
        ExpressionKind::Call(function, arguments) => {
            let types: Vec<ValueType> = arguments.iter().map(|argument| argument.of).collect();
            let values = arguments.iter().map(|argument| evaluate(argument, inputs, event_time)).collect();
            apply(function, values, &types, of)
        }
    }
}

fn written(literal: &ExpressionLiteral) -> Value {
    match literal {
        ExpressionLiteral::Null => Value::Null,
        ExpressionLiteral::Bool(value) => Value::Bool(*value),
        ExpressionLiteral::Number(unscaled) => Value::Number(*unscaled),
        ExpressionLiteral::Text(text) => Value::Text(text.clone()),
        ExpressionLiteral::Timestamp(timestamp) => Value::Timestamp(*timestamp),
    }
}

fn apply(function: &ExpressionFunction, mut values: Vec<Value>, types: &[ValueType], of: ValueType) -> Value {
    let is = |value: &Value, wanted: bool| *value == Value::Bool(wanted);
    let is_absent = |value: &Value| matches!(value, Value::Null | Value::Bad);
    // Functions that handle absent values themselves.
    match function {
        ExpressionFunction::And if values.iter().any(|value| is(value, false)) => return Value::Bool(false),
        ExpressionFunction::And if values.iter().all(|value| is(value, true)) => return Value::Bool(true),
        ExpressionFunction::Or if values.iter().any(|value| is(value, true)) => return Value::Bool(true),
        ExpressionFunction::Or if values.iter().all(|value| is(value, false)) => return Value::Bool(false),
        ExpressionFunction::And | ExpressionFunction::Or => return Value::Null,
        ExpressionFunction::If => return values.swap_remove(if is(&values[0], true) { 1 } else { 2 }),
        ExpressionFunction::IsNull => return Value::Bool(is_absent(&values[0])),
        ExpressionFunction::Coalesce => {
            let is_bad = values.contains(&Value::Bad);
            let nothing = if is_bad { Value::Bad } else { Value::Null };
            return values.into_iter().find(|value| !is_absent(value)).unwrap_or(nothing);
        }
        _ => {}
    }
    // The other functions propagate null, then bad. A non-numeric result is null instead of bad.
    let is_number = of.is_number();
    if values.contains(&Value::Null) || (!is_number && values.contains(&Value::Bad)) {
        return Value::Null;
    }
    if values.contains(&Value::Bad) {
        return Value::Bad;
    }
    computed(function, &values, types, of).unwrap_or(if is_number { Value::Bad } else { Value::Null })
}

/// Applies a function to arguments that are all present; `None` if the result is undefined.
fn computed(function: &ExpressionFunction, values: &[Value], types: &[ValueType], of: ValueType) -> Option<Value> {
    let truth = |value| Some(Value::Bool(value));
    match (function, values) {
        (ExpressionFunction::Not, [Value::Bool(value)]) => truth(!value),
        (ExpressionFunction::Compare(op), [left, right]) => truth(op.holds(order(left, right)?)),
        (ExpressionFunction::In, [value, list @ ..]) => truth(list.contains(value)),
        (ExpressionFunction::Concat, [Value::Text(left), Value::Text(right)]) => {
            Some(Value::Text(format!("{left}{right}")))
        }
        (ExpressionFunction::Lower, [Value::Text(text)]) => Some(Value::Text(letters(text, 'A'..='Z', 32))),
        (ExpressionFunction::Upper, [Value::Text(text)]) => Some(Value::Text(letters(text, 'a'..='z', -32))),
        (ExpressionFunction::Trim, [Value::Text(text)]) => {
            Some(Value::Text(text.trim_matches([' ', '\t', '\n', '\r']).into()))
        }
        (ExpressionFunction::Size, [Value::Text(text)]) => Some(Value::Number(text.chars().count() as i128)),
        (ExpressionFunction::Contains, [Value::Text(text), Value::Text(part)]) => {
            truth(places(text, part).next().is_some())
        }
        (ExpressionFunction::StartsWith, [Value::Text(text), Value::Text(part)]) => {
            truth(places(text, part).any(|at| at == 0))
        }
        (ExpressionFunction::EndsWith, [Value::Text(text), Value::Text(part)]) => {
            truth(places(text, part).any(|at| at + part.len() == text.len()))
        }
        (ExpressionFunction::Matches, [Value::Text(text), Value::Text(pattern)]) => {
            truth(expression::pattern(pattern).ok()?.find(text.as_bytes()).is_some())
        }
        (ExpressionFunction::Hash(below), [Value::Text(text)]) => {
            Some(Value::Number(i128::from(xxh3_64(text.as_bytes())) % i128::from(*below)))
        }
        (ExpressionFunction::Between, [Value::Timestamp(left), Value::Timestamp(right)]) => {
            Some(Value::Number(i128::from(left.0) - i128::from(right.0)))
        }
        (ExpressionFunction::Calendar(part, zone), [Value::Timestamp(at)]) => {
            calendar(*part, zone, *at).map(Value::Number)
        }
        (ExpressionFunction::Bucketize, [value, bounds @ ..]) => {
            let below = bounds.iter().filter(|bound| order(bound, value).is_some_and(Ordering::is_le));
            Some(Value::Number(below.count() as i128))
        }
        (ExpressionFunction::Least, values) => furthest(values, Ordering::Less),
        (ExpressionFunction::Greatest, values) => furthest(values, Ordering::Greater),
        (ExpressionFunction::Convert, [value]) => convert(value, types[0], of),
        (_, [Value::Float(_), ..]) => floats(function, values).and_then(|value| match of {
            ValueType::Int => number::of_float(value, 0).map(Value::Number),
            _ => number::finite(value).map(Value::Float),
        }),
        (ExpressionFunction::Divide, [Value::Number(left), Value::Number(right)]) => {
            let left = number::fraction(*left, types[0])?;
            let right = number::fraction(*right, types[1])?;
            number::nearest(left.0 * right.1, left.1 * right.0).map(Value::Float)
        }
        _ => exact(function, values, types, of).and_then(|value| i128::try_from(value).ok()).map(Value::Number),
    }
}

/// Exact numbers, with integers of any size.
fn exact(function: &ExpressionFunction, values: &[Value], types: &[ValueType], of: ValueType) -> Option<BigInt> {
    let numbers: Option<Vec<BigInt>> = values
        .iter()
        .map(|value| match value {
            Value::Number(number) => Some(BigInt::from(*number)),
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
fn floats(function: &ExpressionFunction, values: &[Value]) -> Option<f64> {
    let floats: Option<Vec<f64>> = values
        .iter()
        .map(|value| match value {
            Value::Float(float) => Some(*float),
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

fn convert(value: &Value, from: ValueType, to: ValueType) -> Option<Value> {
    match (value, to) {
        (Value::Number(unscaled), ValueType::Text) => {
            let value = value::Value::Decimal { unscaled: *unscaled, scale: from.scale()? };
            Some(Value::Text(value.to_string()))
        }
        (Value::Number(unscaled), ValueType::Float) => {
            let (above, below) = number::fraction(*unscaled, from)?;
            number::nearest(above, below).map(Value::Float)
        }
        (Value::Number(unscaled), _) => {
            let value = number::half_even(number::power(to.scale()?) * unscaled, number::power(from.scale()?));
            i128::try_from(value).ok().map(Value::Number)
        }
        (Value::Float(float), ValueType::Text) => Some(Value::Text(float.to_string())),
        (Value::Float(float), _) => number::of_float(*float, to.scale()?).map(Value::Number),
        (Value::Bool(value), ValueType::Text) => Some(Value::Text(value.to_string())),
        (Value::Timestamp(at), ValueType::Text) => Some(Value::Text(at.to_string())),
        (Value::Text(text), ValueType::Float) => text.parse().ok().and_then(number::finite).map(Value::Float),
        (Value::Text(text), ValueType::Timestamp) => instant::of_text(text).map(Value::Timestamp),
        (Value::Text(text), _) => match crate::number::read(text, to.scale()?) {
            crate::number::Number::Unscaled(unscaled) => Some(Value::Number(unscaled.into())),
            crate::number::Number::Bad | crate::number::Number::Nonsense => None,
        },
        _ => None,
    }
}

/// The first minimum or maximum, depending on `side`.
fn furthest(values: &[Value], side: Ordering) -> Option<Value> {
    let (first, rest) = values.split_first()?;
    let further = |found, value| if order(value, found) == Some(side) { value } else { found };
    Some(rest.iter().fold(first, further).clone())
}

/// How two values of one type compare.
fn order(left: &Value, right: &Value) -> Option<Ordering> {
    match (left, right) {
        (Value::Bool(left), Value::Bool(right)) => Some(left.cmp(right)),
        (Value::Number(left), Value::Number(right)) => Some(left.cmp(right)),
        (Value::Float(left), Value::Float(right)) => left.partial_cmp(right),
        (Value::Text(left), Value::Text(right)) => Some(left.as_bytes().cmp(right.as_bytes())),
        (Value::Timestamp(left), Value::Timestamp(right)) => Some(left.cmp(right)),
        _ => None,
    }
}

/// Shifts the code points in `which` by `by`.
fn letters(text: &str, which: std::ops::RangeInclusive<char>, by: i32) -> String {
    let moved = |c: char| char::from_u32((c as u32).wrapping_add_signed(by)).unwrap_or(c);
    text.chars().map(|c| if which.contains(&c) { moved(c) } else { c }).collect()
}

/// All byte offsets at which `part` occurs in `text`.
fn places<'t>(text: &'t str, part: &'t str) -> impl Iterator<Item = usize> + 't {
    (0..=text.len()).filter(move |at| text.as_bytes()[*at..].starts_with(part.as_bytes()))
}

/// A part of the date and time in a zone, counted year by year; `None` outside the years 1 to 9999.
fn calendar(part: DatePart, name: &str, at: Timestamp) -> Option<i128> {
    let instant = jiff::Timestamp::from_microsecond(at.0).ok()?;
    let offset = i64::from(zone::find(name)?.to_offset(instant).seconds());
    let seconds = at.0.div_euclid(1_000_000) + offset;
    let days = seconds.div_euclid(86_400);
    let second = seconds.rem_euclid(86_400);
    let (year, month, day) = instant::date(days);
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
