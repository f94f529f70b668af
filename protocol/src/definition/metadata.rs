//! Reads the metadata of all objects and features: `description`, `owner`, `tags`, `protected` and `deprecated`.
//!
//! An object is a named entry of a top-level section, such as a source or a view. On a YAML node, `items` is empty
//! unless the node is a list, and `entries` and `members` are empty unless it is a map.

use std::collections::{BTreeMap, BTreeSet};

use super::draft::DefinitionsDraft;
use super::objects::{self, WrittenObject};
use super::shape::{METADATA_KEYS, reject, truth, without_metadata};
use super::written::inline;
use crate::diagnostics::errors::{ErrorCollector, quoted};
use crate::diagnostics::location::LocatedText;
use crate::format_level::FormatLevel;
use crate::limits::{DESCRIPTION_BYTES_MAX, LABEL_BYTES_MAX, TAGS_MAX};
use crate::plan::{DeclaredMetadata, ObjectKind, ObjectMetadata, PlanMetadata};
use crate::yaml::{YamlNode, YamlValue};

/// The keys under which an object lists its named features or fields.
const MEMBER_SECTIONS: [&str; 3] = ["features", "derived", "fields"];

pub(super) fn read(root: &YamlNode, draft: &DefinitionsDraft, errors: &mut ErrorCollector) -> PlanMetadata {
    let mut all = PlanMetadata::default();
    for object in objects::all(root) {
        let of_object = declared(object.node, errors);
        // Remember how a protected object is written, so that a later change to it can be refused.
        let protected_parts = if of_object.is_protected { parts(object) } else { BTreeSet::new() };
        let metadata = ObjectMetadata { own: of_object, results: of_results(object, draft, errors), protected_parts };
        if metadata == ObjectMetadata::default() {
            continue;
        }

        // A table has two kinds, because it is both a source and a view.
        for kind in object.section.kinds {
            all.objects[*kind as usize].insert(object.name.value.clone(), metadata.clone());
        }
    }
    all
}

/// Describes an object without its metadata, so that two versions can be compared. Returns one text for each feature,
/// field or lookup, and one for all other settings.
pub(super) fn parts(object: WrittenObject<'_>) -> BTreeSet<String> {
    let mut settings = BTreeSet::new();
    let mut parts = BTreeSet::new();
    // A service that is written as a plain list is equivalent to `features: [...]`.
    if !object.node.items().is_empty() {
        settings.insert(entry_text("features", object.node));
    }

    for (key, value) in without_metadata(object.node) {
        // The members of `with` are the lookups of a derived source.
        let lists_members = MEMBER_SECTIONS.contains(&key) || key == "with";
        if !lists_members || value.entries().is_empty() {
            settings.insert(entry_text(key, value));
            continue;
        }
        for (name, member) in value.members() {
            parts.insert(member_text(object, key, name, member));
        }
    }

    parts.insert(format!("{} {settings:?}", object.section.key));
    parts
}

/// Describes one feature, field or lookup, which `object` lists under `key`. Neither the order of the member's settings
/// nor the use of the short form affects the text.
fn member_text(object: WrittenObject<'_>, key: &str, name: &str, member: &YamlNode) -> String {
    let short_form = member.text().map(|_| (implied_key(object, key), member));
    let settings = without_metadata(member).chain(short_form);
    let entries: BTreeSet<String> = settings.map(|(setting, value)| entry_text(setting, value)).collect();
    format!("{key} {name} {entries:?} {:?}", member.items().iter().map(inline).collect::<Vec<_>>())
}

fn entry_text(key: &str, value: &YamlNode) -> String {
    format!("{key}: {}", inline(value))
}

/// The key that the short form of a member implies: for example, `amount: a.b` means `amount: { path: a.b }`.
fn implied_key(object: WrittenObject<'_>, section: &str) -> &'static str {
    match section {
        "with" => "view",
        _ if section == "derived" || object.is_derived_source() => "expr",
        _ => "path",
    }
}

/// Reads the metadata of an object's features and fields, by result name. A feature has one result for each window,
/// such as `spend_5m` and `spend_1h`, and each gets the feature's metadata.
fn of_results(
    object: WrittenObject<'_>,
    draft: &DefinitionsDraft,
    errors: &mut ErrorCollector,
) -> BTreeMap<String, DeclaredMetadata> {
    let views = draft.views.iter().flatten().filter(|view| view.name == *object.name);
    let features = views.flat_map(|view| &view.features);
    let mut results = BTreeMap::new();
    for (name, node) in MEMBER_SECTIONS.iter().filter_map(|key| object.node.member(key)).flat_map(YamlNode::entries) {
        let Some((key, _)) = node.entries().iter().find(|(key, _)| METADATA_KEYS.contains(&&*key.value)) else {
            continue;
        };
        if !object.is(ObjectKind::View) {
            errors.add(
                key.at,
                format!("a field of a source has no `{}`; move it to the source or to a feature", key.value),
            );
        }

        let metadata = declared(node, errors);
        match features.clone().find(|feature| feature.name == *name) {
            Some(feature) => results.extend(feature.result_names().map(|result| (result.value, metadata.clone()))),
            // A derived feature or a table field has one result, under its own name.
            None => results.extend([(name.value.clone(), metadata)]),
        }
    }
    results
}

fn declared(node: &YamlNode, errors: &mut ErrorCollector) -> DeclaredMetadata {
    let mut metadata = DeclaredMetadata::default();
    for (key, value) in node.entries().iter().filter(|(key, _)| METADATA_KEYS.contains(&&*key.value)) {
        errors.require_level(FormatLevel::FOUR, key.at, quoted(&key.value));
        if key.value == "tags" {
            metadata.tags = tags(value, errors).unwrap_or_default();
            continue;
        }

        let Some(word) = value.word(&quoted(&key.value), errors) else { continue };
        match &*key.value {
            "description" => metadata.description = prose(&word, errors),
            "owner" => metadata.owner = label(&word, "an owner", errors),
            "protected" => match truth(&word, errors) {
                Some(is_protected) => metadata.is_protected = is_protected,
                None => errors.add(word.at, "`protected`: write true or false"),
            },
            // The remaining key is `deprecated`.
            _ if ["", "true", "false", "yes", "no"].contains(&&*word.value.trim().to_lowercase()) => {
                errors
                    .add(word.at, "`deprecated` must be a message for users; write what to use instead, or remove it");
            }
            _ => metadata.deprecated = prose(&word, errors),
        }
    }
    metadata
}

fn tags(node: &YamlNode, errors: &mut ErrorCollector) -> Option<BTreeMap<String, String>> {
    if matches!(node.value, YamlValue::Scalar(_)) {
        return reject(errors, node.at, "`tags`: write a list such as [pii], or a map such as { tier: gold }");
    }
    if node.items().len() + node.entries().len() > TAGS_MAX {
        return reject(errors, node.at, format!("`tags`: the limit is {TAGS_MAX} tags; remove some"));
    }

    let mut tags = BTreeMap::new();
    for item in node.items() {
        tags.insert(label(&item.word("a tag", errors)?, "a tag", errors), String::new());
    }
    for (name, value) in node.entries() {
        let value = match value.is_empty() || value.text() == Some("") {
            true => String::new(),
            false => label(&value.word("a tag", errors)?, "a tag", errors),
        };
        tags.insert(label(name, "a tag", errors), value);
    }
    Some(tags)
}

fn prose(word: &LocatedText, errors: &mut ErrorCollector) -> String {
    if word.value.len() > DESCRIPTION_BYTES_MAX {
        errors.add(word.at, format!("this text exceeds the limit of {DESCRIPTION_BYTES_MAX} bytes; shorten it"));
    }
    word.value.trim().to_owned()
}

/// Validates an owner or a tag. Access rights compare such labels, so invisible characters are not allowed.
pub(super) fn label(LocatedText { at, value }: &LocatedText, what: &str, errors: &mut ErrorCollector) -> String {
    if !(1..=LABEL_BYTES_MAX).contains(&value.len()) || value.trim() != value || value.contains(char::is_control) {
        errors.add(
            *at,
            format!("{what} must be one line of 1 to {LABEL_BYTES_MAX} bytes, without leading or trailing spaces"),
        );
    }
    value.clone()
}
