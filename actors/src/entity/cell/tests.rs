//! Checks that cells round-trip and that inconsistent cells are rejected.

use featuregrid_protocol::plan::ExponentialDecay;
use featuregrid_protocol::time::Span;
use proptest::prelude::*;

use super::*;
use crate::aggregate::decay;

const DECAY: ExponentialDecay = ExponentialDecay { half_life: Span(1000) };

fn keeps() -> impl Strategy<Value = AccumulatorSet> {
    let all = [
        AccumulatorSet::SUM,
        AccumulatorSet::SQUARES,
        AccumulatorSet::MIN,
        AccumulatorSet::MAX,
        AccumulatorSet::FIRST,
        AccumulatorSet::LAST,
    ];
    let all = [&all[..], &[AccumulatorSet::FIRST_ROW, AccumulatorSet::LAST_ROW]].concat();
    let weighted = AccumulatorSet::WEIGHTS.and(AccumulatorSet::WEIGHTED);
    let weights = vec![
        AccumulatorSet::NOTHING,
        AccumulatorSet::WEIGHTS,
        weighted,
        weighted.and(AccumulatorSet::WEIGHTED_SQUARES),
    ];
    let weights = prop::sample::select(weights);
    (prop::sample::subsequence(all, 0..=8), weights).prop_map(|(some, weights)| {
        let decay = (weights != AccumulatorSet::NOTHING).then_some(DECAY);
        some.into_iter().fold(weights.decaying(decay), AccumulatorSet::and)
    })
}

fn cell(keeps: AccumulatorSet, numbers: &[i64], times: &[i64]) -> MeasureAccumulator {
    let mut cell = MeasureAccumulator { n: numbers.len() as u64, bad: 3, ..MeasureAccumulator::default() };
    for (offset, (number, time)) in numbers.iter().zip(times).enumerate() {
        let position = Position { partition: PartitionId(7), offset: offset as u64 };
        let row = PositionedNumber { ts: Timestamp(*time), position, number: *number };
        if keeps.has(AccumulatorSet::FIRST_ROW) {
            cell.first_row = Some(cell.first_row.map_or(row, |first| first.min(row)));
        }
        if keeps.has(AccumulatorSet::LAST_ROW) {
            cell.last_row = cell.last_row.max(Some(row));
        }
        let weight = I256::from(decay::weight(DECAY, Timestamp(*time)));
        if keeps.has(AccumulatorSet::WEIGHTS) {
            cell.weights += weight;
        }
        if keeps.has(AccumulatorSet::WEIGHTED) {
            cell.weighted += weight * I256::from(*number);
        }
        if keeps.has(AccumulatorSet::WEIGHTED_SQUARES) {
            cell.weighted_squares += (weight * I256::from(*number).pow(2)).as_u256();
        }
        if keeps.has(AccumulatorSet::SUM) {
            cell.sum += i128::from(*number);
        }
        if keeps.has(AccumulatorSet::SQUARES) {
            cell.squares = cell.squares.plus(SumOfSquares::of(*number));
        }
        if keeps.has(AccumulatorSet::MIN) {
            cell.min = cell.min.min(*number);
        }
        if keeps.has(AccumulatorSet::MAX) {
            cell.max = cell.max.max(*number);
        }
        if keeps.has(AccumulatorSet::FIRST) {
            cell.first = cell.first.min(Timestamp(*time));
        }
        if keeps.has(AccumulatorSet::LAST) {
            cell.last = cell.last.max(Timestamp(*time));
        }
    }
    cell
}

proptest! {
    #[test]
    fn cell_round_trips(keeps in keeps(), rows in prop::collection::vec((any::<i64>(), any::<i64>()), 0..6)) {
        let (numbers, times): (Vec<i64>, Vec<i64>) = rows.into_iter().unzip();
        let spec = CellSpec { bad: BadRows::Invalid, keeps };
        let cell = cell(keeps, &numbers, &times);
        let mut out = Vec::new();
        put_cell(spec, &cell, &mut out);
        let mut input = ByteReader(&out);
        prop_assert_eq!(take_cell(spec, &mut input), Ok(cell));
        prop_assert!(input.0.is_empty());
        let magnitude = u128::from(magnitude(keeps, &cell));
        prop_assert!(cell.sum.unsigned_abs() <= magnitude.saturating_mul(cell.n.into()));
    }

    #[test]
    fn accepted_bytes_are_canonical(keeps in keeps(), bytes in prop::collection::vec(any::<u8>(), 0..40)) {
        let spec = CellSpec { bad: BadRows::Invalid, keeps };
        let mut input = ByteReader(&bytes);
        if let Ok(cell) = take_cell(spec, &mut input) {
            let mut out = Vec::new();
            put_cell(spec, &cell, &mut out);
            prop_assert_eq!(&out, &bytes[..bytes.len() - input.0.len()]);
        }
    }
}

#[test]
fn impossible_sum_of_squares_is_rejected() {
    let spec = CellSpec { bad: BadRows::Invalid, keeps: AccumulatorSet::SUM.and(AccumulatorSet::SQUARES) };
    for (squares, reads) in [(12, true), (11, false)] {
        let mut out = Vec::new();
        let squares = SumOfSquares { high: 0, low: squares };
        put_cell(spec, &MeasureAccumulator { n: 3, sum: 6, squares, ..MeasureAccumulator::default() }, &mut out);
        assert_eq!(take_cell(spec, &mut ByteReader(&out)).is_ok(), reads, "{squares:?}");
    }
}
