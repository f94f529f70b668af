//! Each way in which an event can fail to count is told apart from the others.

use featuregrid_protocol::definition::compile;
use featuregrid_protocol::derived::{LookupMark, LookupValue};
use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::request::TypedRequestColumns;
use featuregrid_protocol::time::Span;
use serde_json::{Value as Json, json};

use super::*;
use crate::decode::RawRecord;
use crate::window::AsOf;

const DEFINITIONS: &str = "project: shop
entities: { user: { join_keys: [user_id] } }
sources:
  payments:
    kafka: { topic: payments }
    format: json
    fields:
      user_id: user_id
      kind: { path: kind, type: text }
      amount: { path: amount, type: int }
    event_timestamp: ts
    event_id: id
feature_views:
  spend:
    entity: user
    source: payments
    where: kind != 'test'
    features:
      by_card: { sum: amount, window: 1h, where: kind == 'card' }
";

/// Replays one event in each second, and lists those of `u1` from second `listed_from` on.
fn replay(events: &[Json], listed_from: i64) -> (Vec<&'static str>, Value) {
    let plan = compile(DEFINITIONS, "test", None, ControlIndex(0)).unwrap_or_else(|mistakes| panic!("{mistakes}"));
    let plan = Arc::new(plan);
    let second = |seconds| Timestamp(1_767_268_800_000_000) + Span::seconds(seconds);
    let query = ExplainQuery {
        view: 0,
        result: Some(0),
        key: plan.key_encoder().encode_read_key(&plan.views[0], ["u1"].into_iter()),
        as_of: AsOf::At(second(60)),
        sent: TypedRequestColumns::default(),
        interval: None,
    };
    let mut replay = EntityReplay::new(&plan, &query, second(listed_from)..second(60), true);
    let mut decoder = replay.decoder_of_log(&plan, PartitionId(0), LogCursor::start(0));
    for (offset, event) in (0..).zip(events) {
        let mut event = event.clone();
        event["ts"] = json!(second(offset as i64).to_string());
        let payload = event.to_string();
        let payload = Some(payload.as_bytes());
        decoder.record(&RawRecord { offset, log_timestamp: Timestamp::MAX, payload, ..RawRecord::default() });
    }
    replay.take(&mut decoder);
    let (explanation, listing) = replay.finish(&BTreeMap::new());
    let outcomes = listing.events.values().map(|event| event.outcome.name()).collect();
    (outcomes, explanation.reading.readings[0].value.clone())
}

fn payment(id: &str, kind: &str, amount: impl Into<Json>) -> Json {
    json!({ "user_id": "u1", "id": id, "kind": kind, "amount": amount.into() })
}

#[test]
fn each_event_has_the_reason_why_it_counts_or_not() {
    let events = [
        payment("a", "card", 1),
        payment("a", "card", 2),
        payment("b", "test", 4),
        payment("c", "cash", 8),
        payment("d", "card", Json::Null),
        payment("e", "card", "many"),
        json!({ "user_id": "u2", "id": "f", "kind": "card", "amount": 16 }),
    ];
    let outcomes = vec!["counted", "duplicate", "filtered", "filtered", "no_value", "rejected"];
    assert_eq!(replay(&events, 0), (outcomes, Value::Int(1)));
}

#[test]
fn an_event_that_is_not_listed_still_counts_and_has_its_id() {
    let events = [payment("a", "card", 1), payment("a", "card", 2), payment("b", "card", 4)];
    assert_eq!(replay(&events, 1), (vec!["duplicate", "counted"], Value::Int(5)));
}

const DERIVED: &str = "
project: shop
entities: { user: { join_keys: [id] } }
sources:
  payments: { kafka: { topic: payments }, format: json, fields: { id: id }, event_timestamp: ts }
  enriched: { from: payments, with: { before: spend }, fields: { earlier: before.n } }
feature_views:
  spend: { entity: user, source: payments, features: { n: { count: true, window: 1h } } }
  repeats: { entity: user, source: enriched, where: earlier > 0, features: { m: { count: true, window: 1h } } }
";

/// Why the value of `u1` is inexact after events of these users, if it is.
fn reason_after(events: &[(&str, Option<LookupMark>)]) -> Option<String> {
    let plan = Arc::new(compile(DERIVED, "test", None, ControlIndex(0)).unwrap());
    let view = &plan.views[0];
    let id = plan.sources.derived(view.source).unwrap().inputs[0].id;
    let time = Timestamp(1_767_268_800_000_000);
    let query = ExplainQuery {
        view: 0,
        result: Some(0),
        key: plan.key_encoder().encode_read_key(view, ["u1"].into_iter()),
        as_of: AsOf::At(time + Span::TICK),
        sent: TypedRequestColumns::default(),
        interval: None,
    };
    let mut replay = EntityReplay::new(&plan, &query, time..Timestamp::MAX, true);
    let mut decoder = replay.decoder_of_log(&plan, PartitionId(0).in_source(view.source), LogCursor::start(0));
    for (offset, &(user, mark)) in (0..).zip(events) {
        let payload = json!({ "id": user, "ts": time.to_string() }).to_string();
        let lookups = RecordLookups(vec![vec![LookupValue { id, mark, value: Value::Int(1) }]]);
        decoder.set_filled_lookups(Some(&lookups.encode()));
        decoder.record(&RawRecord {
            offset,
            log_timestamp: time,
            payload: Some(payload.as_bytes()),
            ..RawRecord::default()
        });
        replay.take(&mut decoder);
    }
    let (explanation, listing) = replay.finish(&BTreeMap::new());
    inexact_reason(plan.source_of(view), view, 0, Some(&listing))
        .filter(|_| explanation.reading.readings[0].inexact_input)
}

#[test]
fn the_reason_of_a_flag_is_a_listed_mark_or_an_event_of_any_entity() {
    assert_eq!(reason_after(&[("u1", Some(LookupMark::Awaited)), ("u2", None)]), None);
    assert!(reason_after(&[("u1", None), ("u2", Some(LookupMark::Inexact))]).is_some());
    let own = reason_after(&[("u1", Some(LookupMark::Later)), ("u1", None)]).unwrap();
    assert_eq!(own, "before.n has the mark `later` in 1 of the listed events, until it is repaired");
    let other = reason_after(&[("u1", None), ("u2", Some(LookupMark::Later))]).unwrap();
    assert!(other.starts_with("before.n has a mark in an event that may belong to any entity"), "{other}");
}
