//! Aggregates the last n rows of a window at read time.
//!
//! The window retains its last rows individually, sorted by event time. The rows are few, so each read aggregates them
//! again, into an *accumulator* (fixed-size statistics) and a *collection* (variable-size state, such as a sketch).

use super::accumulator::{MeasureAccumulator, PositionedNumber};
use super::collection::{CollectionKind, ValueCollection};
use super::squares::SumOfSquares;

/// Aggregates the last `n` rows of `collected` into an accumulator and, if requested, a collection. `bad` counts the
/// window's rows with invalid numbers, whose positions are unknown.
pub(crate) fn last_n(
    n: u16,
    collected: Option<&ValueCollection>,
    bad: u64,
    requested: Option<CollectionKind>,
) -> (MeasureAccumulator, Option<ValueCollection>) {
    let mut rows = MeasureAccumulator { bad, ..MeasureAccumulator::default() };
    let mut collection = requested.map(CollectionKind::empty);
    let Some(ValueCollection::Rows(retained)) = collected else { return (rows, collection) };

    for item in retained.latest(n.into()).iter().map(|row| row.item()) {
        let placed = PositionedNumber { ts: item.ts, position: item.position, number: item.word };
        rows.n += 1;
        rows.sum += i128::from(item.word);
        rows.squares = rows.squares.plus(SumOfSquares::of(item.word));
        rows.min = rows.min.min(item.word);
        rows.max = rows.max.max(item.word);
        rows.first = rows.first.min(item.ts);
        rows.last = rows.last.max(item.ts);
        rows.first_row = rows.first_row.or(Some(placed));
        rows.last_row = Some(placed);
        if let Some(collection) = &mut collection {
            collection.add(&item);
        }
    }
    (rows, collection)
}
