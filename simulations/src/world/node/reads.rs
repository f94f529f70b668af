//! Answers reads from serving replicas, lets them wait for their token, or forwards them.

use featuregrid_actors::window::AsOf;
use featuregrid_oracle::ReferenceAsOf;
use featuregrid_protocol::key::KeyHash;
use featuregrid_protocol::time::Span;

use super::{SimAction, SimMessage, SimNode, SimNodeContext};
use crate::world::message::{SimRead, SimReadReply};

const READ_TIMEOUT: Span = Span::millis(800);

impl SimNode {
    pub(crate) fn on_read(&mut self, context: &mut SimNodeContext<'_>, read: SimRead, may_forward: bool) {
        if !self.controller.view().has_started {
            context.mark("reads_refused");
        } else if !self.controller.view().serves_reads(read.range) {
            context.mark("misrouted_reads");
            match self.gossip.holders(self.me.node, read.range).first().filter(|_| may_forward) {
                Some(holder) => context.send(*holder, SimMessage::Read(read)),
                None => context.mark("unrouted_reads"),
            }
        } else if self.answer(context, &read).is_none() {
            self.waiting_reads.push((read, context.mono + READ_TIMEOUT));
        }
    }

    pub(super) fn retry_reads(&mut self, context: &mut SimNodeContext<'_>) {
        for (read, deadline) in std::mem::take(&mut self.waiting_reads) {
            match self.answer(context, &read) {
                Some(()) => context.mark("waited_reads"),
                None if context.mono < deadline => self.waiting_reads.push((read, deadline)),
                None => context.mark("stale_reads_refused"),
            }
        }
    }

    /// `None` if the read must wait. A view that the definitions lack gets no answer.
    fn answer(&mut self, context: &mut SimNodeContext<'_>, read: &SimRead) -> Option<()> {
        // The node may not know of a split yet.
        let range = self.shard.as_ref()?.range_of(KeyHash::of(&read.key))?;
        let v = self.token(range).filter(|v| v.covers(&read.at_least) && !context.log.is_lost_for(v))?;
        let shard = self.shard.as_mut().filter(|_| self.controller.view().serves_reads(range))?;
        // "Now" is the clock of the node that answers.
        let (as_of, meant) = match read.as_of {
            ReferenceAsOf::At(at) => (AsOf::At(at), read.as_of),
            ReferenceAsOf::Now(_) => (AsOf::Now { clock: context.wall }, ReferenceAsOf::Now(context.wall)),
        };
        let view = shard.plan().views.iter().position(|view| view.name == read.view);
        if let Some(reading) = view.and_then(|view| shard.read(view, &read.key, as_of)) {
            let read = SimRead { as_of: meant, range, ..read.clone() };
            context.actions.push(SimAction::Answer(Box::new(SimReadReply { read, node: self.me, v, reading })));
        }
        Some(())
    }
}
