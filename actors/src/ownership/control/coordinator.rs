//! Coordinates a *control entry*: a numbered change, such as new definitions, that all nodes must apply at the same
//! offsets.
//!
//! A *manifest* stores the owner and the snapshot offsets of a key range. An *incarnation* is one run of a node's
//! process, and may write while it has a *lease*, which another node can end by *fencing* it. The *format level* is the
//! cluster-wide version of stored data.
//!
//! 1. The coordinator reads the leases and the manifests.
//! 2. The entry is created. Create-if-absent settles which of several concurrent proposals gets the index.
//! 3. Each node pauses ingest, and *reports* the offsets that it has sent or applied. This pause is the *hold*.
//! 4. The coordinator decides the *activation offsets*, or aborts. Either decision ends the hold.
//!
//! Invariant: no node with the right to write has sent or applied a record at or after the activation offsets under the
//! old index. Reports cover live nodes, and manifests cover the durable state of failed ones (trace B5). For example,
//! if two nodes report 100 and 120 for a partition, and a manifest has 130, the entry activates at 130. An owner that
//! neither reported nor started during the hold could still commit more, so in that case the entry is aborted.
//!
//! Step 1 precedes the hold, so that the hold does not grow with the number of manifests. A report covers all that its
//! node has committed since, so a manifest is read again only if another node may have written it.
//!
//! PROTOCOLS is `docs/internals/protocols.md`, and a *trace* is a failure scenario listed there. `Mutation` branches
//! are deliberate bugs that only tests enable.

use std::collections::{BTreeMap, BTreeSet};

use featuregrid_protocol::control::{ControlChange, ControlDecision, ControlEntry};
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::{ControlIndex, Incarnation, PartitionId};
use featuregrid_protocol::limits::HOLD_MAX;
use featuregrid_protocol::manifest::Manifest;
use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::position::ActivationPoint;
use featuregrid_protocol::range::RangeId;

use super::participant::{decode_or_report, encode_or_report};
use crate::ownership::lease_survey::{LeaseListing, LeaseSurvey, ListedLeases};
use crate::ownership::{EndedLeases, OwnershipEffect, OwnershipMessage, ProposalOutcome};
use crate::ports::batch_get::{BatchGet, FetchedObjects};
use crate::ports::write::{ConditionalWrite, WriteVerdict};
use crate::ports::{MonotonicTime, ObjectKey, PutCondition, RequestIdAllocator, StoreReply};

/// This many manifests can be read well within a hold.
pub const MANIFESTS_IN_HOLD_MAX: usize = 512;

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
    /// Whether the ranges result from a split, which divides each range (the parent) into smaller ones (its children).
    pub have_parents: bool,
    /// Operator override: accept manifests with an older index, for example because a partition is halted.
    pub overridden: bool,
    /// The leases that need not be read.
    pub ended_leases: EndedLeases,
    /// Below format level 5, the other incarnations that are known to run release 0.4.0 or later.
    pub upgraded_nodes: BTreeSet<Incarnation>,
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
///
/// The leases are listed three times, each time to answer another question:
///
/// 1. `Surveying`, before the manifests are read: who could change a manifest afterwards (`writers`)?
/// 2. `Listing`, after the entry is created: who must report (`expected`)?
/// 3. `Relisting`, before the decision: who has started during the hold, and so is paused without a report?
#[derive(Clone, Debug)]
pub struct ControlCoordinator {
    proposal: ControlProposal,
    requests: RequestIdAllocator,
    phase: CoordinatorPhase,
    /// Incarnations with a lease, in any state, in the first listing, which precedes the manifests and the hold.
    surveyed: BTreeSet<Incarnation>,
    /// The subset of `surveyed` that could still write then.
    writers: BTreeSet<Incarnation>,
    /// The owner of each range that had one when its manifest was last read.
    owners: BTreeMap<RangeId, Incarnation>,
    /// The furthest positions in those manifests.
    durable: ActivationPoint,
    ready_ranges: usize,
    /// Incarnations with a lease, in any state, in the second listing, which follows the creation of the entry.
    listed: BTreeSet<Incarnation>,
    /// The subset of `listed` that must report.
    expected: BTreeSet<Incarnation>,
    reports: BTreeMap<Incarnation, ActivationPoint>,
}

/// The phases in their order. `since` is when the entry was created, and so the start of the hold.
#[derive(Clone, Debug)]
enum CoordinatorPhase {
    /// Finds the nodes that may write manifests.
    Surveying(LeaseSurvey),
    /// With many ranges, waits until fenced nodes have stopped. Otherwise all manifests would have to be read again.
    Expiring,
    /// Checks that all manifests store the active index.
    Checking(BatchGet),
    /// Creates the entry.
    Creating(ConditionalWrite),
    /// Lists the nodes that must report. The entry already exists, so an unlisted node reads it at startup (B4).
    Listing {
        leases: LeaseSurvey,
        since: MonotonicTime,
    },
    /// Waits for the reports.
    Collecting {
        since: MonotonicTime,
    },
    /// Reads the manifests that the reports do not cover.
    Reading(BatchGet),
    /// Finds nodes that joined meanwhile. Runs after the manifests were read, so that every owner in them is listed.
    Relisting(LeaseListing),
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
        Self {
            proposal,
            requests,
            phase: CoordinatorPhase::Surveying(LeaseSurvey::new()),
            surveyed: BTreeSet::new(),
            writers: BTreeSet::new(),
            owners: BTreeMap::new(),
            durable: ActivationPoint::default(),
            ready_ranges: 0,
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

    /// The number of manifests that were found to store the active index.
    #[must_use]
    pub fn ready_ranges(&self) -> usize {
        self.ready_ranges
    }

    #[must_use]
    pub fn into_ended_leases(self) -> EndedLeases {
        self.proposal.ended_leases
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
            CoordinatorPhase::Surveying(leases) | CoordinatorPhase::Listing { leases, .. } => leases.accept(now, reply),
            CoordinatorPhase::Relisting(leases) => leases.accept(now, reply),
            CoordinatorPhase::Expiring | CoordinatorPhase::Collecting { .. } | CoordinatorPhase::Concluded(_) => false,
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
            CoordinatorPhase::Surveying(leases) | CoordinatorPhase::Listing { leases, .. } => {
                out.extend(leases.poll(now, requests).into_iter().map(OwnershipEffect::Store));
            }
            CoordinatorPhase::Relisting(leases) => out.extend(leases.poll(now, requests).map(OwnershipEffect::Store)),
            CoordinatorPhase::Expiring | CoordinatorPhase::Collecting { .. } | CoordinatorPhase::Concluded(_) => {}
        }
    }

    /// The next phase, if the current one is complete.
    fn step(&mut self, now: MonotonicTime, out: &mut Vec<OwnershipEffect>) -> Option<CoordinatorPhase> {
        let index = self.index();
        match &mut self.phase {
            CoordinatorPhase::Surveying(leases) => {
                self.surveyed = leases.finish(now, &mut self.proposal.ended_leases, out)?.into_keys().collect();
                Some(CoordinatorPhase::Expiring)
            }
            CoordinatorPhase::Expiring => {
                let ended = &self.proposal.ended_leases;
                if self.has_many_ranges() && !ended.have_all_stopped(now) {
                    return None;
                }
                self.writers =
                    self.surveyed.iter().copied().filter(|holder| !ended.has_stopped(now, *holder)).collect();
                Some(CoordinatorPhase::Checking(read_manifests(&self.proposal.ranges)))
            }
            CoordinatorPhase::Checking(fetch) => {
                let manifests = manifests_of(fetch.done()?, out);
                self.check_manifests(manifests, out)
            }
            CoordinatorPhase::Creating(write) => match write.verdict()? {
                WriteVerdict::Done { .. } => Some(CoordinatorPhase::Listing { leases: LeaseSurvey::new(), since: now }),
                WriteVerdict::Lost { .. } => Some(CoordinatorPhase::Concluded(ProposalOutcome::Superseded)),
            },
            CoordinatorPhase::Listing { leases, since } => {
                let since = *since;
                let listed = leases.finish(now, &mut self.proposal.ended_leases, out)?;
                self.on_leases_listed(since, &listed, out)
            }
            CoordinatorPhase::Collecting { since } => {
                if self.expected.iter().all(|incarnation| self.reports.contains_key(incarnation)) {
                    Some(CoordinatorPhase::Reading(read_manifests(&self.uncovered_ranges())))
                } else if now - *since >= HOLD_MAX {
                    // The missing nodes are down or unreachable. Any node may abort now.
                    self.decide(ControlDecision::Aborted, out)
                } else {
                    None
                }
            }
            CoordinatorPhase::Reading(fetch) => {
                let manifests = manifests_of(fetch.done()?, out);
                match manifests.filter(|manifests| !self.is_overtaken_by(manifests)) {
                    Some(manifests) => {
                        self.record_manifests(&manifests);
                        Some(CoordinatorPhase::Relisting(LeaseListing::all()))
                    }
                    None => self.decide(ControlDecision::Aborted, out),
                }
            }
            CoordinatorPhase::Relisting(leases) => {
                let joined =
                    leases.done()?.keys().copied().filter(|incarnation| !self.listed.contains(incarnation)).collect();
                self.decide(self.decision(&joined), out)
            }
            CoordinatorPhase::Deciding { write, decision } => {
                let stored = match write.verdict()? {
                    WriteVerdict::Done { .. } => decision.clone(),
                    // Another node decided first; the stored decision is final.
                    WriteVerdict::Lost { found } => {
                        decode_or_report(&ObjectKey::Decision(index), found.as_ref()?, out)?
                    }
                };
                self.notify_participants(out);
                Some(CoordinatorPhase::Concluded(ProposalOutcome::Decided(stored)))
            }
            CoordinatorPhase::Concluded(_) => None,
        }
    }

    /// Creates the entry only if all manifests store the active index: no range may fall more than one activation
    /// behind. `manifests` is `None` if one of them is undecodable.
    fn check_manifests(
        &mut self,
        manifests: Option<BTreeMap<RangeId, Manifest>>,
        out: &mut Vec<OwnershipEffect>,
    ) -> Option<CoordinatorPhase> {
        let (active_index, _) = self.proposal.active;
        if let Some(manifests) = &manifests {
            self.record_manifests(manifests);
            self.ready_ranges = manifests.values().filter(|manifest| manifest.index >= active_index).count();
        }
        // With an undecodable manifest, all count as missing. If the entry is created nevertheless, all are read again
        // during the hold, and a second failure aborts it.
        let readable = manifests.unwrap_or_default();

        // A split needs an owned manifest for every range. After a split, no entry is created until every child has a
        // manifest of its own (PROTOCOLS H4).
        let blocks_entry = |range: &&RangeId| match readable.get(*range) {
            Some(manifest) => self.is_split() && manifest.owner.is_none(),
            None => self.is_split() || self.proposal.have_parents,
        };
        if let Some(range) = self.proposal.ranges.iter().find(blocks_entry) {
            return Some(CoordinatorPhase::Concluded(ProposalOutcome::NotReady(*range)));
        }

        if let Some(behind) = readable.values().find(|manifest| manifest.index < active_index)
            && !self.proposal.overridden
        {
            return Some(CoordinatorPhase::Concluded(ProposalOutcome::NotReady(behind.range)));
        }

        let key = ObjectKey::Control(self.index());
        let body = encode_or_report(&key, &self.proposal.entry, out)?;
        Some(CoordinatorPhase::Creating(ConditionalWrite::new(key, body, PutCondition::Absent)))
    }

    fn record_manifests(&mut self, manifests: &BTreeMap<RangeId, Manifest>) {
        let positions = manifests.values().flat_map(|manifest| &manifest.positions);
        self.durable.raise(&ActivationPoint::furthest(positions));
        for (range, manifest) in manifests {
            match manifest.owner {
                Some(owner) => self.owners.insert(*range, owner),
                None => self.owners.remove(range),
            };
        }
    }

    /// The ranges whose manifests may have advanced beyond all reports since they were read.
    fn uncovered_ranges(&self) -> Vec<RangeId> {
        // A node that does not report may have received any range meanwhile, and committed it (trace B11).
        let has_no_new_node = self.listed.is_subset(&self.surveyed);
        let have_all_reported = has_no_new_node && self.writers.iter().all(|writer| self.reports.contains_key(writer));

        let mut ranges = self.proposal.ranges.clone();
        if self.proposal.entry.change.is_resume() {
            return ranges;
        }
        if self.are_reports_trusted() && (have_all_reported || enabled(Mutation::B11TrustsOldManifests)) {
            ranges.retain(|range| !self.has_owner_reported(range));
        }
        ranges
    }

    /// Whether reports are known to cover their nodes' commits. After a restart of its log readers, a node before
    /// release 0.4.0 may report less than it has committed.
    fn are_reports_trusted(&self) -> bool {
        let ControlProposal { level, entry, upgraded_nodes, .. } = &self.proposal;
        if *level >= FormatLevel::TRUSTED_REPORTS {
            return true;
        }

        // Older nodes may be running. Rely on the known releases only if rereading all manifests would take too long.
        let is_upgraded = |node: &Incarnation| *node == entry.coordinator || upgraded_nodes.contains(node);
        self.has_many_ranges() && self.reports.keys().all(is_upgraded)
    }

    fn has_owner_reported(&self, range: &RangeId) -> bool {
        self.owners.get(range).is_some_and(|owner| self.reports.contains_key(owner))
    }

    fn has_many_ranges(&self) -> bool {
        self.proposal.ranges.len() > MANIFESTS_IN_HOLD_MAX
    }

    /// Whether the entry resumes a source from other snapshots than these.
    fn is_overtaken_by(&self, manifests: &BTreeMap<RangeId, Manifest>) -> bool {
        let ControlChange::Sources { change, .. } = &self.proposal.entry.change else { return false };
        manifests.iter().any(|(range, manifest)| change.is_overtaken_by(*range, &manifest.positions))
            && !enabled(Mutation::M4LateSnapshot)
    }

    fn is_split(&self) -> bool {
        matches!(self.proposal.entry.change, ControlChange::Split { .. })
    }

    /// Records which incarnations must report, from the leases listed after the entry was created.
    fn on_leases_listed(
        &mut self,
        since: MonotonicTime,
        leases: &ListedLeases,
        out: &mut Vec<OwnershipEffect>,
    ) -> Option<CoordinatorPhase> {
        self.listed = leases.keys().copied().collect();
        self.expected = leases.keys().copied().filter(|holder| !self.proposal.ended_leases.contains(*holder)).collect();
        self.notify_participants(out);
        // An amendment changes only metadata, so it needs no activation offsets.
        Some(match self.proposal.entry.change.is_amendment() {
            true => CoordinatorPhase::Concluded(ProposalOutcome::Amended),
            false => CoordinatorPhase::Collecting { since },
        })
    }

    /// Computes the activation offsets, or aborts. `joined` holds the incarnations that started during the hold.
    fn decision(&self, joined: &BTreeSet<Incarnation>) -> ControlDecision {
        // A node that started during the hold has read the entry at startup, so it is paused without having reported.
        let is_paused =
            |incarnation: &Incarnation| self.reports.contains_key(incarnation) || joined.contains(incarnation);
        if !self.owners.values().all(is_paused) {
            return ControlDecision::Aborted;
        }
        // A split needs a report from every range's owner, so that no parent's manifest can still change.
        if self.is_split() && !self.proposal.ranges.iter().all(|range| self.has_owner_reported(range)) {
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

        let at = self.activation_point();

        // An erasure must activate exactly where it paused each table's loader, because later records were loaded
        // without knowledge of the erasure (PROTOCOLS X R7).
        let mut tables = self.proposal.entry.change.erasure().into_iter().flat_map(|erasure| &erasure.tables);
        if tables.any(|(table, held)| at.offsets.get(PartitionId::of_table(*table)) != held.log_end) {
            return ControlDecision::Aborted;
        }
        ControlDecision::active(level, at)
    }

    /// In each partition, the maximum of the reports, the manifests and the previous activation.
    fn activation_point(&self) -> ActivationPoint {
        let mut at = ActivationPoint::default();
        for reported in self.reports.values() {
            at.raise(reported);
        }
        if !enabled(Mutation::B5DeadOwnerAhead) {
            at.raise(&self.durable);
        }
        if !enabled(Mutation::B9WithoutPrevious) {
            let (_, previous_activation) = &self.proposal.active;
            at.raise(previous_activation);
        }
        at
    }

    /// Starts to store the decision, which takes effect unless another node has stored one first.
    fn decide(&self, decision: ControlDecision, out: &mut Vec<OwnershipEffect>) -> Option<CoordinatorPhase> {
        let key = ObjectKey::Decision(self.index());
        let body = encode_or_report(&key, &decision, out)?;
        Some(CoordinatorPhase::Deciding { write: ConditionalWrite::new(key, body, PutCondition::Absent), decision })
    }

    /// Notifies the participants, so that they need not wait for their next poll.
    fn notify_participants(&self, out: &mut Vec<OwnershipEffect>) {
        let message = OwnershipMessage::PollControlLog { index: self.index() };
        for incarnation in &self.expected {
            out.push(OwnershipEffect::Send { to: *incarnation, message: message.clone() });
        }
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

fn read_manifests(ranges: &[RangeId]) -> BatchGet {
    BatchGet::keys(ranges.iter().copied().map(ObjectKey::Manifest))
}

#[cfg(test)]
mod tests;
