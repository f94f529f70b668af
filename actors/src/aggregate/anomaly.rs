//! Counts anomalies: numbers more than `k` standard deviations from the mean of a baseline.
//!
//! The test uses integers and never rounds. With the baseline's weight `W`, sum `S` and sum of squares `Q`, a number
//! `x` is an anomaly if `(W x - S)^2 > k^2 (W Q - S^2)`.

use std::cmp::Ordering;

use ethnum::{I256, U256};
use featuregrid_protocol::plan::SigmaThreshold;

use super::collection::QuantileSketch;
use super::moments::WeightedMoments;
use super::wide::WideUint;

/// Counts the anomalies in `numbers`; `None` if the baseline has fewer than two rows or zero variance.
pub(super) fn count(numbers: &QuantileSketch, baseline: &WeightedMoments, sigmas: SigmaThreshold) -> Option<u64> {
    let bound = AnomalyThreshold::new(baseline, sigmas)?;
    // The anomalies are a prefix and a suffix of the sorted numbers.
    Some(numbers.count_ends(|number| bound.side(number)))
}

struct AnomalyThreshold<'m> {
    baseline: &'m WeightedMoments,
    /// The right side of the inequality, `k^2 (W Q - S^2)`, with `k` scaled by [`SigmaThreshold::ONE`].
    square: WideUint,
}

impl<'m> AnomalyThreshold<'m> {
    fn new(baseline: &'m WeightedMoments, sigmas: SigmaThreshold) -> Option<Self> {
        let spread = baseline.spread();
        // The factors are below 2^392 and 2^47, so the product fits into 512 bits.
        let square = spread.times(u64::from(sigmas.parts()).pow(2));
        (baseline.rows > 1 && !spread.is_zero()).then_some(Self { baseline, square })
    }

    /// The side of the mean on which `number` is an anomaly; `Equal` if it is not an anomaly.
    fn side(&self, number: i64) -> Ordering {
        // The product is below 2^136 x 2^63. After subtracting the sum and scaling, the magnitude is below 2^214.
        let distance = self.baseline.weight.as_i256() * I256::from(number) - self.baseline.sum;
        let magnitude = distance.unsigned_abs() * U256::from(SigmaThreshold::ONE);
        match WideUint::product(magnitude, magnitude) > self.square {
            true => distance.cmp(&I256::ZERO),
            false => Ordering::Equal,
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::aggregate::{MeasureAccumulator, SumOfSquares};

    fn moments(numbers: &[i64]) -> WeightedMoments {
        let sum = numbers.iter().map(|number| i128::from(*number)).sum();
        let squares = numbers.iter().fold(SumOfSquares::default(), |sum, number| sum.plus(SumOfSquares::of(*number)));
        WeightedMoments::of(&MeasureAccumulator {
            n: numbers.len() as u64,
            sum,
            squares,
            ..MeasureAccumulator::default()
        })
    }

    fn of(numbers: &[i64], baseline: &[i64], sigmas: &str) -> Option<u64> {
        let mut quantiles = QuantileSketch::default();
        numbers.iter().for_each(|number| quantiles.add(*number));
        count(&quantiles, &moments(baseline), SigmaThreshold::read(sigmas).unwrap())
    }

    #[test]
    fn further_than_the_bound_is_an_anomaly() {
        // The mean is 5, the standard deviation 2.
        let baseline = [2, 4, 4, 4, 5, 5, 7, 9];
        assert_eq!(of(&[9, 1, 10, 0, 5], &baseline, "2"), Some(2));
        assert_eq!(of(&[9, 1, 10, 0, 5], &baseline, "1.9999"), Some(4));
        assert_eq!(of(&[], &baseline, "2"), Some(0));
    }

    #[test]
    fn baseline_without_variance_gives_none() {
        assert_eq!((of(&[5], &[], "1"), of(&[5], &[3], "1"), of(&[5], &[3, 3, 3], "1")), (None, None, None));
        assert_eq!(of(&[5], &[3, 3, 3, 4], "1"), Some(1));
    }

    #[test]
    fn the_ends_of_the_range_do_not_overflow() {
        let ends = [i64::MIN, i64::MAX];
        assert_eq!((of(&ends, &ends, "1000"), of(&ends, &ends, "0.9999")), (Some(0), Some(2)));
        let most = MeasureAccumulator {
            n: u64::MAX,
            weights: I256::from(u64::MAX) << 72,
            weighted: -(I256::ONE << 195u32),
            ..MeasureAccumulator::default()
        };
        let most = WeightedMoments::decayed(&MeasureAccumulator { weighted_squares: U256::MAX, ..most });
        assert!(
            AnomalyThreshold::new(&most, SigmaThreshold::read("1000").unwrap())
                .is_some_and(|bound| bound.side(i64::MAX).is_eq())
        );
    }

    proptest! {
        #[test]
        fn count_matches_float_computation(
            numbers in prop::collection::vec(-1000i64..1000, 0..100), baseline in prop::collection::vec(-1000i64..1000, 2..20),
            sigmas in 1u32..40_000,
        ) {
            let sigmas = SigmaThreshold::read(&format!("{}.{:04}", sigmas / 10_000, sigmas % 10_000)).unwrap();
            let n = baseline.len() as f64;
            let mean = baseline.iter().sum::<i64>() as f64 / n;
            let variance = baseline.iter().map(|number| (*number as f64 - mean).powi(2)).sum::<f64>() / n;
            let far = f64::from(sigmas.parts()) / f64::from(SigmaThreshold::ONE) * variance.sqrt();
            // Floats are too imprecise close to the threshold.
            let is_near = |number: &i64| ((*number as f64 - mean).abs() - far).abs() < 1e-6;
            prop_assume!(variance > 0.0 && !numbers.iter().any(is_near));
            let wanted = numbers.iter().filter(|number| (**number as f64 - mean).abs() > far).count();
            let mut quantiles = QuantileSketch::default();
            numbers.iter().for_each(|number| quantiles.add(*number));
            prop_assert_eq!(count(&quantiles, &moments(&baseline), sigmas), Some(wanted as u64));
        }
    }
}
