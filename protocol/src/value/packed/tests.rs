//! Tests that packing loses nothing.

use proptest::prelude::*;

use super::*;

fn value() -> impl Strategy<Value = Value> {
    let near = |limit: i64| (-1..=1i128).prop_map(move |step| i128::from(limit) + step);
    let int = prop_oneof![any::<i64>().prop_map(i128::from), any::<i128>(), near(i64::MIN), near(i64::MAX)];
    prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::Bool),
        int.clone().prop_map(Value::Int),
        (int, 0u8..38).prop_map(|(unscaled, scale)| Value::Decimal { unscaled, scale }),
        any::<f64>().prop_map(Value::Float),
        "[a-z]{0,5}".prop_map(|text| Value::Text(text.into())),
        any::<i128>().prop_map(|int| Value::List([Value::Int(int)].into())),
    ]
}

fn reading() -> impl Strategy<Value = FeatureReading> {
    (value(), prop::sample::select(&ValueStatus::ALL[..]), any::<[bool; 3]>()).prop_map(
        |(value, status, [inexact_input, partial_coverage, rounded])| FeatureReading {
            value,
            status,
            inexact_input,
            partial_coverage,
            rounded,
        },
    )
}

proptest! {
    #[test]
    fn any_slice_has_the_readings_that_were_pushed(all in prop::collection::vec(reading(), 0..40), from in 0..40usize) {
        let mut packed = PackedReadings::default();
        all.iter().for_each(|reading| packed.push(reading.clone()));
        let from = from.min(all.len());
        let slice = packed.slice(from..packed.len());
        prop_assert!(slice.iter().eq(all[from..].iter().map(FeatureReading::compact)));
        prop_assert_eq!(slice.iter().map(CompactReading::to_reading).collect::<Vec<_>>(), &all[from..]);
    }
}

#[test]
fn packed_reading_has_a_quarter_of_the_size() {
    assert!(4 * size_of::<PackedReading>() <= size_of::<FeatureReading>());
}
