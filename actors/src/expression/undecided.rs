//! Finds out whether a condition that does not hold has failed to evaluate. See [`FailureTest`].

use featuregrid_protocol::expression::{Expression, FailureTest};

use super::{CompiledExpression, ExpressionCell, ExpressionInputs, ExpressionRow};

#[derive(Clone, Debug)]
pub struct UndecidedCheck {
    condition: CompiledExpression,
    /// Expressions, each with the result that shows a failure.
    tests: Vec<(CompiledExpression, ExpressionCell<'static>)>,
}

impl UndecidedCheck {
    /// `None` if the condition can always be evaluated.
    #[must_use]
    pub fn new(condition: &Expression, inputs: &mut ExpressionInputs) -> Option<Self> {
        let compile = |test| match test {
            FailureTest::IsBad(value) => (CompiledExpression::new(&value, inputs), ExpressionCell::Bad),
            FailureTest::IsTrue(sign) => (CompiledExpression::new(&sign, inputs), ExpressionCell::Bool(true)),
        };
        let tests: Vec<_> = condition.failure_tests().into_iter().map(compile).collect();
        (!tests.is_empty()).then(|| Self { condition: CompiledExpression::new(condition, inputs), tests })
    }

    #[must_use]
    pub fn holds(&self, row: &ExpressionRow<'_>) -> bool {
        // The tests come first, because most of them only look at a field.
        self.tests.iter().any(|(test, failure)| test.run(row, |cell| cell == *failure)) && self.condition.is_absent(row)
    }
}
