//! Compiles a `.proto` file to tables of messages and enums. `imports` supplies the files.

mod imports;

use std::collections::BTreeMap;

use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};
use serde::{Deserialize, Serialize};

use super::SchemaDocument;

/// Messages and enums are referred to by their index.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProtobufSchema {
    pub messages: Vec<ProtobufMessage>,
    /// The names of each enum by number.
    pub enums: Vec<BTreeMap<i32, String>>,
    /// The names of the fields of all messages.
    pub field_names: Vec<String>,
    top_level: Vec<usize>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProtobufMessage {
    /// In order of number.
    pub fields: Vec<ProtobufField>,
    pub meaning: MessageMeaning,
    full_name: String,
    nested: Vec<usize>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MessageMeaning {
    Plain,
    MapEntry,
    Timestamp,
    /// Stands for the value of its field 1.
    Wrapper,
    /// Confluent's decimal: the bytes in field 1, the scale in field 3.
    Decimal,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProtobufField {
    pub number: u32,
    /// An index into [`ProtobufSchema::field_names`].
    pub name: usize,
    pub of: ProtobufType,
    pub is_repeated: bool,
    /// Whether an absent value is null, and not the default of its type.
    pub has_presence: bool,
    pub oneof: Option<i32>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ProtobufType {
    Bool,
    Int32,
    Int64,
    Uint32,
    Uint64,
    Sint32,
    Sint64,
    Fixed32,
    Fixed64,
    Sfixed32,
    Sfixed64,
    Float,
    Double,
    Text,
    Bytes,
    Enum(usize),
    Message(usize),
}

impl ProtobufSchema {
    /// The message of this full name, or without a name the first one.
    #[must_use]
    pub fn message(&self, name: Option<&str>) -> Option<usize> {
        match name {
            Some(name) => self.messages.iter().position(|message| message.full_name == name),
            None => self.top_level.first().copied(),
        }
    }

    /// The messages that are declared in `parent`, or in the file, in their order.
    #[must_use]
    pub fn declared_in(&self, parent: Option<usize>) -> &[usize] {
        parent.map_or(&self.top_level, |parent| &self.messages[parent].nested)
    }

    /// The full names of the top-level messages.
    pub fn message_names(&self) -> impl Iterator<Item = &str> + Clone {
        self.top_level.iter().map(|index| self.messages[*index].full_name.as_str())
    }
}

pub(super) fn parse(document: &SchemaDocument) -> Result<ProtobufSchema, String> {
    let file = imports::compile(document)?;
    let mut builder = TableBuilder::default();
    builder.schema.top_level = file.messages().map(|message| builder.message_index(message)).collect();
    while let Some(next) = builder.discovered.get(builder.schema.messages.len()).cloned() {
        let nested = next.child_messages().filter(|child| !child.is_map_entry());
        let message = ProtobufMessage {
            nested: nested.map(|child| builder.message_index(child)).collect(),
            fields: next.fields().map(|field| builder.field(&field)).collect(),
            meaning: meaning(&next),
            full_name: next.full_name().to_owned(),
        };
        builder.schema.messages.push(message);
    }
    Ok(builder.schema)
}

#[derive(Default)]
struct TableBuilder {
    schema: ProtobufSchema,
    /// The messages that the file declares or uses, by index.
    discovered: Vec<MessageDescriptor>,
    /// Of messages and enums, by full name.
    indexes: BTreeMap<String, usize>,
}

impl TableBuilder {
    fn message_index(&mut self, message: MessageDescriptor) -> usize {
        *self.indexes.entry(message.full_name().to_owned()).or_insert_with(|| {
            self.discovered.push(message);
            self.discovered.len() - 1
        })
    }

    fn field(&mut self, field: &FieldDescriptor) -> ProtobufField {
        self.schema.field_names.push(field.name().to_owned());
        ProtobufField {
            number: field.number(),
            name: self.schema.field_names.len() - 1,
            of: self.field_type(field.kind()),
            is_repeated: field.is_list() || field.is_map(),
            has_presence: field.supports_presence(),
            oneof: field.field_descriptor_proto().oneof_index,
        }
    }

    fn field_type(&mut self, kind: Kind) -> ProtobufType {
        match kind {
            Kind::Bool => ProtobufType::Bool,
            Kind::Int32 => ProtobufType::Int32,
            Kind::Int64 => ProtobufType::Int64,
            Kind::Uint32 => ProtobufType::Uint32,
            Kind::Uint64 => ProtobufType::Uint64,
            Kind::Sint32 => ProtobufType::Sint32,
            Kind::Sint64 => ProtobufType::Sint64,
            Kind::Fixed32 => ProtobufType::Fixed32,
            Kind::Fixed64 => ProtobufType::Fixed64,
            Kind::Sfixed32 => ProtobufType::Sfixed32,
            Kind::Sfixed64 => ProtobufType::Sfixed64,
            Kind::Float => ProtobufType::Float,
            Kind::Double => ProtobufType::Double,
            Kind::String => ProtobufType::Text,
            Kind::Bytes => ProtobufType::Bytes,
            Kind::Message(message) => ProtobufType::Message(self.message_index(message)),
            Kind::Enum(of) => ProtobufType::Enum(*self.indexes.entry(of.full_name().to_owned()).or_insert_with(|| {
                // In reverse, so that the first of several names for a number remains.
                let values = of.enum_descriptor_proto().value.iter().rev();
                self.schema.enums.push(values.map(|value| (value.number(), value.name().to_owned())).collect());
                self.schema.enums.len() - 1
            })),
        }
    }
}

fn meaning(message: &MessageDescriptor) -> MessageMeaning {
    match message.full_name() {
        "google.protobuf.Timestamp" => MessageMeaning::Timestamp,
        "confluent.type.Decimal" => MessageMeaning::Decimal,
        _ if message.parent_file().name() == "google/protobuf/wrappers.proto" => MessageMeaning::Wrapper,
        _ if message.is_map_entry() => MessageMeaning::MapEntry,
        _ => MessageMeaning::Plain,
    }
}
