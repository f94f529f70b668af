//! Stores the *carried* values of a record: for each field that Debezium has left unavailable, the value in the row's
//! previous version (`docs/internals/protocols.md`, section T, rule R15).
//!
//! The header [`RecordHeaders::CARRIED`](super::RecordHeaders::CARRIED) is a sequence of these entries:
//!
//! ```text
//! field id (8 bytes), type (1 byte), length (varint), value
//! ```
//!
//! A value is stored as a payload would yield it, before the field's `nulls` and `encoding` are applied.

use featuregrid_protocol::expression::ExpressionKind;
use featuregrid_protocol::plan::{FieldPlan, FieldSlot, PathStep, SourcePlan, TableRow, TableValue, TimeUnit};
use featuregrid_protocol::value::Value;
use featuregrid_protocol::varint::{ByteReader, put};
use xxhash_rust::xxh3::xxh3_64;

use super::field::DecodedField;
use super::placeholder::{UNAVAILABLE, UNCARRIED};

/// Reads and writes the entries of one source.
#[derive(Debug)]
pub(super) struct CarriedFields {
    /// By slot, each field with its id.
    fields: Vec<(u64, FieldPlan)>,
}

impl CarriedFields {
    pub(super) fn new(source: &SourcePlan) -> Self {
        Self { fields: source.extracted_fields().map(|field| (field_id(source, field), field.clone())).collect() }
    }

    /// The value of a field among `entries`. Damaged entries count as absent.
    pub(super) fn get<'e>(&self, entries: &'e [u8], slot: FieldSlot) -> Option<DecodedField<'e>> {
        let (wanted, _) = self.fields.get(slot)?;
        let input = &mut ByteReader(entries);
        loop {
            let id = u64::from_le_bytes(input.array().ok()?);
            let [tag] = input.array().ok()?;
            let length = input.count().ok()?;
            let bytes = input.take(length).ok()?;
            if id == *wanted {
                return decode_value(tag, bytes);
            }
        }
    }

    /// Appends an entry, unless the value is itself unavailable.
    pub(super) fn put(&self, entries: &mut Vec<u8>, slot: FieldSlot, value: &DecodedField<'_>) {
        if value.is_uncarried() || matches!(value, DecodedField::Text(text) if text == UNAVAILABLE) {
            return;
        }
        let (tag, bytes) = encode_value(value);
        entries.extend(self.fields[slot].0.to_le_bytes());
        entries.push(tag);
        put(entries, bytes.len() as u128);
        entries.extend(bytes);
    }

    /// Sets the `unavailable` fields from `entries`. A field without an entry becomes [`UNCARRIED`].
    pub(super) fn apply<'e>(&self, entries: &'e [u8], unavailable: &[FieldSlot], fields: &mut [DecodedField<'e>]) {
        for &slot in unavailable {
            match self.get(entries, slot) {
                Some(value) => fields[slot] = value,
                None if fields[slot].is_listed_as_null(&self.fields[slot].1) => {}
                None => fields[slot] = DecodedField::Invalid(UNCARRIED.into()),
            }
        }
    }

    /// A value from which a table's field decodes to its stored result again. `None` if the field is not a result, if
    /// the result is unknown, or if the field's settings would change every such value.
    pub(super) fn of_result<'v>(
        &self,
        row: &TableRow,
        results: &'v [Option<Value>],
        slot: FieldSlot,
    ) -> Option<DecodedField<'v>> {
        let (_, field) = &self.fields[slot];
        let at = row.fields.iter().position(|result| match &result.value {
            TableValue::Scalar(value) => field.kind.is_some() && value.kind == ExpressionKind::Input(slot),
            TableValue::List(input, _) | TableValue::Vector(input, _) => *input == slot,
        })?;

        let is_encoded = field.rules.encoding.is_some_and(|encoding| !encoding.is_uuid());
        let value = match results.get(at)?.as_ref()? {
            Value::Text(text) if is_encoded => DecodedField::Bytes(text.as_bytes()),
            Value::Timestamp(_) if is_encoded => return None,
            // Neither a unit nor `local` applies to a text with an offset, and no pattern applies to a typed time.
            Value::Timestamp(time) if field.rules.pattern.is_none() => DecodedField::Text(time.to_string().into()),
            list @ (Value::List(_) | Value::Vector(_)) => DecodedField::Composite(list.to_string().into()),
            scalar => DecodedField::of_value(scalar),
        };
        (!value.is_listed_as_null(field)).then_some(value)
    }
}

/// Hashes all that a carried value depends on. With `row_key`, that is only the path: a view may survive other changes
/// of a field, and must still retract what it has added. A table carries converted results.
fn field_id(source: &SourcePlan, field: &FieldPlan) -> u64 {
    let steps = field.path.iter().map(|step| match step {
        PathStep::Name(name) => serde_json::Value::from(name.as_str()),
        PathStep::Index(index) => (*index).into(),
    });
    let place = format!("{} {}", field.from.name(), serde_json::Value::from_iter(steps));
    let conversion = if source.has_row_key() { String::new() } else { field.conversion() };
    xxh3_64((place + &conversion).as_bytes())
}

fn encode_value(value: &DecodedField<'_>) -> (u8, Vec<u8>) {
    match value {
        DecodedField::Missing => (0, Vec::new()),
        DecodedField::Null => (1, Vec::new()),
        DecodedField::Bool(truth) => (2, vec![u8::from(*truth)]),
        DecodedField::Int(int) => (3, int.to_le_bytes().into()),
        DecodedField::Float(float) => (4, float.to_le_bytes().into()),
        DecodedField::Bytes(bytes) => (5, bytes.to_vec()),
        DecodedField::Decimal { scale, unscaled } => (6, [&[*scale], *unscaled].concat()),
        DecodedField::Time { unit, count } => (7, [&count.to_le_bytes(), unit.name().as_bytes()].concat()),
        DecodedField::Number(text) => (8, text.as_bytes().into()),
        DecodedField::Text(text) => (9, text.as_bytes().into()),
        DecodedField::Composite(text) => (10, text.as_bytes().into()),
        DecodedField::Invalid(text) => (11, text.as_bytes().into()),
    }
}

fn decode_value(tag: u8, bytes: &[u8]) -> Option<DecodedField<'_>> {
    let text = || str::from_utf8(bytes).ok();
    Some(match tag {
        0 => DecodedField::Missing,
        1 => DecodedField::Null,
        2 => DecodedField::Bool(bytes == [1]),
        3 => DecodedField::Int(i64::from_le_bytes(bytes.try_into().ok()?)),
        4 => DecodedField::Float(f64::from_le_bytes(bytes.try_into().ok()?)),
        5 => DecodedField::Bytes(bytes),
        6 => DecodedField::Decimal { scale: *bytes.first()?, unscaled: &bytes[1..] },
        7 => {
            let (count, name) = bytes.split_first_chunk()?;
            let unit = TimeUnit::ALL.into_iter().find(|unit| unit.name().as_bytes() == name)?;
            DecodedField::Time { unit, count: i64::from_le_bytes(*count) }
        }
        8 => DecodedField::Number(text()?.into()),
        9 => DecodedField::Text(text()?.into()),
        10 => DecodedField::Composite(text()?.into()),
        11 => DecodedField::Invalid(text()?.into()),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use featuregrid_protocol::definition::compile;
    use featuregrid_protocol::ids::ControlIndex;
    use proptest::prelude::*;

    use super::*;

    fn fields() -> CarriedFields {
        let text = "project: p\nentities: { e: { join_keys: [k] } }
tables: { t: { entity: e, kafka: { topic: t }, format: json, fields: { a: { path: x.a, type: decimal(2) }, k: k } } }";
        CarriedFields::new(&compile(text, "test", None, ControlIndex(0)).unwrap().sources[0])
    }

    #[test]
    fn an_entry_keeps_its_stored_bytes() {
        let mut entries = Vec::new();
        fields().put(&mut entries, 0, &DecodedField::Number("1.5".into()));
        let id = xxh3_64(br#"payload ["x","a"] number 2"#);
        assert_eq!(entries, [&id.to_le_bytes()[..], b"\x08\x031.5"].concat());
        assert_eq!(fields().get(&entries, 0), Some(DecodedField::Number("1.5".into())));
        assert_eq!(fields().get(&entries, 1), None);
        assert!((0..entries.len()).all(|length| fields().get(&entries[..length], 0).is_none()));
    }

    proptest! {
        #[test]
        fn any_decoded_value_is_encoded_to_an_equal_one(tag in 0..13_u8, bytes in "[ -~]{8}(ms)?|.{0,3}") {
            if let Some(value) = decode_value(tag, bytes.as_bytes()) {
                let (tag, bytes) = encode_value(&value);
                prop_assert_eq!(format!("{:?}", decode_value(tag, &bytes)), format!("{:?}", Some(value)));
            }
        }
    }
}
