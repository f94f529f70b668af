//! Compares two consecutive plans and describes how each difference affects feature values.

use std::fmt;

use crate::expression::canonical;
use crate::ids::{ColumnId, ControlIndex};
use crate::plan::sink::SinkPlan;
use crate::plan::{ExponentialDecay, FormulaInput, Plan, ServiceResult, SourcePlan, ViewPlan, Window};

/// One difference between two plans.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlanChange {
    pub kind: ChangeKind,
    /// For example `feature user_spend:spend_5m`.
    pub subject: String,
    pub effect: ChangeEffect,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ChangeKind {
    Added,
    Changed,
    Removed,
}

impl ChangeKind {
    /// The name in CLI output.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Added => "added",
            Self::Changed => "changed",
            Self::Removed => "removed",
        }
    }
}

/// When a change becomes visible, and with how much history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ChangeEffect {
    /// Immediately, with full history.
    Immediate,
    /// Only events from its activation on count.
    FromActivation,
    /// Starts at the earliest records of the topic.
    FromEarliest,
    /// The state is deleted. If the subject is added again, it starts empty.
    StateDeleted,
}

impl ChangeEffect {
    /// The name in the CLI's JSON output.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Immediate => "at_once",
            Self::FromActivation => "from_activation",
            Self::FromEarliest => "from_earliest",
            Self::StateDeleted => "forgotten",
        }
    }
}

impl fmt::Display for ChangeEffect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Immediate => "immediately, with full history",
            Self::FromActivation => "starts empty when the change is applied",
            Self::FromEarliest => "starts at the earliest records of its topic",
            Self::StateDeleted => "its state is deleted",
        })
    }
}

/// Lists the differences in sources, views, results, services and sinks. `new` must have been compiled after `old`.
#[must_use]
pub fn changes(old: &Plan, new: &Plan) -> Vec<PlanChange> {
    let mut found = ChangeCollector::default();
    for source in &new.sources {
        match old.sources.iter().find(|before| before.name == source.name) {
            None => found.add(ChangeKind::Added, format!("source {}", source.name), ChangeEffect::FromEarliest),
            Some(before) => found.source(before, source),
        }
    }
    for view in &new.views {
        match old.view(&view.name) {
            None => {
                let is_known = old.sources.iter().any(|source| source.name == new.source_of(view).name);
                let effect = if is_known { ChangeEffect::FromActivation } else { ChangeEffect::FromEarliest };
                found.add(ChangeKind::Added, format!("view {}", view.name), effect);
            }
            Some(before) => found.view(before, view, new.index),
        }
    }
    for view in old.views.iter().filter(|view| new.view(&view.name).is_none()) {
        found.add(ChangeKind::Removed, format!("view {}", view.name), ChangeEffect::StateDeleted);
    }
    found.services(old, new);
    found.sinks(old, new);
    found.0
}

#[derive(Default)]
struct ChangeCollector(Vec<PlanChange>);

impl ChangeCollector {
    fn add(&mut self, kind: ChangeKind, subject: String, effect: ChangeEffect) {
        self.0.push(PlanChange { kind, subject, effect });
    }

    /// Other changes of a source are rejected, or are reported for the features that they affect.
    fn source(&mut self, before: &SourcePlan, now: &SourcePlan) {
        let keys = [
            ("late_policy", before.late_policy != now.late_policy),
            ("undated", before.undated != now.undated),
            ("event_id", before.event_id != now.event_id),
            ("format", before.format != now.format),
        ];
        for (key, _) in keys.into_iter().filter(|(_, differs)| *differs) {
            self.add(ChangeKind::Changed, format!("{key} of source {}", now.name), ChangeEffect::FromActivation);
        }
    }

    fn view(&mut self, before: &ViewPlan, now: &ViewPlan, index: ControlIndex) {
        let rows = |view: &ViewPlan| view.measures.first().map(|measure| measure.id);
        if before.id != now.id || rows(before) != rows(now) {
            // Different keys or a different filter change the meaning of all results.
            self.add(ChangeKind::Changed, format!("view {}", now.name), ChangeEffect::FromActivation);
            return;
        }
        if before.max_age != now.max_age {
            self.add(ChangeKind::Changed, format!("max_age of view {}", now.name), ChangeEffect::Immediate);
        }
        self.request(before, now);
        let old = signatures(before);
        let new = signatures(now);
        for (place, (name, signature)) in new.iter().enumerate() {
            let subject = format!("feature {}:{name}", now.name);
            let effect =
                if start_index(now, place) == index { ChangeEffect::FromActivation } else { ChangeEffect::Immediate };
            match old.iter().find(|(other, _)| other == name) {
                None => self.add(ChangeKind::Added, subject, effect),
                Some((_, other)) if other != signature => self.add(ChangeKind::Changed, subject, effect),
                Some(_) => {}
            }
        }
        for (place, (name, _)) in old.iter().enumerate().filter(|(_, (name, _))| now.result_index(name).is_none()) {
            let is_retained = before.features.get(place).is_none_or(|feature| {
                let column = before.measures[before.ladders[feature.ladder].columns[feature.column].measure].id;
                has_column(now, column)
            });
            let effect = if is_retained { ChangeEffect::Immediate } else { ChangeEffect::StateDeleted };
            self.add(ChangeKind::Removed, format!("feature {}:{name}", now.name), effect);
        }
    }

    /// Request values have no state, so changes apply immediately.
    fn request(&mut self, before: &ViewPlan, now: &ViewPlan) {
        let subject = |name: &str| format!("request value {}:{name}", now.name);
        for value in &now.request {
            match before.request.iter().find(|other| other.name == value.name) {
                None => self.add(ChangeKind::Added, subject(&value.name), ChangeEffect::Immediate),
                Some(other) if other.kind != value.kind => {
                    self.add(ChangeKind::Changed, subject(&value.name), ChangeEffect::Immediate);
                }
                Some(_) => {}
            }
        }
        let is_gone = |name: &str| now.request.iter().all(|value| value.name != name);
        for value in before.request.iter().filter(|value| is_gone(&value.name)) {
            self.add(ChangeKind::Removed, subject(&value.name), ChangeEffect::Immediate);
        }
    }

    fn sinks(&mut self, old: &Plan, new: &Plan) {
        // Indexes of views, results and fields shift when others are added. The slots have their names.
        let declared = |sink: &SinkPlan| SinkPlan { views: Vec::new(), inputs: Vec::new(), ..sink.clone() };
        for sink in &new.sinks {
            let subject = format!("sink {}", sink.name);
            match old.sink(&sink.name) {
                None => self.add(ChangeKind::Added, subject, ChangeEffect::FromActivation),
                Some(before) if !sink.continues(before) => {
                    self.add(ChangeKind::Changed, subject, ChangeEffect::FromActivation)
                }
                Some(before) if declared(before) != declared(sink) => {
                    self.add(ChangeKind::Changed, subject, ChangeEffect::Immediate)
                }
                Some(_) => {}
            }
        }
        for sink in old.sinks.iter().filter(|sink| new.sink(&sink.name).is_none()) {
            self.add(ChangeKind::Removed, format!("sink {}", sink.name), ChangeEffect::StateDeleted);
        }
    }

    fn services(&mut self, old: &Plan, new: &Plan) {
        let names = |plan: &Plan, results: &[ServiceResult]| -> Vec<String> {
            let name = |result: &ServiceResult| {
                let view = &plan.views[result.view];
                format!("{}:{}", view.name, view.results().nth(result.result).unwrap_or_default())
            };
            results.iter().map(name).collect()
        };
        for service in &new.services {
            let subject = format!("service {}", service.name);
            match old.service(&service.name) {
                None => self.add(ChangeKind::Added, subject, ChangeEffect::Immediate),
                Some(before) if names(old, &before.results) != names(new, &service.results) => {
                    self.add(ChangeKind::Changed, subject, ChangeEffect::Immediate);
                }
                Some(_) => {}
            }
        }
        for service in old.services.iter().filter(|service| new.service(&service.name).is_none()) {
            self.add(ChangeKind::Removed, format!("service {}", service.name), ChangeEffect::Immediate);
        }
    }
}

/// The name and signature of each result. Equal signatures mean equal semantics.
fn signatures(view: &ViewPlan) -> Vec<(&str, String)> {
    let features = view.features.iter().map(|feature| {
        let column = view.ladders[feature.ladder].columns[feature.column];
        let operator = feature.operator;
        let measure = view.measures[column.measure].id;
        let window = match feature.window {
            Window::Lifetime => "lifetime".to_owned(),
            Window::LastN { n, within } => format!("the last {n} within {within:?}"),
            Window::Decay(ExponentialDecay { half_life }) => format!("decaying by half in {half_life}"),
            Window::Rolling { span, hop } => format!("{span} by {hop}"),
            Window::Exact { span, hop } => format!("{span} exact, by {hop}"),
            Window::Calendar { calendar, is_complete } => format!("{calendar:?} {is_complete}"),
            Window::Session { session, is_last } => format!("{session:?} {is_last}"),
            Window::Tumbling { span } => format!("tumbling {span}"),
            Window::Complete { span, every, ago } => format!("complete {span} every {every} {ago} ago"),
        };
        let shift = feature.shift;
        format!("{operator:?} of {measure} over {window} shifted {shift:?} default {:?}", feature.default)
    });
    let derived = view.derived.iter().map(|derived| {
        let input = |input| match view.formula_input(input) {
            FormulaInput::Result(result) => view.results().nth(result).unwrap_or_default().to_owned(),
            FormulaInput::Request(sent) => {
                format!("request.{}", view.request.get(sent).map_or("", |value| &value.name))
            }
        };
        format!("{} default {:?}", canonical(&derived.formula, &input), derived.default)
    });
    view.results().zip(features.chain(derived)).collect()
}

/// The control index from which a result counts events. For a derived result, the latest among its inputs.
fn start_index(view: &ViewPlan, result: usize) -> ControlIndex {
    match view.features.get(result) {
        Some(feature) => view.ladders[feature.ladder].columns[feature.column].since,
        None => view
            .derived
            .get(result - view.features.len())
            .into_iter()
            .flat_map(|derived| derived.formula.inputs())
            .filter_map(|(input, _)| match view.formula_input(input) {
                FormulaInput::Result(used) => Some(start_index(view, used)),
                FormulaInput::Request(_) => None,
            })
            .max()
            .unwrap_or_default(),
    }
}

fn has_column(view: &ViewPlan, column: ColumnId) -> bool {
    view.ladders
        .iter()
        .flat_map(|ladder| &ladder.columns)
        .any(|candidate| view.measures[candidate.measure].id == column)
}
