//! The table of expression functions, used by the type checker and the documentation.

mod level_four;

use super::{DatePart, ExpressionFunction, ListFunction, ValueType};
use crate::format_level::FormatLevel;

#[derive(Clone, Copy, Debug)]
pub struct FunctionSpec {
    /// Called as `name(a, b)` or `a.name(b)`.
    pub name: &'static str,
    /// The name in the Common Expression Language (CEL), if it differs.
    pub alias: Option<&'static str>,
    pub(super) parameters: &'static [ParameterKind],
    /// How many of the last arguments may be left out.
    pub(super) optional: usize,
    /// Whether the last argument may repeat.
    pub(super) repeats: bool,
    pub(super) returns: ReturnType,
    pub(super) lowering: CallLowering,
    pub description: &'static str,
    /// Describes the result for a null argument.
    pub null: &'static str,
    /// The lowest format level, the version that all nodes of a cluster support, at which the function is available.
    pub(super) level: FormatLevel,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ParameterKind {
    Any,
    /// Must have the same type as the other arguments of this kind.
    Same,
    Number,
    NumberOrText,
    Text,
    Timestamp,
    /// A text literal with a regular expression.
    Pattern,
    /// A text literal with the name of a time zone.
    Zone,
    /// An integer literal from 0 to 18.
    Digits,
    /// A positive integer literal.
    Count,
    /// A list of strictly ascending numeric literals.
    Ascending,
    /// An integer that need not be a literal.
    Whole,
    /// A text literal, in which `$1` is a group.
    Replacement,
    List,
    Vector,
    TextOrList,
    /// The name of the item in a loop.
    Variable,
    /// The boolean body of a loop.
    Condition,
    /// The name of a result.
    Feature,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReturnType {
    Fixed(ValueType),
    /// The type of the arguments.
    Same,
    /// A decimal; the last argument is its scale.
    Digits,
    List,
    /// The type of the items of the list.
    Item,
}

/// How the checker translates a call to operations. A variant without data stands for the function or conversion of
/// that name, which `check/calls.rs` translates individually.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CallLowering {
    /// The operation on the unchanged arguments.
    Plain(&'static ExpressionFunction),
    /// The operation on the arguments converted to floats.
    OfFloats(&'static ExpressionFunction),
    /// A date or time component in a time zone, UTC by default.
    Calendar(DatePart),
    IsWeekend,
    EventTime,
    AsOf,
    Convert,
    Matches,
    Capture,
    OneHot,
    Bucketize,
    Hash,
    ReplaceMatches,
    Flags,
    /// An operation on lists or vectors.
    OfList(ListFunction),
}

/// All functions, in the order of the documentation.
pub(super) fn all() -> impl Iterator<Item = &'static FunctionSpec> + Clone {
    BASIC.iter().chain(&level_four::GEOMETRY).chain(&level_four::TEXTS).chain(&LEVEL_FIVE).chain(&level_four::LISTS)
}

const LEVEL_FIVE: [FunctionSpec; 2] = [
    plain(
        "truncate",
        &[ParameterKind::Text, ParameterKind::Whole],
        ValueType::Text,
        CallLowering::Plain(&ExpressionFunction::Truncate),
        "shortens the text to at most the given number of bytes, without splitting a character; invalid if that number \
         is negative or the result exceeds 4 KiB",
    )
    .since(FormatLevel::FIVE),
    plain(
        "flags",
        &[ParameterKind::Feature],
        ValueType::Int,
        CallLowering::Flags,
        "the feature's flags as a bit mask, in which `rounded` is 1, `inexact_input` is 2 and `partial_coverage` is 4; \
         available only in a view's `derived` section",
    )
    .null("never null")
    .since(FormatLevel::FIVE),
];

const BASIC: [FunctionSpec; 36] = {
    use CallLowering::{Calendar, Plain};
    use ParameterKind::{Any, Ascending, Count, Digits, Number, NumberOrText, Pattern, Same, Text};
    [
        repeats(
            "coalesce",
            &[Same, Same],
            ReturnType::Same,
            Plain(&ExpressionFunction::Coalesce),
            "first argument that is not null",
        )
        .null("null only if all arguments are null"),
        plain("is_null", &[Any], ValueType::Bool, Plain(&ExpressionFunction::IsNull), "whether the value is null")
            .null("true"),
        repeats("least", &[Number, Number], ReturnType::Same, Plain(&ExpressionFunction::Least), "smallest argument"),
        repeats(
            "greatest",
            &[Number, Number],
            ReturnType::Same,
            Plain(&ExpressionFunction::Greatest),
            "largest argument",
        ),
        same("abs", &[Number], Plain(&ExpressionFunction::Absolute), "absolute value"),
        plain(
            "floor",
            &[Number],
            ValueType::Int,
            Plain(&ExpressionFunction::Floor),
            "largest integer that is less than or equal to the argument",
        ),
        plain(
            "ceil",
            &[Number],
            ValueType::Int,
            Plain(&ExpressionFunction::Ceiling),
            "smallest integer that is greater than or equal to the argument",
        ),
        floats(
            "log",
            &[Number],
            &ExpressionFunction::Log,
            "natural logarithm; invalid if the argument is 0 or negative",
        ),
        floats("exp", &[Number], &ExpressionFunction::Exp, "e to the power of the argument"),
        floats("sqrt", &[Number], &ExpressionFunction::SquareRoot, "square root; invalid if the argument is negative"),
        floats("pow", &[Number, Number], &ExpressionFunction::Power, "first argument to the power of the second"),
        plain(
            "int",
            &[NumberOrText],
            ValueType::Int,
            CallLowering::Convert,
            "nearest integer, with ties rounded to even; invalid for text that is not a number",
        ),
        FunctionSpec {
            returns: ReturnType::Digits,
            ..plain(
                "decimal",
                &[NumberOrText, Digits],
                ValueType::Int,
                CallLowering::Convert,
                "rounds to `digits` decimal places, with ties rounded to even; if the argument is a division, such as \
                 `a / b`, the quotient is computed exactly and rounded only once",
            )
        },
        plain("float", &[NumberOrText], ValueType::Float, CallLowering::Convert, "nearest float").alias("double"),
        plain(
            "text",
            &[Any],
            ValueType::Text,
            CallLowering::Convert,
            "text form, for example `12.5`, `true` or `2026-01-01T12:00:00Z`",
        )
        .alias("string"),
        plain(
            "timestamp",
            &[Text],
            ValueType::Timestamp,
            CallLowering::Convert,
            "parses an RFC 3339 timestamp; null if the text is not a valid timestamp",
        ),
        plain(
            "lower",
            &[Text],
            ValueType::Text,
            Plain(&ExpressionFunction::Lower),
            "converts the ASCII letters A-Z to lowercase",
        )
        .alias("lowerAscii"),
        plain(
            "upper",
            &[Text],
            ValueType::Text,
            Plain(&ExpressionFunction::Upper),
            "converts the ASCII letters a-z to uppercase",
        )
        .alias("upperAscii"),
        plain(
            "trim",
            &[Text],
            ValueType::Text,
            Plain(&ExpressionFunction::Trim),
            "removes leading and trailing spaces, tabs and line breaks",
        ),
        plain(
            "size",
            &[ParameterKind::TextOrList],
            ValueType::Int,
            Plain(&ExpressionFunction::Size),
            "number of characters in the text, or number of items in the list",
        ),
        plain(
            "contains",
            &[Text, Text],
            ValueType::Bool,
            Plain(&ExpressionFunction::Contains),
            "whether the first argument contains the second",
        ),
        plain(
            "starts_with",
            &[Text, Text],
            ValueType::Bool,
            Plain(&ExpressionFunction::StartsWith),
            "whether the first argument begins with the second",
        )
        .alias("startsWith"),
        plain(
            "ends_with",
            &[Text, Text],
            ValueType::Bool,
            Plain(&ExpressionFunction::EndsWith),
            "whether the first argument ends with the second",
        )
        .alias("endsWith"),
        plain(
            "matches",
            &[Text, Pattern],
            ValueType::Bool,
            CallLowering::Matches,
            "whether the regular expression matches any part of the text; matching takes linear time; character \
             classes and case-insensitive matching (`(?i)`) cover only ASCII",
        ),
        plain(
            "capture",
            &[Text, Pattern],
            ValueType::Text,
            CallLowering::Capture,
            "the text matched by the pattern's first group `(...)`; null if there is no match",
        )
        .since(FormatLevel::TWO),
        plain(
            "event_time",
            &[],
            ValueType::Timestamp,
            CallLowering::EventTime,
            "time of the current event; not available in derived features",
        )
        .null("never null"),
        plain(
            "as_of",
            &[],
            ValueType::Timestamp,
            CallLowering::AsOf,
            "time at which the read is evaluated; available only in joined views",
        )
        .null("never null"),
        zoned("hour_of_day", ValueType::Int, Calendar(DatePart::Hour), "0 to 23"),
        zoned("day_of_week", ValueType::Int, Calendar(DatePart::Weekday), "1 (Monday) to 7"),
        zoned("day_of_month", ValueType::Int, Calendar(DatePart::Day), "1 to 31"),
        zoned("month", ValueType::Int, Calendar(DatePart::Month), "1 to 12"),
        zoned("year", ValueType::Int, Calendar(DatePart::Year), "calendar year, such as 2026"),
        zoned("is_weekend", ValueType::Bool, CallLowering::IsWeekend, "whether the day is Saturday or Sunday"),
        plain(
            "one_hot",
            &[Same, Same],
            ValueType::Int,
            CallLowering::OneHot,
            "1 if the two arguments are equal, otherwise 0",
        )
        .null("0"),
        plain(
            "bucketize",
            &[Number, Ascending],
            ValueType::Int,
            CallLowering::Bucketize,
            "index of the bucket that contains the number, given a list of bucket boundaries in ascending order; for \
             example, `bucketize(x, [10, 100])` is 0 if `x < 10`, 1 if `10 <= x < 100`, and 2 otherwise",
        ),
        plain(
            "hash",
            &[Any, Count],
            ValueType::Int,
            CallLowering::Hash,
            "xxh3 hash of the value's text form, reduced to a number from 0 to `count` - 1; the result is the same on \
             every machine and in every release",
        ),
    ]
};

/// Looks up a function by name or alias.
pub(super) fn find(name: &str) -> Option<&'static FunctionSpec> {
    all().find(|entry| entry.name == name || entry.alias == Some(name))
}

/// A function with a fixed return type. Callers that override `returns` pass `ValueType::Int` as a placeholder.
const fn plain(
    name: &'static str,
    parameters: &'static [ParameterKind],
    returns: ValueType,
    lowering: CallLowering,
    description: &'static str,
) -> FunctionSpec {
    let alias = None;
    let null = "null";
    let returns = ReturnType::Fixed(returns);
    FunctionSpec {
        name,
        alias,
        parameters,
        optional: 0,
        repeats: false,
        returns,
        lowering,
        description,
        null,
        level: FormatLevel::ONE,
    }
}

const fn floats(
    name: &'static str,
    parameters: &'static [ParameterKind],
    function: &'static ExpressionFunction,
    description: &'static str,
) -> FunctionSpec {
    plain(name, parameters, ValueType::Float, CallLowering::OfFloats(function), description)
}

/// A function that returns the type of its arguments.
const fn same(
    name: &'static str,
    parameters: &'static [ParameterKind],
    lowering: CallLowering,
    description: &'static str,
) -> FunctionSpec {
    FunctionSpec { returns: ReturnType::Same, ..plain(name, parameters, ValueType::Int, lowering, description) }
}

/// A function whose last argument may repeat.
const fn repeats(
    name: &'static str,
    parameters: &'static [ParameterKind],
    returns: ReturnType,
    lowering: CallLowering,
    description: &'static str,
) -> FunctionSpec {
    FunctionSpec { returns, repeats: true, ..plain(name, parameters, ValueType::Int, lowering, description) }
}

/// A function of a timestamp and an optional time zone.
const fn zoned(
    name: &'static str,
    returns: ValueType,
    lowering: CallLowering,
    description: &'static str,
) -> FunctionSpec {
    FunctionSpec {
        optional: 1,
        ..plain(name, &[ParameterKind::Timestamp, ParameterKind::Zone], returns, lowering, description)
    }
}

impl FunctionSpec {
    const fn alias(self, alias: &'static str) -> Self {
        Self { alias: Some(alias), ..self }
    }

    const fn since(self, level: FormatLevel) -> Self {
        Self { level, ..self }
    }

    const fn null(self, null: &'static str) -> Self {
        Self { null, ..self }
    }

    /// Formats the signature as `name(argument, ...) -> result`.
    #[must_use]
    pub fn signature(&self) -> String {
        let named = |kind: &ParameterKind| match kind {
            ParameterKind::Any => "any",
            ParameterKind::Same => "value",
            ParameterKind::Number => "number",
            ParameterKind::NumberOrText => "number or text",
            ParameterKind::Text => "text",
            ParameterKind::Timestamp => "timestamp",
            ParameterKind::Pattern => "\"pattern\"",
            ParameterKind::Zone => "\"zone\"",
            ParameterKind::Digits => "digits",
            ParameterKind::Count => "count",
            ParameterKind::Ascending => "[numbers]",
            ParameterKind::Whole => "int",
            ParameterKind::Replacement => "\"replacement\"",
            ParameterKind::List => "list",
            ParameterKind::Vector => "vector",
            ParameterKind::TextOrList => "text or list",
            ParameterKind::Variable => "x",
            ParameterKind::Condition => "condition",
            ParameterKind::Feature => "feature",
        };

        let required = self.parameters.len() - self.optional;
        let mut parameters: Vec<String> =
            self.parameters[..required].iter().map(|kind| named(kind).to_owned()).collect();
        parameters.extend(self.parameters[required..].iter().map(|kind| format!("[{}]", named(kind))));
        if self.repeats {
            parameters.push("...".to_owned());
        }

        // A loop is written as a method of its list, which is its first parameter.
        let is_loop = self.parameters.contains(&ParameterKind::Variable);
        let target = if is_loop { parameters.remove(0) + "." } else { String::new() };
        let returns = self.result_name();
        format!("{target}{}({}) -> {returns}", self.name, parameters.join(", "))
    }

    fn result_name(&self) -> &'static str {
        match self.returns {
            ReturnType::Fixed(ValueType::Bool) => "bool",
            ReturnType::Fixed(ValueType::Int) => "int",
            ReturnType::Fixed(ValueType::Float) => "float",
            ReturnType::Fixed(ValueType::Text) => "text",
            ReturnType::Fixed(ValueType::Timestamp) => "timestamp",
            ReturnType::Fixed(ValueType::Decimal(_)) | ReturnType::Digits => "decimal(digits)",
            ReturnType::List => "list",
            ReturnType::Item => "item",
            ReturnType::Same if self.parameters.contains(&ParameterKind::Number) => "number",
            ReturnType::Same => "value",
        }
    }
}

/// The table of the documentation, in Markdown.
#[must_use]
pub fn markdown() -> String {
    let mut table = "| function | result | null handling |\n|---|---|---|\n".to_owned();
    for entry in all() {
        let alias = entry.alias.map_or(String::new(), |alias| format!(" (CEL: `{alias}`)"));
        table += &format!("| `{}`{alias} | {} | {} |\n", entry.signature(), entry.description, entry.null);
    }
    table
}
