//! Tests of profiles, drift and hours.

use featuregrid_protocol::codec;
use featuregrid_protocol::format_level::FormatLevel;
use proptest::prelude::*;

use super::*;

fn profile(numbers: impl IntoIterator<Item = f64>) -> FeatureProfile {
    profile_of(numbers.into_iter().map(MeasuredValue::Number))
}

fn profile_of(values: impl IntoIterator<Item = MeasuredValue>) -> FeatureProfile {
    let mut profile = FeatureProfile::default();
    values
        .into_iter()
        .for_each(|measured| profile.add(SampledValue { measured, status: ValueStatus::Present, flags: 0 }, 1));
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
    served.add(SampledValue { measured: MeasuredValue::Number(0.0), status: ValueStatus::Defaulted, flags: 4 }, 3);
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

/// The row of a sample, whose distribution may have changed.
struct DrawnRow {
    seed: u64,
    state: u64,
    is_changed: bool,
}

impl DrawnRow {
    fn uniform(&mut self) -> f64 {
        self.state = xxh3_64(&self.state.to_le_bytes());
        self.state as f64 / u64::MAX as f64
    }

    /// Of cents or of euros.
    fn amount(&mut self, share: f64) -> MeasuredValue {
        let amount = libm::exp(3.0 * self.uniform()) * if self.is_changed { 0.01 } else { 1.0 };
        MeasuredValue::Number(if self.uniform() < share { amount } else { 0.0 })
    }

    fn text(&mut self, rank: fn(f64) -> f64) -> MeasuredValue {
        let rank = rank(self.uniform()) as u64;
        MeasuredValue::of_text(&format!("{} {} {rank}", self.seed, self.is_changed))
    }

    /// The change moves the centre to another axis, and applies `factor`.
    fn vector(&mut self, length: usize, centre: f64, factor: f64) -> MeasuredValue {
        let factor = if self.is_changed { factor } else { 1.0 };
        let axis = (self.seed as usize + usize::from(self.is_changed)) % length;
        let number = |at| (factor * (self.uniform() - 0.5 + if at == axis { centre } else { 0.0 })) as f32;
        MeasuredValue::of_vector(&(0..length).map(number).collect::<Vec<_>>())
    }
}

#[test]
fn equal_distributions_rarely_raise_an_alarm_and_total_changes_always_do() {
    use ProfileMeasure::{Bool, Length, Number, Presence, Text};
    type Draw = fn(&mut DrawnRow) -> MeasuredValue;
    let kinds: [(&str, ProfileMeasure, Draw); 13] = [
        ("amount", Number, |it| it.amount(1.0)),
        ("sparse amount", Number, |it| it.amount(0.08)),
        ("flag", Bool, |it| MeasuredValue::of(CompactValue::Bool((it.uniform() < 0.2) != it.is_changed))),
        ("list", Length, |it| MeasuredValue::Number((it.uniform() * if it.is_changed { 1.0 } else { 9.0 }).floor())),
        ("time", Presence, |it| {
            MeasuredValue::Number(if it.is_changed || it.uniform() < 0.3 { f64::NAN } else { 0.0 })
        }),
        ("one text", Text, |it| it.text(|_| 0.0)),
        ("40 texts", Text, |it| it.text(|draw| draw * 40.0)),
        ("1,000 texts", Text, |it| it.text(|draw| draw * 1000.0)),
        ("texts with a long tail", Text, |it| it.text(|draw| libm::exp(draw * 12.0))),
        ("vector of zeros", Length, |it| it.vector(2, 0.0, 0.0)),
        ("scaled vector", Length, |it| it.vector(8, 0.0, 2.0)),
        ("turned vector", Length, |it| it.vector(8, 3.0, 1.0)),
        ("turned long vector", Length, |it| it.vector(80, 0.7, 1.0)),
    ];
    for (name, measure, draw) in kinds {
        let mut alarms = [0, 0];
        for seed in 0..200 {
            let mut row = DrawnRow { seed, state: seed, is_changed: false };
            let reference = profile_of((0..SCORED_ROWS_MIN).map(|_| draw(&mut row)));
            for alarms in &mut alarms {
                // As from two nodes.
                let [mut served, other] =
                    [(); 2].map(|()| profile_of((0..SCORED_ROWS_MIN / 2).map(|_| draw(&mut row))));
                served.merge(&other);
                assert!(served.is_consistent());
                *alarms += u32::from(stability_index(&served, &reference, measure).unwrap() > 0.25);
                row.is_changed = true;
            }
        }
        assert!(alarms[0] <= 2 && alarms[1] == 200, "{name}: {alarms:?}");
    }
}

#[test]
fn unique_texts_are_no_drift() {
    let ids =
        |numbers: std::ops::Range<u32>| profile_of(numbers.map(|number| MeasuredValue::of_text(&number.to_string())));
    for reference in [ids(1000..2000), ids(1000..50_000)] {
        assert!(stability_index(&ids(0..1000), &reference, ProfileMeasure::Text).unwrap() < 0.1);
    }
}

#[test]
fn renamed_ids_drift_also_from_a_much_larger_reference() {
    let mut row = DrawnRow { seed: 0, state: 0, is_changed: false };
    let reference = profile_of((0..100_000).map(|_| row.text(|draw| draw * 20_000.0)));
    for is_changed in [false, true].repeat(20) {
        row.is_changed = is_changed;
        let served = profile_of((0..3000).map(|_| row.text(|draw| draw * 20_000.0)));
        assert_eq!(stability_index(&served, &reference, ProfileMeasure::Text) > Some(0.25), is_changed);
    }
}

#[test]
fn profiles_of_level_three_are_compared_by_their_buckets() {
    let [before, now] = ["DE", "DEU"].map(|text| profile_of(vec![MeasuredValue::of_text(text); 1000]));
    let series = HealthSeries { view: "v".to_owned(), feature: "country".to_owned(), definition: 0 };
    let hour = HourProfiles([(series.clone(), before.clone())].into());
    for (level, has_details) in [(FormatLevel::THREE, false), (FormatLevel::FOUR, true)] {
        let bytes = hour.encode(level).unwrap();
        assert_eq!(codec::decode::<HourProfiles>(&bytes).is_err(), has_details);
        let stored = &HourProfiles::decode(&bytes).unwrap().0[&series];
        let drifts = [&before, &now].map(|served| stability_index(served, stored, ProfileMeasure::Text) > Some(0.0));
        assert_eq!((stored.has_details(), drifts), (has_details, [false, has_details]));
    }
}
