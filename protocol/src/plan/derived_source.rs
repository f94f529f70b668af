//! Derived sources, which enrich each event of a parent source with values from tables or views
//! (docs/internals/protocols.md, section L).
//!
//! A *loader* performs the lookups for live events. The enriched records go to the *derived log*, which has the
//! partition numbers and offsets of the parent. For past events, a *fill* computes the lookups during a backfill.
//!
//! Each looked-up result is an *input*, and adds two fields to those of the parent. One field is the value. The other
//! is a *mark*, which is set if the value is approximate or was found late. A *slot* is the index of a field:
//!
//! ```text
//! slot    0  1  2     3         4        5         6
//! field   inherited   value 0   mark 0   value 1   mark 1
//! ```
//!
//! `root_source` returns the parent of a derived source. `enabled(Mutation::..)` guards a deliberate bug, and is false
//! outside the simulator.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{FeaturePlan, FieldSlot, FormulaInput, JoinKey, Plan, SourceList, SourcePlan, ViewPlan};
use crate::expression::Expression;
use crate::ids::{ControlIndex, LookupId, PartitionId, SourceId, ViewId};
use crate::mutations::{Mutation, enabled};
use crate::position::{ActivationPoint, LogCursor, OffsetVector};
use crate::time::Span;

/// The settings that only a derived source has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DerivedPlan {
    pub parent: SourceId,
    pub parent_name: String,
    /// The number of leading fields that are inherited from the parent.
    pub inherited: usize,
    /// The interval at which the loader appends a file (a segment) to each partition of the derived log.
    pub every: Span,
    /// The lookups in dependency order: each follows the lookups whose results it needs.
    pub lookups: Vec<LookupPlan>,
    /// The results that are used from all lookups, in the order of `lookups`.
    pub inputs: Vec<LookupInput>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LookupPlan {
    pub name: String,
    /// The name of a feature view or a table. The plan may lack the view if the definitions in force do not declare the
    /// derived source.
    pub view: String,
    /// The key to look up, with its parts in the order of the view's join keys.
    pub key: Vec<JoinKey>,
    /// The request values that its results need, by name.
    pub request: BTreeMap<String, Expression>,
    /// After how long a lookup that finds nothing is repeated.
    pub wait: Span,
    /// Whether an event from before a table's known versions gets the row of the table's first load.
    pub backdate: bool,
}

/// A result of a lookup that a field or a key uses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LookupInput {
    pub id: LookupId,
    /// Index into [`DerivedPlan::lookups`].
    pub lookup: usize,
    pub result: String,
    /// The slot of the value. The next slot holds the name of the value's mark, if the value is approximate.
    pub slot: FieldSlot,
}

/// What a derived source carries over from earlier control entries (the numbered changes of a cluster).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DerivedPast {
    /// Where the derived log begins, by partition number. Earlier records are only in the parent's history.
    pub start: BTreeMap<u32, LogCursor>,
    /// The control entry that began the source's latest fill.
    pub fill: Option<ControlIndex>,
    /// Whether a training set uses the lookups that the cluster recorded, instead of computing them.
    pub is_recorded: bool,
    /// For a training set, the [`ViewPlan::doubt_counters`] that its records have raised. These count the events that
    /// an approximate lookup may have assigned to the wrong entity. A source with `row_key` uses this field too, for
    /// its rows with an unknown join key or event time.
    pub doubts: BTreeSet<ViewId>,
}

impl DerivedPast {
    /// A counter id that belongs to no view. A training set uses it to count the events whose recorded lookups are
    /// approximate and await recomputation.
    pub const MARKED_EVENTS: ViewId = ViewId(0);

    #[must_use]
    pub fn start_of(&self, partition: PartitionId) -> LogCursor {
        self.start.get(&partition.number()).copied().unwrap_or(LogCursor::start(0))
    }
}

impl JoinKey {
    /// The fields that the key is computed from.
    #[must_use]
    pub fn slots(&self) -> Vec<FieldSlot> {
        match self {
            Self::Field(slot) => vec![*slot],
            Self::Computed(key) => key.inputs().into_iter().map(|(slot, _)| slot).collect(),
        }
    }
}

impl LookupPlan {
    /// The fields that the lookup's key and request values are computed from.
    #[must_use]
    pub fn slots(&self) -> BTreeSet<FieldSlot> {
        let request = self.request.values().flat_map(Expression::inputs).map(|(slot, _)| slot);
        self.key.iter().flat_map(JoinKey::slots).chain(request).collect()
    }
}

impl DerivedPlan {
    /// The index of the input that has its value or its mark in a slot.
    #[must_use]
    pub fn input_at(&self, slot: FieldSlot) -> Option<usize> {
        let input = slot.checked_sub(self.inherited)? / 2;
        (input < self.inputs.len()).then_some(input)
    }

    /// The indexes of the inputs that must be known before a lookup is read.
    #[must_use]
    pub fn needs(&self, lookup: usize) -> Vec<usize> {
        self.lookups[lookup].slots().into_iter().filter_map(|slot| self.input_at(slot)).collect()
    }

    #[must_use]
    pub fn has_input(&self, id: LookupId) -> bool {
        self.inputs.iter().any(|input| input.id == id)
    }

    /// The inputs that a measure (an aggregated value with its filter) depends on. Measure 0 counts all rows of the
    /// view, so its inputs are those of the view's key and filter.
    #[must_use]
    pub fn inputs_of_measure(&self, view: &ViewPlan, measure: usize) -> Vec<&LookupInput> {
        // A measure that uses lookups has a companion measure, whose filter tests the marks of exactly these inputs.
        let Some(companion) = view.measures[measure].marks else { return Vec::new() };
        let Some(filter) = &view.measures[companion].filter else { return Vec::new() };

        let indexes = filter.inputs().into_iter().filter_map(|(slot, _)| self.input_at(slot));
        indexes.map(|index| &self.inputs[index]).collect()
    }

    /// The inputs that any feature of a view depends on, perhaps with repeats.
    pub fn inputs_of_view<'p>(&'p self, view: &'p ViewPlan) -> impl Iterator<Item = &'p LookupInput> {
        (0..view.measures.len()).flat_map(|measure| self.inputs_of_measure(view, measure))
    }
}

impl SourcePlan {
    /// The source name under which imports are stored. A derived source shares the imports of its parent.
    #[must_use]
    pub fn import_name(&self) -> &str {
        match self.derived() {
            Some(derived) => self.stream().stored_parent.as_deref().unwrap_or(&derived.parent_name),
            None => self.stored_name(),
        }
    }

    /// The name of a derived source's parent, or else of the source itself.
    #[must_use]
    pub fn root_name(&self) -> &str {
        self.derived().map_or(&self.name, |derived| &derived.parent_name)
    }

    /// The number of fields that are read from the record rather than looked up.
    #[must_use]
    pub fn record_fields(&self) -> usize {
        self.derived().map_or(self.fields.len(), |derived| derived.inherited)
    }

    /// Whether a training set feeds this source with the records of its parent. Such records are counted only for the
    /// parent.
    #[must_use]
    pub fn repeats_parent(&self) -> bool {
        self.is_derived() && !self.past.derived.is_recorded
    }

    /// Checks that a command may give events to this source.
    ///
    /// # Errors
    /// Fails if the source is derived. The message names the parent.
    pub fn require_own_events(&self) -> Result<(), String> {
        let Some(DerivedPlan { parent_name: parent, .. }) = self.derived() else { return Ok(()) };
        Err(format!("`{}` is derived from `{parent}`, and gets all its events from there; use `{parent}`", self.name))
    }
}

impl ViewPlan {
    /// Whether another version of this view has the same rows, and aggregates them in the same ladders.
    #[must_use]
    pub fn has_state_of(&self, other: &Self) -> bool {
        let measure_ids = self.measures.iter().map(|measure| measure.id);
        self.ladders == other.ladders && measure_ids.eq(other.measures.iter().map(|measure| measure.id))
    }

    #[must_use]
    pub fn uses_lookups(&self) -> bool {
        self.measures.iter().any(|measure| measure.marks.is_some())
    }

    /// Returns `result` itself, followed by all its direct and indirect inputs.
    #[must_use]
    pub fn formula_inputs(&self, result: usize) -> Vec<FormulaInput> {
        // A breadth-first search in which `found` is also the queue: the entries from `next` on are still to be
        // expanded.
        let mut found = vec![result];
        let mut next = 0;
        while let Some(input) = found.get(next) {
            // Inputs are numbered: features, derived features, request values. Only derived features have inputs.
            if let Some(derived_index) = input.checked_sub(self.features.len())
                && let Some(feature) = self.derived.get(derived_index)
            {
                let used = feature.formula.inputs().into_iter().map(|(number, _)| number);
                let unseen: Vec<usize> = used.filter(|number| !found.contains(number)).collect();
                found.extend(unseen);
            }
            next += 1;
        }

        // The results of a table are its fields, which `formula_input` would take for request values.
        let resolve = |at| if self.table.is_some() { FormulaInput::Result(at) } else { self.formula_input(at) };
        found.into_iter().map(resolve).collect()
    }

    /// The features that a result is computed from; none for a table.
    pub fn features_behind(&self, result: usize) -> impl Iterator<Item = &FeaturePlan> {
        self.formula_inputs(result).into_iter().filter_map(|input| match input {
            FormulaInput::Result(result) => self.features.get(result),
            FormulaInput::Request(_) => None,
        })
    }
}

impl Plan {
    /// Updates the `past` of each derived source from its parent. The `past` holds the facts that the definitions do
    /// not state. Both sources have the same events, so these facts must agree:
    /// - `import` and `clock_floor`: the events that were imported from files, and the newest time among them.
    /// - `newest_deleted`: what the topic's retention had deleted.
    /// - `backlog_ends`: what the log held at the first start.
    pub fn inherit_pasts(&mut self) {
        for source in self.derivations().derived_sources() {
            let parent = self.sources[self.sources.root_source(source)].past.clone();
            let own = self.sources[source].stream();
            if (&own.stored_parent, &own.gaps) != (&parent.stream.stored_name, &parent.stream.gaps) {
                let stream = self.sources[source].stream_mut();
                stream.stored_parent.clone_from(&parent.stream.stored_name);
                stream.gaps.clone_from(&parent.stream.gaps);
            }

            let past = &mut self.sources[source].past;
            past.keys.lineage = parent.keys.lineage;
            past.import = parent.import;
            past.clock_floor = parent.clock_floor;
            past.newest_deleted = parent.newest_deleted;
            past.backlog_ends = parent.backlog_ends;
            past.unflagged_import_rows = parent.unflagged_import_rows;
            past.unflagged_ends = parent.unflagged_ends;
        }
    }
}

/// The derived sources of a plan and of its running backfill, with their parents and the views that they look up.
#[derive(Clone, Copy)]
pub struct DerivationGraph<'p> {
    pub(super) plan: &'p Plan,
}

impl<'p> DerivationGraph<'p> {
    /// The derived sources that the definitions declare, each after those whose views it looks up.
    #[must_use]
    pub fn derived_sources(self) -> Vec<SourceId> {
        let mut remaining: Vec<SourceId> =
            self.plan.sources.ids().filter(|source| self.plan.sources.declares_derived(*source)).collect();
        let mut ordered = Vec::new();
        let is_ready = |source: SourceId, remaining: &[SourceId]| {
            self.looked_up(source).all(|view| !remaining.contains(&view.source))
        };
        while let Some(next) = remaining.iter().position(|source| is_ready(*source, &remaining)) {
            ordered.push(remaining.remove(next));
        }
        ordered
    }

    /// The plans of [`Self::derived_sources`].
    pub fn declared_derived(self) -> impl Iterator<Item = (&'p SourcePlan, &'p DerivedPlan)> {
        self.derived_sources()
            .into_iter()
            .filter_map(|source| self.plan.source(source).zip(self.plan.sources.derived(source)))
    }

    /// The plans that declare the derived `source`, out of this plan and the target of its running backfill.
    pub fn declaring(self, source: SourceId) -> impl Iterator<Item = &'p Plan> {
        let both = [self.plan].into_iter().chain(self.plan.backfill().map(|backfill| &backfill.target));
        both.filter(move |plan| plan.sources.declares_derived(source))
    }

    /// Whether `source` is a derived source that was removed, and therefore has no loader.
    #[must_use]
    pub fn is_removed_derived(self, source: SourceId) -> bool {
        self.plan.sources.is_derived(source) && self.declaring(source).next().is_none()
    }

    /// The derived sources that have a loader: those in force, and those that a running backfill adds.
    pub fn loaded_derived(self) -> impl Iterator<Item = SourceId> {
        self.plan.sources.ids().filter(move |source| self.declaring(*source).next().is_some())
    }

    /// The view of each lookup of a source.
    pub fn looked_up(self, source: SourceId) -> impl Iterator<Item = &'p ViewPlan> {
        self.plan
            .sources
            .derived(source)
            .into_iter()
            .flat_map(|derived| &derived.lookups)
            .filter_map(|lookup| self.plan.view(&lookup.view))
    }

    /// Whether a loader looks up this view, under the definitions in force or those of a running backfill.
    #[must_use]
    pub fn is_looked_up(self, view: &str) -> bool {
        let definitions_of = |source| self.declaring(source).filter_map(move |plan| plan.sources.derived(source));
        let mut lookups = self.plan.sources.ids().flat_map(definitions_of).flat_map(|derived| &derived.lookups);
        lookups.any(|lookup| lookup.view == view)
    }

    /// The view of an input, and the index of its result.
    #[must_use]
    pub fn result_of_input(self, derived: &DerivedPlan, input: &LookupInput) -> Option<(&'p ViewPlan, usize)> {
        let view = self.plan.view(&derived.lookups[input.lookup].view)?;
        Some((view, view.result_index(&input.result)?))
    }

    /// Whether the events of a source are archived even if the event history is disabled. This applies to sources that
    /// a loader writes, to the parents of derived sources, and to the sources of looked-up views.
    #[must_use]
    pub fn needs_history(self, source: SourceId) -> bool {
        let sources = &self.plan.sources;
        let is_needed_by = |derived| sources.root_source(derived) == source || self.looks_up_view_of(derived, source);
        sources.has_segments(source) || self.loaded_derived().any(is_needed_by)
    }

    /// Whether `derived` looks up a view of `source`, now or after the running backfill.
    fn looks_up_view_of(self, derived: SourceId, source: SourceId) -> bool {
        self.declaring(derived).any(|plan| plan.derivations().looked_up(derived).any(|view| view.source == source))
    }

    /// Raises the end offsets of the derived logs in `ends` to those of their parents, as if all loaders had caught up.
    #[must_use]
    pub fn with_derived_ends(self, mut ends: OffsetVector) -> OffsetVector {
        for source in self.loaded_derived() {
            self.plan.sources.follow_parent(source, &mut ends);
        }
        ends
    }

    /// Aligns the offsets `at` which new definitions take effect, so that a parent and its derived sources switch at
    /// the same record (docs/internals/protocols.md, section L, rule R4). For example, if a partition is at 10 in the
    /// parent, and at 8 and 12 in two derived sources, all three switch at 12.
    #[must_use]
    pub fn aligned(self, at: &ActivationPoint) -> ActivationPoint {
        let mut at = at.clone();
        if !enabled(Mutation::L5OwnActivation) {
            // First raise each parent to all its derived sources, then each derived source to its parent.
            for source in self.loaded_derived() {
                at.raise_source(self.plan.sources.root_source(source), source);
            }
            for source in self.loaded_derived() {
                at.raise_source(source, self.plan.sources.root_source(source));
            }
        }
        at
    }
}

impl SourceList {
    /// Raises the offsets of a derived source to those that its parent has (docs/internals/protocols.md, section L,
    /// rule R9).
    pub fn follow_parent(&self, source: SourceId, offsets: &mut OffsetVector) {
        let Some(derived) = self.derived(source) else { return };
        if enabled(Mutation::L11OwnOffsets) {
            return;
        }

        let of_parent = offsets.0.iter().filter(|(partition, _)| partition.source() == derived.parent);
        let of_derived =
            OffsetVector(of_parent.map(|(partition, next)| (partition.in_source(source), *next)).collect());
        offsets.raise(&of_derived);
    }

    /// Completes a token (the offsets that a read must include) for a read of `source`. If the source is derived and
    /// the token has no offsets of its log, as after a push, the parent's offsets are used.
    #[must_use]
    pub fn token_of<'t>(&self, source: SourceId, token: &'t OffsetVector) -> Cow<'t, OffsetVector> {
        let mut token = Cow::Borrowed(token);
        let is_in_source_log = |partition: &PartitionId| partition.source() == source && !partition.is_import();
        if self.derived(source).is_some() && !token.0.keys().any(is_in_source_log) {
            self.follow_parent(source, token.to_mut());
        }
        token
    }
}
