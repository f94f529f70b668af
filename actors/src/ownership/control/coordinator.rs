//! The coordinator of a control entry: creates it, collects the offsets that all nodes have sent or applied, and
//! decides the activation offsets A. Create-if-absent settles which of several concurrent proposals gets the index.
//!
//! Invariant: no node with the right to write has sent or applied an offset at or after A under the old index. Reports
//! cover live nodes; manifests cover the durable state of failed nodes (trace B5). An owner that neither reported nor
//! started during the hold could still commit more, so in that case the entry is aborted.

use std::collections::{BTreeMap, BTreeSet};

use featuregrid_protocol::control::{ActivationPoint, ControlChange, ControlDecision, ControlEntry};
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::{ControlIndex, Incarnation, PartitionId};
use featuregrid_protocol::lease::Lease;
use featuregrid_protocol::limits::HOLD_MAX;
use featuregrid_protocol::manifest::Manifest;
use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::range::RangeId;

use super::participant::{decode_or_report, encode_or_report};
use crate::ownership::{OwnershipEffect, OwnershipMessage, ProposalOutcome};
use crate::ports::batch_get::{BatchGet, FetchedObjects};
use crate::ports::write::{ConditionalWrite, WriteVerdict};
use crate::ports::{MonotonicTime, ObjectKey, ObjectPrefix, PutCondition, RequestIdAllocator, StoreReply};

#[derive(Clone, Debug)]
pub struct ControlProposal {
    /// The entry; its index is the first free one.
    pub entry: ControlEntry,
    /// The latest active entry and its activation offsets.
    pub active: (ControlIndex, ActivationPoint),
    /// The format level in force.
    pub level: FormatLevel,
    pub upgrade: Option<LevelUpgrade>,
    /// All ranges of the cluster.
    pub ranges: Vec<RangeId>,
    /// Whether they were split from others.
    pub have_parents: bool,
    /// Operator override: accept manifests with an older index, for example because a partition is halted.
    pub overridden: bool,
}

/// Raises the format level with an entry. Only its decision names the new level, so an aborted attempt leaves nothing
/// that the previous release cannot read.
#[derive(Clone, Debug)]
pub struct LevelUpgrade {
    pub to: FormatLevel,
    /// The incarnations that are known to read that level.
    pub confirmed: BTreeSet<Incarnation>,
}

/// Drives one proposal to its outcome.
#[derive(Clone, Debug)]
pub struct ControlCoordinator {
    proposal: ControlProposal,
    requests: RequestIdAllocator,
    phase: CoordinatorPhase,
    /// Incarnations with a lease, in any state, in the listing made after the entry was created.
    listed: BTreeSet<Incarnation>,
    /// The subset of `listed` that must report.
    expected: BTreeSet<Incarnation>,
    reports: BTreeMap<Incarnation, ActivationPoint>,
}

#[derive(Clone, Debug)]
enum CoordinatorPhase {
    /// Checks that all manifests store the active index.
    Checking(BatchGet),
    /// Creates the entry.
    Creating(ConditionalWrite),
    /// Lists the nodes that must report. The entry already exists, so an unlisted node reads it at startup (B4).
    Listing {
        leases: BatchGet,
        since: MonotonicTime,
    },
    /// Waits for the reports.
    Collecting {
        since: MonotonicTime,
    },
    /// Reads the manifests, which cover the nodes that do not report.
    Reading(BatchGet),
    /// Finds nodes that joined meanwhile. Runs after the manifests were read, so that every owner in them is listed.
    Relisting {
        manifests: BTreeMap<RangeId, Manifest>,
        leases: BatchGet,
    },
    /// Writes the decision, or adopts an existing one.
    Deciding {
        write: ConditionalWrite,
        decision: ControlDecision,
    },
    Concluded(ProposalOutcome),
}

impl ControlCoordinator {
    #[must_use]
    pub fn new(proposal: ControlProposal, requests: RequestIdAllocator) -> Self {
        let manifests = BatchGet::keys(proposal.ranges.iter().copied().map(ObjectKey::Manifest));
        Self {
            proposal,
            requests,
            phase: CoordinatorPhase::Checking(manifests),
            listed: BTreeSet::new(),
            expected: BTreeSet::new(),
            reports: BTreeMap::new(),
        }
    }

    #[must_use]
    pub fn index(&self) -> ControlIndex {
        self.proposal.entry.index
    }

    #[must_use]
    pub fn outcome(&self) -> Option<&ProposalOutcome> {
        match &self.phase {
            CoordinatorPhase::Concluded(conclusion) => Some(conclusion),
            _ => None,
        }
    }

    /// The incarnations with an active lease that have not reported.
    #[must_use]
    pub fn unreported(&self) -> Vec<Incarnation> {
        self.expected.iter().filter(|incarnation| !self.reports.contains_key(incarnation)).copied().collect()
    }

    /// Records the offsets that a held node has sent or applied. Only its first report counts, since it cannot advance
    /// during the hold.
    pub fn report(
        &mut self,
        now: MonotonicTime,
        from: Incarnation,
        index: ControlIndex,
        frontier: ActivationPoint,
        out: &mut Vec<OwnershipEffect>,
    ) {
        if index == self.index() {
            self.reports.entry(from).or_insert(frontier);
            self.advance(now, out);
        }
    }

    /// Handles a store reply. Returns whether it belongs to a pending request.
    pub fn reply(&mut self, now: MonotonicTime, reply: &StoreReply, out: &mut Vec<OwnershipEffect>) -> bool {
        let awaited = match &mut self.phase {
            CoordinatorPhase::Creating(write) | CoordinatorPhase::Deciding { write, .. } => write.accept(now, reply),
            CoordinatorPhase::Checking(gather) | CoordinatorPhase::Reading(gather) => gather.accept(now, reply),
            CoordinatorPhase::Listing { leases, .. } | CoordinatorPhase::Relisting { leases, .. } => {
                leases.accept(now, reply)
            }
            CoordinatorPhase::Collecting { .. } | CoordinatorPhase::Concluded(_) => false,
        };
        if awaited {
            self.advance(now, out);
        }
        awaited
    }

    pub fn advance(&mut self, now: MonotonicTime, out: &mut Vec<OwnershipEffect>) {
        while let Some(next) = self.step(now, out) {
            self.phase = next;
        }
        let requests = &mut self.requests;
        match &mut self.phase {
            CoordinatorPhase::Creating(write) | CoordinatorPhase::Deciding { write, .. } => {
                out.extend(write.poll(now, requests).map(OwnershipEffect::Store));
            }
            CoordinatorPhase::Checking(gather) | CoordinatorPhase::Reading(gather) => {
                out.extend(gather.poll(now, requests).into_iter().map(OwnershipEffect::Store));
            }
            CoordinatorPhase::Listing { leases, .. } | CoordinatorPhase::Relisting { leases, .. } => {
                out.extend(leases.poll(now, requests).into_iter().map(OwnershipEffect::Store));
            }
            CoordinatorPhase::Collecting { .. } | CoordinatorPhase::Concluded(_) => {}
        }
    }

    /// The next phase, if the current one is complete.
    fn step(&mut self, now: MonotonicTime, out: &mut Vec<OwnershipEffect>) -> Option<CoordinatorPhase> {
        match &self.phase {
            CoordinatorPhase::Checking(manifests) => self.check_manifests(manifests.done()?, out),
            CoordinatorPhase::Creating(write) => match write.verdict()? {
                WriteVerdict::Done { .. } => {
                    Some(CoordinatorPhase::Listing { leases: BatchGet::prefix(ObjectPrefix::Leases), since: now })
                }
                WriteVerdict::Lost { .. } => Some(CoordinatorPhase::Concluded(ProposalOutcome::Superseded)),
            },
            CoordinatorPhase::Listing { leases, since } => {
                let since = *since;
                let leases = leases.done()?.clone();
                self.listed(since, &leases, out)
            }
            CoordinatorPhase::Collecting { .. }
                if self.expected.iter().all(|incarnation| self.reports.contains_key(incarnation)) =>
            {
                Some(CoordinatorPhase::Reading(BatchGet::keys(
                    self.proposal.ranges.iter().copied().map(ObjectKey::Manifest),
                )))
            }
            // The missing nodes are down or unreachable. Any node may abort now.
            CoordinatorPhase::Collecting { since } if now - *since >= HOLD_MAX => {
                self.decide(ControlDecision::Aborted, out)
            }
            CoordinatorPhase::Collecting { .. } => None,
            CoordinatorPhase::Reading(manifests) => {
                let manifests = manifests_of(manifests.done()?, out);
                match manifests {
                    Some(manifests) => {
                        Some(CoordinatorPhase::Relisting { manifests, leases: BatchGet::prefix(ObjectPrefix::Leases) })
                    }
                    None => self.decide(ControlDecision::Aborted, out),
                }
            }
            CoordinatorPhase::Relisting { manifests, leases } => {
                let joined = holders(leases.done()?).filter(|incarnation| !self.listed.contains(incarnation)).collect();
                self.decide(self.decision(manifests, &joined), out)
            }
            CoordinatorPhase::Deciding { write, decision } => {
                let decision = match write.verdict()? {
                    WriteVerdict::Done { .. } => decision.clone(),
                    // Another node decided first; the stored decision is final.
                    WriteVerdict::Lost { found } => {
                        decode_or_report(&ObjectKey::Decision(self.index()), found.as_ref()?, out)?
                    }
                };
                self.notify_participants(out);
                Some(CoordinatorPhase::Concluded(ProposalOutcome::Decided(decision)))
            }
            CoordinatorPhase::Concluded(_) => None,
        }
    }

    /// Creates the entry only if all manifests store the active index: no range may fall more than one activation
    /// behind.
    fn check_manifests(&self, manifests: &FetchedObjects, out: &mut Vec<OwnershipEffect>) -> Option<CoordinatorPhase> {
        let manifests = manifests_of(manifests, out);
        // A missing manifest stands for that of the parent, which no further entry may rely on (PROTOCOLS H4).
        let is_missing = |range: &&RangeId| match manifests.as_ref().and_then(|manifests| manifests.get(range)) {
            Some(manifest) => self.is_split() && manifest.owner.is_none(),
            None => self.is_split() || self.proposal.have_parents,
        };
        if let Some(range) = self.proposal.ranges.iter().find(is_missing) {
            return Some(CoordinatorPhase::Concluded(ProposalOutcome::NotReady(*range)));
        }
        let behind = manifests.and_then(|manifests| {
            manifests.values().find(|manifest| manifest.index < self.proposal.active.0).map(|manifest| manifest.range)
        });
        if let (Some(range), false) = (behind, self.proposal.overridden) {
            return Some(CoordinatorPhase::Concluded(ProposalOutcome::NotReady(range)));
        }
        let key = ObjectKey::Control(self.index());
        let body = encode_or_report(&key, &self.proposal.entry, out)?;
        Some(CoordinatorPhase::Creating(ConditionalWrite::new(key, body, PutCondition::Absent)))
    }

    fn is_split(&self) -> bool {
        matches!(self.proposal.entry.change, ControlChange::Split { .. })
    }

    fn listed(
        &mut self,
        since: MonotonicTime,
        leases: &FetchedObjects,
        out: &mut Vec<OwnershipEffect>,
    ) -> Option<CoordinatorPhase> {
        for (key, object) in leases {
            let ObjectKey::Lease(incarnation) = key else { continue };
            self.listed.insert(*incarnation);
            let lease: Option<Lease> = object.as_ref().and_then(|object| decode_or_report(key, object, out));
            // An undecodable lease may be active. Wait for its report, and abort on timeout.
            if lease.is_none_or(|lease| lease.state.is_open()) {
                self.expected.insert(*incarnation);
            }
        }
        self.notify_participants(out);
        Some(match self.proposal.entry.change.is_amendment() {
            true => CoordinatorPhase::Concluded(ProposalOutcome::Amended),
            false => CoordinatorPhase::Collecting { since },
        })
    }

    fn decision(&self, manifests: &BTreeMap<RangeId, Manifest>, joined: &BTreeSet<Incarnation>) -> ControlDecision {
        let held = |incarnation: &Incarnation| self.reports.contains_key(incarnation) || joined.contains(incarnation);
        if !manifests.values().filter_map(|manifest| manifest.owner).all(|owner| held(&owner)) {
            return ControlDecision::Aborted;
        }
        let is_frozen =
            |range| manifests.get(range).and_then(|it| it.owner).is_some_and(|it| self.reports.contains_key(&it));
        if self.is_split() && !self.proposal.ranges.iter().all(is_frozen) {
            return ControlDecision::Aborted;
        }
        let mut level = self.proposal.level;
        if let Some(LevelUpgrade { to, confirmed }) = &self.proposal.upgrade {
            // A node that cannot read the decision would be held for ever, and would keep its ranges.
            let are_confirmed = self.expected.is_subset(confirmed) && joined.is_subset(confirmed);
            if !are_confirmed && !enabled(Mutation::B10UnconfirmedNode) {
                return ControlDecision::Aborted;
            }
            level = level.max(*to);
        }
        let mut at = ActivationPoint::default();
        self.reports.values().for_each(|frontier| at.raise(frontier));
        if !enabled(Mutation::B5DeadOwnerAhead) {
            manifests.values().for_each(|manifest| at.raise(&ActivationPoint::furthest(&manifest.positions)));
        }
        if !enabled(Mutation::B9WithoutPrevious) {
            at.raise(&self.proposal.active.1);
        }
        // Later records of a table were loaded without knowledge of the erasure (PROTOCOLS X R7).
        let mut tables = self.proposal.entry.change.erasure().into_iter().flat_map(|erasure| &erasure.tables);
        if tables.any(|(table, held)| at.offsets.get(PartitionId::of_table(*table)) != held.log_end) {
            return ControlDecision::Aborted;
        }
        ControlDecision::active(level, at)
    }

    fn decide(&self, decision: ControlDecision, out: &mut Vec<OwnershipEffect>) -> Option<CoordinatorPhase> {
        let key = ObjectKey::Decision(self.index());
        let body = encode_or_report(&key, &decision, out)?;
        Some(CoordinatorPhase::Deciding { write: ConditionalWrite::new(key, body, PutCondition::Absent), decision })
    }

    /// Notifies the participants, so that they need not wait for their next poll.
    fn notify_participants(&self, out: &mut Vec<OwnershipEffect>) {
        let message = OwnershipMessage::PollControlLog { index: self.index() };
        out.extend(
            self.expected
                .iter()
                .map(|incarnation| OwnershipEffect::Send { to: *incarnation, message: message.clone() }),
        );
    }
}

/// Decodes all existing manifests; `None` if one is undecodable.
fn manifests_of(gathered: &FetchedObjects, out: &mut Vec<OwnershipEffect>) -> Option<BTreeMap<RangeId, Manifest>> {
    let mut manifests = BTreeMap::new();
    for (key, object) in gathered {
        if let (ObjectKey::Manifest(range), Some(object)) = (key, object) {
            manifests.insert(*range, decode_or_report(key, object, out)?);
        }
    }
    Some(manifests)
}

fn holders(leases: &FetchedObjects) -> impl Iterator<Item = Incarnation> {
    leases.keys().filter_map(|key| if let ObjectKey::Lease(incarnation) = key { Some(*incarnation) } else { None })
}

#[cfg(test)]
mod tests;
