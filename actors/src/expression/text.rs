//! Compiles text expressions, borrowing from the row if possible. Case conversion is ASCII-only, because state must not
//! depend on the Unicode version.

use std::borrow::Cow;
use std::sync::Arc;

use featuregrid_protocol::expression::{
    AbsenceReason, Expression, ExpressionFunction, ExpressionKind, ExpressionLiteral, ValueType, pattern,
};
use featuregrid_protocol::value::Value;

use super::condition::CompiledCondition;
use super::shared::{all, both, unchecked};
use super::{ExpressionCell, ExpressionInputs, TextCode, exact, float, logic, timestamp};

/// The characters that `trim` removes.
const SPACE: [char; 4] = [' ', '\t', '\n', '\r'];

pub(super) fn compile(expression: &Expression, inputs: &mut ExpressionInputs) -> TextCode {
    let (function, arguments) = match &expression.kind {
        ExpressionKind::Input(input) => {
            let cell = inputs.cell(*input, expression.of);
            return Arc::new(move |row| match row.cells[cell] {
                ExpressionCell::Text(text) => Ok(Cow::Borrowed(text)),
                _ => Err(AbsenceReason::Null),
            });
        }
        ExpressionKind::Literal(ExpressionLiteral::Text(text)) => {
            let text = text.clone();
            return Arc::new(move |_| Ok(Cow::Owned(text.clone())));
        }
        ExpressionKind::Literal(ExpressionLiteral::Null) => return Arc::new(|_| Err(AbsenceReason::Null)),
        ExpressionKind::Call(function, arguments) => (function, arguments.as_slice()),
        _ => unchecked(expression),
    };
    match (function, arguments) {
        (ExpressionFunction::If, [condition, then, otherwise]) => {
            let condition = CompiledCondition::new(condition, inputs);
            let then = compile(then, inputs);
            let otherwise = compile(otherwise, inputs);
            Arc::new(move |row| if condition.holds(row) { then(row) } else { otherwise(row) })
        }
        (ExpressionFunction::Coalesce, values) => {
            let codes = all(values, inputs, compile);
            Arc::new(move |row| codes.iter().find_map(|code| code(row).ok()).ok_or(AbsenceReason::Null))
        }
        (ExpressionFunction::Concat, [left, right]) => {
            let left = compile(left, inputs);
            let right = compile(right, inputs);
            Arc::new(move |row| {
                let (left, right) = both(left(row), right(row))?;
                Ok(Cow::Owned([left.as_ref(), right.as_ref()].concat()))
            })
        }
        (ExpressionFunction::Lower, [value]) => cased(value, inputs, u8::is_ascii_uppercase, str::to_ascii_lowercase),
        (ExpressionFunction::Upper, [value]) => cased(value, inputs, u8::is_ascii_lowercase, str::to_ascii_uppercase),
        (ExpressionFunction::Trim, [value]) => {
            let value = compile(value, inputs);
            Arc::new(move |row| {
                Ok(match value(row)? {
                    Cow::Borrowed(text) => Cow::Borrowed(text.trim_matches(SPACE)),
                    Cow::Owned(text) if text.trim_matches(SPACE).len() == text.len() => Cow::Owned(text),
                    Cow::Owned(text) => Cow::Owned(text.trim_matches(SPACE).to_owned()),
                })
            })
        }
        (
            ExpressionFunction::Capture,
            [value, Expression { kind: ExpressionKind::Literal(ExpressionLiteral::Text(text)), .. }],
        ) => {
            let Ok(pattern) = pattern(text) else { unchecked(expression) };
            let value = compile(value, inputs);
            Arc::new(move |row| {
                let text = value(row)?;
                // Patterns match bytes, so a group may end inside a character.
                let group = pattern.captures(text.as_bytes()).and_then(|found| text.get(found.get(1)?.range()));
                group.map(|group| Cow::Owned(group.to_owned())).ok_or(AbsenceReason::Null)
            })
        }
        (ExpressionFunction::Convert, [value]) => convert(value, inputs),
        _ => unchecked(expression),
    }
}

/// Converts the case. Allocates only if a character changes.
fn cased(
    value: &Expression,
    inputs: &mut ExpressionInputs,
    needs_change: fn(&u8) -> bool,
    change_case: fn(&str) -> String,
) -> TextCode {
    let value = compile(value, inputs);
    Arc::new(move |row| {
        let text = value(row)?;
        Ok(if text.as_bytes().iter().any(needs_change) { Cow::Owned(change_case(&text)) } else { text })
    })
}

fn convert(value: &Expression, inputs: &mut ExpressionInputs) -> TextCode {
    let made = |text: String| Cow::Owned(text);
    match value.of {
        ValueType::Bool => {
            let value = logic::compile(value, inputs);
            Arc::new(move |row| value(row).map(|value| Cow::Borrowed(if value { "true" } else { "false" })))
        }
        ValueType::Int | ValueType::Decimal(_) => {
            let scale = value.of.scale().unwrap_or(0);
            let value = exact::compile(value, inputs);
            Arc::new(move |row| {
                let value = value(row).map_err(|_| AbsenceReason::Null)?;
                Ok(made(Value::Decimal { unscaled: value, scale }.to_string()))
            })
        }
        ValueType::Float => {
            let value = float::compile(value, inputs);
            Arc::new(move |row| value(row).map(|value| made(value.to_string())).map_err(|_| AbsenceReason::Null))
        }
        ValueType::Timestamp => {
            let value = timestamp::compile(value, inputs);
            Arc::new(move |row| value(row).map(|value| made(value.to_string())))
        }
        ValueType::Text => compile(value, inputs),
    }
}
