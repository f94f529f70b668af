//! Parses a derived source: its parent, its lookups and its fields.
//!
//! A derived source has the events of another source, its parent, enriched with values from tables or views.
//! The enriched events are written to the derived log, a series of files (segments) in the object store.

use std::ops::RangeInclusive;

use super::joined::{self, JoinDraft};
use super::{SourceDraft, SourceKindDraft, joined_expression};
use crate::definition::draft::DraftText;
use crate::definition::shape::{SectionKeys, YamlSection, check_name, duration, reject, truth, with_metadata};
use crate::diagnostics::errors::{ErrorCollector, quoted};
use crate::diagnostics::location::{LocatedText, LocatedValue};
use crate::expression::SyntaxTree;
use crate::format_level::FormatLevel;
use crate::limits::{FIELDS_MAX, LOOKUP_WAIT_MAX, LOOKUPS_MAX};
use crate::plan::{LatePolicy, LatenessClock, PushReturns, ReadingVersion, UndatedPolicy};
use crate::time::Span;
use crate::yaml::{YamlNode, YamlValue};

const INHERITED: &str =
    "belongs to the parent, which `from` names; a source with lookups has only `from`, `every`, `with` and `fields`";

pub(super) const DERIVED_SOURCE: SectionKeys = SectionKeys {
    known: with_metadata!["from", "every", "with", "fields", "patterns"],
    unsupported: &[
        ("kafka", INHERITED),
        ("format", INHERITED),
        ("reading", INHERITED),
        ("explode", INHERITED),
        ("event_timestamp", INHERITED),
        ("event_id", INHERITED),
        ("allowed_lateness", INHERITED),
        ("max_skew", INHERITED),
        ("slack", INHERITED),
        ("where", "is not a key of a source; move it to its feature views"),
    ],
};
pub(super) const LOOKUP: SectionKeys = SectionKeys { known: &["view", "key", "wait", "backdate"], unsupported: &[] };
pub(super) const FIELD: SectionKeys = SectionKeys {
    known: &["expr"],
    unsupported: &[
        ("path", "reads the record; declare this field in the parent, or write NAME: LOOKUP.RESULT"),
        ("type", "is inferred from the expression; remove it, or convert the value, for example with decimal(..., 2)"),
    ],
};

/// The default of `every`, the interval at which a segment is appended to the derived log.
const EVERY: Span = Span::seconds(1);
/// The bounds of `every`. A short interval costs more writes to the object store. A long one delays the reads that wait
/// for a particular event.
const EVERY_RANGE: RangeInclusive<Span> = Span::millis(100)..=Span::seconds(60);

/// The settings of a derived source. An invalid setting is `None`.
#[derive(Debug)]
pub(in crate::definition) struct DerivedSourceDraft {
    pub(in crate::definition) parent: Option<LocatedText>,
    pub(in crate::definition) every: Span,
    pub(in crate::definition) lookups: Option<Vec<LookupDraft>>,
    pub(in crate::definition) fields: Option<Vec<ComputedFieldDraft>>,
}

#[derive(Debug)]
pub(in crate::definition) struct LookupDraft {
    /// The view and the key to look up, which are written like a join.
    pub(in crate::definition) join: JoinDraft,
    /// How long a lookup that finds nothing is retried; `None` for the default, which depends on the view.
    pub(in crate::definition) wait: Option<Span>,
    pub(in crate::definition) backdate: Option<bool>,
}

#[derive(Debug)]
pub(in crate::definition) struct ComputedFieldDraft {
    pub(in crate::definition) name: LocatedText,
    pub(in crate::definition) formula: SyntaxTree,
}

pub(super) fn read(
    name: LocatedText,
    node: &YamlNode,
    text: &DraftText<'_>,
    errors: &mut ErrorCollector,
) -> Option<SourceDraft> {
    let at = name.at;
    errors.require_level(FormatLevel::FOUR, at, "a derived source");
    let section = YamlSection::with_keys(node, at, format!("source {}", quoted(&name.value)), &DERIVED_SOURCE, errors)?;

    let every = section.get("every").and_then(|node| span_within(node, &section.label("every"), EVERY_RANGE, errors));
    let derived = DerivedSourceDraft {
        parent: section
            .require("from", "from: payments", errors)
            .and_then(|from| from.word(&section.label("from"), errors)),
        every: every.unwrap_or(EVERY),
        lookups: lookups(&section, text, errors),
        fields: fields(&section, text, errors),
    };

    // All other settings are inherited from the parent, so these are placeholders.
    let unset = LocatedValue { at, value: Span(0) };
    Some(SourceDraft {
        name,
        topic: None,
        format: None,
        fields: None,
        reading: LocatedValue { at, value: ReadingVersion::default() },
        event_timestamp: None,
        event_id: None,
        explode: None,
        allowed_lateness: unset,
        max_skew: unset,
        slack: unset,
        dedup_window: None,
        push_returns: PushReturns::default(),
        lateness_clock: LocatedValue { at, value: LatenessClock::default() },
        late_policy: LatePolicy::default(),
        undated: UndatedPolicy::default_of(ReadingVersion::default()),
        kind: SourceKindDraft::Derived(derived),
    })
}

fn lookups(source: &YamlSection<'_>, text: &DraftText<'_>, errors: &mut ErrorCollector) -> Option<Vec<LookupDraft>> {
    let node = source.require("with", "with: { merchant: merchants }", errors)?;
    let what = source.label("with");
    let entries = YamlSection::open(node, node.at, &what, errors)?.entries;
    if entries.is_empty() {
        return reject(errors, node.at, format!("{what} is empty; add a lookup, or move the fields to the parent"));
    }
    if let Some((extra, _)) = entries.get(LOOKUPS_MAX) {
        let advice = "move some to another derived source";
        return reject(errors, extra.at, format!("{what}: the limit is {LOOKUPS_MAX} lookups; {advice}"));
    }

    let lookups = entries.iter().map(|(name, node)| {
        let what = format!("lookup {}, `wait`", quoted(&name.value));
        let wait = node.member("wait").and_then(|node| span_within(node, &what, Span(0)..=LOOKUP_WAIT_MAX, errors));
        let backdate = node.member("backdate").and_then(|node| backdate(node, errors));
        Some(LookupDraft { join: joined::join("lookup", &LOOKUP, name, node, text, errors)?, wait, backdate })
    });
    // Collect first, so that all errors are reported.
    Vec::from_iter(lookups).into_iter().collect()
}

fn backdate(node: &YamlNode, errors: &mut ErrorCollector) -> Option<bool> {
    errors.require_level(FormatLevel::FIVE, node.at, "`backdate`");
    let word = node.word("`backdate`", errors)?;
    truth(&word, errors).or_else(|| reject(errors, node.at, "`backdate` must be `true` or `false`"))
}

fn fields(
    source: &YamlSection<'_>,
    text: &DraftText<'_>,
    errors: &mut ErrorCollector,
) -> Option<Vec<ComputedFieldDraft>> {
    let node = source.require("fields", "fields: { category: merchant.category }", errors)?;
    let entries = YamlSection::open(node, node.at, source.label("fields"), errors)?.entries;
    if let Some((extra, _)) = entries.get(FIELDS_MAX) {
        return reject(errors, extra.at, format!("a source can have at most {FIELDS_MAX} fields"));
    }

    let fields = entries.iter().map(|(name, node)| {
        check_name(name, "a field", errors);
        let owner = format!("field {}", quoted(&name.value));
        let node = match node.value {
            YamlValue::Map(_) => {
                let section = YamlSection::with_keys(node, name.at, &owner, &FIELD, errors)?;
                section.require("expr", "expr: merchant.category", errors)?
            }
            _ => node,
        };
        Some(ComputedFieldDraft { name: name.clone(), formula: joined_expression(node, &owner, text, errors)? })
    });
    // Collect first, so that all errors are reported.
    Vec::from_iter(fields).into_iter().collect()
}

fn span_within(
    node: &YamlNode,
    what: &str,
    allowed: RangeInclusive<Span>,
    errors: &mut ErrorCollector,
) -> Option<Span> {
    let span = duration(&node.word(what, errors)?, what, errors)?;
    if allowed.contains(&span) {
        return Some(span);
    }
    let least = if *allowed.start() == Span(0) { "0s".to_owned() } else { allowed.start().to_string() };
    reject(errors, node.at, format!("{what}: {span} is out of range; write {least} to {}", allowed.end()))
}
