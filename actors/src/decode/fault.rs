//! Records which field values of a record could not be used, and why. Metrics count these faults, and `explain` turns
//! them into messages.

use featuregrid_protocol::expression::ValueType;
use featuregrid_protocol::plan::FieldSlot;

use super::field::{DecodedField, excerpt};
use super::rounding::RoundingTally;

#[derive(Clone, Debug, PartialEq)]
pub struct FieldFault {
    /// The index of the field among those of its source.
    pub slot: FieldSlot,
    pub(super) kind: FaultKind,
    /// The faulty value, shortened to the length that a message shows.
    pub(super) value: DecodedField<'static>,
    /// Whether the original value is binary and 16 bytes long, like a UUID.
    pub(super) may_be_uuid: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum FaultKind {
    /// An event time that is not a valid timestamp.
    EventTime,
    /// An event id that is not a text or number.
    EventId,
    /// A join key that is too long, or is not a text or number.
    Key,
    /// An input of a computed key that is null or too long.
    ComputedKey,
    /// A value that cannot be converted to this type.
    WrongType(ValueType),
    OutOfRange(ValueType),
    /// A number without a declared type lost digits.
    Rounded,
    /// An invalid vector, with the length of the list if all its items are numbers. This kind and the following ones
    /// occur only in tables.
    Vector(Option<u32>),
    /// A value that is not a list (`None`), or the length of a list that is too long.
    List(Option<u32>),
    /// The index of a list item that does not have the declared type.
    ListItem(u32),
    /// A join key that is not of its declared type.
    KeyType,
    /// A text that exceeds the size limit of tables.
    LongText,
    /// The value that makes the row exceed its size limit.
    LargeRow,
    /// Debezium's placeholder for a value that the database did not send.
    Unavailable,
}

#[derive(Debug, Default)]
pub(super) struct FieldFaults {
    /// The faults of the current record, at most one per field.
    pub(super) list: Vec<FieldFault>,
    /// Rounding statistics, which accumulate across records until the caller takes them.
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
            other => other.clone().into_owned(),
        };
        let may_be_uuid = matches!(fields.get(slot), Some(DecodedField::Bytes(bytes)) if bytes.len() == 16);
        self.list.push(FieldFault { slot, kind, value, may_be_uuid });
    }
}
