//! Scores drift by comparing the distribution (profile) of served values with a reference, and prepares both for a bar
//! chart.
//!
//! A profile has a histogram with many fine *buckets*, whose ids sort like their numbers. For scoring, buckets are
//! grouped into a few *bins*.

use std::collections::BTreeSet;

use super::{FeatureProfile, ProfileMeasure, TEXT_BUCKETS, ValueHistogram};

/// With fewer sampled rows, chance alone would look like drift.
pub const SCORED_ROWS_MIN: u64 = 1000;
/// The smallest share that a bin is given, because the logarithm of an empty bin would be infinite.
const SHARE_MIN: f64 = 0.0001;
const BARS_MAX: usize = 24;

/// The population stability index (PSI), or `None` if a sample is too small. Texts and vectors are compared in several
/// ways, and the highest index is returned.
#[must_use]
pub fn stability_index(served: &FeatureProfile, reference: &FeatureProfile, measure: ProfileMeasure) -> Option<f64> {
    if served.sampled.min(reference.sampled) < SCORED_ROWS_MIN {
        return None;
    }

    let both = [served, reference];
    let mut index = index_of_histograms(served, reference, measure);
    if both.iter().any(|profile| profile.values.total() == 0) {
        return Some(index);
    }

    // The finer comparisons of texts and vectors apply only if their statistics cover all values on both sides.
    if both.iter().all(|profile| profile.details.texts.weight == profile.values.total()) {
        index =
            index.max(served.details.texts.stability_index(&reference.details.texts, both.map(FeatureProfile::rows)));
    }
    if let [Some(served_norms), Some(reference_norms)] = both.map(FeatureProfile::of_norms) {
        let present_share = 1.0 - served.missing_ratio()?.max(reference.missing_ratio()?);
        index = index.max(index_of_histograms(&served_norms, &reference_norms, ProfileMeasure::Number));
        index = index.max(present_share * served.details.vectors.direction_index(&reference.details.vectors));
    }
    Some(index)
}

/// The PSI of the two histograms. For texts, each hash bucket is a bin. Missing values form one more bin.
fn index_of_histograms(served: &FeatureProfile, reference: &FeatureProfile, measure: ProfileMeasure) -> f64 {
    // Bring both histograms to the coarser resolution, so that their bucket ids match.
    let shift = served.values.shift.max(reference.values.shift);
    let edges = bin_edges(reference.values.coarsened(shift));
    index_of_shares([served, reference].map(|profile| {
        let values = profile.values.coarsened(shift);
        let mut shares = match measure {
            ProfileMeasure::Text => {
                shares(profile, &values, TEXT_BUCKETS as usize, |bucket| values.number(bucket) as usize)
            }
            _ => shares(profile, &values, edges.len() + 1, |bucket| edges.range(..bucket).count()),
        };
        shares.extend(profile.missing_ratio());
        shares
    }))
}

/// The last bucket of each bin for numbers. The bins are the distinct deciles, plus one below and one above the range
/// of `values`. A value with more than half of the weight gets its own bin, and the deciles are computed without it.
fn bin_edges(mut values: ValueHistogram) -> BTreeSet<i32> {
    let mut edges = BTreeSet::new();
    if let Some(common) = values.bucket_at(50).filter(|median| values.buckets[median] * 2 > values.total()) {
        values.buckets.remove(&common);
        edges.extend([common - 1, common]);
    }

    edges.extend(values.buckets.keys().next().map(|lowest| lowest - 1));
    edges.extend((1..=10).filter_map(|tenth| values.bucket_at(10 * tenth)));
    edges
}

/// The PSI from the share of rows in each bin, given for the served side and then for the reference.
pub(super) fn index_of_shares(sides: [Vec<f64>; 2]) -> f64 {
    let [served, reference] = sides.map(|shares| shares.into_iter().map(|share| share.max(SHARE_MIN)));
    served.zip(reference).map(|(now, then)| (now - then) * libm::log(now / then)).sum()
}

/// The share of all rows in each of `bins` bins. Values beyond the last bin are added to it.
fn shares(profile: &FeatureProfile, values: &ValueHistogram, bins: usize, bin_of: impl Fn(i32) -> usize) -> Vec<f64> {
    let mut weights = vec![0; bins];
    for (bucket, weight) in &values.buckets {
        weights[bin_of(*bucket).min(bins - 1)] += weight;
    }
    weights.into_iter().map(|weight| weight as f64 / profile.rows().max(1) as f64).collect()
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct DistributionBar {
    pub from: f64,
    pub to: f64,
    pub share: f64,
    pub reference_share: f64,
}

/// Bars of equal width that span the 1st to the 99th percentile of both profiles.
#[must_use]
pub fn bars(served: &FeatureProfile, reference: &FeatureProfile) -> Vec<DistributionBar> {
    let both = [served, reference];
    let quantiles = |percent| both.into_iter().filter_map(move |profile| profile.values.quantile(percent));
    let (Some(low), Some(high)) = (quantiles(1).reduce(f64::min), quantiles(99).reduce(f64::max)) else {
        return Vec::new();
    };

    let are_whole = both
        .iter()
        .all(|profile| profile.values.buckets.keys().all(|bucket| profile.values.number(*bucket).fract() == 0.0));
    // For integer values, each bar must cover the same number of integers.
    let (count, width) = match (high - low + 1.0) / BARS_MAX as f64 {
        width if are_whole || high == low => (((high - low + 1.0) / width.ceil()).ceil() as usize, width.ceil()),
        _ => (BARS_MAX, (high - low) / BARS_MAX as f64),
    };
    let count = count.clamp(1, BARS_MAX);

    let [now, then] = both.map(|profile| {
        shares(profile, &profile.values, count, |bucket| ((profile.values.number(bucket) - low) / width) as usize)
    });
    let edge = |at: usize| low + width * at as f64;
    (0..count)
        .map(|at| DistributionBar { from: edge(at), to: edge(at + 1), share: now[at], reference_share: then[at] })
        .collect()
}
