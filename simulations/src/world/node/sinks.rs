//! Connects the sink engine to the readers and the shard. The world performs its commands.

use featuregrid_actors::sinks::{SinkCommand, SinkEngine, SinkEnvironment, SinkFeed, SourcePartition};

use super::SimNode;
use crate::environment::event_queue::SimMicros;
use crate::world::ports::{SimAction, SimNodeContext};

pub(crate) struct SimSinks {
    pub(crate) engine: SinkEngine,
    pub(crate) feed: SinkFeed,
    pub(crate) holding_since: Option<SimMicros>,
}

impl SimNode {
    pub(super) fn tick_sinks(&mut self, context: &mut SimNodeContext<'_>) {
        let (Some(SimSinks { engine, feed, holding_since }), Some(history)) = (&mut self.sinks, &self.history) else {
            return;
        };
        let SimNodeContext { mono: now, wall, log, .. } = *context;
        for (id, partition) in log.partitions() {
            feed.partitions
                .insert(*id, SourcePartition { end: partition.end(), sampled_at: wall, ..Default::default() });
        }
        *holding_since = holding_since.or(Some(context.now)).filter(|_| feed.is_holding());
        context.actions.extend(holding_since.map(SimAction::WaitsForSinks));
        let commands = engine.tick(SinkEnvironment { now, wall, history, view: self.controller.view(), feed });
        context.actions.extend(commands.into_iter().map(|command| match command {
            SinkCommand::Store(request) => SimAction::Store(request),
            command => SimAction::Sink(Box::new(command)),
        }));
    }
}
