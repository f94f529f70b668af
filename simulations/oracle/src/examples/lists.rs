//! Tests of boolean and text measures, list operators and frequency operators.

use std::f64::consts::LN_2;

use featuregrid_protocol::expression::{ValueType, read};
use featuregrid_protocol::plan::{ConstantValue, DerivedFeature, Measure, Operator};
use featuregrid_protocol::time::Span;
use featuregrid_protocol::value::{FeatureReading, Value, ValueCounts, ValueStatus};

use super::plans::{amount, kind, plan, rows, vip};
use super::{ReferenceAsOf, TestLog, count, none, noon, present, seconds};

/// A log with these operators over a measure in a five-minute window.
fn log<const N: usize>(measure: Measure, operators: [Operator; N]) -> TestLog {
    TestLog::new(plan(&[(0, &operators.map(|operator| (operator, 1, 300)))], vec![rows(), measure]))
}

/// Reads at one second after noon, at the end of the log.
fn read_all(log: &mut TestLog) -> Vec<FeatureReading> {
    log.read(0, &[1_000_000, 1_000_000], "u", ReferenceAsOf::At(noon(seconds(1)))).readings
}

fn text(text: &str) -> Value {
    Value::Text(text.into())
}

fn texts<const N: usize>(texts: [&str; N]) -> FeatureReading {
    present(Value::List(texts.map(text).into()))
}

fn cents(unscaled: i128) -> Value {
    Value::Decimal { unscaled, scale: 2 }
}

fn counts(values: &[(Value, u64)], other: u64) -> Value {
    Value::Counts(Box::new(ValueCounts { values: values.to_vec(), other }))
}

fn overflow(value: Value) -> FeatureReading {
    FeatureReading { status: ValueStatus::Overflow, ..present(value) }
}

/// An event for each of these hundredths, a microsecond apart.
fn amounts(log: &mut TestLog, from: i64, hundredths: impl IntoIterator<Item = i64>) {
    for (micros, hundredths) in (from..).zip(hundredths) {
        log.event_with(micros, &format!(r#""amount":{hundredths}e-2"#));
    }
}

#[test]
fn lists_of_the_first_and_the_last() {
    use Operator::{First, FirstN, Last, LastN, LastNDistinct};
    let mut log = log(kind(), [First, Last, FirstN(2), FirstN(64), LastN(3), LastNDistinct(2), LastNDistinct(64)]);
    for (micros, kind) in (0..).zip([r#""a""#, r#""b""#, r#""a""#, "null", r#""c""#, r#""""#, r#""c""#]) {
        log.event_with(micros, &format!(r#""type":{kind}"#));
    }
    let want = [
        present(text("a")),
        present(text("c")),
        texts(["a", "b"]),
        texts(["a", "b", "a", "c", "", "c"]),
        texts(["c", "", "c"]),
        texts(["c", ""]),
        texts(["c", "", "a", "b"]),
    ];
    assert_eq!(read_all(&mut log), want);
}

#[test]
fn simultaneous_events_are_ordered_by_partition_and_offset() {
    use Operator::{First, FirstN, Last, LastNDistinct};
    let mut log = log(kind(), [First, Last, FirstN(9), LastNDistinct(9)]);
    for (partition, offset, kind) in [(1, 0, "x"), (1, 7, "y"), (0, 9, "z"), (0, 10, "y")] {
        log.payload(partition, offset, 0, &format!(r#"{{"user_id":"u","ts":"{}","type":"{kind}"}}"#, noon(0)));
    }
    let want = [present(text("z")), present(text("y")), texts(["z", "y", "x", "y"]), texts(["y", "x", "z"])];
    assert_eq!(read_all(&mut log), want);
}

#[test]
fn min_by_and_max_by_select_by_rank() {
    use Operator::{MaxBy, MinBy};
    let by_amount = Measure { rank: amount().value.map(|(amount, _)| amount), ..kind() };
    let mut log = log(by_amount, [MinBy, MaxBy]);
    let events = [("a", "2"), ("b", "7"), ("c", "2"), ("d", "7.00"), ("e", "null"), ("f", "5")];
    for (micros, (kind, amount)) in (0..).zip(events) {
        log.event_with(micros, &format!(r#""type":"{kind}","amount":{amount}"#));
    }
    log.event_with(9, r#""amount":9"#);
    assert_eq!(read_all(&mut log), [present(text("a")), present(text("d"))]);
    let mut late = |offset, micros, kind, amount| {
        log.payload(
            0,
            offset,
            micros,
            &format!(r#"{{"user_id":"u","ts":"{}","type":"{kind}","amount":{amount}}}"#, noon(micros)),
        );
    };
    late(20, -1, "earlier", "2");
    late(21, 3, "later", "7");
    assert_eq!(read_all(&mut log), [present(text("earlier")), present(text("later"))]);
    // An invalid rank or value is skipped and flagged.
    log.event_with(30, r#""type":"g","amount":1e400"#);
    let inexact = |value| FeatureReading { inexact_input: true, ..present(value) };
    assert_eq!(read_all(&mut log), [inexact(text("earlier")), inexact(text("later"))]);
}

#[test]
fn empty_window_yields_empty_lists_and_nulls() {
    use Operator::{
        All, Any, DistinctCount, Entropy, First, FirstN, Histogram, LastN, LastNDistinct, Mode, ModeShare, TopK,
        TopKShare,
    };
    let operators = [
        FirstN(1),
        LastN(1),
        LastNDistinct(1),
        TopK(1),
        TopKShare(1),
        Histogram,
        DistinctCount,
        First,
        Mode,
        ModeShare,
        Entropy,
        Any,
        All,
    ];
    let mut log = log(vip(), operators);
    log.event_with(0, r#""vip":null"#);
    let mut want = vec![texts([]); 5];
    want.extend([present(counts(&[], 0)), count(0)]);
    want.extend(vec![none(ValueStatus::NullValue); 6]);
    assert_eq!(read_all(&mut log), want);
}

#[test]
fn operators_work_on_booleans() {
    use Operator::{All, Any, Count, First, Histogram, Last, LastN, LastNDistinct, Mode};
    let operators = [Any, All, First, Last, LastN(2), LastNDistinct(3), Mode, Histogram, Count];
    let mut log = log(vip(), operators);
    let list = |truths: &[bool]| Value::List(truths.iter().copied().map(Value::Bool).collect());
    let of = |truth| Value::Bool(truth);

    log.event_with(0, r#""vip":false"#);
    let histogram = counts(&[(of(false), 1)], 0);
    let one = list(&[false]);
    let no = of(false);
    let want = [no.clone(), no.clone(), no.clone(), no.clone(), one.clone(), one, no.clone(), histogram, Value::Int(1)];
    assert_eq!(read_all(&mut log), want.map(present));

    log.event_with(1, r#""vip":true"#);
    log.event_with(2, r#""vip":null"#);
    let both = list(&[true, false]);
    // On a tie false comes first, because only 0 has the hash 0.
    let histogram = counts(&[(of(false), 1), (of(true), 1)], 0);
    let want = [of(true), no.clone(), no.clone(), of(true), both.clone(), both, no, histogram, Value::Int(2)];
    assert_eq!(read_all(&mut log), want.map(present));

    log.event_with(3, r#""vip":true"#);
    let want = counts(&[(of(true), 2), (of(false), 1)], 0);
    assert_eq!(read_all(&mut log)[6..8], [of(true), want].map(present));
}

#[test]
fn a_text_of_more_than_128_bytes_is_bad() {
    use Operator::{Count, FirstN, Histogram, Last, ModeShare};
    let mut log = log(kind(), [Count, FirstN(9), Histogram, ModeShare, Last]);
    // The second text has 64 characters.
    let longest = ["x".repeat(128), "\u{e9}".repeat(64)];
    log.event_with(0, &format!(r#""type":"{}""#, longest[0]));
    log.event_with(1, &format!(r#""type":"{}""#, longest[1]));
    let list = texts([longest[0].as_str(), longest[1].as_str()]);
    assert_eq!(read_all(&mut log)[..2], [count(2), list.clone()]);
    log.event_with(2, &format!(r#""type":"{}""#, "x".repeat(129)));
    log.event_with(3, &format!(r#""type":"{}""#, "\u{e9}".repeat(65)));
    let readings = read_all(&mut log);
    let inexact = |reading: FeatureReading| FeatureReading { inexact_input: true, ..reading };
    assert_eq!(readings[..2], [count(2), list].map(inexact));
    assert_eq!(readings[3..], [present(Value::Float(0.5)), present(text(&longest[1]))].map(inexact));
}

#[test]
fn equally_frequent_categories_are_ordered_by_hash() {
    use Operator::{Histogram, Mode, ModeShare, TopK, TopKShare};
    let mut log = log(amount(), [Mode, ModeShare, TopK(3), TopK(64), TopKShare(2), Histogram]);
    // The hashes of 100, 200, ..., 600, computed independently, ascend in this order: 100, 400, 600, 200, 500, 300.
    amounts(&mut log, 0, [100, 200, 300, 400, 500, 600]);
    let list = |unscaled: &[i128]| present(Value::List(unscaled.iter().copied().map(cents).collect()));
    let floats = |floats: &[f64]| present(Value::List(floats.iter().copied().map(Value::Float).collect()));
    let each = [100, 400, 600, 200, 500, 300].map(|unscaled| (cents(unscaled), 1));
    let want = [
        present(cents(100)),
        present(Value::Float(1.0 / 6.0)),
        list(&[100, 400, 600]),
        list(&[100, 400, 600, 200, 500, 300]),
        floats(&[1.0 / 6.0, 1.0 / 6.0]),
        present(counts(&each, 0)),
    ];
    assert_eq!(read_all(&mut log), want);

    // A bad number does not count towards any share.
    amounts(&mut log, 6, [500, 300, 300]);
    log.event_with(9, r#""amount":1e400"#);
    let each = [(300, 3), (500, 2), (100, 1), (400, 1), (600, 1), (200, 1)];
    let want = [
        present(cents(300)),
        present(Value::Float(1.0 / 3.0)),
        list(&[300, 500, 100]),
        list(&[300, 500, 100, 400, 600, 200]),
        floats(&[1.0 / 3.0, 2.0 / 9.0]),
        present(counts(&each.map(|(unscaled, count)| (cents(unscaled), count)), 0)),
    ];
    assert_eq!(read_all(&mut log), want.map(|reading| FeatureReading { inexact_input: true, ..reading }));
}

#[test]
fn entropy_of_even_and_uneven_categories() {
    let mut log = log(kind(), [Operator::Entropy]);
    let mut entropy_after = |micros: i64, kind: &str| {
        log.event_with(micros, &format!(r#""type":"{kind}""#));
        match read_all(&mut log)[0] {
            FeatureReading { value: Value::Float(entropy), status: ValueStatus::Present, .. } => entropy,
            ref other => panic!("{other:?}"),
        }
    };
    assert_eq!([entropy_after(0, "a"), entropy_after(1, "a")].map(f64::to_bits), [0, 0], "no minus zero");
    // ln 3 - 2/3 ln 2
    assert!((entropy_after(2, "b") - 0.636_514_168_294_812_8).abs() < 1e-15);
    assert_eq!(entropy_after(3, "b"), LN_2);
}

#[test]
fn the_65th_category_is_too_many() {
    use Operator::{Count, Entropy, Histogram, Mode, ModeShare, TopK, TopKShare};
    let mut log = log(amount(), [Mode, ModeShare, Histogram, TopK(1), TopKShare(1), Entropy, Count]);
    // 0.00 to 0.63, and 0.07 again.
    amounts(&mut log, 0, (0..64).chain([7]));
    let readings = read_all(&mut log);
    assert_eq!(readings[..2], [present(cents(7)), present(Value::Float(2.0 / 65.0))]);
    let Value::Counts(all) = &readings[2].value else { panic!("{readings:?}") };
    assert_eq!((all.values.len(), &all.values[..2], all.other), (64, &[(cents(7), 2), (cents(0), 1)][..], 0));
    assert!(readings.iter().all(|reading| reading.status == ValueStatus::Present));

    // Of 0 to 64, 18 has the largest hash (computed independently), so its rows count as `other`.
    amounts(&mut log, 65, [64, 18, 18]);
    let readings = read_all(&mut log);
    let Value::Counts(all) = &readings[2].value else { panic!("{readings:?}") };
    assert_eq!((all.values.len(), all.other, readings[2].status), (64, 3, ValueStatus::Overflow));
    assert_eq!(all.values.iter().map(|(_, count)| count).sum::<u64>(), 65);
    assert!(all.values.contains(&(cents(64), 1)) && !all.values.iter().any(|(value, _)| *value == cents(18)));
    assert_eq!(readings[..2], vec![overflow(Value::Null); 2]);
    assert_eq!(readings[3..6], vec![overflow(Value::Null); 3]);
    assert_eq!(readings[6], count(68));
}

#[test]
fn overflow_is_not_hidden_by_default_or_age() {
    let mut plan = plan(
        &[(0, &[(Operator::Mode, 1, 300), (Operator::Entropy, 1, 300), (Operator::Histogram, 1, 300)])],
        vec![rows(), amount()],
    );
    let view = &mut plan.views[0];
    let Some((_, items)) = &view.measures[1].value else { panic!() };
    view.features[0].default = Some(ConstantValue::Number { unscaled: 5, domain: items.domain() });
    view.max_age = Some(Span::seconds(1));
    let names = [("mode", ValueType::Decimal(2)), ("entropy", ValueType::Float)];
    let formulas = ["mode + 1", "coalesce(entropy, 3.0)"].map(|formula| read(formula, &names, false).unwrap());
    view.derived =
        formulas.into_iter().map(|formula| DerivedFeature { name: "derived".into(), formula, default: None }).collect();
    let mut log = TestLog::new(plan);
    amounts(&mut log, 0, 0..65);
    let mut at = |micros| log.read(0, &[100], "u", ReferenceAsOf::At(noon(micros))).readings;
    let null = overflow(Value::Null);
    let derived = [none(ValueStatus::Overflow), present(Value::Float(3.0))];
    let readings = at(100);
    assert_eq!((&readings[..2], &readings[3..]), (&[null.clone(), null.clone()][..], &derived[..]));
    // Overflow takes precedence over the maximum age.
    let readings = at(seconds(2));
    assert_eq!((&readings[..2], readings[2].status), (&[null.clone(), null][..], ValueStatus::Overflow));
    assert_eq!(
        (readings[3].status, readings[4].status),
        (ValueStatus::Overflow, ValueStatus::OutsideMaxAge),
        "{readings:?}"
    );
}

#[test]
fn defaults_and_formulas_work_on_texts_and_booleans() {
    let mut plan = plan(&[(0, &[(Operator::Last, 1, 300), (Operator::Any, 2, 300)])], vec![rows(), kind(), vip()]);
    let view = &mut plan.views[0];
    view.features[0].default = Some(ConstantValue::Text("unknown".into()));
    view.features[1].default = Some(ConstantValue::Bool(false));
    let names = [("last", ValueType::Text), ("any", ValueType::Bool)];
    let formulas = ["size(last)", "any ? 1 : 2", "last == 'b' && any ? 1 : 0"];
    let formulas = formulas.map(|formula| read(formula, &names, false).unwrap());
    view.derived =
        formulas.into_iter().map(|formula| DerivedFeature { name: "derived".into(), formula, default: None }).collect();
    let mut log = TestLog::new(plan);
    log.event_with(0, r#""type":null,"vip":null"#);
    let defaults = [text("unknown"), Value::Bool(false), Value::Int(7), Value::Int(2), Value::Int(0)];
    let defaulted = |value| FeatureReading { status: ValueStatus::Defaulted, ..present(value) };
    assert_eq!(read_all(&mut log), defaults.map(defaulted));
    log.event_with(1, r#""type":"b","vip":true"#);
    let values = [text("b"), Value::Bool(true), Value::Int(1), Value::Int(1), Value::Int(1)];
    assert_eq!(read_all(&mut log), values.map(present));
}
