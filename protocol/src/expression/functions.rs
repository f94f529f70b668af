//! The table of expression functions, used by the type checker and the documentation.

use super::{Function, Part, Type};

#[derive(Clone, Copy, Debug)]
pub struct Entry {
    /// Called as `name(a, b)` or `a.name(b)`.
    pub name: &'static str,
    /// The name in CEL, if it differs.
    pub also: Option<&'static str>,
    pub(super) takes: &'static [Takes],
    /// How many of the last arguments may be left out.
    pub(super) optional: usize,
    /// Whether the last argument may repeat.
    pub(super) repeats: bool,
    pub(super) gives: Gives,
    pub(super) builds: Builds,
    pub does: &'static str,
    /// Describes the result for a null argument.
    pub null: &'static str,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Takes {
    Any,
    /// Of one type with the other arguments of this kind.
    Same,
    Number,
    NumberOrText,
    Text,
    Timestamp,
    /// A text literal.
    Pattern,
    Zone,
    /// An integer literal from 0 to 18.
    Digits,
    /// A positive integer literal.
    Count,
    /// A list of strictly ascending numeric literals.
    Ascending,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Gives {
    Fixed(Type),
    /// The type of the arguments.
    Same,
    /// A decimal; the last argument is its scale.
    Digits,
}

/// How the checker translates a call to operations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Builds {
    /// The operation on the unchanged arguments.
    Plain(&'static Function),
    /// The operation on the arguments converted to floats.
    OfFloats(&'static Function),
    /// A date or time component in a time zone, UTC by default.
    Calendar(Part),
    IsWeekend,
    EventTime,
    Convert,
    Matches,
    OneHot,
    Bucketize,
    Hash,
}

/// In the order of the documentation.
pub const ALL: [Entry; 34] = {
    use Builds::{Calendar, Plain};
    use Takes::{Any, Ascending, Count, Digits, Number, NumberOrText, Pattern, Same, Text};
    [
        repeats("coalesce", &[Same, Same], Gives::Same, Plain(&Function::Coalesce), "first argument that is not null")
            .null("null only if all arguments are null"),
        plain("is_null", &[Any], Type::Bool, Plain(&Function::IsNull), "whether the value is null").null("true"),
        repeats("least", &[Number, Number], Gives::Same, Plain(&Function::Least), "smallest argument"),
        repeats("greatest", &[Number, Number], Gives::Same, Plain(&Function::Greatest), "largest argument"),
        same("abs", &[Number], Plain(&Function::Absolute), "absolute value"),
        plain("floor", &[Number], Type::Int, Plain(&Function::Floor), "largest integer that is not above the argument"),
        plain(
            "ceil",
            &[Number],
            Type::Int,
            Plain(&Function::Ceiling),
            "smallest integer that is not below the argument",
        ),
        floats("log", &[Number], &Function::Log, "natural logarithm; invalid for 0 and below"),
        floats("exp", &[Number], &Function::Exp, "e to the power of the argument"),
        floats("sqrt", &[Number], &Function::SquareRoot, "square root; invalid below 0"),
        floats("pow", &[Number, Number], &Function::Power, "first argument to the power of the second"),
        plain(
            "int",
            &[NumberOrText],
            Type::Int,
            Builds::Convert,
            "rounds half to even; invalid if a text is not a number",
        ),
        Entry {
            gives: Gives::Digits,
            ..plain(
                "decimal",
                &[NumberOrText, Digits],
                Type::Int,
                Builds::Convert,
                "rounds half to even, to this number of decimal places; a quotient is exact before it is rounded",
            )
        },
        plain("float", &[NumberOrText], Type::Float, Builds::Convert, "nearest float").also("double"),
        plain(
            "text",
            &[Any],
            Type::Text,
            Builds::Convert,
            "text form, for example `12.5`, `true` or `2026-01-01T12:00:00Z`",
        )
        .also("string"),
        plain(
            "timestamp",
            &[Text],
            Type::Timestamp,
            Builds::Convert,
            "parses an RFC 3339 timestamp; null if the text is not one",
        ),
        plain("lower", &[Text], Type::Text, Plain(&Function::Lower), "changes A to Z to lower case").also("lowerAscii"),
        plain("upper", &[Text], Type::Text, Plain(&Function::Upper), "changes a to z to upper case").also("upperAscii"),
        plain("trim", &[Text], Type::Text, Plain(&Function::Trim), "removes spaces, tabs and line ends from both ends"),
        plain("size", &[Text], Type::Int, Plain(&Function::Size), "number of characters"),
        plain(
            "contains",
            &[Text, Text],
            Type::Bool,
            Plain(&Function::Contains),
            "whether the first text contains the second",
        ),
        plain(
            "starts_with",
            &[Text, Text],
            Type::Bool,
            Plain(&Function::StartsWith),
            "whether the first text begins with the second",
        )
        .also("startsWith"),
        plain(
            "ends_with",
            &[Text, Text],
            Type::Bool,
            Plain(&Function::EndsWith),
            "whether the first text ends with the second",
        )
        .also("endsWith"),
        plain(
            "matches",
            &[Text, Pattern],
            Type::Bool,
            Builds::Matches,
            "whether the regular expression matches a part of the text, in linear time; classes and `(?i)` cover ASCII only",
        ),
        plain("event_time", &[], Type::Timestamp, Builds::EventTime, "event time; not available in derived features")
            .null("never null"),
        zoned("hour_of_day", Type::Int, Calendar(Part::Hour), "0 to 23"),
        zoned("day_of_week", Type::Int, Calendar(Part::Weekday), "1 (Monday) to 7"),
        zoned("day_of_month", Type::Int, Calendar(Part::Day), "1 to 31"),
        zoned("month", Type::Int, Calendar(Part::Month), "1 to 12"),
        zoned("year", Type::Int, Calendar(Part::Year), "for example 2026"),
        zoned("is_weekend", Type::Bool, Builds::IsWeekend, "whether the day is Saturday or Sunday"),
        plain("one_hot", &[Same, Same], Type::Int, Builds::OneHot, "1 if both arguments are equal, else 0").null("0"),
        plain(
            "bucketize",
            &[Number, Ascending],
            Type::Int,
            Builds::Bucketize,
            "number of bounds that are not above the first argument; bounds must ascend",
        ),
        plain(
            "hash",
            &[Any, Count],
            Type::Int,
            Builds::Hash,
            "xxh3 hash of the text form, from 0 to `count` - 1; the same on every machine and in every release",
        ),
    ]
};

/// Looks up a function by name or alias.
pub(super) fn find(name: &str) -> Option<&'static Entry> {
    ALL.iter().find(|entry| entry.name == name || entry.also == Some(name))
}

const fn plain(name: &'static str, takes: &'static [Takes], gives: Type, builds: Builds, does: &'static str) -> Entry {
    let also = None;
    let null = "null";
    let gives = Gives::Fixed(gives);
    Entry { name, also, takes, optional: 0, repeats: false, gives, builds, does, null }
}

const fn floats(name: &'static str, takes: &'static [Takes], function: &'static Function, does: &'static str) -> Entry {
    plain(name, takes, Type::Float, Builds::OfFloats(function), does)
}

const fn same(name: &'static str, takes: &'static [Takes], builds: Builds, does: &'static str) -> Entry {
    Entry { gives: Gives::Same, ..plain(name, takes, Type::Int, builds, does) }
}

const fn repeats(
    name: &'static str,
    takes: &'static [Takes],
    gives: Gives,
    builds: Builds,
    does: &'static str,
) -> Entry {
    Entry { gives, repeats: true, ..plain(name, takes, Type::Int, builds, does) }
}

const fn zoned(name: &'static str, gives: Type, builds: Builds, does: &'static str) -> Entry {
    Entry { optional: 1, ..plain(name, &[Takes::Timestamp, Takes::Zone], gives, builds, does) }
}

impl Entry {
    const fn also(self, also: &'static str) -> Self {
        Self { also: Some(also), ..self }
    }

    const fn null(self, null: &'static str) -> Self {
        Self { null, ..self }
    }

    /// `name(argument, ...) -> result`
    #[must_use]
    pub fn signature(&self) -> String {
        let named = |takes: &Takes| match takes {
            Takes::Any => "any",
            Takes::Same => "value",
            Takes::Number => "number",
            Takes::NumberOrText => "number or text",
            Takes::Text => "text",
            Takes::Timestamp => "timestamp",
            Takes::Pattern => "\"pattern\"",
            Takes::Zone => "\"zone\"",
            Takes::Digits => "digits",
            Takes::Count => "count",
            Takes::Ascending => "[numbers]",
        };
        let required = self.takes.len() - self.optional;
        let mut takes: Vec<String> = self.takes[..required].iter().map(|takes| named(takes).to_owned()).collect();
        takes.extend(self.takes[required..].iter().map(|takes| format!("[{}]", named(takes))));
        if self.repeats {
            takes.push("...".to_owned());
        }
        let gives = match self.gives {
            Gives::Fixed(Type::Bool) => "bool",
            Gives::Fixed(Type::Int) => "int",
            Gives::Fixed(Type::Float) => "float",
            Gives::Fixed(Type::Text) => "text",
            Gives::Fixed(Type::Timestamp) => "timestamp",
            Gives::Fixed(Type::Decimal(_)) | Gives::Digits => "decimal(digits)",
            Gives::Same => {
                if self.takes.contains(&Takes::Number) {
                    "number"
                } else {
                    "value"
                }
            }
        };
        format!("{}({}) -> {gives}", self.name, takes.join(", "))
    }
}

/// The table of the documentation, in Markdown.
#[must_use]
pub fn markdown() -> String {
    let mut table = "| function | result | for null |\n|---|---|---|\n".to_owned();
    for entry in &ALL {
        let also = entry.also.map_or(String::new(), |also| format!(" (CEL: `{also}`)"));
        table += &format!("| `{}`{also} | {} | {} |\n", entry.signature(), entry.does, entry.null);
    }
    table
}

#[cfg(test)]
mod tests;
