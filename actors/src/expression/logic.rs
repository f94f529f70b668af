//! Compiles boolean expressions, with three-valued logic.
//!
//! An expression compiles to a closure that returns its value, or else null or *bad* (invalid, as after an overflow).
//! `of` is the type of an expression. `unchecked` panics, and marks the cases that the type checker rules out.
//! `Mutation` branches are deliberate bugs that only tests enable.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::sync::Arc;

use featuregrid_protocol::expression::{
    AbsenceReason, CompareOp, Expression, ExpressionFunction, ExpressionKind, ExpressionLiteral, ValueType,
};
use featuregrid_protocol::mutations;
use featuregrid_protocol::mutations::Mutation;

use super::shared::{CellScalar, CompiledOperand, EMPTY_ROW, both, operands, unchecked};
use super::{
    Code, CompiledExpression, ExpressionCell, ExpressionInputs, ExpressionRow, TextCode, exact, float, shared, text,
    timestamp,
};

pub(super) fn compile(expression: &Expression, inputs: &mut ExpressionInputs) -> Code<bool> {
    // Inputs, nulls and conditionals are compiled alike for all types.
    if let Some(code) = shared::compile(expression, inputs, compile) {
        return code;
    }

    let (function, arguments) = match &expression.kind {
        ExpressionKind::Literal(ExpressionLiteral::Bool(value)) => {
            let value = *value;
            return Arc::new(move |_| Ok(value));
        }
        ExpressionKind::Call(function, arguments) => (function, arguments.as_slice()),
        _ => unchecked(expression),
    };

    match (function, arguments) {
        (ExpressionFunction::And, parts) => joined(parts, inputs, false),
        (ExpressionFunction::Or, parts) => joined(parts, inputs, true),
        (ExpressionFunction::Not, [part]) => {
            let part = CompiledOperand::new(part, inputs, compile);
            Arc::new(move |row| part.evaluate(row).map(|value| !value))
        }
        (ExpressionFunction::IsNull, [value]) => {
            let value = CompiledExpression::new(value, inputs);
            Arc::new(move |row| Ok(value.is_absent(row)))
        }
        (ExpressionFunction::Compare(op), [left, right]) => compare(*op, left, right, inputs),
        (ExpressionFunction::In, [value, list @ ..]) => is_in(value, list, inputs),
        (
            ExpressionFunction::Matches | ExpressionFunction::MatchesCharacters,
            [value, Expression { kind: ExpressionKind::Literal(ExpressionLiteral::Text(text)), .. }],
        ) => {
            let Ok(pattern) = function.pattern_unit().compile(text) else { unchecked(expression) };
            let value = text::compile(value, inputs);
            Arc::new(move |row| bad_to_null(value(row).map(|value| pattern.is_match(value.as_bytes()))))
        }
        (ExpressionFunction::Contains, [left, right]) => texts(left, right, inputs, |left, right| left.contains(right)),
        (ExpressionFunction::StartsWith, [left, right]) => {
            texts(left, right, inputs, |left, right| left.starts_with(right))
        }
        (ExpressionFunction::EndsWith, [left, right]) => {
            texts(left, right, inputs, |left, right| left.ends_with(right))
        }
        _ => unchecked(expression),
    }
}

/// A comparison with a bad value is null.
fn bad_to_null<T>(value: Result<T, AbsenceReason>) -> Result<T, AbsenceReason> {
    value.map_err(|_| AbsenceReason::Null)
}

/// `&&` or `||`: evaluation stops at the first part equal to `short_circuit`.
fn joined(parts: &[Expression], inputs: &mut ExpressionInputs, short_circuit: bool) -> Code<bool> {
    let parts = operands(parts, inputs, compile);
    Arc::new(move |row| {
        let mut answer = Ok(!short_circuit);
        for part in &parts {
            match part.evaluate(row) {
                Ok(value) if value == short_circuit => return Ok(short_circuit),
                Ok(_) => {}
                Err(_) if mutations::enabled(Mutation::NullDecides) => return Err(AbsenceReason::Null),
                Err(_) => answer = Err(AbsenceReason::Null),
            }
        }
        answer
    })
}

fn texts(
    left: &Expression,
    right: &Expression,
    inputs: &mut ExpressionInputs,
    predicate: fn(&str, &str) -> bool,
) -> Code<bool> {
    let left_code = text::compile(left, inputs);
    // A literal is compared in place, because evaluating it would copy the text for every row.
    if let ExpressionKind::Literal(ExpressionLiteral::Text(literal)) = &right.kind {
        let literal = literal.clone();
        return Arc::new(move |row| bad_to_null(left_code(row).map(|text| predicate(&text, &literal))));
    }

    let right_code = text::compile(right, inputs);
    Arc::new(move |row| {
        let (left_text, right_text) = bad_to_null(both(left_code(row), right_code(row)))?;
        Ok(predicate(&left_text, &right_text))
    })
}

fn compare(op: CompareOp, left: &Expression, right: &Expression, inputs: &mut ExpressionInputs) -> Code<bool> {
    match (&left.kind, &right.kind) {
        // A fast path for comparing a text field with a literal.
        (ExpressionKind::Input(input), ExpressionKind::Literal(ExpressionLiteral::Text(literal))) => {
            let cell = inputs.cell(*input, left.of);
            let literal = literal.clone();
            match op {
                CompareOp::Eq | CompareOp::Ne => {
                    let wanted = op == CompareOp::Eq;
                    Arc::new(move |row| match row.cells[cell] {
                        ExpressionCell::Text(value) => Ok((value == literal) == wanted),
                        _ => Err(AbsenceReason::Null),
                    })
                }
                _ => by_op(op, move |row| match row.cells[cell] {
                    ExpressionCell::Text(value) => Ok(value.cmp(literal.as_str())),
                    _ => Err(AbsenceReason::Null),
                }),
            }
        }
        _ => match left.of {
            ValueType::Bool => ordered(op, [left, right], inputs, compile, bool::cmp),
            ValueType::Int | ValueType::Decimal(_) => ordered(op, [left, right], inputs, exact::compile, i128::cmp),
            ValueType::Timestamp => ordered(op, [left, right], inputs, timestamp::compile, Ord::cmp),
            // There is no NaN.
            ValueType::Float => ordered(op, [left, right], inputs, float::compile, f64::total_cmp),
            ValueType::Text => {
                let left = text::compile(left, inputs);
                let right = text::compile(right, inputs);
                by_op(op, move |row| both(left(row), right(row)).map(|(left, right)| left.cmp(&right)))
            }
        },
    }
}

fn ordered<T: CellScalar>(
    op: CompareOp,
    sides: [&Expression; 2],
    inputs: &mut ExpressionInputs,
    compile: fn(&Expression, &mut ExpressionInputs) -> Code<T>,
    order: impl Fn(&T, &T) -> Ordering + Send + Sync + 'static,
) -> Code<bool> {
    let [left, right] = sides.map(|side| CompiledOperand::new(side, inputs, compile));
    by_op(op, move |row| both(left.evaluate(row), right.evaluate(row)).map(|(left, right)| order(&left, &right)))
}

/// One closure per operator, to avoid a branch per row.
fn by_op(
    op: CompareOp,
    order: impl Fn(&ExpressionRow<'_>) -> Result<Ordering, AbsenceReason> + Send + Sync + 'static,
) -> Code<bool> {
    match op {
        CompareOp::Eq => Arc::new(move |row| bad_to_null(order(row).map(Ordering::is_eq))),
        CompareOp::Ne => Arc::new(move |row| bad_to_null(order(row).map(Ordering::is_ne))),
        CompareOp::Lt => Arc::new(move |row| bad_to_null(order(row).map(Ordering::is_lt))),
        CompareOp::Le => Arc::new(move |row| bad_to_null(order(row).map(Ordering::is_le))),
        CompareOp::Gt => Arc::new(move |row| bad_to_null(order(row).map(Ordering::is_gt))),
        CompareOp::Ge => Arc::new(move |row| bad_to_null(order(row).map(Ordering::is_ge))),
    }
}

fn is_in(value: &Expression, list: &[Expression], inputs: &mut ExpressionInputs) -> Code<bool> {
    match value.of {
        ValueType::Bool => member(value, list, inputs, compile),
        ValueType::Int | ValueType::Decimal(_) => member(value, list, inputs, exact::compile),
        ValueType::Float => member(value, list, inputs, float::compile),
        ValueType::Timestamp => member(value, list, inputs, timestamp::compile),
        ValueType::Text => {
            let value: TextCode = text::compile(value, inputs);
            // The type checker allows only literals in this list.
            let texts = list.iter().filter_map(|one| match &one.kind {
                ExpressionKind::Literal(ExpressionLiteral::Text(text)) => Some(text.clone()),
                _ => None,
            });
            let texts: BTreeSet<String> = texts.collect();
            Arc::new(move |row| bad_to_null(value(row).map(|value: Cow<'_, str>| texts.contains(&*value))))
        }
    }
}

fn member<T: CellScalar + PartialOrd>(
    value: &Expression,
    list: &[Expression],
    inputs: &mut ExpressionInputs,
    compile: fn(&Expression, &mut ExpressionInputs) -> Code<T>,
) -> Code<bool> {
    let value = CompiledOperand::new(value, inputs, compile);
    // Floats are finite, so the order is total.
    let order = |one: &T, other: &T| one.partial_cmp(other).unwrap_or(Ordering::Equal);
    let literals = operands(list, inputs, compile);
    let mut items: Vec<T> = literals.iter().filter_map(|item| item.evaluate(&EMPTY_ROW).ok()).collect();
    items.sort_by(order);
    Arc::new(move |row| {
        let wanted = bad_to_null(value.evaluate(row))?;
        Ok(items.binary_search_by(|item| order(item, &wanted)).is_ok())
    })
}
