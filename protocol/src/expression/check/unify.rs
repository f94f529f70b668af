//! Converts operands to a common type.
//!
//! A class is a type that does not distinguish kinds of numbers. `Expression::of` is the exact type. The scale of a
//! type is its number of digits after the point: 0 for an integer, and `None` for a float.

use super::{TypeChecker, TypeClass, is_literal};
use crate::expression::parse::{SyntaxKind, SyntaxTree};
use crate::expression::{Expression, ExpressionFunction, ExpressionKind, ExpressionLiteral, ValueType, literal};

impl TypeChecker<'_> {
    /// Checks the trees and converts them to one type. The class comes from a literal among them, or else from the
    /// first tree whose class is known, or else from `wanted`.
    pub(super) fn unify(&mut self, trees: &[&SyntaxTree], wanted: Option<TypeClass>) -> Option<Vec<Expression>> {
        let literal_class = trees.iter().filter(|tree| is_literal(tree)).find_map(|tree| self.class(tree));
        let class = literal_class.or_else(|| trees.iter().find_map(|tree| self.class(tree))).or(wanted);

        // If no class is known, name resolution reports the unknown type.
        let checked: Vec<Option<Expression>> = trees.iter().map(|tree| self.check(tree, class)).collect();
        let values: Vec<Expression> = checked.into_iter().collect::<Option<_>>()?;

        if class == Some(TypeClass::Number) {
            return widened(values);
        }
        match values.iter().zip(trees).find(|(value, _)| value.of != values[0].of) {
            None => Some(values),
            Some((value, tree)) => {
                let message = format!("the types do not match: this is {}, the other is {}", value.of, values[0].of);
                self.reject(tree.at, message)
            }
        }
    }

    /// Expects a non-empty list of literals.
    pub(super) fn literal_list<'t>(&mut self, list: &'t SyntaxTree) -> Option<&'t [SyntaxTree]> {
        match &list.shape {
            SyntaxKind::List(list) if !list.is_empty() && list.iter().all(is_literal) => Some(list),
            _ => self.reject(list.at, "write a list of numbers here, for example [10, 100]"),
        }
    }
}

/// Converts numbers to a common type: float if any is a float, otherwise the largest scale.
pub(super) fn widened(values: Vec<Expression>) -> Option<Vec<Expression>> {
    // Null is of any type.
    let types = values
        .iter()
        .filter(|value| value.kind != ExpressionKind::Literal(ExpressionLiteral::Null))
        .map(|value| value.of);
    let types: Vec<ValueType> = types.collect();
    let of = match types.iter().filter_map(|of| of.scale()).max() {
        _ if types.contains(&ValueType::Float) => ValueType::Float,
        Some(0) | None => ValueType::Int,
        Some(scale) => ValueType::Decimal(scale),
    };
    values.into_iter().map(|value| converted(value, of)).collect()
}

/// Converts a number to another type, folding literals. `None` if a literal overflows.
pub(super) fn converted(value: Expression, of: ValueType) -> Option<Expression> {
    if value.of == of {
        return Some(value);
    }
    match &value.kind {
        ExpressionKind::Literal(ExpressionLiteral::Null) => Some(Expression::literal(ExpressionLiteral::Null, of)),
        // A literal is rescaled directly if the target is exact and loses no digits. A float's `None` is below every
        // scale.
        ExpressionKind::Literal(ExpressionLiteral::Number(unscaled)) if of.scale() >= value.of.scale() => {
            let unscaled = literal::widen(*unscaled, value.of, of)?;
            Some(Expression::literal(ExpressionLiteral::Number(unscaled), of))
        }
        _ => Some(Expression::call(ExpressionFunction::Convert, vec![value], of)),
    }
}
