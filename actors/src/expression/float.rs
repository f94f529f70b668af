//! Compiles float expressions. IEEE 754 and `libm` give the same bits on every platform. A result is never infinite,
//! `NaN` or negative zero.

use std::sync::Arc;

use featuregrid_protocol::expression::{AbsenceReason, Expression, ExpressionFunction, ExpressionKind, ValueType};

use super::quotient;
use super::shared::{CompiledOperand, both, fold, operands, unchecked};
use super::{Code, ExpressionInputs, exact, shared, text};

pub(super) fn compile(expression: &Expression, inputs: &mut ExpressionInputs) -> Code<f64> {
    if let Some(code) = shared::compile(expression, inputs, compile) {
        return code;
    }
    let ExpressionKind::Call(function, arguments) = &expression.kind else { unchecked(expression) };
    match (function, arguments.as_slice()) {
        (ExpressionFunction::Divide, [left, right]) if left.of != ValueType::Float => {
            let digits =
                quotient::OperandScales { left: left.of.scale().unwrap_or(0), right: right.of.scale().unwrap_or(0) };
            let [left, right] = [left, right].map(|side| CompiledOperand::new(side, inputs, exact::compile));
            Arc::new(move |row| {
                let (left, right) = both(left.evaluate(row), right.evaluate(row))?;
                quotient::nearest(left, right, digits).ok_or(AbsenceReason::Bad)
            })
        }
        (ExpressionFunction::Add, [left, right]) => binary(left, right, inputs, |left, right| left + right),
        (ExpressionFunction::Subtract, [left, right]) => binary(left, right, inputs, |left, right| left - right),
        (ExpressionFunction::Multiply, [left, right]) => binary(left, right, inputs, |left, right| left * right),
        (ExpressionFunction::Divide, [left, right]) => binary(left, right, inputs, |left, right| left / right),
        (ExpressionFunction::Power, [left, right]) => binary(left, right, inputs, libm::pow),
        (ExpressionFunction::Negate, [value]) => unary(value, inputs, |value| -value),
        (ExpressionFunction::Absolute, [value]) => unary(value, inputs, f64::abs),
        (ExpressionFunction::Log, [value]) => unary(value, inputs, libm::log),
        (ExpressionFunction::Exp, [value]) => unary(value, inputs, libm::exp),
        (ExpressionFunction::SquareRoot, [value]) => unary(value, inputs, f64::sqrt),
        (ExpressionFunction::Least, values) => {
            fold(operands(values, inputs, compile), |left, right| if right < left { right } else { left })
        }
        (ExpressionFunction::Greatest, values) => {
            fold(operands(values, inputs, compile), |left, right| if right > left { right } else { left })
        }
        (ExpressionFunction::Convert, [value]) => convert(value, inputs),
        _ => unchecked(expression),
    }
}

fn unary(value: &Expression, inputs: &mut ExpressionInputs, compute: fn(f64) -> f64) -> Code<f64> {
    let value = CompiledOperand::new(value, inputs, compile);
    Arc::new(move |row| finite(compute(value.evaluate(row)?)))
}

fn binary(
    left: &Expression,
    right: &Expression,
    inputs: &mut ExpressionInputs,
    compute: impl Fn(f64, f64) -> f64 + Send + Sync + 'static,
) -> Code<f64> {
    let [left, right] = [left, right].map(|side| CompiledOperand::new(side, inputs, compile));
    Arc::new(move |row| {
        let (left, right) = both(left.evaluate(row), right.evaluate(row))?;
        finite(compute(left, right))
    })
}

fn convert(value: &Expression, inputs: &mut ExpressionInputs) -> Code<f64> {
    match value.of.scale() {
        Some(scale) => {
            let value = CompiledOperand::new(value, inputs, exact::compile);
            let digits = quotient::OperandScales { left: scale, right: 0 };
            Arc::new(move |row| quotient::nearest(value.evaluate(row)?, 1, digits).ok_or(AbsenceReason::Bad))
        }
        None => {
            let value = text::compile(value, inputs);
            Arc::new(move |row| finite(value(row)?.parse().map_err(|_| AbsenceReason::Bad)?))
        }
    }
}

/// Rejects non-finite values and normalizes negative zero.
fn finite(value: f64) -> Result<f64, AbsenceReason> {
    if value.is_finite() { Ok(value + 0.0) } else { Err(AbsenceReason::Bad) }
}
