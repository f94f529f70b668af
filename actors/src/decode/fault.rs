//! Notes of the values of a record that could not be used. Metrics count them, and `explain` puts them into words.

use featuregrid_protocol::expression::ValueType;
use featuregrid_protocol::plan::FieldSlot;

use super::field::{DecodedField, excerpt};
use super::rounding::RoundingTally;

#[derive(Clone, Debug, PartialEq)]
pub struct FieldFault {
    pub slot: FieldSlot,
    pub(super) kind: FaultKind,
    /// Shortened to the length that a message shows.
    pub(super) value: DecodedField<'static>,
    /// Whether the value is 16 bytes.
    pub(super) may_be_uuid: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum FaultKind {
    EventTime,
    EventId,
    Key,
    /// An input of a computed key that is null or too long.
    ComputedKey,
    WrongType(ValueType),
    OutOfRange(ValueType),
    /// A number without a declared type lost digits.
    Rounded,
    /// The remaining kinds are those of tables. This one has the length of the list, if all its items are numbers.
    Vector(Option<u32>),
    /// A value that is no list, or a list of this length.
    List(Option<u32>),
    /// The index of an item that is not of its type.
    ListItem(u32),
    /// A join key that is not of its declared type.
    KeyType,
    LongText,
    /// The value with which the row passes its limit.
    LargeRow,
    /// The placeholder of Debezium.
    Unavailable,
}

#[derive(Debug, Default)]
pub(super) struct FieldFaults {
    /// Those of one record, at most one for each slot.
    pub(super) list: Vec<FieldFault>,
    /// Of all records until it is taken.
    pub(super) rounding: RoundingTally,
}

impl FieldFaults {
    #[cold]
    pub(super) fn add(&mut self, slot: FieldSlot, kind: FaultKind, fields: &[DecodedField<'_>]) {
        if self.list.iter().any(|fault| fault.slot == slot) {
            return;
        }
        let value = match fields.get(slot).unwrap_or(&DecodedField::Missing) {
            DecodedField::Text(text) => DecodedField::Text(excerpt(text.as_bytes()).into()),
            DecodedField::Number(text) => DecodedField::Number(excerpt(text.as_bytes()).into()),
            DecodedField::Composite(text) => DecodedField::Composite(excerpt(text.as_bytes()).into()),
            DecodedField::Bytes(bytes) if std::str::from_utf8(bytes).is_ok() => {
                DecodedField::Text(excerpt(bytes).into())
            }
            short => short.clone().into_owned(),
        };
        let may_be_uuid = matches!(fields.get(slot), Some(DecodedField::Bytes(bytes)) if bytes.len() == 16);
        self.list.push(FieldFault { slot, kind, value, may_be_uuid });
    }
}
