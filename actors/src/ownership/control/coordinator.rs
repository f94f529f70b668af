//! The coordinator of a control entry: creates it, collects the offsets that all nodes have sent or applied, and
//! decides the activation offsets A. Create-if-absent settles which of several concurrent proposals gets the index.
//!
//! Invariant: no node with the right to write has sent or applied an offset at or after A under the old index. Reports
//! cover live nodes; manifests cover the durable state of failed nodes (trace B5). An owner that neither reported nor
//! started during the hold could still commit more, so in that case the entry is aborted.

use std::collections::{BTreeMap, BTreeSet};

use featuregrid_protocol::control::{ControlDecision, ControlEntry};
use featuregrid_protocol::ids::{ControlIndex, Incarnation};
use featuregrid_protocol::lease::{Lease, LeaseState};
use featuregrid_protocol::limits::HOLD_MAX;
use featuregrid_protocol::manifest::Manifest;
use featuregrid_protocol::mutations::{Plant, enabled};
use featuregrid_protocol::position::{OffsetVector, offsets};
use featuregrid_protocol::range::RangeId;

use super::participant::{decoded, encoded};
use crate::ownership::{Conclusion, Effect, Message};
use crate::ports::gather::{Gather, Gathered};
use crate::ports::write::{Verdict, Write};
use crate::ports::{Key, Monotonic, Prefix, PutCondition, Requests, StoreReply};

#[derive(Clone, Debug)]
pub struct Proposal {
    /// The entry; its index is the first free one.
    pub entry: ControlEntry,
    /// The latest active entry and its activation offsets.
    pub active: (ControlIndex, OffsetVector),
    /// All ranges of the cluster.
    pub ranges: Vec<RangeId>,
    /// Operator override: accept manifests with an older index, for example because a partition is halted.
    pub overridden: bool,
}

/// Drives one proposal to its outcome.
#[derive(Clone, Debug)]
pub struct Coordinator {
    proposal: Proposal,
    requests: Requests,
    phase: Phase,
    /// Incarnations with a lease, in any state, in the listing made after the entry was created.
    listed: BTreeSet<Incarnation>,
    /// The subset of `listed` that must report.
    expected: BTreeSet<Incarnation>,
    reports: BTreeMap<Incarnation, OffsetVector>,
}

#[derive(Clone, Debug)]
enum Phase {
    /// Checks that all manifests store the active index.
    Checking(Gather),
    /// Creates the entry.
    Creating(Write),
    /// Lists the nodes that must report. The entry already exists, so an unlisted node reads it at startup (B4).
    Listing {
        leases: Gather,
        since: Monotonic,
    },
    /// Waits for the reports.
    Collecting {
        since: Monotonic,
    },
    /// Reads the manifests, which cover the nodes that do not report.
    Reading(Gather),
    /// Finds nodes that joined meanwhile. Runs after the manifests were read, so that every owner in them is listed.
    Relisting {
        manifests: BTreeMap<RangeId, Manifest>,
        leases: Gather,
    },
    /// Writes the decision, or adopts an existing one.
    Deciding {
        write: Write,
        decision: ControlDecision,
    },
    Concluded(Conclusion),
}

impl Coordinator {
    #[must_use]
    pub fn new(proposal: Proposal, requests: Requests) -> Self {
        let manifests = Gather::keys(proposal.ranges.iter().copied().map(Key::Manifest));
        Self {
            proposal,
            requests,
            phase: Phase::Checking(manifests),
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
    pub fn conclusion(&self) -> Option<&Conclusion> {
        match &self.phase {
            Phase::Concluded(conclusion) => Some(conclusion),
            _ => None,
        }
    }

    /// Records the offsets that a held node has sent or applied. Only its first report counts, since it cannot advance
    /// during the hold.
    pub fn report(
        &mut self,
        now: Monotonic,
        from: Incarnation,
        index: ControlIndex,
        frontier: OffsetVector,
        out: &mut Vec<Effect>,
    ) {
        if index == self.index() {
            self.reports.entry(from).or_insert(frontier);
            self.advance(now, out);
        }
    }

    /// Handles a store reply. Returns whether it belongs to a pending request.
    pub fn reply(&mut self, now: Monotonic, reply: &StoreReply, out: &mut Vec<Effect>) -> bool {
        let awaited = match &mut self.phase {
            Phase::Creating(write) | Phase::Deciding { write, .. } => write.accept(now, reply),
            Phase::Checking(gather) | Phase::Reading(gather) => gather.accept(now, reply),
            Phase::Listing { leases, .. } | Phase::Relisting { leases, .. } => leases.accept(now, reply),
            Phase::Collecting { .. } | Phase::Concluded(_) => false,
        };
        if awaited {
            self.advance(now, out);
        }
        awaited
    }

    pub fn advance(&mut self, now: Monotonic, out: &mut Vec<Effect>) {
        while let Some(next) = self.step(now, out) {
            self.phase = next;
        }
        let requests = &mut self.requests;
        match &mut self.phase {
            Phase::Creating(write) | Phase::Deciding { write, .. } => {
                out.extend(write.poll(now, requests).map(Effect::Store));
            }
            Phase::Checking(gather) | Phase::Reading(gather) => {
                out.extend(gather.poll(now, requests).into_iter().map(Effect::Store));
            }
            Phase::Listing { leases, .. } | Phase::Relisting { leases, .. } => {
                out.extend(leases.poll(now, requests).into_iter().map(Effect::Store));
            }
            Phase::Collecting { .. } | Phase::Concluded(_) => {}
        }
    }

    /// The next phase, if the current one is complete.
    fn step(&mut self, now: Monotonic, out: &mut Vec<Effect>) -> Option<Phase> {
        match &self.phase {
            Phase::Checking(manifests) => self.checked(manifests.done()?, out),
            Phase::Creating(write) => match write.verdict()? {
                Verdict::Done { .. } => Some(Phase::Listing { leases: Gather::prefix(Prefix::Leases), since: now }),
                Verdict::Lost { .. } => Some(Phase::Concluded(Conclusion::Superseded)),
            },
            Phase::Listing { leases, since } => {
                let since = *since;
                let leases = leases.done()?.clone();
                self.listed(since, &leases, out)
            }
            Phase::Collecting { .. } if self.expected.iter().all(|life| self.reports.contains_key(life)) => {
                Some(Phase::Reading(Gather::keys(self.proposal.ranges.iter().copied().map(Key::Manifest))))
            }
            // The missing nodes are down or unreachable. Any node may abort now.
            Phase::Collecting { since } if now - *since >= HOLD_MAX => self.decide(ControlDecision::Aborted, out),
            Phase::Collecting { .. } => None,
            Phase::Reading(manifests) => {
                let manifests = manifests_of(manifests.done()?, out);
                match manifests {
                    Some(manifests) => Some(Phase::Relisting { manifests, leases: Gather::prefix(Prefix::Leases) }),
                    None => self.decide(ControlDecision::Aborted, out),
                }
            }
            Phase::Relisting { manifests, leases } => {
                let joined = holders(leases.done()?).filter(|life| !self.listed.contains(life)).collect();
                self.decide(self.decision(manifests, &joined), out)
            }
            Phase::Deciding { write, decision } => {
                let decision = match write.verdict()? {
                    Verdict::Done { .. } => decision.clone(),
                    // Another node decided first; the stored decision is final.
                    Verdict::Lost { found } => decoded(&Key::Decision(self.index()), found.as_ref()?, out)?,
                };
                self.tell_all(out);
                Some(Phase::Concluded(Conclusion::Decided(decision)))
            }
            Phase::Concluded(_) => None,
        }
    }

    /// Creates the entry only if all manifests store the active index: no range may fall more than one activation
    /// behind.
    fn checked(&self, manifests: &Gathered, out: &mut Vec<Effect>) -> Option<Phase> {
        let manifests = manifests_of(manifests, out);
        let behind = manifests.and_then(|manifests| {
            manifests.values().find(|manifest| manifest.index < self.proposal.active.0).map(|manifest| manifest.range)
        });
        if let (Some(range), false) = (behind, self.proposal.overridden) {
            return Some(Phase::Concluded(Conclusion::NotReady(range)));
        }
        let key = Key::Control(self.index());
        let body = encoded(&key, &self.proposal.entry, out)?;
        Some(Phase::Creating(Write::new(key, body, PutCondition::Absent)))
    }

    fn listed(&mut self, since: Monotonic, leases: &Gathered, out: &mut Vec<Effect>) -> Option<Phase> {
        for (key, object) in leases {
            let Key::Lease(life) = key else { continue };
            self.listed.insert(*life);
            let lease: Option<Lease> = object.as_ref().and_then(|object| decoded(key, object, out));
            // An undecodable lease may be active. Wait for its report, and abort on timeout.
            if lease.is_none_or(|lease| lease.state == LeaseState::Active) {
                self.expected.insert(*life);
            }
        }
        self.tell_all(out);
        Some(Phase::Collecting { since })
    }

    fn decision(&self, manifests: &BTreeMap<RangeId, Manifest>, joined: &BTreeSet<Incarnation>) -> ControlDecision {
        let held = |life: &Incarnation| self.reports.contains_key(life) || joined.contains(life);
        if !manifests.values().filter_map(|manifest| manifest.owner).all(|owner| held(&owner)) {
            return ControlDecision::Aborted;
        }
        let mut at = OffsetVector::default();
        self.reports.values().for_each(|frontier| at.raise(frontier));
        if !enabled(Plant::B5DeadOwnerAhead) {
            manifests.values().for_each(|manifest| at.raise(&offsets(&manifest.positions)));
        }
        if !enabled(Plant::B9WithoutPrevious) {
            at.raise(&self.proposal.active.1);
        }
        ControlDecision::Active(at)
    }

    fn decide(&self, decision: ControlDecision, out: &mut Vec<Effect>) -> Option<Phase> {
        let key = Key::Decision(self.index());
        let body = encoded(&key, &decision, out)?;
        Some(Phase::Deciding { write: Write::new(key, body, PutCondition::Absent), decision })
    }

    /// Notifies the participants, so that they need not wait for their next poll.
    fn tell_all(&self, out: &mut Vec<Effect>) {
        let message = Message::Look { index: self.index() };
        out.extend(self.expected.iter().map(|life| Effect::Send { to: *life, message: message.clone() }));
    }
}

/// Decodes all existing manifests; `None` if one is undecodable.
fn manifests_of(gathered: &Gathered, out: &mut Vec<Effect>) -> Option<BTreeMap<RangeId, Manifest>> {
    let mut manifests = BTreeMap::new();
    for (key, object) in gathered {
        if let (Key::Manifest(range), Some(object)) = (key, object) {
            manifests.insert(*range, decoded(key, object, out)?);
        }
    }
    Some(manifests)
}

fn holders(leases: &Gathered) -> impl Iterator<Item = Incarnation> {
    leases.keys().filter_map(|key| if let Key::Lease(life) = key { Some(*life) } else { None })
}

#[cfg(test)]
mod tests;
