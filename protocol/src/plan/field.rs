//! A field of a source: where it is in a record, and the rules by which its value is read.

use std::fmt::Write as _;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{FieldKind, ListType, ResultType, ZoneName};
use crate::expression::ValueType;
use crate::number;
use crate::path::PathStep;
use crate::time::epoch::TimeUnit;
use crate::time::{Timestamp, civil};

/// How pandas, R, spreadsheets and databases write null. A spelling is read as null only if `nulls` lists it.
pub const NULL_SPELLINGS: [&str; 14] =
    ["NA", "N/A", "n/a", "#N/A", "<NA>", "NaN", "nan", "NaT", "NULL", "null", "None", "\\N", "-", "?"];

/// A declared field, the event timestamp or the event id.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FieldPlan {
    /// Name used in views and messages.
    pub name: String,
    pub from: RecordPart,
    /// The path within the record part, outermost step first; empty for the whole part.
    pub path: Vec<PathStep>,
    /// Declared type; undeclared fields get theirs from their first use.
    pub kind: Option<FieldKind>,
    pub rules: FieldRules,
}

impl FieldPlan {
    /// A member of the payload with the default rules.
    #[must_use]
    pub fn plain(name: &str, path: &[&str], kind: Option<FieldKind>) -> Self {
        let path = path.iter().map(|step| PathStep::Name((*step).to_owned())).collect();
        Self { name: name.to_owned(), path, kind, ..Self::default() }
    }

    /// The number of digits after the point, if the field is declared as a number.
    #[must_use]
    pub fn scale(&self) -> Option<u8> {
        match self.kind? {
            FieldKind::Number(domain) => Some(domain.scale()),
            FieldKind::WideDecimal(scale) => Some(scale),
            FieldKind::Text
            | FieldKind::Bool
            | FieldKind::Timestamp
            | FieldKind::Float
            | FieldKind::Vector(_)
            | FieldKind::List(_) => None,
        }
    }

    /// Whether the field is declared as `decimal(38, s)`.
    #[must_use]
    pub fn is_wide(&self) -> bool {
        matches!(self.kind, Some(FieldKind::WideDecimal(_)))
    }

    /// The field's `from` and `path` settings, in the syntax of definitions.
    #[must_use]
    pub fn place_settings(&self) -> String {
        let from = format!("from: {}", self.from.name());
        match (self.from, self.path.as_slice()) {
            (_, []) => from,
            (RecordPart::Payload, path) => format!("path: {}", PathStep::join(path)),
            (_, path) => format!("{from}, path: {}", PathStep::join(path)),
        }
    }

    /// The type and the settings that decide the value of the field, without those that only refuse values. The text is
    /// hashed into stored records.
    #[must_use]
    pub fn conversion(&self) -> String {
        let (shape, item) = match self.kind.map(ResultType::from) {
            None => return String::new(),
            Some(ResultType::Vector(_)) => (" vector", ValueType::Float),
            Some(ResultType::List(list)) => (" list", list.item),
            Some(scalar) => ("", scalar.item()),
        };
        let item = match item {
            ValueType::Bool => "bool",
            ValueType::Int => "int",
            ValueType::Decimal(scale) => &format!("number {scale}"),
            ValueType::Float => "float",
            ValueType::Timestamp => "timestamp",
            ValueType::Text => "text",
        };
        // With `on_error: ignore`, a refused value is null, so the limits of the type decide too.
        let limit = match (self.rules.on_error, self.kind) {
            (ErrorPolicy::Reject, _) => String::new(),
            (_, Some(FieldKind::Vector(length) | FieldKind::List(ListType { max: length, .. }))) => {
                format!(" of {length}")
            }
            (_, Some(FieldKind::WideDecimal(_))) => " of 38".to_owned(),
            _ => " or null".to_owned(),
        };
        let rules = FieldRules { on_error: FieldRules::of(self.rules.reading).on_error, ..self.rules.clone() };
        format!("{shape} {item}{limit}{}", rules.settings())
    }

    /// Describes the field's location in a record, for messages: `after.total`, or `tenant` of the headers.
    #[must_use]
    pub fn location(&self) -> String {
        match (self.from, self.path.as_slice()) {
            (RecordPart::Lookups, _) => format!("the lookup `{}`", self.name),
            (part, []) => format!("the {}", part.name()),
            (RecordPart::Payload, path) => format!("`{}`", PathStep::join(path)),
            (part, path) => format!("`{}` of the {}", PathStep::join(path), part.name()),
        }
    }
}

/// The part of a record at which a path starts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum RecordPart {
    #[default]
    Payload,
    Key,
    /// The first step names a header.
    Headers,
    /// The only step is `timestamp`, `partition` or `offset`.
    Record,
    /// The name of what the payload holds at the path: a record, a message, a branch of a union or a member of a
    /// `oneof`.
    Schema,
    /// What was looked up for the record. Definitions cannot name it; see [`super::LookupInput`].
    Lookups,
}

impl RecordPart {
    /// The parts that definitions can name, which excludes `Lookups`.
    pub const ALL: [Self; 5] = [Self::Payload, Self::Key, Self::Headers, Self::Record, Self::Schema];

    /// The name in definitions.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Payload => "payload",
            Self::Key => "key",
            Self::Headers => "headers",
            Self::Record => "record",
            Self::Schema => "schema",
            Self::Lookups => "lookups",
        }
    }
}

/// How a value is converted to its type.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FieldRules {
    /// The reading version of the source.
    pub reading: ReadingVersion,
    /// The unit of a number that is read as a timestamp.
    pub unit: Option<TimeUnit>,
    /// The zone of times that are written without an offset.
    pub zone: Option<ZoneName>,
    /// Whether numbers and typed times hold the wall-clock time of `zone`, written as if it were UTC.
    #[serde(default)]
    pub is_local: bool,
    /// A `strptime` pattern.
    pub pattern: Option<String>,
    pub encoding: Option<FieldEncoding>,
    pub on_error: ErrorPolicy,
    /// The values that stand for null, in ascending order.
    #[serde(default)]
    pub nulls: Vec<String>,
}

impl FieldRules {
    /// The rules of a field without settings of its own.
    #[must_use]
    pub fn of(reading: ReadingVersion) -> Self {
        let on_error = match reading {
            ReadingVersion::One => ErrorPolicy::Reject,
            ReadingVersion::Two => ErrorPolicy::Ignore,
        };
        Self { reading, on_error, ..Self::default() }
    }

    /// The true time of a number or a typed time that was read as UTC. The two differ only with `local: true`.
    #[must_use]
    #[inline]
    pub fn absolute_time(&self, time: Timestamp) -> Option<Timestamp> {
        if self.is_local { civil::as_local(time, self.zone?.name()) } else { Some(time) }
    }

    /// Whether `nulls` lists `text`. If `is_number`, other spellings of the same number match too.
    #[must_use]
    pub fn lists_as_null(&self, text: &str, is_number: bool) -> bool {
        let is_same_number =
            |null: &str| number::shortest(null).is_some_and(|canonical| number::shortest(text) == Some(canonical));
        self.nulls.iter().any(|null| null == text || (is_number && is_same_number(null)))
    }

    /// The settings that differ from [`Self::of`], such as `, zone: UTC, encoding: hex`. The text is hashed into stored
    /// column ids.
    pub(crate) fn settings(&self) -> String {
        let settings = [
            ("type", self.unit.map(|unit| format!("timestamp({})", unit.name()))),
            ("zone", self.zone.map(String::from)),
            ("local", self.is_local.then(|| "true".to_owned())),
            ("encoding", self.encoding.map(|encoding| encoding.name().to_owned())),
            ("on_error", (self.on_error != Self::of(self.reading).on_error).then(|| self.on_error.name().to_owned())),
            ("pattern", self.pattern.clone()),
            ("nulls", (!self.nulls.is_empty()).then(|| Value::from(self.nulls.clone()).to_string())),
        ];

        let mut text = String::new();
        for (key, value) in settings {
            if let Some(value) = value {
                let _ = write!(text, ", {key}: {value}");
            }
        }
        text
    }
}

/// A set of default conversions. A released set never changes, because stored state depends on it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReadingVersion {
    /// Values must have their JSON type, and numeric times are milliseconds.
    #[default]
    One,
    /// Also accepts the common other spellings of a value.
    Two,
}

impl ReadingVersion {
    pub const ALL: [Self; 2] = [Self::One, Self::Two];

    /// The name in definitions.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::One => "1",
            Self::Two => "2",
        }
    }
}

/// How the bytes of a text, or of an unscaled big-endian number, are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FieldEncoding {
    Base64,
    /// Numbers have no sign.
    Hex,
    /// The bytes themselves, as Kafka's `LongSerializer` writes them.
    Binary,
    /// The 16 bytes of a UUID, which become its usual text.
    Uuid,
    /// Like `Uuid`, with the bytes in base64, as JSON has them for a binary column.
    UuidBase64,
}

impl FieldEncoding {
    pub const ALL: [Self; 5] = [Self::Base64, Self::Hex, Self::Binary, Self::Uuid, Self::UuidBase64];

    #[must_use]
    pub fn is_uuid(self) -> bool {
        matches!(self, Self::Uuid | Self::UuidBase64)
    }

    /// The name in definitions.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Base64 => "base64",
            Self::Hex => "hex",
            Self::Binary => "binary",
            Self::Uuid => "uuid",
            Self::UuidBase64 => "uuid_base64",
        }
    }
}

/// The effect of a value of the wrong type.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ErrorPolicy {
    /// Views that need the value reject the event.
    #[default]
    Reject,
    /// Features that need the value leave it out. A key or the filter of a view still rejects the event.
    Ignore,
}

impl ErrorPolicy {
    pub const ALL: [Self; 2] = [Self::Reject, Self::Ignore];

    /// The name in definitions.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Reject => "reject",
            Self::Ignore => "ignore",
        }
    }
}
