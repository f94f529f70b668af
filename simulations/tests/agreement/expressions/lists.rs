//! Draws lists, vectors and histograms, and expressions over them.

use featuregrid_protocol::expression::{ListType, ResultType, ValueType};
use featuregrid_protocol::value::{Value, ValueCounts};
use featuregrid_simulations::random::RandomStream;

use super::{TEXTS, boolean, index, number, of_type, one, text, value};

pub(super) const INPUTS: [(&str, ResultType); 9] = [
    ("ints", ResultType::List(short(ValueType::Int))),
    ("prices", ResultType::List(short(ValueType::Decimal(2)))),
    ("floats", ResultType::List(short(ValueType::Float))),
    ("texts", ResultType::List(short(ValueType::Text))),
    ("truths", ResultType::List(short(ValueType::Bool))),
    ("times", ResultType::List(short(ValueType::Timestamp))),
    ("u", ResultType::Vector(3)),
    ("v", ResultType::Vector(3)),
    ("counts", ResultType::Counts(short(ValueType::Text))),
];

const fn short(item: ValueType) -> ListType {
    ListType { item, max: 5, is_native: true }
}

/// One input of a row.
pub(super) fn collection(random: &mut RandomStream, of: ResultType) -> Value {
    match of {
        _ if random.chance(100) => Value::Null,
        ResultType::Scalar(of) => value(random, of).into_result(of),
        ResultType::List(list) => {
            Value::List((0..random.between(0, list.max.into())).map(|_| collection(random, list.item.into())).collect())
        }
        ResultType::Vector(length) => {
            let unit = [0.0, 0.1, 0.7, 1e-40, 1e37][random.below(5) as usize];
            Value::Vector((0..length).map(|_| random.between(-9, 9) as f32 * unit).collect())
        }
        ResultType::Counts(list) => {
            let texts = TEXTS.into_iter().filter(|_| random.chance(500)).map(|text| Value::Text(text.into()));
            let values = texts.zip((1..=u64::from(list.max)).rev()).collect();
            Value::Counts(Box::new(ValueCounts { values, other: random.below(2) }))
        }
    }
}

/// A list, and the type of its items. `Int` stands for any number.
pub(super) fn any(random: &mut RandomStream, depth: u64) -> (String, ValueType) {
    let of = [ValueType::Bool, ValueType::Int, ValueType::Text, ValueType::Timestamp][random.below(4) as usize];
    (list(random, depth, of), of)
}

fn list(random: &mut RandomStream, depth: u64, of: ValueType) -> String {
    let d = depth.saturating_sub(1);
    match (if depth == 0 { 0 } else { random.below(6) }, of) {
        (1, _) => format!("[{}, {}]", of_type(random, d, of), of_type(random, d, of)),
        (2, _) => format!("distinct({})", list(random, d, of)),
        (3, _) => format!("{}.filter({}, {})", list(random, d, of), variable(random, of), boolean(random, d)),
        (4, _) => {
            let (list, from) = any(random, d);
            format!("{list}.map({}, {})", variable(random, from), of_type(random, d, of))
        }
        (5, ValueType::Text) => format!("split({}, {})", text(random, d), one(random, &["''", "' '", "'a'", "t"])),
        (_, ValueType::Text) => "texts".into(),
        (_, ValueType::Bool) => "truths".into(),
        (_, ValueType::Timestamp) => "times".into(),
        _ => one(random, &["ints", "prices", "floats", "u"]).into(),
    }
}

/// A variable name that shadows an input of the same type, so that any generated body may use it.
fn variable(random: &mut RandomStream, of: ValueType) -> &'static str {
    match of {
        ValueType::Bool => "p",
        ValueType::Text => one(random, &["s", "t"]),
        ValueType::Timestamp => one(random, &["x", "y"]),
        _ => one(random, &["n", "a"]),
    }
}

pub(super) fn item(random: &mut RandomStream, depth: u64, of: ValueType) -> String {
    match one(random, &["index", "index", "min", "max"]) {
        "index" => format!("{}[{}]", list(random, depth, of), index(random)),
        extreme => format!("{extreme}({})", list(random, depth, of)),
    }
}

pub(super) fn condition(random: &mut RandomStream, depth: u64) -> String {
    let (list, of) = any(random, depth);
    match random.below(8) {
        0 | 1 => format!("({} in {list})", of_type(random, depth, of)),
        2 => format!("({} in counts)", text(random, depth)),
        3 => format!("is_null({list})"),
        4 => item(random, depth, ValueType::Bool),
        _ => {
            format!("{list}.{}({}, {})", one(random, &["exists", "all"]), variable(random, of), boolean(random, depth))
        }
    }
}

pub(super) fn numeric(random: &mut RandomStream, depth: u64) -> String {
    match random.below(7) {
        0 => format!("size({})", any(random, depth).0),
        1 => format!("counts[{}]", text(random, depth)),
        2 => format!("{}(u, v)", one(random, &["dot", "cosine"])),
        3 => format!("{}(u, [f, 0.1, {}])", one(random, &["dot", "cosine"]), number(random, depth)),
        4 => item(random, depth, ValueType::Int),
        _ => format!("{}({})", one(random, &["sum", "mean"]), list(random, depth, ValueType::Int)),
    }
}
