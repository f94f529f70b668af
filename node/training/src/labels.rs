//! Adds labels to a training set. A label is a feature over the rolling window that *begins* at a row's time, such as
//! the chargebacks of a payment in the following 30 days.
//!
//! Each label is a further pass over the events, as happened, with a read at the end of its window. Until the source is
//! complete beyond that end, the label is null, because a 0 would pass for a known outcome.

use std::sync::Arc;

use anyhow::{Context, bail, ensure};
use featuregrid_actors::training::{TrainingMode, VisibilityCutoff};
use featuregrid_protocol::definition::DefinitionSet;
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::plan::{Plan, QualifiedName, ServiceResult, Window, WindowShift};
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::time::{Span, Timestamp};

use crate::completeness::history_end;
use crate::events::EventInput;
use crate::progress::TrainingProgress;
use crate::results::TrainingResults;
use crate::spine::{Spine, SpineRow};
use crate::{StoredPast, TrainingOptions, TrainingSet, build_with_progress, output};

/// A cluster counts a source as complete even if it gets no events. A longer silence than this gets a warning.
const SILENCE_MAX: Span = Span::seconds(86_400);

#[derive(Debug)]
pub struct TrainingLabel {
    name: String,
    /// The definitions, with an exact window for the label.
    plan: Plan,
    result: ServiceResult,
    source: SourceId,
    window: Span,
}

/// The labels of a training set, and what they are computed from.
pub struct LabelJob<'a> {
    pub labels: &'a [TrainingLabel],
    /// The time until which the events are complete, if the user has stated it.
    pub until: Option<Timestamp>,
    pub events: &'a [EventInput],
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

        let plan = definitions.plan_for_label(QualifiedName { view: &view.name, feature: &feature.name })?;
        Ok(Self { name: name.to_owned(), plan, result, source: view.source, window: span })
    }

    /// The end of the window of a row. In the source of the row's own event, the window begins after that event.
    fn window_end(&self, spine: &Spine, row: &SpineRow) -> Timestamp {
        let root = |source| self.plan.sources.root_source(source);
        let begin = match row.knowledge {
            VisibilityCutoff::Event(event) if spine.event_source().map(root) == Some(root(self.source)) => {
                event.time + Span::TICK
            }
            VisibilityCutoff::Event(event) => event.time,
            VisibilityCutoff::At(_) | VisibilityCutoff::Token(_) => row.as_of,
        };
        begin + self.window
    }
}

impl LabelJob<'_> {
    /// Finds the mistakes that need no pass over the events.
    ///
    /// # Errors
    /// A name is taken, the spine lacks a join key, or an input cannot be read twice.
    pub fn check(&self, plan: &Plan, spine: &Spine) -> anyhow::Result<()> {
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
                bail!("a pipe cannot be read twice, as --label needs; save it as a file");
            }
        }
        Ok(())
    }

    /// # Errors
    /// As [`build_with_progress`], or the input has no events of a label's source.
    pub fn add_to(&self, set: &mut TrainingSet) -> anyhow::Result<()> {
        for label in self.labels {
            self.add(label, set).with_context(|| format!("the label `{}`", label.name))?;
        }
        Ok(())
    }

    fn add(&self, label: &TrainingLabel, set: &mut TrainingSet) -> anyhow::Result<()> {
        let source = &label.plan.sources[label.source];
        // The end comes first, so that the pass reads all that it promises.
        let history_end = history_end(&label.plan, self.events, label.source)?;
        let plan = Arc::new(StoredPast::read(&label.plan, self.events)?.apply(&label.plan, self.events)?);

        let ends = Vec::from_iter(set.spine.rows.iter().map(|row| label.window_end(&set.spine, row)));
        // The mode ignores cutoffs. A token avoids the warning about rows after the last event, which are normal here.
        let row = |end: &Timestamp| SpineRow {
            as_of: *end,
            knowledge: VisibilityCutoff::Token(OffsetVector::default()),
            served: Box::default(),
        };
        let spine = set.spine.for_result(&plan, label.result, ends.iter().map(row).collect())?;
        let options = TrainingOptions {
            known: TrainingMode::AsHappened,
            memory: self.options.memory.saturating_sub(set.spine.bytes() + set.answers.held_bytes()),
            ..self.options.clone().for_spine(&set.spine)
        };
        let TrainingSet { answers, report, .. } =
            build_with_progress(&plan, &[], spine, self.events, options, self.progress)?;

        let newest = report
            .newest_events
            .get(&plan.sources.root_source(label.source))
            .max(report.newest_events.get(&label.source))
            .copied();
        let complete_until = match (self.until, history_end, newest) {
            (_, None, None) => bail!("there are no events of `{}`; add them with --events", source.name),
            (None, None, Some(newest)) => newest,
            (until, history_end, _) => until.into_iter().chain(history_end).min().unwrap_or(Timestamp::MIN),
        };
        let is_known = |end: Timestamp| end + source.allowed_lateness <= complete_until;
        let unknown = set.answers.add_label(&label.name, answers, |row| is_known(ends[row]));
        set.report.unknown_labels.push((label.name.clone(), unknown));

        let mut warnings = report.warnings;
        let is_after_events =
            |end: &&Timestamp| is_known(**end) && newest.is_none_or(|newest| **end > newest + SILENCE_MAX);
        let doubtful = ends.iter().filter(is_after_events).count();
        if doubtful > 0 && self.until.is_none() {
            warnings.push(format!(
                "in {doubtful} rows, the window of the label `{}` ends more than a day after the newest event of `{}`; if later events are missing, state their end with --labels-until",
                label.name, source.name
            ));
        }
        if unknown > 0 && unknown == ends.len() {
            warnings.push(format!(
                "the label `{}` is null in all rows, because `{}` is not complete for {} after any of them; use older rows, a shorter window, or --labels-until",
                label.name, source.name, label.window
            ));
        }
        warnings.retain(|warning| !set.report.warnings.contains(warning));
        set.report.warnings.extend(warnings);
        Ok(())
    }
}
