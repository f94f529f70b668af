//! Compiles integer and decimal expressions, using checked arithmetic on unscaled `i128` values.
//!
//! A decimal is *unscaled* by dropping its point: 1.50 at scale 2 is 150.
//!
//! An expression compiles to a closure that returns its value, or else null or *bad* (invalid, as after an overflow).
//! `of` is the type of an expression. `unchecked` panics, and marks the cases that the type checker rules out.
//! `Mutation` branches are deliberate bugs that only tests enable.

use std::sync::Arc;

use featuregrid_protocol::expression::{
    AbsenceReason, DatePart, Expression, ExpressionFunction, ExpressionKind, ExpressionLiteral, ValueType,
};
use featuregrid_protocol::mutations;
use featuregrid_protocol::mutations::Mutation;
use featuregrid_protocol::number::ParsedNumber;
use featuregrid_protocol::time::{civil, zone};
use xxhash_rust::xxh3::xxh3_64;

use super::shared::{CompiledOperand, both, bucket, fold, operands, unchecked};
use super::{Code, ExpressionInputs, float, quotient, shared, text, timestamp};

pub(super) fn compile(expression: &Expression, inputs: &mut ExpressionInputs) -> Code<i128> {
    // Inputs, nulls and conditionals are compiled alike for all types.
    if let Some(code) = shared::compile(expression, inputs, compile) {
        return code;
    }

    let (function, arguments) = match &expression.kind {
        ExpressionKind::Literal(ExpressionLiteral::Number(value)) => {
            let value = *value;
            return Arc::new(move |_| Ok(value));
        }
        ExpressionKind::Call(function, arguments) => (function, arguments.as_slice()),
        _ => unchecked(expression),
    };

    let scale = |of: ValueType| of.scale().unwrap_or_else(|| unchecked(expression));
    match (function, arguments) {
        (ExpressionFunction::Add, [left, right]) => binary(left, right, inputs, |left, right| left.checked_add(right)),
        (ExpressionFunction::Subtract, [left, right]) => {
            binary(left, right, inputs, |left, right| left.checked_sub(right))
        }
        (ExpressionFunction::Multiply, [left, right]) => binary(left, right, inputs, product),
        (ExpressionFunction::Remainder, [left, right]) => {
            // `i128::MIN % -1` is 0, although the quotient overflows.
            binary(left, right, inputs, |left, right| (right != 0).then(|| left.wrapping_rem(right)))
        }
        (ExpressionFunction::Quotient, [left, right]) => {
            let digits = quotient::OperandScales { left: scale(left.of), right: scale(right.of) };
            let left = operand(left, inputs);
            let right = operand(right, inputs);
            let to = scale(expression.of);
            Arc::new(move |row| {
                let (left, right) = both(left.evaluate(row), right.evaluate(row))?;
                quotient::rounded(left, right, digits, to).ok_or(AbsenceReason::Bad)
            })
        }
        (ExpressionFunction::Negate, [value]) => unary(value, inputs, i128::checked_neg),
        (ExpressionFunction::Absolute, [value]) => unary(value, inputs, i128::checked_abs),
        (ExpressionFunction::Floor, [value]) => round_to_integer(value, inputs, f64::floor, i128::div_euclid),
        (ExpressionFunction::Ceiling, [value]) => round_to_integer(value, inputs, f64::ceil, |value, power| {
            value.div_euclid(power) + i128::from(value.rem_euclid(power) != 0)
        }),
        (ExpressionFunction::Least, values) => fold(operands(values, inputs, compile), |left, right| left.min(right)),
        (ExpressionFunction::Greatest, values) => {
            fold(operands(values, inputs, compile), |left, right| left.max(right))
        }
        (ExpressionFunction::Bucketize, [value, bounds @ ..]) if value.of == ValueType::Float => {
            bucket(CompiledOperand::new(value, inputs, float::compile), operands(bounds, inputs, float::compile))
        }
        (ExpressionFunction::Bucketize, [value, bounds @ ..]) => {
            bucket(operand(value, inputs), operands(bounds, inputs, compile))
        }
        // The time between two timestamps. Microseconds are the unscaled form of seconds at scale 6.
        (ExpressionFunction::Between, [left, right]) => {
            let [left, right] = [left, right].map(|side| CompiledOperand::new(side, inputs, timestamp::compile));
            Arc::new(move |row| {
                let (left, right) = both(left.evaluate(row), right.evaluate(row))?;
                Ok(i128::from(left.0) - i128::from(right.0))
            })
        }
        (ExpressionFunction::Calendar(part, name), [at]) => {
            calendar(*part, name, at, inputs).unwrap_or_else(|| unchecked(expression))
        }
        (ExpressionFunction::Size, [value]) => {
            let code = text::compile(value, inputs);
            Arc::new(move |row| code(row).map(|text| text.chars().count() as i128))
        }
        (ExpressionFunction::Hash(modulus), [value]) => {
            let code = text::compile(value, inputs);
            let modulus = *modulus;
            Arc::new(move |row| code(row).map(|text| i128::from(xxh3_64(text.as_bytes()) % modulus)))
        }
        (ExpressionFunction::Convert, [value]) => convert(value, expression.of, inputs),
        _ => unchecked(expression),
    }
}

fn operand(expression: &Expression, inputs: &mut ExpressionInputs) -> CompiledOperand<i128> {
    CompiledOperand::new(expression, inputs, compile)
}

/// Most operands fit in 64 bits, and their product needs no overflow check.
#[inline]
fn product(left: i128, right: i128) -> Option<i128> {
    match (i64::try_from(left), i64::try_from(right)) {
        (Ok(left), Ok(right)) => Some(i128::from(left) * i128::from(right)),
        _ if mutations::enabled(Mutation::ProductWraps) => Some(left.wrapping_mul(right)),
        _ => left.checked_mul(right),
    }
}

fn binary(
    left: &Expression,
    right: &Expression,
    inputs: &mut ExpressionInputs,
    compute: impl Fn(i128, i128) -> Option<i128> + Send + Sync + 'static,
) -> Code<i128> {
    let left = operand(left, inputs);
    let right = operand(right, inputs);
    Arc::new(move |row| {
        let (left, right) = both(left.evaluate(row), right.evaluate(row))?;
        compute(left, right).ok_or(AbsenceReason::Bad)
    })
}

/// Rounds to an integer. A float uses `of_float`. An exact number uses `of_exact`, which receives the unscaled value
/// and `10^scale`.
fn round_to_integer(
    value: &Expression,
    inputs: &mut ExpressionInputs,
    of_float: fn(f64) -> f64,
    of_exact: fn(i128, i128) -> i128,
) -> Code<i128> {
    match value.of.scale() {
        Some(scale) => {
            let value = operand(value, inputs);
            let power = 10i128.pow(scale.into());
            Arc::new(move |row| Ok(of_exact(value.evaluate(row)?, power)))
        }
        None => {
            let value = CompiledOperand::new(value, inputs, float::compile);
            Arc::new(move |row| {
                let rounded = of_float(value.evaluate(row)?);
                quotient::of_float(rounded, 0).ok_or(AbsenceReason::Bad)
            })
        }
    }
}

fn convert(value: &Expression, to: ValueType, inputs: &mut ExpressionInputs) -> Code<i128> {
    let Some(domain) = to.domain() else { unchecked(value) };
    let scale = domain.scale();
    match value.of {
        ValueType::Float => {
            let value = CompiledOperand::new(value, inputs, float::compile);
            Arc::new(move |row| quotient::of_float(value.evaluate(row)?, scale).ok_or(AbsenceReason::Bad))
        }
        ValueType::Text => {
            let value = text::compile(value, inputs);
            Arc::new(move |row| match domain.parse(&value(row)?) {
                ParsedNumber::Unscaled(unscaled) => Ok(unscaled.into()),
                ParsedNumber::Bad | ParsedNumber::NotANumber => Err(AbsenceReason::Bad),
            })
        }
        ValueType::Bool | ValueType::Timestamp => unchecked(value),
        ValueType::Int | ValueType::Decimal(_) => {
            let from_scale = value.of.scale().unwrap_or(0);
            let power = 10i128.pow(scale.abs_diff(from_scale).into());
            if scale >= from_scale {
                unary(value, inputs, move |unscaled| unscaled.checked_mul(power))
            } else {
                unary(value, inputs, move |unscaled| Some(quotient::half_even(unscaled, power)))
            }
        }
    }
}

fn unary(
    value: &Expression,
    inputs: &mut ExpressionInputs,
    compute: impl Fn(i128) -> Option<i128> + Send + Sync + 'static,
) -> Code<i128> {
    let value = operand(value, inputs);
    Arc::new(move |row| compute(value.evaluate(row)?).ok_or(AbsenceReason::Bad))
}

/// Compiles the extraction of a date part in the time zone `name`. Returns `None` if the zone is unknown.
fn calendar(part: DatePart, name: &str, at: &Expression, inputs: &mut ExpressionInputs) -> Option<Code<i128>> {
    let name = if mutations::enabled(Mutation::ZoneForgotten) { "UTC" } else { name };
    let zone = zone::find(name)?;
    let at = CompiledOperand::new(at, inputs, timestamp::compile);
    Some(Arc::new(move |row| {
        // `years` is a correction that is 0 except at the very end of the year 9999.
        let (date, years) = civil::local_parts(at.evaluate(row)?, &zone).ok_or(AbsenceReason::Bad)?;
        Ok(match part {
            DatePart::Hour => date.hour().into(),
            DatePart::Weekday => date.weekday().to_monday_one_offset().into(),
            DatePart::Day => date.day().into(),
            DatePart::Month => date.month().into(),
            DatePart::Year => (date.year() + years).into(),
        })
    }))
}
