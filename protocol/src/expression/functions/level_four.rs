//! The functions of geometry, texts and lists that need format level 4. The format level is the version that all nodes
//! of a cluster support.
//!
//! Each entry has a name, parameters, a result type, the operation that a call compiles to, and a text for the
//! documentation. `.null(..)` documents how nulls are treated.

use super::CallLowering::{OfList, Plain, ReplaceMatches};
use super::ParameterKind::{Any, Condition, List, Number, Pattern, Replacement, Text, Variable, Vector, Whole};
use super::{CallLowering, FunctionSpec, ParameterKind, ReturnType, floats, plain};
use crate::expression::{ExpressionFunction, ListFunction, ValueType};
use crate::format_level::FormatLevel;

const BOOL: ReturnType = ReturnType::Fixed(ValueType::Bool);
const FLOAT: ReturnType = ReturnType::Fixed(ValueType::Float);
const TEXT: ReturnType = ReturnType::Fixed(ValueType::Text);
const SKIPPED: &str = "null items are skipped";

pub(super) const GEOMETRY: [FunctionSpec; 10] = [
    numeric("sin", &[Number], &ExpressionFunction::Sine, "sine of an angle in radians"),
    numeric("cos", &[Number], &ExpressionFunction::Cosine, "cosine of an angle in radians"),
    numeric("tan", &[Number], &ExpressionFunction::Tangent, "tangent of an angle in radians"),
    numeric(
        "asin",
        &[Number],
        &ExpressionFunction::ArcSine,
        "arcsine; invalid if the argument is not between -1 and 1",
    ),
    numeric(
        "acos",
        &[Number],
        &ExpressionFunction::ArcCosine,
        "arccosine; invalid if the argument is not between -1 and 1",
    ),
    numeric(
        "atan2",
        &[Number; 2],
        &ExpressionFunction::ArcTangent2,
        "angle in radians from the positive x-axis to the point (x, y); the first argument is y, and the second is x",
    ),
    numeric("radians", &[Number], &ExpressionFunction::Radians, "converts degrees to radians"),
    numeric(
        "distance_km",
        &[Number; 4],
        &ExpressionFunction::DistanceKm,
        "haversine distance between two points, each given as latitude and longitude in degrees; invalid if a latitude \
         is not between -90 and 90",
    ),
    spec("dot", &[Vector; 2], FLOAT, OfList(ListFunction::Dot), "dot product of two vectors of equal length"),
    spec(
        "cosine",
        &[Vector; 2],
        FLOAT,
        OfList(ListFunction::Cosine),
        "cosine of the angle between two vectors, from -1 to 1; invalid if either vector is all zeros",
    ),
];

pub(super) const TEXTS: [FunctionSpec; 4] = [
    FunctionSpec {
        optional: 1,
        ..spec(
            "substring",
            &[Text, Whole, Whole],
            TEXT,
            Plain(&ExpressionFunction::Substring),
            "the characters between a start index (inclusive) and an end index (exclusive), so \
             `substring(\"hello\", 1, 3)` is `el`; without an end index, returns the rest of the text; invalid if the \
             start is negative or greater than the end, or if the result exceeds 4 KiB",
        )
    },
    spec(
        "replace",
        &[Text; 3],
        TEXT,
        Plain(&ExpressionFunction::Replace),
        "replaces each occurrence of the second argument with the third; invalid if the text or the result exceeds 4 \
         KiB",
    ),
    spec(
        "replace_matches",
        &[Text, Pattern, Replacement],
        TEXT,
        ReplaceMatches,
        "replaces each match of the pattern; in the replacement, `${1}` inserts the first group and `$$` inserts a \
         dollar sign; invalid if the text or the result exceeds 4 KiB",
    ),
    spec(
        "split",
        &[Text; 2],
        ReturnType::List,
        OfList(ListFunction::Split),
        "splits the text at each occurrence of the second argument; invalid if the text exceeds 4 KiB; in a feature \
         that returns a list, also invalid if the text splits into more than 256 parts",
    ),
];

pub(super) const LISTS: [FunctionSpec; 9] = [
    spec(
        "exists",
        &[List, Variable, Condition],
        BOOL,
        OfList(ListFunction::Exists),
        "whether the condition is true for at least one item `x`",
    )
    .null("null if the condition is null for at least one item and true for none"),
    spec(
        "all",
        &[List, Variable, Condition],
        BOOL,
        OfList(ListFunction::All),
        "whether the condition is true for every item `x`",
    )
    .null("null if the condition is null for at least one item and false for none"),
    spec(
        "filter",
        &[List, Variable, Condition],
        ReturnType::List,
        OfList(ListFunction::Filter),
        "the items `x` for which the condition is true",
    )
    .null("an item is left out if the condition is null for that item"),
    spec(
        "map",
        &[List, Variable, Any],
        ReturnType::List,
        OfList(ListFunction::Map),
        "the result of evaluating the second argument for each item `x`",
    )
    .null("null results remain in the list"),
    spec("distinct", &[List], ReturnType::List, OfList(ListFunction::Distinct), "first occurrence of each item")
        .null(SKIPPED),
    spec("sum", &[List], ReturnType::Item, OfList(ListFunction::Sum), "sum of the numbers; 0 for an empty list")
        .null(SKIPPED),
    spec("mean", &[List], FLOAT, OfList(ListFunction::Mean), "mean of the numbers; null for an empty list")
        .null(SKIPPED),
    spec("min", &[List], ReturnType::Item, OfList(ListFunction::Min), "smallest item; null for an empty list")
        .null(SKIPPED),
    spec("max", &[List], ReturnType::Item, OfList(ListFunction::Max), "largest item; null for an empty list")
        .null(SKIPPED),
];

const fn numeric(
    name: &'static str,
    parameters: &'static [ParameterKind],
    function: &'static ExpressionFunction,
    description: &'static str,
) -> FunctionSpec {
    floats(name, parameters, function, description).since(FormatLevel::FOUR)
}

const fn spec(
    name: &'static str,
    parameters: &'static [ParameterKind],
    returns: ReturnType,
    lowering: CallLowering,
    description: &'static str,
) -> FunctionSpec {
    // `ValueType::Int` is a placeholder, which `returns` overrides.
    FunctionSpec { returns, ..plain(name, parameters, ValueType::Int, lowering, description).since(FormatLevel::FOUR) }
}
