//! Lists the values that were looked up for the events of a derived source, and explains why a result has the flag
//! `inexact_input`.
//!
//! A *derived source* enriches events with values from tables or views. A *mark* on such a value records that the value
//! is approximate or was found late. A *result* is the index of a feature in its view.

use std::collections::{BTreeMap, BTreeSet};

use featuregrid_protocol::derived::{LookupMark, LookupValue};
use featuregrid_protocol::plan::{SourcePlan, ViewPlan};
use featuregrid_protocol::value::Value;

use super::{EventListing, EventOutcome};

#[derive(Debug)]
pub struct ListedLookup {
    /// The name, in the form `LOOKUP.RESULT`.
    pub name: String,
    pub value: Value,
    pub mark: Option<LookupMark>,
}

impl ListedLookup {
    /// One entry for each lookup result that the source uses. `recorded` may have been written under other definitions.
    pub(super) fn all(source: &SourcePlan, recorded: &[LookupValue]) -> Vec<Self> {
        let Some(derived) = source.derived() else { return Vec::new() };
        let listed = derived.inputs.iter().map(|input| {
            let found = recorded.iter().find(|value| value.id == input.id).cloned();
            let LookupValue { value, mark, .. } = found.unwrap_or_else(|| LookupValue::unfilled(input.id));
            Self { name: source.fields[input.slot].name.clone(), value, mark }
        });
        listed.collect()
    }
}

/// Explains why a result has the flag `inexact_input`, or returns `None` if the result uses no lookup. `listing`
/// contains the events in the result's windows.
#[must_use]
pub fn inexact_reason(
    source: &SourcePlan,
    view: &ViewPlan,
    result: usize,
    listing: Option<&EventListing>,
) -> Option<String> {
    let derived = source.derived()?;
    // The looked-up values that a measure (a feature's filter and input) depends on.
    let names = |measure| {
        derived.inputs_of_measure(view, measure).into_iter().map(|input| source.fields[input.slot].name.as_str())
    };
    let measures =
        view.features_behind(result).map(|feature| view.ladders[feature.ladder].columns[feature.column].measure);
    let used: BTreeSet<&str> = measures.flat_map(names).collect();
    if used.is_empty() {
        return None;
    }
    if let Some(found) = listing.and_then(|listing| listed_marks(listing, &used)) {
        return Some(found);
    }

    // No listed event explains the flag, so name all possible causes.
    let mut causes = Vec::new();
    // The marked event may be among those that were not listed.
    if listing.is_none_or(|listing| listing.count > listing.events.len() as u64) {
        let used = Vec::from_iter(used).join(" or ");
        causes.push(format!("{used} has a mark in an event of the window (see --events and --tile)"));
    }
    // Measure 0 depends only on the view's key and filter, which decide the entity of an event.
    let placing = Vec::from_iter(names(0)).join(" or ");
    if !placing.is_empty() {
        causes.push(format!("{placing} has a mark in an event that may belong to any entity"));
    }
    causes.push("an event has an invalid value".to_owned());
    Some(causes.join(", or "))
}

/// Describes how often each `used` value has a mark that causes the flag. Returns `None` if no listed event has one.
fn listed_marks(listing: &EventListing, used: &BTreeSet<&str>) -> Option<String> {
    let events = listing.events.values();
    let applied = events.filter(|event| ![EventOutcome::Duplicate, EventOutcome::Replaced].contains(&event.outcome));
    let mut counts: BTreeMap<(&str, LookupMark), usize> = BTreeMap::new();
    for lookup in applied.flat_map(|event| &event.lookups).filter(|lookup| used.contains(lookup.name.as_str())) {
        if let Some(mark) = lookup.mark.filter(|mark| mark.is_flagged()) {
            *counts.entry((&lookup.name, mark)).or_default() += 1;
        }
    }

    let lines = counts.iter().map(|((name, mark), count)| {
        let end = if mark.needs_repair() { ", until it is repaired" } else { "" };
        format!("{name} has the mark `{}` in {count} of the listed events{end}", mark.name())
    });
    (!counts.is_empty()).then(|| Vec::from_iter(lines).join("; "))
}
