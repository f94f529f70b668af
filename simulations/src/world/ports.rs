//! What the world passes to a simulated node, and what it gets back.

use std::collections::{BTreeMap, BTreeSet};

use featuregrid_actors::decode::{DecodedChunk, RawRecord};
use featuregrid_actors::feed::{FeedBundle, PartitionDecoder};
use featuregrid_actors::ownership::OwnershipEffect;
use featuregrid_actors::ports::{MonotonicTime, StoreRequest};
use featuregrid_protocol::ids::{ControlIndex, NodeId, Nonce, Offset, PartitionId};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::time::Timestamp;

use super::log::{SimFetchResult, SimLog};
use super::message::{SimMessage, SimReadReply};
use super::plan_cache::SimPlanCache;
use super::schemas::SimSchemas;
use crate::environment::event_queue::SimMicros;
use crate::environment::registry::SimRegistry;
use crate::plan::ClusterPlan;

/// Operator requests, visible to all nodes.
#[derive(Clone, Debug, Default)]
pub struct PlacementOverrides {
    /// Targets of pending range moves.
    pub ranges: BTreeMap<RangeId, NodeId>,
    /// Readers that override placement.
    pub readers: BTreeMap<PartitionId, NodeId>,
}

/// The environment passed to a node with every call.
pub struct SimNodeContext<'a> {
    /// The world's time, for the trace only.
    pub now: SimMicros,
    /// The node's monotonic clock.
    pub mono: MonotonicTime,
    /// The same for the feed.
    pub feed: Timestamp,
    /// The node's wall clock.
    pub wall: Timestamp,
    pub log: &'a SimLog,
    pub registry: &'a SimRegistry,
    /// Compiled definitions.
    pub plan_cache: &'a mut SimPlanCache,
    pub cluster: &'a ClusterPlan,
    pub overrides: &'a PlacementOverrides,
    /// Partitions whose log this node cannot reach.
    pub stalled: &'a BTreeSet<PartitionId>,
    /// Collects the node's actions.
    pub actions: &'a mut Vec<SimAction>,
}

/// An action that a node requests, or an event that it reports.
#[derive(Clone, Debug)]
pub enum SimAction {
    Send(NodeId, SimMessage),
    SendBundle(FeedBundle),
    Store(StoreRequest),
    Sink(Box<featuregrid_actors::sinks::SinkCommand>),
    /// Frames have waited for the sinks since this time.
    WaitsForSinks(SimMicros),
    /// A hold ended that began at this time.
    Held(ControlIndex, SimMicros),
    /// A range was restored from this version of its manifest.
    Recovered(RangeId, Nonce),
    /// A partition was halted.
    Halted(String),
    /// Adds to a coverage counter.
    Mark(&'static str, u64),
    /// A read was answered.
    Answer(Box<SimReadReply>),
    /// An effect that only the observers need.
    Observed(OwnershipEffect),
    /// The process exits and starts again; holds the coverage counter of the cause.
    Restart(&'static str),
}

impl SimNodeContext<'_> {
    /// A substitute for the Kafka consumer: passes one fetch of records below `until` to the decoder.
    ///
    /// # Errors
    /// The earliest offset, if retention has deleted the next record.
    pub(super) fn fetch(
        &self,
        plan: &Plan,
        decoder: &mut PartitionDecoder,
        schemas: &SimSchemas,
        until: Offset,
    ) -> Result<Vec<DecodedChunk>, Offset> {
        match self.log.fetch(decoder.partition(), decoder.next(), self.cluster.fetch_records as usize) {
            _ if self.stalled.contains(&decoder.partition()) => {}
            SimFetchResult::Unknown => {}
            SimFetchResult::OutOfRange { earliest } => return Err(earliest),
            SimFetchResult::Records { records, next } => {
                decoder.resume();
                // Each topic has leader epochs of its own.
                let source = &plan.sources[decoder.partition().source()];
                let in_topic = source.resumed_at().map_or(0, |index| index.0 as i32);
                let binding = source.binding_of(decoder.partition());
                for record in records.iter().take_while(|record| record.offset < until) {
                    let leader_epoch = Some(binding.leader_epoch(record.offset, in_topic));
                    decoder.record_with_schemas(&RawRecord { leader_epoch, ..record.as_raw() }, |needed| {
                        schemas.get(needed)
                    });
                }
                decoder.advance_to(next.min(until));
                decoder.cut();
            }
        }
        Ok(decoder.take())
    }

    pub(super) fn mark(&mut self, name: &'static str) {
        self.actions.push(SimAction::Mark(name, 1));
    }

    pub(super) fn send(&mut self, to: NodeId, message: SimMessage) {
        self.actions.push(SimAction::Send(to, message));
    }

    pub(super) fn halt(&mut self, reason: impl ToString) {
        self.actions.push(SimAction::Halted(reason.to_string()));
    }
}
