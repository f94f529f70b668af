//! Records the timeline of a run. It draws no random number and schedules no event, so the run is the same without it.

use std::collections::BTreeMap;

use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::range::RangeId;

use super::{EPOCH, MachineState, SimWorld};
use crate::environment::event_queue::SimMicros;
use crate::timeline::{LaneState, ReadSample, RunTimeline};

const SAMPLE_INTERVAL: SimMicros = 50_000;
/// The reply to a later read may still be under way when the run ends.
const READ_TIMEOUT: SimMicros = 2_000_000;

#[derive(Debug, Default)]
pub struct RunRecording {
    pub timeline: RunTimeline,
    /// The times at which every range had an active owner, in milliseconds.
    pub whole_at: Vec<u64>,
    next_sample: SimMicros,
    /// When each read was sent that has no reply yet.
    unanswered: BTreeMap<u64, SimMicros>,
}

impl RunRecording {
    pub(super) fn on_read(&mut self, id: u64, now: SimMicros) {
        self.unanswered.insert(id, now);
    }

    pub(super) fn finish(&mut self, now: SimMicros) {
        let failed = self.unanswered.values().filter(|sent| **sent + READ_TIMEOUT <= now);
        let sample =
            |sent: &SimMicros| ReadSample { at_ms: *sent as u64 / 1_000, latency_ms: None, staleness_ms: None };
        self.timeline.reads.extend(failed.map(sample));
    }
}

impl SimWorld<'_, '_> {
    pub(super) fn record_nodes(&mut self) {
        let now = self.heap.now();
        let Some(recording) = self.recording.as_deref_mut().filter(|it| it.next_sample <= now) else { return };
        recording.next_sample = now + SAMPLE_INTERVAL;
        let at_ms = now as u64 / 1_000;
        let mut active = 0;
        for (number, machine) in (0..).zip(&self.machines).filter(|(_, machine)| machine.process > 0) {
            let view = machine.node.as_ref().map(|node| node.controller.view());
            let owns = |range: &RangeId| {
                view.as_ref().is_some_and(|view| view.rights.epoch(*range, machine.clock.monotonic(now)).is_some())
            };
            let owned = RangeId::split_evenly(self.ranges).into_iter().filter(owns).count() as u32;
            let state = match machine.state {
                MachineState::On if view.as_ref().is_some_and(|view| view.has_started) => LaneState::Serving,
                MachineState::On => LaneState::Unready,
                MachineState::Frozen | MachineState::Suspended => LaneState::Frozen,
                MachineState::Off => LaneState::Down,
            };
            active += if machine.state == MachineState::On { owned } else { 0 };
            recording.timeline.observe_node(number, at_ms, state, owned);
        }
        recording.whole_at.extend((active == self.ranges).then_some(at_ms));
    }

    /// The staleness of a reply is the age of the oldest record that it lacks.
    pub(super) fn record_reply(&mut self, id: u64, v: &OffsetVector) {
        let now = self.heap.now();
        let Some(recording) = self.recording.as_deref_mut() else { return };
        let Some(sent) = recording.unanswered.remove(&id) else { return };
        let lacking = self.log.partitions().iter().filter_map(|(partition, log)| {
            log.history().get(log.history().partition_point(|record| record.offset < v.get(*partition)))
        });
        let age = lacking.map(|record| (EPOCH.0 + now).saturating_sub(record.timestamp.0)).fold(0, i64::max);
        recording.timeline.reads.push(ReadSample {
            at_ms: sent as u64 / 1_000,
            latency_ms: Some((now - sent) as f32 / 1_000.0),
            staleness_ms: Some(age as f32 / 1_000.0),
        });
    }
}
