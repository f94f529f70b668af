//! Scores drift by comparing the distribution (profile) of served values with a reference, and prepares both for a bar
//! chart.
//!
//! A profile has a histogram with many fine *buckets*. Larger values are in buckets with larger ids. The *weight* of a
//! bucket is the number of rows that its samples represent.
//!
//! The score is the *population stability index* (PSI). Buckets are grouped into a few *bins*, and each bin adds `(s -
//! r) * ln(s / r)`, where `s` and `r` are its shares of the served and of the reference rows. Equal distributions score
//! 0.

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
    let has_text_details = both.iter().all(|profile| profile.details.texts.weight == profile.values.total());
    if has_text_details {
        let rows = both.map(FeatureProfile::rows);
        index = index.max(served.details.texts.stability_index(&reference.details.texts, rows));
    }
    // Vectors are compared by their lengths (norms) and by their directions.
    if let [Some(served_norms), Some(reference_norms)] = both.map(FeatureProfile::of_norms) {
        // Only rows with a value have a direction, so its drift is weighted by their share.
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

    let bin_shares = |profile: &FeatureProfile| {
        let values = profile.values.coarsened(shift);
        let mut by_bin = if measure == ProfileMeasure::Text {
            shares(profile, &values, TEXT_BUCKETS as usize, |bucket| values.number(bucket) as usize)
        } else {
            // A bucket's bin is the number of edges below it.
            shares(profile, &values, edges.len() + 1, |bucket| edges.range(..bucket).count())
        };
        by_bin.extend(profile.missing_ratio());
        by_bin
    };
    index_of_shares([bin_shares(served), bin_shares(reference)])
}

/// The last bucket of each bin for numbers. The bins are the distinct deciles, plus one below and one above the range
/// of `values`. A value with more than half of the weight gets its own bin, and the deciles are computed without it.
fn bin_edges(mut values: ValueHistogram) -> BTreeSet<i32> {
    let mut edges = BTreeSet::new();
    // A bucket with more than half of the weight must contain the median.
    if let Some(median) = values.bucket_at(50)
        && values.buckets[&median] * 2 > values.total()
    {
        values.buckets.remove(&median);
        // One bin ends just before this bucket, and the next ends with it.
        edges.extend([median - 1, median]);
    }

    if let Some(lowest) = values.buckets.keys().next() {
        edges.insert(lowest - 1);
    }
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

/// One bar of the chart: the shares of the served and the reference rows whose value is in `from..to`.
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

    let are_integers = both.into_iter().all(has_only_integers);
    let (count, width) = bar_count_and_width(low, high, are_integers);

    let [served_shares, reference_shares] = both.map(|profile| {
        let bar_of = |bucket| ((profile.values.number(bucket) - low) / width) as usize;
        shares(profile, &profile.values, count, bar_of)
    });
    let edge = |bar: usize| low + width * bar as f64;
    (0..count)
        .map(|bar| DistributionBar {
            from: edge(bar),
            to: edge(bar + 1),
            share: served_shares[bar],
            reference_share: reference_shares[bar],
        })
        .collect()
}

fn has_only_integers(profile: &FeatureProfile) -> bool {
    profile.values.buckets.keys().all(|bucket| profile.values.number(*bucket).fract() == 0.0)
}

/// Divides `low..=high` into bars. Integers get a whole width, so that each bar covers equally many of them: 1 to 50
/// becomes 17 bars of width 3. A single value gets one bar of width 1.
fn bar_count_and_width(low: f64, high: f64, are_integers: bool) -> (usize, f64) {
    if are_integers || high == low {
        let integers = high - low + 1.0;
        let width = (integers / BARS_MAX as f64).ceil();
        let count = (integers / width).ceil() as usize;
        (count.clamp(1, BARS_MAX), width)
    } else {
        (BARS_MAX, (high - low) / BARS_MAX as f64)
    }
}
