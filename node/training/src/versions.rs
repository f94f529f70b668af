//! Relates a training set to the control log: what its sources have from their past, and which rows of the spine were
//! served under other definitions, by their column `control_index`.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use anyhow::Context as _;
use featuregrid_actors::training::{ImportStages, import_of};
use featuregrid_archive::HistoryReader;
use featuregrid_protocol::definition;
use featuregrid_protocol::ids::{ControlIndex, Offset, SourceId};
use featuregrid_protocol::import::ImportedPast;
use featuregrid_protocol::plan::{DerivedPast, EarlierFormat, FeaturePlan, Plan, SourcePast, SourcePlan, ViewPlan};
use featuregrid_protocol::time::Timestamp;
use serde::{Deserialize, Serialize};

use crate::completeness::is_recorded;
use crate::events::{EventInput, histories, replaced_tables};
use crate::served_imports::ImportPass;
use crate::spine::Spine;
use crate::table_loads::TableLoads;

/// The number of rows for each control index whose sources or views differ from those of `plan`. Indexes that the store
/// does not have are left out: a copy of the history may lack the control log.
pub(crate) fn rows_of_other_definitions(
    plan: &Plan,
    spine: &Spine,
    reader: &HistoryReader,
) -> anyhow::Result<BTreeMap<u64, usize>> {
    let mut rows: BTreeMap<u64, usize> = BTreeMap::new();
    for index in spine.control_indexes().flatten() {
        *rows.entry(index.0).or_default() += 1;
    }
    let mut other = BTreeMap::new();
    for (index, count) in rows {
        // Entries are numbered without gaps, so no later one exists.
        let Some(entry) = reader.control_entry(ControlIndex(index))? else { break };
        let served = definition::compile(entry.change.definitions(), "the control log", None, plan.index);
        if !served.is_ok_and(|served| is_part_of(plan, &served)) {
            other.insert(index, count);
        }
    }
    Ok(other)
}

/// Whether `served` has the sources and views of `plan`. It may have more, such as those of other teams.
fn is_part_of(plan: &Plan, served: &Plan) -> bool {
    let is_served = |view: &ViewPlan| {
        served.view(&view.name).is_some_and(|it| *view == ViewPlan { source: view.source, ..it.clone() })
    };
    // The keys in its past depend on the other sources and entities.
    let has_source = |source: &SourcePlan| {
        served.sources.iter().any(|it| *source == SourcePlan { past: source.past.clone(), ..it.clone() })
    };
    plan.sources.iter().all(has_source)
        && plan.views.iter().all(is_served)
        && definition::redefined_results(plan, served).is_empty()
}

/// The number of rows that were served while a feature lacked events that it has in `plan`, as after `--from-now`.
pub(crate) fn rows_served_partial(plan: &Plan, spine: &Spine, reader: &HistoryReader) -> anyhow::Result<usize> {
    let Some(history) = reader.activations()? else { return Ok(0) };
    let reads = spine.reads(plan);
    let mut whole_from = BTreeMap::new();
    let mut is_partial = |index: ControlIndex, view: usize, as_of: Timestamp| {
        let view = &plan.views[view];
        let times: &Vec<Range<Timestamp>> = whole_from.entry((index, view.id)).or_insert_with(|| {
            let served = history.plan(index).and_then(|served| Some((served, served.view(&view.name)?)));
            let partial_times = |feature: &FeaturePlan| {
                let (served, then) = served?;
                let same = then.features.iter().find(|it| it.name == feature.name)?;
                // What its source lacked, it also lacks with the import of that time.
                let lacked = served.source_of(then).newest_missing(Timestamp::MIN);
                Some(same.whole_after(lacked)..served.whole_from(then, same))
            };
            view.features.iter().filter_map(partial_times).collect()
        });
        times.iter().any(|times| times.contains(&as_of))
    };
    let rows = spine.rows.iter().zip(spine.control_indexes()).filter_map(|(row, index)| Some((row, index?)));
    let partial = rows.filter(|(row, index)| {
        reads.iter().any(|(read, view)| row.query(*read).is_some_and(|(as_of, _)| is_partial(*index, *view, as_of)))
    });
    Ok(partial.count())
}

/// What the cluster knows of the past of each source. It is empty without an event history.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct StoredPast {
    sources: BTreeMap<SourceId, StoredSourcePast>,
    imports: BTreeMap<SourceId, ImportStages>,
    /// The last entry of the control log that is active.
    latest: Option<ControlIndex>,
    erasures: Option<ErasingPlan>,
}

/// Where the erasures are. Their digests are too many for a message to every task.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct ErasingPlan {
    /// Its number among the event histories.
    history: usize,
    index: ControlIndex,
}

/// Rows of the spine, and the plan with the imports that they were served with.
#[derive(Debug)]
pub struct EarlierPlan {
    pub(crate) plan: Arc<Plan>,
    pub(crate) rows: Vec<usize>,
}

/// The fields of [`SourcePast`] that a training set uses.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct StoredSourcePast {
    import: Option<ImportedPast>,
    newest_deleted: Timestamp,
    first_load_end: Option<Offset>,
    versions_from: Timestamp,
    unserved_stages: BTreeSet<ControlIndex>,
    backlog_ends: BTreeMap<u32, Offset>,
    earlier_formats: Vec<EarlierFormat>,
    derived: DerivedPast,
}

impl StoredPast {
    /// # Errors
    /// The store does not answer, or an entry is damaged.
    pub fn read(plan: &Plan, events: &[EventInput]) -> anyhow::Result<Self> {
        let mut past = Self::default();
        for (number, reader) in histories(events).enumerate() {
            let Some(history) = reader.activations()? else { continue };
            past.latest = Some(history.latest().index);
            if !history.latest().plan.erasures.is_empty() {
                past.erasures = Some(ErasingPlan { history: number, index: history.latest().index });
            }
            let loads = TableLoads::read(plan, reader, &replaced_tables(plan, events))?;
            let mut backlog = reader.first_backlog()?;
            for (served_id, served) in (0..).map(SourceId).zip(&history.latest().plan.sources) {
                let Some(id) = plan.source_id(&served.name) else { continue };
                let is_as_served = events.len() == 1 && plan.sources[usize::from(id.0)].format == served.format;
                let stored = StoredSourcePast {
                    import: served.past.import.clone(),
                    newest_deleted: served.past.newest_deleted,
                    first_load_end: loads.first_load_end(id),
                    versions_from: loads.versions_from(plan, id),
                    unserved_stages: served.past.unserved_stages.clone(),
                    backlog_ends: backlog.sources.remove(&served.name).unwrap_or_default(),
                    earlier_formats: if is_as_served { history.earlier_formats(served_id) } else { Vec::new() },
                    derived: if events.len() == 1 {
                        recorded_past(plan, id, &history.latest().plan)
                    } else {
                        DerivedPast::default()
                    },
                };
                past.sources.insert(id, stored);
            }
            for (id, source) in (0..).map(SourceId).zip(&plan.sources) {
                past.imports.insert(id, ImportStages::of(history, source.import_name()));
            }
        }
        Ok(past)
    }

    /// `plan` with this past, and so with partial coverage where its topics had deleted records.
    ///
    /// # Errors
    /// As [`Self::read`].
    pub fn apply(&self, plan: &Plan, events: &[EventInput]) -> anyhow::Result<Plan> {
        let mut plan = self.apply_without_erasures(plan);
        let Some(ErasingPlan { history, index }) = self.erasures else { return Ok(plan) };
        let activations = histories(events).nth(history).map(HistoryReader::activations).transpose()?.flatten();
        let served = activations.and_then(|it| it.plan(index));
        plan.adopt_erasures(served.context("the control log with the erasures is gone")?);
        // The offsets in a file are not those of the cluster.
        let of_files = BTreeSet::from_iter(events.iter().filter_map(|input| input.source(&plan)));
        for at in 0..plan.sources.len() {
            if of_files.contains(&plan.root_source(SourceId(at as u16))) {
                plan.sources[at].past.keys.log = None;
            }
        }
        Ok(plan)
    }

    /// For a step that decodes no records. It needs no store.
    pub(crate) fn apply_without_erasures(&self, plan: &Plan) -> Plan {
        let mut plan = plan.clone();
        for (id, stored) in &self.sources {
            let StoredSourcePast {
                import,
                newest_deleted,
                first_load_end,
                versions_from,
                unserved_stages,
                backlog_ends,
                earlier_formats,
                derived,
            } = stored.clone();
            let past = &mut plan.sources[usize::from(id.0)].past;
            *past = SourcePast {
                import,
                newest_deleted,
                first_load_end,
                versions_from,
                unserved_stages,
                backlog_ends,
                earlier_formats,
                derived,
                ..past.clone()
            };
        }
        if !self.sources.is_empty() {
            plan.inherit_pasts();
            plan.cover_from_start();
        }
        plan
    }

    /// Lets each row with a token and a control index see the imported rows that its reply has seen. If these were
    /// replaced, it must be in one of the `passes`.
    pub fn limit_tokens(&self, spine: &mut Spine, passes: &[ImportPass]) {
        let indexes: Vec<Option<ControlIndex>> = spine.control_indexes().collect();
        for (number, (row, index)) in spine.rows.iter_mut().zip(indexes).enumerate() {
            let Some(index) = index.filter(|index| Some(*index) <= self.latest) else { continue };
            let pass = passes.iter().find(|pass| pass.rows.binary_search(&number).is_ok());
            for (source, stages) in &self.imports {
                let has_pass = pass.is_some_and(|pass| pass.entries.contains_key(source));
                if let Some(served) = stages.served_at(index).filter(|it| it.replaced_at.is_none() || has_pass) {
                    row.see_imported_rows(*source, served.rows);
                }
            }
        }
    }
}

impl EarlierPlan {
    /// `plan` has the present past.
    ///
    /// # Errors
    /// As [`StoredPast::read`].
    pub fn of(pass: ImportPass, plan: &Plan, events: &[EventInput]) -> anyhow::Result<Self> {
        let mut plan = plan.clone();
        for reader in histories(events) {
            let Some(history) = reader.activations()? else { continue };
            for (id, index) in &pass.entries {
                let Some(then) = history.plan(*index) else { continue };
                let root = plan.root_source(*id);
                let source = &mut plan.sources[usize::from(root.0)];
                source.past.import = import_of(then, &source.name).cloned();
                for derived in plan.derived_sources() {
                    if plan.root_source(derived) == root && events.len() == 1 {
                        plan.sources[usize::from(derived.0)].past.derived = recorded_past(&plan, derived, then);
                    }
                }
            }
        }
        plan.inherit_pasts();
        plan.cover_from_start();
        Ok(Self { plan: Arc::new(plan), rows: pass.rows })
    }
}

/// The start and the fill of a derived source under `served`, if its lookups can be used.
fn recorded_past(plan: &Plan, id: SourceId, served: &Plan) -> DerivedPast {
    let known = served.source_id(&plan.sources[usize::from(id.0)].name).and_then(|id| served.source(id));
    let known = known.filter(|_| is_recorded(plan, id, served));
    known.map(|known| DerivedPast { is_recorded: true, ..known.past.derived.clone() }).unwrap_or_default()
}
