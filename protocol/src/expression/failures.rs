//! Tells a condition that cannot be evaluated from one that is null because an input is.
//!
//! A comparison with a bad value is null, and so is a comparison with null. The first hides an answer that exists, as
//! when `split` refuses a long text, so the features behind such a `where` are flagged. A condition is *undecided* if
//! it is null and one of its [`FailureTest`]s holds.

use super::{Expression, ExpressionFunction, ExpressionKind, ListFunction, ValueType};

/// A sign that a part of a condition has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FailureTest {
    /// This value is bad.
    IsBad(Expression),
    /// This condition is true.
    IsTrue(Expression),
}

impl Expression {
    /// The tests for this condition. Empty if it can always be evaluated.
    #[must_use]
    pub fn failure_tests(&self) -> Vec<FailureTest> {
        let mut tests = Vec::new();
        self.add_failure_tests(&mut tests);
        tests
    }

    fn add_failure_tests(&self, tests: &mut Vec<FailureTest>) {
        let operands = match (&self.kind, self.arguments()) {
            // These two ask about an absent value, or have an answer for it.
            (ExpressionKind::Call(ExpressionFunction::IsNull, _), _) => return,
            (ExpressionKind::Call(ExpressionFunction::If, _), [_, branches @ ..]) => branches,
            (
                ExpressionKind::Call(ExpressionFunction::List(ListFunction::Exists | ListFunction::All), _),
                [list, body],
            ) => {
                // The body cannot be evaluated without its item. So any null that the list does not explain counts.
                if body.may_be_bad() {
                    let has_list = call(ExpressionFunction::Not, vec![is_null(length(list))]);
                    tests.push(FailureTest::IsTrue(call(
                        ExpressionFunction::And,
                        vec![is_null(self.clone()), has_list],
                    )));
                }
                std::slice::from_ref(list)
            }
            (_, arguments) => arguments,
        };

        for operand in operands.iter().filter(|operand| operand.may_be_bad()) {
            if operand.length_max().is_some() {
                tests.push(FailureTest::IsBad(length(operand)));
            } else if operand.of == ValueType::Bool {
                operand.add_failure_tests(tests);
            } else {
                tests.push(FailureTest::IsBad(operand.clone()));
                operand.add_hidden_failures(tests);
            }
        }
    }

    /// The text of a bad number is null, so that number needs a test of its own.
    fn add_hidden_failures(&self, tests: &mut Vec<FailureTest>) {
        match (&self.kind, self.arguments()) {
            (ExpressionKind::Call(ExpressionFunction::Coalesce | ExpressionFunction::List(_), _), _) => return,
            (ExpressionKind::Call(ExpressionFunction::Convert, _), [number])
                if self.of == ValueType::Text && number.of.is_number() && number.may_be_bad() =>
            {
                tests.push(FailureTest::IsBad(number.clone()));
            }
            _ => {}
        }
        for argument in self.arguments() {
            argument.add_hidden_failures(tests);
        }
    }

    /// Whether some part may be bad for a record whose fields have the right types.
    fn may_be_bad(&self) -> bool {
        use ExpressionFunction::{List, Replace, ReplaceMatches, Substring, Truncate};
        let mut may_be_bad = false;
        self.visit(&mut |part| {
            may_be_bad |= match &part.kind {
                ExpressionKind::Literal(_) | ExpressionKind::EventTime => false,
                ExpressionKind::Call(List(ListFunction::Variable(_)), _) => false,
                ExpressionKind::Call(List(_) | Replace | ReplaceMatches | Substring | Truncate, _) => true,
                // A number may be out of range, whether it is read or computed.
                ExpressionKind::Input(_) | ExpressionKind::Call(..) => part.of.is_number(),
            };
        });
        may_be_bad
    }
}

fn call(function: ExpressionFunction, arguments: Vec<Expression>) -> Expression {
    Expression::call(function, arguments, ValueType::Bool)
}

fn is_null(value: Expression) -> Expression {
    call(ExpressionFunction::IsNull, vec![value])
}

/// The length of a list is null or bad exactly if the list is.
fn length(list: &Expression) -> Expression {
    ListFunction::Length.call(vec![list.clone()], ValueType::Int)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::expression::read;

    fn tests_of(condition: &str) -> usize {
        let inputs = [("n", ValueType::Int), ("t", ValueType::Text), ("b", ValueType::Bool)];
        read(condition, &inputs, true).unwrap().failure_tests().len()
    }

    #[test]
    fn conditions_on_texts_and_handled_values_cannot_fail() {
        for condition in ["b", r#"!b || lower(t) == "a""#, r#"capture(t, "(a)") == "a""#, "is_null(1 / n)"] {
            assert_eq!(tests_of(condition), 0, "{condition}");
        }
    }

    #[test]
    fn each_fallible_operand_has_a_test() {
        for (condition, count) in [
            ("n > 1", 1),
            ("b && !(n > 1 || n < -9)", 2),
            (r#""a" in split(t, " ")"#, 1),
            (r#"text(1 / n) == "a""#, 2),
            (r#"split(t, " ").exists(word, int(word) > 1)"#, 2),
        ] {
            assert_eq!(tests_of(condition), count, "{condition}");
        }
    }
}
