//! Parses an entry of `sinks`. A sink sends records with feature values to Kafka, HTTP, Redis or Parquet.
//!
//! `destination`, `request` and `model` parse its parts, with the helpers of `options`. The helper `choice` returns its
//! first alternative if the key is omitted, and `require` reports a missing key.

mod destination;
mod model;
mod options;
mod request;

#[cfg(test)]
pub(super) use self::destination::{HTTP, KAFKA, PARQUET, REDIS};
#[cfg(test)]
pub(super) use self::model::MODEL;
pub(in crate::definition) use self::model::ModelDraft;
pub(in crate::definition) use self::request::BodyDraft;
use super::{expression, words};
use crate::definition::draft::DraftText;
use crate::definition::shape::{SectionKeys, YamlSection, reject, with_metadata};
use crate::diagnostics::errors::{ErrorCollector, quoted};
use crate::diagnostics::location::{LocatedText, LocatedValue};
use crate::expression::SyntaxTree;
use crate::format_level::FormatLevel;
use crate::limits::{self, EVALUATION_TIME_STEP};
use crate::plan::sink::{PushValues, SinkDestination, SinkTrigger};
use crate::time::Span;
use crate::yaml::YamlNode;

pub(super) const SINK: SectionKeys = SectionKeys {
    known: with_metadata![
        "trigger",
        "every",
        "wait",
        "from",
        "where",
        "becomes",
        "fields",
        "features",
        "model",
        "behind",
        "kafka",
        "http",
        "redis",
        "parquet",
        "patterns",
        "service",
        "push_values",
    ],
    // Tools that follow YAML 1.1 rewrite `on` as `true`.
    unsupported: &[("on", "is called `trigger`"), ("true", "is not a key; write `trigger`")],
};
/// The keys that a sink with `from` inherits, and so must not set.
const INHERITED: [&str; 8] = ["trigger", "every", "wait", "fields", "features", "model", "service", "push_values"];
const EVERY_MAX: Span = Span::seconds(86_400);

#[derive(Debug)]
pub(in crate::definition) struct SinkDraft {
    pub(in crate::definition) name: LocatedText,
    pub(in crate::definition) origin: SinkOrigin,
    pub(in crate::definition) filter: Option<SyntaxTree>,
    /// A condition that must be true after the event, and must not have been true before it.
    pub(in crate::definition) becomes: Option<SyntaxTree>,
    pub(in crate::definition) destination: LocatedValue<SinkDestination>,
    pub(in crate::definition) body: Option<BodyDraft>,
    /// Whether ingestion pauses when the sink falls behind (`behind: pause`).
    pub(in crate::definition) pauses_ingest: bool,
}

#[derive(Debug)]
pub(in crate::definition) enum SinkOrigin {
    /// The name of another sink, whose trigger and record contents are inherited.
    From(LocatedText),
    Own(Box<RecordDraft>),
}

/// When a sink produces a record, and what the record contains.
#[derive(Debug)]
pub(in crate::definition) struct RecordDraft {
    pub(in crate::definition) trigger: SinkTrigger,
    pub(in crate::definition) every: Option<LocatedValue<Span>>,
    /// How long after its end an interval of `every` closes.
    pub(in crate::definition) wait: Option<LocatedValue<Span>>,
    pub(in crate::definition) fields: Vec<LocatedText>,
    pub(in crate::definition) features: Vec<LocatedText>,
    pub(in crate::definition) model: Option<ModelDraft>,
    /// Set for `trigger: decision`, whose only entry in `features` is its service.
    pub(in crate::definition) push_values: Option<PushValues>,
}

pub(super) fn read(
    name: LocatedText,
    node: &YamlNode,
    text: &DraftText<'_>,
    errors: &mut ErrorCollector,
) -> Option<SinkDraft> {
    let section = YamlSection::with_keys(node, name.at, format!("sink {}", quoted(&name.value)), &SINK, errors)?;
    let [filter, becomes] =
        ["where", "becomes"].map(|key| expression(section.get(key)?, &section.label(key), text, errors));
    let pauses_ingest = section.choice("behind", &[("skip", false), ("pause", true)], errors);
    let destination = destination::read(&section, &name, errors);
    let body = request::body(&section, text, errors);

    let origin = match section.text("from", errors) {
        Some(from) => {
            refuse_keys(&section, &INHERITED, &format!("this is taken from {}", quoted(&from.value)), errors);
            SinkOrigin::From(from)
        }
        None => SinkOrigin::Own(Box::new(record(&section, &name, errors)?)),
    };
    Some(SinkDraft { name, origin, filter, becomes, destination: destination?, body, pauses_ingest })
}

fn record(section: &YamlSection<'_>, name: &LocatedText, errors: &mut ErrorCollector) -> Option<RecordDraft> {
    let triggers = [
        ("event", SinkTrigger::Event),
        ("change", SinkTrigger::Change),
        ("read", SinkTrigger::Read),
        ("decision", SinkTrigger::Decision),
    ];
    let trigger = if section.get("trigger").is_none() && section.get("every").is_some() {
        SinkTrigger::Interval
    } else {
        // The message wraps the example in backticks, so the inner backticks make two examples.
        section.require("trigger", "trigger: event` or `every: 1m", errors);
        section.choice("trigger", &triggers, errors)
    };

    if trigger == SinkTrigger::Decision {
        return decision_record(section, errors);
    }
    refuse_keys(section, &["service", "push_values"], "this needs `trigger: decision`", errors);

    let every = interval_length(section, trigger, errors);
    let wait = section.span("wait", Span(0)..=limits::DURATION_MAX, errors);
    if wait.is_some() {
        section.require("every", "every: 1m", errors);
    }

    section.require("features", "features: [user_spend]", errors);
    let mut list = |key, example, most| words(section.get(key)?, &section.label(key), example, most, errors);
    let fields = list("fields", "[amount]", limits::SINK_FIELDS_MAX).unwrap_or_default();
    let features = list("features", "[user_spend, card:count_1h]", limits::SERVICE_ENTRIES_MAX);
    let model = section.get("model").and_then(|node| model::read(node, section.label("model"), name, errors));
    Some(RecordDraft { trigger, every, wait, fields, features: features?, model, push_values: None })
}

fn decision_record(section: &YamlSection<'_>, errors: &mut ErrorCollector) -> Option<RecordDraft> {
    errors.require_level(FormatLevel::DECISION_LOGS, section.get("trigger")?.at, "`trigger: decision`");
    let why = "a decision log has the features of its `service`, once for each call";
    refuse_keys(section, &["every", "wait", "fields", "features", "model"], why, errors);

    let push_values =
        section.choice("push_values", &[("before", PushValues::Before), ("after", PushValues::After)], errors);
    let service = section.require("service", "service: fraud_v1", errors)?.word(&section.label("service"), errors)?;
    Some(RecordDraft {
        trigger: SinkTrigger::Decision,
        every: None,
        wait: None,
        fields: Vec::new(),
        features: vec![service],
        model: None,
        push_values: Some(push_values),
    })
}

fn refuse_keys(section: &YamlSection<'_>, keys: &[&str], why: &str, errors: &mut ErrorCollector) {
    for (key, _) in section.entries.iter().filter(|(key, _)| keys.contains(&key.value.as_str())) {
        errors.add(key.at, format!("{}: {why}; remove it", section.label(&key.value)));
    }
}

/// Parses `every`. Returns `None` if the key is omitted or invalid.
fn interval_length(
    section: &YamlSection<'_>,
    trigger: SinkTrigger,
    errors: &mut ErrorCollector,
) -> Option<LocatedValue<Span>> {
    let every = section.span("every", EVALUATION_TIME_STEP..=EVERY_MAX, errors)?;
    let mut refuse = |why: &str| reject(errors, every.at, format!("{}: {why}", section.label("every")));
    if matches!(trigger, SinkTrigger::Read) {
        return refuse("intervals do not apply to reads; remove it");
    }
    if every.value.0 % EVALUATION_TIME_STEP.0 != 0 {
        return refuse("intervals close at multiples of 5s; write one");
    }
    Some(every)
}
