//! The canonical text of an expression. Expressions with equal texts are equivalent for all inputs.
//!
//! Order and repetition of the operands of `&&`, `||` and `in` are ignored. Strings are length-prefixed to avoid
//! ambiguity. The text is hashed into stored column ids, so the `Debug` output of types and functions must not change.

use std::collections::BTreeSet;

use super::{Expression, ExpressionFunction, ExpressionKind, ExpressionLiteral};

/// The canonical text. `input` returns the text for an input, to which its type is appended.
#[must_use]
pub fn canonical(expression: &Expression, input: &dyn Fn(usize) -> String) -> String {
    let of = expression.of;
    match &expression.kind {
        ExpressionKind::Input(at) => format!("{} as {of:?}", input(*at)),
        ExpressionKind::EventTime => "event_time".to_owned(),
        ExpressionKind::Literal(ExpressionLiteral::Text(text)) => format!("text {}:{text}", text.len()),
        ExpressionKind::Literal(ExpressionLiteral::Null) => format!("null {of:?}"),
        ExpressionKind::Literal(ExpressionLiteral::Bool(value)) => format!("bool {value}"),
        ExpressionKind::Literal(ExpressionLiteral::Number(unscaled)) => format!("{of:?} {unscaled}"),
        ExpressionKind::Literal(ExpressionLiteral::Timestamp(timestamp)) => format!("timestamp {}", timestamp.0),
        ExpressionKind::Call(function, arguments) => {
            let mut parts: Vec<String> = arguments.iter().map(|argument| canonical(argument, input)).collect();
            // Sort and deduplicate the operands whose order does not matter.
            let unordered = match function {
                ExpressionFunction::And | ExpressionFunction::Or => parts.split_off(0),
                ExpressionFunction::In => parts.split_off(1),
                _ => Vec::new(),
            };
            parts.extend(unordered.into_iter().collect::<BTreeSet<_>>());

            match (function, parts.as_slice()) {
                (ExpressionFunction::And | ExpressionFunction::Or, [only]) => only.clone(),
                _ => format!("({function:?} {of:?} {})", parts.join(" ")),
            }
        }
    }
}
