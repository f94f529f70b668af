//! The read path of a simulated node: answers from local replicas, waits for tokens, and forwards other reads.

use featuregrid_actors::window;
use featuregrid_oracle::ReferenceAsOf;
use featuregrid_protocol::ids::NodeId;
use featuregrid_protocol::key::KeyHash;
use featuregrid_protocol::time::{Span, Timestamp};

use super::{SimAction, SimNode, SimNodeContext};
use crate::world::message::{SimMessage, SimRead, SimReadReply};

/// Reads that wait for a token, per node.
const WAITING_MAX: usize = 64;
/// Maximum time that a read waits for its token.
const WAIT: Span = Span::millis(800);

/// A read that waits until the state covers its token.
#[derive(Clone, Debug)]
pub(super) struct SimWaitingRead {
    read: SimRead,
    from: NodeId,
    until: Timestamp,
}

impl SimNode {
    /// A read arrived: from a client, or from a node that could not answer it.
    pub fn on_read(&mut self, context: &mut SimNodeContext<'_>, from: NodeId, read: SimRead, hops: u32) {
        if !self.running {
            context.actions.push(SimAction::Mark("reads_refused", 1));
            return;
        }
        let hash = KeyHash::of(&read.key);
        let here = self.shard.as_ref().and_then(|shard| shard.range_of(hash));
        if here.is_some() {
            if !self.answer(context, from, &read) && self.waiting.len() < WAITING_MAX {
                self.waiting.push_back(SimWaitingRead { read, from, until: context.feed + WAIT });
                context.actions.push(SimAction::Queue("waiting reads", self.waiting.len(), WAITING_MAX));
            }
            return;
        }
        context.actions.push(SimAction::Mark("misrouted_reads", 1));
        let range = self.engine.ranges().into_iter().find(|range| range.contains(hash));
        let owner = range.and_then(|range| {
            self.engine.hint(range).map(|incarnation| incarnation.node).or_else(|| self.peers.owner(range))
        });
        match owner {
            Some(owner) if owner != self.id && hops < 2 => {
                context.actions.push(SimAction::Send(owner, SimMessage::Read { from, read }));
            }
            _ => context.actions.push(SimAction::Mark("unrouted_reads", 1)),
        }
    }

    /// Retries the waiting reads.
    pub(super) fn retry_reads(&mut self, context: &mut SimNodeContext<'_>) {
        for _ in 0..self.waiting.len() {
            let Some(waiting) = self.waiting.pop_front() else { break };
            if self.running && self.answer(context, waiting.from, &waiting.read) {
                context.actions.push(SimAction::Mark("waited_reads", 1));
            } else if self.running && context.feed < waiting.until {
                self.waiting.push_back(waiting);
            } else {
                context.actions.push(SimAction::Mark("stale_reads_refused", 1));
            }
        }
    }

    /// Answers if the state covers the token.
    fn answer(&mut self, context: &mut SimNodeContext<'_>, from: NodeId, read: &SimRead) -> bool {
        let Some(shard) = &mut self.shard else { return false };
        let Some(range) = shard.range_of(KeyHash::of(&read.key)) else { return false };
        let Some(v) = shard.positions(range).map(featuregrid_protocol::position::offsets) else { return false };
        if !v.covers(&read.at_least) {
            return false;
        }
        // "Now" is the clock of the node that answers.
        let (as_of, meant) = match read.as_of {
            ReferenceAsOf::At(at) => (window::AsOf::At(at), ReferenceAsOf::At(at)),
            ReferenceAsOf::Now(_) => (window::AsOf::Now { clock: context.wall }, ReferenceAsOf::Now(context.wall)),
        };
        let Some(view) = shard.plan().views.iter().position(|view| view.name == read.view) else { return true };
        let Some(reading) = shard.read(view, &read.key, as_of) else { return true };
        let read = SimRead { as_of: meant, ..read.clone() };
        let answer = SimReadReply { read, node: self.me, v, reading };
        if from == self.id {
            context.actions.push(SimAction::Answer(Box::new(answer)));
        } else {
            context.actions.push(SimAction::Send(from, SimMessage::Answer { answer }));
        }
        true
    }
}
