//! Compares the profile of served values with that of a reference.

use super::{FeatureProfile, ProfileMeasure, TEXT_BUCKETS, ValueHistogram};

/// With fewer sampled rows, chance alone would look like drift.
pub const SCORED_ROWS_MIN: u64 = 1000;
/// The logarithm of an empty bin would be infinite.
const SHARE_MIN: f64 = 0.0001;
const BARS_MAX: usize = 24;

/// The population stability index. The bins of numbers are the distinct deciles of the reference, one below and one above
/// its range; those of texts are their buckets. A further bin has the missing values.
#[must_use]
pub fn stability_index(served: &FeatureProfile, reference: &FeatureProfile, measure: ProfileMeasure) -> Option<f64> {
    if served.sampled.min(reference.sampled) < SCORED_ROWS_MIN {
        return None;
    }
    let shift = served.values.shift.max(reference.values.shift);
    let expected = reference.values.coarsened(shift);
    let lowest = expected.buckets.keys().next().map(|lowest| lowest - 1);
    // Each is the last bucket of a bin.
    let mut edges: Vec<i32> =
        lowest.into_iter().chain((1..=10).filter_map(|tenth| expected.bucket_at(10 * tenth))).collect();
    edges.dedup();
    let shares = |profile: &FeatureProfile| {
        let values = profile.values.coarsened(shift);
        let mut shares = shares(profile, &values, TEXT_BUCKETS as usize, |bucket| match measure {
            ProfileMeasure::Text => values.number(bucket) as usize,
            _ => edges.partition_point(|edge| *edge < bucket),
        });
        shares.extend(profile.missing_ratio());
        shares.into_iter().map(|share| share.max(SHARE_MIN))
    };
    Some(shares(served).zip(shares(reference)).map(|(now, then)| (now - then) * libm::log(now / then)).sum())
}

/// The share of all rows in each of `bins`. Higher ones count as the last.
fn shares(profile: &FeatureProfile, values: &ValueHistogram, bins: usize, bin_of: impl Fn(i32) -> usize) -> Vec<f64> {
    let mut weights = vec![0; bins];
    values.buckets.iter().for_each(|(bucket, weight)| weights[bin_of(*bucket).min(bins - 1)] += weight);
    weights.into_iter().map(|weight| weight as f64 / profile.rows().max(1) as f64).collect()
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct DistributionBar {
    pub from: f64,
    pub to: f64,
    pub share: f64,
    pub reference_share: f64,
}

/// Intervals of equal width, over all but the outer percent of both profiles.
#[must_use]
pub fn bars(served: &FeatureProfile, reference: &FeatureProfile) -> Vec<DistributionBar> {
    let both = [served, reference];
    let quantiles = |percent| both.into_iter().filter_map(move |profile| profile.values.quantile(percent));
    let (Some(low), Some(high)) = (quantiles(1).reduce(f64::min), quantiles(99).reduce(f64::max)) else {
        return Vec::new();
    };
    let are_whole =
        both.iter().all(|it| it.values.buckets.keys().all(|bucket| it.values.number(*bucket).fract() == 0.0));
    // Bars of whole numbers must have equally many of them.
    let (count, width) = match (high - low + 1.0) / BARS_MAX as f64 {
        width if are_whole || high == low => (((high - low + 1.0) / width.ceil()).ceil() as usize, width.ceil()),
        _ => (BARS_MAX, (high - low) / BARS_MAX as f64),
    };
    let count = count.clamp(1, BARS_MAX);
    let [now, then] =
        both.map(|it| shares(it, &it.values, count, |bucket| ((it.values.number(bucket) - low) / width) as usize));
    let edge = |at: usize| low + width * at as f64;
    (0..count)
        .map(|at| DistributionBar { from: edge(at), to: edge(at + 1), share: now[at], reference_share: then[at] })
        .collect()
}
