//! Compares two consecutive plans and describes how each difference affects feature values.
//!
//! A *plan* is a compiled version of the definitions, and is numbered by its *control index*. `old` and `new` are the
//! two plans, and `before` and `now` are the two versions of one object.
//!
//! The *results* of a view are its aggregated features, followed by its derived ones (formulas). The effect of a change
//! depends on whether a feature can reuse stored state, which is found like this:
//!
//! ```text
//! view.ladders[feature.ladder]     a set of stored aggregates
//! ladder.columns[feature.column]   one aggregate; its `since` is the index of the plan that added it
//! view.measures[column.measure]    what the column aggregates: a filter and an input
//! ```

use std::collections::BTreeSet;
use std::fmt;

use crate::expression::canonical;
use crate::ids::{ColumnId, ControlIndex};
use crate::plan::sink::SinkPlan;
use crate::plan::{
    DerivedPlan, ExponentialDecay, FeaturePlan, FormulaInput, JoinedViewPlan, LookupInput, ObjectKind, Plan,
    PushReturns, ServiceResult, SourcePlan, ViewPlan, Window,
};
use crate::time::Timestamp;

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
    /// Backfilled from the events after this time before it is served. [`Timestamp::MIN`] means all events.
    Backfill(Timestamp),
    /// A table is loaded from its source before it is served.
    Load,
    /// Lookups are computed for the past events before their views are served.
    Fill,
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
            Self::Backfill(_) => "backfill",
            Self::Load => "load",
            Self::Fill => "fill",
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
            Self::Backfill(Timestamp::MIN) => "backfill from the first event",
            Self::Backfill(after) => return write!(f, "backfill from {after}"),
            Self::Load => "is loaded from its source",
            Self::Fill => "is looked up for all past events",
            Self::StateDeleted => "its state is deleted",
        })
    }
}

/// Lists the differences in sources, views, results, tables, joined views, services and sinks. `new` must have been
/// compiled after `old`.
#[must_use]
pub fn changes(old: &Plan, new: &Plan) -> Vec<PlanChange> {
    let mut found = ChangeCollector::default();
    // A pending source is listed in a plan but not served, and so counts as absent.
    for source in new.sources.event_sources().filter(|source| !source.past.is_pending) {
        match old.sources.iter().find(|before| before.name == source.name && !before.past.is_pending) {
            None => found.add(ChangeKind::Added, format!("source {}", source.name), ChangeEffect::FromEarliest),
            Some(before) if before.stored_name() != source.stored_name() => {
                found.add(
                    ChangeKind::Changed,
                    format!("source {} (replaced)", source.name),
                    ChangeEffect::FromEarliest,
                );
            }
            Some(before) => found.source(before, source),
        }
    }
    for ((id, before), now) in old.sources.with_ids().zip(&new.sources) {
        let is_absent = now.past.is_pending && !new.sources.has_replaced(id);
        if !before.has_segments() && !before.past.is_pending && is_absent {
            found.add(ChangeKind::Removed, format!("source {}", before.name), ChangeEffect::StateDeleted);
        }
    }
    found.derived_sources(old, new);

    for view in new.views.iter().filter(|view| view.table.is_none()) {
        let effect = effect_of_new_state(old, new, view);
        match old.view(&view.name) {
            None => found.add(ChangeKind::Added, format!("view {}", view.name), effect),
            Some(before) => found.view(before, view, new.index, effect),
        }
    }
    for view in old.views.iter().filter(|view| new.view(&view.name).is_none()) {
        let kind = if view.table.is_some() { "table" } else { "view" };
        found.add(ChangeKind::Removed, format!("{kind} {}", view.name), ChangeEffect::StateDeleted);
    }

    found.tables(old, new);
    found.joined_views(old, new);
    found.services(old, new);
    found.sinks(old, new);
    found.metadata(old, new);
    found.0
}

/// Which past events the results of `view` get if they cannot reuse existing state.
fn effect_of_new_state(old: &Plan, new: &Plan, view: &ViewPlan) -> ChangeEffect {
    if view.is_backfilled_at(new.index) {
        return ChangeEffect::Backfill(new.feature_coverage().newest_missing(view.source, new.index));
    }
    if old.source(view.source).is_some() {
        return ChangeEffect::FromActivation;
    }
    // The source is new as well.
    if new.sources.is_derived(view.source) { ChangeEffect::Fill } else { ChangeEffect::FromEarliest }
}

/// Identifies the events that a view aggregates. The id of its first measure depends on its source, keys and filter.
fn selected_events(view: &ViewPlan) -> Option<ColumnId> {
    view.measures.first().map(|measure| measure.id)
}

/// A feature with full coverage that would get partial coverage, although its own definition does not change.
#[derive(Clone, Copy, Debug)]
pub struct LostCoverage<'p> {
    pub view: &'p ViewPlan,
    pub feature: &'p FeaturePlan,
    /// The previous name of the view, if it was renamed.
    pub renamed_from: Option<&'p str>,
}

/// The unchanged features that have full coverage under `old` but not under `new`, at the time that `clock` returns for
/// their view.
#[must_use]
pub fn lost_coverage<'p>(
    old: &'p Plan,
    new: &'p Plan,
    clock: impl Fn(&ViewPlan) -> Timestamp,
) -> Vec<LostCoverage<'p>> {
    let mut lost = Vec::new();
    for view in &new.views {
        // A removed view that selects the same events counts as the same view under its previous name.
        let was_renamed = |before: &&ViewPlan| {
            new.view(&before.name).is_none()
                && before.source == view.source
                && selected_events(before) == selected_events(view)
        };
        let Some(before) = old.view(&view.name).or_else(|| old.views.iter().find(was_renamed)) else { continue };
        let renamed_from = Some(before.name.as_str()).filter(|name| *name != view.name);

        let known = signatures(before);
        for (feature, signature) in view.features.iter().zip(signatures(view)) {
            // `whole_from` is the evaluation time from which a feature has full coverage.
            let same = known.iter().position(|other| *other == signature).and_then(|at| before.features.get(at));
            let was_whole = same.is_some_and(|same| old.feature_coverage().whole_from(before, same) <= clock(view));
            if was_whole && new.feature_coverage().whole_from(view, feature) > clock(view) {
                lost.push(LostCoverage { view, feature, renamed_from });
            }
        }
    }
    lost
}

#[cfg(feature = "wire")]
impl From<&PlanChange> for crate::wire::v1::DefinitionsChange {
    fn from(PlanChange { kind, subject, effect }: &PlanChange) -> Self {
        Self {
            change: kind.name().to_owned(),
            subject: subject.clone(),
            effect: effect.name().to_owned(),
            description: effect.to_string(),
            from_micros: if let ChangeEffect::Backfill(after) = *effect {
                (after > Timestamp::MIN).then_some(after.0)
            } else {
                None
            },
        }
    }
}

#[derive(Default)]
struct ChangeCollector(Vec<PlanChange>);

impl ChangeCollector {
    fn add(&mut self, kind: ChangeKind, subject: String, effect: ChangeEffect) {
        self.0.push(PlanChange { kind, subject, effect });
    }

    /// Other changes of a source are rejected, or are reported for the features that they affect.
    fn source(&mut self, before: &SourcePlan, now: &SourcePlan) {
        let keeps_before = |source: &SourcePlan| source.table().map(|table| table.keeps_before);
        let keys = [
            ("topic", !now.has_segments() && before.topic != now.topic),
            ("late_policy", before.late_policy != now.late_policy),
            ("undated", before.undated != now.undated),
            ("event_id", before.event_id != now.event_id),
            ("format", before.format != now.format),
            ("allowed_lateness", before.allowed_lateness != now.allowed_lateness),
            ("dedup_window", before.dedup_window != now.dedup_window),
            ("keep_before", now.has_row_key() && keeps_before(before) != keeps_before(now)),
        ];
        for (key, _) in keys.into_iter().filter(|(_, differs)| *differs) {
            self.add(ChangeKind::Changed, format!("{key} of source {}", now.name), ChangeEffect::FromActivation);
        }
        if before.push.returns != now.push.returns {
            let amount = if now.push.returns == PushReturns::All { "more" } else { "fewer" };
            let subject = format!("push_returns of source {} (a push may return {amount} features)", now.name);
            self.add(ChangeKind::Changed, subject, ChangeEffect::Immediate);
        }
    }

    fn derived_sources(&mut self, old: &Plan, new: &Plan) {
        let [old_ids, new_ids] = [old, new].map(|plan| plan.derivations().derived_sources());
        for id in old_ids.iter().filter(|id| !new_ids.contains(id) && !new.sources.has_replaced(**id)) {
            let name = &old.sources[*id].name;
            self.add(ChangeKind::Removed, format!("source {name}"), ChangeEffect::StateDeleted);
        }

        for (id, now) in new_ids.into_iter().filter_map(|id| Some((id, new.sources.derived(id)?))) {
            let source = &new.sources[id];
            let Some(before) = old.sources.derived(id).filter(|_| old_ids.contains(&id)) else {
                let is_successor = source.predecessor().is_some_and(|replaced| old_ids.contains(&replaced));
                let kind = if is_successor { ChangeKind::Changed } else { ChangeKind::Added };
                self.add(kind, format!("source {}", source.name), ChangeEffect::Fill);
                continue;
            };
            if before.every != now.every {
                self.add(ChangeKind::Changed, format!("every of source {}", source.name), ChangeEffect::Immediate);
            }
            self.lookup_inputs(source, before, now);
        }
    }

    /// Compares the *inputs* of a derived source: the looked-up values that it adds to the events of another source.
    fn lookup_inputs(&mut self, source: &SourcePlan, before: &DerivedPlan, now: &DerivedPlan) {
        let subject = |derived: &DerivedPlan, input: &LookupInput| {
            format!("lookup {}:{}.{}", source.name, derived.lookups[input.lookup].name, input.result)
        };
        // The id of an input changes with its definition. So a name that is both gone and added is one changed
        // input.
        let gone = before.inputs.iter().filter(|input| !now.has_input(input.id));
        let mut gone: BTreeSet<String> = gone.map(|input| subject(before, input)).collect();
        for added in now.inputs.iter().filter(|input| !before.has_input(input.id)).map(|input| subject(now, input)) {
            let replaces_one = gone.remove(&added);
            let kind = if replaces_one { ChangeKind::Changed } else { ChangeKind::Added };
            self.add(kind, added, ChangeEffect::Fill);
        }
        for removed in gone {
            self.add(ChangeKind::Removed, removed, ChangeEffect::Immediate);
        }
    }

    /// Compares two versions of a view. `new_state_effect` is the effect on results that cannot reuse existing state.
    fn view(&mut self, before: &ViewPlan, now: &ViewPlan, index: ControlIndex, new_state_effect: ChangeEffect) {
        if before.id != now.id || selected_events(before) != selected_events(now) {
            // Different keys or a different filter change the meaning of all results.
            self.add(ChangeKind::Changed, format!("view {}", now.name), new_state_effect);
            return;
        }

        // A backfill may rebuild a view whose definition is unchanged. The sign of that is a new `ids()`, the place
        // where the view stores event ids for deduplication, which changes only if all its state is rebuilt.
        if now.is_backfilled_at(index) && now.ids() != before.ids() {
            self.add(ChangeKind::Changed, format!("view {}", now.name), new_state_effect);
        }
        if before.max_age != now.max_age {
            self.add(ChangeKind::Changed, format!("max_age of view {}", now.name), ChangeEffect::Immediate);
        }
        if before.missing != now.missing {
            self.add(ChangeKind::Changed, format!("missing of view {}", now.name), ChangeEffect::Immediate);
        }
        self.request(before, now);
        self.results(before, now, index, new_state_effect);
    }

    /// Compares the results of a view by their names. `index` is the control index of the new plan.
    fn results(&mut self, before: &ViewPlan, now: &ViewPlan, index: ControlIndex, new_state_effect: ChangeEffect) {
        let old = signatures(before);
        let new = signatures(now);
        for (place, (name, signature)) in new.iter().enumerate() {
            let subject = format!("feature {}:{name}", now.name);
            // A result that starts at this change has no earlier state.
            let effect = if start_index(now, place) == index { new_state_effect } else { ChangeEffect::Immediate };
            match old.iter().find(|(other, _)| other == name) {
                None => self.add(ChangeKind::Added, subject, effect),
                Some((_, other)) if other != signature => self.add(ChangeKind::Changed, subject, effect),
                Some(_) => {}
            }
        }

        for (place, (name, _)) in old.iter().enumerate().filter(|(_, (name, _))| now.result_index(name).is_none()) {
            // Nothing is deleted for a derived result, which has no state, or if the feature's measure is still stored.
            let is_retained = before.features.get(place).is_none_or(|feature| {
                let column = before.ladders[feature.ladder].columns[feature.column];
                has_column(now, before.measures[column.measure].id)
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
        for sink in &new.sinks {
            let subject = format!("sink {}", sink.name);
            match old.sink(&sink.name) {
                None => self.add(ChangeKind::Added, subject, ChangeEffect::FromActivation),
                // The sink cannot resume from its earlier log positions.
                Some(before) if !sink.continues(before, &new.sources) => {
                    self.add(ChangeKind::Changed, subject, ChangeEffect::FromActivation)
                }
                Some(before) if declared_sink(before) != declared_sink(sink) => {
                    self.add(ChangeKind::Changed, subject, ChangeEffect::Immediate)
                }
                Some(_) => {}
            }
        }

        for sink in old.sinks.iter().filter(|sink| new.sink(&sink.name).is_none()) {
            self.add(ChangeKind::Removed, format!("sink {}", sink.name), ChangeEffect::StateDeleted);
        }
    }

    /// Compares the metadata of the objects and results that exist in both plans.
    fn metadata(&mut self, old: &Plan, new: &Plan) {
        for kind in ObjectKind::ALL {
            let [before, now] = [old, new].map(|plan| BTreeSet::from_iter(plan.declared_names(kind)));
            // A table is also a source, but is only reported as a view.
            for name in before.intersection(&now).filter(|name| kind != ObjectKind::Source || !new.has_table(name)) {
                if old.metadata.of(kind, name) != new.metadata.of(kind, name)
                    || (kind == ObjectKind::View && has_other_result_metadata(old, new, name))
                {
                    self.add(
                        ChangeKind::Changed,
                        format!("metadata of {} {name}", kind.name()),
                        ChangeEffect::Immediate,
                    );
                }
            }
        }
    }

    fn tables(&mut self, old: &Plan, new: &Plan) {
        // A row view is the internal table of a source with `row_key`.
        for rows in old.row_views.iter().filter(|rows| new.view(&rows.name).is_none()) {
            self.add(ChangeKind::Removed, format!("source {}", old.source_of(rows).name), ChangeEffect::StateDeleted);
        }

        for table in new.tables() {
            let subject = format!("{} {}", new.source_of(table).noun(), new.source_of(table).name);
            let Some(before) = old.view(&table.name) else {
                self.add(ChangeKind::Added, subject, ChangeEffect::Load);
                continue;
            };

            let [old_source, new_source] = [old.source_of(before), new.source_of(table)];
            let loads_same_rows_differently =
                before.measures == table.measures && old_source.loading_rules() != new_source.loading_rules();
            let has_other_settings = old_source.format != new_source.format
                || (old_source.table() != new_source.table() && !table.is_row_view());
            // New loading rules, such as another path, need the source to be loaded again. New stored columns
            // (`ladders`) are computed from the records that were loaded before. Other changes need no work.
            let effect = if loads_same_rows_differently {
                ChangeEffect::Load
            } else if before.ladders != table.ladders {
                ChangeEffect::Backfill(Timestamp::MIN)
            } else if has_other_settings || !before.results().eq(table.results()) {
                ChangeEffect::Immediate
            } else {
                continue;
            };
            self.add(ChangeKind::Changed, subject, effect);
        }
    }

    /// Joined views have no state, so changes apply immediately.
    fn joined_views(&mut self, old: &Plan, new: &Plan) {
        let find = |plan: &Plan, name: &str| {
            Some(joined_signature(plan, plan.reads().joined_view(plan.reads().readable_index(name)?)?))
        };
        for view in &new.joined_views {
            let kind = match find(old, &view.name) {
                None => ChangeKind::Added,
                Some(before) if before != joined_signature(new, view) => ChangeKind::Changed,
                Some(_) => continue,
            };
            self.add(kind, format!("joined view {}", view.name), ChangeEffect::Immediate);
        }

        for view in old.joined_views.iter().filter(|view| find(new, &view.name).is_none()) {
            self.add(ChangeKind::Removed, format!("joined view {}", view.name), ChangeEffect::Immediate);
        }
    }

    fn services(&mut self, old: &Plan, new: &Plan) {
        let names = |plan: &Plan, results: &[ServiceResult]| -> Vec<String> {
            results.iter().map(|result| plan.reads().feature_reference(*result)).collect()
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

/// Whether a result that the view `name` has in both plans differs in its metadata.
fn has_other_result_metadata(old: &Plan, new: &Plan, name: &str) -> bool {
    let [old_results, new_results] = [old, new].map(|plan| {
        let view = plan.reads().readable_index(name);
        BTreeSet::from_iter(view.into_iter().flat_map(|view| plan.reads().readable(view).results()))
    });
    let differs = |result: &&str| old.metadata.of_result(name, result) != new.metadata.of_result(name, result);
    old_results.intersection(&new_results).any(differs)
}

/// A sink in comparable form: without the indexes of views, results and fields, which shift when others are added. The
/// sink's slots still identify these by name.
pub(super) fn declared_sink(sink: &SinkPlan) -> SinkPlan {
    SinkPlan { views: Vec::new(), inputs: Vec::new(), ..sink.clone() }
}

/// The name and signature of each result. Equal signatures mean equal semantics.
pub(super) fn signatures(view: &ViewPlan) -> Vec<(&str, String)> {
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
        let field = feature.field.as_ref().map_or_else(String::new, |field| format!(" field {:?}", field.place));
        format!("{operator:?} of {measure}{field} over {window} shifted {shift:?} default {:?}", feature.default)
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

/// Describes a joined view by names, for comparison. Indexes would shift when other views and results are added.
fn joined_signature(plan: &Plan, view: &JoinedViewPlan) -> Vec<String> {
    let inputs = view.inputs.iter().map(|input| {
        let join = &view.joins[input.join];
        format!("{}.{}", join.name, plan.views[join.view].results().nth(input.result).unwrap_or_default())
    });
    let derived = view.derived.iter().map(|derived| derived.name.clone());
    let request = view.request.iter().map(|value| format!("request.{} {:?}", value.name, value.kind));
    let names: Vec<String> = inputs.chain(derived).chain(request).collect();

    let formulas = view.joins.iter().flat_map(|join| join.key.iter().flatten()).chain(&view.derived).map(|feature| {
        format!(
            "{} = {} default {:?}",
            feature.name,
            canonical(&feature.formula, &|input| names[input].clone()),
            feature.default
        )
    });
    let joins =
        view.joins.iter().map(|join| format!("{}: {} {}", join.name, plan.views[join.view].name, join.key.is_some()));
    joins.chain(formulas).chain(names.iter().cloned()).collect()
}

/// The control index from which a result counts events. For a derived result, the latest among its inputs.
fn start_index(view: &ViewPlan, result: usize) -> ControlIndex {
    if let Some(feature) = view.features.get(result) {
        return view.ladders[feature.ladder].columns[feature.column].since;
    }

    let Some(derived) = view.derived.get(result - view.features.len()) else { return ControlIndex::default() };
    let input_starts = derived.formula.inputs().into_iter().filter_map(|(input, _)| match view.formula_input(input) {
        FormulaInput::Result(used) => Some(start_index(view, used)),
        FormulaInput::Request(_) => None,
    });
    input_starts.max().unwrap_or_default()
}

fn has_column(view: &ViewPlan, column: ColumnId) -> bool {
    view.ladders
        .iter()
        .flat_map(|ladder| &ladder.columns)
        .any(|candidate| view.measures[candidate.measure].id == column)
}
