//! Writes the values of one feature as a `FeatureColumn` message, directly in Protobuf's wire format.

use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::value::{CompactValue, Value};
use featuregrid_protocol::wire::v1;

use super::column::{ColumnForm, GatheredColumn};
use super::protobuf::{ProtobufBuffer as _, zigzag};
use crate::serve::decimal::{WholeDecimal, write_decimal};

// A field of `GetFeaturesResponse`.
const FEATURES: u8 = 1;
// Fields of `FeatureColumn`.
const INTS: u8 = 3;
const DECIMALS: u8 = 4;
const FLOATS: u8 = 5;
const MIXED: u8 = 6;
const STATUSES: u8 = 7;
const FLAGS: u8 = 8;
const BOOLS: u8 = 9;
const TEXTS: u8 = 10;
const VECTORS: u8 = 12;
// Fields of the messages in `FeatureColumn.values`.
const ITEMS: u8 = 1;
const SCALE: u8 = 2;
const DIMENSION: u8 = 2;
// Fields of `Value`.
const INT: u8 = 1;
const DECIMAL: u8 = 2;
const TEXT: u8 = 5;
const LIST: u8 = 6;

/// Writes one column. `head` holds its already encoded names.
#[inline]
pub(super) fn write(out: &mut Vec<u8>, head: &[u8], column: &GatheredColumn<'_>, packs_vectors: bool) {
    out.nested(FEATURES, |out| {
        out.extend_from_slice(head);
        write_values(out, column, packs_vectors);
        // A state has the status in its low four bits and the flags in its high four. `collapsed` writes a single item
        // if all are equal.
        out.collapsed(STATUSES, column.states.iter().map(|state| u64::from(state & 0xf)));
        out.collapsed(FLAGS, column.states.iter().map(|state| u64::from(state >> 4)));
    });
}

#[inline]
pub(super) fn write_values(out: &mut Vec<u8>, column: &GatheredColumn<'_>, packs_vectors: bool) {
    // `words` holds the raw bits of each row's number or boolean.
    let signed = column.words.iter().map(|word| zigzag(*word as i64));
    match column.form {
        ColumnForm::Absent => {}
        ColumnForm::Bools => out.nested(BOOLS, |out| out.varints(ITEMS, column.words.iter().copied())),
        ColumnForm::Ints => out.nested(INTS, |out| out.varints(ITEMS, signed)),
        ColumnForm::Decimals { scale } => out.nested(DECIMALS, |out| {
            out.varints(ITEMS, signed);
            out.number(SCALE, scale.into());
        }),
        ColumnForm::Floats => out.nested(FLOATS, |out| out.nested(ITEMS, |out| column.put_words(out))),
        ColumnForm::Texts => out.nested(TEXTS, |out| {
            for value in column.values() {
                out.bytes(
                    ITEMS,
                    if let CompactValue::Large(Value::Text(text)) = value { text.as_bytes() } else { &[] },
                );
            }
        }),
        ColumnForm::Vectors { dimension } if packs_vectors => out.nested(VECTORS, |out| {
            out.nested(ITEMS, |out| column.put_vectors(out, dimension));
            out.number(DIMENSION, dimension as u64);
        }),
        ColumnForm::Vectors { .. } | ColumnForm::Mixed => out.nested(MIXED, |out| {
            for value in column.values() {
                write_mixed(out, value);
            }
        }),
    }
}

/// Writes one item of `Mixed`. The types that are frequent in long sequences are written directly, without building a
/// `Value` message first.
fn write_mixed(out: &mut Vec<u8>, value: CompactValue<'_>) {
    out.nested(ITEMS, |out| match value {
        // `number` omits a zero, but a member of a `oneof` must be written even then. So zero takes the last arm.
        CompactValue::Int(int) | CompactValue::Large(&Value::Timestamp(Timestamp(int))) if int != 0 => {
            out.number(INT, zigzag(int))
        }
        CompactValue::Decimal { unscaled, scale } => out.nested(DECIMAL, |out| {
            write_decimal(unscaled, scale.into(), WholeDecimal::Plain, |piece| out.extend_from_slice(piece.as_bytes()));
        }),
        CompactValue::Large(Value::Text(text)) => out.bytes(TEXT, text.as_bytes()),
        CompactValue::Large(Value::List(items)) => out.nested(LIST, |out| {
            for item in items.iter() {
                write_mixed(out, item.compact());
            }
        }),
        other => {
            if let Some(kind) = v1::Value::from(other).kind {
                kind.encode(out);
            }
        }
    });
}
