//! The functions of lists, in terms of those of single values: `exists` is `||`, and `sum` is `+`.

use std::cmp::Ordering;

use featuregrid_protocol::expression::{CompareOp, ExpressionFunction, ListFunction, ValueType};

use super::ReferenceValue::{self, Bad, Bool, Float, Histogram, List, Null, Number, Text};
use super::{extreme, geometry, text};

pub(super) fn is_loop(function: ListFunction) -> bool {
    matches!(function, ListFunction::Filter | ListFunction::Map | ListFunction::Exists | ListFunction::All)
}

pub(super) fn run_loop(
    function: ListFunction,
    list: ReferenceValue,
    body: impl Fn(&ReferenceValue) -> ReferenceValue,
) -> ReferenceValue {
    match (function, list) {
        (ListFunction::Filter, List(items)) => {
            List(items.into_iter().filter(|item| body(item) == Bool(true)).collect())
        }
        (ListFunction::Map, List(items)) => List(items.iter().map(|item| body(item).bounded()).collect()),
        (ListFunction::Exists, List(items)) => condition(&ExpressionFunction::Or, items.iter().map(body).collect()),
        (ListFunction::All, List(items)) => condition(&ExpressionFunction::And, items.iter().map(body).collect()),
        (ListFunction::Exists | ListFunction::All, _) => Null,
        (_, absent) => absent,
    }
}

/// A function that is no loop. `of` is the type of the items of its first argument.
pub(super) fn apply(function: ListFunction, mut values: Vec<ReferenceValue>, of: ValueType) -> ReferenceValue {
    match (function, values.as_slice()) {
        (ListFunction::Items(_), _) => values.remove(0),
        (ListFunction::Written, _) => List(values.into_iter().map(ReferenceValue::bounded).collect()),
        (ListFunction::Contains, [list, value]) => run_loop(ListFunction::Exists, list.clone(), |item| {
            condition(&ExpressionFunction::Compare(CompareOp::Eq), vec![item.clone(), value.clone()])
        }),
        (ListFunction::CountOf(_), [histogram, value]) => count_of(histogram, value).unwrap_or(Null),
        _ if values.contains(&Null) => Null,
        _ if values.contains(&Bad) => Bad,
        (ListFunction::Split, [Text(whole), Text(separator)]) => {
            text::split(whole, separator).map_or(Bad, |parts| List(parts.into_iter().map(Text).collect()))
        }
        (ListFunction::Indexes, [List(items)]) => List((0..items.len() as i128).map(Number).collect()),
        (ListFunction::Length, [List(items)]) => Number(items.len() as i128),
        (ListFunction::Index, [List(items), Number(index)]) => {
            usize::try_from(*index).ok().and_then(|index| items.get(index)).cloned().unwrap_or(Null)
        }
        (ListFunction::Dot, [List(left), List(right)]) => product(left, right, geometry::dot),
        (ListFunction::Cosine, [List(left), List(right)]) => product(left, right, geometry::cosine),
        (_, [List(items)]) if items.contains(&Bad) => Bad,
        (_, [List(items)]) => aggregate(function, items.iter().filter(|item| **item != Null).cloned().collect(), of),
        _ => unreachable!("{function:?} does not take {values:?}"),
    }
}

/// `None` if the histogram may have lost the count.
pub(super) fn count_of(histogram: &ReferenceValue, value: &ReferenceValue) -> Option<ReferenceValue> {
    let Histogram { counts, is_complete } = histogram else { return Some(Null) };
    match counts.iter().find(|(counted, _)| counted == value) {
        Some((_, count)) => Some(Number((*count).into())),
        None if value.is_absent() => Some(Null),
        None => is_complete.then_some(Number(0)),
    }
}

fn condition(function: &ExpressionFunction, values: Vec<ReferenceValue>) -> ReferenceValue {
    super::apply(function, values, &[], ValueType::Bool)
}

/// All items are present.
fn aggregate(function: ListFunction, items: Vec<ReferenceValue>, of: ValueType) -> ReferenceValue {
    let whole = |number: usize| if of == ValueType::Float { Float(number as f64) } else { Number(number as i128) };
    let add = |sum, item| super::apply(&ExpressionFunction::Add, vec![sum, item], &[of, of], of);
    match function {
        ListFunction::Distinct => {
            let firsts = (0..items.len()).filter(|at| !items[..*at].contains(&items[*at]));
            List(firsts.map(|at| items[at].clone()).collect())
        }
        ListFunction::Min => extreme(&items, Ordering::Less).unwrap_or(Null),
        ListFunction::Max => extreme(&items, Ordering::Greater).unwrap_or(Null),
        ListFunction::Sum => items.into_iter().fold(whole(0), add),
        ListFunction::Mean if items.is_empty() => Null,
        ListFunction::Mean => {
            let count = whole(items.len());
            let sum = aggregate(ListFunction::Sum, items, of);
            super::apply(&ExpressionFunction::Divide, vec![sum, count], &[of, ValueType::Int], ValueType::Float)
        }
        _ => unreachable!("{function:?} is no aggregate"),
    }
}

fn product(
    left: &[ReferenceValue],
    right: &[ReferenceValue],
    multiply: fn(&[f64], &[f64]) -> Option<f64>,
) -> ReferenceValue {
    if left.contains(&Null) || right.contains(&Null) {
        return Null;
    }
    let floats = |items: &[ReferenceValue]| -> Option<Vec<f64>> {
        items.iter().map(|item| if let Float(float) = item { Some(*float) } else { None }).collect()
    };
    floats(left).zip(floats(right)).and_then(|(left, right)| multiply(&left, &right)).map_or(Bad, Float)
}
