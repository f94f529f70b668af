//! Checks keys, statuses and the selection of reads.

use std::borrow::Cow;

use featuregrid_protocol::definition::compile;
use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::key;
use featuregrid_protocol::request::TypedRequestRow;
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::value::{FeatureReading, Value, ValueStatus};

use super::*;
use crate::expression::EvaluationTally;

const DEFINITIONS: &str = "project: shop
entities: { user: { join_keys: [user_id] } }
sources:
  payments:
    kafka: { topic: payments }
    format: json
    fields: { user_id: user_id, to: { path: to, type: text }, amount: { path: amount, type: int } }
    event_timestamp: ts
feature_views:
  spend:
    entity: user
    source: payments
    features:
      n: { count: true, window: 1h }
      to: { last: to, window: 1h }
      mean: { mean: amount, window: 1h }
      least: { min: amount, window: 1h, default: 7 }
      payees: { last_n: to, n: 2, window: 1h }
      different: { distinct_count: to, window: 1h }
    derived: { double: n * 2 }
joined_views:
  empty:
    joins: { own: spend }
    derived: { n: own.n, mean: own.mean, least: own.least, payees: own.payees, different: own.different, double: own.double }
  transfer:
    joins: { own: spend, payee: { view: spend, key: { user_id: own.to } } }
    derived: { total: own.n + payee.n, or_zero: { expr: payee.n, default: 0 }, own_only: own.n, at: as_of() }
";

fn plan() -> Plan {
    compile(DEFINITIONS, "d.yaml", None, ControlIndex(0)).unwrap_or_else(|mistakes| panic!("{mistakes}"))
}

fn reading(value: Value, status: ValueStatus) -> FeatureReading {
    FeatureReading { value, status, inexact_input: false, partial_coverage: false, rounded: false }
}

fn with_row<T>(read: &dyn Fn(usize, usize) -> Option<FeatureReading>, compute: impl Fn(JoinedRow<'_, '_>) -> T) -> T {
    let reading = &|view, result| Some(read(view, result)?.map(Cow::Owned));
    compute(JoinedRow {
        as_of: Timestamp(0),
        sent: TypedRequestRow::default(),
        reading,
        tally: &EvaluationTally::default(),
    })
}

fn shown(results: &[FeatureReading]) -> String {
    results.iter().map(|it| format!("{} {}", it.value, it.status.name())).collect::<Vec<_>>().join(", ")
}

/// The results of `transfer` for a user with two payments, the last to `to`, who has three.
fn transfer(to: &FeatureReading) -> (Option<Vec<String>>, Vec<FeatureReading>) {
    let plan = plan();
    let evaluator = JoinedEvaluator::new(&plan, &plan.joined_views[1]);
    let read = |read, result| match (read, result) {
        (0, 0) => Some(reading(Value::Int(2), ValueStatus::Present)),
        (0, _) => Some(to.clone()),
        _ => (to.value != Value::Null).then(|| reading(Value::Int(3), ValueStatus::Present)),
    };
    with_row(&read, |row| (evaluator.key(1, row).map(|key| key::parts(&key)), evaluator.results(row)))
}

#[test]
fn missing_entity_has_the_values_of_an_empty_window() {
    let plan = plan();
    let missing = |_, _| Some(FeatureReading { partial_coverage: true, ..reading(Value::Null, ValueStatus::NotFound) });
    let results = with_row(&missing, |row| JoinedEvaluator::new(&plan, &plan.joined_views[0]).results(row));
    assert_eq!(shown(&results), "0 PRESENT, null NULL_VALUE, 7 DEFAULTED, [] PRESENT, 0 PRESENT, null NULL_VALUE");
    assert!(results.iter().all(|result| result.partial_coverage));
}

#[test]
fn status_of_a_key_passes_to_the_results_of_its_join() {
    let payee = || Value::Text("u2".into());
    for (value, status, want) in [
        (payee(), ValueStatus::Present, "5 PRESENT, 3 PRESENT"),
        (payee(), ValueStatus::OutsideMaxAge, "5 OUTSIDE_MAX_AGE, 3 OUTSIDE_MAX_AGE"),
        (payee(), ValueStatus::Defaulted, "5 DEFAULTED, 3 DEFAULTED"),
        (Value::Null, ValueStatus::NullValue, "null NULL_VALUE, 0 DEFAULTED"),
        (Value::Null, ValueStatus::Overflow, "null OVERFLOW, null OVERFLOW"),
        (Value::Null, ValueStatus::OutOfRange, "null OUT_OF_RANGE, null OUT_OF_RANGE"),
    ] {
        let has_key = value != Value::Null;
        let (key, results) = transfer(&FeatureReading { inexact_input: true, ..reading(value, status) });
        assert_eq!(key, has_key.then(|| vec!["u2".to_owned()]));
        assert_eq!(shown(&results), format!("{want}, 2 PRESENT, \"1970-01-01T00:00:00Z\" PRESENT"));
        assert_eq!(results.iter().map(|result| result.inexact_input).collect::<Vec<_>>(), [true, true, false, false]);
    }
}

#[test]
fn view_is_selected_with_the_results_of_all_its_uses() {
    let plan = plan();
    let select = |view, results: &[usize]| ResultSelection { view, results: results.into() };
    let read = JoinedRead::new(&plan, vec![select(2, &[3]), select(0, &[6])]);
    assert_eq!(read.direct, [select(0, &[0, 1, 6])]);
    assert_eq!(read.keyed, read.direct);
    assert_eq!(read.views(), [0, 0, 2]);
    for (read, name) in ["spend", "empty", "transfer", "transfer.payee"].into_iter().enumerate() {
        assert_eq!((plan.reads().read_name(read).as_str(), plan.reads().read_index(name)), (name, Some(read)));
    }
}
