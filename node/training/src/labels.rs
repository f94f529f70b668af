//! Adds labels to a training set. A label is a feature over the rolling window that *begins* at a row's time, such as
//! the chargebacks of a payment in the following 30 days.
//!
//! Each label is a further pass over the events, as happened, with a read at the end of its window. Until the source is
//! complete beyond that end, the label is null, because a 0 would pass for a known outcome.

mod clock_changes;
mod confirmed;
mod doubts;
mod known_times;
mod periods;
mod short_days;
mod usual_events;
mod warnings;

use std::collections::BTreeSet;
use std::sync::Arc;

use anyhow::{Context, bail, ensure};
use featuregrid_actors::training::{CountedMeasure, TrainingMode, VisibilityCutoff};
use featuregrid_base::clock;
use featuregrid_protocol::definition::DefinitionSet;
use featuregrid_protocol::expression::Expression;
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::plan::{Plan, QualifiedName, ServiceResult, Window, WindowShift};
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_protocol::value::Value;

use self::known_times::{KnownTimes, SourceExtent, StatedEnd, WindowKnowledge};
use self::periods::PeriodSet;
use self::warnings::LabelWarnings;
use crate::checks::HistoryChecks;
use crate::events::EventInput;
use crate::progress::TrainingProgress;
use crate::results::{TrainingColumn, TrainingResults};
use crate::spine::{Spine, SpineRow};
use crate::{JobPurpose, StoredPast, TrainingJob, TrainingOptions, TrainingSet, output};

#[derive(Debug)]
pub struct TrainingLabel {
    name: String,
    /// The definitions, with an exact window for the label.
    plan: Plan,
    result: ServiceResult,
    source: SourceId,
    window: Span,
    confirmed: PeriodSet,
}

/// The labels of a training set, and what they are computed from.
pub struct LabelJob<'a> {
    pub labels: &'a [TrainingLabel],
    /// The end of the events, if the user has stated it.
    pub until: Option<Timestamp>,
    pub events: &'a [EventInput],
    pub checks: HistoryChecks,
    pub options: &'a TrainingOptions,
    pub progress: &'a TrainingProgress,
}

impl TrainingLabel {
    /// Parses `NAME=VIEW:FEATURE`. `plan` is that of `definitions`.
    ///
    /// # Errors
    /// The feature does not exist, or is not a single value over a plain rolling window.
    pub fn parse(argument: &str, definitions: &DefinitionSet, plan: &Plan) -> anyhow::Result<Self> {
        Self::resolve(argument, definitions, plan).with_context(|| format!("--label {argument}"))
    }

    fn resolve(argument: &str, definitions: &DefinitionSet, plan: &Plan) -> anyhow::Result<Self> {
        let parts = argument.split_once('=').filter(|(name, reference)| !name.is_empty() && reference.contains(':'));
        let (name, reference) = parts.context("write NAME=VIEW:FEATURE, for example fraud=disputes:count_30d")?;
        let [result] = plan.reads().results_of_entry(reference)?[..] else { bail!("name a single feature") };

        let view = plan.views.get(result.view).filter(|view| view.table.is_none());
        let feature = view.and_then(|view| Some((view, view.features.get(result.result)?)));
        let (view, feature) =
            feature.context("a label must be an aggregate of a feature view; compute formulas afterwards")?;
        let (Window::Rolling { span, .. } | Window::Exact { span, .. }, WindowShift::Nothing) =
            (feature.window, feature.shift)
        else {
            bail!("a label needs a plain rolling window, such as `window: 30d`, without `offset` or `exclude_current`");
        };
        ensure!(view.result_type(result.result).is_scalar(), "a label must be a single value, and this is a list");
        ensure!(
            !plan.source_of(view).has_row_key(),
            "a label needs a source of events, but the rows of this one change, because it has a `row_key`; provide the outcomes as events of another source"
        );

        let plan = definitions.plan_for_label(QualifiedName { view: &view.name, feature: &feature.name })?;
        let confirmed = PeriodSet::default();
        Ok(Self { name: name.to_owned(), plan, result, source: view.source, window: span, confirmed })
    }

    /// Parses `NAME=FROM..UNTIL`, and notes that the events of the label with that name are complete in that time.
    ///
    /// # Errors
    /// The argument is malformed, names none of the `labels`, or ends in the future.
    pub fn confirm(labels: &mut [Self], argument: &str, zone: Option<&str>) -> anyhow::Result<()> {
        let (name, period) = confirmed::parse(argument, zone)?;
        let Some(label) = labels.iter_mut().find(|label| label.name == name) else {
            let names = Vec::from_iter(labels.iter().map(|label| label.name.as_str()));
            bail!("there is no label `{name}`; the labels are: {}", names.join(", "));
        };
        check_is_past(period.end)?;
        label.confirmed.add(period);
        Ok(())
    }

    /// Where the window of each row begins. In the source of the row's own event, that is just after this event.
    fn window_starts(&self, spine: &Spine) -> Vec<Timestamp> {
        let is_own = |source| self.plan.sources.root_source(source) == self.plan.sources.root_source(self.source);
        let has_own_events = match spine.event_source() {
            Some(source) => is_own(source),
            // A decision log does not name the source of a push, but its service reads that source.
            None => spine.reads(&self.plan).into_values().any(|view| is_own(self.plan.views[view].source)),
        };
        let is_logged_push = spine.logged_pushes();
        let after_own_event = if has_own_events { Span::TICK } else { Span(0) };
        let starts = spine.rows.iter().enumerate().map(|(number, row)| match row.knowledge {
            VisibilityCutoff::Event(event) => event.time + after_own_event,
            _ if is_logged_push(number) => row.as_of + after_own_event,
            _ => row.as_of,
        });
        starts.collect()
    }

    fn counted_measure(&self, plan: &Plan) -> CountedMeasure {
        let view = &plan.views[self.result.view];
        let feature = &view.features[self.result.result];
        CountedMeasure::new(plan, self.result.view, view.ladders[feature.ladder].columns[feature.column].measure)
    }

    /// Warns of the flagged and the estimated values among the `rows` of the label's column.
    fn warnings_about_values(&self, column: &TrainingColumn, rows: usize, describe: &LabelWarnings<'_>) -> Vec<String> {
        let view = &self.plan.views[self.result.view];
        let measure = &view.measures[self.counted_measure(&self.plan).measure];
        let value = measure.value.iter().map(|(value, _)| value);
        let expressions = value.chain(&measure.rank).chain(&measure.filter).chain(&view.filter);
        let fields = &self.plan.sources[self.source].fields;
        let used = expressions.flat_map(Expression::inputs).map(|(slot, _)| fields[slot].name.as_str()).collect();
        let flagged = column.marks(0..rows).iter().filter(|mark| mark.has_inexact_input()).count();

        let counts =
            (0..rows).filter_map(|row| if let Value::Int(count) = column.value(row) { Some(count) } else { None });
        let operator = view.features[self.result.result].operator;
        let about_estimates = describe.about_estimates(operator, measure.exact_limits(), counts.max().unwrap_or(0));
        describe.about_flags(flagged, &used).into_iter().chain(about_estimates).collect()
    }
}

/// Refuses a statement about events that have not happened yet, which is usually a mistyped year.
fn check_is_past(time: Timestamp) -> anyhow::Result<()> {
    ensure!(time <= clock::wall(), "{time} is in the future, so its events cannot be complete; give an earlier time");
    Ok(())
}

impl LabelJob<'_> {
    /// Finds the mistakes that need no pass over the events.
    ///
    /// # Errors
    /// A name is taken, the spine lacks a join key, an input cannot be read twice, or the stated end is in the future.
    pub fn check(&self, plan: &Plan, spine: &Spine) -> anyhow::Result<()> {
        self.until.map(check_is_past).transpose().context("--labels-until")?;
        let mut taken = output::column_names(spine, TrainingResults::names(plan, spine));
        for label in self.labels {
            let name = &label.name;
            let added = [name.clone(), output::status_column(name)];
            ensure!(
                !added.iter().any(|it| taken.contains(it)),
                "--label {name}: another column has this name; choose a new one"
            );
            taken.extend(added);
            spine.key_columns(plan.reads().readable(label.result.view))?;
            if self.events.iter().any(|events| events.is_pipe(plan)) {
                bail!("a pipe cannot be read twice, which --label requires; save it as a file");
            }
        }
        Ok(())
    }

    /// # Errors
    /// As [`crate::build`], or the input has no events of a label's source.
    pub fn add_to(&self, set: &mut TrainingSet) -> anyhow::Result<()> {
        for label in self.labels {
            self.add(label, set).with_context(|| format!("the label `{}`", label.name))?;
        }
        Ok(())
    }

    fn add(&self, label: &TrainingLabel, set: &mut TrainingSet) -> anyhow::Result<()> {
        let TrainingLabel { name, confirmed, .. } = label;
        let source = &label.plan.sources[label.source];
        let starts = label.window_starts(&set.spine);
        let window = |start: Timestamp| start..start + label.window + source.allowed_lateness;
        let first_window = window(starts.iter().copied().min().unwrap_or(Timestamp::MAX));

        // The end comes first, so that the pass reads all that it promises. Waiting helps only for a window of the past.
        let awaited = if first_window.end < clock::wall() { first_window.end } else { Timestamp::MIN };
        let history_end = self.checks.await_history(&label.plan, self.events, label.source, awaited)?;
        let plan = Arc::new(StoredPast::read(&label.plan, self.events)?.apply(&label.plan, self.events)?);

        let mut warnings = Vec::new();
        // The rows of another spine may be events too, which would then predict themselves.
        if set.spine.event_source().is_none() {
            let probe = self.evaluate(label, &plan, set, &starts, Span::TICK)?;
            let ties: usize = probe.report.summary.views.iter().map(|view| view.just_after_event).sum();
            if ties > 0 {
                warnings.push(format!(
                    "in {ties} rows, the label `{name}` includes an event of `{}` at the same time as the row; if that is the row's own event, generate the rows with --spine-from",
                    source.name
                ));
            }
        }

        let TrainingSet { answers, report, .. } = self.evaluate(label, &plan, set, &starts, label.window)?;
        let stated_end = self.stated_end();
        let mut extent = SourceExtent::of(&plan, label.source, &report, history_end, stated_end);
        let no_events = || format!("there are no events of `{}`; add them with --events", source.name);
        let known = KnownTimes::new(&extent, stated_end, confirmed, &first_window).with_context(no_events)?;
        extent.doubts.extend(doubts::beside_silences(&report.counted_times, &known.silences));
        let is_known = |row: usize| known.of(&window(starts[row])) == WindowKnowledge::Known;
        let unknown = set.answers.add_label(name, answers, is_known);
        set.report.unknown_labels.push((name.clone(), unknown));

        warnings.extend(report.warnings);
        let describe = LabelWarnings {
            label: name,
            source: &source.name,
            root_source: &label.plan.sources[label.plan.sources.root_source(label.source)],
            extent: &extent,
            known: &known,
            confirmed,
        };
        let windows = starts.iter().map(|start| window(*start));
        if let Some(warning) = describe.about_silences(windows.clone()) {
            warnings.push(warning);
        } else if history_end.is_some_and(|end| end < awaited) {
            warnings.push(format!(
                "the label `{name}` is null in all rows, because the event history of `{}` does not reach the end of any window yet; use --wait 10m",
                source.name
            ));
        } else if unknown > 0 && unknown == starts.len() {
            warnings.push(format!(
                "the label `{name}` is null in all rows, because `{}` is not complete for {} after any of them; use older rows, a shorter window, or --labels-until",
                source.name, label.window
            ));
        }
        warnings.extend(describe.about_labelled_rows(windows));
        let dips = describe.dips();
        set.answers.flag_last_label(|row| dips.overlaps(&window(starts[row])));
        if let Some(column) = set.answers.labels().last() {
            warnings.extend(label.warnings_about_values(column, starts.len(), &describe));
        }
        warnings.retain(|warning| !set.report.warnings.contains(warning));
        set.report.warnings.extend(warnings);
        Ok(())
    }

    fn stated_end(&self) -> Option<StatedEnd> {
        let sources = BTreeSet::from_iter(self.labels.iter().map(|label| label.plan.sources.root_source(label.source)));
        Some(StatedEnd { time: self.until?, is_of_one_source: sources.len() == 1 })
    }

    /// Reads the feature of the label for each row of `set`, this long after the start of its window.
    fn evaluate(
        &self,
        label: &TrainingLabel,
        plan: &Arc<Plan>,
        set: &TrainingSet,
        starts: &[Timestamp],
        after: Span,
    ) -> anyhow::Result<TrainingSet> {
        // The mode ignores cutoffs. A token avoids the warning about rows after the last event, which are normal here.
        let row = |start: &Timestamp| SpineRow {
            as_of: *start + after,
            knowledge: VisibilityCutoff::Token(OffsetVector::default()),
            served: Box::default(),
        };
        let spine = set.spine.for_result(plan, label.result, starts.iter().map(row).collect())?;
        let options = TrainingOptions {
            known: TrainingMode::AsHappened,
            memory: self.options.memory.saturating_sub(set.spine.bytes() + set.answers.held_bytes()),
            ..self.options.clone().for_spine(&set.spine)
        };
        let Self { events, progress, .. } = *self;
        let purpose = JobPurpose::Label(label.counted_measure(plan));
        TrainingJob { plan, earlier: &[], events, options, progress, purpose }.run(spine)
    }
}
