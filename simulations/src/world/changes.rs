//! Proposes changes of the definitions: those that an operator requests, and the end of a backfill.

use featuregrid_actors::backfill::{BackfillProgress, is_coordinator, may_switch};
use featuregrid_protocol::backfill::{BackfillEnd, BackfillRequest, PartitionBackfill, SourceBackfill};
use featuregrid_protocol::control::ControlChange;
use featuregrid_protocol::definition;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::{ControlIndex, NodeId, SourceId};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::{LogCursor, OffsetVector};
use featuregrid_protocol::time::Timestamp;

use super::{MachineState, SimWorld, plan_cache};

const SOURCE: SourceId = SourceId(0);

#[derive(Clone, Debug)]
pub(super) enum SimChange {
    Definitions(String),
    Backfill {
        text: String,
        rebuilds: bool,
    },
    Cancel,
    /// By this factor.
    Split(u32),
    /// The users with these numbers.
    Erase(Vec<u32>),
}

impl SimWorld<'_, '_> {
    /// Requests a change with the next definitions at a node, or at the next one that runs.
    pub(super) fn request_change(&mut self, node: NodeId, change: impl FnOnce(String) -> SimChange) {
        let count = self.machines.len();
        let mut order = (0..count).map(|step| (node.0 as usize + step) % count);
        if let Some(at) = order.find(|at| self.machines[*at].state == MachineState::On) {
            self.machines[at].changes.push_back(change(plan_cache::definitions(&self.plan.workload, self.text)));
            self.text += 1;
        }
    }

    /// An operator repeats `apply` until the node accepts it, unless it has become impossible.
    pub(super) fn propose_change(&mut self, id: NodeId) {
        let machine = &self.machines[id.0 as usize];
        let Some(node) = machine.node.as_ref() else { return };
        let engine = &node.controller.engine;
        let Some(history) = node.history.clone().filter(|_| engine.is_running() && !engine.is_proposing()) else {
            return;
        };
        let served = &history.latest().plan;
        let is_due = |change: &mut SimChange| !matches!(change, SimChange::Erase(_)) || served.backfill().is_none();
        let change = match self.machines[id.0 as usize].changes.pop_front_if(is_due) {
            Some(requested) => self.checked(requested, served),
            None if served.backfill().is_some() => self.end_of_backfill(id, served),
            None => {
                let change = self.next_source_change(id, served);
                change.and_then(|change| Some(ControlChange::Sources { definitions: self.text_of(served)?, change }))
            }
        };
        let machine = &mut self.machines[id.0 as usize];
        let now = machine.clock.monotonic(self.heap.now());
        if let (Some(change), Some(node)) = (change, &mut machine.node)
            && node.controller.try_drive(now, |engine, now| engine.propose(now, change, false)).is_ok()
        {
            self.observer.mark("proposals");
        }
    }

    fn text_of(&self, plan: &Plan) -> Option<String> {
        Some(self.entries.get(&plan.index)?.change.definitions().to_owned())
    }

    fn checked(&mut self, requested: SimChange, served: &Plan) -> Option<ControlChange> {
        let next = ControlIndex(served.index.0 + 1);
        let start_offsets = OffsetVector::default();
        match requested {
            SimChange::Definitions(definitions) => {
                definition::compile(&definitions, "", Some(served), next).ok()?;
                Some(ControlChange::Definitions { definitions, start_offsets })
            }
            SimChange::Backfill { text, rebuilds } => {
                let mut request = self.backfill_request(text)?;
                request.rebuild.extend(served.views.iter().filter(|_| rebuilds).map(|view| view.name.clone()));
                definition::compile_backfill(&request, "", served, next).ok()?;
                Some(ControlChange::Backfill {
                    definitions: self.text_of(served)?,
                    start_offsets,
                    request: Box::new(request),
                })
            }
            SimChange::Split(factor) => {
                let is_allowed = self.level >= FormatLevel::THREE && served.backfill().is_none();
                let ranges = self.ranges * factor;
                is_allowed.then_some(ControlChange::Split { definitions: self.text_of(served)?, ranges })
            }
            SimChange::Erase(users) => {
                let request = Box::new(self.erasure_request(&users, served));
                Some(ControlChange::Erase { definitions: self.text_of(served)?, request })
                    .filter(|it| it.level() <= self.level)
            }
            SimChange::Cancel => {
                served.backfill()?;
                Some(ControlChange::EndBackfill { definitions: self.text_of(served)?, end: BackfillEnd::Cancelled })
            }
        }
    }

    /// Reads all that the log has. The maximum event time at its start is known, as it is from an event history.
    fn backfill_request(&mut self, definitions: String) -> Option<BackfillRequest> {
        let mut request = BackfillRequest { definitions: definitions.into(), ..BackfillRequest::default() };
        let mut newest_missing = Timestamp::MIN;
        for (partition, log) in self.log.partitions() {
            let next = log.earliest();
            let max = self.reference.max_event_time(SOURCE, &OffsetVector([(*partition, next)].into()))?;
            let read = PartitionBackfill { start: LogCursor { next, max }, ..PartitionBackfill::from_offset(next) };
            request.partitions.insert(*partition, read);
            newest_missing = newest_missing.max(max);
        }
        let ends = OffsetVector(self.log.partitions().iter().map(|(partition, log)| (*partition, log.end())).collect());
        let clock = self.reference.max_event_time(SOURCE, &ends)?;
        request.sources.insert(SOURCE, SourceBackfill { clock, newest_missing, import: None });
        Some(request)
    }

    /// A node proposes its own failure, and the owner of the first range the switch.
    fn end_of_backfill(&self, id: NodeId, served: &Plan) -> Option<ControlChange> {
        let backfill = served.backfill()?;
        let machine = &self.machines[id.0 as usize];
        let node = machine.node.as_ref()?;
        if node.backfill.failed == Some(backfill.index) {
            let end = BackfillEnd::Failed("the log has deleted records".into());
            return Some(ControlChange::EndBackfill { definitions: self.text_of(served)?, end });
        }
        if !is_coordinator(node.controller.view(), machine.clock.monotonic(self.heap.now())) {
            return None;
        }
        let progress = |member: NodeId| {
            let machine = &self.machines[member.0 as usize];
            let progress = machine.node.as_ref().filter(|_| machine.state == MachineState::On);
            let progress = progress.map(|node| node.backfill.progress.clone()).unwrap_or_default();
            let is_complete = progress.is_complete || (self.plan.cluster.switches_early && member != id);
            BackfillProgress { is_complete, ..progress }
        };
        let members: Vec<_> = node.gossip.living().map(|member| progress(member.node())).collect();
        let definitions = backfill.request.definitions.to_string();
        may_switch(backfill.index, &members, self.ranges as usize)
            .then_some(ControlChange::EndBackfill { definitions, end: BackfillEnd::Switched })
    }
}
