//! Compiles float expressions. IEEE 754 and `libm` give the same bits on every platform. A result is never infinite,
//! `NaN` or negative zero.
//!
//! An expression compiles to a closure that returns its value, or else null or *bad* (invalid, as after an overflow).
//! `of` is the type of an expression. `unchecked` panics, and marks the cases that the type checker rules out.

use std::f64::consts::PI;
use std::sync::Arc;

use featuregrid_protocol::expression::{AbsenceReason, Expression, ExpressionFunction, ExpressionKind, ValueType};

use super::shared::{CompiledOperand, both, fold, operands, unchecked};
use super::{Code, ExpressionInputs, exact, quotient, shared, text};

pub(super) fn compile(expression: &Expression, inputs: &mut ExpressionInputs) -> Code<f64> {
    // Inputs, nulls and conditionals are compiled alike for all types.
    if let Some(code) = shared::compile(expression, inputs, compile) {
        return code;
    }

    let ExpressionKind::Call(function, arguments) = &expression.kind else { unchecked(expression) };
    match (function, arguments.as_slice()) {
        // Integers and decimals are divided exactly, and rounded only at the end.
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
        (ExpressionFunction::Sine, [value]) => unary(value, inputs, libm::sin),
        (ExpressionFunction::Cosine, [value]) => unary(value, inputs, libm::cos),
        (ExpressionFunction::Tangent, [value]) => unary(value, inputs, libm::tan),
        (ExpressionFunction::ArcSine, [value]) => unary(value, inputs, libm::asin),
        (ExpressionFunction::ArcCosine, [value]) => unary(value, inputs, libm::acos),
        (ExpressionFunction::ArcTangent2, [y, x]) => binary(y, x, inputs, libm::atan2),
        (ExpressionFunction::Radians, [value]) => unary(value, inputs, radians),
        // The four arguments are the latitude and longitude of one point, and then those of the other.
        (ExpressionFunction::DistanceKm, degrees) => {
            let degrees = operands(degrees, inputs, compile);
            Arc::new(move |row| {
                let point =
                    |at: usize| both(degrees[at].evaluate(row), degrees[at + 1].evaluate(row)).map(<[f64; 2]>::from);
                both(point(0), point(2)).and_then(|(from, to)| distance_km(from, to))
            })
        }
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

fn radians(degrees: f64) -> f64 {
    degrees * (PI / 180.0)
}

/// The haversine distance of two points, each a latitude and a longitude.
fn distance_km(from: [f64; 2], to: [f64; 2]) -> Result<f64, AbsenceReason> {
    /// The mean radius of the WGS 84 ellipsoid.
    const EARTH_RADIUS_KM: f64 = 6371.0088;
    if from[0].abs() > 90.0 || to[0].abs() > 90.0 {
        return Err(AbsenceReason::Bad);
    }

    let [north, east] = [0, 1].map(|axis| libm::sin(radians(to[axis] - from[axis]) / 2.0));
    let haversine = finite(north * north + libm::cos(radians(from[0])) * libm::cos(radians(to[0])) * (east * east))?;
    // For antipodal points, rounding can push the haversine above 1.
    finite(2.0 * EARTH_RADIUS_KM * libm::asin(haversine.min(1.0).sqrt()))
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

/// Converts an exact number, which has a scale, or else a text.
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
pub(super) fn finite(value: f64) -> Result<f64, AbsenceReason> {
    // Adding zero turns -0 into 0.
    if value.is_finite() { Ok(value + 0.0) } else { Err(AbsenceReason::Bad) }
}
