//! Makes a spine with one row for each event of a source, in a pass over the events before those of the training set.
//!
//! For events that are pushed one at a time in order of time, a row has the values that the push has returned.

use std::collections::BTreeSet;
use std::sync::Arc;

use anyhow::{Context, anyhow, bail, ensure};
use featuregrid_actors::training::{
    EventCollector, EventOrder, EventRows, HistoryFacts, KeyBuckets, KeyFilter, QueryScope, TrainingHistory,
    TrainingMode,
};
use featuregrid_protocol::expression::ValueType;
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::plan::{Plan, SourceKind};
use featuregrid_protocol::time::Timestamp;

use crate::TrainingOptions;
use crate::checks::HistoryChecks;
use crate::completeness::history_end;
use crate::derived::LookupSources;
use crate::events::{self, EventInput, EventSink, histories};
use crate::progress::TrainingProgress;
use crate::selection::FeatureSelection;
use crate::spill::TemporaryFile;
use crate::spine::{OwnEvent, Spine};

/// Which events become rows.
#[derive(Clone, Copy, Debug)]
pub struct EventSpine<'a> {
    pub source: &'a str,
    pub own_event: OwnEvent,
    pub from: Option<Timestamp>,
    pub until: Option<Timestamp>,
    pub condition: Option<&'a str>,
    pub selection: FeatureSelection<'a>,
    /// By default as known, unless no event has an arrival.
    pub known: Option<TrainingMode>,
    pub checks: HistoryChecks,
}

impl EventSpine<'_> {
    /// Returns the spine, and the mode in which its values must be computed. `plan` must have the past of the cluster.
    ///
    /// # Errors
    /// The source has no plain events, an input cannot be read twice, or the rows do not fit into memory.
    pub fn read(
        &self,
        plan: &Arc<Plan>,
        inputs: &[EventInput],
        options: &TrainingOptions,
        progress: &TrainingProgress,
    ) -> anyhow::Result<(Spine, TrainingMode)> {
        let source = self.find_source(plan, inputs)?;
        let warning = self.checks.await_events(plan, inputs, source, self.until)?;
        let end = history_end(plan, inputs, source)?.filter(|end| self.until.is_none() && *end > Timestamp::MIN);

        let usual = if histories(inputs).next().is_some() { TrainingMode::AsKnown } else { TrainingMode::AsHappened };
        let mut options = TrainingOptions { known: self.known.unwrap_or(usual), ..options.clone() };
        let (mut rows, facts) = self.collect(LookupSources { plan, inputs, options: &options, progress }, source)?;
        // Only the content of files tells whether they have arrivals.
        let mut event_sources = plan.sources.ids().filter(|id| !plan.sources.has_table_log(*id));
        let may_change_mode = self.known.is_none() && options.order != Some(EventOrder::Time);
        if may_change_mode
            && usual == TrainingMode::AsHappened
            && event_sources.any(|id| facts.first_applied_at(id).is_some())
        {
            options.known = TrainingMode::AsKnown;
            drop(rows);
            (rows, _) = self.collect(LookupSources { plan, inputs, options: &options, progress }, source)?;
        }

        // Without --until, the spine ends where the history stops being complete.
        if let Some(end) = end {
            rows.retain(|event| {
                event.time < end && (options.known == TrainingMode::AsHappened || event.arrival <= end)
            });
        }
        let related = self.related_sources(plan, source, options.known)?;
        let mut spine = Spine::of_events(plan, source, related, self.own_event, &rows)?;
        spine.add_warning(warning);
        Ok((spine.select(plan, self.selection)?, options.known))
    }

    fn find_source(&self, plan: &Plan, inputs: &[EventInput]) -> anyhow::Result<SourceId> {
        let name = self.source;
        let unknown = || format!("--spine-from: there is no source `{name}`; available: {}", plan.sources.names());
        let id = plan.sources.id_of(name).with_context(unknown)?;
        let root = &plan.sources[plan.sources.root_source(id)];
        if !matches!(root.kind, SourceKind::Events) || root.explode.is_some() {
            bail!(
                "--spine-from {name}: a record of a table, or of a source with `row_key` or `explode`, is not one event; use --spine"
            );
        }
        if inputs.iter().any(|input| input.is_pipe(plan)) {
            bail!("a pipe cannot be read twice, which --spine-from requires; save it as a file");
        }
        if let Some((from, until)) = self.from.zip(self.until) {
            ensure!(from < until, "--from {from} is not before --until {until}; swap them");
        }
        Ok(id)
    }

    /// The sources of the selected views that have the events of `source`, but may have got them at other times.
    fn related_sources(
        &self,
        plan: &Plan,
        source: SourceId,
        known: TrainingMode,
    ) -> anyhow::Result<BTreeSet<SourceId>> {
        if known == TrainingMode::AsHappened {
            return Ok(BTreeSet::new());
        }
        let mut reads = self.selection.resolve(plan)?.views;
        if reads.is_empty() {
            reads.extend(0..plan.views.len());
        }
        let sources = reads.into_iter().flat_map(|read| plan.reads().stored_views(read)).map(|view| view.source);
        let root = plan.sources.root_source(source);
        let is_recorded = |id: SourceId| plan.sources[id].past.derived.is_recorded;
        let related = sources.filter(|id| *id != source && plan.sources.root_source(*id) == root);
        Ok(related.filter(|id| is_recorded(*id) || is_recorded(source)).collect())
    }

    fn collect(&self, input: LookupSources<'_>, source: SourceId) -> anyhow::Result<(EventRows, HistoryFacts)> {
        let LookupSources { plan, inputs, options, progress } = input;
        let times = self.from.unwrap_or(Timestamp::MIN)..self.until.unwrap_or(Timestamp::MAX);
        let related = self.related_sources(plan, source, options.known)?;
        // An event may have arrived at any time, so the files are listed as if arrivals did not matter.
        let mut needed = QueryScope::new(TrainingMode::AsHappened);
        for id in related.iter().chain([&source]) {
            needed.reach(*id, times.start);
        }

        let mut collector = EventCollector::new(Arc::clone(plan), source, times, related);
        if let Some(text) = self.condition {
            let condition = collector.compile(text).map_err(|errors| anyhow!("--where: {errors}"))?;
            ensure!(condition.of == ValueType::Bool, "--where: `{text}` is {}; write a condition", condition.of);
            collector.set_condition(&condition);
        }

        // No key is queried, so the history keeps no rows.
        let buckets = Arc::new(TemporaryFile::default()).buckets(KeyBuckets::LOCAL, options.memory, 0);
        let scope = QueryScope::with_arrivals(options.known);
        let history = TrainingHistory::new(Arc::clone(plan), &scope, Some(KeyFilter::with_capacity(1)), buckets);
        let groups = events::list(plan, inputs, &needed, u64::MAX)?;
        let mut sink = EventSink::new(history, input.prepare(&needed, &groups)?, progress, |_, _| Ok(()));
        // The other half is for the growth of the lists, and for the columns that are made from them.
        sink.collect_rows(collector, options.memory / 2);
        events::read(plan, inputs, &groups, options, &mut sink)?;

        let rows = sink.take_collector().context("the rows are gone")?.finish();
        let (_, totals) = sink.finish()?;
        Ok((rows, totals.facts))
    }
}
