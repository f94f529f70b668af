//! Parses the `format` of a source, and checks the schemas that it contains.

use super::{FieldOrigin, SourceDraft};
use crate::definition::shape::{SectionKeys, YamlSection, reject};
use crate::diagnostics::errors::{ErrorCollector, quoted};
use crate::diagnostics::location::{LocatedText, LocatedValue};
use crate::format_level::FormatLevel;
use crate::plan::{BinaryFormat, PathStep, RecordFormat, RecordPart};
use crate::schema::{ParsedSchema, SchemaDocument, SchemaId, SchemaKind};
use crate::yaml::{YamlNode, YamlValue};

pub(super) const CSV: SectionKeys = SectionKeys { known: &["columns", "delimiter"], unsupported: &[] };
pub(super) const AVRO: SectionKeys = SectionKeys { known: &["schema", "schemas"], unsupported: &[] };
pub(super) const PROTOBUF: SectionKeys = SectionKeys { known: &["schema", "schemas", "message"], unsupported: &[] };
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
    let by_id = |kind| RecordFormat::Binary(BinaryFormat { kind, schema: None, message: None, overrides: Vec::new() });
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
        errors.require_level(FormatLevel::TWO, name.at, &owner);
    }
    Some(LocatedValue { at: name.at, value: format })
}

/// Reports paths that no CSV or text record can have.
pub(super) fn check_paths(source: &SourceDraft, errors: &mut ErrorCollector) {
    let (columns, advice) = match source.format.as_ref().map(|format| &format.value) {
        Some(RecordFormat::Csv { columns, .. }) => (columns.clone(), format!("write one of {}", columns.join(", "))),
        Some(RecordFormat::Text) => {
            let advice = "the whole text is `value`, and the time of the record is `{ from: record, path: timestamp }`";
            (vec![RecordFormat::TEXT_PATH.to_owned()], advice.to_owned())
        }
        _ => return,
    };
    if let Some(explode) = &source.explode {
        errors.add(explode.at, "`explode`: CSV and text records have no lists; remove it");
    }
    let declared = source.fields.iter().flatten().filter_map(|field| match &field.origin {
        FieldOrigin::Path(plan) => Some((field.name.at, plan)),
        FieldOrigin::Computed(_) => None,
    });
    let of_event = source.event_timestamp.iter().chain(&source.event_id).map(|field| (field.at, &field.value));
    for (at, field) in declared.chain(of_event).filter(|(_, field)| field.from == RecordPart::Payload) {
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
    for node in list.list(&what, "[user, amount, at]", errors)? {
        let name = node.word(&what, errors)?;
        if columns.contains(&name.value) {
            errors.add(name.at, format!("{what}: {} is listed twice; rename one", quoted(&name.value)));
        }
        columns.push(name.value);
    }
    let delimiter = match section.text("delimiter", errors) {
        None => b',',
        Some(word) => match word.value.as_bytes() {
            [byte] if !b"\"\r\n".contains(byte) => *byte,
            _ => {
                let advice = r#"write one ASCII character other than a quote or line end, for example ";" or "\t""#;
                return reject(errors, word.at, format!("{}: {advice}", section.label("delimiter")));
            }
        },
    };
    Some(RecordFormat::Csv { columns, delimiter })
}

fn binary(kind: SchemaKind, section: &YamlSection<'_>, errors: &mut ErrorCollector) -> Option<RecordFormat> {
    let message = section.text("message", errors);
    let text = section.text("schema", errors);
    let schema = text.as_ref().and_then(|text| parse(kind, text, &section.label("schema"), errors));
    if let Some(text) = text
        && let Some(ParsedSchema::Protobuf(parsed)) = &schema
    {
        let what = section.label("message");
        let names = parsed.message_names().collect::<Vec<_>>();
        let advice = format!("write one of {}", names.join(", "));
        match &message {
            Some(name) if parsed.message(Some(&name.value)).is_none() => {
                errors.add(name.at, format!("{what}: the schema has no {}; {advice}", quoted(&name.value)));
            }
            None if names.len() > 1 => errors.add(text.at, format!("{what} is missing; {advice}")),
            _ => {}
        }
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
    Some(RecordFormat::Binary(BinaryFormat { kind, schema, message, overrides }))
}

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
        Ok(parsed) => Some(parsed),
        Err(why) => reject(errors, text.at, format!("{what}: the schema is not valid: {why}")),
    }
}
