//! Infers definitions from samples in memory.

mod changes;

use featuregrid_actors::decode::RawRecord;
use featuregrid_files::input::cell::TableCell;
use featuregrid_protocol::plan::RecordPart;
use featuregrid_protocol::time::Timestamp;

use super::*;

const NOON: &str = "2026-01-01T12:00:00Z";

fn of_rows(rows: &[String], options: &InferenceOptions) -> anyhow::Result<InferredDefinitions> {
    let mut sample = EventSample::default();
    for row in rows {
        sample.partitions.push(0);
        sample.put_cell(RecordPart::Payload, &[], TableCell::Nested(row.as_str().into()));
    }
    infer(sample, "payments", None, options)
}

/// Each payload is a record of one partition, with this key. All were appended at [`NOON`].
fn of_topic(key: &str, payloads: &[String], options: &InferenceOptions) -> anyhow::Result<InferredDefinitions> {
    of_records(payloads.iter().map(|payload| (key.to_owned(), payload.clone())), options)
}

/// Each has a key and a payload.
fn of_records(
    records: impl Iterator<Item = (String, String)>,
    options: &InferenceOptions,
) -> anyhow::Result<InferredDefinitions> {
    let log_timestamp = Timestamp::parse(NOON).unwrap();
    let record = |(key, payload): (String, String)| {
        let payload = Some(payload.as_bytes());
        SampledRecord::of(0, &RawRecord { log_timestamp, key: Some(key.as_bytes()), payload, ..RawRecord::default() })
    };
    let records: Vec<SampledRecord> = records.map(record).collect();
    infer(records::read(&records, "payments", options)?, "payments", Some("payments"), options)
}

/// Events of one user at [`NOON`], whose column `name` has these JSON values.
fn with_column(name: &str, values: &[&str]) -> Vec<String> {
    values.iter().map(|value| format!(r#"{{"user_id": "u1", "ts": "{NOON}", "{name}": {value}}}"#)).collect()
}

fn at_times(times: &[&str]) -> Vec<String> {
    times.iter().map(|time| format!(r#"{{"user_id": "u1", "ts": "{time}"}}"#)).collect()
}

fn choosing(key: &str, time: &str) -> InferenceOptions {
    InferenceOptions { keys: vec![key.to_owned()], time: Some(time.to_owned()), ..InferenceOptions::default() }
}

/// What follows `name:` in its line, without the comment.
fn setting<'d>(inferred: &'d InferredDefinitions, name: &str) -> Option<&'d str> {
    let value = inferred.text.lines().find_map(|line| line.trim_start().strip_prefix(name)?.strip_prefix(':'))?;
    value.split("  # ").next().map(str::trim)
}

#[track_caller]
fn assert_refused(result: anyhow::Result<InferredDefinitions>, part: &str) {
    let error = format!("{:#}", result.unwrap_err());
    assert!(error.contains(part), "{error}");
}

#[test]
fn column_gets_the_narrowest_type_of_all_its_values() {
    for (name, values, wanted) in [
        ("amount", ["1", "20"], "int"),
        ("amount", ["1", "20.25"], "decimal(2)"),
        ("amount", ["\"1.5\"", "null"], "decimal(1)"),
        ("amount", ["0.123456789", "1"], "decimal(6)"),
        ("amount", ["12345678901234567890", "1"], "\"decimal(38, 0)\""),
        ("code", ["\"007\"", "\"12\""], "text"),
        ("phone", ["\"+49\"", "\"12\""], "text"),
        ("is_new", ["true", "\"FALSE\""], "bool"),
        ("note", ["null", "null"], "text"),
        ("shipped", ["\"2026-01-02T00:00:00Z\"", "null"], "timestamp"),
        ("amount", ["1767268800", "1767268801"], "int"),
        ("latency_ms", ["20000", "20001"], "int"),
    ] {
        let inferred = of_rows(&with_column(name, &values), &choosing("user_id", "ts")).unwrap();
        assert_eq!(setting(&inferred, name), Some(&*format!("{{ path: {name}, type: {wanted} }}")), "{values:?}");
    }
}

#[test]
fn number_is_a_time_if_its_name_says_so() {
    let rows = with_column("created_at", &["1767268800", "1767268801"]);
    let inferred = of_rows(&rows, &choosing("user_id", "ts")).unwrap();
    assert!(setting(&inferred, "created_at").unwrap().contains("type: timestamp("), "{}", inferred.text);
    assert_refused(of_rows(&rows, &InferenceOptions::default()), "several columns can be the time");
}

#[test]
fn key_is_the_only_id_that_repeats() {
    let inferred = of_rows(&with_column("order_id", &["1", "2"]), &InferenceOptions::default()).unwrap();
    assert_eq!(inferred.view.keys, [("user_id".to_owned(), "u1".to_owned())]);
    assert_eq!(inferred.view.name, "user_payments");
    assert_eq!(inferred.view.as_of_column.as_deref(), Some("ts"));

    let two = with_column("shop_id", &["1", "1"]);
    assert_refused(of_rows(&two, &InferenceOptions::default()), "several columns can be the key");
    assert_eq!(of_rows(&two, &choosing("shop_id", "ts")).unwrap().view.name, "shop_payments");
    assert_refused(of_rows(&two, &choosing("shop", "ts")), "there is no column `shop`");
    assert_refused(of_rows(&two[..1], &InferenceOptions::default()), "no column is clearly the key");
}

#[test]
fn events_without_a_key_are_filtered() {
    let inferred = of_rows(&with_column("shop_id", &["1", "null"]), &choosing("shop_id", "ts")).unwrap();
    assert_eq!(setting(&inferred, "where"), Some("\"!is_null(shop_id)\""));
}

#[test]
fn only_measures_get_a_mean() {
    for (name, has_mean) in [("amount", true), ("order_id", false), ("index", false), ("is_fraud", false)] {
        let inferred = of_rows(&with_column(name, &["1", "2"]), &InferenceOptions::default()).unwrap();
        assert_eq!(setting(&inferred, &format!("{name}_mean")).is_some(), has_mean, "{name}");
    }
}

#[test]
fn values_that_keep_a_column_from_being_numbers_are_named() {
    for (values, wanted) in [
        (["1", "2", "\"many\""], "\"many\" is not a number"),
        (["\"$1.50\"", "\"$2\"", "3"], "\"$1.50\" has a symbol"),
        (["1", "2", "0.123456789"], "more than 6 digits after the point"),
    ] {
        let warnings = of_rows(&with_column("amount", &values), &InferenceOptions::default()).unwrap().warnings;
        assert!(matches!(&warnings[..], [only] if only.contains(wanted)), "{warnings:?}");
    }
}

#[test]
fn local_times_need_a_zone() {
    let rows = at_times(&["2026-01-01 12:00:00", "2026-01-01 12:00:01"]);
    let mut options = InferenceOptions::default();
    assert_refused(of_rows(&rows, &options), "have no offset");
    options.notation.zone = Some("Europe/Berlin".to_owned());
    let inferred = of_rows(&rows, &options).unwrap();
    assert_eq!(setting(&inferred, "event_timestamp"), Some("{ path: ts, zone: Europe/Berlin }"));
}

#[test]
fn limits_of_a_topic_have_room_for_twice_what_was_seen() {
    let options = InferenceOptions::default();
    for (second, lateness, skew) in [
        ("2026-01-01T11:59:30Z", None, None),
        ("2026-01-01T11:59:29Z", Some("5m"), None),
        ("2026-01-01T11:50:00Z", Some("1h"), None),
        ("2026-01-01T12:30:00Z", None, Some("1h")),
    ] {
        let rows = at_times(&[NOON, second]);
        let inferred = of_topic("u1", &rows, &options).unwrap();
        assert_eq!(setting(&inferred, "allowed_lateness"), lateness, "{second}");
        assert_eq!(setting(&inferred, "max_skew"), skew, "{second}");
        // The order of a file says nothing about arrival.
        assert_eq!(setting(&of_rows(&rows, &options).unwrap(), "allowed_lateness"), None);
    }
    let other_zone = at_times(&[NOON, "2026-01-01T13:00:00Z"]);
    assert_refused(
        of_topic("u1", &other_zone, &options),
        "an event's time is 1h ahead of its record's timestamp; check the time zone",
    );
}

#[test]
fn changes_of_debezium_become_a_table() {
    let changes =
        [r#"{"before": null, "after": {"id": 7, "tier": "gold"}, "source": {"db": "a"}, "op": "c"}"#.to_owned()];
    let inferred = of_topic(r#"{"id": 7}"#, &changes, &InferenceOptions::default()).unwrap();
    assert_eq!(inferred.view.kind, InferredKind::Table);
    assert_eq!(setting(&inferred, "id"), Some("{ from: key, path: id, type: int }"));
    assert_eq!(setting(&inferred, "tier"), Some("{ path: after.tier, type: text }"));
    assert_eq!(setting(&inferred, "delete_if"), Some("op == \"d\""));
    assert_refused(of_topic(r#"{"id": 7}"#, &changes, &choosing("id", "ts")), "omit `--key` and `--time`");
}

#[test]
fn delimited_records_are_csv() {
    let lines = [format!("u1;{NOON};1,5"), format!("u1;{NOON};2")];
    let named = |columns: &[&str]| InferenceOptions {
        columns: columns.iter().map(|&name| name.to_owned()).collect(),
        ..InferenceOptions::default()
    };
    let inferred = of_topic("u1", &lines, &named(&["user_id", "ts", "note"])).unwrap();
    assert_eq!(setting(&inferred, "format"), Some("{ csv: { columns: [user_id, ts, note], delimiter: \";\" } }"));
    assert_refused(of_topic("u1", &lines, &named(&["user_id", "ts"])), "the records have 3 cells");
}

#[test]
fn names_become_identifiers() {
    for (name, wanted) in [("userId", Some("userId")), ("User ID", Some("user_id")), ("2nd", Some("_2nd")), ("€", None)]
    {
        assert_eq!(names::identifier(name).as_deref(), wanted);
    }
    assert_eq!(["userId", "user_id", "User ID", "paid"].map(names::last_word), ["id", "id", "id", "paid"]);
    assert_eq!(["a.b", "No", "12", "a\u{2028}"].map(names::scalar), ["a.b", "\"No\"", "\"12\"", "\"a\\u2028\""]);
}
