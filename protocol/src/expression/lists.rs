//! The operations on lists, and the bounds of their lengths and work.
//!
//! An expression that yields a list has the type of its items. A list of records is stored as one list for each field.
//! An expression represents each record by its index, and reads a field with [`ListFunction::Index`].
//!
//! A *bad* value is the result of an invalid operation, such as an overflow, and behaves like null.

use serde::{Deserialize, Serialize};

use super::{Expression, ExpressionFunction, ExpressionKind, ValueType};
use crate::format_level::FormatLevel;
use crate::limits::LIST_ITEMS_DEFAULT;

/// For each item, a loop costs one extra step per this many nodes of its body.
const PARTS_PER_STEP: u64 = 8;
const COMPARED_ITEMS_MAX: usize = 16;

/// An operation on lists. Unless stated otherwise, the first argument is a list, and a null or bad list yields a null
/// or bad result. The second argument of a loop is its body.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ListFunction {
    /// The items of an input that is a list or a vector of at most this length.
    Items(u16),
    /// The list of the arguments.
    Written,
    /// Splits a text at each occurrence of a separator, or into characters if the separator is empty.
    Split,
    /// 0, 1, ... for each item.
    Indexes,
    /// A loop: the items for which the body is true.
    Filter,
    /// A loop: the body for each item. A text that is too long is bad.
    Map,
    /// The first occurrence of each item, without nulls.
    Distinct,
    /// The current item of an enclosing loop, where 0 is the innermost loop. Takes no arguments.
    Variable(u8),
    /// A loop: `||` over the bodies.
    Exists,
    /// A loop: `&&` over the bodies.
    All,
    /// `||` over the comparisons of each item with the second argument.
    Contains,
    /// The number of items, including nulls.
    Length,
    /// The item at the second argument, from 0; null outside of the list.
    Index,
    /// `Sum`, `Mean`, `Min`, `Max` and `Distinct` skip nulls, and are bad if any item is bad. Floats are added in
    /// order.
    Sum,
    Mean,
    Min,
    Max,
    /// The count of the second argument in a histogram input of at most this many values. If the value may be among
    /// those that are not counted individually, the result is null and the feature gets the status OVERFLOW.
    CountOf(u16),
    /// `Dot` and `Cosine` take two float lists of equal length, and add in order. A null or bad item yields a null or
    /// bad result.
    Dot,
    Cosine,
}

/// How many parts a `split` may have before it is invalid. Its steps are always estimated as for a short one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SplitLimit {
    /// [`LIST_ITEMS_DEFAULT`] parts.
    Short,
    /// Only the length of the text is limited.
    Long,
}

impl SplitLimit {
    #[must_use]
    pub fn of_events(level: FormatLevel) -> Self {
        if level >= FormatLevel::LONG_SPLITS { Self::Long } else { Self::Short }
    }

    /// A list that a feature returns must not be longer than its type says.
    #[must_use]
    pub fn of_result(formula: &Expression) -> Self {
        if formula.length_max().is_some() { Self::Short } else { Self::Long }
    }

    #[must_use]
    pub fn allows(self, parts: usize) -> bool {
        self == Self::Long || parts <= usize::from(LIST_ITEMS_DEFAULT)
    }
}

/// How the literals of an [`Expression::long_list`] count towards the steps of a loop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LongListCost {
    Searched,
    /// As in release 0.3.0, which must be able to compile all definitions below format level 5.
    Compared,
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

    /// The maximum length of the resulting list; `None` if the result is a single value.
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

    /// The literals after `in`, if they are so many that they are searched instead of compared one by one.
    #[must_use]
    pub fn long_list(&self) -> Option<&[Self]> {
        let ExpressionKind::Call(ExpressionFunction::In, sides) = &self.kind else { return None };
        sides.get(1..).filter(|items| items.len() > COMPARED_ITEMS_MAX)
    }

    /// The steps per item of a loop that has this expression as its body, excluding list operations inside the body.
    #[must_use]
    pub fn steps_as_body(&self, long_lists: LongListCost) -> u64 {
        let mut parts = 0;
        let mut searched = 0;
        self.visit(&mut |part| {
            parts += 1;
            searched += part.long_list().map_or(0, |items| items.len() as u64);
        });
        match long_lists {
            LongListCost::Searched => 1 + (parts - searched) / PARTS_PER_STEP,
            LongListCost::Compared => 1 + parts / PARTS_PER_STEP,
        }
    }

    /// The worst-case number of steps to evaluate the expression. A step is one item that an operation visits.
    #[must_use]
    pub fn steps_max(&self, long_lists: LongListCost) -> u64 {
        use ListFunction::{All, CountOf, Exists, Filter, Index, Indexes, Items, Length, Map, Split};
        let length = |list: &Self| u64::from(list.length_max().unwrap_or(0));

        // A loop evaluates its list, and then its body for each item.
        if let (Some(Filter | Map | Exists | All), [list, body]) = (self.list_function(), self.arguments()) {
            let steps_per_item = body.steps_max(long_lists).saturating_add(body.steps_as_body(long_lists));
            return list.steps_max(long_lists).saturating_add(length(list).saturating_mul(steps_per_item));
        }

        // Any other expression costs its own steps plus those of its arguments.
        let direct_steps = match (self.list_function(), self.arguments()) {
            (Some(CountOf(max)), _) => max.into(),
            // Indexing and length are free, except on `Split`, whose parts are charged to the operation that uses them.
            (Some(Index | Length), [list, ..]) if list.list_function() != Some(Split) => 0,
            (Some(Items(_) | Indexes), _) | (_, []) => 0,
            // Any other call visits each item of its first argument, which costs nothing if that is a single value.
            (_, [list, ..]) => length(list),
        };
        self.arguments().iter().map(|argument| argument.steps_max(long_lists)).fold(direct_steps, u64::saturating_add)
    }
}
