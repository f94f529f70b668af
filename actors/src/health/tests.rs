//! Tests of profiles, drift and hours.

use proptest::prelude::*;

use super::*;

fn profile(numbers: impl IntoIterator<Item = f64>) -> FeatureProfile {
    let mut profile = FeatureProfile::default();
    numbers
        .into_iter()
        .for_each(|number| profile.add(SampledValue { number, status: ValueStatus::Present, flags: 0 }, 1));
    profile
}

proptest! {
    #[test]
    fn merged_parts_equal_the_whole(numbers in prop::collection::vec(prop_oneof![any::<f64>(), -1e3..1e3], 0..900), cut in 0..900usize) {
        let (one, other) = numbers.split_at(cut.min(numbers.len()));
        let mut merged = profile(other.iter().copied());
        merged.merge(&profile(one.iter().copied()));
        prop_assert!(merged.is_consistent());
        prop_assert!(bars(&merged, &FeatureProfile::default()).len() <= 24);
        prop_assert_eq!(merged, profile(numbers));
    }
}

#[test]
fn small_whole_numbers_have_exact_quantiles_and_bars() {
    let counts = profile((-4..16).map(f64::from));
    assert_eq!([5, 25, 50, 100].map(|percent| counts.values.quantile(percent).unwrap()), [-4.0, 0.0, 5.0, 15.0]);
    let bars = bars(&counts, &counts);
    assert!(bars.len() == 20 && bars.iter().all(|bar| bar.share == 0.05 && bar.to - bar.from == 1.0));
}

#[test]
fn index_counts_shifted_and_missing_values() {
    let tenths = |repeat: fn(u32) -> f64| profile((0..1000).map(repeat));
    let reference = tenths(|at| f64::from(at % 10));
    let index = |served: &FeatureProfile| stability_index(served, &reference, ProfileMeasure::Number);
    assert_eq!(index(&reference), Some(0.0));
    // One tenth moves from its bin to an empty one.
    let moved = 2.0 * (0.1 - 0.0001) * 1000f64.ln();
    for served in [|at| f64::from(at % 10 + 1), |at| if at % 10 == 3 { f64::NAN } else { f64::from(at % 10) }] {
        assert!((index(&tenths(served)).unwrap() - moved).abs() < 1e-9);
    }
    assert_eq!(index(&profile((0..999).map(f64::from))), None);
}

#[test]
fn default_counts_as_missing_with_its_weight() {
    let mut served = profile([1.0]);
    served.add(SampledValue { number: 0.0, status: ValueStatus::Defaulted, flags: 4 }, 3);
    assert_eq!((served.sampled, served.rows(), served.missing_ratio(), served.flags), (2, 4, Some(0.75), [0, 0, 3]));
}

#[test]
fn hours_are_compared_with_the_previous_day_and_expire() {
    let time = |text| Timestamp::parse(text).unwrap();
    let hour = HealthHour::of(time("2027-01-02T00:30:00Z"));
    assert_eq!(hour.current().map(HealthHour::start), [time("2027-01-01T23:00:00Z"), time("2027-01-02T00:00:00Z")]);
    assert_eq!(
        hour.previous_day().map(HealthHour::start),
        [time("2026-12-31T23:00:00Z"), time("2027-01-01T00:00:00Z")]
    );
    let has_expired = |now| hour.has_expired(time(now), Span::seconds(86_400));
    assert!(!has_expired("2027-01-03T00:59:59Z") && has_expired("2027-01-03T01:00:00Z"));
}
