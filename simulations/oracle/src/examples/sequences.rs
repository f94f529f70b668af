//! Tests of sequences, declared limits, keyless views, and formulas over lists and histograms.

use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::request::TypedRequestValue;
use featuregrid_protocol::value::Value;
use featuregrid_protocol::{definition, key};

use super::{ReferenceAsOf, TestLog, count, noon, seconds, vector};

const DEFINITIONS: &str = "project: shop
entities:
  user: { join_keys: [user_id] }
  everyone: { join_keys: [] }
sources:
  orders:
    kafka: { topic: orders }
    format: json
    fields: { user_id: user_id, item: { path: item, type: text }, price: { path: price, type: int } }
    event_timestamp: ts
feature_views:
  spend:
    entity: user
    source: orders
    features:
      recent: { last_n: [item, price, event_time], n: 3, window: 1h }
      dearest: { max_by: item, by: price, n: 2, window: 1h }
      cheap: { histogram: price < 20, exact_up_to: 1, window: 1h }
    request: { cart: { list: text } }
    derived:
      same: sum(recent.filter(r, r.item in request.cart).map(r, r.price))
      usual: mean(recent_price)
      fourth: recent_item[3]
      kept: cheap[false]
      lost: coalesce(cheap[true], 0)
      unneeded: coalesce(cheap[false], cheap[true])
  overall:
    entity: everyone
    source: orders
    features:
      orders: { count: true, window: 1h }
";

#[test]
fn four_orders_give_these_results() {
    let plan = definition::compile(DEFINITIONS, "shop.yaml", None, ControlIndex(0)).unwrap();
    let view = plan.views.iter().find(|view| view.name == "spend").unwrap().clone();
    let mut log = TestLog::new(plan);
    for (minute, (item, price)) in (0..).zip([("d", "10"), ("b", "null"), ("a", "30"), ("c", "5")]) {
        log.event_with(seconds(60 * minute), &format!(r#""item":"{item}","price":{price}"#));
    }
    log.event(1, 0, "another", 0, "1");
    let token = [u64::MAX, 1];
    let as_of = ReferenceAsOf::At(noon(seconds(240)));
    let cart = Value::List(["a", "e"].map(|item| Value::Text(item.into())).into());
    let readings = log.read_with(0, &token, "u", as_of, &[TypedRequestValue::List(cart.into())]);
    let reading = |name| &readings[view.results().position(|result| result == name).unwrap()];
    for (name, want) in [
        ("recent_item", r#"["c","a","b"] PRESENT"#),
        ("recent_price", "[5,30,null] PRESENT"),
        ("dearest", r#"["a","d"] PRESENT"#),
        ("same", "30 PRESENT"),
        ("usual", "17.5 PRESENT"),
        ("fourth", "null NULL_VALUE"),
        // False has the smaller hash, so the histogram keeps it.
        ("kept", "1 PRESENT"),
        ("lost", "0 OVERFLOW"),
        ("unneeded", "1 PRESENT"),
    ] {
        assert_eq!(format!("{} {}", reading(name).value, reading(name).status.name()), want, "{name}");
    }
    let times = [180, 120, 60].map(|second| Value::Timestamp(noon(seconds(second))));
    assert_eq!(reading("recent_event_time").value, Value::List(times.into()));
    let state = log.0.state_at(ControlIndex(0), &vector(&token)).unwrap();
    assert_eq!(state.read("overall", key::KEYLESS, as_of).unwrap().readings, [count(5)]);
}
