//! Compiles timestamp expressions to closures over a row. `unchecked` panics, and marks the cases that the type checker
//! rules out.

use std::sync::Arc;

use featuregrid_protocol::expression::{
    AbsenceReason, Expression, ExpressionFunction, ExpressionKind, ExpressionLiteral,
};
use featuregrid_protocol::time::Timestamp;

use super::shared::unchecked;
use super::{Code, ExpressionInputs, shared, text};

pub(super) fn compile(expression: &Expression, inputs: &mut ExpressionInputs) -> Code<Timestamp> {
    // Inputs, nulls and conditionals are compiled alike for all types.
    if let Some(code) = shared::compile(expression, inputs, compile) {
        return code;
    }
    match &expression.kind {
        ExpressionKind::EventTime => Arc::new(|row| Ok(row.event_time)),
        ExpressionKind::Literal(ExpressionLiteral::Timestamp(value)) => {
            let value = *value;
            Arc::new(move |_| Ok(value))
        }
        ExpressionKind::Call(ExpressionFunction::Convert, arguments) => {
            let Some(value) = arguments.first() else { unchecked(expression) };
            let value = text::compile(value, inputs);
            Arc::new(move |row| Timestamp::parse(&value(row)?).map_err(|_| AbsenceReason::Null))
        }
        _ => unchecked(expression),
    }
}
