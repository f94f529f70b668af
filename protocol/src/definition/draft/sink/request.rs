//! Parses the `headers` and the `body` of an HTTP sink.

use crate::definition::draft::DraftText;
use crate::definition::draft::expression;
use crate::definition::shape::YamlSection;
use crate::diagnostics::errors::ErrorCollector;
use crate::diagnostics::location::LocatedText;
use crate::expression::SyntaxTree;
use crate::format_level::FormatLevel;
use crate::limits::{SINK_BODY_VALUES_MAX, SINK_HEADERS_MAX};
use crate::plan::sink::{BodyTemplate, HttpDestination};
use crate::yaml::{YamlNode, YamlValue};

/// A body template in which each leaf has its original text and its parsed expression.
pub(in crate::definition) type BodyDraft = BodyTemplate<(LocatedText, SyntaxTree)>;

pub(super) fn headers(http: &YamlSection<'_>, errors: &mut ErrorCollector) -> Option<Vec<(String, String)>> {
    let node = http.get("headers")?;
    errors.require_level(FormatLevel::THREE, node.at, "`headers`");
    let section = YamlSection::open(node, node.at, http.label("headers"), errors)?;
    if let Some((extra, _)) = section.entries.get(SINK_HEADERS_MAX) {
        errors.add(extra.at, format!("{}: write at most {SINK_HEADERS_MAX} headers", http.label("headers")));
    }

    let header = |(name, _): &(LocatedText, YamlNode)| {
        let value = section.text(&name.value, errors)?.value;
        if let Err(why) = HttpDestination::check_header(&name.value, &value) {
            errors.add(name.at, format!("{}: {why}", section.label(&name.value)));
        }
        Some((name.value.clone(), value))
    };
    Some(section.entries.iter().filter_map(header).collect())
}

pub(super) fn body(sink: &YamlSection<'_>, text: &DraftText<'_>, errors: &mut ErrorCollector) -> Option<BodyDraft> {
    let YamlValue::Map(http) = &sink.get("http")?.value else { return None };
    let (key, node) = http.iter().find(|(key, _)| key.value == "body")?;
    errors.require_level(FormatLevel::THREE, key.at, "`body`");
    let owner = sink.label("body");
    if node.is_empty() {
        errors.add(key.at, format!("{owner} is empty"));
    }

    let mut leaves = 0;
    let body = template(node, &mut |leaf| {
        leaves += 1;
        let tree = expression(leaf, &owner, text, errors)?;
        Some((leaf.word(&owner, errors)?, tree))
    });
    if leaves > SINK_BODY_VALUES_MAX {
        errors.add(key.at, format!("{owner}: write at most {SINK_BODY_VALUES_MAX} values"));
    }
    Some(body)
}

fn template(node: &YamlNode, leaf: &mut impl FnMut(&YamlNode) -> Option<(LocatedText, SyntaxTree)>) -> BodyDraft {
    match &node.value {
        YamlValue::Map(members) => {
            BodyTemplate::Map(members.iter().map(|(name, node)| (name.value.clone(), template(node, leaf))).collect())
        }
        YamlValue::List(items) => BodyTemplate::List(items.iter().map(|item| template(item, leaf)).collect()),
        YamlValue::Scalar(_) if node.is_empty() => BodyTemplate::Null,
        YamlValue::Scalar(_) => leaf(node).map_or(BodyTemplate::Null, BodyTemplate::Value),
    }
}
