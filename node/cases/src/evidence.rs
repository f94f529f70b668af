//! Explains an unexpected value in a test case: lists the events and rows behind it, and whether each was counted.
//!
//! A *result* is one output of a view, identified by its index. A *joined view* computes its results with formulas over
//! the results of other views, each of which is read by a *join*.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use featuregrid_actors::explain::{EntityReplay, EventListing, EventOutcome, ListedEvent};
use featuregrid_actors::shard::{EntityExplanation, ExplainQuery};
use featuregrid_actors::window::AsOf;
use featuregrid_protocol::key;
use featuregrid_protocol::plan::{JoinInput, JoinedViewPlan, ServiceResult};
use featuregrid_protocol::position::LogCursor;
use featuregrid_protocol::time::Timestamp;

use crate::replay::{CaseReplay, EntityReadings, EvaluatedView, ReplayedRecord};

/// The maximum number of records listed for one entity. The newest ones are shown.
const LISTED_MAX: usize = 20;

/// The lines that explain one result. For a joined view, they explain each input that the result depends on.
pub(crate) fn behind(replay: &CaseReplay<'_>, evaluated: &EvaluatedView, of: ServiceResult) -> Vec<String> {
    let Some(joined) = replay.plan.reads().joined_view(of.view) else {
        return of_entity(replay, &evaluated.entities[&of.view], of.result);
    };

    let mut lines = Vec::new();
    for JoinInput { join: join_index, result } in inputs_of(joined, of.result) {
        let join = &joined.joins[join_index];
        let name =
            format!("{}.{}", join.name, replay.plan.reads().result_name(ServiceResult { view: join.view, result }));
        let Some(entity) = evaluated.entities.get(&join.read) else {
            lines.push(format!("{name} is null, because the key of the join is null"));
            continue;
        };
        lines.push(format!("{name} is {}", entity.readings[result].value));
        lines.extend(of_entity(replay, entity, result).iter().map(|line| format!("  {line}")));
    }
    lines
}

/// The results of joins that a result uses, directly or through the results before it.
fn inputs_of(view: &JoinedViewPlan, result: usize) -> impl Iterator<Item = JoinInput> {
    // A formula refers to values by number: first come the view's inputs, and then its results. A formula uses only
    // earlier results, so one backward pass finds all indirect uses.
    let first_result = view.inputs.len();
    let mut used = BTreeSet::from([first_result + result]);
    for (at, derived) in view.derived.iter().enumerate().rev() {
        if used.contains(&(first_result + at)) {
            used.extend(derived.formula.inputs().into_iter().map(|(input, _)| input));
        }
    }
    // Of the used values, return only the inputs.
    used.into_iter().filter_map(|input| view.inputs.get(input).copied())
}

/// The lines for one entity: its key, the windows of the result, and its records.
fn of_entity(replay: &CaseReplay<'_>, entity: &EntityReadings, result: usize) -> Vec<String> {
    let view = &replay.plan.views[entity.view];
    let keys = view.keys.iter().zip(key::parts(&entity.key)).map(|((name, _), part)| format!("{name}={part} "));
    let mut lines = vec![format!("{}at {}", keys.collect::<String>(), entity.as_of)];

    let records = if view.table.is_some() {
        rows(replay, entity)
    } else {
        let windows = windows(replay, entity, result);
        // An unbounded window starts outside the range of valid timestamps, and gets no line.
        let bounded = windows.iter().filter(|window| Timestamp::from_micros(window.start.0).is_some());
        lines.extend(bounded.map(|window| format!("window from {} until {}", window.start, window.end)));
        let last_n = view.features.get(result).and_then(|feature| feature.window.last_n());
        lines.extend(last_n.map(|n| format!("the window has only the last {n} of the counted events")));
        events(replay, entity, result, &windows)
    };

    let unlisted = records.len().saturating_sub(LISTED_MAX);
    if records.is_empty() {
        let kind = if replay.plan.sources.has_row_key(view.source) { "current row" } else { "accepted record" };
        lines.push(format!("no {kind} of `{}` has this key", replay.plan.source_of(view).name));
    } else if unlisted > 0 {
        lines.push("earlier records are left out".to_owned());
    }
    lines.extend(records.into_iter().skip(unlisted));
    lines
}

/// One line for each version of the entity's row in a table.
fn rows(replay: &CaseReplay<'_>, entity: &EntityReadings) -> Vec<String> {
    let describe = |record: &ReplayedRecord<'_>| {
        let time = record.rows.iter().find(|row| row.key == entity.key)?.head.ts;
        // A row has the time 0 if neither the table nor its record has a timestamp.
        let since = if time == Timestamp(0) { String::new() } else { format!(" from {time}") };
        Some(format!("line {}: a version of the row{since}", record.written.at.line))
    };
    replay.records_of(entity.view).filter_map(describe).collect()
}

/// The distinct time windows that a result covers, including the baseline windows that it is compared with.
fn windows(replay: &CaseReplay<'_>, entity: &EntityReadings, result: usize) -> Vec<Range<Timestamp>> {
    // Later events are left out, because a read may be only a limited time behind the newest event.
    let is_earlier = |record: &ReplayedRecord<'_>| record.rows.iter().any(|row| row.head.ts < entity.as_of);
    let (explanation, _) = explain(replay, entity, result, is_earlier);
    let all = explanation.windows.into_iter().flat_map(|window| [window.own].into_iter().chain(window.baseline));
    BTreeSet::from_iter(all.map(|window| (window.start, window.end)))
        .into_iter()
        .map(|(start, end)| start..end)
        .collect()
}

/// One line for each of the entity's events, with its outcome.
fn events(
    replay: &CaseReplay<'_>,
    entity: &EntityReadings,
    result: usize,
    windows: &[Range<Timestamp>],
) -> Vec<String> {
    let (_, listing) = explain(replay, entity, result, |_| true);
    let line_numbers: BTreeMap<_, _> = replay
        .records_of(entity.view)
        .map(|record| ((record.partition, record.raw.offset), record.written.at.line))
        .collect();

    let mut described = Vec::with_capacity(listing.events.len());
    for ((time, partition, place), ListedEvent { outcome, value, lookups, row_key }) in listing.events {
        // The listing covers all times, so `Counted` does not yet mean that the event is in a window.
        let is_outside = !windows.is_empty() && !windows.iter().any(|window| window.contains(&time));
        let outcome = match outcome {
            EventOutcome::Counted if time >= entity.as_of => "not before as_of",
            EventOutcome::Counted if is_outside => "outside the window",
            other => other.name(),
        };

        let value = value.map(|value| format!(", {value}")).unwrap_or_default();
        let lookups: String = lookups.iter().map(|lookup| format!("; {} is {}", lookup.name, lookup.value)).collect();
        let row = if row_key.is_empty() { String::new() } else { format!("row {}, ", key::parts(&row_key).join(" ")) };
        let position = (partition, place.offset());
        described.push(format!("line {}: {row}{time}{value}, {outcome}{lookups}", line_numbers[&position]));
    }
    described
}

/// Replays the included records with the engine of `featuregrid explain`.
fn explain(
    replay: &CaseReplay<'_>,
    entity: &EntityReadings,
    result: usize,
    is_included: impl Fn(&ReplayedRecord<'_>) -> bool,
) -> (EntityExplanation, EventListing) {
    let query = ExplainQuery {
        view: entity.view,
        result: Some(result),
        key: entity.key.clone(),
        as_of: AsOf::At(entity.as_of),
        sent: entity.sent.clone(),
        interval: None,
    };
    // List the events of all times. `true` treats the entity as existing, even if no record is included.
    let mut events = EntityReplay::new(replay.plan, &query, Timestamp::MIN..Timestamp::MAX, true);

    let mut decoders = BTreeMap::new();
    for record in replay.records_until(entity.view, entity.as_of).filter(|record| is_included(record)) {
        let new_decoder = || events.decoder_of_events(replay.plan, record.partition, LogCursor::start(0));
        let decoder = decoders.entry(record.partition).or_insert_with(new_decoder);
        record.prepare(decoder);
        decoder.record(&record.raw);
        events.take(decoder);
    }
    events.finish(&BTreeMap::new())
}
