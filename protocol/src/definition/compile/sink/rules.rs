//! Rejects combinations of sink settings that cannot work. Each rule returns the reason if the sink violates it.
//!
//! A sink *follows the log* unless reads trigger it, and is a *cache* if it writes to Redis. A sink's values are
//! numbered slots, of which the first `columns` are sent. With `behind: pause` (`pauses_ingest`), ingestion waits for a
//! sink that falls behind.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::definition::draft::sink::{RecordDraft, SinkDraft};
use crate::diagnostics::errors::{ErrorCollector, quoted};
use crate::expression::ValueType;
use crate::ids::SourceId;
use crate::plan::sink::{KafkaDestination, ModelProtocol, SinkDestination, SinkPlan};
use crate::plan::{Plan, ResultType, Window};
use crate::time::Span;

/// Reports every rule that `sink` violates. `others` are the sinks that were checked before it.
pub(super) fn check(
    sink: &SinkPlan,
    draft: &SinkDraft,
    record: &RecordDraft,
    plan: &Plan,
    others: &[Arc<SinkPlan>],
    errors: &mut ErrorCollector,
) {
    let mut report = |at, problem: Option<String>| {
        if let Some(why) = problem {
            errors.add(at, format!("sink {}: {why}", quoted(&sink.name)));
        }
    };

    let conflict = trigger_conflict(sink).or_else(|| pause_deadlock(sink, plan)).map(str::to_owned);
    report(draft.destination.at, conflict.or_else(|| destination(sink, plan, others)));
    if let Some(wait) = &record.wait {
        report(wait.at, beyond_slack("wait", wait.value, sink));
    }
    if let Some(every) = &record.every {
        report(every.at, always_empty(sink, plan));
    }
    if let Some(model) = &record.model {
        report(model.at, model_input(sink));
    }
}

/// Rejects the settings that need a sink to follow the log, if reads trigger it instead.
fn trigger_conflict(sink: &SinkPlan) -> Option<&'static str> {
    let needs_log = sink.is_cache() || sink.is_transactional() || sink.pauses_ingest;
    (needs_log && !sink.follows_log()).then_some(match sink.decision {
        Some(_) => "a decision log does not work with `redis`, `exactly_once` or `behind: pause`; remove that key",
        None => "`trigger: read` does not work with `redis`, `exactly_once` or `behind: pause`; use another trigger",
    })
}

/// Rejects `behind: pause` if the sink would in turn wait for the ingestion that it has paused.
fn pause_deadlock(sink: &SinkPlan, plan: &Plan) -> Option<&'static str> {
    if !sink.pauses_ingest {
        return None;
    }
    // A view of another entity or source is read from other replicas, which answer only after they have ingested their
    // backlog.
    if sink.views.iter().any(|view| view.is_joined) {
        return Some("`behind: pause` needs views with the same entity and source; remove it");
    }
    // After a restart, the backlog would wait for the source's lookups, which are answered only after the backlog.
    if plan.sources.is_derived(sink.source) {
        return Some("`behind: pause` does not work with the views of a derived source; remove it");
    }
    None
}

fn destination(sink: &SinkPlan, plan: &Plan, others: &[Arc<SinkPlan>]) -> Option<String> {
    match &sink.destination {
        SinkDestination::Kafka(kafka) if kafka.is_exactly_once && kafka.connection.is_some() => Some(
            "`exactly_once` needs a topic on the Kafka cluster of the sources; remove `connection` or `delivery`"
                .to_owned(),
        ),
        SinkDestination::Kafka(_) if feeds_itself(sink, plan, others) => Some(
            "its topic feeds its own source, so each record would trigger another; choose another topic".to_owned(),
        ),
        SinkDestination::Redis(redis) => {
            // `inputs` are the slots that come from the event.
            let sends_event_fields = sink.inputs.iter().any(|(slot, _)| *slot < sink.columns);
            if sink.model.is_some() || sends_event_fields {
                return Some("Redis holds only features; remove `fields` and `model`".to_owned());
            }
            let keys: Vec<&str> = sink.keys().iter().map(|slot| sink.slots[*slot].name.as_str()).collect();
            let unknown = redis.entity_types.keys().find(|name| !keys.contains(&name.as_str()))?;
            Some(format!("{} in `entity_types` is not a join key; write one of {}", quoted(unknown), keys.join(", ")))
        }
        SinkDestination::Parquet { every, .. } if sink.follows_log() => beyond_slack("parquet.every", *every, sink),
        _ => None,
    }
}

/// Values can only be computed up to `slack` in the past, and half of that is reserved for takeovers and backlogs.
fn beyond_slack(key: &str, delay: Span, sink: &SinkPlan) -> Option<String> {
    let most = Span(sink.slack.0 / 2);
    (delay > most).then(|| format!("`{key}` can be at most half of the source's `slack`; write {most} or less"))
}

/// Whether the sink's records reach its own source, directly or through the sinks of other sources. Records that reach
/// a parent source also reach its derived sources.
fn feeds_itself(sink: &SinkPlan, plan: &Plan, others: &[Arc<SinkPlan>]) -> bool {
    // The event source that reads a sink's topic. Sources with segments, such as tables, are not event sources.
    let fed_source = |sink: &SinkPlan| match &sink.destination {
        SinkDestination::Kafka(KafkaDestination { topic, connection: None, .. }) if sink.follows_log() => plan
            .sources
            .iter()
            .position(|source| !source.has_segments() && source.topic == *topic)
            .map(|at| SourceId(at as u16)),
        _ => None,
    };

    let mut reached = BTreeSet::new();
    let mut next = Vec::from_iter(fed_source(sink));
    while let Some(source) = next.pop() {
        if reached.insert(source) {
            let triggered = others.iter().filter(|other| plan.sources.root_source(other.source) == source);
            next.extend(triggered.filter_map(|other| fed_source(other)));
        }
    }
    reached.contains(&plan.sources.root_source(sink.source))
}

/// Rejects a tumbling window that restarts whenever the sink's interval closes, because it would always be empty.
fn always_empty(sink: &SinkPlan, plan: &Plan) -> Option<String> {
    if sink.is_cache() {
        return None;
    }

    let every = sink.interval?.every;
    let mut features = sink.views.iter().flat_map(|view| {
        view.current.results.iter().filter_map(|result| plan.views.get(view.view)?.features.get(*result))
    });
    let empty =
        features.find(|feature| matches!(feature.window, Window::Tumbling { span } if every.0 % span.0 == 0))?;
    let advice = "list a rolling window, or a tumbling one that is complete";
    Some(format!("the window of {} has only just started whenever an interval closes; {advice}", quoted(&empty.name)))
}

/// Rejects a model input that the model's tensors cannot represent.
fn model_input(sink: &SinkPlan) -> Option<String> {
    // The protocol `Instances` sends plain JSON, which can hold any value. A `matrix` holds only numbers.
    let model = sink.model.as_ref().filter(|model| model.protocol != ModelProtocol::Instances)?;
    let unfit = model.inputs.iter().map(|slot| &sink.slots[*slot]).find(|slot| match slot.of {
        ResultType::Scalar(of) => of == ValueType::Text && model.matrix.is_some(),
        ResultType::List(_) | ResultType::Counts(_) => true,
        ResultType::Vector(_) => false,
    })?;
    Some(format!("{} does not fit into a tensor of numbers; list the other columns in `inputs`", quoted(&unfit.name)))
}
