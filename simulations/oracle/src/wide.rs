//! Sum, mean, minimum and maximum of `decimal(38, s)`, with integers of any size.
//!
//! A number of more than 38 digits is a bad input. A sum of more than 38 digits is null and has the status OVERFLOW.

use featuregrid_protocol::plan::Operator;
use featuregrid_protocol::value::{Value, ValueStatus};
use num_bigint::{BigInt, BigUint};

use crate::statistics::nearest;

/// The number, if it has at most 38 digits.
pub(crate) fn within_digits(number: &BigInt) -> Option<i128> {
    i128::try_from(number).ok().filter(|number| number.unsigned_abs().checked_ilog10() < Some(38))
}

/// Applies an operator to unscaled numbers.
pub(crate) fn apply(operator: Operator, numbers: &[i128], scale: u8) -> (Value, ValueStatus) {
    let sum: BigInt = numbers.iter().copied().map(BigInt::from).sum();
    let decimal = |unscaled| Value::Decimal { unscaled, scale };
    let value = match operator {
        Operator::Sum => within_digits(&sum).map(decimal),
        Operator::Min => numbers.iter().copied().min().map(decimal),
        Operator::Max => numbers.iter().copied().max().map(decimal),
        Operator::Mean if numbers.is_empty() => None,
        Operator::Mean => Some(Value::Float(nearest(&sum, &(BigUint::from(10u8).pow(scale.into()) * numbers.len())))),
        other => unreachable!("{other:?} takes no wide decimals"),
    };
    match value {
        Some(value) => (value, ValueStatus::Present),
        None if operator == Operator::Sum => (Value::Null, ValueStatus::Overflow),
        None => (Value::Null, ValueStatus::NullValue),
    }
}
