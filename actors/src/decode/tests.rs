//! Tests of the rules of fields, from definitions to the outcome of a record and its explanation.

use std::sync::Arc;

use featuregrid_protocol::definition;
use featuregrid_protocol::ids::{ControlIndex, PartitionId};
use featuregrid_protocol::number::NumericDomain;
use featuregrid_protocol::plan::{FieldPlan, FieldRules, ReadingVersion};
use featuregrid_protocol::position::PartitionPosition;
use featuregrid_protocol::time::Timestamp;
use proptest::prelude::*;

use super::*;

/// The event time of a record that a view with this filter accepts, or else the explanation.
fn decode(reading: u8, field: &str, time: &str, filter: &str, payload: &str) -> String {
    let text = format!(
        "project: p
entities: {{ e: {{ join_keys: [k] }} }}
sources:
  s:
    kafka: {{ topic: t }}
    format: json
    reading: {reading}
    fields: {{ k: {{ from: record, path: offset }}, x: {{ {field} }} }}
    event_timestamp: {{ {time} }}
feature_views:
  v: {{ entity: e, source: s, where: \"{filter}\", features: {{ n: {{ count: true, window: 1h }} }} }}"
    );
    let plan = definition::compile(&text, "d.yaml", None, ControlIndex(0)).unwrap_or_else(|errors| panic!("{errors}"));
    let mut decoder = RecordDecoder::new(Arc::new(plan), PartitionId(0), PartitionPosition::start(0));
    let headers: Vec<RecordHeader> = vec![("a.b".to_owned(), Some(br#"{"c":[5]}"#.to_vec()))];
    let record = RawRecord {
        log_timestamp: Timestamp::parse(LOGGED).unwrap(),
        payload: Some(payload.as_bytes()),
        key: Some(&[0xff, 0xff, 0xff, 0xfe]),
        headers: RecordHeaders::new(&headers),
        ..RawRecord::default()
    };
    let outcome = decoder.record(&record).unwrap();
    let time = decoder.last_event_time();
    let explanation = decoder.explainer().explain(&record, outcome).unwrap_or_default().reveal();
    // An undecided filter gives a row too, but a bad one.
    let is_accepted = decoder.cut().unwrap().rows.heads().iter().any(|head| head.bad == 0);
    if is_accepted { time.to_string() } else { explanation }
}

const LOGGED: &str = "2027-01-01T00:00:00Z";

#[test]
fn values_are_read_or_explained() {
    let cases = [
        (1, "path: v, type: decimal(2), encoding: base64", r#""5000""#, "x == -16186.36", LOGGED),
        (1, "path: v, type: decimal(2), encoding: base64", r#""_tQ""#, "x == -3", LOGGED),
        (1, "path: v, type: decimal(2), encoding: base64", r#"{"scale":1,"value":"fQ=="}"#, "x == 12.5", LOGGED),
        (1, "path: v, type: decimal(2), encoding: base64", r#""1.5""#, "x > 0", r#""1.5" is not valid base64"#),
        (1, "path: v, type: text, encoding: base64", r#""aGk=""#, "x == 'hi'", LOGGED),
        (1, "path: v, type: int, encoding: hex", r#""0xfFf""#, "x == 4095", LOGGED),
        (1, "path: v, type: int, encoding: hex", r#""ff""#, "x == 255", LOGGED),
        (1, "path: v, type: int", r#""0xff""#, "x > 0", "need encoding: hex"),
        (1, "from: key, type: int, encoding: binary", "0", "x == -2", LOGGED),
        (1, "from: key, type: int", "0", "x > 0", "encoding: binary"),
        (1, "from: headers, path: [a.b, c, 0], type: int", "0", "x == 5", LOGGED),
        (1, "path: [v, -2, '0'], type: int", r#"[1,{"0":2},3]"#, "x == 2", LOGGED),
        (1, "path: v", r#""ON""#, "x", "is not a valid bool; reading: 2"),
        (2, "path: v", r#""ON""#, "x", LOGGED),
        (2, "path: v", "0.0", "!x", LOGGED),
        (2, "path: v", "2", "x", "x: 2 is not a valid bool"),
        (2, "path: v", "1.50", "x == '1.50'", LOGGED),
        (2, "path: v", "NaN", "x == 'NaN'", "x: NaN is not a valid text"),
        (2, "path: [v, 1]", r#"[-Infinity,"\" NaN"]"#, "size(x) == 5", LOGGED),
        (1, "path: v", "NaN", "x", "bare NaN"),
        (2, "path: [v, a, 0], type: int", r#""{\"a\":\"[4]\"}""#, "x == 4", LOGGED),
        (2, "path: v.a, type: int", r#""{\"a\":4""#, "x == 4", "is not valid JSON"),
        (2, "path: v, type: timestamp", "86400", "x < event_time()", "name its unit"),
        (2, "path: v, type: timestamp(days)", "-1", "x < event_time()", LOGGED),
        (1, "path: v", "3e-7", "x > 0", "type: decimal(7) holds"),
        (1, "path: v", "9.3e12", "x > 0", "out of range for decimal(6)"),
    ];
    for (reading, field, value, filter, want) in cases {
        let got = decode(reading, field, "from: record, path: timestamp", filter, &format!(r#"{{"v":{value}}}"#));
        assert!(got.contains(want), "{field}, {value}: {got}");
    }
}

#[test]
fn event_times_are_read_or_explained() {
    const NOON: &str = "2026-01-15T12:00:00Z";
    let cases = [
        (2, "v", "1.7684784e9", NOON),
        (2, "v", r#""1768478400000000999""#, NOON),
        (2, "v", "1768478400.0000019", "12:00:00.000001Z"),
        (2, "v", "100000000000", "1973-03-03T09:46:40Z"),
        (2, "v", "99999999999", "5138-11-16T09:46:39Z is ahead"),
        (2, "v", "1e300", "is not a valid timestamp"),
        (1, "v", "1768478400000000", "type: timestamp(us)"),
        (1, "v, type: timestamp(days)", "20468.5", NOON),
        (1, "v, type: timestamp(s)", "-0.0000001", "1969-12-31T23:59:59.999999Z"),
        (1, "v, zone: Asia/Tokyo", r#""2026-01-15 13:00:00+01""#, NOON),
        (1, "v, zone: Asia/Tokyo", r#""2026-01-15""#, "2026-01-14T15:00:00Z"),
        (1, "v, zone: Europe/Berlin", r#""2025-10-26 02:30""#, "T00:30:00Z"),
        (1, "v, zone: Europe/Berlin", r#""2025-03-30 02:30""#, "T01:30:00Z"),
        (1, "v, pattern: '%d/%b/%Y:%T %z'", r#""15/Jan/2026:07:00:00 -0500""#, NOON),
        (1, "v, pattern: '%F %T%.f UTC', zone: UTC", r#""2026-01-15 12:00:00 UTC""#, NOON),
        (2, "v, pattern: '%Y%m%d%H%M%S', zone: UTC", "20260115120000", NOON),
        (2, "v, pattern: '%F', zone: UTC", r#""2026-02-30""#, "does not match the pattern"),
        (1, "v.at", r#""{\"at\":1}""#, "`v` is a string that contains JSON; reading: 2"),
        (1, "'$.v[0].at'", r#"[{"at":1}]"#, r#"use path: ["v", 0, "at"]"#),
        (1, "at", r#"{"at":1}"#, "did you mean path: v.at?"),
    ];
    for (reading, time, value, want) in cases {
        let got = decode(reading, "path: b", &format!("path: {time}"), "x", &format!(r#"{{"b":true,"v":{value}}}"#));
        assert!(got.contains(want), "{time}, {value}: {got}");
    }
}

proptest! {
    #[test]
    fn typed_values_convert_like_their_text(number: i64, shift in 0..64, scale in 0..9u8, wanted in 0..19u8) {
        let number: i64 = number >> shift;
        let unscaled = &number.to_be_bytes();
        let field = FieldPlan { rules: FieldRules::of(ReadingVersion::Two), ..FieldPlan::default() };
        let domain = NumericDomain::Decimal(wanted);
        for (typed, scale) in [(DecodedField::Int(number), 0), (DecodedField::Decimal { unscaled, scale }, scale)] {
            let text = DecodedField::Number(format!("{number}e-{scale}").into());
            prop_assert_eq!(typed.number(domain), text.number(domain));
            prop_assert_eq!(typed.key(&field), text.key(&field));
            prop_assert_eq!(typed.truth(&field.rules), text.truth(&field.rules));
            prop_assert_eq!(typed.event_time(&field.rules, Default::default()), text.event_time(&field.rules, Default::default()));
        }
    }

    /// Otherwise a new field could change which records are late.
    #[test]
    fn declared_paths_do_not_decide_what_is_decodable(value in r#"(\{"a":|[\[\]}",é]|\\"|"\{|NaN|1e999|\\ud800){1,6}"#) {
        let payload = format!(r#"{{"a":{value}}}"#);
        let path = FieldPlan::plain("x", &["a", "a"], None).path;
        for reading in ReadingVersion::ALL {
            let decodes = |path| JsonDecoder::new([path], reading).decode(payload.as_bytes(), &mut Vec::new());
            prop_assert_eq!(decodes(None), decodes(Some(&path[..1])));
            prop_assert_eq!(decodes(None), decodes(Some(&path[..])));
        }
    }
}
