//! Parses an expression to a syntax tree with locations. `explain` produces the messages for syntax errors.
//!
//! The crate `cel` does the parsing. Numeric literals keep their source text, because that parser reads decimals as
//! floats. Length and nesting are bounded.

mod explain;
mod length;

use cel::common::ast::{CallExpr, Expr, IdedExpr, LiteralValue, SourceInfo};
use cel::parser::ParseErrors;

use self::explain::{NO_HAS, NO_PATHS, explain};
use super::PatternUnit;
use crate::diagnostics::errors::{ErrorCollector, quoted};
use crate::diagnostics::location::{LocatedText, TextLocation};
use crate::format_level::FormatLevel;
use crate::limits;

/// The prefix of request values.
const REQUEST: &str = "request";
/// All prefixes that a name may have. `event` and `previous` are used in the conditions of sinks.
const SCOPES: [&str; 3] = [REQUEST, "event", "previous"];

/// The functions that loop over a list. The argument after the list names the loop variable.
const LOOPS: [&str; 4] = ["exists", "all", "filter", "map"];

/// Extracts `name` from `request.name`.
pub(crate) fn request_name(name: &str) -> Option<&str> {
    name.strip_prefix(REQUEST)?.strip_prefix('.')
}

/// A syntax tree node. An operation is located at its symbol, a call at its name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SyntaxTree {
    pub(crate) at: TextLocation,
    pub(crate) shape: SyntaxKind,
    /// The setting of the object that the expression belongs to.
    pub(crate) patterns: PatternUnit,
}

impl SyntaxTree {
    /// All names in the tree, from left to right.
    pub(crate) fn names(&self) -> Vec<LocatedText> {
        match &self.shape {
            SyntaxKind::Name(name) => vec![LocatedText { at: self.at, value: name.clone() }],
            SyntaxKind::List(parts) | SyntaxKind::Call(_, parts) => parts.iter().flat_map(SyntaxTree::names).collect(),
            SyntaxKind::Field(record, _) => record.names(),
            SyntaxKind::Variable(_)
            | SyntaxKind::Null
            | SyntaxKind::Bool(_)
            | SyntaxKind::Number(_)
            | SyntaxKind::Text(_) => Vec::new(),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum SyntaxKind {
    /// A name. A prefixed name such as `request.amount` is a single name.
    Name(String),
    /// The item of a loop, where it is declared or used.
    Variable(String),
    /// A field of a record in a list.
    Field(Box<SyntaxTree>, String),
    Null,
    Bool(bool),
    /// The source text, including the sign.
    Number(String),
    Text(String),
    List(Vec<SyntaxTree>),
    /// An operator by symbol (`0-` is negation, `?` the conditional, `[]` an index), or a function by name.
    Call(String, Vec<SyntaxTree>),
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct ExpressionText<'t> {
    pub(crate) text: &'t str,
    /// The location of each character and of the end.
    pub(crate) marks: &'t [TextLocation],
    /// The context for messages: "`where`".
    pub(crate) owner: &'t str,
    /// Whether any identifier may be a prefix, as in `JOIN.RESULT`.
    pub(crate) has_joins: bool,
    pub(crate) patterns: PatternUnit,
}

/// Parses an expression and reports errors.
pub(crate) fn parse(text: ExpressionText<'_>, collector: &mut ErrorCollector) -> Option<SyntaxTree> {
    if let Err(message) = length::check(text.text) {
        collector.add(text.mark(0), format!("{}: {message}", text.owner));
        return None;
    }

    // This environment has no macros, so loops stay calls.
    let parser = cel::Env::default()
        .parser()
        .enable_optional_syntax(false)
        .max_recursion_depth(limits::EXPRESSION_DEPTH_MAX as u16);
    let (root, info) = match parser.parse_with_source_info(text.text) {
        Ok(parsed) => parsed,
        Err(errors) => {
            report_first_error(text, &errors, collector);
            return None;
        }
    };

    let mut translation = Translation { text, info, parts: 0, literals: 0, variables: Vec::new() };
    match translation.tree(&root, 0) {
        Ok(tree) => {
            let parts = translation.parts + translation.literals;
            if text.text.len() > limits::EXPRESSION_BYTES_MAX || parts > limits::EXPRESSION_PARTS_MAX {
                collector.require_level(FormatLevel::FIVE, text.mark(0), "a list of this length in an expression");
            }
            Some(tree)
        }
        Err((at, message)) => {
            collector.add(at, format!("{}: {message}", text.owner));
            None
        }
    }
}

/// Reports only the parser's first error; later ones often follow from it.
fn report_first_error(text: ExpressionText<'_>, errors: &ParseErrors, collector: &mut ErrorCollector) {
    // `pos` is a 1-based line and column. Prefer an error that has a position.
    let first = errors.errors.iter().find(|error| error.pos.0 > 0).or(errors.errors.first());
    let (line, column) = first.map_or((1, 1), |error| error.pos);
    let characters: Vec<char> = text.text.chars().collect();
    let lines_before = characters.split_inclusive(|c| *c == '\n').take(usize::try_from(line - 1).unwrap_or(0));
    let line_start: usize = lines_before.map(<[char]>::len).sum();
    let stopped_at = line_start + usize::try_from(column - 1).unwrap_or(0);

    let (at, message) = explain(&characters, stopped_at, first.map_or("", |error| &error.msg));
    collector.add(text.mark(at), format!("{}: {message}", text.owner));
}

impl ExpressionText<'_> {
    /// The location of a character.
    fn mark(self, character: usize) -> TextLocation {
        self.marks.get(character).or(self.marks.last()).copied().unwrap_or(TextLocation::START)
    }
}

fn is_literal(expression: &IdedExpr) -> bool {
    matches!(expression.expr, Expr::Literal(_))
}

type SyntaxError = (TextLocation, String);

/// Translates the tree of the `cel` parser to a `SyntaxTree`.
struct Translation<'t> {
    text: ExpressionText<'t>,
    info: SourceInfo,
    /// The number of nodes translated so far, without `literals`.
    parts: usize,
    /// The number of literals in the lists after `in`.
    literals: usize,
    /// The variables of the enclosing loops.
    variables: Vec<String>,
}

impl Translation<'_> {
    fn tree(&mut self, expression: &IdedExpr, depth: usize) -> Result<SyntaxTree, SyntaxError> {
        let at = self.at(expression);
        self.parts += 1;
        if depth > limits::EXPRESSION_DEPTH_MAX || self.parts > limits::EXPRESSION_PARTS_MAX {
            let parts = limits::EXPRESSION_PARTS_MAX;
            let depth = limits::EXPRESSION_DEPTH_MAX;
            let message = format!("an expression can have at most {parts} parts, nested at most {depth} deep");
            return Err((at, format!("{message}; split it into several fields or features")));
        }

        let shape = match &expression.expr {
            Expr::Ident(name) if self.variables.contains(name) => SyntaxKind::Variable(name.clone()),
            Expr::Ident(name) => SyntaxKind::Name(name.clone()),
            Expr::Literal(literal) => self.literal(expression, literal)?,
            Expr::List(list) => SyntaxKind::List(self.all(&list.elements, depth)?),
            Expr::Call(call) if call.func_name == "has" => return Err((at, NO_HAS.to_owned())),
            Expr::Call(call) => return self.call(expression, call, depth),
            // `a.b` is a field of a record, a prefixed name, or else an error.
            Expr::Select(select) if self.may_be_record(&select.operand) => {
                SyntaxKind::Field(Box::new(self.tree(&select.operand, depth + 1)?), select.field.clone())
            }
            Expr::Select(select)
                if let Expr::Ident(scope) = &select.operand.expr
                    && (self.text.has_joins || SCOPES.contains(&scope.as_str())) =>
            {
                let shape = SyntaxKind::Name(format!("{scope}.{}", select.field));
                return Ok(self.node(self.at(&select.operand), shape));
            }
            Expr::Select(select) => {
                let advice = format!("{NO_PATHS}; for a field of a sequence, write `_` instead of `.`");
                return Err((at, format!("{} cannot be selected here; {advice}", quoted(&select.field))));
            }
            Expr::Map(_) | Expr::Struct(_) => return Err((at, "maps and messages are not supported".to_owned())),
            Expr::Unspecified | Expr::Comprehension(_) => return Err((at, "a value is missing here".to_owned())),
        };
        Ok(self.node(at, shape))
    }

    fn node(&self, at: TextLocation, shape: SyntaxKind) -> SyntaxTree {
        SyntaxTree { at, shape, patterns: self.text.patterns }
    }

    fn call(&mut self, expression: &IdedExpr, call: &CallExpr, depth: usize) -> Result<SyntaxTree, SyntaxError> {
        let (name, at) = self.name(expression, &call.func_name)?;
        let outer = self.variables.len();
        let mut arguments = Vec::new();
        for argument in call.target.as_deref().into_iter().chain(&call.args) {
            // The second argument of a loop declares its variable, which is in scope for the remaining arguments.
            let declares_variable = arguments.len() == 1 && LOOPS.contains(&name.as_str());
            if declares_variable && let Expr::Ident(variable) = &argument.expr {
                self.variables.push(variable.clone());
            }
            arguments.push(match &argument.expr {
                Expr::List(list) if name == "in" && arguments.len() == 1 && list.elements.iter().all(is_literal) => {
                    self.searched_list(argument, &list.elements)?
                }
                _ => self.tree(argument, depth + 1)?,
            });
        }
        self.variables.truncate(outer);

        // Rewrite CEL's `list.map(x, condition, value)` to `list.filter(x, condition).map(x, value)`.
        if name == "map" && arguments.len() == 4 {
            let variable = arguments[1].clone();
            let filter = self.node(at, SyntaxKind::Call("filter".to_owned(), arguments.drain(..3).collect()));
            arguments.splice(..0, [filter, variable]);
        }
        Ok(self.node(at, SyntaxKind::Call(name, arguments)))
    }

    fn searched_list(&mut self, list: &IdedExpr, items: &[IdedExpr]) -> Result<SyntaxTree, SyntaxError> {
        let at = self.at(list);
        self.parts += 1;
        self.literals += items.len();
        if self.literals > limits::EXPRESSION_LITERALS_MAX {
            let most = limits::EXPRESSION_LITERALS_MAX;
            return Err((at, format!("the lists after `in` can have at most {most} values together; use a table")));
        }

        let mut trees = Vec::new();
        for item in items {
            let Expr::Literal(literal) = &item.expr else { continue };
            trees.push(self.node(self.at(item), self.literal(item, literal)?));
        }
        Ok(self.node(at, SyntaxKind::List(trees)))
    }

    /// Whether the expression is an item of a list: a loop variable, or `list[index]`.
    fn may_be_record(&self, expression: &IdedExpr) -> bool {
        match &expression.expr {
            Expr::Ident(name) => self.variables.contains(name),
            Expr::Call(call) => call.func_name == "_[_]",
            _ => false,
        }
    }

    fn all(&mut self, expressions: &[IdedExpr], depth: usize) -> Result<Vec<SyntaxTree>, SyntaxError> {
        expressions.iter().map(|expression| self.tree(expression, depth + 1)).collect()
    }

    fn literal(&self, expression: &IdedExpr, literal: &LiteralValue) -> Result<SyntaxKind, SyntaxError> {
        let number = |is_negative: bool| {
            // The parser includes the sign in the value but not in the source range.
            let sign = if is_negative { "-" } else { "" };
            SyntaxKind::Number(format!("{sign}{}", self.source(expression)))
        };
        Ok(match literal {
            LiteralValue::Null => SyntaxKind::Null,
            LiteralValue::Boolean(value) => SyntaxKind::Bool(*value.inner()),
            LiteralValue::Int(value) => number(*value.inner() < 0),
            LiteralValue::Double(value) => number(value.inner().is_sign_negative()),
            LiteralValue::String(value) => SyntaxKind::Text(value.inner().to_owned()),
            LiteralValue::UInt(_) => return Err((self.at(expression), "write whole numbers without `u`".to_owned())),
            LiteralValue::Bytes(_) => return Err((self.at(expression), "write strings without `b`".to_owned())),
        })
    }

    /// The name and location of an operator or function.
    fn name(&self, expression: &IdedExpr, name: &str) -> Result<(String, TextLocation), SyntaxError> {
        let at = self.at(expression);
        // CEL names an operator with `_` in place of each operand, as in `_+_`.
        let sign = match name {
            "_?_:_" => "?",
            "-_" => "0-",
            "!_" => "!",
            "@in" => "in",
            "_[_]" => "[]",
            _ => match name.strip_prefix('_').and_then(|name| name.strip_suffix('_')) {
                Some(sign) => sign,
                None => return Ok((name.to_owned(), self.before_parenthesis(expression))),
            },
        };
        Ok((sign.to_owned(), at))
    }

    /// The location of a function's name. The parser returns that of the opening parenthesis.
    fn before_parenthesis(&self, expression: &IdedExpr) -> TextLocation {
        let open = self.start(expression);
        let before = self.text.text.get(..open).unwrap_or_default().trim_end();
        let before_name = before.trim_end_matches(|c: char| c.is_ascii_alphanumeric() || c == '_');
        self.text.mark(before_name.chars().count())
    }

    /// The byte offset at which the expression starts.
    fn start(&self, expression: &IdedExpr) -> usize {
        self.info.offset_for(expression.id).map_or(0, |(start, _)| start as usize)
    }

    fn at(&self, expression: &IdedExpr) -> TextLocation {
        self.text.mark(self.text.text.get(..self.start(expression)).map_or(0, |before| before.chars().count()))
    }

    /// The text of a token.
    fn source(&self, expression: &IdedExpr) -> &str {
        let Some((start, stop)) = self.info.offset_for(expression.id) else { return "" };
        self.text.text.get(start as usize..=stop as usize).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests;
