//! Tests of derived features.

use featuregrid_protocol::expression::{ValueType, read};
use featuregrid_protocol::number::NumericDomain;
use featuregrid_protocol::plan::{ConstantValue, DerivedFeature, FieldKind, Operator, Plan, RequestValue};
use featuregrid_protocol::request::TypedRequestValue;
use featuregrid_protocol::time::Span;
use featuregrid_protocol::value::{FeatureReading, Value, ValueStatus};

use super::plans::{amount, plan, rows};
use super::{ReferenceAsOf, TestLog, none, noon, present, seconds};

/// Three derived features over a 5-minute count, a 1-hour count and a 5-minute mean.
fn log(default: Option<i64>, max_age: Option<i64>) -> TestLog {
    let list = [(Operator::Count, 0, 300), (Operator::Count, 0, 3600), (Operator::Mean, 1, 300)];
    let mut plan = plan(&[(0, &list)], vec![rows(), amount()]);
    let names =
        [("short", ValueType::Int), ("long", ValueType::Int), ("mean", ValueType::Float), ("share", ValueType::Float)];
    let formulas = ["short / long", "10.0 * share - mean", "long / short"];
    let formulas = formulas.map(|formula| read(formula, &names, false).unwrap());
    let view = &mut plan.views[0];
    view.derived =
        formulas.into_iter().map(|formula| DerivedFeature { name: "derived".into(), formula, default: None }).collect();
    view.features[2].default = default.map(|unscaled| ConstantValue::Number { unscaled, domain: NumericDomain::Int });
    view.max_age = max_age.map(Span::seconds);
    TestLog::new(plan)
}

fn derived(log: &mut TestLog, micros: i64) -> Vec<FeatureReading> {
    log.read(0, &[100], "u", ReferenceAsOf::At(noon(micros))).readings.split_off(3)
}

fn float(value: f64) -> FeatureReading {
    present(Value::Float(value))
}

#[test]
fn derived_features_follow_window_values() {
    let mut log = log(None, None);
    assert_eq!(derived(&mut log, 0), vec![none(ValueStatus::NotFound); 3]);
    log.event(0, 0, "u", 0, "1.50");
    assert_eq!(derived(&mut log, 1), [float(1.0), float(8.5), float(1.0)]);
    log.event(0, 1, "u", seconds(1000), "2.50");
    assert_eq!(derived(&mut log, seconds(1001)), [float(0.5), float(2.5), float(2.0)]);
    // Nothing in five minutes: no mean, and no count to divide by.
    let null = none(ValueStatus::NullValue);
    assert_eq!(derived(&mut log, seconds(2000)), [float(0.0), null.clone(), null]);
    assert_eq!(derived(&mut log, seconds(100)), vec![none(ValueStatus::OutOfRange); 3]);
}

#[test]
fn result_of_defaulted_input_is_defaulted() {
    let mut log = log(Some(4), Some(30));
    log.event(0, 0, "u", 0, "1.50");
    let old = |reading| FeatureReading { status: ValueStatus::OutsideMaxAge, ..reading };
    let with_default = FeatureReading { status: ValueStatus::Defaulted, ..float(-4.0) };
    assert_eq!(derived(&mut log, seconds(2000)), [old(float(0.0)), with_default, old(none(ValueStatus::NullValue))]);
}

/// Four derived features over a 1-hour count and mean and the request values amount, country and time.
fn of_request() -> Plan {
    let mut plan = plan(&[(0, &[(Operator::Count, 0, 3600), (Operator::Mean, 1, 3600)])], vec![rows(), amount()]);
    let names = [
        ("count", ValueType::Int),
        ("mean", ValueType::Float),
        ("ratio", ValueType::Float),
        ("more", ValueType::Float),
        ("german", ValueType::Int),
        ("hour", ValueType::Int),
        ("request.amount", ValueType::Decimal(2)),
        ("request.country", ValueType::Text),
        ("request.at", ValueType::Timestamp),
    ];
    let formulas = [
        ("request.amount / mean", Some(2)),
        ("ratio + count", None),
        ("request.country == 'DE' ? 1 : is_null(request.country) ? null : 0", Some(-1)),
        ("hour_of_day(request.at)", None),
    ];
    let view = &mut plan.views[0];
    view.derived = formulas
        .into_iter()
        .map(|(formula, default)| DerivedFeature {
            name: "derived".into(),
            formula: read(formula, &names, false).unwrap(),
            default: default.map(|unscaled| ConstantValue::Number { unscaled, domain: NumericDomain::Int }),
        })
        .collect();
    let kinds = [FieldKind::Number(NumericDomain::Decimal(2)), FieldKind::Text, FieldKind::Timestamp];
    view.request = kinds.map(|kind| RequestValue { name: "value".into(), kind, records: None }).into();
    view.max_age = Some(Span::seconds(60));
    plan
}

#[test]
fn request_values_are_inputs() {
    let mut log = TestLog::new(of_request());
    log.event(0, 0, "u", 0, "1.50");
    log.event(0, 1, "u", seconds(1), "2.50");
    let mut read = |micros, sent: &[TypedRequestValue]| {
        log.read_with(0, &[100], "u", ReferenceAsOf::At(noon(micros)), sent).split_off(2)
    };
    let int = |int| present(Value::Int(int));
    let defaulted = |value| FeatureReading { status: ValueStatus::Defaulted, ..present(value) };
    let sent = [
        TypedRequestValue::Number(500),
        TypedRequestValue::Text("DE".into()),
        TypedRequestValue::Timestamp(noon(seconds(7200))),
    ];
    assert_eq!(read(seconds(2), &sent), [float(2.5), float(4.5), int(1), int(14)]);
    let sent = [TypedRequestValue::Null, TypedRequestValue::Text("FR".into())];
    let hour = none(ValueStatus::NullValue);
    assert_eq!(
        read(seconds(2), &sent),
        [defaulted(Value::Float(2.0)), defaulted(Value::Float(4.0)), int(0), hour.clone()]
    );
    let nothing = [defaulted(Value::Float(2.0)), defaulted(Value::Float(4.0)), defaulted(Value::Int(-1)), hour];
    assert_eq!(read(seconds(2), &[]), nothing);
}

#[test]
fn request_only_result_ignores_entity_status() {
    let mut log = TestLog::new(of_request());
    log.event(0, 0, "u", 0, "1.50");
    let mut read = |user: &str, micros, sent: &[TypedRequestValue]| {
        log.read_with(0, &[100], user, ReferenceAsOf::At(noon(micros)), sent).split_off(2)
    };
    let sent =
        [TypedRequestValue::Number(300), TypedRequestValue::Text("DE".into()), TypedRequestValue::Timestamp(noon(0))];
    let one = present(Value::Int(1));
    let noon = present(Value::Int(12));
    let old = |reading| FeatureReading { status: ValueStatus::OutsideMaxAge, ..reading };
    assert_eq!(read("u", seconds(61), &sent), [old(float(2.0)), old(float(3.0)), one.clone(), noon.clone()]);
    assert_eq!(
        read("nobody", 1, &sent),
        [none(ValueStatus::NotFound), none(ValueStatus::NotFound), one.clone(), noon.clone()]
    );
    assert_eq!(
        read("u", -seconds(301), &sent),
        [none(ValueStatus::OutOfRange), none(ValueStatus::OutOfRange), one, noon]
    );
}
