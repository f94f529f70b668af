//! Checks the number and types of the arguments of function calls, and lowers the calls to operations.
//!
//! - `entry` describes the called function, and `trees` are its unchecked arguments.
//! - `wanted` is the class of types (number, text and so on) that the context of the call expects, if any.
//! - `Expression::of` is the type of a checked expression. Only exact numbers have a `scale` (digits after the point).
//! - `widened` converts numbers to a common type.
//!
//! A check returns `None` after it has reported an error.

use super::{TypeChecker, TypeClass};
use crate::diagnostics::errors::quoted;
use crate::diagnostics::location::{LocatedText, TextLocation};
use crate::diagnostics::suggest;
use crate::expression::functions::{CallLowering, FunctionSpec, ParameterKind, ReturnType};
use crate::expression::parse::{SyntaxKind, SyntaxTree, request_name};
use crate::expression::patterns::{character_pattern, unknown_group};
use crate::expression::{
    CompareOp, DatePart, Expression, ExpressionFunction, ExpressionKind, ExpressionLiteral, ListFunction, PatternUnit,
    ValueType, literal,
};
use crate::number::SCALE_MAX;
use crate::time::zone;

/// The default time zone.
const UTC: &str = "UTC";

impl TypeChecker<'_> {
    pub(super) fn function(
        &mut self,
        at: TextLocation,
        entry: &FunctionSpec,
        trees: &[SyntaxTree],
        wanted: Option<TypeClass>,
    ) -> Option<Expression> {
        self.check_count(at, entry, trees)?;
        if let CallLowering::OfList(function) = entry.lowering {
            return Some(self.list_call(function, trees)?.expression);
        }
        // `size` and `is_null` also accept a list. A list is null exactly if its length is null.
        if let (CallLowering::Plain(function @ (ExpressionFunction::Size | ExpressionFunction::IsNull)), [list]) =
            (entry.lowering, trees)
            && self.is_list(list)
        {
            let length = ListFunction::Length.call(vec![self.list(list)?.expression], ValueType::Int);
            return Some(match function {
                ExpressionFunction::Size => length,
                _ => Expression::call(ExpressionFunction::IsNull, vec![length], ValueType::Bool),
            });
        }

        self.errors.require_level(entry.level, at, quoted(entry.name));
        if entry.lowering == CallLowering::EventTime && !self.names.has_event() {
            return self.reject(at, "there is no event here, because derived features are computed at read time");
        }
        if entry.lowering == CallLowering::AsOf && !self.names.has_as_of() {
            return self.reject(at, "`as_of()` is available only in joined views; move the expression to one");
        }

        let arguments = self.arguments(entry, trees, wanted)?;
        self.build(at, entry, arguments, trees)
    }

    /// Resolves the argument of `flags`. Its type does not matter, because its value is not read.
    fn flagged_result(&mut self, tree: &SyntaxTree) -> Option<Expression> {
        if !self.names.has_flags() {
            return self.reject(tree.at, "only features have flags; use `flags` under `derived`");
        }
        let name = match &tree.shape {
            SyntaxKind::Name(name) if request_name(name).is_none() && self.names.record_fields(name).is_empty() => name,
            _ => return self.reject(tree.at, "write the name of one feature, for example flags(spend_1h)"),
        };
        let result = self.names.resolve(&LocatedText { at: tree.at, value: name.clone() }, None, self.errors)?;
        Some(Expression { of: ValueType::Int, ..result })
    }

    pub(super) fn check_count(&mut self, at: TextLocation, entry: &FunctionSpec, trees: &[SyntaxTree]) -> Option<()> {
        let most = entry.parameters.len();
        let least = most - entry.optional;
        if trees.len() >= least && (trees.len() <= most || entry.repeats) {
            return Some(());
        }
        let advice =
            if matches!(entry.name, "min" | "max") { "; for single values, use least or greatest" } else { "" };
        self.reject(at, format!("wrong arguments for {}: {}{advice}", quoted(entry.name), entry.signature()))
    }

    pub(super) fn whole_number(&mut self, tree: &SyntaxTree) -> Option<Expression> {
        match self.check(tree, Some(TypeClass::Number))? {
            whole if whole.of.scale() == Some(0) => Some(whole),
            other => {
                self.reject(tree.at, format!("this is {}; an index is a whole number, so write int(...)", other.of))
            }
        }
    }

    /// Checks the value arguments. Arguments that must be literals are checked where they are used.
    fn arguments(
        &mut self,
        entry: &FunctionSpec,
        trees: &[SyntaxTree],
        wanted: Option<TypeClass>,
    ) -> Option<Vec<Expression>> {
        let all: Vec<&SyntaxTree> = trees.iter().collect();
        // Some functions need all arguments in one type.
        match (parameter_at(entry, 0), entry.repeats) {
            // `coalesce` also returns that type, so `wanted` applies to its arguments.
            (ParameterKind::Same, true) => self.unify(&all, wanted),
            // `one_hot` returns another type.
            (ParameterKind::Same, false) => self.unify(&all, None),
            (ParameterKind::Number, true) => super::unify::widened(self.all(trees, Some(TypeClass::Number))?),
            _ => self.check_each_argument(entry, trees),
        }
    }

    /// Checks each value argument against its own parameter.
    fn check_each_argument(&mut self, entry: &FunctionSpec, trees: &[SyntaxTree]) -> Option<Vec<Expression>> {
        // Continue after an invalid argument, so that all errors are reported.
        let mut checked = Vec::new();
        for (index, tree) in trees.iter().enumerate() {
            let argument = match parameter_at(entry, index) {
                // A value of unknown type is hashed as text.
                ParameterKind::Any if entry.lowering == CallLowering::Hash => {
                    self.check(tree, self.class(tree).or(Some(TypeClass::Text)))
                }
                ParameterKind::Any | ParameterKind::Same => self.check(tree, self.class(tree)),
                ParameterKind::Number => self.check(tree, Some(TypeClass::Number)),
                ParameterKind::NumberOrText => {
                    let is_text = self.class(tree) == Some(TypeClass::Text);
                    self.check(tree, Some(if is_text { TypeClass::Text } else { TypeClass::Number }))
                }
                ParameterKind::Whole => self.whole_number(tree),
                ParameterKind::Text | ParameterKind::TextOrList => self.check(tree, Some(TypeClass::Text)),
                ParameterKind::Timestamp => self.check(tree, Some(TypeClass::Timestamp)),
                ParameterKind::Feature => self.flagged_result(tree),
                // A literal argument, which `build` checks.
                _ => continue,
            };
            checked.push(argument);
        }
        checked.into_iter().collect()
    }

    /// Lowers a call to operations. `arguments` are the checked values, and `trees` also has the literal arguments.
    fn build(
        &mut self,
        at: TextLocation,
        entry: &FunctionSpec,
        mut arguments: Vec<Expression>,
        trees: &[SyntaxTree],
    ) -> Option<Expression> {
        // A literal argument, such as a pattern or a number of digits, follows the values.
        let last_tree = trees.last();
        let first_type = arguments.first().map(|first| first.of);
        let result_type = match entry.returns {
            ReturnType::Fixed(of) => of,
            ReturnType::Digits => ValueType::Decimal(self.integer_literal(last_tree?, 0, i128::from(SCALE_MAX))? as u8),
            ReturnType::Same | ReturnType::List | ReturnType::Item => first_type?,
        };
        let call = |function: ExpressionFunction, arguments: Vec<Expression>| {
            debug_assert!(!arguments.is_empty(), "{at:?}: every other function has an argument");
            Expression::call(function, arguments, result_type)
        };

        Some(match entry.lowering {
            // No context allows both functions, so they share one operation. Only these two have no argument.
            CallLowering::EventTime | CallLowering::AsOf => {
                Expression { kind: ExpressionKind::EventTime, of: ValueType::Timestamp }
            }
            CallLowering::Plain(function) => call(function.clone(), arguments),
            CallLowering::OfFloats(function) => floats(function.clone(), arguments),
            CallLowering::OfList(function) => call(ExpressionFunction::List(function), arguments),
            CallLowering::Calendar(part) => call(ExpressionFunction::Calendar(part, self.zone(trees)?), arguments),
            CallLowering::Convert => convert(arguments.pop()?, result_type),
            CallLowering::Flags => call(ExpressionFunction::Flags, arguments),
            CallLowering::OneHot => one_hot(arguments),
            CallLowering::IsWeekend => weekend_test(arguments, self.zone(trees)?),
            CallLowering::Bucketize => {
                arguments.extend(self.bounds(last_tree?)?);
                let values = super::unify::widened(arguments)?;
                Expression::call(ExpressionFunction::Bucketize, values, ValueType::Int)
            }
            CallLowering::Hash => {
                let value = convert(arguments.pop()?, ValueType::Text);
                let hash = ExpressionFunction::Hash(self.integer_literal(last_tree?, 1, i128::from(i64::MAX))? as u64);
                Expression::call(hash, vec![value], ValueType::Int)
            }
            CallLowering::Capture => {
                let needs_group = true;
                arguments.push(self.pattern(last_tree?, needs_group)?);
                match pattern_unit(last_tree?) {
                    PatternUnit::Bytes => call(ExpressionFunction::Capture, arguments),
                    PatternUnit::Characters => call(ExpressionFunction::CaptureCharacters, arguments),
                }
            }
            CallLowering::ReplaceMatches => {
                let needs_group = false;
                let pattern_tree = &trees[1];
                arguments
                    .extend([self.pattern(pattern_tree, needs_group)?, self.replacement(pattern_tree, last_tree?)?]);
                call(ExpressionFunction::ReplaceMatches, arguments)
            }
            CallLowering::Matches => {
                let needs_group = false;
                arguments.push(self.pattern(last_tree?, needs_group)?);
                match pattern_unit(last_tree?) {
                    PatternUnit::Bytes => call(ExpressionFunction::Matches, arguments),
                    PatternUnit::Characters => call(ExpressionFunction::MatchesCharacters, arguments),
                }
            }
        })
    }

    /// Expects an integer literal within bounds.
    fn integer_literal(&mut self, tree: &SyntaxTree, least: i128, most: i128) -> Option<i128> {
        if let SyntaxKind::Number(text) = &tree.shape
            && let Ok(Expression {
                kind: ExpressionKind::Literal(ExpressionLiteral::Number(number)),
                of: ValueType::Int,
            }) = literal::number(text)
            && (least..=most).contains(&number)
        {
            return Some(number);
        }
        self.reject(tree.at, format!("write a whole number from {least} to {most} here"))
    }

    /// Expects strictly ascending numeric literals.
    fn bounds(&mut self, list: &SyntaxTree) -> Option<Vec<Expression>> {
        let trees = self.literal_list(list)?;
        let bounds = super::unify::widened(self.all(trees, Some(TypeClass::Number))?)?;
        // The bounds now have the same scale, so their digits can be compared as integers: 1.5 and 2 as 15 and 20.
        let unscaled = |bound: &Expression| match bound.kind {
            ExpressionKind::Literal(ExpressionLiteral::Number(unscaled)) => unscaled,
            _ => 0,
        };
        match bounds.windows(2).zip(&trees[1..]).find(|(pair, _)| unscaled(&pair[0]) >= unscaled(&pair[1])) {
            None => Some(bounds),
            Some((_, tree)) => {
                self.reject(tree.at, "bounds must increase; this one is not larger than the previous one")
            }
        }
    }

    /// The time zone that the optional second argument names.
    fn zone(&mut self, trees: &[SyntaxTree]) -> Option<String> {
        let Some(tree) = trees.get(1) else { return Some(UTC.to_owned()) };
        let SyntaxKind::Text(name) = &tree.shape else {
            return self.reject(tree.at, "write the name of a time zone, for example \"Europe/Berlin\"");
        };
        if zone::find(name).is_some() {
            return Some(name.clone());
        }
        self.reject(tree.at, format!("{} is not a time zone; {}", quoted(name), suggest::zone(name)))
    }

    /// Checks that the replacement text `tree` refers only to groups that the pattern `matched` has.
    fn replacement(&mut self, matched: &SyntaxTree, tree: &SyntaxTree) -> Option<Expression> {
        let (SyntaxKind::Text(matched), SyntaxKind::Text(text)) = (&matched.shape, &tree.shape) else {
            return self.reject(tree.at, "write the replacement as a string, for example \"\" or \"${1}\"");
        };
        let compiled = match character_pattern(matched) {
            Ok(compiled) => compiled,
            Err(wrong) => return self.reject(tree.at, format!("the pattern is too large: {wrong}")),
        };
        if let Some(group) = unknown_group(&compiled, text) {
            let advice = "write ${1} for the first group, and $$ for a dollar sign";
            return self.reject(tree.at, format!("the pattern has no group {}; {advice}", quoted(group)));
        }
        Some(Expression::literal(ExpressionLiteral::Text(text.clone()), ValueType::Text))
    }

    fn pattern(&mut self, tree: &SyntaxTree, needs_group: bool) -> Option<Expression> {
        let SyntaxKind::Text(text) = &tree.shape else {
            return self.reject(tree.at, "write the regular expression as a string, for example \"^[a-z]+$\"");
        };
        match tree.patterns.compile(text) {
            // `captures_len` counts the whole match as a group.
            Ok(compiled) if needs_group && compiled.captures_len() < 2 => {
                self.reject(tree.at, "put the part to capture in parentheses, for example \"user=([a-z]+)\"")
            }
            Ok(_) => Some(Expression::literal(ExpressionLiteral::Text(text.clone()), ValueType::Text)),
            Err(wrong) => self.reject(tree.at, format!("{} is not a valid regular expression: {wrong}", quoted(text))),
        }
    }
}

/// The unit of a valid pattern.
fn pattern_unit(tree: &SyntaxTree) -> PatternUnit {
    if let SyntaxKind::Text(text) = &tree.shape { tree.patterns.for_pattern(text) } else { PatternUnit::Bytes }
}

/// The parameter for the argument at `index`. The last parameter also covers any further arguments.
fn parameter_at(entry: &FunctionSpec, index: usize) -> ParameterKind {
    entry.parameters.get(index).or(entry.parameters.last()).copied().unwrap_or(ParameterKind::Any)
}

/// Lowers `one_hot(a, b)` to `a == b ? 1 : 0`.
fn one_hot(arguments: Vec<Expression>) -> Expression {
    let is_equal = Expression::call(ExpressionFunction::Compare(CompareOp::Eq), arguments, ValueType::Bool);
    let [one, zero] = [1, 0].map(|number| Expression::literal(ExpressionLiteral::Number(number), ValueType::Int));
    Expression::call(ExpressionFunction::If, vec![is_equal, one, zero], ValueType::Int)
}

/// Lowers `is_weekend` to a comparison of the weekday with Saturday.
fn weekend_test(arguments: Vec<Expression>, zone: String) -> Expression {
    let day = Expression::call(ExpressionFunction::Calendar(DatePart::Weekday, zone), arguments, ValueType::Int);
    let saturday = Expression::literal(ExpressionLiteral::Number(6), ValueType::Int);
    Expression::call(ExpressionFunction::Compare(CompareOp::Ge), vec![day, saturday], ValueType::Bool)
}

/// Converts a value to another type. A quotient of exact numbers is rounded directly, not through a float.
fn convert(value: Expression, of: ValueType) -> Expression {
    if value.of == of {
        return value;
    }
    match value.kind {
        ExpressionKind::Call(ExpressionFunction::Divide, sides)
            if of.scale().is_some() && sides.iter().all(|side| side.of.scale().is_some()) =>
        {
            Expression::call(ExpressionFunction::Quotient, sides, of)
        }
        kind => Expression::call(ExpressionFunction::Convert, vec![Expression { kind, of: value.of }], of),
    }
}

/// Calls a function with its arguments converted to floats.
fn floats(function: ExpressionFunction, arguments: Vec<Expression>) -> Expression {
    let arguments = arguments.into_iter().map(|argument| convert(argument, ValueType::Float)).collect();
    Expression::call(function, arguments, ValueType::Float)
}
