//! Typed expressions over numbered inputs, used by filters, measures, computed fields and derived features.
//!
//! The language is a subset of CEL. `parse` builds a syntax tree, `check` resolves names and types, `canonical`
//! produces the text behind column ids, and [`functions`] lists the functions. Evaluators must follow these rules:
//!
//! - Every value may be null. `&&`, `||` and `!` behave as in SQL: false && null is false. Every other operation on
//!   null yields null, except `coalesce`, `is_null` and `? :`, which treats a null condition as false.
//! - `int` and `decimal(s)` are exact. Overflow of 38 digits, division by zero and arguments outside a function's
//!   domain yield a *bad* value. It behaves like null, but a measure can distinguish the two ([`AbsenceReason`]).
//! - A `float` results from `/`, a mean or a function that returns floats. An exact number combined with a float is
//!   converted to the nearest float. Floats are never infinite, `NaN` or negative zero.
//! - A text is bad if a function makes it too long. `lists` has the rules of lists.

mod canonical;
mod check;
mod failures;
pub mod functions;
mod lists;
mod literal;
mod patterns;
mod parse;
mod result_type;

use std::fmt;

use serde::{Deserialize, Serialize};

pub use regex::bytes::Regex;

pub use self::canonical::canonical;
pub use self::check::read;
pub(crate) use self::check::{NameResolver, TypeClass, check, check_result};
pub use self::failures::FailureTest;
pub use self::lists::{ListFunction, LongListCost, SplitLimit, field_name};
pub(crate) use self::parse::{ExpressionText, SyntaxKind, SyntaxTree, parse, request_name};
pub use self::patterns::{PatternUnit, character_pattern, pattern};
pub use self::result_type::{ListType, ResultType};
use crate::number::NumericDomain;
use crate::time::Timestamp;

/// The type of a non-null value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum ValueType {
    Bool,
    Int,
    /// A number with this many digits after the point, at most [`crate::number::SCALE_MAX`].
    Decimal(u8),
    /// A finite f64.
    Float,
    Text,
    Timestamp,
}

impl ValueType {
    /// Digits after the point of an exact number.
    #[must_use]
    pub fn scale(self) -> Option<u8> {
        self.domain().map(NumericDomain::scale)
    }

    /// The numeric domain of an exact type.
    #[must_use]
    pub fn domain(self) -> Option<NumericDomain> {
        match self {
            Self::Int => Some(NumericDomain::Int),
            Self::Decimal(scale) => Some(NumericDomain::Decimal(scale)),
            Self::Bool | Self::Float | Self::Text | Self::Timestamp => None,
        }
    }

    /// Whether the type is numeric, either exact or a float.
    #[must_use]
    pub fn is_number(self) -> bool {
        self == Self::Float || self.scale().is_some()
    }
}

impl From<NumericDomain> for ValueType {
    fn from(domain: NumericDomain) -> Self {
        match domain {
            NumericDomain::Int => Self::Int,
            NumericDomain::Decimal(scale) => Self::Decimal(scale),
        }
    }
}

impl fmt::Display for ValueType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bool => f.write_str("true or false"),
            Self::Int => f.write_str("a whole number"),
            Self::Decimal(scale) => write!(f, "decimal({scale})"),
            Self::Float => f.write_str("a float"),
            Self::Text => f.write_str("text"),
            Self::Timestamp => f.write_str("a timestamp"),
        }
    }
}

/// Why an expression has no value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AbsenceReason {
    /// Null, or computed from null.
    Null,
    /// The input was present but did not yield a finite number.
    Bad,
}

/// A typed expression.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Expression {
    pub kind: ExpressionKind,
    /// The type of the result, or of its items.
    pub of: ValueType,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ExpressionKind {
    /// In an expression over events, the index of a field of the source. In a derived feature, a result or a request
    /// value, numbered as in [`crate::plan::ViewPlan::formula_input`].
    Input(usize),
    /// The time of the event or, in a joined view, the evaluation time.
    EventTime,
    Literal(ExpressionLiteral),
    Call(ExpressionFunction, Vec<Expression>),
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ExpressionLiteral {
    /// Null, of any type.
    Null,
    Bool(bool),
    /// An integer, or a decimal without its point: 12.5 of type `Decimal(1)` is 125.
    Number(i128),
    Text(String),
    Timestamp(Timestamp),
}

/// An operation. All conversions are explicit, so the exact operands of `+`, `-`, comparisons, `in` and the like have
/// the same type.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ExpressionFunction {
    /// Takes any number of arguments.
    And,
    /// Takes any number of arguments.
    Or,
    Not,
    /// `condition ? then : otherwise`
    If,
    /// The first non-null argument.
    Coalesce,
    IsNull,
    /// Two values of one type.
    Compare(CompareOp),
    /// Whether the first argument equals one of the remaining ones, which are literals.
    In,
    /// Two numbers of one type.
    Add,
    /// Two numbers of one type.
    Subtract,
    /// For exact numbers, the scales add up.
    Multiply,
    /// Division with a float result. For exact operands, the exact quotient is rounded once.
    Divide,
    /// Two exact numbers: the exact quotient, rounded half even to the digits of the result.
    Quotient,
    /// Integer remainder with the sign of the dividend.
    Remainder,
    /// 0 - x
    Negate,
    Absolute,
    Floor,
    Ceiling,
    /// The smallest of numbers of one type.
    Least,
    /// The largest of numbers of one type.
    Greatest,
    /// Natural logarithm of a positive float.
    Log,
    Exp,
    /// Requires a non-negative float.
    SquareRoot,
    /// A float to the power of another.
    Power,
    /// To the type of the result: numbers to numbers (half even), anything to text, text to numbers and timestamps.
    Convert,
    Concat,
    /// ASCII only.
    Lower,
    /// ASCII only.
    Upper,
    /// Removes ASCII white space from both ends.
    Trim,
    /// Number of characters.
    Size,
    /// Whether the second text is part of the first.
    Contains,
    /// Whether the first text begins with the second.
    StartsWith,
    /// Whether the first text ends with the second.
    EndsWith,
    /// Whether the regular expression, a literal, matches somewhere.
    Matches,
    /// The first group of the first match of the regular expression, a literal.
    Capture,
    /// The difference of two timestamps, in seconds as decimal(6).
    Between, // The name is part of stored column ids.
    /// A date or time component of a timestamp in a time zone.
    Calendar(DatePart, String),
    /// The number of bounds (the remaining arguments, ascending literals) that are at most the first argument.
    Bucketize,
    /// The hash of a text, in `0..n`.
    Hash(u64),
    Sine,
    Cosine,
    Tangent,
    ArcSine,
    ArcCosine,
    /// Takes y and then x.
    ArcTangent2,
    /// Degrees times the float that is nearest to π / 180.
    Radians,
    /// The distance between two pairs of latitude and longitude, which are given in degrees.
    DistanceKm,
    /// Takes a text, the index of the first character, and optionally the exclusive end index.
    Substring,
    /// Replaces each occurrence of the second text in the first with the third.
    Replace,
    /// Replaces each match of a regular expression. The pattern and the replacement are literals.
    ReplaceMatches,
    /// Packs the arguments into the text of a [record](crate::value::record). The result is bad if an argument is bad
    /// or does not fit.
    Record,
    List(ListFunction),
    /// Like [`Self::Matches`], where `.` and classes match characters instead of bytes.
    MatchesCharacters,
    /// Like [`Self::Capture`], where `.` and classes match characters instead of bytes.
    CaptureCharacters,
    /// The longest beginning of a text that has at most this many bytes.
    Truncate,
    /// The flags of a result, which is an [`ExpressionKind::Input`]. See [`Expression::replacing_flags`].
    Flags,
}

impl ExpressionFunction {
    /// What `.` and classes match in the regular expression of this function.
    #[must_use]
    pub fn pattern_unit(&self) -> PatternUnit {
        if matches!(self, Self::Matches | Self::Capture) { PatternUnit::Bytes } else { PatternUnit::Characters }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum CompareOp {
    /// `==`
    Eq,
    /// `!=`
    Ne,
    /// `<`
    Lt,
    /// `<=`
    Le,
    /// `>`
    Gt,
    /// `>=`
    Ge,
}

impl CompareOp {
    pub const ALL: [Self; 6] = [Self::Eq, Self::Ne, Self::Lt, Self::Le, Self::Gt, Self::Ge];

    /// Parses a comparison symbol.
    #[must_use]
    pub fn from_symbol(symbol: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|op| op.symbol() == symbol)
    }

    /// Whether an ordering satisfies the comparison.
    #[must_use]
    pub fn holds(self, ordering: std::cmp::Ordering) -> bool {
        match self {
            Self::Eq => ordering.is_eq(),
            Self::Ne => ordering.is_ne(),
            Self::Lt => ordering.is_lt(),
            Self::Le => ordering.is_le(),
            Self::Gt => ordering.is_gt(),
            Self::Ge => ordering.is_ge(),
        }
    }

    #[must_use]
    pub fn symbol(self) -> &'static str {
        match self {
            Self::Eq => "==",
            Self::Ne => "!=",
            Self::Lt => "<",
            Self::Le => "<=",
            Self::Gt => ">",
            Self::Ge => ">=",
        }
    }
}

/// A part of a date and time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum DatePart {
    /// 0 to 23
    Hour,
    /// 1 (Monday) to 7
    Weekday,
    /// 1 to 31
    Day,
    /// 1 to 12
    Month,
    Year,
}

impl Expression {
    #[must_use]
    pub fn input(at: usize, of: ValueType) -> Self {
        Self { kind: ExpressionKind::Input(at), of }
    }

    #[must_use]
    pub fn literal(literal: ExpressionLiteral, of: ValueType) -> Self {
        Self { kind: ExpressionKind::Literal(literal), of }
    }

    #[must_use]
    pub fn call(function: ExpressionFunction, arguments: Vec<Self>, of: ValueType) -> Self {
        Self { kind: ExpressionKind::Call(function, arguments), of }
    }

    /// The arguments of a call; empty for any other expression.
    #[must_use]
    pub fn arguments(&self) -> &[Self] {
        if let ExpressionKind::Call(_, arguments) = &self.kind { arguments } else { &[] }
    }

    /// A test of whether a `? :` that is evaluated has a null condition, and so takes its last branch. `None` if there
    /// is no `? :` outside the functions of lists.
    #[must_use]
    pub fn null_condition_test(&self) -> Option<Self> {
        let test = |function, arguments| Self::call(function, arguments, ValueType::Bool);
        let tests = match (&self.kind, self.arguments()) {
            (ExpressionKind::Call(ExpressionFunction::List(_), _), _) => Vec::new(),
            (ExpressionKind::Call(ExpressionFunction::If, _), [condition, then, otherwise]) => {
                let never = || Self::literal(ExpressionLiteral::Bool(false), ValueType::Bool);
                let [then, otherwise] = [then, otherwise].map(|it| it.null_condition_test().unwrap_or_else(never));
                let in_branch = test(ExpressionFunction::If, vec![condition.clone(), then, otherwise]);
                let is_null = test(ExpressionFunction::IsNull, vec![condition.clone()]);
                [is_null, in_branch].into_iter().chain(condition.null_condition_test()).collect()
            }
            (_, arguments) => arguments.iter().filter_map(Self::null_condition_test).collect(),
        };
        (!tests.is_empty()).then(|| test(ExpressionFunction::Or, tests))
    }

    /// The distinct inputs with their types, in order of first use.
    #[must_use]
    pub fn inputs(&self) -> Vec<(usize, ValueType)> {
        let mut found = Vec::new();
        self.visit(&mut |expression| {
            if let ExpressionKind::Input(at) = expression.kind
                && !found.contains(&(at, expression.of))
            {
                found.push((at, expression.of));
            }
        });
        found
    }

    /// Replaces each `flags(x)` by what `flags_of` returns for the input number of `x`. Flags are no part of a value, so
    /// an evaluator must do this first.
    #[must_use]
    pub fn replacing_flags(&self, flags_of: &impl Fn(usize) -> Self) -> Self {
        let ExpressionKind::Call(function, arguments) = &self.kind else { return self.clone() };
        if let (ExpressionFunction::Flags, [Self { kind: ExpressionKind::Input(input), .. }]) =
            (function, &arguments[..])
        {
            return flags_of(*input);
        }
        let arguments = arguments.iter().map(|argument| argument.replacing_flags(flags_of)).collect();
        Self::call(function.clone(), arguments, self.of)
    }

    /// Visits all subexpressions in pre-order.
    pub fn visit(&self, visitor: &mut impl FnMut(&Self)) {
        visitor(self);
        if let ExpressionKind::Call(_, arguments) = &self.kind {
            for argument in arguments {
                argument.visit(visitor);
            }
        }
    }
}
