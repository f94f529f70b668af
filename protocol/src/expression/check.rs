//! The type checker: resolves names through [`NameResolver`], checks types and inserts conversions. Checking continues
//! after an error, so that one run reports all errors. `calls` checks function calls and `lists` all that concerns
//! lists; `classes` infers types before the check, and `unify` finds common ones.
//!
//! `Expression::of` is the type of an expression. In a syntax tree, an operator is a call that is named by its symbol,
//! where `0-` is negation, `?` the conditional, and `[]` an index.

mod calls;
mod classes;
mod lists;
mod unify;

use self::lists::LoopVariable;
use super::parse::{ExpressionText, SyntaxKind, SyntaxTree, parse};
use super::{
    CompareOp, Expression, ExpressionFunction, ExpressionKind, ExpressionLiteral, LongListCost, PatternUnit,
    ResultType, ValueType, functions, literal,
};
use crate::diagnostics::errors::{DefinitionErrors, ErrorCollector, quoted};
use crate::diagnostics::location::{LocatedText, SourceText, TextLocation, YamlStyle};
use crate::format_level::FormatLevel;
use crate::limits::EXPRESSION_STEPS_MAX;

/// A type that does not distinguish kinds of numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TypeClass {
    Bool,
    Number,
    Text,
    Timestamp,
}

impl TypeClass {
    /// The name of the class in messages.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Bool => "true or false",
            Self::Number => "a number",
            Self::Text => "text",
            Self::Timestamp => "a timestamp",
        }
    }
}

impl ValueType {
    pub(crate) fn class(self) -> TypeClass {
        match self {
            Self::Bool => TypeClass::Bool,
            Self::Int | Self::Decimal(_) | Self::Float => TypeClass::Number,
            Self::Text => TypeClass::Text,
            Self::Timestamp => TypeClass::Timestamp,
        }
    }
}

/// Resolves the names in an expression.
pub(crate) trait NameResolver {
    /// The type class of a name, if it is already known.
    fn class(&self, name: &str) -> Option<TypeClass>;

    /// Resolves a name used as `wanted`; `None` accepts any known type. Reports errors.
    fn resolve(
        &mut self,
        word: &LocatedText,
        wanted: Option<TypeClass>,
        errors: &mut ErrorCollector,
    ) -> Option<Expression>;

    /// The type of a name that is a list, a histogram or a vector.
    fn collection_type(&self, _name: &str) -> Option<ResultType> {
        None
    }

    /// The number of an input that has a [`Self::collection_type`]. Reports errors.
    fn resolve_collection(&mut self, _word: &LocatedText, _errors: &mut ErrorCollector) -> Option<usize> {
        None
    }

    /// The fields of a name that is a list of records, each of which is a list with a [`super::field_name`].
    fn record_fields(&self, _name: &str) -> Vec<String> {
        Vec::new()
    }

    /// The limit on the work of an expression. A step is one list item that an operation visits.
    fn steps_max(&self) -> u64 {
        EXPRESSION_STEPS_MAX
    }

    /// Whether `event_time()` is available.
    fn has_event(&self) -> bool;

    /// Whether `as_of()` is available.
    fn has_as_of(&self) -> bool {
        false
    }

    /// Whether the names are results, which have flags.
    fn has_flags(&self) -> bool {
        false
    }
}

/// Type-checks a tree against the expected class `wanted`.
pub(crate) fn check(
    tree: &SyntaxTree,
    wanted: Option<TypeClass>,
    names: &mut dyn NameResolver,
    errors: &mut ErrorCollector,
) -> Option<Expression> {
    let mut checker = TypeChecker::new(names, errors);
    let checked = checker.check(tree, wanted)?;
    checker.finish(tree, checked)
}

/// Like [`check`], for a result that may also be a list. `fallback` is the class of a tree that has none of its own.
pub(crate) fn check_result(
    tree: &SyntaxTree,
    fallback: Option<TypeClass>,
    names: &mut dyn NameResolver,
    errors: &mut ErrorCollector,
) -> Option<Expression> {
    let mut checker = TypeChecker::new(names, errors);
    let checked = if checker.is_list(tree) {
        // A result may be a list of plain values, but not a list of records.
        checker.values(tree)?
    } else {
        let wanted = if checker.class(tree).is_none() { fallback } else { None };
        checker.check(tree, wanted)?
    };
    checker.finish(tree, checked)
}

/// Parses and checks an expression over the given inputs, numbered from 0.
///
/// # Errors
/// All errors in the text.
pub fn read(
    text: &str,
    inputs: &[(&str, impl Into<ResultType> + Copy)],
    has_event: bool,
) -> Result<Expression, DefinitionErrors> {
    let inputs = &inputs.iter().map(|(name, of)| (*name, (*of).into())).collect::<Vec<_>>();
    let source = SourceText::new(text);
    let lines = text.lines().count().max(1);
    let end = TextLocation { line: lines, column: text.lines().last().unwrap_or_default().chars().count() + 1 };
    let marks = source.marks(text, YamlStyle::Plain, TextLocation::START, end);

    let mut errors = ErrorCollector::default();
    let tree = parse(
        ExpressionText { text, marks: &marks, owner: "expression", has_joins: false, patterns: PatternUnit::Bytes },
        &mut errors,
    );
    let checked = tree.and_then(|tree| check_result(&tree, None, &mut InputList { inputs, has_event }, &mut errors));
    checked.filter(|_| errors.is_empty()).ok_or_else(|| errors.finish("expression", &source))
}

struct InputList<'l> {
    inputs: &'l [(&'l str, ResultType)],
    has_event: bool,
}

impl NameResolver for InputList<'_> {
    fn class(&self, name: &str) -> Option<TypeClass> {
        self.inputs.iter().find(|(known, _)| *known == name).map(|(_, of)| of.item().class())
    }

    fn collection_type(&self, name: &str) -> Option<ResultType> {
        self.inputs.iter().find(|(known, of)| *known == name && !of.is_scalar()).map(|(_, of)| *of)
    }

    fn resolve_collection(&mut self, word: &LocatedText, _: &mut ErrorCollector) -> Option<usize> {
        self.inputs.iter().position(|(known, _)| *known == word.value)
    }

    fn resolve(&mut self, word: &LocatedText, _: Option<TypeClass>, errors: &mut ErrorCollector) -> Option<Expression> {
        let found = self.inputs.iter().position(|(known, _)| *known == word.value);
        if found.is_none() {
            let known = self.inputs.iter().map(|(name, _)| *name);
            errors.add_unknown(word.at, format!("there is no input {}", quoted(&word.value)), &word.value, known);
        }
        found.map(|at| Expression::input(at, self.inputs[at].1.item()))
    }

    fn has_event(&self) -> bool {
        self.has_event
    }
}

struct TypeChecker<'c> {
    names: &'c mut dyn NameResolver,
    errors: &'c mut ErrorCollector,
    /// The variables of the enclosing loops, innermost last.
    variables: Vec<LoopVariable>,
    /// Where the expression first uses a list.
    first_list: Option<TextLocation>,
}

impl<'c> TypeChecker<'c> {
    fn new(names: &'c mut dyn NameResolver, errors: &'c mut ErrorCollector) -> Self {
        Self { names, errors, variables: Vec::new(), first_list: None }
    }

    /// Runs the checks on a whole expression that uses lists: its format level and its worst-case number of steps.
    fn finish(&mut self, tree: &SyntaxTree, checked: Expression) -> Option<Expression> {
        let Some(at) = self.first_list else { return Some(checked) };
        self.errors.require_level(FormatLevel::FOUR, at, "a list in an expression");

        let steps = checked.steps_max(LongListCost::Searched);
        let most = self.names.steps_max();
        if steps > most {
            let advice = "the lengths of nested lists multiply, so use shorter ones (`n`, `max`)";
            return self.reject(tree.at, format!("this can take {steps} steps; the limit here is {most}: {advice}"));
        }
        if checked.steps_max(LongListCost::Compared) > most {
            self.errors.require_level(FormatLevel::FIVE, tree.at, "a list of this length in a loop");
        }
        Some(checked)
    }

    /// Reports an error and returns `None`.
    fn reject<T>(&mut self, at: TextLocation, message: impl Into<String>) -> Option<T> {
        self.errors.add(at, message);
        None
    }

    /// Checks a tree that must be a single value, of the class `wanted` if that is set.
    fn check(&mut self, tree: &SyntaxTree, wanted: Option<TypeClass>) -> Option<Expression> {
        // Not only a list literal is a list: a name or a call can be one too.
        if self.is_list(tree) {
            return self.reject_list(tree);
        }

        let checked = match &tree.shape {
            // A loop variable and an indexed list both stand for one item.
            SyntaxKind::Variable(_) => self.item_value(tree)?,
            SyntaxKind::Call(name, _) if name == "[]" => self.item_value(tree)?,
            SyntaxKind::Field(record, field) => self.field(tree.at, record, field)?,
            SyntaxKind::Name(name) => {
                let word = LocatedText { at: tree.at, value: name.clone() };
                self.names.resolve(&word, wanted, self.errors)?
            }
            SyntaxKind::Null => match wanted {
                Some(wanted) => null(wanted),
                None => return self.reject(tree.at, "the type of null is unknown here"),
            },
            SyntaxKind::Bool(value) => Expression::literal(ExpressionLiteral::Bool(*value), ValueType::Bool),
            SyntaxKind::Text(text) => Expression::literal(ExpressionLiteral::Text(text.clone()), ValueType::Text),
            SyntaxKind::Number(text) => match literal::number(text) {
                Ok(number) => number,
                Err(wrong) => return self.reject(tree.at, format!("{} {wrong}", quoted(text))),
            },
            SyntaxKind::List(_) => return self.reject_list(tree),
            SyntaxKind::Call(name, arguments) => self.call(tree.at, name, arguments, wanted)?,
        };

        match wanted {
            Some(wanted) if checked.of.class() != wanted => {
                let message = format!("this is {}; expected {}", checked.of, wanted.name());
                self.reject(tree.at, message)
            }
            _ => Some(checked),
        }
    }

    /// Checks every tree, so that all errors are reported.
    fn all(&mut self, trees: &[SyntaxTree], wanted: Option<TypeClass>) -> Option<Vec<Expression>> {
        let checked: Vec<Option<Expression>> = trees.iter().map(|tree| self.check(tree, wanted)).collect();
        checked.into_iter().collect()
    }

    fn call(
        &mut self,
        at: TextLocation,
        name: &str,
        arguments: &[SyntaxTree],
        wanted: Option<TypeClass>,
    ) -> Option<Expression> {
        match (name, arguments) {
            ("&&" | "||", parts) => self.logic(name, parts),
            ("!", [part]) => Some(Expression::call(
                ExpressionFunction::Not,
                vec![self.check(part, Some(TypeClass::Bool))?],
                ValueType::Bool,
            )),
            ("?", [condition, then, otherwise]) => self.conditional(condition, then, otherwise, wanted),
            ("in", [value, list]) => self.is_in(at, value, list),
            ("0-", [part]) => {
                let part = self.check(part, Some(TypeClass::Number))?;
                let of = part.of;
                Some(Expression::call(ExpressionFunction::Negate, vec![part], of))
            }
            ("+" | "-" | "*" | "/" | "%", [left, right]) => self.arithmetic(at, name, left, right, wanted),
            (_, [left, right]) if let Some(op) = CompareOp::from_symbol(name) => self.compare(at, op, left, right),
            _ => match functions::find(name) {
                Some(entry) => self.function(at, entry, arguments, wanted),
                None => {
                    let known = functions::all().map(|entry| entry.name);
                    self.errors.add_unknown(at, format!("there is no function {}", quoted(name)), name, known);
                    None
                }
            },
        }
    }

    /// Checks `&&` or `||`, and flattens nested uses of the same operator into one call.
    fn logic(&mut self, name: &str, parts: &[SyntaxTree]) -> Option<Expression> {
        let function = if name == "&&" { ExpressionFunction::And } else { ExpressionFunction::Or };
        let mut flat = Vec::new();
        for part in self.all(parts, Some(TypeClass::Bool))? {
            match part.kind {
                ExpressionKind::Call(inner, arguments) if inner == function => flat.extend(arguments),
                kind => flat.push(Expression { kind, of: part.of }),
            }
        }
        Some(Expression::call(function, flat, ValueType::Bool))
    }

    fn conditional(
        &mut self,
        condition: &SyntaxTree,
        then: &SyntaxTree,
        otherwise: &SyntaxTree,
        wanted: Option<TypeClass>,
    ) -> Option<Expression> {
        let condition = self.check(condition, Some(TypeClass::Bool));
        let branches = self.unify(&[then, otherwise], wanted);
        let condition = condition?;
        let branches = branches?;
        let of = branches.first()?.of;
        Some(Expression::call(ExpressionFunction::If, [condition].into_iter().chain(branches).collect(), of))
    }

    fn compare(
        &mut self,
        at: TextLocation,
        op: CompareOp,
        left: &SyntaxTree,
        right: &SyntaxTree,
    ) -> Option<Expression> {
        if let Some(null) = [left, right].into_iter().find(|side| side.shape == SyntaxKind::Null) {
            return self.reject(null.at, "a comparison with null is always null; write is_null(NAME)");
        }
        let sides = self.unify(&[left, right], None)?;
        if sides.first()?.of == ValueType::Bool && !matches!(op, CompareOp::Eq | CompareOp::Ne) {
            return self.reject(at, "true and false have no order; compare with == or !=");
        }
        Some(Expression::call(ExpressionFunction::Compare(op), sides, ValueType::Bool))
    }

    fn is_in(&mut self, at: TextLocation, value: &SyntaxTree, list: &SyntaxTree) -> Option<Expression> {
        let items = match &list.shape {
            SyntaxKind::List(items) if items.iter().all(is_literal) => items,
            _ if self.is_list(list) => return self.contains(list, value),
            _ => return self.reject(list.at, "expected a list after `in`, for example [\"web\", \"app\"]"),
        };
        if items.is_empty() {
            return self.reject(at, "the list is empty; add a value");
        }

        let values: Vec<&SyntaxTree> = [value].into_iter().chain(items).collect();
        Some(Expression::call(ExpressionFunction::In, self.unify(&values, None)?, ValueType::Bool))
    }

    fn arithmetic(
        &mut self,
        at: TextLocation,
        sign: &str,
        left: &SyntaxTree,
        right: &SyntaxTree,
        wanted: Option<TypeClass>,
    ) -> Option<Expression> {
        let class = self.class(left).or_else(|| self.class(right)).or(wanted).unwrap_or(TypeClass::Number);
        match (sign, class) {
            ("+", TypeClass::Text) => {
                let left = self.check(left, Some(class));
                let right = self.check(right, Some(class));
                return Some(Expression::call(ExpressionFunction::Concat, vec![left?, right?], ValueType::Text));
            }
            ("-", TypeClass::Timestamp) => {
                let left = self.check(left, Some(class));
                let right = self.check(right, Some(class));
                // The difference of two timestamps is in seconds, with six decimal places.
                return Some(Expression::call(ExpressionFunction::Between, vec![left?, right?], ValueType::Decimal(6)));
            }
            _ => {}
        }

        let number = Some(TypeClass::Number);
        let left = self.check(left, number);
        let right = self.check(right, number);
        self.numeric_operation(at, sign, left?, right?)
    }

    /// Applies an arithmetic operator to two checked numbers. Most operations first widen both numbers to a common
    /// type. Exact numbers (integers and decimals) are divided and multiplied without that conversion.
    fn numeric_operation(
        &mut self,
        at: TextLocation,
        sign: &str,
        left: Expression,
        right: Expression,
    ) -> Option<Expression> {
        let has_float = left.of == ValueType::Float || right.of == ValueType::Float;
        match sign {
            "+" => call_in_common_type(ExpressionFunction::Add, left, right),
            "-" => call_in_common_type(ExpressionFunction::Subtract, left, right),
            "/" => {
                let sides = if has_float { unify::widened(vec![left, right])? } else { vec![left, right] };
                Some(Expression::call(ExpressionFunction::Divide, sides, ValueType::Float))
            }
            "%" => {
                if left.of != ValueType::Int || right.of != ValueType::Int {
                    return self.reject(at, "`%` needs whole numbers; write int(...)");
                }
                Some(Expression::call(ExpressionFunction::Remainder, vec![left, right], ValueType::Int))
            }
            "*" if !has_float => self.exact_product(at, left, right),
            // Only a product with a float remains.
            _ => call_in_common_type(ExpressionFunction::Multiply, left, right),
        }
    }

    /// Multiplies exact numbers. The scales (digits after the point) add up, as in 1.5 * 0.25 = 0.375.
    fn exact_product(&mut self, at: TextLocation, left: Expression, right: Expression) -> Option<Expression> {
        let product_type = match left.of.scale()? + right.of.scale()? {
            0 => ValueType::Int,
            scale if scale <= crate::number::SCALE_MAX => ValueType::Decimal(scale),
            scale => {
                let message = format!("this product has {scale} digits after the point; the limit is 18");
                return self.reject(at, format!("{message}; round a factor, for example decimal(x, 2)"));
            }
        };
        Some(Expression::call(ExpressionFunction::Multiply, vec![left, right], product_type))
    }
}

/// Calls `function` with two numbers that are converted to a common type, which is also the type of the result.
fn call_in_common_type(function: ExpressionFunction, left: Expression, right: Expression) -> Option<Expression> {
    let sides = unify::widened(vec![left, right])?;
    let common_type = sides.first()?.of;
    Some(Expression::call(function, sides, common_type))
}

/// A null literal of the given class.
fn null(wanted: TypeClass) -> Expression {
    let of = match wanted {
        TypeClass::Bool => ValueType::Bool,
        TypeClass::Number => ValueType::Int,
        TypeClass::Text => ValueType::Text,
        TypeClass::Timestamp => ValueType::Timestamp,
    };
    Expression::literal(ExpressionLiteral::Null, of)
}

fn is_literal(tree: &SyntaxTree) -> bool {
    matches!(tree.shape, SyntaxKind::Bool(_) | SyntaxKind::Number(_) | SyntaxKind::Text(_))
}

#[cfg(test)]
mod tests;
