//! The simulated object store: conditional writes with four outcomes, delays and outages. A write with an unknown
//! outcome may be applied immediately, seconds later or never.

use std::collections::BTreeSet;

use featuregrid_actors::ports::objects::InMemoryObjects;
use featuregrid_actors::ports::{
    DeleteOutcome, GetOutcome, ListOutcome, MonotonicTime, ObjectKey, PutOutcome, StoreReply, StoreRequest,
    StoredObject,
};
use featuregrid_protocol::codec;
use featuregrid_protocol::ids::NodeId;
use featuregrid_protocol::lease::{Lease, LeaseState};
use featuregrid_protocol::manifest::Manifest;
use serde::{Deserialize, Serialize};

use super::event_queue::SimMicros;
use crate::random::RandomStream;

/// The write classes that scenario rules can match.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum WriteClass {
    /// A manifest with a higher epoch than the stored one.
    Claim,
    /// A manifest without an owner.
    Release,
    /// Any other manifest.
    Commit,
    /// A lease written by its holder.
    Lease,
    /// A lease that a successor fences.
    Fence,
    /// A lease whose holder a successor asks.
    Question,
    /// An entry of the control log.
    Entry,
    /// The decision on an entry.
    Decision,
    /// Immutable data.
    Part,
    /// A schema, or the note of its use.
    Schema,
}

/// Store-wide fault rates, per mille of requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StoreFaultRates {
    /// No request is performed or answered.
    pub outage: bool,
    /// Writes that are applied, immediately or late, without a reply.
    pub unknown_applied: u32,
    /// Writes that are neither applied nor answered.
    pub unknown_lost: u32,
    /// Writes answered by 409.
    pub conflict: u32,
    /// Requests that take up to `delay_ms`.
    pub slow: u32,
    /// Longest extra delay, milliseconds.
    pub delay_ms: u32,
}

/// A rule for single writes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreRule {
    /// Only of this node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<u32>,
    /// Only of this class.
    pub class: WriteClass,
    /// Number of matching writes to skip first.
    #[serde(default)]
    pub skip: u32,
    /// Number of writes affected after those.
    pub count: u32,
    pub treat: StoreRuleAction,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StoreRuleAction {
    /// No reply; applied after this many milliseconds.
    UnknownLandsMs(u32),
    /// No reply; never applied.
    UnknownLost,
    /// 409.
    Conflict,
    /// Applied and answered after this many milliseconds.
    DelayMs(u32),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestSchedule {
    /// When the request is performed, if ever.
    pub lands: Option<SimMicros>,
    /// When the reply arrives.
    pub answers: SimMicros,
    /// A failure that replaces the real reply.
    pub failure: Option<InjectedFailure>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InjectedFailure {
    Timeout,
    /// 409.
    Conflict,
}

#[derive(Debug)]
pub struct SimStore {
    random: RandomStream,
    /// Which unknown outcomes are quick errors.
    errors: RandomStream,
    objects: InMemoryObjects,
    fault_rates: StoreFaultRates,
    rules: Vec<(usize, StoreRule)>,
    /// Nodes that cannot reach it.
    cut_off: BTreeSet<NodeId>,
}

impl SimStore {
    /// An empty store without faults.
    #[must_use]
    pub fn new(random: RandomStream) -> Self {
        Self {
            errors: random.fork("errors"),
            random,
            objects: InMemoryObjects::default(),
            fault_rates: StoreFaultRates::default(),
            rules: Vec::new(),
            cut_off: BTreeSet::new(),
        }
    }

    pub fn set_fault_rates(&mut self, fault_rates: StoreFaultRates) {
        self.fault_rates = fault_rates;
    }

    #[must_use]
    pub fn fault_rates(&self) -> StoreFaultRates {
        self.fault_rates
    }

    /// Adds a rule for single writes under a name.
    pub fn add_rule(&mut self, name: usize, rule: StoreRule) {
        self.rules.push((name, rule));
    }

    /// Removes the rule of this name.
    pub fn remove_rule(&mut self, name: usize) {
        self.rules.retain(|(other, _)| *other != name);
    }

    /// Disconnects or reconnects a node.
    pub fn cut_off(&mut self, node: NodeId, is_cut_off: bool) {
        if is_cut_off {
            self.cut_off.insert(node);
        } else {
            self.cut_off.remove(&node);
        }
    }

    /// Ends all faults; requests in flight are still performed.
    pub fn heal(&mut self) {
        self.fault_rates = StoreFaultRates::default();
        self.rules.clear();
        self.cut_off.clear();
    }

    /// The newest version of an object.
    #[must_use]
    pub fn object(&self, key: &ObjectKey) -> Option<&StoredObject> {
        self.objects.object(key)
    }

    pub fn objects(&self) -> impl Iterator<Item = (&ObjectKey, &StoredObject)> {
        self.objects.iter()
    }

    /// Draws the timing and failure of a request made at `now`.
    pub fn schedule(&mut self, now: SimMicros, node: NodeId, request: &StoreRequest) -> RequestSchedule {
        let deadline = now + request.deadline().0;
        let usual = now + self.random.between(1_000, 8_000);
        let back = self.random.between(500, 3_000);
        let plain = |lands: SimMicros| {
            let answers = lands + back;
            let failure = (answers > deadline).then_some(InjectedFailure::Timeout);
            RequestSchedule { lands: Some(lands), answers: answers.min(deadline), failure }
        };
        let unknown = |lands| RequestSchedule { lands, answers: deadline, failure: Some(InjectedFailure::Timeout) };
        if self.fault_rates.outage || self.cut_off.contains(&node) {
            return unknown(None);
        }
        if let StoreRequest::Put { key, body, .. } = request {
            let class = self.class(key, body);
            if let Some(treat) = self.rule(node, class) {
                return match treat {
                    StoreRuleAction::UnknownLandsMs(ms) => unknown(Some(usual + i64::from(ms) * 1_000)),
                    StoreRuleAction::UnknownLost => unknown(None),
                    StoreRuleAction::Conflict => {
                        RequestSchedule { lands: None, answers: usual + back, failure: Some(InjectedFailure::Conflict) }
                    }
                    StoreRuleAction::DelayMs(ms) => plain(usual + i64::from(ms) * 1_000),
                };
            }
            // A broken connection leaves the outcome unknown like a timeout, but fails sooner.
            let broken = |schedule: RequestSchedule, errors: &mut RandomStream| RequestSchedule {
                answers: if errors.chance(500) { usual + back } else { schedule.answers },
                ..schedule
            };
            if self.random.chance(self.fault_rates.unknown_applied) {
                let late = self.random.between(0, i64::from(self.fault_rates.delay_ms) * 3_000);
                let lands = usual + if self.random.chance(500) { late } else { 0 };
                return broken(unknown(Some(lands)), &mut self.errors);
            }
            if self.random.chance(self.fault_rates.unknown_lost) {
                return broken(unknown(None), &mut self.errors);
            }
            if self.random.chance(self.fault_rates.conflict) {
                return RequestSchedule {
                    lands: None,
                    answers: usual + back,
                    failure: Some(InjectedFailure::Conflict),
                };
            }
        }
        let slow = self.random.chance(self.fault_rates.slow);
        let extra = if slow { self.random.between(0, i64::from(self.fault_rates.delay_ms) * 1_000) } else { 0 };
        plain(usual + extra)
    }

    /// Performs a request and returns its real reply.
    pub fn perform(&mut self, now: SimMicros, request: &StoreRequest) -> StoreReply {
        self.objects.perform(MonotonicTime(now), request)
    }

    #[must_use]
    pub fn failure_reply(request: &StoreRequest, failure: InjectedFailure) -> StoreReply {
        match request {
            StoreRequest::Get { id, .. } => StoreReply::Get { id: *id, outcome: GetOutcome::Unavailable },
            StoreRequest::List { id, .. } => StoreReply::List { id: *id, outcome: ListOutcome::Unavailable },
            StoreRequest::Put { id, .. } => {
                let outcome =
                    if failure == InjectedFailure::Conflict { PutOutcome::Retry } else { PutOutcome::Unknown };
                StoreReply::Put { id: *id, outcome }
            }
            StoreRequest::Delete { id, .. } => StoreReply::Delete { id: *id, outcome: DeleteOutcome::Unknown },
        }
    }

    #[must_use]
    pub fn class(&self, key: &ObjectKey, body: &[u8]) -> WriteClass {
        match key {
            ObjectKey::Control(_) => WriteClass::Entry,
            ObjectKey::SinkPositions(_) | ObjectKey::SinkDeadLetters(..) | ObjectKey::SinkFile(..) => WriteClass::Part,
            // Start offsets, topics, log ends, profiles, resends and the event history are written only by code that is not simulated.
            ObjectKey::Decision(_)
            | ObjectKey::StartOffset(_)
            | ObjectKey::Topic(_)
            | ObjectKey::NodeName(_)
            | ObjectKey::LogEnds
            | ObjectKey::HistoryCoverage
            | ObjectKey::HistoryStarts
            | ObjectKey::HistoryCompaction
            | ObjectKey::FirstBacklog
            | ObjectKey::Health(..)
            | ObjectKey::HealthReference
            | ObjectKey::Usage
            | ObjectKey::ErasureProgress
            | ObjectKey::NodeErasure(_)
            | ObjectKey::CopyRecord
            | ObjectKey::Restores
            | ObjectKey::ReplayMarks(..)
            | ObjectKey::SinkResend(_)
            | ObjectKey::Bookmark(_) => WriteClass::Decision,
            ObjectKey::Part(..)
            | ObjectKey::History(_)
            | ObjectKey::Import(..)
            | ObjectKey::Segment(..)
            | ObjectKey::DerivedSegment(..)
            | ObjectKey::Bundle(..)
            | ObjectKey::LookupBlock(..)
            | ObjectKey::FillIndex(..) => WriteClass::Part,
            ObjectKey::Schema(_) | ObjectKey::TopicSchema(..) | ObjectKey::SchemaUse(..) => WriteClass::Schema,
            ObjectKey::Lease(_) => match codec::decode::<Lease>(body) {
                Ok(lease) if lease.state == LeaseState::Fenced => WriteClass::Fence,
                Ok(lease) if lease.state == LeaseState::Asked => WriteClass::Question,
                _ => WriteClass::Lease,
            },
            ObjectKey::Manifest(_) => {
                let current = self.objects.object(key).and_then(|object| codec::decode::<Manifest>(&object.bytes).ok());
                match (codec::decode::<Manifest>(body), current) {
                    (Ok(written), _) if written.owner.is_none() => WriteClass::Release,
                    (Ok(written), Some(current)) if written.epoch <= current.epoch => WriteClass::Commit,
                    _ => WriteClass::Claim,
                }
            }
        }
    }

    fn rule(&mut self, node: NodeId, class: WriteClass) -> Option<StoreRuleAction> {
        let matches = |(_, rule): &&mut (usize, StoreRule)| {
            rule.count > 0 && rule.class == class && rule.node.is_none_or(|wanted| wanted == node.0)
        };
        let (_, rule) = self.rules.iter_mut().find(matches)?;
        if rule.skip > 0 {
            rule.skip -= 1;
            return None;
        }
        rule.count -= 1;
        Some(rule.treat)
    }
}
