//! Draws the request values that a view declares, and those that a read sends.

use featuregrid_protocol::expression::{ListType, ValueType};
use featuregrid_protocol::number::NumericDomain;
use featuregrid_protocol::plan::{FieldKind, RequestValue, ViewPlan};
use featuregrid_protocol::request::TypedRequestValue;
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::value::Value;

use crate::random::RandomStream;

/// The request values that views may declare.
const REQUEST_VALUES: [(&str, FieldKind); 9] = [
    ("amount", FieldKind::Number(NumericDomain::Decimal(2))),
    ("items", FieldKind::Number(NumericDomain::Int)),
    ("country", FieldKind::Text),
    ("vip", FieldKind::Bool),
    ("at", FieldKind::Timestamp),
    ("shops", FieldKind::List(ListType { item: ValueType::Text, max: 5, is_native: true })),
    ("prices", FieldKind::List(ListType { item: ValueType::Decimal(2), max: 8, is_native: true })),
    ("query", FieldKind::Vector(3)),
    ("taste", FieldKind::Vector(3)),
];

/// Declares a random subset of the request values, in random order.
pub(super) fn declare(view: &mut ViewPlan, random: &mut RandomStream) {
    view.request.clear();
    let mut left: Vec<(&str, FieldKind)> = REQUEST_VALUES.to_vec();
    while !left.is_empty() && random.chance(880) {
        let (name, kind) = left.swap_remove(random.below(left.len() as u64) as usize);
        view.request.push(RequestValue { name: name.to_owned(), kind, records: None });
    }
}

/// Draws the request values of one read, some of them null.
pub fn draw_request_values(view: &ViewPlan, random: &mut RandomStream) -> Vec<TypedRequestValue> {
    let value = |value: &RequestValue| match value.kind {
        _ if random.chance(200) => TypedRequestValue::Null,
        FieldKind::Number(_) | FieldKind::WideDecimal(_) => TypedRequestValue::Number(match random.below(3) {
            0 => random.between(-3, 3),
            1 => random.between(-100_000, 100_000),
            _ => random.between(i64::MIN, i64::MAX),
        }),
        FieldKind::Text => TypedRequestValue::Text(["DE", "", "Ab é"][random.below(3) as usize].into()),
        FieldKind::Float => unreachable!("only tables have this type"),
        FieldKind::Vector(length) => {
            let numbers = (0..length).map(|_| random.between(-2, 2) as f32 / 3.0);
            TypedRequestValue::List(Value::Vector(numbers.collect()).into())
        }
        FieldKind::List(list) => {
            let items = (0..random.between(0, list.max.into())).map(|_| item(list.item, random));
            TypedRequestValue::List(Value::List(items.collect()).into())
        }
        FieldKind::Bool => TypedRequestValue::Bool(random.chance(500)),
        FieldKind::Timestamp => TypedRequestValue::Timestamp(Timestamp(random.between(0, 2_000_000_000_000_000))),
    };
    view.request.iter().map(value).collect()
}

/// An item of a list, which often equals a value of an event.
fn item(of: ValueType, random: &mut RandomStream) -> Value {
    let small = random.between(-2, 4);
    match of {
        _ if random.chance(100) => Value::Null,
        ValueType::Bool => Value::Bool(small > 0),
        ValueType::Int => Value::Int(small.into()),
        ValueType::Decimal(scale) => Value::Decimal { unscaled: (small * 50).into(), scale },
        ValueType::Float => Value::Float(small as f64 / 3.0),
        ValueType::Text => Value::Text(["a", "b", "a,b", "", "purchase"][random.below(5) as usize].into()),
        ValueType::Timestamp => Value::Timestamp(Timestamp(small)),
    }
}
