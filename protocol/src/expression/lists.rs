//! The operations on lists, and the bounds of their lengths and work.
//!
//! An expression that yields a list has the type of its items. A list of records is the list of their indexes, and a
//! field of one is [`ListFunction::Index`] into the list of that field.

use serde::{Deserialize, Serialize};

use super::{Expression, ExpressionFunction, ExpressionKind, ValueType};
use crate::limits::LIST_ITEMS_DEFAULT;

/// A loop takes a further step for each item and this many parts of its body.
const PARTS_PER_STEP: u64 = 8;

/// Unless stated otherwise, the first argument is a list, and the result is null or bad if that is. The second argument
/// of a loop is its body.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ListFunction {
    /// The items of an input that is a list or a vector of at most this length.
    Items(u16),
    /// The list of the arguments.
    Written,
    /// The parts of a text between the occurrences of another; its characters if that is empty.
    Split,
    /// 0, 1, ... for each item.
    Indexes,
    /// A loop: the items for which the body is true.
    Filter,
    /// A loop: the body for each item. A text that is too long is bad.
    Map,
    /// The first occurrence of each item, without nulls.
    Distinct,
    /// Without arguments: the item of the loop that is this many loops further out than the innermost.
    Variable(u8),
    /// A loop: `||` over the bodies.
    Exists,
    /// A loop: `&&` over the bodies.
    All,
    /// `||` over the comparisons of each item with the second argument.
    Contains,
    /// Counts nulls too.
    Length,
    /// The item at the second argument, from 0; null outside of the list.
    Index,
    /// These four and `Distinct` skip nulls, and are bad if an item is. Floats are added in order.
    Sum,
    Mean,
    Min,
    Max,
    /// The count of the second argument in an input that is a histogram of at most this many values. It is null, and
    /// the feature OVERFLOW, if the value may be among those that are not counted individually.
    CountOf(u16),
    /// These two take two lists of floats of one length, and add in order. They are null or bad if an item is.
    Dot,
    Cosine,
}

impl ListFunction {
    #[must_use]
    pub fn call(self, arguments: Vec<Expression>, of: ValueType) -> Expression {
        Expression::call(ExpressionFunction::List(self), arguments, of)
    }
}

/// The name of the list with one field of all `records`.
#[must_use]
pub fn field_name(records: &str, field: &str) -> String {
    format!("{records}_{field}")
}

impl Expression {
    #[must_use]
    pub fn list_function(&self) -> Option<ListFunction> {
        if let ExpressionKind::Call(ExpressionFunction::List(function), _) = self.kind { Some(function) } else { None }
    }

    /// The greatest length of its result; `None` if that is a single value.
    #[must_use]
    pub fn length_max(&self) -> Option<u16> {
        match self.list_function()? {
            ListFunction::Items(max) => Some(max),
            ListFunction::Written => Some(self.arguments().len() as u16),
            ListFunction::Split => Some(LIST_ITEMS_DEFAULT),
            ListFunction::Indexes | ListFunction::Filter | ListFunction::Map | ListFunction::Distinct => {
                self.arguments().first()?.length_max()
            }
            _ => None,
        }
    }

    /// The steps of a loop with this body for one item, without those of the lists in the body.
    #[must_use]
    pub fn steps_as_body(&self) -> u64 {
        let mut parts = 0;
        self.visit(&mut |_| parts += 1);
        1 + parts / PARTS_PER_STEP
    }

    /// Its steps in the worst case. A step is one item that an operation visits.
    #[must_use]
    pub fn steps_max(&self) -> u64 {
        use ListFunction::{All, CountOf, Exists, Filter, Index, Indexes, Items, Length, Map, Split};
        let length = |list: &Self| u64::from(list.length_max().unwrap_or(0));
        let own = match (self.list_function(), self.arguments()) {
            (Some(Filter | Map | Exists | All), [list, body]) => {
                let each = body.steps_max().saturating_add(body.steps_as_body());
                return list.steps_max().saturating_add(length(list).saturating_mul(each));
            }
            (Some(CountOf(max)), _) => max.into(),
            // The parts of a text count where they are used.
            (Some(Index | Length), [list, ..]) if list.list_function() != Some(Split) => 0,
            (Some(Items(_) | Indexes), _) | (_, []) => 0,
            (_, [list, ..]) => length(list),
        };
        self.arguments().iter().map(Self::steps_max).fold(own, u64::saturating_add)
    }
}
