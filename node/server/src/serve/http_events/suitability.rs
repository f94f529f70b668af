//! Decides whether a source can accept a sender's events without misreading them or counting them twice.

use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::plan::{ChangingInput, CopyRisk, Plan, RecordFormat, RecordPart};

use super::sender::EventSender;

/// Whether the sender may repeat a request whose events may already be in the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum RequestRepetition {
    Safe,
    /// With the reason, and the remedy if there is one.
    Unsafe(String),
}

/// The error says why the source is unsuitable, and what to change. Both texts may name views.
pub(super) fn check(plan: &Plan, id: SourceId, sender: &EventSender) -> Result<RequestRepetition, String> {
    let source = &plan.sources[id];
    let name = &source.name;
    if source.has_table_log() {
        return Err(format!("`{name}` has rows instead of events; push them one by one over gRPC"));
    }
    if *sender == EventSender::Batch && source.format != RecordFormat::Json {
        return Err(format!("a batch has JSON events, but source `{name}` has another format; use `featuregrid push`"));
    }
    // Such records would get no key, so two deliveries could be in different partitions.
    if source.slots().any(|field| field.from == RecordPart::Key) {
        return Err(format!(
            "source `{name}` reads the record key, which events over HTTP do not have; use `featuregrid push`"
        ));
    }

    match repetition(plan, id, sender) {
        RequestRepetition::Unsafe(why) if sender.redelivers() => Err(why),
        repetition => Ok(repetition),
    }
}

fn repetition(plan: &Plan, id: SourceId, sender: &EventSender) -> RequestRepetition {
    let Some(risk) = CopyRisk::of(plan, id) else { return RequestRepetition::Safe };
    let source = &plan.sources[id];
    let name = &source.name;
    let period = sender.redelivery_period();

    RequestRepetition::Unsafe(match risk {
        CopyRisk::NoId => {
            let advice = sender.id_header().map_or_else(String::new, |header| {
                format!("; if events have no id, write `event_id: {{ from: headers, path: {header} }}`")
            });
            format!(
                "source `{name}` needs an `event_id` from the event, because a redelivery would count twice without one{advice}"
            )
        }
        CopyRisk::ChangingKey { view, input: ChangingInput::Record } => format!(
            "the join key or `where` of view `{view}` depends on the record's timestamp or position, so a redelivery \
             would count again; take that field and the event time from the event"
        ),
        CopyRisk::ChangingKey { view, input: ChangingInput::Lookup } => format!(
            "the join key or `where` of view `{view}` uses a lookup, so a redelivery would count again if the looked-up \
             value had changed; look the value up in a table from `files` without `timestamp`, move the condition to \
             the `where` of the features, or include the value in the event"
        ),
        CopyRisk::NewEventTime if source.id_retention() >= period => return RequestRepetition::Safe,
        CopyRisk::NewEventTime => format!(
            "source `{name}` takes the event time from the record, so a redelivery is a new event once its id has expired; \
             take the time from the event, or set a `dedup_window` of at least {period}"
        ),
        CopyRisk::ShortWindow => format!(
            "the `dedup_window` of source `{name}` ends while a redelivery would still be in time and count again; \
             remove it, or set a `dedup_window` of at least {}",
            source.lateness_horizon()
        ),
    })
}
