//! Whether an expression needs a count that a full histogram may have lost.
//!
//! It needs its parts from left to right, up to the one that decides its result.

use featuregrid_protocol::expression::{Expression, ExpressionFunction, ExpressionKind, ListFunction};

use super::ReferenceValue::{self, Bool, List};
use super::{ReferenceScope, list};

impl ReferenceScope<'_> {
    pub(crate) fn needs_lost_count(&self, expression: &Expression) -> bool {
        let ExpressionKind::Call(function, arguments) = &expression.kind else { return false };
        let needs = |part| self.needs_lost_count(part);
        let needs_until = |decides: fn(ReferenceValue) -> bool| {
            up_to(arguments, |part| decides(self.evaluate(part))).iter().any(needs)
        };
        match (function, arguments.as_slice()) {
            (ExpressionFunction::And, _) => needs_until(|value| value == Bool(false)),
            (ExpressionFunction::Or, _) => needs_until(|value| value == Bool(true)),
            (ExpressionFunction::Coalesce, _) => needs_until(|value| !value.is_absent()),
            (ExpressionFunction::List(ListFunction::Contains), _) => needs_until(|value| value.is_absent()),
            (ExpressionFunction::If, [condition, then, otherwise]) => {
                let branch = if self.evaluate(condition) == Bool(true) { then } else { otherwise };
                self.test_needs_lost_count(condition, true) || needs(branch)
            }
            (ExpressionFunction::List(ListFunction::CountOf(_)), [histogram, value]) => {
                needs(value) || list::count_of(&self.evaluate(histogram), &self.evaluate(value)).is_none()
            }
            (ExpressionFunction::List(function), [items, body]) if list::is_loop(*function) => {
                needs(items) || self.body_needs_lost_count(*function, items, body)
            }
            _ => arguments.iter().any(needs),
        }
    }

    /// If it only matters whether a condition is `wanted`, a null part can decide too.
    fn test_needs_lost_count(&self, condition: &Expression, wanted: bool) -> bool {
        let one_suffices = match &condition.kind {
            ExpressionKind::Call(ExpressionFunction::Not, parts) => {
                return self.test_needs_lost_count(&parts[0], !wanted);
            }
            ExpressionKind::Call(ExpressionFunction::Or, _) => wanted,
            ExpressionKind::Call(ExpressionFunction::And, _) => !wanted,
            _ => return self.needs_lost_count(condition),
        };
        let needed = up_to(condition.arguments(), |part| (self.evaluate(part) == Bool(wanted)) == one_suffices);
        needed.iter().any(|part| self.test_needs_lost_count(part, wanted))
    }

    fn body_needs_lost_count(&self, function: ListFunction, items: &Expression, body: &Expression) -> bool {
        let List(items) = self.evaluate(items) else { return false };
        let decides = |item: &ReferenceValue| match function {
            ListFunction::Exists => self.with_item(item).evaluate(body) == Bool(true),
            ListFunction::All => self.with_item(item).evaluate(body) == Bool(false),
            _ => false,
        };
        up_to(&items, decides).iter().any(|item| self.with_item(item).needs_lost_count(body))
    }
}

/// The parts up to and including the first that decides.
fn up_to<T>(parts: &[T], decides: impl Fn(&T) -> bool) -> &[T] {
    parts.split_inclusive(decides).next().unwrap_or_default()
}
