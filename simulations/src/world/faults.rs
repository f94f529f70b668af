//! Starts and ends the faults of a plan, and waits for recovery after the last one.

use featuregrid_protocol::ids::{Incarnation, NodeId, PartitionId};
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::range::RangeId;

use super::changes::SimChange;
use super::{MachineState, SimEvent, SimWorld};
use crate::environment::event_queue::SimMicros;
use crate::environment::net::{LinkCut, NetFaultRates};
use crate::environment::store::StoreFaultRates;
use crate::invariants::ObservedFact;
use crate::plan::SimFaultKind;

/// How long a log with short retention keeps records below the durable offsets.
const RETENTION_DELAY: SimMicros = 1_000_000;
/// How long no node can fetch from a partition that gets another leader.
const ELECTION_MS: u32 = 700;

impl SimWorld<'_, '_> {
    pub(super) fn begin_fault(&mut self, at: usize) {
        let now = self.heap.now();
        let kind = &self.plan.faults[at].kind;
        *self.observer.report.faults.entry(kind.name()).or_default() += 1;
        self.observer.note(now, 0, "fault", at as u64, || format!("{kind:?}"));
        let mut ends = None;
        match kind {
            SimFaultKind::Crash { node, for_ms } => self.crash(NodeId(*node), i64::from(*for_ms) * 1_000),
            SimFaultKind::Suspend { node, for_ms } => {
                self.pause(NodeId(*node), MachineState::Suspended);
                ends = Some(for_ms);
            }
            SimFaultKind::Freeze { node, for_ms } => {
                self.pause(NodeId(*node), MachineState::Frozen);
                ends = Some(for_ms);
            }
            SimFaultKind::ClockRate { node, ppm } => {
                if let Some(machine) = self.machines.get_mut(*node as usize) {
                    machine.clock.set_rate(now, *ppm);
                }
            }
            SimFaultKind::Net { weather, for_ms } => {
                self.net.set_fault_rates(*weather);
                ends = Some(for_ms);
            }
            SimFaultKind::Cut { from, to, for_ms } => {
                self.net.cut(LinkCut { from: NodeId(*from), to: NodeId(*to) });
                ends = Some(for_ms);
            }
            SimFaultKind::Message { rule, for_ms } => {
                self.net.add_rule(at, rule.clone());
                ends = Some(for_ms);
            }
            SimFaultKind::StoreCut { node, for_ms } => {
                self.store.cut_off(NodeId(*node), true);
                if let Some(machine) = self.machines.get_mut(*node as usize) {
                    machine.paused += i64::from(*for_ms) * 1_000;
                }
                ends = Some(for_ms);
            }
            SimFaultKind::Store { weather, for_ms } => {
                self.set_store_faults(*weather);
                ends = Some(for_ms);
            }
            SimFaultKind::Write { rule, for_ms } => {
                self.store.add_rule(at, rule.clone());
                ends = Some(for_ms);
            }
            SimFaultKind::Apply { node } => self.request_change(NodeId(*node), SimChange::Definitions),
            SimFaultKind::Backfill { node, rebuilds } => {
                self.request_change(NodeId(*node), |text| SimChange::Backfill { text, rebuilds: *rebuilds });
            }
            SimFaultKind::Cancel { node } => self.request_change(NodeId(*node), |_| SimChange::Cancel),
            SimFaultKind::Split { node, factor } => self.request_change(NodeId(*node), |_| SimChange::Split(*factor)),
            SimFaultKind::Erase { node, users } => {
                self.request_change(NodeId(*node), |_| SimChange::Erase(users.clone()))
            }
            SimFaultKind::Mirror { node } => self.move_to_mirror(NodeId(*node)),
            SimFaultKind::LoseTopic { node } => self.lose_topic(NodeId(*node)),
            SimFaultKind::Upgrade { node } => self.upgrade(NodeId(*node)),
            SimFaultKind::Move { range, to } => {
                let ranges = RangeId::split_evenly(self.ranges);
                if let Some(range) = ranges.get(*range as usize) {
                    self.overrides.ranges.insert(*range, NodeId(*to));
                }
            }
            SimFaultKind::Join { node } => self.start(NodeId(*node)),
            SimFaultKind::AddPartition => {
                if self.log.partitions().len() < 8 {
                    self.log.add_partition();
                }
            }
            SimFaultKind::LeaderChange { partition } => {
                self.machines.iter_mut().for_each(|machine| machine.stalled.extend([PartitionId(*partition)]));
                ends = Some(&ELECTION_MS);
            }
            SimFaultKind::ShardCrash { node } => {
                if self.machines.get(*node as usize).is_some_and(|machine| machine.state == MachineState::On) {
                    self.with_node(NodeId(*node), |node, context| node.restart_shard(context));
                }
            }
            SimFaultKind::Resend => self.request_resend(),
            SimFaultKind::Retention => {
                self.deletable = self.least_durable();
                self.truncate_log();
            }
            SimFaultKind::ShortRetention { for_ms } => {
                self.short_retention_until = now + i64::from(*for_ms) * 1_000;
                self.heap.push(now, SimEvent::Retention);
            }
            SimFaultKind::FetchStall { node, partition, for_ms } => {
                if let Some(machine) = self.machines.get_mut(*node as usize) {
                    machine.stalled.insert(PartitionId(*partition));
                }
                ends = Some(for_ms);
            }
            SimFaultKind::ReaderTo { partition, node } => {
                self.overrides.readers.insert(PartitionId(*partition), NodeId(*node));
            }
            SimFaultKind::Registry { state, for_ms } => {
                self.registry.fault = Some(*state);
                ends = Some(for_ms);
            }
            SimFaultKind::Quiet { for_ms } => self.quiet_until = now + i64::from(*for_ms) * 1_000,
        }
        if let Some(for_ms) = ends {
            self.heap.push(now + i64::from(*for_ms) * 1_000, SimEvent::FaultEnd(at));
        }
    }

    /// Ends a fault, unless all faults were already healed.
    pub(super) fn end_fault(&mut self, at: usize) {
        if self.healed {
            return;
        }
        match &self.plan.faults[at].kind {
            SimFaultKind::Suspend { node, .. } | SimFaultKind::Freeze { node, .. } => self.wake(NodeId(*node)),
            SimFaultKind::Net { .. } => self.net.set_fault_rates(NetFaultRates::default()),
            SimFaultKind::Cut { from, to, .. } => self.net.reconnect(LinkCut { from: NodeId(*from), to: NodeId(*to) }),
            SimFaultKind::Store { .. } => self.set_store_faults(StoreFaultRates::default()),
            SimFaultKind::Registry { .. } => self.registry.fault = None,
            SimFaultKind::Message { .. } => self.net.remove_rule(at),
            SimFaultKind::Write { .. } => self.store.remove_rule(at),
            SimFaultKind::StoreCut { node, .. } => self.store.cut_off(NodeId(*node), false),
            SimFaultKind::LeaderChange { partition } => {
                self.machines.iter_mut().for_each(|machine| machine.stalled.retain(|it| it.0 != *partition))
            }
            SimFaultKind::FetchStall { node, partition, .. } => {
                if let Some(machine) = self.machines.get_mut(*node as usize) {
                    machine.stalled.remove(&PartitionId(*partition));
                }
            }
            _ => {}
        }
    }

    /// The process dies, and another starts later.
    pub(super) fn crash(&mut self, node: NodeId, for_us: SimMicros) {
        let now = self.heap.now();
        let Some(machine) = self.machines.get_mut(node.0 as usize) else { return };
        if machine.state == MachineState::Off {
            return;
        }
        machine.state = MachineState::Off;
        machine.node = None;
        machine.deferred.clear();
        machine.changes.clear();
        if let Some(since) = machine.paused_since.take() {
            machine.paused += now - since;
        }
        self.observer.note(now, node.0, "crash", 0, String::new);
        self.heap.push(now + for_us, SimEvent::Start { node });
    }

    fn pause(&mut self, node: NodeId, power: MachineState) {
        let now = self.heap.now();
        if let Some(machine) = self.machines.get_mut(node.0 as usize)
            && machine.state == MachineState::On
        {
            machine.state = power;
            machine.paused_since = Some(now);
        }
    }

    fn wake(&mut self, node: NodeId) {
        let now = self.heap.now();
        let Some(machine) = self.machines.get_mut(node.0 as usize) else { return };
        if !matches!(machine.state, MachineState::Frozen | MachineState::Suspended) {
            return;
        }
        machine.state = MachineState::On;
        if let Some(since) = machine.paused_since.take() {
            machine.paused += now - since;
        }
        self.observer.mark("wakes");
        for event in std::mem::take(&mut machine.deferred) {
            self.heap.push(now, event);
        }
        // Another thread may act before the ownership task has run again.
        self.emit_outputs(node);
    }

    fn set_store_faults(&mut self, weather: StoreFaultRates) {
        let now = self.heap.now();
        match (self.store.fault_rates().outage, weather.outage) {
            (false, true) => self.outage_since = Some(now),
            (true, false) => self.outage += self.outage_since.take().map_or(0, |since| now - since),
            _ => {}
        }
        self.store.set_fault_rates(weather);
    }

    /// The minimum durable offsets over all ranges.
    pub(super) fn least_durable(&self) -> OffsetVector {
        let ranges = RangeId::split_evenly(self.ranges);
        let least = |partition| ranges.iter().map(|range| self.durable.v(*range).get(partition)).min().unwrap_or(0);
        OffsetVector(self.log.partitions().keys().map(|partition| (*partition, least(*partition))).collect())
    }

    fn truncate_log(&mut self) {
        for (partition, earliest) in &self.deletable.0 {
            self.log.retain_from(*partition, *earliest);
        }
    }

    /// Deletes the records that were durable one interval ago. A node that restored then has started to read by now.
    pub(super) fn run_retention(&mut self) {
        let now = self.heap.now();
        self.truncate_log();
        self.deletable = self.least_durable();
        if now < self.short_retention_until {
            self.heap.push(now + RETENTION_DELAY, SimEvent::Retention);
        }
    }

    /// Every fault ends, every machine runs.
    pub(super) fn heal(&mut self) {
        self.healed = true;
        self.net.heal();
        self.registry.fault = None;
        self.set_store_faults(StoreFaultRates::default());
        self.store.heal();
        self.overrides.readers.clear();
        for node in (0..self.machines.len() as u32).map(NodeId) {
            self.machines[node.0 as usize].stalled.clear();
            self.wake(node);
            let ran = self.machines[node.0 as usize].process > 0;
            if ran && self.machines[node.0 as usize].state == MachineState::Off {
                self.start(node);
            }
        }
        let now = self.heap.now();
        self.observer.note(now, 0, "healed", 0, String::new);
    }

    /// Runs after the last fault until the cluster has recovered or the plan's time limit is reached.
    pub(super) fn await_recovery(&mut self, since: SimMicros) {
        let until = since + i64::from(self.plan.liveness_ms) * 1_000;
        let mut missing = Vec::new();
        while !self.observer.has_violation() && self.heap.now() < until {
            let next = self.heap.now() + 500_000;
            self.run_until(next);
            missing = self.missing();
            missing.extend(self.missing_records());
            missing.extend(self.part_before_erasure());
            if missing.is_empty() {
                break;
            }
        }
        let now = self.heap.now();
        if missing.is_empty() {
            self.inspect_all();
            missing.extend(self.search_parts().err());
        }
        self.observer.observe(now, &ObservedFact::End { missing: &missing });
    }

    /// The unmet liveness conditions.
    fn missing(&self) -> Vec<String> {
        let mut missing = Vec::new();
        let newest = self.reference.latest().map(|plan| plan.index);
        missing.extend(
            self.reference
                .latest()
                .and_then(|plan| plan.backfill())
                .map(|it| format!("backfill {} has not ended", it.index)),
        );
        missing.extend(self.source_move.map(|it| format!("the source is not resumed: {it:?}")));
        let now = self.heap.now();
        for range in RangeId::split_evenly(self.ranges) {
            let owner: Option<Incarnation> = self.durable.manifest(range).and_then(|manifest| manifest.owner);
            let active = owner.is_some_and(|owner| {
                let machine = &self.machines[owner.node.0 as usize];
                let mono = machine.clock.monotonic(now);
                machine
                    .node
                    .as_ref()
                    .is_some_and(|node| node.me == owner && node.controller.view().rights.epoch(range, mono).is_some())
            });
            if !active {
                missing.push(format!("{range} has no active owner, its manifest names {owner:?}"));
            }
        }
        for machine in &self.machines {
            let Some(node) = &machine.node else { continue };
            if !node.controller.view().has_started || !node.controller.view().recovering.is_empty() {
                missing.push(format!("{} has not recovered", node.me));
            }
            if node.history.as_ref().map(|history| history.latest().index) != newest {
                missing.push(format!("{} does not know {newest:?}", node.me));
            }
            for range in node.shard.iter().flat_map(|shard| shard.ranges()) {
                let v = node.token(range).unwrap_or_default();
                let behind = self.log.partitions().iter().find(|(partition, log)| v.get(**partition) < log.end());
                if let Some((partition, log)) = behind {
                    let at = v.get(*partition);
                    let end = log.end();
                    missing.push(format!("{} {range} stands at {at} of {end} on {partition}", node.me));
                }
            }
        }
        missing
    }
}
