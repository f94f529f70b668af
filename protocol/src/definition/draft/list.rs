//! Parses the types of lists and vectors, and the request values, which may be lists of records.
//!
//! A request value is an input that the caller sends with a read.

use super::RequestValueDraft;
use super::source::kind;
use crate::definition::shape::{SectionKeys, YamlSection, check_name, reject};
use crate::diagnostics::errors::{ErrorCollector, quoted};
use crate::diagnostics::location::LocatedText;
use crate::expression::{ListType, ValueType, field_name};
use crate::format_level::FormatLevel;
use crate::limits::{
    LIST_ITEMS_DEFAULT, LIST_ITEMS_MAX, REQUEST_VALUES_PER_VIEW_MAX, SEQUENCE_FIELDS_MAX, VECTOR_NUMBERS_MAX,
};
use crate::plan::FieldKind;
use crate::yaml::{YamlNode, YamlValue};

pub(super) const LIST_TYPE: SectionKeys = SectionKeys { known: &["list", "max"], unsupported: &[] };

/// A list type, written as `{ list: ITEM, max: N }`.
struct DeclaredList<'n> {
    item: &'n YamlNode,
    max: u16,
}

impl<'n> DeclaredList<'n> {
    fn read(node: &'n YamlNode, what: &str, errors: &mut ErrorCollector) -> Option<Self> {
        errors.require_level(FormatLevel::FOUR, node.at, "a declared list");
        let section = YamlSection::with_keys(node, node.at, what, &LIST_TYPE, errors)?;
        let max = section.count("max", 1..=LIST_ITEMS_MAX.into(), errors).map_or(LIST_ITEMS_DEFAULT, |max| max as u16);
        Some(Self { item: section.require("list", "list: text", errors)?, max })
    }

    fn kind(&self, what: &str, errors: &mut ErrorCollector) -> Option<FieldKind> {
        const ITEMS: &str = "the items of a list are text, bool, int, decimal(s), float or timestamp";
        // A comma identifies a wide decimal, which is written `decimal(38, s)`.
        let is_vector_or_wide = |kind: &str| kind.starts_with("vector") || kind.contains(',');
        let is_supported = match &self.item.value {
            YamlValue::Scalar(scalar) => !is_vector_or_wide(&scalar.text),
            YamlValue::List(_) | YamlValue::Map(_) => false,
        };
        if !is_supported {
            return reject(errors, self.item.at, format!("{what}: {ITEMS}; declare one such list for each field"));
        }

        let word = self.item.word(what, errors)?;
        let item = if word.value == "float" { ValueType::Float } else { kind(&word, what, errors)?.into() };
        Some(FieldKind::List(ListType::native(item, self.max)))
    }
}

pub(super) fn list_kind(node: &YamlNode, what: &str, errors: &mut ErrorCollector) -> Option<FieldKind> {
    DeclaredList::read(node, what, errors)?.kind(what, errors)
}

/// Parses a type that begins with `vector`.
pub(super) fn vector_kind(word: &LocatedText, what: &str, errors: &mut ErrorCollector) -> Option<FieldKind> {
    let rest = word.value.strip_prefix("vector")?.trim().strip_prefix('(');
    match rest.and_then(|rest| rest.strip_suffix(')')?.trim().parse().ok()) {
        Some(length @ 1..=VECTOR_NUMBERS_MAX) => Some(FieldKind::Vector(length)),
        _ => {
            let advice = format!("write 1 to {VECTOR_NUMBERS_MAX} numbers, for example vector(768)");
            reject(errors, word.at, format!("{what}: {} is not valid; {advice}", quoted(&word.value)))
        }
    }
}

/// Parses the declarations of request values. A list of records becomes a list for each field: `cart` with the field
/// `price` becomes `cart_price`, whose `records` is `cart`.
pub(super) fn request(node: &YamlNode, what: &str, errors: &mut ErrorCollector) -> Option<Vec<RequestValueDraft>> {
    let section = YamlSection::open(node, node.at, what, errors)?;
    let mut values: Vec<RequestValueDraft> = Vec::new();
    for (name, node) in section.entries {
        check_name(name, "a request value", errors);
        let invalid = || vec![RequestValueDraft { name: name.clone(), kind: None, records: None }];
        for value in request_values(name, node, errors).unwrap_or_else(invalid) {
            // The generated name of a record's field must not collide with another request value.
            let mut others = section.entries.iter().map(|(name, _)| name).chain(values.iter().map(|known| &known.name));
            if value.records.is_some()
                && let Some(other) = others.find(|other| other.value == value.name.value)
            {
                let message =
                    format!("the request value {} also exists in {}", quoted(&other.value), errors.line_name(other.at));
                errors.add(value.name.at, format!("{message}; rename one of them"));
            }
            values.push(value);
        }

        if values.len() > REQUEST_VALUES_PER_VIEW_MAX {
            let limit = format!("a view can have at most {REQUEST_VALUES_PER_VIEW_MAX} request values");
            return reject(errors, name.at, format!("{what}: {limit}; remove some"));
        }
    }
    Some(values)
}

/// Parses one declaration. Returns one value, or one per field for a list of records.
fn request_values(name: &LocatedText, node: &YamlNode, errors: &mut ErrorCollector) -> Option<Vec<RequestValueDraft>> {
    let owner = &format!("request value {}", quoted(&name.value));
    let single = |kind| Some(vec![RequestValueDraft { name: name.clone(), kind, records: None }]);
    if !matches!(node.value, YamlValue::Map(_)) {
        return single(request_kind(&node.word(owner, errors)?, owner, errors));
    }

    let list = DeclaredList::read(node, owner, errors)?;
    let YamlValue::Map(fields) = &list.item.value else { return single(list.kind(owner, errors)) };
    if !(1..=SEQUENCE_FIELDS_MAX).contains(&fields.len()) {
        return reject(errors, list.item.at, format!("{owner}: write 1 to {SEQUENCE_FIELDS_MAX} fields for a record"));
    }

    let lists = fields.iter().map(|(field, item)| {
        check_name(field, "a field", errors);
        RequestValueDraft {
            name: LocatedText { at: field.at, value: field_name(&name.value, &field.value) },
            kind: DeclaredList { item, ..list }.kind(owner, errors),
            records: Some(name.clone()),
        }
    });
    Some(lists.collect())
}

fn request_kind(word: &LocatedText, owner: &str, errors: &mut ErrorCollector) -> Option<FieldKind> {
    if word.value.starts_with("vector") {
        errors.require_level(FormatLevel::FOUR, word.at, "a vector in a request");
        return vector_kind(word, owner, errors);
    }
    let kind = kind(word, owner, errors)?;
    if let FieldKind::WideDecimal(scale) = kind {
        errors.add(word.at, format!("{owner}: a request value has at most 18 digits; write decimal({scale})"));
    }
    Some(kind)
}
