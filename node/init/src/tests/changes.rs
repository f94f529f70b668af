//! Chooses between a table and a source with `row_key` for the changes of Debezium.

use serde_json::{Value, json};

use super::*;

const LONG_AGO: &str = "2024-01-01T00:00:00Z";

/// Two orders of one customer with these further columns. The first is updated, and then deleted.
fn of_orders(more: &Value, options: &InferenceOptions) -> anyhow::Result<InferredDefinitions> {
    let record = |(op, id): (&str, u32)| {
        let mut row = json!({"id": id, "invoice_id": 100 + id, "customer_id": "c1", "total": 1.25});
        row.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        let payload = json!({"after": (op != "d").then_some(row), "source": {"db": "shop"}, "op": op});
        (json!({"id": id}).to_string(), payload.to_string())
    };
    of_records([("r", 1), ("c", 2), ("u", 1), ("d", 1)].into_iter().map(record), options)
}

#[test]
fn rows_with_an_entity_and_a_creation_time_are_aggregated() {
    let more = json!({"created_at": LONG_AGO, "shipped_at": NOON, "wei": 12_345_678_901_234_567_890_u64});
    let inferred = of_orders(&more, &InferenceOptions::default()).unwrap();
    assert_eq!(inferred.view.name, "customer_payments");
    assert_eq!(setting(&inferred, "row_key"), Some("[id]"));
    assert_eq!(setting(&inferred, "delete_if"), Some("op == \"d\""));
    assert_eq!(setting(&inferred, "event_timestamp"), Some("after.created_at"));
    assert_eq!(setting(&inferred, "keep_before"), Some("false"));
    assert_eq!(setting(&inferred, "wei_mean"), None);
    // The deletion has neither a key nor a time.
    assert_eq!(setting(&inferred, "where"), None);
    assert!(inferred.warnings.is_empty(), "{:?}", inferred.warnings);
    let case = first_case(&inferred).unwrap();
    assert!(case.contains("rows_lifetime: 2") && case.contains("total_mean_24h: 1.25"), "{case}");
}

#[test]
fn rows_become_a_table_if_their_entity_or_time_is_unclear() {
    for more in [
        json!({}),
        json!({"updated_at": NOON}),
        json!({"paid_at": NOON, "shipped_at": NOON}),
        json!({"due_at": "2026-02-01T00:00:00Z"}),
        json!({"created_at": "2024-01-01 00:00:00"}),
        json!({"created_at": NOON, "shop_id": 1}),
        json!({"created_at": NOON, "customer_id": null}),
    ] {
        assert_eq!(of_orders(&more, &InferenceOptions::default()).unwrap().view.kind, InferredKind::Table, "{more}");
    }
}

#[test]
fn flags_overrule_the_sample() {
    let table = InferenceOptions { wants_table: true, ..InferenceOptions::default() };
    assert_eq!(of_orders(&json!({"created_at": NOON}), &table).unwrap().view.kind, InferredKind::Table);
    assert_refused(of_rows(&at_times(&[NOON, NOON]), &table), "omit `--table`");

    let unclear = json!({"updated_at": NOON, "shop_id": 1});
    assert_eq!(of_orders(&unclear, &choosing("shop_id", "updated_at")).unwrap().view.name, "shop_payments");
    assert_refused(of_orders(&unclear, &choosing("shop_id", "record.timestamp")), "time of a change or a snapshot");
}

#[test]
fn entity_and_time_may_be_parts_of_the_row_key() {
    let record = |line: u32| {
        let key = json!({"created_at": NOON, "line": line, "order_id": 7});
        (key.to_string(), json!({"after": key, "source": {"db": "shop"}, "op": "c"}).to_string())
    };
    let inferred = of_records((1..=2).map(record), &InferenceOptions::default()).unwrap();
    assert_eq!(setting(&inferred, "row_key"), Some("[order_id, created_at, line]"));
    assert_eq!(setting(&inferred, "order_id"), Some("{ from: key, path: order_id, type: int }"));
    assert_eq!(setting(&inferred, "line_mean"), None);
}
