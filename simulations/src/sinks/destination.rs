//! All destinations of a simulated cluster, with Kafka's transactions and fencing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use featuregrid_actors::sinks::{DeliveryOutcome, SinkBatch};
use featuregrid_actors::sinks::{SinkTicket, SinkTransaction};
use featuregrid_protocol::ids::NodeId;
use featuregrid_protocol::sinks::{CommittedPositions, SinkRecord};

#[derive(Debug, Default)]
pub struct SimDestination {
    /// By sink, in order of arrival.
    pub records: BTreeMap<String, Vec<Arc<SinkRecord>>>,
    /// The session of each transactional id that is not fenced.
    producers: BTreeMap<(String, NodeId), SinkTicket>,
    /// The last positions of each transactional id.
    committed: BTreeMap<(String, NodeId), CommittedPositions>,
}

impl SimDestination {
    /// Returns the committed positions.
    pub fn open(
        &mut self,
        sink: &str,
        node: NodeId,
        session: SinkTicket,
        fence: &BTreeSet<NodeId>,
    ) -> Vec<CommittedPositions> {
        self.producers.retain(|(name, node), _| name != sink || !fence.contains(node));
        self.producers.insert((sink.to_owned(), node), session);
        self.committed.iter().filter(|((name, _), _)| name == sink).map(|(_, positions)| positions.clone()).collect()
    }

    pub fn receive(&mut self, node: NodeId, batch: &SinkBatch) -> Result<Vec<DeliveryOutcome>, String> {
        if let Some(SinkTransaction { session, positions }) = &batch.transaction {
            if self.producers.get(&(batch.sink.name.clone(), node)) != Some(session) {
                return Err("the producer is fenced".to_owned());
            }
            self.committed.insert((batch.sink.name.clone(), node), positions.clone());
        }
        self.records.entry(batch.sink.name.clone()).or_default().extend(batch.records.iter().cloned());
        Ok(vec![Ok(()); batch.records.len()])
    }

    #[must_use]
    pub fn of(&self, sink: &str) -> &[Arc<SinkRecord>] {
        self.records.get(sink).map_or(&[], Vec::as_slice)
    }
}
