//! Conditions of filters and `? :`, which only need to know whether an expression is definitely true.
//!
//! This needs no three-valued logic. Null is neither definitely true nor definitely false; `a && b` is definitely true
//! if both are and definitely false if one is; `!a` swaps the two. So compilation removes nulls and negations and
//! flattens chains. The result is a list of tests, in which comparisons of a field with a literal need no call.
//!
//! For example, `!(amount < 5 || country == "DE")` becomes two tests that must both hold: `amount` is a number in
//! `5..=MAX`, and `country` is a text other than `DE`. A null fails either test.

use featuregrid_protocol::expression::{CompareOp, Expression, ExpressionFunction, ExpressionKind, ExpressionLiteral};
use featuregrid_protocol::mutations;
use featuregrid_protocol::mutations::Mutation;

use super::shared::CompiledOperand;
use super::{ExpressionCell, ExpressionInputs, ExpressionRow, logic};

/// A disjunction or conjunction of tests.
#[derive(Clone)]
pub(super) struct CompiledCondition {
    /// Whether one test that holds is enough. Otherwise all must hold.
    is_disjunction: bool,
    tests: Vec<RowPredicate>,
}

/// A predicate on a row. False for null.
#[derive(Clone)]
enum RowPredicate {
    /// A number is inside, or outside, an inclusive range.
    Number {
        cell: usize,
        least: i128,
        most: i128,
        is_within: bool,
    },
    /// A text equals, or differs from, a literal.
    Text {
        cell: usize,
        text: Box<str>,
        expects_equal: bool,
    },
    /// Any other expression has the given truth value.
    Other(CompiledOperand<bool>, bool),
    Group(CompiledCondition),
}

impl CompiledCondition {
    pub(super) fn new(expression: &Expression, inputs: &mut ExpressionInputs) -> Self {
        match test(expression, true, inputs) {
            RowPredicate::Group(condition) => condition,
            test => Self { is_disjunction: false, tests: vec![test] },
        }
    }

    pub(super) fn holds(&self, row: &ExpressionRow<'_>) -> bool {
        for test in &self.tests {
            // An `if` chain, because a jump table costs more than either of the two most common tests.
            let holds = if let RowPredicate::Text { cell, text, expects_equal } = test {
                if let ExpressionCell::Text(value) = row.cells[*cell] {
                    (*value == **text) == *expects_equal
                } else {
                    false
                }
            } else if let RowPredicate::Number { cell, least, most, is_within } = test {
                if let ExpressionCell::Number(value) = row.cells[*cell] {
                    ((*least <= value) & (value <= *most)) == *is_within
                } else {
                    false
                }
            } else {
                test.holds(row)
            };
            // A true test settles a disjunction, and a false one a conjunction.
            if holds == self.is_disjunction {
                return holds;
            }
        }
        !self.is_disjunction
    }
}

impl RowPredicate {
    /// The slow path, for tests other than a field against a literal.
    #[inline(never)]
    fn holds(&self, row: &ExpressionRow<'_>) -> bool {
        match self {
            Self::Other(code, wanted) => code.evaluate(row) == Ok(*wanted),
            Self::Group(condition) => condition.holds(row),
            // The caller handles these two inline.
            Self::Number { .. } | Self::Text { .. } => false,
        }
    }
}

/// Compiles the test that `expression` is definitely `wanted`.
fn test(expression: &Expression, wanted: bool, inputs: &mut ExpressionInputs) -> RowPredicate {
    let found = match &expression.kind {
        // A deliberate bug that only tests enable. The bug is in the three-valued code, so use that path.
        _ if mutations::enabled(Mutation::NullDecides) => None,
        // `a && b` is true only if all parts are true, but false if any part is false. `a || b` is the reverse.
        ExpressionKind::Call(ExpressionFunction::And, parts) => {
            let is_disjunction = !wanted;
            Some(group(is_disjunction, parts, wanted, inputs))
        }
        ExpressionKind::Call(ExpressionFunction::Or, parts) => {
            let is_disjunction = wanted;
            Some(group(is_disjunction, parts, wanted, inputs))
        }
        ExpressionKind::Call(ExpressionFunction::Not, parts) => parts.first().map(|part| test(part, !wanted, inputs)),
        ExpressionKind::Call(ExpressionFunction::Compare(op), sides) => match sides.as_slice() {
            [left, right] => compare_with_literal(*op, left, right, wanted, inputs),
            _ => None,
        },
        _ if expression.long_list().is_some() => None,
        // `x in [a, b]` is `x == a || x == b`.
        ExpressionKind::Call(ExpressionFunction::In, sides) => sides.split_first().and_then(|(value, list)| {
            let tests = list.iter().map(|one| compare_with_literal(CompareOp::Eq, value, one, wanted, inputs));
            let tests: Vec<RowPredicate> = tests.collect::<Option<_>>()?;
            // `!(x in [])` must not hold if `x` is null, but a conjunction of no tests would always hold.
            (!tests.is_empty()).then_some(RowPredicate::Group(CompiledCondition { is_disjunction: wanted, tests }))
        }),
        _ => None,
    };
    found.unwrap_or_else(|| RowPredicate::Other(CompiledOperand::new(expression, inputs, logic::compile), wanted))
}

/// Tests each part for `wanted`. In a disjunction one test must hold, and otherwise all. Nested groups of the same kind
/// are flattened.
fn group(is_disjunction: bool, parts: &[Expression], wanted: bool, inputs: &mut ExpressionInputs) -> RowPredicate {
    let mut tests = Vec::new();
    for part in parts {
        match test(part, wanted, inputs) {
            RowPredicate::Group(inner) if inner.is_disjunction == is_disjunction => tests.extend(inner.tests),
            test => tests.push(test),
        }
    }
    RowPredicate::Group(CompiledCondition { is_disjunction, tests })
}

/// Compiles the comparison of a field with a literal, the most common test.
fn compare_with_literal(
    op: CompareOp,
    left: &Expression,
    right: &Expression,
    wanted: bool,
    inputs: &mut ExpressionInputs,
) -> Option<RowPredicate> {
    let (ExpressionKind::Input(input), ExpressionKind::Literal(literal)) = (&left.kind, &right.kind) else {
        return None;
    };
    match (literal, op) {
        (ExpressionLiteral::Number(number), _) => {
            // Express the comparison as a range. For example, `x < 5` means that `x` is outside `5..=MAX`.
            let (least, most, is_within) = match op {
                CompareOp::Eq => (*number, *number, true),
                CompareOp::Ne => (*number, *number, false),
                CompareOp::Lt => (*number, i128::MAX, false),
                CompareOp::Ge => (*number, i128::MAX, true),
                CompareOp::Le => (i128::MIN, *number, true),
                CompareOp::Gt => (i128::MIN, *number, false),
            };
            let cell = inputs.cell(*input, left.of);
            Some(RowPredicate::Number { cell, least, most, is_within: if wanted { is_within } else { !is_within } })
        }
        (ExpressionLiteral::Text(text), CompareOp::Eq | CompareOp::Ne) => {
            let cell = inputs.cell(*input, left.of);
            let expects_equal = if wanted { op == CompareOp::Eq } else { op == CompareOp::Ne };
            Some(RowPredicate::Text { cell, text: text.as_str().into(), expects_equal })
        }
        _ => None,
    }
}
