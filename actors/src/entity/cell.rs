//! The canonical encoding of a cell: the fixed-size statistics of one column over one time slice. Only the statistics
//! that the column tracks are written.
//!
//! ```text
//! n                (nothing follows where the measure has no value and n is 0); a count of changing rows adds
//!                  its uncertain rows times 2^64, of which there are none below format level 5
//! bad              only if the measure has a value
//! n = 1            the number, the time, and partition and offset: each only if a tracked statistic needs it
//! n > 1            sum (signed), squares (high, low), min, max, first, last (signed), first row, last row;
//!                  a row is its time, partition, offset and number
//! n > 0            finally the decayed sums: weights, weighted (signed high and low 128 bits), weighted squares
//!                  (high and low 128 bits)
//! ```
//!
//! A *measure* is what a column aggregates. The measure of a plain count has no value. `first` and `last` are only the
//! oldest and the newest event time, while `first_row` and `last_row` also have the position and number of these rows.
//!
//! `n` counts the valid rows, and `bad` the invalid ones. `keeps` is the set of tracked statistics: `and` is the union
//! of two sets, and `has` tests for all members of a set.

use ethnum::{I256, U256};
use featuregrid_protocol::ids::PartitionId;
use featuregrid_protocol::plan::AccumulatorSet;
use featuregrid_protocol::row::Position;
use featuregrid_protocol::time::Timestamp;

use crate::aggregate::{BadRows, CellSpec, MeasureAccumulator, PositionedNumber, SumOfSquares};
use featuregrid_protocol::varint::{ByteReader, CorruptState, put, put_signed};

/// Accumulators of numbers. For a single row, one number determines them all.
const NUMBERS: AccumulatorSet =
    AccumulatorSet::SUM.and(AccumulatorSet::SQUARES).and(AccumulatorSet::MIN).and(AccumulatorSet::MAX).and(ROWS);
/// First and last row, which are equal for a single row.
const ROWS: AccumulatorSet = AccumulatorSet::FIRST_ROW.and(AccumulatorSet::LAST_ROW);
/// The accumulators that need a row's time: `FIRST` and `LAST` (together `AccumulatorSet::TIMES`), and both rows.
const TIMES_AND_ROWS: AccumulatorSet = AccumulatorSet::TIMES.and(ROWS);

/// Appends the accumulators that the column tracks.
pub(super) fn put_cell(tracked: CellSpec, cell: &MeasureAccumulator, out: &mut Vec<u8>) {
    match tracked.bad {
        BadRows::Impossible => put(out, cell.n.into()),
        BadRows::Invalid => {
            put(out, cell.n.into());
            put(out, cell.bad.into());
        }
        // Without bad rows, these have the encoding of `Impossible`, with which earlier releases stored them.
        BadRows::Uncertain | BadRows::Undecided => put(out, u128::from(cell.bad) << 64 | u128::from(cell.n)),
    }

    match cell.n {
        0 => {}
        1 => {
            if let Some(number) = only_number(tracked.keeps, cell) {
                put_signed(out, number);
            }
            if let Some(time) = only_time(tracked.keeps, cell) {
                put_signed(out, time.0.into());
            }
            if let Some(PositionedNumber { position, .. }) = cell.first_row.or(cell.last_row) {
                put_position(position, out);
            }
        }
        _ => put_many(tracked.keeps, cell, out),
    }
    if cell.n > 0 {
        put_weights(tracked.keeps, cell, out);
    }
}

fn put_weights(keeps: AccumulatorSet, cell: &MeasureAccumulator, out: &mut Vec<u8>) {
    if keeps.has(AccumulatorSet::WEIGHTS) {
        // Fewer than 2^64 weights, each below 2^25, always fit into the low 128 bits.
        put(out, *cell.weights.low() as u128);
    }
    if keeps.has(AccumulatorSet::WEIGHTED) {
        put_signed(out, *cell.weighted.high());
        put(out, *cell.weighted.low() as u128);
    }
    if keeps.has(AccumulatorSet::WEIGHTED_SQUARES) {
        put(out, *cell.weighted_squares.high());
        put(out, *cell.weighted_squares.low());
    }
}

fn put_many(keeps: AccumulatorSet, cell: &MeasureAccumulator, out: &mut Vec<u8>) {
    if keeps.has(AccumulatorSet::SUM) {
        put_signed(out, cell.sum);
    }
    if keeps.has(AccumulatorSet::SQUARES) {
        put(out, cell.squares.high.into());
        put(out, cell.squares.low);
    }

    let words = [
        (AccumulatorSet::MIN, cell.min),
        (AccumulatorSet::MAX, cell.max),
        (AccumulatorSet::FIRST, cell.first.0),
        (AccumulatorSet::LAST, cell.last.0),
    ];
    for (_, word) in words.into_iter().filter(|(what, _)| keeps.has(*what)) {
        put_signed(out, word.into());
    }
    for PositionedNumber { ts, position, number } in [cell.first_row, cell.last_row].into_iter().flatten() {
        put_signed(out, ts.0.into());
        put_position(position, out);
        put_signed(out, number.into());
    }
}

fn put_position(position: Position, out: &mut Vec<u8>) {
    put(out, position.partition.0.into());
    put(out, position.offset.into());
}

fn take_position(input: &mut ByteReader<'_>) -> Result<Position, CorruptState> {
    Ok(Position { partition: PartitionId(input.small()?), offset: input.small()? })
}

/// The number of a single-row cell. If only the square is tracked, its root is used: the lost sign is never needed.
fn only_number(keeps: AccumulatorSet, cell: &MeasureAccumulator) -> Option<i128> {
    let tracked = [
        (AccumulatorSet::SUM, cell.sum),
        (AccumulatorSet::MIN, cell.min.into()),
        (AccumulatorSet::MAX, cell.max.into()),
        (AccumulatorSet::FIRST_ROW, cell.first_row.map_or(0, |row| row.number.into())),
        (AccumulatorSet::LAST_ROW, cell.last_row.map_or(0, |row| row.number.into())),
        (AccumulatorSet::SQUARES, cell.squares.low.isqrt() as i128),
    ];
    tracked.into_iter().find(|(what, _)| keeps.has(*what)).map(|(_, number)| number)
}

/// The time of a single-row cell, if any tracked statistic has it.
fn only_time(keeps: AccumulatorSet, cell: &MeasureAccumulator) -> Option<Timestamp> {
    if keeps.has(AccumulatorSet::FIRST) {
        Some(cell.first)
    } else if keeps.has(AccumulatorSet::LAST) {
        Some(cell.last)
    } else {
        cell.first_row.or(cell.last_row).map(|row| row.ts)
    }
}

/// Inverse of [`put_cell`].
pub(super) fn take_cell(
    CellSpec { bad, keeps }: CellSpec,
    input: &mut ByteReader<'_>,
) -> Result<MeasureAccumulator, CorruptState> {
    let mut cell = MeasureAccumulator::default();
    match bad {
        BadRows::Impossible => cell.n = input.small()?,
        BadRows::Invalid => {
            cell.n = input.small()?;
            cell.bad = input.small()?;
        }
        BadRows::Uncertain | BadRows::Undecided => {
            let counts = input.unsigned()?;
            cell.n = counts as u64;
            cell.bad = (counts >> 64) as u64;
        }
    }

    match cell.n {
        0 => {}
        1 => take_one(keeps, input, &mut cell)?,
        _ => take_many(keeps, input, &mut cell)?,
    }
    if cell.n > 0 {
        take_weights(keeps, input, &mut cell)?;
    }
    Ok(cell)
}

/// Whether a snapshot would restore the cell as it is.
pub(super) fn is_possible(spec: CellSpec, cell: &MeasureAccumulator, buffer: &mut Vec<u8>) -> bool {
    buffer.clear();
    put_cell(spec, cell, buffer);
    take_cell(spec, &mut ByteReader(buffer)).is_ok_and(|restored| restored == *cell)
}

/// Reads the decayed sums, and rejects those that are impossible for the row count. A row's weight lies in
/// `2^24..2^25`, the magnitude of its number is at most 2^63, and its square at most 2^126.
fn take_weights(
    keeps: AccumulatorSet,
    input: &mut ByteReader<'_>,
    cell: &mut MeasureAccumulator,
) -> Result<(), CorruptState> {
    if keeps.has(AccumulatorSet::WEIGHTS) {
        let weights = input.unsigned()?;
        if !(u128::from(cell.n) << 24..u128::from(cell.n) << 25).contains(&weights) {
            return Err(CorruptState("a sum of weights does not match the count"));
        }
        cell.weights = I256::from(weights);
    }
    if keeps.has(AccumulatorSet::WEIGHTED) {
        cell.weighted = I256::from_words(input.signed()?, input.unsigned()? as i128);
        if cell.weighted.unsigned_abs() > U256::from(cell.n) << (25 + 63) {
            return Err(CorruptState("a weighted sum does not match the count"));
        }
    }
    if keeps.has(AccumulatorSet::WEIGHTED_SQUARES) {
        cell.weighted_squares = U256::from_words(input.unsigned()?, input.unsigned()?);
        if cell.weighted_squares > U256::from(cell.n) << (25 + 126) {
            return Err(CorruptState("a weighted sum of squares does not match the count"));
        }
    }
    Ok(())
}

/// Reads the only row of a cell, and derives all tracked statistics from that row.
fn take_one(
    keeps: AccumulatorSet,
    input: &mut ByteReader<'_>,
    cell: &mut MeasureAccumulator,
) -> Result<(), CorruptState> {
    let mut row = PositionedNumber { ts: Timestamp::MIN, position: Position::default(), number: 0 };
    if keeps.intersection(NUMBERS) != AccumulatorSet::NOTHING {
        let number = input.word()?;
        if keeps.intersection(NUMBERS) == AccumulatorSet::SQUARES && number < 0 {
            return Err(CorruptState("a root is negative"));
        }
        row.number = number;
        if keeps.has(AccumulatorSet::SUM) {
            cell.sum = number.into();
        }
        if keeps.has(AccumulatorSet::SQUARES) {
            cell.squares = SumOfSquares::of(number);
        }
        if keeps.has(AccumulatorSet::MIN) {
            cell.min = number;
        }
        if keeps.has(AccumulatorSet::MAX) {
            cell.max = number;
        }
    }

    if keeps.intersection(TIMES_AND_ROWS) != AccumulatorSet::NOTHING {
        let time = Timestamp(input.word()?);
        row.ts = time;
        if keeps.has(AccumulatorSet::FIRST) {
            cell.first = time;
        }
        if keeps.has(AccumulatorSet::LAST) {
            cell.last = time;
        }
    }

    if keeps.intersection(ROWS) != AccumulatorSet::NOTHING {
        row.position = take_position(input)?;
    }
    cell.first_row = keeps.has(AccumulatorSet::FIRST_ROW).then_some(row);
    cell.last_row = keeps.has(AccumulatorSet::LAST_ROW).then_some(row);
    Ok(())
}

fn take_many(
    keeps: AccumulatorSet,
    input: &mut ByteReader<'_>,
    cell: &mut MeasureAccumulator,
) -> Result<(), CorruptState> {
    if keeps.has(AccumulatorSet::SUM) {
        cell.sum = input.signed()?;
    }
    if keeps.has(AccumulatorSet::SQUARES) {
        cell.squares = SumOfSquares { high: input.small()?, low: input.unsigned()? };
    }
    if keeps.has(AccumulatorSet::MIN) {
        cell.min = input.word()?;
    }
    if keeps.has(AccumulatorSet::MAX) {
        cell.max = input.word()?;
    }
    if keeps.has(AccumulatorSet::FIRST) {
        cell.first = Timestamp(input.word()?);
    }
    if keeps.has(AccumulatorSet::LAST) {
        cell.last = Timestamp(input.word()?);
    }
    if keeps.has(AccumulatorSet::FIRST_ROW) {
        cell.first_row = Some(take_row(input)?);
    }
    if keeps.has(AccumulatorSet::LAST_ROW) {
        cell.last_row = Some(take_row(input)?);
    }
    check(keeps, cell)
}

fn take_row(input: &mut ByteReader<'_>) -> Result<PositionedNumber, CorruptState> {
    Ok(PositionedNumber { ts: Timestamp(input.word()?), position: take_position(input)?, number: input.word()? })
}

/// Rejects a cell that no set of rows can produce, since reads assume consistency.
fn check(keeps: AccumulatorSet, cell: &MeasureAccumulator) -> Result<(), CorruptState> {
    let n = i128::from(cell.n);
    // An untracked extreme imposes no bound.
    let low = if keeps.has(AccumulatorSet::MIN) { cell.min } else { i64::MIN };
    let high = if keeps.has(AccumulatorSet::MAX) { cell.max } else { i64::MAX };
    let are_rows_swapped = keeps.has(ROWS) && cell.first_row >= cell.last_row;
    let are_times_swapped = keeps.has(AccumulatorSet::TIMES) && cell.first > cell.last;
    if low > high || are_rows_swapped || are_times_swapped {
        return Err(CorruptState("a minimum is larger than the maximum"));
    }

    if keeps.has(AccumulatorSet::SUM) && !(i128::from(low) * n..=i128::from(high) * n).contains(&cell.sum) {
        return Err(CorruptState("a sum does not match minimum and maximum"));
    }
    if keeps.has(AccumulatorSet::SQUARES) {
        // `i64::MIN` is the number with the largest square.
        let most = SumOfSquares::of(i64::MIN).times(cell.n);
        // For a given sum, the squares are smallest if all numbers are equal.
        let least = if keeps.has(AccumulatorSet::SUM) {
            SumOfSquares::least(cell.sum, cell.n)
        } else {
            SumOfSquares::default()
        };
        if cell.squares > most || cell.squares < least {
            return Err(CorruptState("a sum of squares does not match the sum"));
        }
    }
    Ok(())
}

/// A number `m` such that `|sum| <= n x m` and `squares <= n x m^2`. The caller uses `m` to rule out overflow.
pub(super) fn magnitude(keeps: AccumulatorSet, cell: &MeasureAccumulator) -> u64 {
    // Only sums can overflow.
    if cell.n == 0 || !(keeps.has(AccumulatorSet::SUM) || keeps.has(AccumulatorSet::SQUARES)) {
        return 0;
    }
    if keeps.has(AccumulatorSet::MIN.and(AccumulatorSet::MAX)) {
        // The bitwise OR is at least as large as either operand.
        return cell.min.unsigned_abs() | cell.max.unsigned_abs();
    }

    // Without the extremes, solve both inequalities for `m`, rounding up.
    let of_sum = cell.sum.unsigned_abs().div_ceil(cell.n.into());
    let of_squares = match cell.squares.high {
        0 => cell.squares.low.div_ceil(cell.n.into()).isqrt() + 1,
        _ => u128::MAX,
    };
    u64::try_from(of_sum.max(of_squares)).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests;
