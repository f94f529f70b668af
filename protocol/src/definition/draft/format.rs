//! Parses the `format` of a source, and checks the schemas that it contains.
//!
//! `require_level` is unrelated to the record format: it reports syntax that is newer than the cluster's format level,
//! the version that all its nodes support.

use std::collections::BTreeSet;

use super::field::one_of;
use super::{FieldOrigin, SourceDraft};
use crate::definition::shape::{SectionKeys, YamlSection, reject};
use crate::diagnostics::errors::{ErrorCollector, quoted};
use crate::diagnostics::location::{LocatedText, LocatedValue};
use crate::format_level::FormatLevel;
use crate::limits;
use crate::plan::{BinaryFormat, CsvFormat, PathStep, RecordFormat, RecordPart, SchemaIdKind};
use crate::schema::protobuf::ProtobufSchema;
use crate::schema::{ParsedSchema, SchemaDocument, SchemaId, SchemaKind};
use crate::yaml::{YamlNode, YamlValue};

pub(super) const CSV: SectionKeys = SectionKeys { known: &["columns", "delimiter", "quote"], unsupported: &[] };
pub(super) const AVRO: SectionKeys = SectionKeys { known: &["schema", "schemas", "prefix_id"], unsupported: &[] };
pub(super) const PROTOBUF: SectionKeys =
    SectionKeys { known: &["schema", "schemas", "message", "prefix_id"], unsupported: &[] };
const NAMES: [&str; 5] = ["json", "avro", "protobuf", "csv", "text"];
const CSV_EXAMPLE: &str = "format: { csv: { columns: [user, amount, at] } }";

pub(super) fn read(node: &YamlNode, what: &str, errors: &mut ErrorCollector) -> Option<LocatedValue<RecordFormat>> {
    let (name, options) = match &node.value {
        YamlValue::Map(entries) => match entries.as_slice() {
            [(name, options)] => (name.clone(), Some(options)),
            _ => return reject(errors, node.at, format!("{what}: write one format, for example `{CSV_EXAMPLE}`")),
        },
        _ => (node.word(what, errors)?, None),
    };

    let owner = format!("format {}", quoted(&name.value));
    let mut open = |options, keys: &SectionKeys| YamlSection::with_keys(options, name.at, owner.as_str(), keys, errors);
    // Without options, each record has the id of its schema.
    let by_id = |kind| {
        RecordFormat::Binary(BinaryFormat { kind, schema: None, message: None, overrides: Vec::new(), prefix_id: None })
    };
    let format = match (name.value.as_str(), options) {
        ("json", None) => RecordFormat::Json,
        ("text", None) => RecordFormat::Text,
        ("avro", None) => by_id(SchemaKind::Avro),
        ("protobuf", None) => by_id(SchemaKind::Protobuf),
        ("avro", Some(options)) => binary(SchemaKind::Avro, &open(options, &AVRO)?, errors)?,
        ("protobuf", Some(options)) => binary(SchemaKind::Protobuf, &open(options, &PROTOBUF)?, errors)?,
        ("csv", Some(options)) => csv(&open(options, &CSV)?, errors)?,
        ("csv", None) => {
            return reject(errors, name.at, format!("{owner} needs its columns; write, for example, `{CSV_EXAMPLE}`"));
        }
        (plain @ ("json" | "text"), Some(_)) => {
            return reject(errors, name.at, format!("{owner} has no options; write `format: {plain}`"));
        }
        (other, _) => {
            errors.add_unknown(name.at, format!("`format`: {} is not valid", quoted(other)), other, NAMES);
            return None;
        }
    };

    if !format.is_json() {
        // Format level 1, the oldest version that a cluster can run at, supports only JSON.
        errors.require_level(FormatLevel::TWO, name.at, &owner);
    }
    Some(LocatedValue { at: name.at, value: format })
}

/// Reports fields whose location cannot exist in a record of the source's format.
pub(super) fn check_paths(source: &SourceDraft, errors: &mut ErrorCollector) {
    let declared = source.fields.iter().flatten().filter_map(|field| match &field.origin {
        FieldOrigin::Path(plan) => Some((field.name.at, plan)),
        FieldOrigin::Computed(_) => None,
    });
    let of_event = source.event_timestamp.iter().chain(&source.event_id).map(|field| (field.at, &field.value));
    let fields = declared.chain(of_event);

    let format = source.format.as_ref().map(|format| &format.value);
    if format.is_some_and(|format| !format.is_binary()) {
        for (at, field) in fields.clone().filter(|(_, field)| field.from == RecordPart::Schema) {
            let why = "`from: schema` needs Avro or Protobuf; write the path of a value that identifies the type";
            errors.add(at, format!("{}: {why}", quoted(&field.name)));
        }
    }

    // CSV and text records have a fixed set of columns, so their paths can be checked.
    let (columns, advice) = match format {
        Some(RecordFormat::Csv(CsvFormat { columns, .. })) => {
            (columns.clone(), format!("write one of {}", columns.join(", ")))
        }
        Some(RecordFormat::Text) => {
            let advice = "the whole text is `value`, and the time of the record is `{ from: record, path: timestamp }`";
            (vec![RecordFormat::TEXT_PATH.to_owned()], advice.to_owned())
        }
        _ => return,
    };
    if let Some(explode) = &source.explode {
        errors.add(explode.at, "`explode`: CSV and text records have no lists; remove it");
    }
    for (at, field) in fields.filter(|(_, field)| field.from == RecordPart::Payload) {
        if !matches!(field.path.first(), Some(PathStep::Name(name)) if columns.contains(name)) {
            errors.add(
                at,
                format!(
                    "{}: records of this format have no {}; {advice}",
                    quoted(&field.name),
                    quoted(&PathStep::join(&field.path))
                ),
            );
        }
    }
}

fn csv(section: &YamlSection<'_>, errors: &mut ErrorCollector) -> Option<RecordFormat> {
    let what = section.label("columns");
    let list = section.require("columns", "columns: [user, amount, at]", errors)?;
    let mut columns = Vec::new();
    let mut seen = BTreeSet::new();
    for node in list.list(&what, "[user, amount, at]", errors)? {
        let name = node.word(&what, errors)?;
        if !seen.insert(name.value.clone()) {
            errors.add(name.at, format!("{what}: {} is listed twice; rename one", quoted(&name.value)));
        }
        columns.push(name.value);
    }

    let quote_name = |has_quotes: bool| if has_quotes { "double" } else { "none" };
    let quote = one_of(section, "quote", &[true, false], quote_name, errors);
    if let Some(quote) = &quote {
        errors.require_level(FormatLevel::THREE, quote.at, "`quote`");
    }
    let has_quotes = quote.is_none_or(|quote| quote.value);

    let delimiter = match section.text("delimiter", errors) {
        Some(word) => delimiter(word, section, errors)?,
        None => ",".to_owned(),
    };
    Some(RecordFormat::Csv(CsvFormat { columns, delimiter, has_quotes }))
}

fn delimiter(word: LocatedText, section: &YamlSection<'_>, errors: &mut ErrorCollector) -> Option<String> {
    let most = limits::CSV_DELIMITER_BYTES_MAX;
    if !(1..=most).contains(&word.value.len()) || !word.value.is_ascii() || word.value.contains(['"', '\r', '\n']) {
        let advice = r#"ASCII characters other than quotes and line ends, for example ";" or "\t""#;
        return reject(errors, word.at, format!("{}: write 1 to {most} {advice}", section.label("delimiter")));
    }
    if word.value.len() > 1 {
        errors.require_level(FormatLevel::THREE, word.at, "a delimiter of several characters");
    }
    Some(word.value)
}

/// Parses the options of Avro or Protobuf. `schema` is the one schema of all records. Alternatively, records have
/// schema ids, and `schemas` overrides the schemas of some ids.
fn binary(kind: SchemaKind, section: &YamlSection<'_>, errors: &mut ErrorCollector) -> Option<RecordFormat> {
    let message = section.text("message", errors);
    let text = section.text("schema", errors);
    let schema = text.as_ref().and_then(|text| parse(kind, text, &section.label("schema"), errors));
    if let Some(text) = text
        && let Some(ParsedSchema::Protobuf(parsed)) = &schema
    {
        check_message(parsed, &text, message.as_ref(), section, errors);
    }

    let what = section.label("schemas");
    let overrides = match section.get("schemas") {
        None => Vec::new(),
        Some(node) if schema.is_some() => {
            let why = "it is for records with a schema id, and `schema` for records without; remove one of them";
            return reject(errors, node.at, format!("{what}: {why}"));
        }
        Some(node) => {
            let entries = YamlSection::open(node, node.at, what.as_str(), errors)?.entries;
            entries.iter().filter_map(|(id, node)| schema_of_id(kind, id, node, &what, errors)).collect()
        }
    };

    let message = message.map(|word| word.value);
    let prefix_id = one_of(section, "prefix_id", &SchemaIdKind::ALL, SchemaIdKind::name, errors);
    if let Some(prefix_id) = &prefix_id {
        errors.require_level(FormatLevel::THREE, prefix_id.at, "`prefix_id`");
    }
    let prefix_id = prefix_id.map(|kind| kind.value);
    Some(RecordFormat::Binary(BinaryFormat { kind, schema, message, overrides, prefix_id }))
}

/// Checks that `message` names a message of the schema. The setting may be omitted if there is only one.
fn check_message(
    schema: &ProtobufSchema,
    schema_text: &LocatedText,
    message: Option<&LocatedText>,
    section: &YamlSection<'_>,
    errors: &mut ErrorCollector,
) {
    let what = section.label("message");
    let names = schema.message_names().collect::<Vec<_>>();
    let advice = format!("write one of {}", names.join(", "));
    match message {
        Some(name) if schema.message(Some(&name.value)).is_none() => {
            errors.add(name.at, format!("{what}: the schema has no {}; {advice}", quoted(&name.value)));
        }
        None if names.len() > 1 => errors.add(schema_text.at, format!("{what} is missing; {advice}")),
        _ => {}
    }
}

/// Parses an entry of `schemas`. The value `none` declares that the id has no schema.
fn schema_of_id(
    kind: SchemaKind,
    key: &LocatedText,
    node: &YamlNode,
    what: &str,
    errors: &mut ErrorCollector,
) -> Option<(SchemaId, ParsedSchema)> {
    let Some(id) = SchemaId::parse(&key.value) else {
        let advice = "write a number, a GUID or, for Apicurio's global ids, `global-7`";
        return reject(errors, key.at, format!("{what}: {} is not a schema id; {advice}", quoted(&key.value)));
    };
    let text = node.word(what, errors)?;
    if text.value == "none" {
        return Some((id, ParsedSchema::Unknown));
    }
    Some((id, parse(kind, &text, what, errors)?))
}

fn parse(kind: SchemaKind, text: &LocatedText, what: &str, errors: &mut ErrorCollector) -> Option<ParsedSchema> {
    match SchemaDocument::new(kind, &text.value).parse() {
        Ok(parsed) => {
            errors.require_level(parsed.needed_level(), text.at, "an import of this schema");
            Some(parsed)
        }
        Err(why) => reject(errors, text.at, format!("{what}: the schema is not valid: {why}")),
    }
}
