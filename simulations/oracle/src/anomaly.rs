//! Anomaly counts: numbers that are more than `k` standard deviations from the mean of a baseline.
//!
//! Let `w` be the weights of the baseline's numbers `b` (all 1 without decay), `W` their sum and `S` the weighted sum.
//! The mean is `S / W` and the variance `sum(w (b - S / W)^2) / W`. Squaring and multiplying by `W^3` leaves only
//! integers: `x` is an anomaly if `(W x - S)^2 W > k^2 sum(w (W b - S)^2)`.

use featuregrid_protocol::plan::SigmaThreshold;
use num_bigint::{BigInt, BigUint};

/// Counts the anomalies; `None` if the baseline has fewer than two numbers or zero variance.
pub(crate) fn count(numbers: &[i64], baseline: &[(BigUint, i64)], sigmas: SigmaThreshold) -> Option<usize> {
    let total: BigInt = baseline.iter().map(|(weight, _)| BigInt::from(weight.clone())).sum();
    let sum: BigInt = baseline.iter().map(|(weight, number)| BigInt::from(weight.clone()) * *number).sum();
    let square = |number: i64| (&total * number - &sum).pow(2);
    let squares: BigInt = baseline.iter().map(|(weight, number)| BigInt::from(weight.clone()) * square(*number)).sum();
    if baseline.len() < 2 || squares == BigInt::ZERO {
        return None;
    }
    let bound = squares * BigInt::from(sigmas.parts()).pow(2);
    let parts = BigInt::from(SigmaThreshold::ONE).pow(2);
    Some(numbers.iter().filter(|number| square(**number) * &total * &parts > bound).count())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(numbers: &[i64], baseline: &[i64], sigmas: &str) -> Option<usize> {
        let baseline: Vec<(BigUint, i64)> = baseline.iter().map(|number| (BigUint::from(1u8), *number)).collect();
        count(numbers, &baseline, SigmaThreshold::read(sigmas).unwrap())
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
    fn baseline_without_variance_yields_none() {
        assert_eq!((of(&[5], &[], "1"), of(&[5], &[3], "1"), of(&[5], &[3, 3, 3], "1")), (None, None, None));
        assert_eq!(of(&[5], &[3, 3, 3, 4], "1"), Some(1));
    }

    #[test]
    fn weights_move_the_mean() {
        // 0 three times and 4: the mean is 1, the variance 3.
        let baseline = [(BigUint::from(3u8), 0), (BigUint::from(1u8), 4)];
        assert_eq!(count(&[4, 2, -2], &baseline, SigmaThreshold::read("1.732").unwrap()), Some(2));
        assert_eq!(count(&[4, 2, -2], &baseline, SigmaThreshold::read("1.7321").unwrap()), Some(0));
    }
}
