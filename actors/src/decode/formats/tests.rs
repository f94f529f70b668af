//! Decodes payloads of each format under compiled definitions. CSV, text and schema ids are tested here.

mod avro;
mod protobuf;

use std::sync::Arc;

use featuregrid_protocol::definition;
use featuregrid_protocol::ids::{ControlIndex, PartitionId};
use featuregrid_protocol::number::NumericDomain;
use featuregrid_protocol::position::PartitionPosition;
use proptest::prelude::*;

use crate::decode::{DecodedField, RawRecord, RecordDecoder, RecordHeaders, RecordOutcome};

const UNDECODABLE: &str = "undecodable";

/// `more` is one more line of the source.
fn compile(format: &str, paths: &[&str], more: &str) -> Result<RecordDecoder, String> {
    let fields: Vec<String> = paths.iter().enumerate().map(|(at, path)| format!("f{at}: {path}")).collect();
    let text = format!(
        "project: p
entities: {{ e: {{ join_keys: [f0] }} }}
sources:
  s:
    kafka: {{ topic: t }}
    format: {}
    event_timestamp: {{ from: record, path: timestamp }}
    fields: {{ {} }}
    {more}
feature_views: {{ v: {{ entity: e, source: s, features: {{ n: {{ count: true, windows: [1h] }} }} }} }}",
        format.replace('\n', " "),
        fields.join(", ")
    );
    let plan = definition::compile(&text, "test", None, ControlIndex(0)).map_err(|errors| errors.to_string())?;
    Ok(RecordDecoder::new(Arc::new(plan), PartitionId(0), PartitionPosition::start(0)))
}

/// The declared fields as text, with `|` between fields and `;` between rows; or the reason for a dead letter.
fn read_record(decoder: &mut RecordDecoder, record: RawRecord<'_>) -> String {
    let show = |field: &DecodedField<'_>| match field {
        DecodedField::Invalid(_) => "Invalid".to_owned(),
        _ => field.text().map_or_else(|| format!("{field:?}"), String::from),
    };
    let mut rows = Vec::new();
    let outcome = decoder.record_and_inspect(&RawRecord { offset: decoder.position().next, ..record }, |event| {
        rows.push(event.fields[..event.fields.len() - 1].iter().map(show).collect::<Vec<_>>().join("|"));
    });
    match outcome {
        Some(RecordOutcome::Dead(reason)) if rows.is_empty() => reason.name().to_owned(),
        _ => rows.join(";"),
    }
}

fn read(decoder: &mut RecordDecoder, payload: &[u8]) -> String {
    read_record(decoder, RawRecord { payload: Some(payload), ..RawRecord::default() })
}

#[test]
fn csv_row_must_be_whole_and_have_every_column() {
    let paths = ["a", "b", "{ path: c, type: bool }"];
    let mut decoder = compile("{ csv: { columns: [a, b, c], delimiter: ';' } }", &paths, "").unwrap();
    assert_eq!(read(&mut decoder, b"x,y;5\" disk;true\r\n"), "x,y|5\" disk|Bool(true)");
    assert_eq!(read(&mut decoder, "\u{feff}é;\"\";".as_bytes()), "é||Null");
    for broken in [&b"a;b"[..], b"a;b;c;d", b"a;b;\"c", b"a;\"b\"x;c", b"a;b\nc;d", b"a;b;\xff", b""] {
        assert_eq!(read(&mut decoder, broken), UNDECODABLE, "{broken:?}");
    }
}

proptest! {
    #[test]
    fn float_is_read_as_its_shortest_text(bits in any::<i64>(), shift in 0..64_u32, digits in 0..9, scale in 0..=9_u8) {
        let number: f64 = format!("{}e-{digits}", i64::wrapping_shr(bits, shift)).parse().unwrap();
        let domain = NumericDomain::Decimal(scale);
        prop_assert_eq!(DecodedField::Float(number).number(domain), domain.parse(&number.to_string()));
    }

    #[test]
    fn quoted_csv_cells_read_back(cells in ["[a\",\n é]{0,6}"; 2]) {
        let mut decoder = compile("{ csv: { columns: [a, b] } }", &["a", "b"], "").unwrap();
        let row = cells.each_ref().map(|cell| format!("\"{}\"", cell.replace('"', "\"\""))).join(",");
        prop_assert_eq!(read(&mut decoder, row.as_bytes()), cells.join("|"));
    }
}

#[test]
fn text_payload_is_one_value() {
    let mut decoder = compile("text", &["value"], "").unwrap();
    assert_eq!(read(&mut decoder, b"GET /a,\"b\""), "GET /a,\"b\"");
    assert_eq!(read(&mut decoder, b"\xff"), UNDECODABLE);
}

#[test]
fn schema_id_is_taken_from_a_header_before_the_prefix() {
    let mut decoder = compile("avro", &["a"], "").unwrap();
    let mut id = |payload: &[u8], name: &str, value: &[u8]| {
        let headers = vec![(name.to_owned(), Some(value.to_vec()))];
        let record = RawRecord { payload: Some(payload), headers: RecordHeaders::new(&headers), ..Default::default() };
        decoder.schemas().missing(&record).map(|needed| needed.id.to_string()).unwrap_or_default()
    };
    let prefixed = b"\0\0\0\x01\x02";
    assert_eq!(id(prefixed, "other", b""), "258");
    assert_eq!(id(b"\0\0\0\0\0\0\0\0\x09", "other", b""), "global-9");
    assert_eq!(id(prefixed, "__value_schema_id", b"\x010123456789abcdef"), "30313233-3435-3637-3839-616263646566");
    assert_eq!(id(prefixed, "apicurio.value.contentId", &7_u64.to_be_bytes()), "7");
    assert_eq!(id(prefixed, "apicurio.value.globalId", &7_u64.to_be_bytes()), "global-7");
    assert_eq!(id(prefixed, "__value_schema_id", b"\x01short"), "");
    assert_eq!(id(b"\0\0\0", "other", b"") + &id(b"{\"a\":1}", "other", b""), "");
}

#[test]
fn mistakes_in_a_format_are_reported_with_advice() {
    for (format, expected) in [
        ("csv", "needs its columns"),
        ("{ csv: { columns: [b, c] } }", "have no `a`; write one of b, c"),
        ("{ csv: { columns: [a], delimiter: '§' } }", "ASCII character"),
        ("text", "the whole text is `value`"),
        (r#"{ avro: { schema: '{"type": "array", "items": "lng"}' } }"#, "`lng` is not defined"),
        ("{ avro: { schemas: { seven: none } } }", "not a schema id"),
        (r#"{ avro: { schema: '"int"', schemas: { 7: none } } }"#, "remove one of them"),
        ("{ protobuf: { schema: 'message A { optional Nope a = 1; }' } }", "Nope"),
        ("{ protobuf: { schema: 'message A {} message B {}' } }", "`message` is missing; write one of A, B"),
    ] {
        let errors = compile(format, &["a"], "").unwrap_err();
        assert!(errors.contains(expected), "{errors}");
    }
}
