//! Exponential decay: row weights, and the values computed from weighted sums.
//!
//! Time is divided into periods of one half-life. Instead of shrinking old weights, newer rows get larger ones: within
//! a period, the weight grows from 1 to 2. A read adds the sums of the periods, doubling them for each newer period,
//! and divides by the weight of the evaluation time.
//!
//! For example, with a half-life of one hour, a row at 10:30 has the weight 1.41. A read at 11:30 has the same weight
//! within its own period, which is one period newer and so counts double. The row contributes 1.41 / 2.82 = 0.5.
//!
//! A row's weight depends only on its own time, and all arithmetic is integral up to the final division. The result is
//! therefore the same for any order of rows.

use ethnum::{I256, U256};
use featuregrid_protocol::limits::DECAY_PERIODS_MAX;
use featuregrid_protocol::plan::ExponentialDecay;
use featuregrid_protocol::time::Timestamp;

use super::moments::WeightedMoments;
use super::{MeasureAccumulator, ratio};

/// Fractional bits of a weight, which lies in [1, 2).
const WEIGHT_BITS: u32 = 24;
/// A half-life is divided into 2^`STEP_BITS` steps.
const STEP_BITS: u32 = 20;
/// Fractional bits of the table entries. The product of two stays below 2^126.
const POWER_BITS: u32 = 62;
/// A step is looked up four bits at a time.
const NIBBLES: usize = STEP_BITS as usize / 4;
/// The age of the oldest retained row, in half-lives.
const HALVINGS: u32 = DECAY_PERIODS_MAX as u32 - 1;

/// `POWERS[nibble][digit]` is `2^(digit x 16^nibble / 2^20)` in fixed point, rounded down by a few units in the last
/// place.
const POWERS: [[u64; 16]; NIBBLES] = powers();

const fn powers() -> [[u64; 16]; NIBBLES] {
    let mut powers = [[1 << POWER_BITS; 16]; NIBBLES];
    // The highest bit of a step stands for the factor 2^(1/2), the next for 2^(1/4), and so on. Each factor is the
    // square root of the previous one.
    let mut root: u128 = 2 << POWER_BITS;
    let mut bit = STEP_BITS as usize;
    while bit > 0 {
        bit -= 1;
        root = (root << POWER_BITS).isqrt();
        // Multiply this bit's root into every entry whose digit has the bit set.
        let nibble = bit / 4;
        let digit_mask = 1 << (bit % 4);
        let mut digit: usize = 0;
        while digit < 16 {
            if digit & digit_mask != 0 {
                powers[nibble][digit] = times(powers[nibble][digit], root as u64);
            }
            digit += 1;
        }
    }
    powers
}

/// Fixed-point product, rounded down.
const fn times(left: u64, right: u64) -> u64 {
    ((left as u128 * right as u128) >> POWER_BITS) as u64
}

/// `2^(step / 2^20)` in fixed point, rounded down by less than 2^9 units in the last place.
fn power(step: u64) -> u64 {
    let factor = |nibble: usize| {
        let digit = (step >> (4 * nibble)) & 15;
        POWERS[nibble][digit as usize]
    };
    (1..NIBBLES).map(factor).fold(factor(0), times)
}

/// A row's weight within its half-life period: 2^24 at the start, almost 2^25 at the end.
#[must_use]
pub(crate) fn weight(ExponentialDecay { half_life }: ExponentialDecay, ts: Timestamp) -> u64 {
    let passed = ts.0.rem_euclid(half_life.0) as u128;
    let step = (passed << STEP_BITS) / half_life.0 as u128;
    power(step as u64) >> (POWER_BITS - WEIGHT_BITS)
}

/// A column's total over half-life periods, each weighted by its age.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DecayedColumn {
    pub(crate) column: usize,
    pub(crate) total: MeasureAccumulator,
}

impl DecayedColumn {
    pub(crate) fn empty(column: usize) -> Self {
        Self { column, total: MeasureAccumulator::default() }
    }
}

/// Adds the sums of the period `halvings` half-lives before the current one to `total`.
pub(crate) fn add(total: &mut MeasureAccumulator, cell: &MeasureAccumulator, halvings: u32) {
    total.n = total.n.saturating_add(cell.n);
    total.bad = total.bad.saturating_add(cell.bad);
    if cell.n == 0 {
        return;
    }

    // Newer periods are doubled, because halving the older ones would round.
    let doublings = HALVINGS - halvings;
    // The first two sums fit into 200 bits: 25 for a weight, 64 for a number, 64 for the row count, and the shift. A
    // square has 127 bits, so the sum of squares can saturate beyond 2^57 rows.
    total.weights += cell.weights << doublings;
    total.weighted += cell.weighted << doublings;
    let fits = cell.weighted_squares.leading_zeros() >= doublings;
    let squares = if fits { cell.weighted_squares << doublings } else { U256::MAX };
    total.weighted_squares = total.weighted_squares.saturating_add(squares);
}

/// The decayed count at `t`, from the total over all half-lives. `add` has doubled the current period `HALVINGS` times,
/// so the weight of `t` is doubled as often.
pub(super) fn count(total: &MeasureAccumulator, decay: ExponentialDecay, t: Timestamp) -> f64 {
    signed(total.weights, U256::from(weight(decay, t)) << HALVINGS)
}

/// The decayed sum at `t`.
pub(super) fn sum(total: &MeasureAccumulator, decay: ExponentialDecay, t: Timestamp, scale: u8) -> f64 {
    signed(total.weighted, (U256::from(weight(decay, t)) << HALVINGS) * ten_to(scale))
}

/// The weighted mean, which is independent of the time. Requires at least one row.
pub(super) fn mean(total: &MeasureAccumulator, scale: u8) -> f64 {
    signed(total.weighted, total.weights.unsigned_abs() * ten_to(scale))
}

/// The weighted variance. Requires at least one row.
pub(super) fn variance(total: &MeasureAccumulator, scale: u8) -> f64 {
    WeightedMoments::decayed(total).variance(scale)
}

fn ten_to(scale: u8) -> U256 {
    U256::from(10u128.pow(scale.into()))
}

/// The correctly rounded ratio for a signed numerator.
fn signed(numerator: I256, denominator: U256) -> f64 {
    let magnitude = ratio::wide(numerator.unsigned_abs(), denominator);
    if numerator < 0 { -magnitude } else { magnitude }
}

#[cfg(test)]
mod tests {
    use featuregrid_protocol::time::Span;
    use proptest::prelude::*;

    use super::*;

    /// A step is a microsecond long.
    const STEPS: ExponentialDecay = ExponentialDecay { half_life: Span(1 << STEP_BITS) };

    #[test]
    fn every_weight_is_the_power_rounded_down() {
        let lost = POWER_BITS - WEIGHT_BITS;
        for step in 1..1 << STEP_BITS {
            let power = power(step);
            // The truncation error does not change the weight.
            assert_eq!(power >> lost, (power + (1 << 9)) >> lost, "step {step}");
        }
        let of = |ts| weight(STEPS, Timestamp(ts));
        // 2^24, 2^24.5, 2^(25 - 2^-20)
        assert_eq!([of(0), of(1 << 19), of(-1)], [1 << 24, 23_726_566, 33_554_409]);
    }

    #[test]
    fn power_matches_exp2() {
        for step in [1u64, 2, 15, 16, 0xfffff, 0x80000, 0x12345, 0xedcba] {
            let wanted = (step as f64 / 2f64.powi(20)).exp2();
            let is = power(step) as f64 / 2f64.powi(62);
            assert!((is / wanted - 1.0).abs() < 1e-15, "{step}");
        }
    }

    proptest! {
        #[test]
        fn cells_are_added_by_their_half_lives(rows in prop::collection::vec((any::<i64>(), 0u32..48), 1..9)) {
            let mut total = MeasureAccumulator::default();
            let mut wanted = (I256::ZERO, I256::ZERO, U256::ZERO);
            for (number, halvings) in &rows {
                let weights = I256::from(1 << 24);
                let weighted = weights * I256::from(*number);
                let square = U256::from(number.unsigned_abs()).pow(2);
                let weighted_squares = square << 24;
                let cell = MeasureAccumulator { n: 1, weights, weighted, weighted_squares, ..MeasureAccumulator::default() };
                add(&mut total, &cell, *halvings);
                wanted.0 += weights << (47 - halvings);
                wanted.1 += (weights << (47 - halvings)) * I256::from(*number);
                wanted.2 += square << (24 + 47 - halvings);
            }
            let sums = (total.weights, total.weighted, total.weighted_squares);
            prop_assert_eq!((total.n, sums), (rows.len() as u64, wanted));
            let least = rows.iter().map(|(number, _)| *number).min().unwrap() as f64;
            let most = rows.iter().map(|(number, _)| *number).max().unwrap() as f64;
            prop_assert!((least..=most).contains(&mean(&total, 0)));
            prop_assert!((0.0..=((most - least) / 2.0).powi(2) * 1.000_001).contains(&variance(&total, 0)));
        }
    }
}
