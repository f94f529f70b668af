//! Protobuf payloads, compared with the decoder of prost-reflect.

use proptest::test_runner::TestRunner;
use prost_reflect::prost::Message as _;
use prost_reflect::{DescriptorPool, DynamicMessage, Kind, MessageDescriptor, ReflectMessage as _, Value};

use super::*;

const SCALARS: &str = r#"syntax = "proto3"; message M {
    int32 a = 1; int64 b = 2; uint32 c = 3; uint64 d = 4; sint32 e = 5; sint64 f = 6; fixed32 g = 7; fixed64 h = 8;
    sfixed32 i = 9; sfixed64 j = 10; string k = 11; optional int32 l = 300; oneof either { int32 m = 13; M n = 14; }
    M o = 15; repeated sint64 p = 16; repeated fixed32 q = 17 [packed = false]; }"#;

fn decoder(schema: &str, paths: &[&str], more: &str) -> RecordDecoder {
    compile(&format!("{{ protobuf: {{ schema: '{schema}' }} }}"), paths, more).unwrap()
}

fn random_message(descriptor: &MessageDescriptor, draws: &mut impl Iterator<Item = u64>) -> DynamicMessage {
    let mut message = DynamicMessage::new(descriptor.clone());
    for field in descriptor.fields() {
        let Some(bits) = draws.next().filter(|draw| draw % 3 != 0) else { continue };
        let value = match field.kind() {
            Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => Value::I32(bits as i32),
            Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 => Value::I64(bits as i64),
            Kind::Uint32 | Kind::Fixed32 => Value::U32(bits as u32),
            Kind::Uint64 | Kind::Fixed64 => Value::U64(bits),
            Kind::Message(inner) => {
                Value::Message(random_message(&inner, &mut draws.by_ref().take(3).collect::<Vec<_>>().into_iter()))
            }
            _ => Value::String(bits.to_string()),
        };
        message.set_field(&field, if field.is_list() { Value::List(vec![value; 2]) } else { value });
    }
    message
}

/// Of a list, the last item.
fn expected(message: &DynamicMessage, path: &str) -> String {
    let (name, rest) = path.split_once('.').unwrap_or((path, ""));
    let field = message.descriptor().get_field_by_name(name).unwrap();
    let digits = |value: &Value| format!("{value:?}").split(['(', ')']).nth(1).unwrap().replace('"', "");
    match &*message.get_field(&field) {
        Value::Message(inner) if message.has_field(&field) => expected(inner, rest),
        Value::Message(_) => "Missing".to_owned(),
        Value::List(items) => items.last().map_or("Missing".to_owned(), digits),
        _ if field.supports_presence() && !message.has_field(&field) => "Null".to_owned(),
        scalar => digits(scalar),
    }
}

#[test]
fn concatenated_messages_are_merged_as_by_another_implementation() {
    let mut pool = DescriptorPool::new();
    pool.add_file_descriptor_proto(protox::file::File::from_source("m", SCALARS).unwrap().into()).unwrap();
    let descriptor = pool.get_message_by_name("M").unwrap();
    let names: Vec<&str> = "a b c d e f g h i j k l m n.a n.b o.a o.c p q".split(' ').collect();
    let paths = [&names[..names.len() - 2], &["[p, -1]", "[q, -1]"]].concat();
    let decoder = std::cell::RefCell::new(decoder(SCALARS, &paths, ""));
    let outcome = TestRunner::deterministic().run(&prop::collection::vec(any::<[u64; 23]>(), 0..4), |parts| {
        let encode = |draws: [u64; 23]| random_message(&descriptor, &mut draws.into_iter()).encode_to_vec();
        let payload: Vec<u8> = parts.into_iter().flat_map(encode).collect();
        let merged = DynamicMessage::decode(descriptor.clone(), &payload[..]).unwrap();
        let values: Vec<String> = names.iter().map(|name| expected(&merged, name)).collect();
        prop_assert_eq!(read(&mut decoder.borrow_mut(), &payload), values.join("|"));
        Ok(())
    });
    outcome.unwrap();
}

#[test]
fn enums_maps_and_well_known_messages_are_values() {
    let schema = r#"syntax = "proto3"; import "google/protobuf/timestamp.proto"; import "confluent/meta.proto";
        import "google/protobuf/wrappers.proto"; import "confluent/type/decimal.proto";
        message M { enum E { X = 0; Y = 1; } E e = 1; google.protobuf.Timestamp t = 2; google.protobuf.Int32Value w = 3;
        confluent.type.Decimal d = 4 [(confluent.field_meta) = { params: [{ key: "scale", value: "1" }] }];
        map<string, int32> m = 5; }"#;
    let mut decoder = decoder(schema, &["e", "t", "w", "d", "m.k"], "");
    assert_eq!(read(&mut decoder, b""), "X|Null|Null|Null|Missing");
    let payload = b"\x08\x01\x12\x05\x08\x3c\x10\xe8\x07\x1a\x00\x22\x05\x0a\x01\x19\x18\x01\x2a\x05\x0a\x01k\x10\x09";
    assert_eq!(read(&mut decoder, payload), "Y|1970-01-01T00:01:00.000001Z|0|2.5|9");
    assert_eq!(read(&mut decoder, b"\x08\x05"), "5|Null|Null|Null|Missing");
}

#[test]
fn damage_in_an_undeclared_field_is_undecodable_and_unknown_fields_are_not() {
    let mut decoder = decoder(SCALARS, &["a"], "");
    assert_eq!(read(&mut decoder, b"\x63\x08\x02\x64\x08\x01\x62\x01\xff"), "1");
    for broken in [&b"\x7a\x01\x08"[..], b"\x12\x00", b"\x82\x01\x01\x80", b"\x64", b"\x00\x00", &[0x63; 100_000]] {
        assert_eq!(read(&mut decoder, broken), UNDECODABLE);
    }
}

#[test]
fn packed_and_unpacked_items_explode() {
    let mut decoder = decoder(SCALARS, &["a", "p"], "explode: p");
    assert_eq!(read(&mut decoder, b"\x82\x01\x02\x02\x03\x08\x07\x80\x01\x06"), "7|1;7|-2;7|3");
}

#[test]
fn message_indexes_select_the_message() {
    let schema = r#"syntax = "proto3"; message A { int32 v = 1; message B { int32 v = 2; } } message C { int32 v = 3; }
        message D { message E {} message F { int32 v = 4; } }"#;
    let mut decoder = compile(&format!("{{ protobuf: {{ schemas: {{ 1: '{schema}' }} }} }}"), &["v"], "").unwrap();
    let body = b"\x08\x01\x10\x02\x18\x03\x20\x04";
    for (indexes, value) in
        [(&[0][..], "1"), (&[4, 0, 0], "2"), (&[2, 2], "3"), (&[4, 4, 2], "4"), (&[2, 6], UNDECODABLE)]
    {
        let prefix = [&[0, 0, 0, 0, 1], indexes].concat();
        assert_eq!(read(&mut decoder, &[&prefix[..], body].concat()), value);
        let headers = vec![("__value_schema_id".to_owned(), Some(prefix))];
        let record = RawRecord { payload: Some(body), headers: RecordHeaders::new(&headers), ..RawRecord::default() };
        assert_eq!(read_record(&mut decoder, record), value);
    }
}
