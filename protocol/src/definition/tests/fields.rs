//! Tests of the settings of fields: their errors, their format level, and their effect on column ids.

use std::collections::BTreeSet;

use super::*;

/// Definitions that sum the field `free`.
fn with_field(field: &str) -> String {
    with_features("total: { sum: free, window: 1h }").replace("free: free", &format!("free: {field}"))
}

fn with_reading_two(text: &str) -> String {
    text.replace("format: json", "format: json\n    reading: 2")
}

#[test]
fn invalid_settings_name_the_remedy() {
    for (field, want) in [
        ("{ from: header, path: a }", "did you mean `headers`?"),
        ("{ from: headers }", "`path` is missing"),
        ("{ from: record, path: ofset }", "did you mean `offset`?"),
        ("{ path: a, type: timestamp(sec) }", "write s, ms, us, ns, days or excel"),
        ("{ path: a, type: int, zone: UTC }", "applies to times"),
        ("{ path: a, zone: Berlin }", "is not a time zone"),
        ("{ path: a, pattern: yyyy-MM-dd }", "does not describe a date"),
        ("{ path: a, pattern: '%F %T' }", "has no offset"),
        ("{ path: a, encoding: base64 }", "add the type"),
    ] {
        let errors = mistakes(&with_field(field), None);
        assert!(errors[0].contains(want), "{field}: {errors:?}");
    }
}

#[test]
fn each_setting_has_its_own_column_and_needs_level_two() {
    let column = |text: &str| plan(text).views[0].measures[1].id;
    let plain = with_field("{ path: a.0, type: int }");
    assert_eq!(column(&plain), column(&with_field("{ from: payload, path: [a, '0'], type: int, on_error: reject }")));
    let settings = ["[a, 0]", "[a.0]", "a.0, from: key", "a.0, encoding: hex", "a.0, on_error: ignore"];
    let texts = settings.map(|settings| plain.replace("a.0", settings));
    let mut columns = BTreeSet::from([column(&plain)]);
    for text in texts.into_iter().chain([with_reading_two(&plain)]) {
        assert!(columns.insert(column(&text)), "{text}");
        let errors = compile_at_level(&text, "d.yaml", None, ControlIndex(0), FormatLevel::ONE).unwrap_err();
        assert!(errors.to_string().contains("featuregrid upgrade"), "{errors}");
    }
}

#[test]
fn untyped_number_is_a_warning_and_with_reading_two_an_error() {
    let text = with_field("a.c");
    assert!(warnings(&plan(&text))[0].contains("`free: { path: a.c, type: decimal(6) }`"));
    assert!(mistakes(&with_reading_two(&text), None)[0].contains("`free: { path: a.c, type: decimal(2) }`"));
    assert!(warnings(&plan(&with_field("{ path: a.c, type: decimal(6) }"))).is_empty());
}

#[test]
fn reading_and_the_rules_of_the_event_time_cannot_change() {
    let text = with_field("{ path: a, type: int }");
    let running = plan(&text);
    after(&text.replace(": ts", ": { path: [ts], type: timestamp }"), &running, 1);
    for changed in [with_reading_two(&text), text.replace(": ts", ": { path: ts, zone: UTC }")] {
        assert!(mistakes(&changed, Some(&running))[0].contains("cannot change"));
    }
}

#[test]
fn type_of_a_key_decides_which_texts_are_numbers() {
    let texts = ["7.00", "007", "1.10", "1e3", "u7.0"];
    for (key, want) in [
        ("id", ["7", "007", "1.10", "1e3", "u7.0"]),
        ("{ path: id, type: int }", ["7", "7", "1.1", "1000", "u7.0"]),
        ("{ path: id, type: text }", texts),
    ] {
        let text = with_field("{ path: a, type: int }").replace(": user_id", &format!(": {key}"));
        for (plan, want) in [(plan(&text), texts), (plan(&with_reading_two(&text)), want)] {
            assert_eq!(texts.map(|text| plan.key_encoder().read_key(&plan.views[0], 0, text).unwrap()), want);
        }
    }
}

#[test]
fn array_that_debezium_may_send_as_null_gets_a_warning() {
    for (fields, is_warned) in [
        ("taste: { path: payload.after.taste, type: vector(3) }", true),
        ("taste: { path: after.taste, type: { list: float, max: 8 } }", true),
        ("taste: { path: [after, taste, 0], type: float }", true),
        ("taste: { path: taste, type: vector(3) }, op: __op", true),
        ("taste: { path: after.taste, type: { list: int, max: 8 } }", true),
        ("taste: { path: [after, taste, 0], type: text }", true),
        ("taste: { path: after.taste, type: float }", false),
        ("taste: { path: taste, type: vector(3) }", false),
    ] {
        let text = format!(
            "project: shop
entities: {{ item: {{ join_keys: [id] }} }}
tables:
  items: {{ entity: item, kafka: {{ topic: t }}, format: json, fields: {{ id: {{ from: key, type: int }}, {fields} }} }}"
        );
        assert_eq!(warnings(&plan(&text)).concat().contains("REPLICA IDENTITY FULL"), is_warned, "{fields}");
    }
}

fn items_table(fields: &str) -> Plan {
    plan(&format!(
        "project: shop
entities: {{ item: {{ join_keys: [id] }} }}
tables:
  items: {{ entity: item, kafka: {{ topic: t }}, format: json, fields: {{ id: {{ from: key, type: text }}, {fields} }} }}"
    ))
}

#[test]
fn risks_that_depend_on_the_producer_are_mentioned_when_a_change_introduces_them() {
    let number = items_table("price: { path: a, type: float }");
    let text = items_table("price: { path: a, type: float }, title: { path: b, type: text }");
    let array = items_table(
        "price: { path: a, type: float }, title: { path: b, type: text }, taste: { path: taste, type: vector(3) }",
    );

    assert!(warnings(&array).is_empty());
    assert!(change_warnings(None, &number).is_empty());
    assert_eq!(change_warnings(None, &array).len(), 2);
    assert!(matches!(&change_warnings(Some(&number), &text)[..], [only] if only.contains("placeholder")));
    assert!(matches!(&change_warnings(Some(&text), &array)[..], [only] if only.contains("`taste`")));
    assert!(change_warnings(Some(&array), &array).is_empty());
}

#[test]
fn number_inside_a_column_gets_the_warning_about_the_placeholder() {
    for (path, warned) in [("payload.after.score", 0), ("after.document.score", 1), ("document.score", 1)] {
        let table = items_table(&format!("score: {{ path: {path}, type: int }}"));
        assert_eq!(change_warnings(None, &table).len(), warned, "{path}");
    }
}

#[test]
fn event_source_gets_a_warning_if_it_reads_a_large_column_from_debezium() {
    for (field, warned) in [
        ("{ path: after.body, type: text }", 1),
        ("{ path: after.document.score, type: int }", 1),
        ("{ path: after.score, type: int }", 0),
        ("{ path: body, type: text }", 0),
    ] {
        let events = plan(&format!(
            "project: shop
entities: {{ item: {{ join_keys: [id] }} }}
sources:
  changes: {{ kafka: {{ topic: t }}, format: json, event_timestamp: ts, fields: {{ id: {{ from: key, type: text }}, value: {field} }} }}
feature_views:
  latest: {{ entity: item, source: changes, features: {{ value: {{ last: value, window: 1h }} }} }}"
        ));
        assert_eq!(change_warnings(None, &events).len(), warned, "{field}");
    }
}

#[test]
fn change_reports_only_the_warnings_that_it_introduces() {
    let right = items_table("title: { path: a, type: text }");
    let wrong = items_table("title: { path: $.a, type: text }");

    assert!(matches!(&change_warnings(Some(&right), &wrong)[..], [only] if only.contains("not JSONPath")));
    assert!(change_warnings(Some(&wrong), &wrong).is_empty());
}
