//! Compiles text expressions, borrowing from the row if possible. Case conversion is ASCII-only, because state must not
//! depend on the Unicode version.
//!
//! An expression compiles to a closure that returns its value, or else null or *bad* (invalid, as after an overflow).
//! `both` pairs two results, and is null if either is null, or else bad if either is bad. `of` is the type of an
//! expression. `unchecked` panics, and marks the cases that the type checker rules out.

use std::borrow::Cow;
use std::sync::Arc;

use featuregrid_protocol::expression::{
    AbsenceReason, Expression, ExpressionFunction, ExpressionKind, ExpressionLiteral, ValueType, character_pattern,
};
use featuregrid_protocol::limits::TEXT_BYTES_MAX;
use featuregrid_protocol::value::{Value, record};

use super::condition::CompiledCondition;
use super::list::ListItem;
use super::shared::{CompiledOperand, absent, all, both, operands, unchecked};
use super::{
    CompiledExpression, ExpressionCell, ExpressionInputs, TextCode, exact, float, list_values, logic, text_edits,
    timestamp,
};

/// The characters that `trim` removes.
const SPACE: [char; 4] = [' ', '\t', '\n', '\r'];

pub(super) fn compile(expression: &Expression, inputs: &mut ExpressionInputs) -> TextCode {
    let (function, arguments) = match &expression.kind {
        ExpressionKind::Input(input) => {
            let cell = inputs.cell(*input, expression.of);
            return Arc::new(move |row| match row.cells[cell] {
                ExpressionCell::Text(text) => Ok(Cow::Borrowed(text)),
                _ => Err(absent(row, cell)),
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
        (ExpressionFunction::Coalesce, values) => coalesce(values, inputs),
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
        (ExpressionFunction::Trim, [value]) => trim(value, inputs),
        (
            ExpressionFunction::Capture | ExpressionFunction::CaptureCharacters,
            [value, Expression { kind: ExpressionKind::Literal(ExpressionLiteral::Text(text)), .. }],
        ) => {
            let Ok(pattern) = function.pattern_unit().compile(text) else { unchecked(expression) };
            let value = compile(value, inputs);
            Arc::new(move |row| {
                let text = value(row)?;
                // If the pattern matches bytes, the first group may end inside a character. The result is then null.
                let group = pattern.captures(text.as_bytes()).and_then(|found| text.get(found.get(1)?.range()));
                group.map(|group| Cow::Owned(group.to_owned())).ok_or(AbsenceReason::Null)
            })
        }
        (ExpressionFunction::Convert, [value]) => convert(value, inputs),
        (ExpressionFunction::Record, fields) => pack_record(all(fields, inputs, CompiledExpression::new)),
        (ExpressionFunction::List(_), _) => of_list(expression, inputs),
        _ => edit(function, arguments, inputs).unwrap_or_else(|| unchecked(expression)),
    }
}

/// Yields the first argument that has a value. If none has, the result is bad if any argument was, and otherwise null.
fn coalesce(values: &[Expression], inputs: &mut ExpressionInputs) -> TextCode {
    let codes = all(values, inputs, compile);
    Arc::new(move |row| {
        let mut reason = AbsenceReason::Null;
        for code in &codes {
            match code(row) {
                Ok(text) => return Ok(text),
                Err(AbsenceReason::Null) => {}
                Err(bad) => reason = bad,
            }
        }
        Err(reason)
    })
}

fn trim(value: &Expression, inputs: &mut ExpressionInputs) -> TextCode {
    let value = compile(value, inputs);
    Arc::new(move |row| {
        Ok(match value(row)? {
            Cow::Borrowed(text) => Cow::Borrowed(text.trim_matches(SPACE)),
            Cow::Owned(text) if text.trim_matches(SPACE).len() == text.len() => Cow::Owned(text),
            Cow::Owned(text) => Cow::Owned(text.trim_matches(SPACE).to_owned()),
        })
    })
}

/// Compiles a function that takes a list and yields one text.
fn of_list(expression: &Expression, inputs: &mut ExpressionInputs) -> TextCode {
    let item = list_values::compile(expression, inputs);
    Arc::new(move |row| match item(row)? {
        ListItem::Cell(ExpressionCell::Text(text)) => Ok(Cow::Borrowed(text)),
        ListItem::Text(text) => Ok(Cow::Owned(text)),
        ListItem::Cell(ExpressionCell::Bad) => Err(AbsenceReason::Bad),
        ListItem::Cell(_) => Err(AbsenceReason::Null),
    })
}

/// Compiles a function that [`text_edits`] implements. Returns `None` for any other function.
fn edit(function: &ExpressionFunction, arguments: &[Expression], inputs: &mut ExpressionInputs) -> Option<TextCode> {
    let whole = compile(arguments.first()?, inputs);
    let bad_if_none = |text: Option<String>| text.ok_or(AbsenceReason::Bad);
    let literal = |argument: &Expression| {
        if let ExpressionKind::Literal(ExpressionLiteral::Text(text)) = &argument.kind {
            Some(text.clone())
        } else {
            None
        }
    };

    Some(match (function, &arguments[1..]) {
        (ExpressionFunction::Substring, bounds) => {
            let bounds = operands(bounds, inputs, exact::compile);
            Arc::new(move |row| {
                // Without a second bound, the substring extends to the end of the text.
                let end = bounds.get(1).map_or(Ok(i128::MAX), |bound| bound.evaluate(row));
                let (text, (start, end)) = both(whole(row), both(bounds[0].evaluate(row), end))?;
                bad_if_none(text_edits::substring(&text, start, end).map(str::to_owned)).map(Cow::Owned)
            })
        }
        (ExpressionFunction::Truncate, [bytes]) => {
            let bytes = CompiledOperand::new(bytes, inputs, exact::compile);
            Arc::new(move |row| {
                let (text, bytes) = both(whole(row), bytes.evaluate(row))?;
                bad_if_none(text_edits::truncate(&text, bytes).map(str::to_owned)).map(Cow::Owned)
            })
        }
        (ExpressionFunction::Replace, [old, new]) => {
            let [old_code, new_code] = [old, new].map(|argument| compile(argument, inputs));
            Arc::new(move |row| {
                let (text, (old_text, new_text)) = both(whole(row), both(old_code(row), new_code(row)))?;
                bad_if_none(text_edits::replace(&text, &old_text, &new_text)).map(Cow::Owned)
            })
        }
        (ExpressionFunction::ReplaceMatches, [matched, new]) => {
            let regex = character_pattern(&literal(matched)?).ok()?;
            let replacement = literal(new)?;
            Arc::new(move |row| {
                bad_if_none(text_edits::replace_matches(&whole(row)?, &regex, &replacement)).map(Cow::Owned)
            })
        }
        _ => return None,
    })
}

/// Packs the fields that a sequence feature stores for one event into a single text.
fn pack_record(fields: Vec<CompiledExpression>) -> TextCode {
    let push = |packed: &mut String, cell: ExpressionCell<'_>| {
        let text: Option<Cow<'_, str>> = match cell {
            ExpressionCell::Null => None,
            ExpressionCell::Text(text) if text.len() <= TEXT_BYTES_MAX => Some(text.into()),
            ExpressionCell::Bool(truth) => Some(if truth { "1" } else { "0" }.into()),
            ExpressionCell::Number(number) if let Ok(number) = i64::try_from(number) => Some(number.to_string().into()),
            ExpressionCell::Timestamp(at) => Some(at.0.to_string().into()),
            _ => return Err(AbsenceReason::Bad),
        };
        record::push_field(packed, text.as_deref());
        Ok(())
    };

    Arc::new(move |row| {
        let mut packed = String::new();
        for field in &fields {
            field.run(row, |cell| push(&mut packed, cell))?;
        }
        Ok(Cow::Owned(packed))
    })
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

/// Formats a value as text. A bad number becomes null.
fn convert(value: &Expression, inputs: &mut ExpressionInputs) -> TextCode {
    let owned = |text: String| Cow::Owned(text);
    match value.of {
        ValueType::Bool => {
            let code = logic::compile(value, inputs);
            Arc::new(move |row| code(row).map(|truth| Cow::Borrowed(if truth { "true" } else { "false" })))
        }
        ValueType::Int | ValueType::Decimal(_) => {
            let scale = value.of.scale().unwrap_or(0);
            let code = exact::compile(value, inputs);
            Arc::new(move |row| {
                let unscaled = code(row).map_err(|_| AbsenceReason::Null)?;
                Ok(owned(Value::Decimal { unscaled, scale }.to_string()))
            })
        }
        ValueType::Float => {
            let code = float::compile(value, inputs);
            Arc::new(move |row| code(row).map(|number| owned(number.to_string())).map_err(|_| AbsenceReason::Null))
        }
        ValueType::Timestamp => {
            let code = timestamp::compile(value, inputs);
            Arc::new(move |row| code(row).map(|time| owned(time.to_string())))
        }
        ValueType::Text => compile(value, inputs),
    }
}
