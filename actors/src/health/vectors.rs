//! Summarizes vector features by the distribution of their norms and by their mean direction, to detect drift.
//!
//! The *norm* of a vector is its Euclidean length, and its *direction* is the vector scaled to the norm 1. For example,
//! `[3, 4]` has the norm 5 and the direction `[0.6, 0.8]`.

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::ValueHistogram;

/// The number of dimensions in which directions are recorded.
const DIMENSIONS: usize = 64;
/// The length to which a direction is scaled before it is truncated to integers, which can be summed in any order.
const UNIT: f64 = 4096.0;
/// The mantissa is the lowest 52 bits of a float, so rounding its bit pattern to a multiple of this leaves 10 of them.
const NORM_STEP: u64 = 1 << 42;
/// Added to the divisor of the drift score, which could otherwise be near zero. This keeps the sampling noise of 1,000
/// rows below the usual alert threshold, even for vectors without any common direction.
const SCALE_MIN: f64 = 0.1;

#[derive(Clone, Debug)]
pub struct SampledVector {
    /// The number of items in the vector.
    pub(super) length: usize,
    norm: f64,
    direction: [i16; DIMENSIONS],
}

impl SampledVector {
    pub(super) fn of(numbers: &[f32]) -> Self {
        let folded = fold(numbers);
        // The lower bound keeps the scale finite for a zero vector.
        let scale = UNIT / libm::sqrt(sum_of_squares(folded)).max(f64::MIN_POSITIVE * UNIT);
        let norm = libm::sqrt(sum_of_squares(numbers.iter().copied().map(f64::from))).min(f32::MAX.into());
        Self { length: numbers.len(), norm: round_norm(norm), direction: folded.map(|number| (number * scale) as i16) }
    }
}

/// Reduces a vector to `DIMENSIONS` numbers, by cutting it into blocks of that size and adding them up. Each position
/// gets a fixed sign that looks random, which roughly preserves the angles between vectors.
fn fold(numbers: &[f32]) -> [f64; DIMENSIONS] {
    let mut folded = [0.0; DIMENSIONS];
    for (block_index, block) in (0_u64..).zip(numbers.chunks(DIMENSIONS)) {
        // Each bit of the hash is the sign for one dimension.
        let signs = xxh3_64(&block_index.to_le_bytes());
        for (dimension, number) in block.iter().enumerate() {
            let keeps_sign = (signs >> dimension) & 1 == 0;
            folded[dimension] += f64::from(if keeps_sign { *number } else { -number });
        }
    }
    folded
}

/// Rounds to about three digits. Normalized vectors have norms such as 0.9999999 and 1.0000001, which should share a
/// bucket of the histogram.
fn round_norm(norm: f64) -> f64 {
    f64::from_bits((norm.to_bits() + NORM_STEP / 2) / NORM_STEP * NORM_STEP)
}

fn sum_of_squares(numbers: impl IntoIterator<Item = f64>) -> f64 {
    numbers.into_iter().map(|number| number * number).sum()
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct VectorProfile {
    pub(super) norms: ValueHistogram,
    /// The weighted sum of the vectors' directions. Empty if there are no vectors.
    directions: Vec<i64>,
}

impl VectorProfile {
    pub(super) fn add(&mut self, vector: &SampledVector, weight: u64) {
        self.norms.add(vector.norm, weight);
        self.add_directions(&vector.direction.map(|number| i64::from(number) * weight as i64));
    }

    pub(super) fn merge(&mut self, other: &Self) {
        self.norms.merge(&other.norms);
        self.add_directions(&other.directions);
    }

    fn add_directions(&mut self, more: &[i64]) {
        self.directions.resize(self.directions.len().max(more.len()), 0);
        for (sum, added) in self.directions.iter_mut().zip(more) {
            *sum = sum.saturating_add(*added);
        }
    }

    pub(super) fn is_consistent(&self) -> bool {
        self.norms.is_consistent() && self.directions.len() <= DIMENSIONS
    }

    fn mean_direction(&self) -> impl Iterator<Item = f64> {
        let scale = UNIT * self.norms.total() as f64;
        self.directions.iter().map(move |sum| *sum as f64 / scale)
    }

    /// A drift score: the squared distance between the two mean directions, divided by their squared length or by the
    /// variance of the directions, whichever is less. The population stability index of normal distributions has the
    /// same form.
    pub(super) fn direction_index(&self, reference: &Self) -> f64 {
        let distance =
            sum_of_squares(self.mean_direction().zip(reference.mean_direction()).map(|(now, then)| now - then));
        // The average over the two profiles.
        let squared_length = sum_of_squares(self.mean_direction().chain(reference.mean_direction())) / 2.0;
        // For unit vectors, the variance is one minus the squared length of their mean.
        let variance = 1.0 - squared_length;
        distance / (SCALE_MIN + squared_length.min(variance).max(0.0))
    }
}
