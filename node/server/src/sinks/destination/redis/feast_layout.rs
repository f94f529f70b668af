//! Encodes keys, hash fields and values as Feast's Redis online store does, with entity key serialization version 3.

use std::collections::BTreeMap;

use featuregrid_actors::sinks::SinkError;
pub(super) use featuregrid_actors::sinks::encode::protobuf::timestamp;
use featuregrid_actors::sinks::encode::{count_entries, to_float, to_text};
use featuregrid_protocol::expression::ValueType;
use featuregrid_protocol::plan::ResultType;
use featuregrid_protocol::plan::sink::{EntityKeyType, SinkSlot};
use featuregrid_protocol::value::Value;
use prost::encoding::{bool, bytes, double, int64, string};

// Members of Feast's `ValueType`, which are also the field numbers of its `Value`.
const STRING: u32 = 2;
const INT32: u32 = 3;
const INT64: u32 = 4;
const DOUBLE: u32 = 5;
const BOOL: u32 = 7;
/// Whole seconds.
const UNIX_TIMESTAMP: u32 = 8;
/// Added to the number of the element's type.
const LIST: u32 = 10;
const MAP: u32 = 20;

/// Serializes the join keys of an entity. In the Redis key, the result is followed by the name of the project.
pub(super) fn entity_key(
    keys: &BTreeMap<&str, &str>,
    types: &BTreeMap<String, EntityKeyType>,
) -> Result<Vec<u8>, SinkError> {
    let mut out = (keys.len() as u32).to_le_bytes().to_vec();
    let mut push = |kind: u32, bytes: &[u8]| {
        out.extend([&kind.to_le_bytes(), &(bytes.len() as u32).to_le_bytes(), bytes].concat())
    };

    for name in keys.keys() {
        push(STRING, name.as_bytes());
    }
    for (name, text) in keys {
        let refused = |_| SinkError::refused(format!("`{text}` does not have the type of `{name}` in `entity_types`"));
        match types.get(*name).unwrap_or(&EntityKeyType::Text) {
            EntityKeyType::Text => push(STRING, text.as_bytes()),
            EntityKeyType::Int32 => push(INT32, &text.parse::<i32>().map_err(refused)?.to_le_bytes()),
            EntityKeyType::Int64 => push(INT64, &text.parse::<i64>().map_err(refused)?.to_le_bytes()),
        }
    }
    Ok(out)
}

pub(super) enum KeyValue {
    Text(String),
    Int(i64),
}

/// The names and values of the join keys in a result of [`entity_key`]. `None` for any other bytes.
pub(super) fn parse_entity_key(bytes: &[u8]) -> Option<Vec<(String, KeyValue)>> {
    let (count, mut rest) = bytes.split_first_chunk()?;
    let mut next_item = || {
        let (kind, after_kind) = rest.split_first_chunk()?;
        let (length, after_length) = after_kind.split_first_chunk()?;
        let (item, after_item) = after_length.split_at_checked(u32::from_le_bytes(*length) as usize)?;
        rest = after_item;
        match u32::from_le_bytes(*kind) {
            STRING => String::from_utf8(item.to_vec()).ok().map(KeyValue::Text),
            INT32 => Some(KeyValue::Int(i32::from_le_bytes(item.try_into().ok()?).into())),
            INT64 => Some(KeyValue::Int(i64::from_le_bytes(item.try_into().ok()?))),
            _ => None,
        }
    };

    let mut names = Vec::new();
    for _ in 0..u32::from_le_bytes(*count) {
        let KeyValue::Text(name) = next_item()? else { return None };
        names.push(name);
    }
    let parts = names.into_iter().map(|name| Some((name, next_item()?))).collect::<Option<Vec<_>>>()?;
    rest.is_empty().then_some(parts)
}

/// The hash field of a feature: the Murmur3 hash of `view:feature`.
pub(super) fn field(view: &str, feature: &str) -> [u8; 4] {
    // Reading from a slice cannot fail.
    murmur3::murmur3_32_of_slice([view, ":", feature].concat().as_bytes(), 0).to_le_bytes()
}

/// Refuses a list with a null that Feast cannot represent. Only doubles and timestamps have a substitute (NaN and NaT).
pub(super) fn check_items(column: &SinkSlot, value: &Value) -> Result<(), SinkError> {
    let has_no_substitute = matches!(column.of.item(), ValueType::Text | ValueType::Bool | ValueType::Int);
    if has_no_substitute && matches!(value, Value::List(items) if items.contains(&Value::Null)) {
        let advice = "give the field a value with coalesce(...), or use `layout: plain`";
        return Err(SinkError::refused(format!(
            "`{}` has a null item, which Feast cannot store; {advice}",
            column.name
        )));
    }
    Ok(())
}

/// Converts a time to Unix seconds. Null becomes the smallest number, which Feast reads as NaT.
fn seconds(time: &Value) -> i64 {
    match time {
        Value::Timestamp(at) => at.0.div_euclid(1_000_000),
        Value::Int(micros) => micros.div_euclid(1_000_000) as i64,
        _ => i64::MIN,
    }
}

/// Encodes a value as Feast's `Value` message. As on the Feast port, decimals and integers beyond 64 bits become
/// doubles, and empty lists become null.
pub(super) fn value(of: ResultType, value: &Value) -> Vec<u8> {
    let mut out = Vec::new();
    match (value, of) {
        // A sink's record stores a timestamp as an integer of microseconds.
        (Value::Int(_), ResultType::Scalar(ValueType::Timestamp)) => {
            int64::encode(UNIX_TIMESTAMP, &seconds(value), &mut out)
        }
        (Value::Bool(truth), _) => bool::encode(BOOL, truth, &mut out),
        (Value::Text(_), _) => string::encode(STRING, &to_text(value), &mut out),
        _ if let Some(int) = as_i64(value) => int64::encode(INT64, &int, &mut out),
        _ if let Some(float) = to_float(value) => double::encode(DOUBLE, &float, &mut out),
        (Value::List(items), ResultType::List(list_type)) if !items.is_empty() => {
            encode_list(list_type.item, items, &mut out)
        }
        (Value::Counts(counts), _) if count_entries(counts).next().is_some() => {
            // A Protobuf map in field 1, whose entries have the key in field 1 and the value in field 2.
            let mut map = Vec::new();
            for (name, count) in count_entries(counts) {
                let mut entry = Vec::new();
                string::encode(1, &name, &mut entry);
                bytes::encode(2, &self::value(of, &Value::Int(count.into())), &mut entry);
                bytes::encode(1, &entry, &mut map);
            }
            bytes::encode(MAP, &map, &mut out);
        }
        // Feast writes a null as an empty message. Its client would read the member `null_val` as the number 0.
        _ => {}
    }
    out
}

/// Appends the member of Feast's `Value` that holds a list. Each of Feast's list messages has its items in field 1.
fn encode_list(item_type: ValueType, items: &[Value], out: &mut Vec<u8>) {
    let items = items.iter();
    let mut list = Vec::new();
    let feast_item_type = match item_type {
        ValueType::Timestamp => {
            int64::encode_packed(1, &items.map(seconds).collect::<Vec<_>>(), &mut list);
            UNIX_TIMESTAMP
        }
        ValueType::Text => {
            string::encode_repeated(1, &items.map(to_text).collect::<Vec<_>>(), &mut list);
            STRING
        }
        ValueType::Bool => {
            let bools: Vec<_> = items.map(|item| *item == Value::Bool(true)).collect();
            bool::encode_packed(1, &bools, &mut list);
            BOOL
        }
        // One item beyond 64 bits turns the whole list into doubles.
        ValueType::Int if items.clone().all(|item| *item == Value::Null || as_i64(item).is_some()) => {
            int64::encode_packed(1, &items.filter_map(as_i64).collect::<Vec<_>>(), &mut list);
            INT64
        }
        _ => {
            let floats: Vec<_> = items.map(|item| to_float(item).unwrap_or(f64::NAN)).collect();
            double::encode_packed(1, &floats, &mut list);
            DOUBLE
        }
    };
    bytes::encode(LIST + feast_item_type, &list, out);
}

fn as_i64(value: &Value) -> Option<i64> {
    if let Value::Int(int) = value { i64::try_from(*int).ok() } else { None }
}

#[cfg(test)]
mod tests {
    //! The expected bytes are those that Feast 0.66 writes.

    use featuregrid_protocol::time::Timestamp;

    use super::*;

    fn hex(bytes: impl AsRef<[u8]>) -> String {
        bytes.as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
    }

    #[test]
    fn entity_keys_are_those_of_feast() {
        let types = [("driver_id".to_owned(), EntityKeyType::Int64), ("d".to_owned(), EntityKeyType::Int32)].into();
        let key = |parts: &[(&str, &str)]| entity_key(&parts.iter().copied().collect(), &types).map(hex);
        assert_eq!(
            key(&[("driver_id", "1001")]).unwrap(),
            "0100000002000000090000006472697665725f69640400000008000000e903000000000000"
        );
        assert_eq!(
            key(&[("user_id", "u-1"), ("card", "c9")]).unwrap(),
            "020000000200000004000000636172640200000007000000757365725f6964020000000200000063390200000003000000752d31"
        );
        assert_eq!(key(&[]).unwrap(), "00000000");
        assert_eq!(key(&[("d", "-2")]).unwrap(), "010000000200000001000000640300000004000000feffffff");
        assert_eq!(key(&[("é", "ü")]).unwrap(), "010000000200000002000000c3a90200000002000000c3bc");
        assert!(matches!(key(&[("d", "3000000000")]), Err(SinkError::Permanent(..))));
    }

    #[test]
    fn list_with_an_integer_beyond_64_bits_becomes_doubles() {
        let encoded = |last: i128| {
            let mut out = Vec::new();
            encode_list(ValueType::Int, &[Value::Int(1), Value::Int(last)], &mut out);
            hex(out)
        };
        assert_eq!(encoded(i128::from(i64::MAX)), "720c0a0a01ffffffffffffffff7f");
        assert_eq!(encoded(1 << 63), "7a120a10000000000000f03f000000000000e043");
    }

    #[test]
    fn fields_values_and_times_are_those_of_feast() {
        assert_eq!(hex(field("driver_stats", "conv_rate")), "fa731014");
        assert_eq!(hex(field("user_txn", "txn_count_1h")), "d1bf7f60");
        assert_eq!(hex(field("user_txn", "amount_sum_5m")), "f6b95cbb");
        for (written, expected) in [
            (Value::Float(1.5), "29000000000000f83f"),
            (Value::Decimal { unscaled: 150, scale: 2 }, "29000000000000f83f"),
            (Value::Int(42), "202a"),
            (Value::Int(0), "2000"),
            (Value::Int(-1), "20ffffffffffffffffff01"),
            (Value::Null, ""),
        ] {
            assert_eq!(hex(value(ResultType::Scalar(ValueType::Float), &written)), expected);
        }
        assert_eq!(hex(timestamp(Timestamp::parse("2026-01-02T03:04:05.678Z").unwrap().0)), "08a5ebdcca061080eba5c302");
    }
}
