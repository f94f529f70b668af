//! Avro payloads, written by hand from the specification.

use super::*;

fn record(name: &str, fields: &[(&str, &str)]) -> String {
    let fields: Vec<_> = fields.iter().map(|(name, of)| format!(r#"{{"name": "{name}", "type": {of}}}"#)).collect();
    format!(r#"{{"type": "record", "name": "{name}", "fields": [{}]}}"#, fields.join(","))
}

fn array(of: &str) -> String {
    format!(r#"{{"type": "array", "items": {of}}}"#)
}

fn decoder(fields: &[(&str, &str)], paths: &[&str], more: &str) -> RecordDecoder {
    compile(&format!("{{ avro: {{ schema: '{}' }} }}", record("shop.R", fields)), paths, more).unwrap()
}

#[test]
fn every_type_is_read_and_skipped_and_no_truncation_is_decodable() {
    let variable = record("io.debezium.data.VariableScaleDecimal", &[("scale", "\"int\""), ("value", "\"bytes\"")]);
    let cases: &[(&str, &str, &[u8], &str)] = &[
        (r#""boolean""#, "a", b"\x01", "Bool(true)"),
        (r#""long""#, "a", b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01", "-9223372036854775808"),
        (r#""float""#, "a", &0.1_f32.to_le_bytes(), "0.1"),
        (r#""double""#, "a", &(-2.5_f64).to_le_bytes(), "-2.5"),
        (r#"["null", "string"]"#, "a", b"\x02\x04hi", "hi"),
        (r#"["null", "R"]"#, "a.z", b"\x00", "Missing"),
        (r#"["null", "R"]"#, "a.z", b"\x02\x00\x06", "3"),
        (r#""string""#, "a", b"\x02\xff", "Bytes([255])"),
        (r#""string""#, "a.b", b"\x0e{\"b\":5}", "5"),
        (r#"{"type": "enum", "name": "E", "symbols": ["X", "Y"]}"#, "a", b"\x02", "Y"),
        (r#"{"type": "bytes", "logicalType": "decimal", "scale": 2}"#, "a", b"\x04\x04\xe2", "12.50"),
        (r#"{"type": "fixed", "name": "F", "size": 1, "logicalType": "decimal"}"#, "a", b"\xfe", "-2"),
        (&variable, "a", b"\x02\x02\x19", "2.5"),
        (&variable, "a", b"\x05\x02\x01", "1e3"),
        (r#"{"type": "int", "logicalType": "date"}"#, "a", b"\x02", "1970-01-02T00:00:00Z"),
        (r#"{"type": "long", "connect.name": "io.debezium.time.Timestamp"}"#, "a", b"\xd0\x0f", "1970-01-01T00:00:01Z"),
        // Two blocks, the second with its size.
        (&array(r#""int""#), "[a, -2]", b"\x02\x02\x03\x04\x04\x06\x00", "2"),
        (&array(r#""int""#), "[a, 1]", b"\x02\x02\x00", "Missing"),
        (r#"{"type": "map", "values": "int"}"#, "a.y", b"\x04\x02x\x02\x02y\x04\x00", "2"),
    ];
    for (of, path, bytes, expected) in cases {
        let mut decoder = decoder(&[("a", of), ("z", "\"int\"")], &["z", path], "reading: 2");
        let payload = [*bytes, &b"\x0e\x00"[..]].concat();
        for length in 0..=payload.len() {
            let expected = if length == payload.len() - 1 { &format!("7|{expected}") } else { UNDECODABLE };
            assert_eq!(read(&mut decoder, &payload[..length]), expected, "{of}, {length} bytes");
        }
    }
}

#[test]
fn endless_arrays_and_deep_nesting_are_undecodable() {
    let mut nulls = decoder(&[("a", &array("\"null\""))], &["z"], "");
    assert_eq!(read(&mut nulls, b"\x80\x80\x80\x80\x80\x80\x80\x80\x20\x00"), UNDECODABLE);
    let mut nested = decoder(&[("a", r#"["null", "R"]"#)], &["z"], "");
    assert_eq!(read(&mut nested, &[&[2; 63][..], &[0]].concat()), "Missing");
    assert_eq!(read(&mut nested, &[&[2; 64][..], &[0]].concat()), UNDECODABLE);
}

#[test]
fn nested_lists_explode_like_json() {
    let group = record("G", &[("rows", &array(r#"["null", "int"]"#)), ("name", "\"string\"")]);
    let paths = ["z", "groups.name", "groups.rows"];
    let mut avro = decoder(&[("groups", &array(&group)), ("z", "\"int\"")], &paths, "explode: groups.rows");
    let rows = read(&mut avro, b"\x06\x04\x02\x02\x00\x00\x02a\x00\x02b\x02\x02\x06\x00\x02c\x00\x0e");
    assert_eq!(rows, "7|a|1;7|a|Null;7|c|3");
    let json = br#"{"groups":[{"rows":[1,null],"name":"a"},{"rows":[],"name":"b"},{"rows":[3],"name":"c"}],"z":7}"#;
    assert_eq!(read(&mut compile("json", &paths, "explode: groups.rows").unwrap(), json), rows);
    assert_eq!(read(&mut avro, b"\x00\x0e"), "");
    assert_eq!(read(&mut avro, &[&b"\x02\x82\x10"[..], &[0; 1025], b"\x00\x02a\x00\x0e"].concat()), "too_large");
}

#[test]
fn key_has_its_own_schema_and_spoils_only_its_fields() {
    let [payload, key] = ["a", "id"].map(|name| record("R", &[(name, "\"int\"")]));
    let format = format!("{{ avro: {{ schemas: {{ 1: '{payload}', 2: '{key}', 3: none }} }} }}");
    let mut decoder = compile(&format, &["a", "{ from: key, path: id }"], "").unwrap();
    let with_key = |key| RawRecord { payload: Some(b"\0\0\0\0\x01\x02"), key: Some(key), ..RawRecord::default() };
    assert_eq!(decoder.schemas().missing(&with_key(b"\0\0\0\0\x04")).unwrap().id.to_string(), "4");
    assert_eq!(read_record(&mut decoder, with_key(b"\0\0\0\0\x02\x0a")), "1|5");
    assert_eq!(read_record(&mut decoder, with_key(b"{\"id\":5}")), "1|5");
    assert_eq!(read_record(&mut decoder, with_key(b"\0\0\0\0\x03\x0a")), "1|Invalid");
    assert_eq!(read(&mut decoder, b"\0\0\0\0\x03\x02"), "unknown_schema");
}
