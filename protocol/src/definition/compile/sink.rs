//! Compiles sinks. `slots` resolves their names, and `rules` refuses combinations that cannot work.
//!
//! A sink either declares the record that it sends, or is derived from another sink with `from`. A derived sink
//! inherits the record and the conditions of its ancestors, and has its own destination.

mod rules;
mod slots;

use std::sync::Arc;

use self::slots::SlotResolver;
use super::fields::FieldResolver;
use crate::definition::draft::sink::{RecordDraft, SinkDraft, SinkOrigin};
use crate::definition::shape::reject;
use crate::diagnostics::errors::{ErrorCollector, quoted};
use crate::diagnostics::location::{LocatedText, TextLocation};
use crate::limits::SINKS_MAX;
use crate::mutations::{Mutation, enabled};
use crate::plan::sink::{SinkInterval, SinkPlan, SinkTrigger};
use crate::plan::{Plan, ServiceResult, ViewPlan};
use crate::position::{ActivationPoint, OffsetVector};
use crate::time::Span;

/// Compiles all sinks and sorts them by name. A sink that continues one of the `previous` plan keeps its start.
/// `fields` contains one resolver per source.
pub(super) fn resolve_all(
    drafts: &[SinkDraft],
    plan: &Plan,
    previous: Option<&Plan>,
    fields: &[FieldResolver<'_>],
    errors: &mut ErrorCollector,
) -> Vec<Arc<SinkPlan>> {
    if let Some(extra) = drafts.get(SINKS_MAX) {
        errors.add(extra.name.at, format!("a project can have at most {SINKS_MAX} sinks; remove some"));
    }

    let mut sinks = Vec::new();
    for draft in drafts.iter().take(SINKS_MAX) {
        let Some((chain, record)) = ancestors(draft, drafts, errors) else { continue };
        let Some(mut sink) = resolve(&chain, record, plan, fields, errors) else { continue };
        rules::check(&sink, draft, record, plan, &sinks, errors);

        let mut earlier_sinks = previous.iter().flat_map(|plan| &plan.sinks);
        if let Some(earlier) = earlier_sinks.find(|earlier| sink.continues(earlier, &plan.sources)) {
            sink.since = earlier.since;
            sink.start.clone_from(&earlier.start);
            if sink.source != earlier.source {
                let offsets =
                    earlier.start.offsets.0.iter().filter(|(partition, _)| partition.source() == earlier.source);
                let moved = offsets.map(|(partition, next)| (partition.in_source(sink.source), *next));
                sink.start = ActivationPoint::start(OffsetVector(moved.collect()));
            }
        }
        sinks.push(Arc::new(sink));
    }

    sinks.sort_by(|left, right| left.name.cmp(&right.name));
    sinks
}

/// Follows the `from` references of `sink`. Returns the chain of sinks, starting with `sink` itself, and the record
/// that the last one declares.
fn ancestors<'d>(
    mut sink: &'d SinkDraft,
    all: &'d [SinkDraft],
    errors: &mut ErrorCollector,
) -> Option<(Vec<&'d SinkDraft>, &'d RecordDraft)> {
    let mut chain = Vec::new();
    loop {
        chain.push(sink);
        let from = match &sink.origin {
            SinkOrigin::Own(record) => return Some((chain, record)),
            SinkOrigin::From(from) => from,
        };
        let name = quoted(&from.value);
        if chain.iter().any(|sink| sink.name.value == from.value) {
            return reject(errors, from.at, format!("sink {name} is derived from itself; remove one `from`"));
        }
        let Some(parent) = all.iter().find(|sink| sink.name.value == from.value) else {
            let known = all.iter().map(|sink| sink.name.value.as_str());
            errors.add_unknown(from.at, format!("there is no sink {name}"), &from.value, known);
            return None;
        };
        sink = parent;
    }
}

/// Compiles the first sink of `chain`, whose other elements are its ancestors.
fn resolve(
    chain: &[&SinkDraft],
    record: &RecordDraft,
    plan: &Plan,
    fields: &[FieldResolver<'_>],
    errors: &mut ErrorCollector,
) -> Option<SinkPlan> {
    let mut features = Vec::new();
    for entry in &record.features {
        if record.trigger == SinkTrigger::Decision && plan.service(&entry.value).is_none() {
            let known = plan.services.iter().map(|service| service.name.as_str());
            let message = format!("there is no feature service {}", quoted(&entry.value));
            errors.add_unknown(entry.at, message, &entry.value, known);
            return None;
        }
        features.extend(results(entry, plan, errors).into_iter().map(|result| (entry.at, result)));
    }

    let (at, ServiceResult { view: first_index, .. }) = *features.first()?;
    let first = match record.trigger {
        // No event triggers this sink, so any view can give it a source and an entity.
        SinkTrigger::Decision => plan.reads().stored_views(first_index).next()?,
        _ => triggering_view(plan, first_index, at, errors)?,
    };
    let source = plan.source_of(first);
    let wait = interval_wait(record, source.slack, source.allowed_lateness);
    let sink = SinkPlan {
        name: chain[0].name.value.clone(),
        since: plan.index,
        start: ActivationPoint::default(),
        source: first.source,
        entity: first.entity.clone(),
        slack: source.slack,
        trigger: record.trigger,
        interval: record.every.as_ref().map(|every| SinkInterval { every: every.value, wait }),
        slots: Vec::new(),
        columns: 0,
        inputs: Vec::new(),
        views: Vec::new(),
        conditions: Vec::new(),
        model: None,
        destination: chain[0].destination.value.clone(),
        tokens: None,
        inexact_input: None,
        pauses_ingest: chain[0].pauses_ingest,
        decision: None,
    };

    // The field resolver is cloned, so that the field types that one sink infers do not constrain another sink.
    let mut resolver = SlotResolver::new(sink, plan, fields[first.source].clone());
    match record.push_values {
        Some(push_values) => resolver.add_decision_columns(&record.features[0], push_values, &features, errors)?,
        None => resolver.add_columns(record, &features, errors)?,
    }
    for draft in chain.iter().rev() {
        resolver.add_conditions(draft, errors);
    }
    if let Some(body) = &chain[0].body {
        resolver.add_body(body, errors);
    }
    Some(resolver.sink)
}

/// The first listed view, which determines the source and the entity whose events trigger the sink.
fn triggering_view<'p>(
    plan: &'p Plan,
    read: usize,
    at: TextLocation,
    errors: &mut ErrorCollector,
) -> Option<&'p ViewPlan> {
    // Joined views are numbered after `plan.views`, so `get` does not find them.
    let Some(first) = plan.views.get(read).filter(|view| view.table.is_none()) else {
        let name = quoted(plan.reads().readable(read).name());
        let advice = "list a feature view first, whose events trigger the sink";
        return reject(errors, at, format!("{name} is a table or a joined view, which has no events; {advice}"));
    };
    if plan.source_of(first).has_row_key() {
        let why =
            "reads a source with `row_key`, whose changes do not trigger sinks; list a view of an event source first";
        return reject(errors, at, format!("{} {why}", quoted(&first.name)));
    }
    Some(first)
}

/// For a sink with `every`: how long after the end of an interval the sink waits for late events.
///
/// The default is `allowed_lateness`, but at most half of `slack`. Values can be computed only up to `slack` in the
/// past, and the other half is reserved for takeovers and backlogs.
fn interval_wait(record: &RecordDraft, slack: Span, allowed_lateness: Span) -> Span {
    // The mutation is a deliberate bug that only tests enable.
    let wait_max = if enabled(Mutation::S18WaitWholeSlack) { slack } else { Span(slack.0 / 2) };
    record.wait.as_ref().map_or(allowed_lateness.min(wait_max), |wait| wait.value)
}

/// Resolves a service, a view or `view:result`.
fn results(entry: &LocatedText, plan: &Plan, errors: &mut ErrorCollector) -> Vec<ServiceResult> {
    if let Some(service) = plan.service(&entry.value) {
        return service.results.clone();
    }
    let name = entry.value.split(':').next().unwrap_or_default();
    if plan.reads().readable_index(name).is_none() {
        let services = plan.services.iter().map(|service| service.name.as_str());
        let known = services.chain(plan.reads().readable_views().map(|view| view.name()));
        let message = format!("there is no feature service or view {}", quoted(name));
        errors.add_unknown(entry.at, message, name, known);
    }

    // Resolve the entry like a service that has only this entry.
    let single = crate::definition::draft::ServiceDraft { entries: vec![entry.clone()], name: entry.clone() };
    super::service::resolve(&single, plan, errors).results
}
