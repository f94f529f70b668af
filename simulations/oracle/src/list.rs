//! List operators: first n, last n, last n distinct, and ordering by rank.

use featuregrid_protocol::time::Timestamp;

use crate::item::ReferenceItem;
use crate::judge::{ReferenceInput, ReferencePlace};

/// An input and its place in the total order.
pub(crate) type OrderedInput = (Timestamp, ReferencePlace, ReferenceInput);

/// The `n` earliest items, earliest first; `items` are in the total order.
pub(crate) fn first(items: &[ReferenceItem], n: u8) -> Vec<ReferenceItem> {
    items.iter().take(n.into()).cloned().collect()
}

/// The `n` latest items, latest first.
pub(crate) fn last(items: &[ReferenceItem], n: u8) -> Vec<ReferenceItem> {
    items.iter().rev().take(n.into()).cloned().collect()
}

/// The `n` most recently seen distinct items, latest first.
pub(crate) fn last_distinct(items: &[ReferenceItem], n: u8) -> Vec<ReferenceItem> {
    let is_latest = |at: usize| !items[at + 1..].contains(&items[at]);
    let latest = (0..items.len()).rev().filter(|at| is_latest(*at));
    latest.take(n.into()).map(|at| items[at].clone()).collect()
}

/// All items by rank, ties in the total order; `rows` are in that order.
pub(crate) fn ranked(rows: &[OrderedInput]) -> Vec<&ReferenceItem> {
    let rank = |(.., input): &'_ OrderedInput| if let ReferenceInput::Ranked(rank, _) = input { *rank } else { 0 };
    let mut sorted: Vec<&OrderedInput> = rows.iter().collect();
    // The sort is stable.
    sorted.sort_by_key(|row| rank(row));
    sorted
        .into_iter()
        .filter_map(|(.., input)| if let ReferenceInput::Ranked(_, item) = input { Some(item) } else { None })
        .collect()
}
