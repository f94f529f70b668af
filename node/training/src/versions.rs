//! Relates a training set to a cluster's control log, the numbered changes of its definitions.
//!
//! A plan that is compiled from files does not include the cluster's imports, erasures, table loads and deleted
//! records. `StoredPast` reads these facts and adds them to the plan. This file also counts the spine rows that,
//! according to their column `control_index`, were served under other definitions or with partial coverage.
//!
//! The spine is the table of requested keys and times. `plan` is always the training set's own plan, and `served` one
//! of the cluster. A feature has partial coverage while its window reaches events that are missing.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use anyhow::Context as _;
use featuregrid_actors::ownership::control::ActivationHistory;
use featuregrid_actors::training::{ImportStages, import_of};
use featuregrid_archive::HistoryReader;
use featuregrid_protocol::definition;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::{ControlIndex, Offset, SourceId};
use featuregrid_protocol::import::ImportedPast;
use featuregrid_protocol::plan::{
    ConfirmedSnapshots, DerivedPast, EarlierFormat, FeaturePlan, KnownVersions, LostRows, Plan, SourceGap, SourcePast,
    SourcePlan, SourceStream, ViewPlan,
};
use featuregrid_protocol::time::Timestamp;
use serde::{Deserialize, Serialize};

use crate::completeness::{copied_topics, is_recorded};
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
        let is_replaced =
            reader.activations()?.is_some_and(|history| has_replaced_source(plan, history, ControlIndex(index)));
        if is_replaced || !served.is_ok_and(|served| is_part_of(plan, &served)) {
            other.insert(index, count);
        }
    }
    Ok(other)
}

/// Whether a source of `plan` was removed and added again after entry `index`, whose offsets are then of another log.
fn has_replaced_source(plan: &Plan, history: &ActivationHistory, index: ControlIndex) -> bool {
    let Some(served) = history.plan(index) else { return false };
    let latest = &history.latest().plan;
    plan.sources.iter().any(|source| served.sources.id_of(&source.name) != latest.sources.id_of(&source.name))
}

/// Whether `served` has the sources and views of `plan`. It may have more, such as those of other teams.
fn is_part_of(plan: &Plan, served: &Plan) -> bool {
    // Ignore the source id, which depends on the order in which sources were added.
    let is_served = |view: &ViewPlan| {
        served.view(&view.name).is_some_and(|other| *view == ViewPlan { source: view.source, ..other.clone() })
    };
    // Ignore `past`, because the keys in it depend on the other sources and entities.
    let has_source = |source: &SourcePlan| {
        served.sources.iter().any(|other| *source == SourcePlan { past: source.past.clone(), ..other.clone() })
    };
    plan.sources.iter().all(has_source)
        && plan.views.iter().all(is_served)
        && definition::redefined_results(plan, served).is_empty()
}

/// The number of rows that were served while a feature lacked events that it has in `plan`, as after `--from-now`.
pub(crate) fn rows_served_partial(plan: &Plan, spine: &Spine, reader: &HistoryReader) -> anyhow::Result<usize> {
    let Some(history) = reader.activations()? else { return Ok(0) };
    let reads = spine.reads(plan);

    let mut cache = BTreeMap::new();
    let mut partial_rows = 0;
    for (row, index) in spine.rows.iter().zip(spine.control_indexes()) {
        let Some(index) = index else { continue };
        for (read, view) in &reads {
            let Some((as_of, _)) = row.query(*read) else { continue };
            let view = &plan.views[*view];
            let periods: &Vec<Range<Timestamp>> = cache
                .entry((index, view.id))
                .or_insert_with(|| history.plan(index).map(|served| partial_periods(view, served)).unwrap_or_default());
            if periods.iter().any(|period| period.contains(&as_of)) {
                partial_rows += 1;
                break;
            }
        }
    }
    Ok(partial_rows)
}

/// The number of rows that were served while a backfill, which later succeeded, was loading one of their tables. The
/// offsets of such a row may cover staged records, which were loaded but still hidden from reads.
pub(crate) fn rows_served_while_staged(plan: &Plan, spine: &Spine, reader: &HistoryReader) -> anyhow::Result<usize> {
    let Some(history) = reader.activations()? else { return Ok(0) };
    let reads = spine.reads(plan);
    let is_read = |name: &str| reads.iter().any(|(_, view)| plan.views[*view].name == name);
    let was_staging = |index: &ControlIndex| {
        let Some(served) = history.plan(*index) else { return false };
        let Some(backfill) = served.backfill() else { return false };
        history.latest().plan.backfills.has_switched(backfill.index)
            && backfill.views.iter().any(|view| view.table.is_some() && is_read(&view.name))
    };
    Ok(spine.control_indexes().flatten().filter(was_staging).count())
}

/// For each feature of `view`, the evaluation times at which it was partial under `served` but is complete here.
///
/// For example, a feature with a window of 1h was added at 12:00 without a backfill. The cluster served partial values
/// until about 13:00, while the training set computes them from the whole history.
fn partial_periods(view: &ViewPlan, served: &Plan) -> Vec<Range<Timestamp>> {
    let Some(served_view) = served.view(&view.name) else { return Vec::new() };
    let period = |feature: &FeaturePlan| {
        let same = served_view.features.iter().find(|other| other.name == feature.name)?;
        // Events that the source itself lacked are missing here too, because the import of that time is used.
        let lacked = served.source_of(served_view).newest_missing(Timestamp::MIN);
        let complete_here = same.whole_after(lacked);
        let complete_in_cluster = served.feature_coverage().whole_from(served_view, same);
        Some(complete_here..complete_in_cluster)
    };
    view.features.iter().filter_map(period).collect()
}

/// What the cluster has recorded about the past of each source. Empty if the input has no event history.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct StoredPast {
    sources: BTreeMap<SourceId, StoredSourcePast>,
    /// See [`SourcePast::copied_until`].
    copied_until: BTreeMap<SourceId, Timestamp>,
    /// Which import each source had at each control index.
    imports: BTreeMap<SourceId, ImportStages>,
    /// The last entry of the control log that is active.
    latest: Option<ControlIndex>,
    erasures: Option<ErasingPlan>,
}

/// A reference to the plan that has the erasures, whose key digests are too many to send to every task.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct ErasingPlan {
    /// The index among the event histories of the input.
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
    /// See [`SourcePlan::stored_name`].
    stored_name: Option<String>,
    gaps: Vec<SourceGap>,
    /// The past events that were uploaded from files.
    import: Option<ImportedPast>,
    /// An upper bound on the times of the events that the topic had deleted before the source was added.
    newest_deleted: Timestamp,
    lost_rows: Option<LostRows>,
    snapshots: ConfirmedSnapshots,
    /// The offset after the first load of a table.
    first_load_end: Option<Offset>,
    /// The time of the first load of a source with `row_key`.
    versions_from: Timestamp,
    known_versions: Option<KnownVersions>,
    /// The backfills that loaded records into a table, but whose definitions are not served.
    unserved_stages: BTreeSet<ControlIndex>,
    /// The end of each partition at the cluster's first start.
    backlog_ends: BTreeMap<u32, Offset>,
    earlier_formats: Vec<EarlierFormat>,
    /// Which records the cluster has read before it began to flag undecided filters.
    unflagged: UnflaggedRecords,
    /// For a derived source, where its log begins and where its past lookups are stored.
    derived: DerivedPast,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct UnflaggedRecords {
    until: Option<Timestamp>,
    import_rows: u64,
    ends: BTreeMap<u32, Offset>,
}

impl UnflaggedRecords {
    fn of(history: &ActivationHistory, id: SourceId, served: &SourcePlan) -> Self {
        if served.level < FormatLevel::UNDECIDED_FILTERS {
            Self { until: Some(Timestamp::MAX), ..Self::default() }
        } else if served.has_row_key() {
            // A changing row is retracted by the rule of its own load time, so offsets do not decide there.
            Self { until: served.past.unflagged_until, ..Self::default() }
        } else {
            let ends = history.upgrade_offsets(id, FormatLevel::UNDECIDED_FILTERS);
            Self { until: None, import_rows: unflagged_import_rows(served), ends }
        }
    }
}

fn unflagged_import_rows(served: &SourcePlan) -> u64 {
    if served.level < FormatLevel::UNDECIDED_FILTERS { u64::MAX } else { served.past.unflagged_import_rows }
}

impl StoredPast {
    /// # Errors
    /// The store does not answer, or an entry is damaged.
    pub fn read(plan: &Plan, events: &[EventInput]) -> anyhow::Result<Self> {
        let mut past = Self::default();
        for (number, reader) in histories(events).enumerate() {
            // This comes first, so that all later reads of the store include what it promises.
            for (source, time) in copied_topics(plan, reader, &replaced_tables(plan, events))? {
                past.copied_until.entry(source).and_modify(|other| *other = time.min(*other)).or_insert(time);
            }

            let Some(history) = reader.activations()? else { continue };
            past.latest = Some(history.latest().index);
            if !history.latest().plan.erasures.is_empty() {
                past.erasures = Some(ErasingPlan { history: number, index: history.latest().index });
            }

            let loads = TableLoads::read(plan, reader, &replaced_tables(plan, events))?;
            let mut backlog = reader.first_backlog()?;
            let cluster = &history.latest().plan.sources;
            for (id, source) in plan.sources.with_ids() {
                let Some(served_id) = cluster.id_of(&source.name) else { continue };
                let served = &cluster[served_id];
                // The cluster's earlier formats and recorded lookups are only used if its history is the only input.
                let is_only_input = events.len() == 1;
                let is_as_served = is_only_input && plan.sources[id].format == served.format;
                let stored = StoredSourcePast {
                    stored_name: served.stream().stored_name.clone(),
                    gaps: served.stream().gaps.clone(),
                    import: served.past.import.clone(),
                    newest_deleted: served.past.newest_deleted,
                    // Files that replace the history have no first load, and may have all rows.
                    lost_rows: served.past.lost_rows.filter(|_| loads.first_load_end(id).is_some()),
                    snapshots: served.past.snapshots,
                    first_load_end: loads.first_load_end(id),
                    versions_from: loads.versions_from(plan, id),
                    known_versions: loads.known_versions(id),
                    unserved_stages: served.past.unserved_stages.clone(),
                    backlog_ends: backlog.sources.remove(served.stored_name()).unwrap_or_default(),
                    earlier_formats: if is_as_served { history.earlier_formats(served_id) } else { Vec::new() },
                    unflagged: if is_only_input {
                        UnflaggedRecords::of(history, served_id, served)
                    } else {
                        UnflaggedRecords::default()
                    },
                    derived: if is_only_input {
                        recorded_past(plan, id, &history.latest().plan)
                    } else {
                        DerivedPast::default()
                    },
                };
                past.sources.insert(id, stored);
            }

            for (id, source) in plan.sources.with_ids() {
                past.imports.insert(id, ImportStages::of(history, cluster.stored_name(source.root_name())));
            }
        }
        Ok(past)
    }

    /// Returns `plan` with this past. Features then have partial coverage where their topics had deleted records.
    ///
    /// # Errors
    /// As [`Self::read`].
    pub fn apply(&self, plan: &Plan, events: &[EventInput]) -> anyhow::Result<Plan> {
        let mut plan = self.apply_without_erasures(plan);
        let Some(ErasingPlan { history, index }) = self.erasures else { return Ok(plan) };
        let activations = match histories(events).nth(history) {
            Some(reader) => reader.activations()?,
            None => None,
        };
        let served = activations.and_then(|activations| activations.plan(index));
        plan.adopt_erasures(served.context("the control log with the erasures is gone")?);

        // `keys.log` names the cluster's source whose offsets the records have. Records from files have other offsets,
        // so clear the field to prevent erasures from being matched by offset.
        let of_files = BTreeSet::from_iter(events.iter().filter_map(|input| input.source(&plan)));
        for at in 0..plan.sources.len() {
            if of_files.contains(&plan.sources.root_source(SourceId(at as u16))) {
                plan.sources[at].past.keys.log = None;
            }
        }
        Ok(plan)
    }

    /// Like `apply`, but needs no access to the store. Sufficient for a step that decodes no records.
    pub(crate) fn apply_without_erasures(&self, plan: &Plan) -> Plan {
        let mut plan = plan.clone();
        for (id, stored) in &self.sources {
            let StoredSourcePast {
                stored_name,
                gaps,
                import,
                newest_deleted,
                lost_rows,
                snapshots,
                first_load_end,
                versions_from,
                known_versions,
                unserved_stages,
                backlog_ends,
                earlier_formats,
                unflagged,
                derived,
            } = stored.clone();
            let past = &mut plan.sources[*id].past;
            *past = SourcePast {
                import,
                newest_deleted,
                lost_rows,
                snapshots,
                first_load_end,
                versions_from,
                known_versions,
                unserved_stages,
                backlog_ends,
                earlier_formats,
                unflagged_until: unflagged.until,
                unflagged_import_rows: unflagged.import_rows,
                unflagged_ends: unflagged.ends,
                derived,
                stream: Arc::new(SourceStream { stored_name, gaps, ..SourceStream::default() }),
                ..past.clone()
            };
        }

        for (id, time) in &self.copied_until {
            plan.sources[*id].past.copied_until = Some(*time);
        }

        if !self.sources.is_empty() {
            // Pass the new facts on to derived sources, and recompute which events the features lack.
            plan.inherit_pasts();
            plan.cover_from_start();
        }
        plan
    }

    /// Lets each spine row see only the imported events that were visible when the row was served. This concerns the
    /// rows with a control index and a *token* (the offsets that the read saw).
    ///
    /// The limit is a count, such as "the first 1,000 imported events". The count stays valid when the import is
    /// extended, but not when the import is replaced. After a replacement, a spine row is therefore limited only if one
    /// of the `passes` computes the row with its earlier import.
    pub fn limit_tokens(&self, spine: &mut Spine, passes: &[ImportPass]) {
        let Some(latest) = self.latest else { return };
        let indexes: Vec<Option<ControlIndex>> = spine.control_indexes().collect();
        for (number, (row, index)) in spine.rows.iter_mut().zip(indexes).enumerate() {
            let Some(index) = index.filter(|index| *index <= latest) else { continue };
            let pass = passes.iter().find(|pass| pass.rows.binary_search(&number).is_ok());
            for (source, stages) in &self.imports {
                let uses_earlier_import = pass.is_some_and(|pass| pass.entries.contains_key(source));
                let Some(served) = stages.served_at(index) else { continue };
                if served.replaced_at.is_none() || uses_earlier_import {
                    row.see_imported_rows(*source, served.rows);
                }
            }
        }
    }
}

impl EarlierPlan {
    /// Derives the plan of `pass` from `plan`, to which the present `StoredPast` has been applied.
    ///
    /// # Errors
    /// As [`StoredPast::read`].
    pub fn of(pass: ImportPass, plan: &Plan, events: &[EventInput]) -> anyhow::Result<Self> {
        let mut plan = plan.clone();
        for reader in histories(events) {
            let Some(history) = reader.activations()? else { continue };
            // Each entry names a source, and the last control index before its import was replaced. Restore the import
            // of that time, and the lookups that were recorded for it.
            for (id, index) in &pass.entries {
                let Some(served) = history.plan(*index) else { continue };
                let root = plan.sources.root_source(*id);
                let source = &mut plan.sources[root];
                source.past.import = import_of(served, source.stored_name()).cloned();
                let served_source = served.sources.iter().find(|served| served.stored_name() == source.stored_name());
                source.past.unflagged_import_rows = served_source.map_or(0, unflagged_import_rows);
                for derived in plan.derivations().derived_sources() {
                    if plan.sources.root_source(derived) == root && events.len() == 1 {
                        plan.sources[derived].past.derived = recorded_past(&plan, derived, served);
                    }
                }
            }
        }

        // Pass the earlier imports on to derived sources, and recompute which events the features lack.
        plan.inherit_pasts();
        plan.cover_from_start();
        Ok(Self { plan: Arc::new(plan), rows: pass.rows })
    }
}

/// Where the cluster has stored the looked-up values of a derived source. Empty if they do not match `plan`.
fn recorded_past(plan: &Plan, id: SourceId, served: &Plan) -> DerivedPast {
    match served.sources.id_of(&plan.sources[id].name).and_then(|served_id| served.source(served_id)) {
        Some(source) if is_recorded(plan, id, served) => {
            DerivedPast { is_recorded: true, ..source.past.derived.clone() }
        }
        _ => DerivedPast::default(),
    }
}
