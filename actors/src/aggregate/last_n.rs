//! Aggregates the last n rows of a window at read time.
//!
//! The collected rows are few and already in the total order, so each read rebuilds accumulator and collection from
//! them.

use super::accumulator::{Accumulator, Placed};
use super::collection::{Collection, Collects};
use super::squares::Squares;

/// Aggregates the last `n` rows of `collected` into an accumulator and, if requested, a collection. `bad` counts the
/// window's rows with invalid numbers, whose positions are unknown.
pub(crate) fn last_n(
    n: u8,
    collected: Option<&Collection>,
    bad: u64,
    asked: Option<Collects>,
) -> (Accumulator, Option<Collection>) {
    let mut rows = Accumulator { bad, ..Accumulator::default() };
    let mut collection = asked.map(Collects::nothing);
    let Some(Collection::Rows(kept)) = collected else { return (rows, collection) };
    let latest_first = kept.in_order().take(n.into());
    for item in latest_first.map(|row| row.item()) {
        let placed = Placed { ts: item.ts, position: item.position, number: item.word };
        rows.n += 1;
        rows.sum += i128::from(item.word);
        rows.squares = rows.squares.plus(Squares::of(item.word));
        rows.min = rows.min.min(item.word);
        rows.max = rows.max.max(item.word);
        rows.first = rows.first.min(item.ts);
        rows.last = rows.last.max(item.ts);
        rows.first_row = Some(placed);
        rows.last_row = rows.last_row.or(Some(placed));
        if let Some(collection) = &mut collection {
            collection.add(&item);
        }
    }
    (rows, collection)
}
