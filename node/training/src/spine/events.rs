//! Makes a spine with one row for each event of a source, in a pass over the events before those of the training set.
//!
//! For events that are pushed one at a time in order of time, a row has the values that the push has returned.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context, anyhow, bail, ensure};
use arrow_array::{Array as _, ArrayRef, Int64Array, TimestampMicrosecondArray};
use arrow_schema::Field;
use featuregrid_actors::training::{
    EventCollector, EventOrder, EventPlace, EventRows, HistoryFacts, KeyBuckets, KeyFilter, QueryScope,
    TrainingHistory, TrainingMode, VisibilityCutoff,
};
use featuregrid_files::arrow;
use featuregrid_protocol::expression::{ResultType, ValueType};
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::plan::sink::SinkPlan;
use featuregrid_protocol::plan::{Plan, SourceKind};
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_protocol::value::Value;

use super::load::SpineOrigin;
use super::{AS_OF, Spine, SpineCells, SpineColumn, SpineRow};
use crate::TrainingOptions;
use crate::checks::HistoryChecks;
use crate::completeness::history_end;
use crate::derived::LookupSources;
use crate::events::{self, EventInput, EventSink, histories};
use crate::progress::TrainingProgress;
use crate::selection::FeatureSelection;
use crate::spill::TemporaryFile;

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum OwnEvent {
    /// The values at the time of the event, as `before` of a push.
    Exclude,
    /// The values a microsecond later, as `after` of a push.
    Include,
}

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

#[derive(Debug)]
pub(super) struct SpineEvents {
    source: SourceId,
    /// The arrival of each row's event in the other sources that have it, such as derived ones.
    arrivals: BTreeMap<SourceId, Vec<Timestamp>>,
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
        let mut spine = self.to_spine(plan, source, options.known, &rows)?;
        spine.origin.warnings.extend(warning);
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
            bail!("a pipe cannot be read twice, as --spine-from needs; save it as a file");
        }
        if let Some((from, until)) = self.from.zip(self.until) {
            ensure!(from < until, "--from {from} is not before --until {until}; exchange them");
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

    fn to_spine(self, plan: &Plan, source: SourceId, known: TrainingMode, rows: &EventRows) -> anyhow::Result<Spine> {
        let as_of = |event: EventPlace| match self.own_event {
            OwnEvent::Exclude => event.time,
            OwnEvent::Include => event.time + Span::TICK,
        };
        let arrays = arrays(plan, source, rows, as_of)?;
        let column_bytes: usize = arrays.iter().map(|(_, array)| array.get_array_memory_size()).sum();
        let columns = arrays.into_iter().map(|(name, array)| {
            let field = Arc::new(Field::new(&name, array.data_type().clone(), true));
            SpineColumn { name, cells: SpineCells::Arrow(field, vec![(0, array)]) }
        });

        let name = PathBuf::from(format!("the events of `{}`", self.source));
        let origin = SpineOrigin::named(name.clone(), rows.places().count());
        let mut spine = Spine::without_rows(name, origin, columns.collect());
        let row =
            |event| SpineRow { as_of: as_of(event), knowledge: VisibilityCutoff::Event(event), served: Box::default() };
        spine.rows = rows.places().map(row).collect();

        let mut arrivals = BTreeMap::new();
        for id in self.related_sources(plan, source, known)? {
            let missing = |event: EventPlace| {
                let name = &plan.sources[id].name;
                format!(
                    "the event history of `{name}` lacks the event of {}; add an earlier --until, or try again later",
                    event.time
                )
            };
            let of_rows = rows.places().map(|event| rows.arrival_in(id, event).with_context(|| missing(event)));
            arrivals.insert(id, of_rows.collect::<anyhow::Result<Vec<_>>>()?);
        }
        spine.bytes =
            column_bytes + spine.rows.len() * (size_of::<SpineRow>() + arrivals.len() * size_of::<Timestamp>());
        spine.events = Some(SpineEvents { source, arrivals });

        let invalid = rows.columns.iter().filter(|column| column.invalid > 0).map(|column| {
            format!(
                "{} values of the field `{}` are not {}, and are null in the rows",
                column.invalid, column.name, column.of
            )
        });
        spine.origin.warnings.extend(invalid);
        Ok(spine)
    }
}

/// The columns of the spine: the fields, followed by those that identify the event.
fn arrays(
    plan: &Plan,
    source: SourceId,
    rows: &EventRows,
    as_of: impl Fn(EventPlace) -> Timestamp,
) -> anyhow::Result<Vec<(String, ArrayRef)>> {
    let of_type =
        |of, values: Vec<&Value>| arrow::array(ResultType::Scalar(of), /* has_native_lists */ false, &values);
    let mut arrays = Vec::new();
    for (at, column) in rows.columns.iter().enumerate() {
        let values = rows.values(at);
        let array = match (column.is_key, column.of) {
            (true, ValueType::Int) if let Some(integers) = integer_keys(&values) => integers,
            (true, _) => of_type(ValueType::Text, values)?,
            (false, of) => of_type(of, values).with_context(|| format!("the field `{}`", column.name))?,
        };
        arrays.push((column.name.clone(), array));
    }

    let times = |time: &dyn Fn(EventPlace) -> Timestamp| -> ArrayRef {
        Arc::new(TimestampMicrosecondArray::from_iter_values(rows.places().map(|it| time(it).0)).with_timezone("UTC"))
    };
    let partitions = rows.places().map(|it| (!it.partition.is_import()).then(|| i64::from(it.partition.number())));
    let mut added: Vec<(&str, ArrayRef)> = vec![
        (SinkPlan::EVENT_TIMESTAMP, times(&|event| event.time)),
        (AS_OF, times(&as_of)),
        ("partition", Arc::new(partitions.collect::<Int64Array>())),
        ("offset", Arc::new(Int64Array::from_iter_values(rows.places().map(|it| it.offset as i64)))),
    ];
    if plan.sources[source].event_id.is_some() {
        added.insert(0, ("event_id", of_type(ValueType::Text, rows.ids())?));
    }
    for (name, array) in added {
        // A field keeps its name, because it may be a join key or a request value.
        let is_taken = rows.columns.iter().any(|column| column.name == name);
        arrays.push((if is_taken { format!("_{name}") } else { name.to_owned() }, array));
    }
    Ok(arrays)
}

/// `None` unless every key is the plain text of a whole number.
fn integer_keys(keys: &[&Value]) -> Option<ArrayRef> {
    let integers = keys.iter().map(|key| match key {
        Value::Text(text) => text.parse::<i64>().ok().filter(|int| int.to_string() == **text).map(Some),
        _ => Some(None),
    });
    Some(Arc::new(integers.collect::<Option<Int64Array>>()?))
}

impl Spine {
    /// The cutoff of a row in `source`, if the row's event has arrived there at another time than in its own source.
    pub(crate) fn cutoff_in_related_source(&self, row: usize, source: SourceId) -> Option<VisibilityCutoff> {
        let arrival = self.events.as_ref()?.arrivals.get(&source)?[row];
        let VisibilityCutoff::Event(event) = self.rows[row].knowledge else { return None };
        Some(VisibilityCutoff::Event(EventPlace { arrival, ..event }))
    }

    /// The source whose events the rows are.
    pub(crate) fn event_source(&self) -> Option<SourceId> {
        self.events.as_ref().map(|events| events.source)
    }
}
