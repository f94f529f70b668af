//! Checks narrow and wide cells against a naive aggregation, after adding rows and after merging.

use featuregrid_protocol::plan::ExponentialDecay;
use featuregrid_protocol::time::Span;
use proptest::prelude::*;

use super::*;
use crate::aggregate::decay;

const DECAY: ExponentialDecay = ExponentialDecay { half_life: Span(1000) };

/// A row of one of five columns: a number, or none, and its place in the total order.
type Row = (usize, Option<i64>, (Timestamp, Position));

/// Rows of one partition. Timestamps often collide, so that offsets break ties.
fn rows(partition: u32) -> impl Strategy<Value = Vec<Row>> {
    let number = prop_oneof![3 => (-(1i64 << 40)..1 << 40).prop_map(Some), 1 => Just(None)];
    let time = prop_oneof![any::<i64>(), 0i64..3];
    prop::collection::vec((0usize..5, number, time), 0..60).prop_map(move |rows| {
        let place = |offset, ts| (Timestamp(ts), Position { partition: PartitionId(partition), offset });
        let rows = rows.into_iter().zip(0..);
        rows.map(|((column, number, ts), offset)| (column, number, place(offset, ts))).collect()
    })
}

fn spec() -> impl Strategy<Value = Vec<CellSpec>> {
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
    let keeps = (prop::sample::subsequence(all, 0..=8), weights).prop_map(|(some, weights)| {
        let decay = (weights != AccumulatorSet::NOTHING).then_some(DECAY);
        some.into_iter().fold(weights.decaying(decay), AccumulatorSet::and)
    });
    let spec = (any::<bool>(), keeps).prop_map(|(has_value, keeps)| match has_value {
        true => CellSpec { bad: BadRows::Invalid, keeps },
        // Rows without a value support only times and weights.
        false => CellSpec { bad: BadRows::Impossible, keeps: keeps.of_rows() },
    });
    prop::collection::vec(spec, 5)
}

/// Adds the rows of each column, all at once.
fn fill(shape: &CellShape, rows: &[Row], forms: &mut [(CellForm, Vec<u64>)]) {
    for column in 0..shape.columns() {
        let ones = rows.iter().map(|row| cell_input(shape.cell_spec(column), row, row.0 == column));
        for (form, cells) in forms.iter_mut() {
            shape.count(cells, *form, column, ones.clone());
        }
    }
}

fn cell_input(spec: CellSpec, (_, number, (ts, position)): &Row, is_of_column: bool) -> CellInput {
    let is_bad = spec.bad == BadRows::Invalid && number.is_none();
    CellInput {
        is_taken: is_of_column && !is_bad,
        is_bad: is_of_column && is_bad,
        number: number.filter(|_| is_of_column).unwrap_or_default(),
        ts: *ts,
        position: *position,
    }
}

/// Aggregates the rows one by one.
fn naive<'r>(spec: CellSpec, rows: impl Iterator<Item = &'r Row>) -> MeasureAccumulator {
    let mut expected = MeasureAccumulator::default();
    for (_, number, (ts, position)) in rows {
        let ts = *ts;
        let position = *position;
        if spec.bad == BadRows::Invalid && number.is_none() {
            expected.bad += 1;
            continue;
        }
        let number = number.filter(|_| spec.bad == BadRows::Invalid);
        expected.n += 1;
        let weight = I256::from(decay::weight(DECAY, ts));
        if spec.keeps.has(AccumulatorSet::WEIGHTS) {
            expected.weights += weight;
        }
        if let Some(number) = number {
            let when = |what, value: i128| if spec.keeps.has(what) { value } else { 0 };
            expected.sum += when(AccumulatorSet::SUM, number.into());
            expected.squares.low += when(AccumulatorSet::SQUARES, i128::from(number) * i128::from(number)) as u128;
            if spec.keeps.has(AccumulatorSet::WEIGHTED) {
                expected.weighted += weight * I256::from(number);
            }
            if spec.keeps.has(AccumulatorSet::WEIGHTED_SQUARES) {
                expected.weighted_squares += (weight * I256::from(number).pow(2)).as_u256();
            }
            if spec.keeps.has(AccumulatorSet::MIN) {
                expected.min = expected.min.min(number);
            }
            if spec.keeps.has(AccumulatorSet::MAX) {
                expected.max = expected.max.max(number);
            }
            let row = PositionedNumber { ts, position, number };
            if spec.keeps.has(AccumulatorSet::FIRST_ROW) {
                expected.first_row = Some(expected.first_row.map_or(row, |first| first.min(row)));
            }
            if spec.keeps.has(AccumulatorSet::LAST_ROW) {
                expected.last_row = expected.last_row.max(Some(row));
            }
        }
        if spec.keeps.has(AccumulatorSet::FIRST) {
            expected.first = expected.first.min(ts);
        }
        if spec.keeps.has(AccumulatorSet::LAST) {
            expected.last = expected.last.max(ts);
        }
    }
    expected
}

proptest! {
    #[test]
    fn both_forms_match_naive_aggregation(spec in spec(), left in rows(0), right in rows(1)) {
        let shape = CellShape::new(spec.clone());
        let empty = || [CellForm::Narrow, CellForm::Wide].map(|form| (form, vec![0; shape.words(form)]));
        let mut a = empty();
        let mut b = empty();
        fill(&shape, &left, &mut a);
        fill(&shape, &right, &mut b);
        for ((form, cells), (_, other)) in a.iter_mut().zip(&b) {
            shape.merge(cells, *form, other);
        }
        for (column, spec) in spec.into_iter().enumerate() {
            let rows = left.iter().chain(&right).filter(|(of, ..)| *of == column);
            let want = naive(spec, rows);
            for (form, cells) in &mut a {
                prop_assert_eq!(shape.load(cells, *form, column), want, "{:?} {}", form, column);
                prop_assert_eq!(shape.n(cells, *form, column), want.n);
                // Store and load round-trip.
                shape.store(cells, *form, column, &MeasureAccumulator::default());
                shape.store(cells, *form, column, &want);
                prop_assert_eq!(shape.load(cells, *form, column), want);
            }
        }
    }

    #[test]
    fn bulk_merge_equals_merging_one_by_one(spec in spec(), tiles in prop::collection::vec(rows(0), 0..9), times in 1usize..80) {
        let shape = CellShape::new(spec);
        for form in [CellForm::Narrow, CellForm::Wide] {
            let tile = |rows: &Vec<Row>| {
                let mut filled = [(form, vec![0; shape.words(form)])];
                fill(&shape, rows, &mut filled);
                filled[0].1.clone()
            };
            // More than one merge chunk.
            let tiles: Vec<Vec<u64>> = std::iter::repeat_n(&tiles, times).flatten().map(tile).collect();
            let mut each = vec![0; shape.words(form)];
            let mut all = vec![0; shape.words(form)];
            tiles.iter().for_each(|tile| shape.merge(&mut each, form, tile));
            let words: Vec<u64> = tiles.iter().flat_map(|tile| [&[u64::MAX][..], tile].concat()).collect();
            shape.merge_tiles(&mut all, form, &words);
            prop_assert_eq!(all, each, "{:?}", form);
        }
    }

    #[test]
    fn sums_carry_into_every_word(numbers in prop::collection::vec(prop_oneof![Just(i64::MIN), Just(i64::MAX), Just(-1)], 1..40)) {
        let spec = CellSpec { bad: BadRows::Invalid, keeps: AccumulatorSet::SUM.and(AccumulatorSet::SQUARES) };
        let shape = CellShape::new(vec![spec]);
        let mut cells = vec![0; shape.words(CellForm::Wide)];
        let mut doubled = cells.clone();
        for number in &numbers {
            let row = (0, Some(*number), (Timestamp(0), Position::default()));
            shape.count(&mut cells, CellForm::Wide, 0, std::iter::once(cell_input(spec, &row, true)));
            shape.merge(&mut doubled, CellForm::Wide, &cells);
        }
        // The k-th number was merged once for itself and once for each that came after it.
        let times = (1..=numbers.len() as i128).rev();
        let sum: i128 = numbers.iter().zip(times.clone()).map(|(number, times)| i128::from(*number) * times).sum();
        let squares = numbers.iter().zip(times).fold(SumOfSquares::default(), |sum, (number, times)| {
            (0..times).fold(sum, |sum, _| sum.plus(SumOfSquares::of(*number)))
        });
        let merged = shape.load(&doubled, CellForm::Wide, 0);
        prop_assert_eq!((merged.sum, merged.squares), (sum, squares));
    }
}
