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
    numeric("asin", &[Number], &ExpressionFunction::ArcSine, "angle with this sine; invalid outside of -1 to 1"),
    numeric("acos", &[Number], &ExpressionFunction::ArcCosine, "angle with this cosine; invalid outside of -1 to 1"),
    numeric("atan2", &[Number; 2], &ExpressionFunction::ArcTangent2, "angle of the point with this y and x"),
    numeric("radians", &[Number], &ExpressionFunction::Radians, "converts degrees to radians"),
    numeric(
        "distance_km",
        &[Number; 4],
        &ExpressionFunction::DistanceKm,
        "haversine distance between two pairs of latitude and longitude in degrees; invalid for a latitude beyond 90",
    ),
    spec("dot", &[Vector; 2], FLOAT, OfList(ListFunction::Dot), "sum of the products of two vectors of one length"),
    spec(
        "cosine",
        &[Vector; 2],
        FLOAT,
        OfList(ListFunction::Cosine),
        "cosine of the angle between two vectors, from -1 to 1; invalid if one has only zeros",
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
            "characters from an index, from 0, to before another or to the end; invalid if negative or reversed",
        )
    },
    spec(
        "replace",
        &[Text; 3],
        TEXT,
        Plain(&ExpressionFunction::Replace),
        "replaces each occurrence of the second text by the third; invalid above 4 KiB",
    ),
    spec(
        "replace_matches",
        &[Text, Pattern, Replacement],
        TEXT,
        ReplaceMatches,
        "replaces each match; `${1}` is its first group, and `$$` a dollar sign; invalid above 4 KiB",
    ),
    spec(
        "split",
        &[Text; 2],
        ReturnType::List,
        OfList(ListFunction::Split),
        "parts between the occurrences of the second text; invalid above 4 KiB, or above 256 parts in a feature that returns a list",
    ),
];

pub(super) const LISTS: [FunctionSpec; 9] = [
    spec("exists", &[List, Variable, Condition], BOOL, OfList(ListFunction::Exists), "whether it holds for an item")
        .null("null if no condition is true and one is null"),
    spec("all", &[List, Variable, Condition], BOOL, OfList(ListFunction::All), "whether it holds for every item")
        .null("null if no condition is false and one is null"),
    spec(
        "filter",
        &[List, Variable, Condition],
        ReturnType::List,
        OfList(ListFunction::Filter),
        "items for which it holds",
    )
    .null("an item whose condition is null is left out"),
    spec("map", &[List, Variable, Any], ReturnType::List, OfList(ListFunction::Map), "the value for each item")
        .null("a null keeps its place"),
    spec("distinct", &[List], ReturnType::List, OfList(ListFunction::Distinct), "first occurrence of each item")
        .null(SKIPPED),
    spec("sum", &[List], ReturnType::Item, OfList(ListFunction::Sum), "sum of the numbers; 0 for none").null(SKIPPED),
    spec("mean", &[List], FLOAT, OfList(ListFunction::Mean), "mean of the numbers; null for none").null(SKIPPED),
    spec("min", &[List], ReturnType::Item, OfList(ListFunction::Min), "smallest item; null for none").null(SKIPPED),
    spec("max", &[List], ReturnType::Item, OfList(ListFunction::Max), "largest item; null for none").null(SKIPPED),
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
