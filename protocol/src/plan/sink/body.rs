//! The JSON that an HTTP sink sends in place of its record.
//!
//! A sink's record is a list of values, and a slot is a position in that list.

use super::SlotIndex;
use crate::expression::Expression;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BodyTemplate<Leaf = BodyValue> {
    Null,
    Value(Leaf),
    List(Vec<Self>),
    /// The members of an object, in the order of the definitions.
    Map(Vec<(String, Self)>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BodyValue {
    /// The value of a slot, which may have any type, including a list or a histogram.
    Slot(SlotIndex),
    /// An expression whose inputs are slot indexes.
    Computed(Expression),
}

impl<Leaf> BodyTemplate<Leaf> {
    /// Replaces each leaf, in order.
    pub fn map<Other>(&self, replace: &mut impl FnMut(&Leaf) -> BodyTemplate<Other>) -> BodyTemplate<Other> {
        match self {
            Self::Null => BodyTemplate::Null,
            Self::Value(leaf) => replace(leaf),
            Self::List(items) => BodyTemplate::List(items.iter().map(|item| item.map(replace)).collect()),
            Self::Map(members) => {
                BodyTemplate::Map(members.iter().map(|(name, member)| (name.clone(), member.map(replace))).collect())
            }
        }
    }
}
