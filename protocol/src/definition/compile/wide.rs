//! Finds the measures and derived features that are wide, which means of type `decimal(38, s)`.
//!
//! Expressions compute every exact number with 38 digits, so width is no part of their types. It only matters where a
//! number is stored: in a measure, and in a column of a training set.

use crate::expression::{Expression, ExpressionFunction, ExpressionKind, ValueType};
use crate::plan::DerivedFeature;

/// Whether the expression is an exact number that is computed from the value of a wide input.
pub(super) fn is_wide(expression: &Expression, is_wide_input: &dyn Fn(usize) -> bool) -> bool {
    match &expression.kind {
        _ if expression.of.scale().is_none() => false,
        ExpressionKind::Input(input) => is_wide_input(*input),
        ExpressionKind::Call(ExpressionFunction::Bucketize | ExpressionFunction::Flags, _)
        | ExpressionKind::EventTime
        | ExpressionKind::Literal(_) => false,
        ExpressionKind::Call(_, arguments) => arguments.iter().any(|argument| is_wide(argument, is_wide_input)),
    }
}

/// Whether the whole expression is `int(...)` or `decimal(..., s)`, which explicitly converts to a narrow number.
pub(super) fn is_conversion(expression: &Expression) -> bool {
    matches!(expression.kind, ExpressionKind::Call(ExpressionFunction::Convert | ExpressionFunction::Quotient, _))
}

/// Changes whole numbers that are derived from wide results to decimals, because integer columns have 64 bits.
/// `wide_results` has an item for each result before the derived ones.
pub(super) fn widen_derived(derived: &mut [DerivedFeature], mut wide_results: Vec<bool>) {
    for DerivedFeature { formula, .. } in derived {
        let is_formula_wide = is_wide(formula, &|result| wide_results.get(result) == Some(&true));
        if is_formula_wide && formula.of == ValueType::Int && !is_conversion(formula) {
            *formula = Expression::call(ExpressionFunction::Convert, vec![formula.clone()], ValueType::Decimal(0));
        }
        // Later formulas may use this one as an input.
        wide_results.push(is_formula_wide);
    }
}
