//! List operators: first n, last n, last n distinct, and ordering by rank.

use featuregrid_protocol::row::Position;
use featuregrid_protocol::time::Timestamp;

use crate::item::Item;
use crate::judge::Input;

/// An input and its place in the total order.
pub(crate) type Placed = (Timestamp, Position, Input);

/// The `n` earliest items, earliest first; `items` are in the total order.
pub(crate) fn first(items: &[Item], n: u8) -> Vec<Item> {
    items.iter().take(n.into()).cloned().collect()
}

/// The `n` latest items, latest first.
pub(crate) fn last(items: &[Item], n: u8) -> Vec<Item> {
    items.iter().rev().take(n.into()).cloned().collect()
}

/// The `n` most recently seen distinct items, latest first.
pub(crate) fn last_distinct(items: &[Item], n: u8) -> Vec<Item> {
    let is_latest = |at: usize| !items[at + 1..].contains(&items[at]);
    let latest = (0..items.len()).rev().filter(|at| is_latest(*at));
    latest.take(n.into()).map(|at| items[at].clone()).collect()
}

/// All items by rank, ties in the total order; `rows` are in that order.
pub(crate) fn ranked(rows: &[Placed]) -> Vec<&Item> {
    let rank = |(.., input): &'_ Placed| if let Input::Ranked(rank, _) = input { *rank } else { 0 };
    let mut sorted: Vec<&Placed> = rows.iter().collect();
    // The sort is stable.
    sorted.sort_by_key(|row| rank(row));
    sorted
        .into_iter()
        .filter_map(|(.., input)| if let Input::Ranked(_, item) = input { Some(item) } else { None })
        .collect()
}
