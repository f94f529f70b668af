//! Follows the *control log*, the numbered list of changes to the cluster, on every node.
//!
//! All nodes must apply a change at the same log offsets, so a change takes three steps:
//!
//! 1. One node, the *coordinator*, writes the change as the next entry.
//! 2. Each node finds the entry and begins a *hold*: it pauses ingest, and reports its offsets to the coordinator.
//! 3. The coordinator writes a *decision*, which activates or aborts the entry. Each node applies it and continues.
//!
//! This file only emits the effects. The caller stops the data path and switches plans.
//!
//! Two kinds of entries need no decision: *genesis*, which is entry 0, and an *amendment*, which changes only metadata.
//! A *split*, which divides every key range, takes all three steps.
//!
//! A *poll* reads one object from the store. For an entry `n` that needs a decision, the states are:
//!
//! ```text
//! state      polls        if absent      if found
//! Watching   entry n      stay           Seen
//! Seen       n.decision   Holding        apply the decision, and watch for n + 1
//! Holding    n.decision   stay           apply the decision, and watch for n + 1
//! ```
//!
//! Invariant: only the object `n.decision` ends a hold (trace B1), so all nodes end it with the same decision.
//!
//! `enabled(Mutation::..)` guards a deliberate bug that only the simulator turns on. In production it is false.
//!
//! PROTOCOLS is `docs/internals/protocols.md`, and a *trace* is a failure scenario listed there.

use featuregrid_protocol::codec::{self, CodecError};
use featuregrid_protocol::control::{ControlChange, ControlDecision, ControlEntry};
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::{ControlIndex, Incarnation};
use featuregrid_protocol::limits::{CONTROL_POLL_EVERY, CONTROL_WATCH_EVERY, HOLD_MAX, REPORT_EVERY};
use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::position::{ActivationPoint, OffsetVector};
use featuregrid_protocol::range::RangeId;

use crate::ownership::{OwnershipEffect, OwnershipMessage};
use crate::ports::write::{ConditionalWrite, WriteVerdict};
use crate::ports::{
    GetOutcome, MonotonicTime, ObjectKey, PutCondition, RequestId, RequestIdAllocator, StoreReply, StoreRequest,
    StoredObject,
};

/// The ranges of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RangeLayout {
    pub ranges: u32,
    /// Before the last split, there were `1 << parent_bits` ranges. `None` if there was no split.
    pub parent_bits: Option<u8>,
    /// The start offsets from genesis.
    pub v0: OffsetVector,
}

/// The result of following the control log up to an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ControlPosition {
    /// The first entry without a known decision.
    pub next: ControlIndex,
    /// The latest active entry and its activation offsets.
    pub active: (ControlIndex, ActivationPoint),
    /// The latest entry that is active or an amendment.
    pub revision: ControlIndex,
    /// The cluster-wide version of stored data and messages.
    pub level: FormatLevel,
    pub layout: RangeLayout,
}

/// The view of the control log of one incarnation (one run of a node's process).
#[derive(Clone, Debug)]
pub struct ControlParticipant {
    me: Incarnation,
    requests: RequestIdAllocator,
    /// The entry to create if the control log is empty.
    genesis: Option<ControlEntry>,
    /// The pending write of `genesis`.
    creating: Option<ConditionalWrite>,
    /// The first entry without a known decision.
    next: ControlIndex,
    active: Option<(ControlIndex, ActivationPoint)>,
    /// The latest entry that is active or an amendment.
    revision: ControlIndex,
    level: FormatLevel,
    layout: Option<RangeLayout>,
    state: ParticipantState,
    caught_up: bool,
    /// The poll that is in flight.
    reading: Option<RequestId>,
    /// When the next poll is sent.
    due: MonotonicTime,
}

#[derive(Clone, Debug)]
enum ParticipantState {
    /// Entry `next` has not been found yet.
    Watching,
    /// The entry was found; its decision has not been read yet.
    Seen(ControlEntry),
    /// The entry is undecided.
    Holding(Box<Hold>),
}

#[derive(Clone, Debug)]
struct Hold {
    entry: ControlEntry,
    since: MonotonicTime,
    /// The offsets that the node must not pass; set once the data path has stopped.
    frontier: Option<OffsetVector>,
    /// The offsets reported to the coordinator, with the maximum event times. The offsets equal `frontier`, except
    /// under a deliberate bug.
    report: ActivationPoint,
    report_due: MonotonicTime,
    /// The pending write of an `Aborted` decision, after the hold has lasted too long.
    abort: Option<ConditionalWrite>,
    /// Whether the report waits for [`ControlParticipant::on_writes_ended`].
    awaits_writes: bool,
    /// Whether the node ignores the hold. Set only by deliberate bugs (traces B1 and B4).
    ignored: bool,
}

impl Hold {
    /// Sends the report to the coordinator, and repeats it periodically, since messages may be lost.
    fn report_if_due(&mut self, now: MonotonicTime, level: FormatLevel, out: &mut Vec<OwnershipEffect>) {
        let has_stopped = self.frontier.is_some() && !self.awaits_writes;
        if !has_stopped || now < self.report_due {
            return;
        }

        self.report_due = now + REPORT_EVERY;
        let index = self.entry.index;
        // At format level 1, a report has only offsets. Later levels add the maximum event times.
        let message = match level {
            FormatLevel::ONE => OwnershipMessage::Report { index, frontier: self.report.offsets.clone() },
            _ => OwnershipMessage::ReportAt { index, frontier: self.report.clone() },
        };
        out.push(OwnershipEffect::Send { to: self.entry.coordinator, message });
    }

    /// Prepares an `Aborted` decision after `HOLD_MAX`. Any node may abort, because the coordinator may have failed.
    fn abort_if_overdue(&mut self, now: MonotonicTime, me: Incarnation, out: &mut Vec<OwnershipEffect>) {
        if self.ignored || now - self.since < HOLD_MAX {
            return;
        }
        if enabled(Mutation::B1HoldTimesOut) {
            self.ignored = true;
            out.push(OwnershipEffect::Abort { index: self.entry.index });
            return;
        }
        if self.entry.coordinator != me && enabled(Mutation::B8OnlyCoordinatorAborts) {
            return;
        }

        let key = ObjectKey::Decision(self.entry.index);
        if self.abort.is_none()
            && let Some(body) = encode_or_report(&key, &ControlDecision::Aborted, out)
        {
            self.abort = Some(ConditionalWrite::new(key, body, PutCondition::Absent));
        }
    }
}

impl ControlParticipant {
    /// Starts reading the log at entry 0.
    ///
    /// The node's lease must already exist (PROTOCOLS section B), so that a starting node cannot miss a hold. A
    /// coordinator first writes its entry, and then lists the leases to learn whose reports it needs. If that listing
    /// lacks this node, the entry is older than the lease, and so this read finds the entry.
    #[must_use]
    pub fn new(me: Incarnation, requests: RequestIdAllocator, genesis: Option<ControlEntry>) -> Self {
        Self {
            me,
            requests,
            genesis,
            creating: None,
            next: ControlIndex(0),
            active: None,
            revision: ControlIndex(0),
            level: FormatLevel::ONE,
            layout: None,
            state: ParticipantState::Watching,
            caught_up: false,
            reading: None,
            due: MonotonicTime::MIN,
        }
    }

    /// Continues after the entries that the caller has read. Decided entries never change, so the caller may have read
    /// them before the lease existed.
    #[must_use]
    pub fn resume(me: Incarnation, requests: RequestIdAllocator, position: ControlPosition) -> Self {
        let ControlPosition { next, active, revision, level, layout } = position;
        Self { next, active: Some(active), revision, level, layout: Some(layout), ..Self::new(me, requests, None) }
    }

    /// Whether the end of the log or an undecided entry has been reached. From then on the node may run.
    #[must_use]
    pub fn is_caught_up(&self) -> bool {
        self.caught_up
    }

    /// The index for the next proposal; `None` while an entry is undecided or the end of the log has not been reached.
    #[must_use]
    pub fn free_index(&self) -> Option<ControlIndex> {
        (self.caught_up && matches!(self.state, ParticipantState::Watching)).then_some(self.next)
    }

    /// When the next poll is due, unless an entry is being followed.
    #[must_use]
    pub fn rests_until(&self) -> Option<MonotonicTime> {
        self.free_index().map(|_| self.due)
    }

    /// The latest active entry and its activation offsets.
    #[must_use]
    pub fn active(&self) -> Option<&(ControlIndex, ActivationPoint)> {
        self.active.as_ref()
    }

    /// The latest entry that has changed the definitions, including amendments.
    #[must_use]
    pub fn revision(&self) -> ControlIndex {
        self.revision
    }

    /// The format level in force.
    #[must_use]
    pub fn level(&self) -> FormatLevel {
        self.level
    }

    /// The ranges of the cluster, or `None` until genesis is known.
    #[must_use]
    pub fn layout(&self) -> Option<&RangeLayout> {
        self.layout.as_ref()
    }

    /// Whether the entry that holds this node forbids new manifests, as a split does.
    #[must_use]
    pub fn are_manifests_frozen(&self) -> bool {
        matches!(&self.state, ParticipantState::Holding(hold) if !hold.ignored && hold.entry.change.freezes_manifests())
    }

    /// Allows the report for a split. The new ranges are derived from the manifests (snapshot descriptions) of the old
    /// ones, so the caller must wait until no manifest write of this node can reach the store any more (trace H1).
    pub fn on_writes_ended(&mut self) {
        if let ParticipantState::Holding(hold) = &mut self.state {
            hold.awaits_writes = false;
        }
    }

    /// The entry that holds this node.
    #[must_use]
    pub fn held_by(&self) -> Option<ControlIndex> {
        match &self.state {
            ParticipantState::Holding(hold) if !hold.ignored => Some(hold.entry.index),
            _ => None,
        }
    }

    /// Records that the data path has stopped at these next offsets.
    pub fn on_held(
        &mut self,
        now: MonotonicTime,
        index: ControlIndex,
        frontier: ActivationPoint,
        out: &mut Vec<OwnershipEffect>,
    ) {
        if let ParticipantState::Holding(hold) = &mut self.state
            && hold.entry.index == index
            && hold.frontier.is_none()
        {
            hold.report = frontier.clone();
            if enabled(Mutation::B2ReportsLargest) {
                for next in hold.report.offsets.0.values_mut() {
                    *next = next.saturating_sub(1);
                }
            }
            hold.frontier = Some(frontier.offsets);
        }
        self.advance(now, out);
    }

    /// Polls immediately because another node has seen entry `index`.
    pub fn hint(&mut self, now: MonotonicTime, index: ControlIndex, out: &mut Vec<OwnershipEffect>) {
        if index >= self.next {
            self.due = self.due.min(now);
        }
        self.advance(now, out);
    }

    /// Issues what is due: the report, the abort of a hold that has lasted too long, the creation of genesis, and the
    /// next poll.
    pub fn advance(&mut self, now: MonotonicTime, out: &mut Vec<OwnershipEffect>) {
        if let ParticipantState::Holding(hold) = &mut self.state {
            hold.report_if_due(now, self.level, out);
            hold.abort_if_overdue(now, self.me, out);
            if let Some(abort) = &mut hold.abort {
                let request = abort.poll(now, &mut self.requests);
                out.extend(request.map(OwnershipEffect::Store));
            }
        }

        if let Some(creating) = &mut self.creating {
            let request = creating.poll(now, &mut self.requests);
            out.extend(request.map(OwnershipEffect::Store));
        }

        if self.reading.is_none() && self.creating.is_none() && self.due <= now {
            let id = self.requests.next_id();
            self.reading = Some(id);
            self.due = now + if self.free_index().is_some() { CONTROL_WATCH_EVERY } else { CONTROL_POLL_EVERY };
            out.push(OwnershipEffect::Store(StoreRequest::Get { id, key: self.polled_key(), bytes: None }));
        }
    }

    /// Handles a store reply. Returns whether it belongs to a pending request.
    pub fn reply(&mut self, now: MonotonicTime, reply: &StoreReply, out: &mut Vec<OwnershipEffect>) -> bool {
        let awaited = self.accept(now, reply, out);
        if awaited {
            self.advance(now, out);
        }
        awaited
    }

    fn polled_key(&self) -> ObjectKey {
        match &self.state {
            ParticipantState::Watching => ObjectKey::Control(self.next),
            ParticipantState::Seen(_) | ParticipantState::Holding(_) => ObjectKey::Decision(self.next),
        }
    }

    /// Passes the reply to the request that awaits it: the write of genesis, the write of an abort, or the poll.
    fn accept(&mut self, now: MonotonicTime, reply: &StoreReply, out: &mut Vec<OwnershipEffect>) -> bool {
        self.accept_genesis_write(now, reply)
            || self.accept_abort_write(now, reply, out)
            || self.accept_poll(now, reply, out)
    }

    fn accept_genesis_write(&mut self, now: MonotonicTime, reply: &StoreReply) -> bool {
        if let Some(creating) = self.creating.as_mut()
            && creating.accept(now, reply)
        {
            if creating.verdict().is_some() {
                // Whichever node won, the stored entry is genesis and is read like any other.
                self.creating = None;
                self.due = now;
            }
            return true;
        }
        false
    }

    fn accept_abort_write(&mut self, now: MonotonicTime, reply: &StoreReply, out: &mut Vec<OwnershipEffect>) -> bool {
        if let ParticipantState::Holding(hold) = &mut self.state
            && let Hold { abort: Some(abort), entry, .. } = &mut **hold
            && abort.accept(now, reply)
        {
            let decision = match abort.verdict() {
                Some(WriteVerdict::Done { .. }) => Some(ControlDecision::Aborted),
                // Another node wrote a decision first, and that decision applies.
                Some(WriteVerdict::Lost { found: Some(object) }) => {
                    decode_or_report(&ObjectKey::Decision(entry.index), object, out)
                }
                Some(WriteVerdict::Lost { found: None }) | None => None,
            };
            if let Some(decision) = decision {
                self.apply_decision(now, decision, out);
            }
            return true;
        }
        false
    }

    fn accept_poll(&mut self, now: MonotonicTime, reply: &StoreReply, out: &mut Vec<OwnershipEffect>) -> bool {
        match reply {
            StoreReply::Get { id, outcome } if self.reading == Some(*id) => {
                self.reading = None;
                self.on_polled(now, outcome, out);
                true
            }
            _ => false,
        }
    }

    /// Handles the result of reading [`Self::polled_key`].
    fn on_polled(&mut self, now: MonotonicTime, outcome: &GetOutcome, out: &mut Vec<OwnershipEffect>) {
        let found = match outcome {
            GetOutcome::Unavailable => {
                // The poll may have been the answer to a notification, which is not repeated.
                self.due = self.due.min(now + CONTROL_POLL_EVERY);
                return;
            }
            GetOutcome::Absent => None,
            GetOutcome::Found(object) => Some(object),
        };

        match (&self.state, found) {
            (ParticipantState::Watching, None) => self.reached_end(out),
            (ParticipantState::Watching, Some(object)) => {
                let Some(entry) = decode_or_report(&ObjectKey::Control(self.next), object, out) else { return };
                self.due = now;
                self.on_entry(now, entry, out);
            }
            (ParticipantState::Seen(entry), None) => {
                let entry = entry.clone();
                self.hold(now, entry, out);
            }
            (ParticipantState::Holding(_), None) => {}
            (ParticipantState::Seen(_) | ParticipantState::Holding(_), Some(object)) => {
                if let Some(decision) = decode_or_report(&ObjectKey::Decision(self.next), object, out) {
                    self.apply_decision(now, decision, out);
                }
            }
        }
    }

    /// Handles the absence of entry `next`: the node has caught up, or the log is empty and needs genesis.
    fn reached_end(&mut self, out: &mut Vec<OwnershipEffect>) {
        if self.next > ControlIndex(0) {
            self.caught_up = true;
        } else if let Some(entry) = &self.genesis {
            let key = ObjectKey::Control(ControlIndex(0));
            self.creating =
                encode_or_report(&key, entry, out).map(|body| ConditionalWrite::new(key, body, PutCondition::Absent));
        }
    }

    fn on_entry(&mut self, now: MonotonicTime, entry: ControlEntry, out: &mut Vec<OwnershipEffect>) {
        match &entry.change {
            // Genesis needs no decision, because nothing ran before it.
            ControlChange::Genesis { ranges, v0, .. }
            | ControlChange::GenesisAt { ranges, v0, .. }
            | ControlChange::TruncatedGenesis { ranges, v0, .. }
                if entry.index == ControlIndex(0) =>
            {
                let decision = ControlDecision::active(entry.change.level(), ActivationPoint::start(v0.clone()));
                self.layout = Some(RangeLayout { ranges: *ranges, parent_bits: None, v0: v0.clone() });
                self.state = ParticipantState::Seen(entry);
                self.apply_decision(now, decision, out);
            }
            ControlChange::Amendment { .. } => {
                self.revision = entry.index;
                self.continue_after(now, entry.index);
                out.push(OwnershipEffect::Amend { entry });
            }
            _ => self.state = ParticipantState::Seen(entry),
        }
    }

    fn hold(&mut self, now: MonotonicTime, entry: ControlEntry, out: &mut Vec<OwnershipEffect>) {
        let ignored = !self.caught_up && enabled(Mutation::B4JoinerIgnores);
        self.caught_up = true;
        if !ignored {
            out.push(OwnershipEffect::Hold { index: entry.index });
        }
        self.state = ParticipantState::Holding(Box::new(Hold {
            awaits_writes: entry.change.freezes_manifests(),
            entry,
            since: now,
            frontier: None,
            report: ActivationPoint::default(),
            report_due: now,
            abort: None,
            ignored,
        }));
    }

    fn continue_after(&mut self, now: MonotonicTime, index: ControlIndex) {
        self.next = ControlIndex(index.0 + 1);
        self.reading = None;
        self.due = now;
    }

    fn apply_decision(&mut self, now: MonotonicTime, decision: ControlDecision, out: &mut Vec<OwnershipEffect>) {
        let entry = match std::mem::replace(&mut self.state, ParticipantState::Watching) {
            ParticipantState::Seen(entry) => entry,
            ParticipantState::Holding(hold) => hold.entry,
            ParticipantState::Watching => return,
        };
        self.continue_after(now, entry.index);

        match decision.activation() {
            None => out.push(OwnershipEffect::Abort { index: entry.index }),
            Some((level, at)) => {
                self.level = level;
                self.revision = entry.index;
                self.active = Some((entry.index, at.clone()));
                if let (ControlChange::Split { ranges, .. }, Some(layout)) = (&entry.change, &mut self.layout) {
                    layout.parent_bits = Some(RangeId::bits_of(layout.ranges as usize));
                    layout.ranges = *ranges;
                }
                out.push(OwnershipEffect::Activate { entry, at, level });
            }
        }
    }
}

/// Decodes an object, or emits [`OwnershipEffect::Damaged`].
pub(crate) fn decode_or_report<T: codec::StoredRecord>(
    key: &ObjectKey,
    object: &StoredObject,
    out: &mut Vec<OwnershipEffect>,
) -> Option<T> {
    match codec::decode(&object.bytes) {
        Ok(record) => Some(record),
        Err(error) => {
            out.push(damaged(key, error));
            None
        }
    }
}

/// Encodes a record, or emits [`OwnershipEffect::Damaged`] if it exceeds
/// [`featuregrid_protocol::limits::OBJECT_BYTES_MAX`].
pub(crate) fn encode_or_report<T: codec::StoredRecord>(
    key: &ObjectKey,
    record: &T,
    out: &mut Vec<OwnershipEffect>,
) -> Option<std::sync::Arc<[u8]>> {
    match codec::encode(record) {
        Ok(bytes) => Some(bytes.into()),
        Err(error) => {
            out.push(damaged(key, error));
            None
        }
    }
}

fn damaged(key: &ObjectKey, error: CodecError) -> OwnershipEffect {
    OwnershipEffect::Damaged { key: key.clone(), error }
}

#[cfg(test)]
mod tests;
