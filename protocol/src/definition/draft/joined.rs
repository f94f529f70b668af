//! Parses a joined view: joins, request values and derived results.
//!
//! A joined view reads other views (its joins) and computes its results from them at read time. Request values are
//! inputs that the caller sends with the read.

use super::{DerivedDraft, RequestValueDraft, joined_expression, view};
use crate::definition::draft::DraftText;
use crate::definition::shape::{SectionKeys, YamlSection, check_name, reject, with_metadata};
use crate::diagnostics::errors::{ErrorCollector, quoted};
use crate::diagnostics::location::LocatedText;
use crate::expression::SyntaxTree;
use crate::limits::JOINS_MAX;
use crate::yaml::{YamlNode, YamlValue};

pub(super) const JOINED_VIEW: SectionKeys =
    SectionKeys { known: with_metadata!["joins", "request", "derived", "patterns"], unsupported: &[] };
pub(super) const JOIN: SectionKeys = SectionKeys { known: &["view", "key"], unsupported: &[] };

#[derive(Debug)]
pub(in crate::definition) struct JoinedViewDraft {
    pub(in crate::definition) name: LocatedText,
    pub(in crate::definition) joins: Vec<JoinDraft>,
    pub(in crate::definition) request: Vec<RequestValueDraft>,
    pub(in crate::definition) derived: Vec<DerivedDraft>,
}

#[derive(Debug)]
pub(in crate::definition) struct JoinDraft {
    pub(in crate::definition) name: LocatedText,
    pub(in crate::definition) view: LocatedText,
    /// The entries of `key`: the name of each join key, and the formula that computes it.
    pub(in crate::definition) key: Option<Vec<(LocatedText, SyntaxTree)>>,
}

pub(super) fn read(
    name: LocatedText,
    node: &YamlNode,
    text: &DraftText<'_>,
    errors: &mut ErrorCollector,
) -> Option<JoinedViewDraft> {
    let owner = format!("joined view {}", quoted(&name.value));
    let section = YamlSection::with_keys(node, name.at, owner, &JOINED_VIEW, errors)?;
    let joins = section.require("joins", "joins: { paid: user_spend }", errors);
    let joins = joins.and_then(|node| joins_of(node, &section.label("joins"), text, errors));
    let derived = section.require("derived", "derived: { payments: paid.count_1h }", errors);
    let derived = derived.map(|node| view::derived(node, &section.label("derived"), joined_expression, text, errors));
    let request = match section.get("request") {
        None => Some(Vec::new()),
        Some(node) => super::list::request(node, &section.label("request"), errors),
    };
    Some(JoinedViewDraft { name, joins: joins?, request: request?, derived: derived? })
}

fn joins_of(node: &YamlNode, what: &str, text: &DraftText<'_>, errors: &mut ErrorCollector) -> Option<Vec<JoinDraft>> {
    let section = YamlSection::open(node, node.at, what, errors)?;
    if let Some((extra, _)) = section.entries.get(JOINS_MAX) {
        return reject(errors, extra.at, format!("{what}: the limit is {JOINS_MAX} joins; split the joined view"));
    }

    // Collect first, so that all errors are reported.
    let joins: Vec<_> =
        section.entries.iter().map(|(name, node)| join("join", &JOIN, name, node, text, errors)).collect();
    joins.into_iter().collect()
}

/// Parses a join or a lookup, which have the same syntax. `noun` names it in messages.
pub(super) fn join(
    noun: &str,
    keys: &SectionKeys,
    name: &LocatedText,
    node: &YamlNode,
    text: &DraftText<'_>,
    errors: &mut ErrorCollector,
) -> Option<JoinDraft> {
    check_name(name, &format!("a {noun}"), errors);
    if name.value == "request" {
        return reject(errors, name.at, format!("`request` is the prefix of request values; rename the {noun}"));
    }

    let owner = format!("{noun} {}", quoted(&name.value));
    if !matches!(node.value, YamlValue::Map(_)) {
        return Some(JoinDraft { name: name.clone(), view: node.word(&owner, errors)?, key: None });
    }

    let section = YamlSection::with_keys(node, name.at, owner, keys, errors)?;
    let view = section.require("view", "view: user_spend", errors)?.word(&section.label("view"), errors)?;
    let Some(key_node) = section.get("key") else { return Some(JoinDraft { name: name.clone(), view, key: None }) };

    let label = section.label("key");
    let entries = YamlSection::open(key_node, key_node.at, &label, errors)?.entries.iter();
    // Collect first, so that all errors are reported.
    let parts: Vec<_> =
        entries.map(|(part, node)| Some((part.clone(), joined_expression(node, &label, text, errors)?))).collect();
    let key = parts.into_iter().collect::<Option<_>>()?;
    Some(JoinDraft { name: name.clone(), view, key: Some(key) })
}
