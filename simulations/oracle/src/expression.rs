//! A tree-walking expression evaluator with big integers (`number`) and owned strings.
//!
//! Nothing is compiled, cached or short-circuited. `list`, `text` and `geometry` have the functions of their subjects,
//! and `overflow` tells whether a result needs a count that a histogram has lost.

mod geometry;
mod list;
mod number;
mod overflow;
mod text;

use std::cmp::Ordering;

use featuregrid_protocol::expression::{
    DatePart, Expression, ExpressionFunction, ExpressionKind, ExpressionLiteral, ListFunction, SplitLimit, ValueType,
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
    /// The computation did not yield a finite number, or a valid text or list.
    Bad,
    Bool(bool),
    /// Of an exact type, unscaled.
    Number(i128),
    /// Finite, and never minus zero.
    Float(f64),
    Text(String),
    Timestamp(Timestamp),
    /// The items of a list or a vector, or the fields of a record.
    List(Vec<Self>),
    Histogram {
        counts: Vec<(Self, u64)>,
        is_complete: bool,
    },
}

impl ReferenceValue {
    /// The result of a feature with this type, or with items of it. Bad values are null.
    #[must_use]
    pub fn into_result(self, of: ValueType) -> value::Value {
        match (self, of) {
            (Self::Null | Self::Bad, _) => value::Value::Null,
            (Self::Bool(truth), _) => value::Value::Bool(truth),
            (Self::Number(unscaled), ValueType::Decimal(scale @ 1..)) => value::Value::Decimal { unscaled, scale },
            (Self::Number(int), _) => value::Value::Int(int),
            (Self::Float(float), _) => value::Value::Float(float),
            (Self::Text(text), _) => value::Value::Text(text.into()),
            (Self::Timestamp(at), _) => value::Value::Timestamp(at),
            (Self::List(items), _) => value::Value::List(items.into_iter().map(|item| item.into_result(of)).collect()),
            (Self::Histogram { .. }, _) => unreachable!("no expression yields a histogram"),
        }
    }

    /// Makes a text bad if it is too long to be kept.
    pub(crate) fn bounded(self) -> Self {
        if matches!(&self, Self::Text(text) if !text::fits(text)) { Self::Bad } else { self }
    }

    fn is_absent(&self) -> bool {
        matches!(self, Self::Null | Self::Bad)
    }
}

impl From<&value::Value> for ReferenceValue {
    fn from(result: &value::Value) -> Self {
        match result {
            value::Value::Null => Self::Null,
            value::Value::Bool(truth) => Self::Bool(*truth),
            value::Value::Int(unscaled) | value::Value::Decimal { unscaled, .. } => Self::Number(*unscaled),
            value::Value::Float(float) => Self::Float(*float),
            value::Value::Text(text) => Self::Text(text.to_string()),
            value::Value::Timestamp(at) => Self::Timestamp(*at),
            value::Value::List(items) => Self::List(items.iter().map(Self::from).collect()),
            value::Value::Vector(numbers) => Self::List(
                numbers.iter().map(|it| number::finite((*it).into()).map_or(Self::Bad, Self::Float)).collect(),
            ),
            value::Value::Counts(counts) => Self::Histogram {
                counts: counts.values.iter().map(|(value, count)| (value.into(), *count)).collect(),
                is_complete: counts.other == 0,
            },
        }
    }
}

/// The value of an expression over `inputs`, of an event at `event_time`.
pub fn evaluate(
    expression: &Expression,
    inputs: &dyn Fn(usize, ValueType) -> ReferenceValue,
    event_time: Timestamp,
) -> ReferenceValue {
    ReferenceScope::new(inputs, event_time).evaluate(expression)
}

/// What the names of an expression stand for.
pub(crate) struct ReferenceScope<'a> {
    inputs: &'a dyn Fn(usize, ValueType) -> ReferenceValue,
    event_time: Timestamp,
    /// The items of the enclosing loops, innermost first.
    variables: Vec<ReferenceValue>,
    split_limit: SplitLimit,
}

impl<'a> ReferenceScope<'a> {
    pub(crate) fn new(inputs: &'a dyn Fn(usize, ValueType) -> ReferenceValue, event_time: Timestamp) -> Self {
        Self { inputs, event_time, variables: Vec::new(), split_limit: SplitLimit::Long }
    }

    pub(crate) fn with_split_limit(self, split_limit: SplitLimit) -> Self {
        Self { split_limit, ..self }
    }

    pub(crate) fn evaluate(&self, expression: &Expression) -> ReferenceValue {
        let (function, arguments) = match &expression.kind {
            ExpressionKind::Input(at) => return (self.inputs)(*at, expression.of),
            ExpressionKind::EventTime => return ReferenceValue::Timestamp(self.event_time),
            ExpressionKind::Literal(literal) => return literal_value(literal),
            ExpressionKind::Call(function, arguments) => (function, arguments),
        };
        let types: Vec<ValueType> = arguments.iter().map(|argument| argument.of).collect();
        let values = || arguments.iter().map(|argument| self.evaluate(argument)).collect();
        match function {
            ExpressionFunction::List(ListFunction::Variable(depth)) => self.variables[usize::from(*depth)].clone(),
            ExpressionFunction::List(function) if list::is_loop(*function) => {
                let body = |item: &ReferenceValue| self.with_item(item).evaluate(&arguments[1]);
                list::run_loop(*function, self.evaluate(&arguments[0]), body)
            }
            ExpressionFunction::List(ListFunction::Split) => match list::apply(ListFunction::Split, values(), types[0])
            {
                ReferenceValue::List(parts) if !self.split_limit.allows(parts.len()) => ReferenceValue::Bad,
                parts => parts,
            },
            ExpressionFunction::List(function) => list::apply(*function, values(), types[0]),
            _ => apply(function, values(), &types, expression.of),
        }
    }

    /// The scope of the body of a loop.
    fn with_item(&self, item: &ReferenceValue) -> Self {
        Self { variables: [item].into_iter().chain(&self.variables).cloned().collect(), ..*self }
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
    // Functions that handle absent values themselves.
    match function {
        ExpressionFunction::And if values.iter().any(|value| is(value, false)) => return ReferenceValue::Bool(false),
        ExpressionFunction::And if values.iter().all(|value| is(value, true)) => return ReferenceValue::Bool(true),
        ExpressionFunction::Or if values.iter().any(|value| is(value, true)) => return ReferenceValue::Bool(true),
        ExpressionFunction::Or if values.iter().all(|value| is(value, false)) => return ReferenceValue::Bool(false),
        ExpressionFunction::And | ExpressionFunction::Or => return ReferenceValue::Null,
        ExpressionFunction::If => return values.swap_remove(if is(&values[0], true) { 1 } else { 2 }),
        ExpressionFunction::IsNull => return ReferenceValue::Bool(values[0].is_absent()),
        ExpressionFunction::Record => return ReferenceValue::List(values),
        ExpressionFunction::Coalesce => {
            let is_bad = values.contains(&ReferenceValue::Bad);
            let nothing = if is_bad { ReferenceValue::Bad } else { ReferenceValue::Null };
            return values.into_iter().find(|value| !value.is_absent()).unwrap_or(nothing);
        }
        _ => {}
    }
    // The other functions propagate null, then bad. A test of a bad value is null, and so is the text of a bad number.
    let hides_bad = match function {
        ExpressionFunction::Not => false,
        ExpressionFunction::Convert => of == ValueType::Text && types[0].is_number(),
        _ => of == ValueType::Bool,
    };
    if values.contains(&ReferenceValue::Null) {
        return ReferenceValue::Null;
    }
    if values.contains(&ReferenceValue::Bad) {
        return if hides_bad { ReferenceValue::Null } else { ReferenceValue::Bad };
    }
    let fails_as_null = matches!(function, ExpressionFunction::Capture | ExpressionFunction::CaptureCharacters)
        || of == ValueType::Timestamp;
    computed(function, &values, types, of).unwrap_or(if fails_as_null {
        ReferenceValue::Null
    } else {
        ReferenceValue::Bad
    })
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
        (
            ExpressionFunction::Matches | ExpressionFunction::MatchesCharacters,
            [ReferenceValue::Text(text), ReferenceValue::Text(pattern)],
        ) => truth(function.pattern_unit().compile(pattern).ok()?.find(text.as_bytes()).is_some()),
        (
            ExpressionFunction::Capture | ExpressionFunction::CaptureCharacters,
            [ReferenceValue::Text(text), ReferenceValue::Text(pattern)],
        ) => {
            let group = function.pattern_unit().compile(pattern).ok()?.captures(text.as_bytes())?.get(1)?;
            let is_whole = text.is_char_boundary(group.start()) && text.is_char_boundary(group.end());
            is_whole.then(|| ReferenceValue::Text(text[group.range()].into()))
        }
        (
            ExpressionFunction::Substring
            | ExpressionFunction::Truncate
            | ExpressionFunction::Replace
            | ExpressionFunction::ReplaceMatches,
            _,
        ) => text::edit(function, values).map(ReferenceValue::Text),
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
        (_, numbers) => geometry::apply(function, numbers)?,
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
