//! Compiles a `.proto` file to tables of messages and enums.
//!
//! `imports` resolves imported files, `implied` contains those that are built into schema registries, and `selection`
//! finds the message that a record names. A format level is the version that all nodes of a cluster support.

mod implied;
mod imports;
mod selection;

use std::collections::{BTreeMap, BTreeSet};

use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};
use serde::{Deserialize, Serialize};

pub use self::selection::MessageChoice;
use super::SchemaDocument;
use crate::path::PathStep;

/// Messages and enums are referred to by their index.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProtobufSchema {
    pub messages: Vec<ProtobufMessage>,
    /// The names of each enum by number.
    pub enums: Vec<BTreeMap<i32, String>>,
    /// The names of the fields and `oneof`s of all messages.
    pub field_names: Vec<String>,
    /// The messages that the file declares outside of any other message.
    top_level: Vec<usize>,
    /// The messages that the file declares, at any depth, without the entries of maps.
    pub(super) own: Vec<usize>,
    /// Whether the schema needs a built-in import that is only available from format level 3 on.
    pub(super) has_new_import: bool,
    /// Whether to decode as format level 2 does: map entries are not counted as messages, messages are not found by
    /// name, and boolean map keys are not found.
    pub is_level_two: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProtobufMessage {
    /// The fields, sorted by number.
    pub fields: Vec<ProtobufField>,
    pub meaning: MessageMeaning,
    pub full_name: String,
    /// For each `oneof`, an index into [`ProtobufSchema::field_names`].
    pub oneofs: Vec<usize>,
    /// The nested messages in order of declaration, including map entries.
    nested: Vec<usize>,
    /// Whether this is the hidden entry message that a `map<...>` field implies, rather than one that the schema spells
    /// out. A record names its message by position, and producers differ on whether implied messages have a position.
    is_implied: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MessageMeaning {
    Plain,
    MapEntry,
    Timestamp,
    /// A wrapper type, which is read as the value of its field 1.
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
    /// The index of the `oneof` that contains the field, among those of its message.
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

    fn find_own(&self) -> Vec<usize> {
        let mut all = Vec::new();
        let mut pending = self.top_level.clone();
        while let Some(message) = pending.pop() {
            all.push(message);
            pending.extend(self.messages[message].nested.iter().filter(|nested| !self.is_map_entry(**nested)));
        }
        all
    }

    fn is_map_entry(&self, message: usize) -> bool {
        self.messages[message].meaning == MessageMeaning::MapEntry
    }

    /// Whether a message can have something at the path. List indexes are ignored, because a repeated field has the
    /// type of its items.
    pub(super) fn has_path(&self, message: usize, path: &[PathStep]) -> bool {
        let mut of = ProtobufType::Message(message);
        for name in path.iter().filter_map(PathStep::name) {
            // A path can continue in no scalar except a text, which may contain JSON.
            let ProtobufType::Message(index) = of else { return of == ProtobufType::Text };
            let mut fields = self.messages[index].fields.iter();
            let field = match self.is_map_entry(index) {
                // In a map, any name is a key, and leads to the entry's last field, the value.
                true => fields.next_back(),
                false => fields.find(|field| self.field_names[field.name] == name),
            };
            let Some(field) = field else { return false };
            of = field.of;
        }
        true
    }

    pub(super) fn at_level_two(self) -> Self {
        Self { is_level_two: true, ..self }
    }

    /// The full names of the top-level messages.
    pub fn message_names(&self) -> impl Iterator<Item = &str> + Clone {
        self.top_level.iter().map(|index| self.messages[*index].full_name.as_str())
    }
}

pub(super) fn parse(document: &SchemaDocument) -> Result<ProtobufSchema, String> {
    let imports::CompiledFile { file, is_text, has_new_import } = imports::compile(document)?;

    // After compilation, explicit and implied map entries look alike. So find the names that the text declares with
    // `message`. A schema may also be an encoded descriptor (`is_text` is false), in which all entries are explicit.
    let text = String::from_utf8_lossy(&document.content);
    let declared_names = declared_message_names(&text);

    let mut builder = TableBuilder::default();
    builder.schema.has_new_import = has_new_import;
    builder.schema.top_level = file.messages().map(|message| builder.message_index(message)).collect();
    while let Some(next) = builder.next_unconverted() {
        let message = ProtobufMessage {
            nested: next.child_messages().map(|child| builder.message_index(child)).collect(),
            fields: next.fields().map(|field| builder.field(&field)).collect(),
            meaning: meaning(&next),
            full_name: next.full_name().to_owned(),
            oneofs: next.oneofs().map(|oneof| builder.add_name(oneof.name())).collect(),
            is_implied: is_text && next.is_map_entry() && !declared_names.contains(next.name()),
        };
        builder.schema.messages.push(message);
    }
    Ok(ProtobufSchema { own: builder.schema.find_own(), ..builder.schema })
}

/// The words that follow the keyword `message`.
fn declared_message_names(text: &str) -> BTreeSet<&str> {
    let words: Vec<&str> =
        text.split(|c: char| !c.is_alphanumeric() && c != '_').filter(|word| !word.is_empty()).collect();
    words.windows(2).filter(|pair| pair[0] == "message").map(|pair| pair[1]).collect()
}

/// Builds the tables. A message gets its index when it is first mentioned, and is converted later, in the order of the
/// indexes. Messages can therefore refer to each other in cycles.
#[derive(Default)]
struct TableBuilder {
    schema: ProtobufSchema,
    /// The messages that the file declares or uses, by index.
    discovered: Vec<MessageDescriptor>,
    /// The index of each message and enum, by full name.
    indexes: BTreeMap<String, usize>,
}

impl TableBuilder {
    /// The first discovered message that is not in `schema.messages` yet. Converting it may discover more.
    fn next_unconverted(&self) -> Option<MessageDescriptor> {
        self.discovered.get(self.schema.messages.len()).cloned()
    }

    fn message_index(&mut self, message: MessageDescriptor) -> usize {
        *self.indexes.entry(message.full_name().to_owned()).or_insert_with(|| {
            self.discovered.push(message);
            self.discovered.len() - 1
        })
    }

    /// Appends to `field_names`, and returns the index.
    fn add_name(&mut self, name: &str) -> usize {
        self.schema.field_names.push(name.to_owned());
        self.schema.field_names.len() - 1
    }

    fn field(&mut self, field: &FieldDescriptor) -> ProtobufField {
        ProtobufField {
            number: field.number(),
            name: self.add_name(field.name()),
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
