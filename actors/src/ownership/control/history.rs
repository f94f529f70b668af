//! The history of activations, which tells which definitions apply to each record. Each change of the definitions has a
//! number, its control index, and takes effect in every partition at an activation offset.
//!
//! The changes are the *entries* of the control log, and *genesis* is entry 0. A *plan* is the compiled definitions.
//!
//! Invariant: activation offsets never fall from one activation to the next (trace B9), so the index in force rises
//! along every partition.
//!
//! `enabled(Mutation::..)` guards a deliberate bug that only the simulator turns on. In production it is false.
//!
//! A *trace* is a failure scenario listed in `docs/internals/protocols.md`.

use std::collections::BTreeMap;
use std::sync::Arc;

use featuregrid_protocol::definition;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::{ControlIndex, Offset, PartitionId, SourceId};
use featuregrid_protocol::plan::{EarlierFormat, Plan, SourcePlan};
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::shared::SharedList;

/// An activated control entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlanActivation {
    pub index: ControlIndex,
    /// The activation offsets; a partition that is not listed switches at 0.
    pub at: OffsetVector,
    pub plan: Arc<Plan>,
}

/// All activations known to a node, genesis first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ActivationHistory {
    activations: SharedList<Arc<PlanActivation>>,
    /// The plans of `activations`, without later amendments (changes of metadata only).
    plans: SharedList<Arc<Plan>>,
}

impl ActivationHistory {
    /// A history that begins with the plan of entry 0, in force from the first record on.
    #[must_use]
    pub fn new(genesis: Arc<Plan>) -> Self {
        let index = ControlIndex(0);
        let activation = PlanActivation { index, at: OffsetVector::default(), plan: Arc::clone(&genesis) };
        Self { activations: SharedList::from_iter([Arc::new(activation)]), plans: SharedList::from_iter([genesis]) }
    }

    /// Records the activation of entry `index`, unless it is at or before the latest one. Aborted entries are never
    /// recorded.
    pub fn activate(&mut self, index: ControlIndex, at: OffsetVector, plan: Arc<Plan>) {
        let latest = self.latest();
        if index <= latest.index {
            return;
        }

        // A derived source repeats the events of another source, its parent, with looked-up fields. A derived partition
        // and its parent partition must switch together, at the greater of their offsets.
        let mut aligned = latest.plan.derivations().aligned(&at.into()).offsets;

        // The previous activation was aligned too, so `at` may be below it. For example, if the previous one was raised
        // from 10 to 12, `at` may still propose 11. Raise that to 12, because activation offsets never fall.
        let sources = &latest.plan.sources;
        for (&partition, &previous_offset) in &latest.at.0 {
            if sources.is_derived(partition.source()) {
                let parent = sources.root_partition(partition);
                aligned.raise(&OffsetVector([(partition, previous_offset), (parent, previous_offset)].into()));
            }
        }
        debug_assert!(
            aligned.covers(&latest.at)
                || featuregrid_protocol::mutations::enabled(
                    featuregrid_protocol::mutations::Mutation::B9WithoutPrevious
                ),
            "A never falls: {:?} after {:?}",
            aligned,
            latest.at
        );

        self.plans.push(Arc::clone(&plan));
        self.activations.push(Arc::new(PlanActivation { index, at: aligned, plan }));
    }

    /// Gives the latest plan the metadata of an amendment.
    pub fn amend(&mut self, index: ControlIndex, definitions: &str) {
        let mut latest = self.latest().clone();
        latest.plan = Arc::new(definition::amended(&latest.plan, definitions, index));
        self.activations.truncate(self.activations.len() - 1);
        self.activations.push(Arc::new(latest));
    }

    /// The index in force for the record at `offset`.
    #[must_use]
    pub fn index_at(&self, partition: PartitionId, offset: Offset) -> ControlIndex {
        self.at(partition, offset).index
    }

    /// The plan in force for the record at `offset`.
    #[must_use]
    pub fn plan_at(&self, partition: PartitionId, offset: Offset) -> &Arc<Plan> {
        &self.at(partition, offset).plan
    }

    /// The formats that the records of a source had before the one in force, oldest first (trace G10).
    #[must_use]
    pub fn earlier_formats(&self, source: SourceId) -> Vec<EarlierFormat> {
        let changes = self.iter().zip(self.iter().skip(1)).filter_map(|(before, after)| {
            let format = &before.plan.source(source)?.format;
            if *format == after.plan.source(source)?.format {
                return None;
            }

            // In each partition, the old format ends where the next plan is activated.
            let source_offsets = after.at.0.iter().filter(|(partition, _)| partition.source() == source);
            let ends = source_offsets.map(|(partition, end)| (partition.number(), *end));
            Some(EarlierFormat { format: format.clone(), ends: ends.collect() })
        });
        changes.collect()
    }

    /// Whether a source has existed only at `level` or above.
    #[must_use]
    pub fn has_always_had(&self, source: SourceId, level: FormatLevel) -> bool {
        self.iter().filter_map(|entry| entry.plan.source(source)).all(|source| source.level >= level)
    }

    /// The offsets at which an upgrade has raised a source to `level` or above, by partition number. Empty if there was
    /// no such upgrade.
    #[must_use]
    pub fn upgrade_offsets(&self, source: SourceId, level: FormatLevel) -> BTreeMap<u32, Offset> {
        let has_level = |entry: &PlanActivation| entry.plan.source(source).map(|source| source.level >= level);
        let mut steps = self.iter().zip(self.iter().skip(1));
        let upgrade = steps.find(|(before, after)| has_level(before) == Some(false) && has_level(after) == Some(true));
        let offsets = upgrade.into_iter().flat_map(|(_, after)| &after.at.0);
        let source_offsets = offsets.filter(|(partition, _)| partition.source() == source);
        source_offsets.map(|(partition, offset)| (partition.number(), *offset)).collect()
    }

    /// A copy of `plan` that also has the earlier formats of each source, so that it can decode old records.
    #[must_use]
    pub fn with_earlier_formats(&self, plan: &Plan) -> Plan {
        let mut plan = plan.clone();
        for (id, source) in (0..).map(SourceId).zip(&mut plan.sources) {
            source.past.earlier_formats = self.earlier_formats(id);
        }
        plan
    }

    /// The first offset after `offset` from which another index is in force, and that index.
    #[must_use]
    pub fn next_switch(&self, partition: PartitionId, offset: Offset) -> Option<(Offset, ControlIndex)> {
        let switch = self.activations.get(self.count_up_to(partition, offset))?.at.get(partition);
        Some((switch, self.index_at(partition, switch)))
    }

    /// The index in force for all of `[from, to)`, or `None` if an activation splits the interval. An empty interval
    /// has the index at `from`.
    #[must_use]
    pub fn index_over(&self, partition: PartitionId, from: Offset, to: Offset) -> Option<ControlIndex> {
        match self.next_switch(partition, from) {
            Some((switch, _)) if switch < to => None,
            _ => Some(self.index_at(partition, from)),
        }
    }

    /// The latest activation; reads use its plan.
    #[must_use]
    pub fn latest(&self) -> &PlanActivation {
        // There is always genesis.
        &self.activations[self.activations.len() - 1]
    }

    /// The plan of an entry, unless it was aborted or is not known here.
    #[must_use]
    pub fn plan(&self, index: ControlIndex) -> Option<&Arc<Plan>> {
        self.activations.find_sorted(&index, |activation| activation.index).map(|activation| &activation.plan)
    }

    /// The plans as they were activated, oldest first.
    #[must_use]
    pub fn plans(&self) -> &SharedList<Arc<Plan>> {
        &self.plans
    }

    /// Every activation, oldest first.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &PlanActivation> {
        self.since(ControlIndex(0))
    }

    /// The activations from entry `first` on, oldest first.
    pub fn since(&self, first: ControlIndex) -> impl DoubleEndedIterator<Item = &PlanActivation> {
        let before = self.activations.partition_point(|activation| activation.index < first);
        self.activations.iter_from(before).map(|activation| &**activation)
    }

    /// The first entry under which the records of `partition` can trigger sinks: the takeover of its source, if that
    /// has replaced another.
    #[must_use]
    pub fn first_with_triggers(&self, partition: PartitionId) -> ControlIndex {
        self.latest().plan.source(partition.source()).and_then(SourcePlan::took_over_at).unwrap_or_default()
    }

    /// The history with which sinks read `partition` again. Records from before [`Self::first_with_triggers`] get the
    /// plan of that entry, because the sinks of the replaced source may not have delivered them (trace M9).
    #[must_use]
    pub fn for_sinks(self: Arc<Self>, partition: PartitionId) -> Arc<Self> {
        let first = self.first_with_triggers(partition);
        if first == ControlIndex(0) {
            return self;
        }

        let from_start = |activation: &PlanActivation| {
            let at = if activation.index == first { OffsetVector::default() } else { activation.at.clone() };
            Arc::new(PlanActivation { at, ..activation.clone() })
        };
        Arc::new(Self { activations: self.since(first).map(from_start).collect(), plans: self.plans.clone() })
    }

    /// The activation in force for the record at `offset`.
    fn at(&self, partition: PartitionId, offset: Offset) -> &PlanActivation {
        &self.activations[self.count_up_to(partition, offset) - 1]
    }

    /// The number of activations at or before `offset`, which includes genesis.
    fn count_up_to(&self, partition: PartitionId, offset: Offset) -> usize {
        if self.latest().at.get(partition) <= offset {
            return self.activations.len();
        }
        self.activations.partition_point(|activation| activation.at.get(partition) <= offset)
    }
}

#[cfg(test)]
mod tests;
