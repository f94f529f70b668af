//! The type checker: resolves names through [`Names`], checks types and inserts conversions. It continues after an
//! error, so that one run reports all errors. `calls` checks function calls; `unify` finds common types.

mod calls;
mod unify;

use super::parse::{Shape, Text, Tree, parse};
use super::{CompareOp, Expression, Function, Kind, Literal, Type, functions, literal};
use crate::diagnostics::mistake::{DefinitionErrors, ErrorCollector, quoted};
use crate::diagnostics::place::{LocatedText, SourceText, TextLocation, YamlStyle};

/// A type that does not distinguish kinds of numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Wanted {
    Bool,
    Number,
    Text,
    Timestamp,
}

impl Wanted {
    /// For messages.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Bool => "true or false",
            Self::Number => "a number",
            Self::Text => "text",
            Self::Timestamp => "a timestamp",
        }
    }
}

impl Type {
    pub(crate) fn as_wanted(self) -> Wanted {
        match self {
            Self::Bool => Wanted::Bool,
            Self::Int | Self::Decimal(_) | Self::Float => Wanted::Number,
            Self::Text => Wanted::Text,
            Self::Timestamp => Wanted::Timestamp,
        }
    }
}

/// Resolves the names in an expression.
pub(crate) trait Names {
    /// The type class of a name, if it is already known.
    fn class(&self, name: &str) -> Option<Wanted>;

    /// Resolves a name used as `wanted`; `None` accepts any known type. Reports errors.
    fn resolve(&mut self, word: &LocatedText, wanted: Option<Wanted>, notes: &mut ErrorCollector)
    -> Option<Expression>;

    /// Whether `event_time()` is available.
    fn has_event(&self) -> bool;
}

/// Type-checks a tree against the expected class `wanted`.
pub(crate) fn check(
    tree: &Tree,
    wanted: Option<Wanted>,
    names: &mut dyn Names,
    notes: &mut ErrorCollector,
) -> Option<Expression> {
    Checker { names, notes }.check(tree, wanted)
}

/// Parses and checks an expression over the given inputs, numbered from 0.
///
/// # Errors
/// All errors in the text.
pub fn read(text: &str, inputs: &[(&str, Type)], has_event: bool) -> Result<Expression, DefinitionErrors> {
    let source = SourceText::new(text);
    let lines = text.lines().count().max(1);
    let end = TextLocation { line: lines, column: text.lines().last().unwrap_or_default().chars().count() + 1 };
    let marks = source.marks(text, YamlStyle::Plain, TextLocation::START, end);
    let mut notes = ErrorCollector::default();
    let tree = parse(Text { text, marks: &marks, owner: "expression" }, &mut notes);
    let checked = tree.and_then(|tree| check(&tree, None, &mut Listed { inputs, has_event }, &mut notes));
    checked.filter(|_| notes.is_empty()).ok_or_else(|| notes.finish("expression", &source))
}

struct Listed<'l> {
    inputs: &'l [(&'l str, Type)],
    has_event: bool,
}

impl Names for Listed<'_> {
    fn class(&self, name: &str) -> Option<Wanted> {
        self.inputs.iter().find(|(known, _)| *known == name).map(|(_, of)| of.as_wanted())
    }

    fn resolve(&mut self, word: &LocatedText, _: Option<Wanted>, notes: &mut ErrorCollector) -> Option<Expression> {
        let found = self.inputs.iter().position(|(known, _)| *known == word.value);
        if found.is_none() {
            let known = self.inputs.iter().map(|(name, _)| *name);
            notes.add_unknown(word.at, format!("there is no input {}", quoted(&word.value)), &word.value, known);
        }
        found.map(|at| Expression::input(at, self.inputs[at].1))
    }

    fn has_event(&self) -> bool {
        self.has_event
    }
}

struct Checker<'c> {
    names: &'c mut dyn Names,
    notes: &'c mut ErrorCollector,
}

impl Checker<'_> {
    /// Reports an error and returns `None`.
    fn refuse<T>(&mut self, at: TextLocation, message: impl Into<String>) -> Option<T> {
        self.notes.add(at, message);
        None
    }

    fn check(&mut self, tree: &Tree, wanted: Option<Wanted>) -> Option<Expression> {
        let checked = match &tree.shape {
            Shape::Name(name) => {
                let word = LocatedText { at: tree.at, value: name.clone() };
                self.names.resolve(&word, wanted, self.notes)?
            }
            Shape::Null => match wanted {
                Some(wanted) => null(wanted),
                None => return self.refuse(tree.at, "the type of null is unknown here"),
            },
            Shape::Bool(value) => Expression::literal(Literal::Bool(*value), Type::Bool),
            Shape::Text(text) => Expression::literal(Literal::Text(text.clone()), Type::Text),
            Shape::Number(text) => match literal::number(text) {
                Ok(number) => number,
                Err(wrong) => return self.refuse(tree.at, format!("{} {wrong}", quoted(text))),
            },
            Shape::List(_) => return self.refuse(tree.at, "a list is possible only after `in` and in bucketize"),
            Shape::Call(name, arguments) => self.call(tree.at, name, arguments, wanted)?,
        };
        match wanted {
            Some(wanted) if checked.of.as_wanted() != wanted => {
                let message = format!("this is {}; expected {}", checked.of, wanted.name());
                self.refuse(tree.at, message)
            }
            _ => Some(checked),
        }
    }

    /// Checks every tree, so that all errors are reported.
    fn all(&mut self, trees: &[Tree], wanted: Option<Wanted>) -> Option<Vec<Expression>> {
        let checked: Vec<Option<Expression>> = trees.iter().map(|tree| self.check(tree, wanted)).collect();
        checked.into_iter().collect()
    }

    fn call(&mut self, at: TextLocation, name: &str, arguments: &[Tree], wanted: Option<Wanted>) -> Option<Expression> {
        let compare = CompareOp::of_sign(name);
        match (name, arguments) {
            ("&&" | "||", parts) => self.logic(name, parts),
            ("!", [part]) => {
                Some(Expression::call(Function::Not, vec![self.check(part, Some(Wanted::Bool))?], Type::Bool))
            }
            ("?", [condition, then, otherwise]) => self.conditional(condition, then, otherwise, wanted),
            ("in", [value, list]) => self.is_in(at, value, list),
            ("0-", [part]) => {
                let part = self.check(part, Some(Wanted::Number))?;
                let of = part.of;
                Some(Expression::call(Function::Negate, vec![part], of))
            }
            ("+" | "-" | "*" | "/" | "%", [left, right]) => self.arithmetic(at, name, left, right, wanted),
            (_, [left, right]) if compare.is_some() => self.compare(at, compare?, left, right),
            _ => match functions::find(name) {
                Some(entry) => self.function(at, entry, arguments, wanted),
                None => {
                    let known = functions::ALL.iter().map(|entry| entry.name);
                    self.notes.add_unknown(at, format!("there is no function {}", quoted(name)), name, known);
                    None
                }
            },
        }
    }

    fn logic(&mut self, name: &str, parts: &[Tree]) -> Option<Expression> {
        let function = if name == "&&" { Function::And } else { Function::Or };
        let mut flat = Vec::new();
        for part in self.all(parts, Some(Wanted::Bool))? {
            match part.kind {
                Kind::Call(inner, arguments) if inner == function => flat.extend(arguments),
                kind => flat.push(Expression { kind, of: part.of }),
            }
        }
        Some(Expression::call(function, flat, Type::Bool))
    }

    fn conditional(
        &mut self,
        condition: &Tree,
        then: &Tree,
        otherwise: &Tree,
        wanted: Option<Wanted>,
    ) -> Option<Expression> {
        let condition = self.check(condition, Some(Wanted::Bool));
        let branches = self.same(&[then, otherwise], wanted);
        let [condition] = [condition?];
        let branches = branches?;
        let of = branches.first()?.of;
        Some(Expression::call(Function::If, [condition].into_iter().chain(branches).collect(), of))
    }

    fn compare(&mut self, at: TextLocation, op: CompareOp, left: &Tree, right: &Tree) -> Option<Expression> {
        if let Some(null) = [left, right].into_iter().find(|side| side.shape == Shape::Null) {
            return self.refuse(null.at, "a comparison with null is always null; write is_null(NAME)");
        }
        let sides = self.same(&[left, right], None)?;
        if sides.first()?.of == Type::Bool && !matches!(op, CompareOp::Eq | CompareOp::Ne) {
            return self.refuse(at, "true and false have no order; compare with == or !=");
        }
        Some(Expression::call(Function::Compare(op), sides, Type::Bool))
    }

    fn is_in(&mut self, at: TextLocation, value: &Tree, list: &Tree) -> Option<Expression> {
        let Shape::List(list) = &list.shape else {
            return self.refuse(list.at, "expected a list after `in`, for example [\"web\", \"app\"]");
        };
        if list.is_empty() {
            return self.refuse(at, "the list is empty; add a value");
        }
        if let Some(other) = list.iter().find(|one| !is_written_down(one)) {
            return self.refuse(other.at, "a list can contain only texts, numbers, true and false");
        }
        let values: Vec<&Tree> = [value].into_iter().chain(list).collect();
        Some(Expression::call(Function::In, self.same(&values, None)?, Type::Bool))
    }

    fn arithmetic(
        &mut self,
        at: TextLocation,
        sign: &str,
        left: &Tree,
        right: &Tree,
        wanted: Option<Wanted>,
    ) -> Option<Expression> {
        let class = self.class(left).or_else(|| self.class(right)).or(wanted).unwrap_or(Wanted::Number);
        match (sign, class) {
            ("+", Wanted::Text) => {
                let left = self.check(left, Some(class));
                let right = self.check(right, Some(class));
                return Some(Expression::call(Function::Concat, vec![left?, right?], Type::Text));
            }
            ("-", Wanted::Timestamp) => {
                let left = self.check(left, Some(class));
                let right = self.check(right, Some(class));
                return Some(Expression::call(Function::Between, vec![left?, right?], Type::Decimal(6)));
            }
            _ => {}
        }
        let number = Some(Wanted::Number);
        let left = self.check(left, number);
        let right = self.check(right, number);
        let left = left?;
        let right = right?;
        let is_float = left.of == Type::Float || right.of == Type::Float;
        match sign {
            "/" if !is_float => Some(Expression::call(Function::Divide, vec![left, right], Type::Float)),
            "/" => Some(Expression::call(Function::Divide, unify::widened(vec![left, right])?, Type::Float)),
            "%" if (left.of, right.of) == (Type::Int, Type::Int) => {
                Some(Expression::call(Function::Remainder, vec![left, right], Type::Int))
            }
            "%" => self.refuse(at, "`%` needs whole numbers; write int(...)"),
            "*" if !is_float => {
                let of = match left.of.scale()? + right.of.scale()? {
                    0 => Type::Int,
                    scale if scale <= crate::number::SCALE_MAX => Type::Decimal(scale),
                    scale => {
                        let message = format!("this product has {scale} digits after the point; the limit is 18");
                        return self.refuse(at, format!("{message}; round a factor, for example decimal(x, 2)"));
                    }
                };
                Some(Expression::call(Function::Multiply, vec![left, right], of))
            }
            _ => {
                let sides = unify::widened(vec![left, right])?;
                let function = match sign {
                    "+" => Function::Add,
                    "-" => Function::Subtract,
                    _ => Function::Multiply,
                };
                let of = sides.first()?.of;
                Some(Expression::call(function, sides, of))
            }
        }
    }

    /// The type class of a tree, if it can be inferred without context.
    fn class(&self, tree: &Tree) -> Option<Wanted> {
        match &tree.shape {
            Shape::Name(name) => self.names.class(name),
            Shape::Null | Shape::List(_) => None,
            Shape::Bool(_) => Some(Wanted::Bool),
            Shape::Number(_) => Some(Wanted::Number),
            Shape::Text(_) => Some(Wanted::Text),
            Shape::Call(name, arguments) => {
                let any = |trees: &[Tree]| trees.iter().find_map(|tree| self.class(tree));
                match name.as_str() {
                    "?" => any(&arguments[1..]),
                    "+" => any(arguments),
                    "-" | "0-" | "*" | "/" | "%" => Some(Wanted::Number),
                    "&&" | "||" | "!" | "in" => Some(Wanted::Bool),
                    _ if CompareOp::of_sign(name).is_some() => Some(Wanted::Bool),
                    _ => match functions::find(name)?.gives {
                        functions::Gives::Fixed(of) => Some(of.as_wanted()),
                        functions::Gives::Digits => Some(Wanted::Number),
                        functions::Gives::Same => any(arguments),
                    },
                }
            }
        }
    }
}

/// A null literal of the given class.
fn null(wanted: Wanted) -> Expression {
    let of = match wanted {
        Wanted::Bool => Type::Bool,
        Wanted::Number => Type::Int,
        Wanted::Text => Type::Text,
        Wanted::Timestamp => Type::Timestamp,
    };
    Expression::literal(Literal::Null, of)
}

fn is_written_down(tree: &Tree) -> bool {
    matches!(tree.shape, Shape::Bool(_) | Shape::Number(_) | Shape::Text(_))
}

#[cfg(test)]
mod tests;
