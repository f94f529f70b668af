//! Simulated time, fault injection and invariant checks.

use std::collections::BTreeMap;

use featuregrid_actors::ownership::{OwnershipEffect, OwnershipMessage, ProgressSource, ProposalOutcome, RangeRole};
use featuregrid_actors::ports::{
    GetOutcome, ListOutcome, MonotonicTime, ObjectKey, PutOutcome, StoreReply, StoreRequest,
};
use featuregrid_protocol::control::{ControlChange, ControlDecision, ControlEntry};
use featuregrid_protocol::ids::{ControlIndex, Epoch, Incarnation, NodeId, PartitionId};
use featuregrid_protocol::lease::Lease;
use featuregrid_protocol::position::{OffsetVector, offsets};
use featuregrid_protocol::range::{RangeId, RangeSet};

use crate::node::EngineTestNode;
use crate::rng::EngineTestRng;
use crate::store::InvariantCheckingStore;

const NODES: u32 = 3;
const STEP: i64 = 20_000;
const SECOND: i64 = 1_000_000;
const END: i64 = 60 * SECOND;
/// Faults end at this time; afterwards the cluster must converge.
const FAULTS_END: i64 = 42 * SECOND;
const PARTITIONS: u32 = 3;

#[derive(Clone, Debug, Default)]
pub(crate) struct EngineTestCounters {
    pub(crate) claims: u64,
    pub(crate) commits: u64,
    pub(crate) activations: u64,
    pub(crate) aborts: u64,
    pub(crate) moves: u64,
    pub(crate) reclaims: u64,
    pub(crate) fenced: u64,
    pub(crate) unknown_applied: u64,
    pub(crate) unknown_lost: u64,
    pub(crate) unknown_late: u64,
    pub(crate) effects: u64,
}

impl EngineTestCounters {
    pub(crate) fn add(&mut self, other: &Self) {
        self.claims += other.claims;
        self.commits += other.commits;
        self.activations += other.activations;
        self.aborts += other.aborts;
        self.moves += other.moves;
        self.reclaims += other.reclaims;
        self.fenced += other.fenced;
        self.unknown_applied += other.unknown_applied;
        self.unknown_lost += other.unknown_lost;
        self.unknown_late += other.unknown_late;
        self.effects += other.effects;
    }

    pub(crate) fn did_everything(&self) -> bool {
        let all = [self.claims, self.commits, self.activations, self.aborts, self.moves, self.reclaims, self.fenced];
        let faults = [self.unknown_applied, self.unknown_lost, self.unknown_late, self.effects];
        all.iter().chain(&faults).all(|figure| *figure > 10)
    }
}

enum Event {
    /// A request reaches the store; `answers` is false if its reply is lost.
    Arrive {
        node: usize,
        seed: u64,
        request: StoreRequest,
        answers: bool,
    },
    /// A reply reaches the node, unless it has restarted.
    Answer {
        node: usize,
        seed: u64,
        reply: StoreReply,
    },
    Message {
        from: Incarnation,
        to: Incarnation,
        message: OwnershipMessage,
    },
}

pub(crate) struct EngineTestWorld {
    now: i64,
    rng: EngineTestRng,
    /// Every third run has a fast store and maximum clock drift, so that safety depends on the lease timeouts (trace
    /// C8).
    quick: bool,
    store: InvariantCheckingStore,
    nodes: Vec<EngineTestNode>,
    /// Identifies the current process of each node; replies to earlier processes are dropped.
    seeds: Vec<u64>,
    events: BTreeMap<(i64, u64), Event>,
    count: u64,
    /// The end offset of each partition; partitions are added over time.
    ends: Vec<u64>,
    actors: BTreeMap<(RangeId, Epoch), (usize, u64)>,
    decisions: BTreeMap<ControlIndex, ControlDecision>,
    successors: BTreeMap<String, ControlIndex>,
    /// The node that placement prefers for each range.
    homes: BTreeMap<RangeId, usize>,
    pub(crate) counters: EngineTestCounters,
    pub(crate) violations: Vec<String>,
}

impl EngineTestWorld {
    pub(crate) fn new(seed: u64) -> Self {
        let mut rng = EngineTestRng::new(seed);
        let quick = seed % 3 == 2;
        let v0 = OffsetVector([(PartitionId(0), 5)].into());
        let seeds: Vec<u64> = (0..NODES).map(|_| rng.next()).collect();
        let nodes = (0..NODES).zip(&seeds).map(|(id, seed)| {
            let drift = if !quick {
                rng.between(-25_000, 25_000)
            } else if id == 0 {
                -25_000
            } else {
                25_000
            };
            let rate = 1_000_000 + drift;
            EngineTestNode::new(NodeId(id), *seed, rate, v0.clone())
        });
        let nodes = nodes.collect();
        Self {
            now: SECOND,
            rng,
            quick,
            store: InvariantCheckingStore::default(),
            nodes,
            seeds,
            events: BTreeMap::new(),
            count: 0,
            ends: vec![20],
            actors: BTreeMap::new(),
            decisions: BTreeMap::new(),
            successors: BTreeMap::new(),
            homes: BTreeMap::new(),
            counters: EngineTestCounters::default(),
            violations: Vec::new(),
        }
    }

    pub(crate) fn run(&mut self) {
        while self.now < END && self.violations.is_empty() {
            self.now += STEP;
            self.faults();
            self.deliver();
            for node in 0..self.nodes.len() {
                self.step_node(node);
            }
            self.check();
        }
        if self.violations.is_empty() {
            self.check_convergence();
        }
        self.counters.claims = self.store.claims;
        self.counters.commits = self.store.commits;
    }

    fn schedule(&mut self, after: i64, event: Event) {
        self.count += 1;
        self.events.insert((self.now + after, self.count), event);
    }

    fn faults(&mut self) {
        for end in &mut self.ends {
            *end += self.rng.below(3);
        }
        if self.ends.len() < PARTITIONS as usize && self.rng.permille(2) {
            self.ends.push(0);
        }
        if (self.now < FAULTS_END && self.rng.permille(8)) || self.homes.is_empty() {
            for range in RangeId::split_evenly(2) {
                self.homes.insert(range, self.rng.below(u64::from(NODES)) as usize);
            }
        }
        if self.now > FAULTS_END {
            for node in 0..self.nodes.len() {
                if !self.nodes[node].alive {
                    self.restart(node, false);
                }
            }
            return;
        }
        for node in 0..self.nodes.len() {
            let alive = self.nodes[node].alive;
            if alive && self.rng.permille(2) {
                self.nodes[node].stalled_until = self.now + self.rng.between(SECOND / 2, 7 * SECOND);
            }
            if alive && self.rng.permille(1) {
                self.nodes[node].alive = false;
            }
            if !alive && self.rng.permille(15) {
                self.restart(node, false);
            }
        }
    }

    fn restart(&mut self, node: usize, keeps_memory: bool) {
        self.seeds[node] = self.rng.next();
        let seed = self.seeds[node];
        self.nodes[node].restart(seed, keeps_memory);
    }

    fn deliver(&mut self) {
        while let Some(entry) = self.events.first_entry() {
            if entry.key().0 > self.now {
                return;
            }
            match entry.remove() {
                Event::Arrive { node, seed, request, answers } => {
                    let reply = self.store.perform(MonotonicTime(self.now), &request);
                    if answers {
                        let back = self.rng.between(1_000, if self.quick { 3_000 } else { 60_000 });
                        self.schedule(back, Event::Answer { node, seed, reply });
                    }
                }
                Event::Answer { node, seed, reply } => {
                    if self.seeds[node] != seed || !self.nodes[node].alive {
                        continue;
                    }
                    let stalled = self.nodes[node].stalled_until - self.now;
                    if stalled > 0 {
                        self.schedule(stalled, Event::Answer { node, seed, reply });
                        continue;
                    }
                    let clock = self.nodes[node].clock(self.now);
                    let effects = self.nodes[node].engine.reply(clock, &reply);
                    self.perform(node, effects);
                }
                Event::Message { from, to, message } => {
                    let node = to.node.0 as usize;
                    let there = &self.nodes[node];
                    if there.alive && there.stalled_until <= self.now && there.incarnation() == Some(to) {
                        let clock = there.clock(self.now);
                        let effects = self.nodes[node].engine.receive(clock, from, &message);
                        self.perform(node, effects);
                    }
                }
            }
        }
    }

    fn step_node(&mut self, node: usize) {
        let EngineTestNode { alive, stalled_until, .. } = self.nodes[node];
        if !alive || stalled_until > self.now {
            return;
        }
        let clock = self.nodes[node].clock(self.now);
        for what in [ProgressSource::Reader, ProgressSource::Fold, ProgressSource::Disk] {
            self.nodes[node].engine.report_progress(what);
        }
        let effects = self.nodes[node].engine.tick(clock);
        self.perform(node, effects);
        if self.nodes[node].engine.lease_loss().is_some() {
            // The process continues; its state is provisional until the next incarnation runs.
            if self.rng.permille(50) {
                self.counters.fenced += 1;
                self.restart(node, true);
            }
            self.fold(node);
            return;
        }
        if let Some(index) = self.nodes[node].holding.take() {
            let frontier = self.nodes[node].next.clone();
            let effects = self.nodes[node].engine.on_held(clock, index, frontier.into());
            self.perform(node, effects);
        }
        // Provisional processing continues until the new incarnation restores, unless the node has lost its state.
        let running = self.nodes[node].engine.is_running();
        if running || !self.nodes[node].intervals.is_empty() {
            self.fold(node);
        }
        if running {
            self.supply_inputs(node);
        }
    }

    fn fold(&mut self, node: usize) {
        for (partition, end) in self.ends.clone().into_iter().enumerate() {
            if self.rng.permille(700) {
                let here = self.nodes[node].next.get(PartitionId(partition as u32));
                let end = end.min(here + 1 + self.rng.below(8));
                self.nodes[node].fold(PartitionId(partition as u32), end);
            }
        }
    }

    /// Supplies the inputs of placement, failure detector and operator to a running node.
    fn supply_inputs(&mut self, node: usize) {
        let clock = self.nodes[node].clock(self.now);
        let all = RangeId::split_evenly(2);
        let desired: RangeSet = all.into_iter().filter(|range| self.home(*range) == node).collect();
        let effects = self.nodes[node].engine.set_desired(clock, &desired);
        self.perform(node, effects);
        let next = self.nodes[node].next.clone();
        for range in RangeId::split_evenly(2) {
            self.nodes[node].engine.set_applied(range, next.clone());
            let home = self.home(range);
            if home != node
                && self.rng.permille(30)
                && self.nodes[node].engine.role(range) == RangeRole::Owner
                && let Some(to) = self.nodes[home].incarnation().filter(|_| self.nodes[home].alive)
                && let Ok(effects) = self.nodes[node].engine.transfer(clock, range, to)
            {
                self.perform(node, effects);
            }
            if self.rng.permille(8) || self.nodes[node].cutting.contains(&range) {
                self.commit(node, range);
            }
        }
        for other in 0..self.nodes.len() {
            let gone = self.is_gone(other);
            let wrongly = self.now < FAULTS_END && self.rng.permille(1);
            let Some(incarnation) = self.nodes[other].incarnation().filter(|_| other != node) else { continue };
            if gone || wrongly || self.quick {
                let effects = self.nodes[node].engine.suspect(clock, incarnation);
                self.perform(node, effects);
            }
            if gone || wrongly {
                let effects = self.nodes[node].engine.report_down(clock, incarnation);
                self.perform(node, effects);
            }
        }
        if self.now < FAULTS_END && self.rng.permille(6) {
            let definitions = self.nodes[node].engine.revision().0.to_string();
            let change = match self.rng.next() % 4 {
                0 => ControlChange::Amendment { definitions },
                _ => ControlChange::Definitions { definitions, start_offsets: OffsetVector::default() },
            };
            if let Ok(effects) = self.nodes[node].engine.propose(clock, change, false) {
                self.perform(node, effects);
            }
        }
        if self.rng.permille(3) {
            self.nodes[node].engine.withdraw();
        }
    }

    /// The desired owner: the preferred node, or the next one that appears alive.
    fn home(&self, range: RangeId) -> usize {
        let home = self.homes.get(&range).copied().unwrap_or(0);
        let nodes = (home..home + self.nodes.len()).map(|node| node % self.nodes.len());
        nodes.into_iter().find(|node| !self.is_gone(*node)).unwrap_or(home)
    }

    /// Whether the failure detector reports the node as down.
    fn is_gone(&self, node: usize) -> bool {
        !self.nodes[node].alive || self.nodes[node].stalled_until - self.now > 2 * SECOND
    }

    fn commit(&mut self, node: usize, range: RangeId) {
        let clock = self.nodes[node].clock(self.now);
        let snapshot = self.nodes[node].snapshot();
        let done = if self.nodes[node].cutting.contains(&range) {
            self.nodes[node].engine.commit_and_release(clock, range, snapshot)
        } else {
            self.nodes[node].engine.commit(clock, range, snapshot)
        };
        if let Ok(effects) = done {
            self.nodes[node].cutting.retain(|cut| *cut != range);
            self.perform(node, effects);
        }
    }

    fn perform(&mut self, node: usize, effects: Vec<OwnershipEffect>) {
        for effect in effects {
            match effect {
                OwnershipEffect::Store(request) => self.send_request(node, request),
                OwnershipEffect::Send { to, message } => {
                    let lost = self.now < FAULTS_END && self.rng.permille(150);
                    if let (false, Some(from)) = (lost, self.nodes[node].incarnation()) {
                        let delay = self.rng.between(500, 80_000);
                        self.schedule(delay, Event::Message { from, to, message });
                    }
                }
                OwnershipEffect::Restore => {
                    self.nodes[node].clear_state();
                    let clock = self.nodes[node].clock(self.now);
                    let effects = self.nodes[node].engine.on_restored(clock);
                    self.perform(node, effects);
                }
                OwnershipEffect::Hold { index } => self.nodes[node].holding = Some(index),
                OwnershipEffect::Activate { entry, at, .. } => {
                    let at = at.offsets;
                    self.nodes[node].active.insert(entry.index, at.clone());
                    if entry.index > ControlIndex(0) {
                        self.check_decision(entry.index, ControlDecision::Active(at));
                        self.check_base(&entry);
                    }
                }
                OwnershipEffect::Abort { index } => self.check_decision(index, ControlDecision::Aborted),
                OwnershipEffect::Amend { entry } => self.check_base(&entry),
                OwnershipEffect::Cut { range } => {
                    if self.rng.permille(900) {
                        self.nodes[node].cutting.push(range);
                    }
                }
                OwnershipEffect::CancelCut { range } => self.nodes[node].cutting.retain(|cut| *cut != range),
                OwnershipEffect::StopEffects { .. } | OwnershipEffect::Asked | OwnershipEffect::Split { .. } => {}
                OwnershipEffect::Demote { range, .. } => {
                    self.nodes[node].cutting.retain(|cut| *cut != range);
                    self.counters.moves += 1;
                }
                OwnershipEffect::Promote { range, manifest } => {
                    if !self.nodes[node].next.covers(&offsets(&manifest.positions)) {
                        let clock = self.nodes[node].clock(self.now);
                        let effects = self.nodes[node].engine.restore(clock, range);
                        self.perform(node, effects);
                    }
                    if self.nodes[node].engine.hint(range).is_none() && manifest.epoch.0 > 1 {
                        self.counters.reclaims += 1;
                    }
                }
                OwnershipEffect::Proposed {
                    conclusion: ProposalOutcome::Decided(ControlDecision::Active(_)), ..
                } => {
                    self.counters.activations += 1;
                }
                OwnershipEffect::Damaged { key, error } => self.violations.push(format!("{key}: {error}")),
                OwnershipEffect::Leased(_)
                | OwnershipEffect::Run
                | OwnershipEffect::End(_)
                | OwnershipEffect::Proposed { .. }
                | OwnershipEffect::StandBy { .. }
                | OwnershipEffect::LeaveStandby { .. }
                | OwnershipEffect::Committed { .. }
                | OwnershipEffect::Recorded { .. }
                | OwnershipEffect::Moved { .. }
                | OwnershipEffect::Forget { .. } => {}
                OwnershipEffect::Restored { manifest, parts, .. } => {
                    let index = parts.last().map_or(0, |part| u64::from_le_bytes(part[..].try_into().unwrap()));
                    let v = manifest.map_or(OffsetVector::default(), |manifest| offsets(&manifest.positions));
                    self.nodes[node].restore(&v, ControlIndex(index));
                }
            }
        }
    }

    /// The text of an entry is the revision that its proposer knew. Of two with the same, one would undo the other.
    fn check_base(&mut self, entry: &ControlEntry) {
        let first = *self.successors.entry(entry.change.definitions().to_owned()).or_insert(entry.index);
        if first != entry.index {
            self.violations.push(format!("{first} and {} are based on the same revision", entry.index));
        }
    }

    /// Checks that all nodes end a hold with the same decision, and that activation offsets never decrease.
    fn check_decision(&mut self, index: ControlIndex, decision: ControlDecision) {
        if decision == ControlDecision::Aborted {
            self.counters.aborts += 1;
        }
        if let ControlDecision::Active(at) = &decision {
            let earlier = self.decisions.range(..index).filter_map(|(_, decision)| match decision {
                ControlDecision::Active(at) => Some(at),
                ControlDecision::ActiveAt { at, .. } => Some(&at.offsets),
                ControlDecision::Aborted => None,
            });
            if earlier.clone().any(|earlier| !at.covers(earlier)) {
                self.violations.push(format!("{index}: A fell"));
            }
        }
        let first = self.decisions.entry(index).or_insert_with(|| decision.clone());
        if *first != decision {
            self.violations.push(format!("{index}: {decision:?} and {first:?}"));
        }
    }

    /// Sends a request to the store, with random faults.
    fn send_request(&mut self, node: usize, request: StoreRequest) {
        let seed = self.seeds[node];
        let there = self.rng.between(1_000, if self.quick { 3_000 } else { 40_000 });
        let id = request.id();
        let fate = if self.now < FAULTS_END { self.rng.below(100) } else { 99 };
        let unknown = 900_000;
        match (&request, fate) {
            (StoreRequest::Put { .. }, 0..3) => {
                self.counters.unknown_applied += 1;
                self.schedule(there, Event::Arrive { node, seed, request, answers: false });
            }
            (StoreRequest::Put { .. }, 3..6) => self.counters.unknown_lost += 1,
            (StoreRequest::Put { .. }, 6..10) => {
                self.counters.unknown_late += 1;
                let late = self.rng.between(SECOND / 10, 8 * SECOND);
                self.schedule(late, Event::Arrive { node, seed, request, answers: false });
            }
            (StoreRequest::Put { .. }, 10..13) => {
                self.schedule(
                    2 * there,
                    Event::Answer { node, seed, reply: StoreReply::Put { id, outcome: PutOutcome::Retry } },
                );
                return;
            }
            (StoreRequest::Get { .. }, 0..6) => {
                self.schedule(
                    there,
                    Event::Answer { node, seed, reply: StoreReply::Get { id, outcome: GetOutcome::Unavailable } },
                );
                return;
            }
            (StoreRequest::List { .. }, 0..6) => {
                self.schedule(
                    there,
                    Event::Answer { node, seed, reply: StoreReply::List { id, outcome: ListOutcome::Unavailable } },
                );
                return;
            }
            _ => {
                self.schedule(there, Event::Arrive { node, seed, request, answers: true });
                return;
            }
        }
        // A quick error is as unknown as a timeout.
        let after = if self.rng.permille(500) { self.rng.between(1_000, 100_000) } else { unknown };
        self.schedule(after, Event::Answer { node, seed, reply: StoreReply::Put { id, outcome: PutOutcome::Unknown } });
    }

    fn check(&mut self) {
        self.violations.append(&mut self.store.violations);
        for node in 0..self.nodes.len() {
            if !self.nodes[node].alive {
                continue;
            }
            let clock = self.nodes[node].clock(self.now);
            for range in RangeId::split_evenly(2) {
                // A stalled node could resume now and do anything that its clock allows.
                if self.nodes[node].engine.may_have_effects(clock, range) {
                    self.check_owner(node, range);
                }
            }
            self.check_index(node);
        }
        for range in RangeId::split_evenly(2) {
            self.check_durable(range);
        }
    }

    fn check_owner(&mut self, node: usize, range: RangeId) {
        self.counters.effects += 1;
        let Some(mine) = self.nodes[node].engine.manifest(range).cloned() else { return };
        let Some(stored) = self.store.manifest(range) else { return };
        let who = self.nodes[node].incarnation();
        if stored.epoch != mine.epoch || stored.owner != who {
            self.violations
                .push(format!("{range}: {who:?} acts in {}, but {:?} has {}", mine.epoch, stored.owner, stored.epoch));
        }
        let me = (node, self.seeds[node]);
        let first = *self.actors.entry((range, mine.epoch)).or_insert(me);
        if first != me {
            self.violations.push(format!("{range}: two processes act in {}", mine.epoch));
        }
    }

    /// Checks that no running node applied an offset at or after A under an older index. The state of a fenced
    /// incarnation is provisional and exempt.
    fn check_index(&mut self, node: usize) {
        let here = &self.nodes[node];
        let lease = here.incarnation().and_then(|incarnation| self.store.read::<Lease>(&ObjectKey::Lease(incarnation)));
        if !here.engine.is_running() || lease.is_none_or(|lease| !lease.state.is_open()) {
            return;
        }
        for (index, decision) in &self.decisions {
            let ControlDecision::Active(at) = decision else { continue };
            for interval in &here.intervals {
                if interval.index < *index && interval.to > interval.from.max(at.get(interval.partition)) {
                    self.violations
                        .push(format!("node {node} applied {interval:?}, but {index} is in force from {at:?}"));
                }
            }
        }
    }

    /// Checks that no snapshot covers offsets past an activation under an older index.
    fn check_durable(&mut self, range: RangeId) {
        let Some((v, made_under)) = self.store.durable(range) else { return };
        for (index, decision) in self.decisions.range(ControlIndex(made_under.0 + 1)..) {
            if let ControlDecision::Active(at) = decision
                && !at.covers(&v)
            {
                self.violations.push(format!("{range}: {v:?} of {made_under}, but {index} is in force from {at:?}"));
            }
        }
    }

    /// Checks that, after the faults, every range has an owner and no node is held.
    fn check_convergence(&mut self) {
        for node in 0..self.nodes.len() {
            if !self.nodes[node].engine.is_running() {
                self.violations.push(format!("node {node} does not run: {:?}", self.nodes[node].engine.step()));
            }
        }
        for node in &self.nodes {
            if let Some(index) = node.engine.held_by() {
                self.violations.push(format!("node {} is held by {index}", node.id));
            }
        }
        for range in RangeId::split_evenly(2) {
            let owners = self.nodes.iter().filter(|node| node.engine.role(range) == RangeRole::Owner).count();
            let moving = self.nodes.iter().any(|node| node.engine.role(range) == RangeRole::Standby);
            if owners != 1 && !moving {
                let manifest =
                    self.store.manifest(range).map(|manifest| (manifest.epoch, manifest.owner, manifest.released_to));
                self.violations
                    .push(format!("{range} has {owners} owners: {manifest:?}, home {:?}", self.homes.get(&range)));
            }
        }
    }
}
