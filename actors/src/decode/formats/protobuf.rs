//! Finds the wanted fields in a Protobuf message. `wire` reads the bytes.
//!
//! An encoded message is a series of values, each tagged with a field number. A field may have several such
//! *occurrences*, which Protobuf combines by these rules:
//!
//! - For a scalar, the last occurrence wins.
//! - For a message, all occurrences are merged.
//! - A member of a `oneof` clears the earlier occurrences of the other members.

mod wire;

use featuregrid_protocol::plan::TimeUnit;
use featuregrid_protocol::schema::protobuf::{
    MessageMeaning, ProtobufField, ProtobufMessage, ProtobufSchema, ProtobufType,
};
use smallvec::SmallVec;

pub(super) use self::wire::blank_member;
use self::wire::{WireValue, field_of};
use super::binary::{decimal, single_precision, unzigzag};
use super::selection::{EncodedValue, PathTree};
use crate::decode::DecodedField;

/// Room for the wanted fields of most messages without an allocation.
type Occurrences<'a> = SmallVec<WireValue<'a>, 16>;

pub(super) struct ProtobufValue<'s, 'a> {
    schema: &'s ProtobufSchema,
    of: ProtobufType,
    is_repeated: bool,
    /// Whether the field tracks presence and is absent. Other absent fields have their default value.
    is_null: bool,
    /// `None` for an ordinary value. For a whole `oneof`, `Some(Some(member))` if a member is set, and else
    /// `Some(None)`.
    oneof: Option<Option<&'s ProtobufField>>,
    /// All occurrences but the last. Empty unless the field is repeated, or messages were concatenated.
    earlier: Vec<WireValue<'a>>,
    /// The last occurrence of the field in the encoded message, or `None` if the field is absent.
    last: Option<WireValue<'a>>,
}

impl<'s, 'a> ProtobufValue<'s, 'a> {
    /// Returns the root value, or `None` unless the payload is a valid message of this type.
    pub(super) fn validate(schema: &'s ProtobufSchema, message: usize, payload: &'a [u8]) -> Option<Self> {
        wire::validate(schema, message, payload, 0)?;
        let mut whole = WireValue::default();
        whole.bytes = payload;
        Some(Self::single(schema, ProtobufType::Message(message), Some(whole)))
    }

    fn single(schema: &'s ProtobufSchema, of: ProtobufType, last: Option<WireValue<'a>>) -> Self {
        Self { schema, of, is_repeated: false, is_null: false, oneof: None, earlier: Vec::new(), last }
    }

    fn message(&self) -> Option<&'s ProtobufMessage> {
        let ProtobufType::Message(index) = self.of else { return None };
        Some(&self.schema.messages[index])
    }

    fn occurrences(&self) -> impl Iterator<Item = &WireValue<'a>> {
        self.earlier.iter().chain(&self.last)
    }

    /// Collects the wanted occurrences of the fields of this message.
    #[inline]
    fn collect_fields(&self, is_wanted: impl Fn(u32) -> bool, found: &mut Occurrences<'a>) {
        for part in self.occurrences() {
            let mut input = part.bytes;
            while let Some(value) = WireValue::read(&mut input) {
                if is_wanted(value.number) {
                    found.push(value);
                }
            }
        }
    }

    /// Builds the value of `field` from the occurrences that `collect_fields` has found.
    #[inline]
    fn member(&self, message: &ProtobufMessage, field: &ProtobufField, found: &[WireValue<'a>]) -> Self {
        let mut member = Self::single(self.schema, field.of, None);
        for value in found {
            if value.number == field.number {
                if let Some(previous) = member.last.replace(*value) {
                    member.earlier.push(previous);
                }
            } else if field.oneof.is_some()
                && field_of(message, value.number).is_some_and(|other| other.oneof == field.oneof)
            {
                // A later member of the same `oneof` clears this one.
                member.earlier.clear();
                member.last = None;
            }
        }

        member.is_repeated = field.is_repeated;
        member.is_null = field.has_presence && member.last.is_none();
        member
    }

    /// The field with this number in a well-known message or a map entry. An absent field has its default value.
    fn numbered(&self, number: u32) -> Option<Self> {
        let message = self.message()?;
        let mut found = Occurrences::new();
        self.collect_fields(|other| other == number, &mut found);
        Some(Self { is_null: false, ..self.member(message, field_of(message, number)?, &found) })
    }

    /// Visits the values of a map whose keys `node` has a child for. A map is encoded as a repeated entry with the key
    /// in field 1 and the value in field 2.
    fn map_values(&self, node: &PathTree, visit: &mut dyn FnMut(&PathTree, &Self)) {
        self.items(&mut |entry| {
            let child = entry.numbered(1).and_then(|key| match key.field() {
                // Clusters at the older format level 2 do not match boolean keys, and all nodes must decode alike.
                DecodedField::Bool(truth) if !self.schema.is_level_two => {
                    node.child_named(truth.to_string().as_bytes())
                }
                other => node.child_named(other.text()?.as_bytes()),
            });
            if let Some(child) = child
                && let Some(value) = entry.numbered(2)
            {
                visit(child, &value);
            }
        });
    }

    /// Converts a well-known message (wrapper, decimal or timestamp) to a scalar.
    fn well_known(&self) -> Option<DecodedField<'a>> {
        let part = |number| Some(self.numbered(number)?.last.unwrap_or_default());
        Some(match self.message()?.meaning {
            MessageMeaning::Plain | MessageMeaning::MapEntry => return None,
            MessageMeaning::Wrapper => self.numbered(1)?.field(),
            // Field 1 is the unscaled value, and field 3 the scale.
            MessageMeaning::Decimal => decimal(part(1)?.bytes, (part(3)?.bits as i32).into()),
            MessageMeaning::Timestamp => {
                // Field 1 is the seconds, and field 2 the nanoseconds.
                let whole = (part(1)?.bits as i64).saturating_mul(1_000_000);
                let count = whole.saturating_add((part(2)?.bits as i32).div_euclid(1_000).into());
                DecodedField::Time { count, unit: TimeUnit::Micros }
            }
        })
    }
}

impl<'a> EncodedValue<'a> for ProtobufValue<'_, 'a> {
    fn field(&self) -> DecodedField<'a> {
        let WireValue { bits, bytes, .. } = self.last.unwrap_or_default();
        match self.of {
            _ if self.oneof.is_some() => DecodedField::Missing,
            _ if self.is_null => DecodedField::Null,
            _ if self.is_repeated => DecodedField::COMPOSITE,
            ProtobufType::Bool => DecodedField::Bool(bits != 0),
            ProtobufType::Int32 | ProtobufType::Sfixed32 => DecodedField::Int((bits as i32).into()),
            ProtobufType::Int64 | ProtobufType::Sfixed64 => DecodedField::Int(bits as i64),
            ProtobufType::Uint32 | ProtobufType::Fixed32 => DecodedField::Int((bits as u32).into()),
            ProtobufType::Uint64 | ProtobufType::Fixed64 => {
                bits.try_into().map_or_else(|_| DecodedField::Number(bits.to_string().into()), DecodedField::Int)
            }
            ProtobufType::Sint32 => DecodedField::Int(unzigzag((bits as u32).into())),
            ProtobufType::Sint64 => DecodedField::Int(unzigzag(bits)),
            ProtobufType::Float => single_precision(f32::from_bits(bits as u32)),
            ProtobufType::Double => DecodedField::Float(f64::from_bits(bits)),
            ProtobufType::Text => DecodedField::of_bytes(bytes),
            ProtobufType::Bytes => DecodedField::Bytes(bytes),
            ProtobufType::Enum(index) => {
                let name = self.schema.enums[index].get(&(bits as i32)).cloned();
                DecodedField::Text(name.unwrap_or_else(|| (bits as i32).to_string()).into())
            }
            ProtobufType::Message(_) => self.well_known().unwrap_or(DecodedField::COMPOSITE),
        }
    }

    /// The name of the member that is set in a `oneof`, or else of the message type.
    fn name(&self) -> DecodedField<'a> {
        let text = |name: &str| DecodedField::Text(name.to_owned().into());
        match (self.oneof, self.message()) {
            (Some(Some(member)), _) => text(&self.schema.field_names[member.name]),
            (Some(None), _) => DecodedField::Null,
            (None, Some(message)) if !self.is_repeated => {
                if self.is_null {
                    DecodedField::Null
                } else {
                    text(&message.full_name)
                }
            }
            (None, _) => DecodedField::Missing,
        }
    }

    fn is_list(&self) -> bool {
        self.is_repeated && self.message().is_none_or(|message| message.meaning != MessageMeaning::MapEntry)
    }

    fn items(&self, visit: &mut dyn FnMut(&Self)) {
        for occurrence in self.occurrences() {
            occurrence.unpack(self.of, |item| visit(&Self::single(self.schema, self.of, Some(item))));
        }
    }

    /// Visits the members for which `node`, a tree of the wanted paths, has a child.
    fn members(&self, node: &PathTree, visit: &mut dyn FnMut(&PathTree, &Self)) {
        let Some(message) = self.message() else { return };
        if self.is_null {
            return;
        }
        if self.is_repeated {
            return self.map_values(node, visit);
        }

        // Every `oneof` member matters, because it can clear a wanted one.
        let matters = |field: &ProtobufField| field.oneof.is_some() || node.child_of_field(field.name).is_some();
        let mut found = Occurrences::new();
        self.collect_fields(|number| field_of(message, number).is_some_and(matters), &mut found);
        for field in &message.fields {
            if let Some(child) = node.child_of_field(field.name) {
                visit(child, &self.member(message, field, &found));
            }
        }

        // A path may also name a whole `oneof`. The member that is set is the last one to occur.
        for (oneof, name) in (0..).zip(&message.oneofs) {
            if let Some(child) = node.child_of_field(*name) {
                let set = found
                    .iter()
                    .filter_map(|value| field_of(message, value.number))
                    .rfind(|field| field.oneof == Some(oneof));
                // A `oneof` has no type of its own, so `Bool` is only a placeholder.
                visit(child, &Self { oneof: Some(set), ..Self::single(self.schema, ProtobufType::Bool, None) });
            }
        }
    }
}
