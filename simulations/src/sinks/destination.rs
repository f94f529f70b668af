//! All destinations of a simulated cluster, with Kafka's transactions and fencing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use featuregrid_actors::sinks::{DeliveryOutcome, SinkBatch};
use featuregrid_protocol::ids::NodeId;
use featuregrid_protocol::sinks::{SinkPositions, SinkRecord};

#[derive(Debug, Default)]
pub struct SimDestination {
    /// By sink, in order of arrival.
    pub records: BTreeMap<String, Vec<Arc<SinkRecord>>>,
    /// How often each transactional id was initialized.
    producers: BTreeMap<(String, NodeId), u64>,
    committed: SinkPositions,
}

impl SimDestination {
    /// Returns the number of the new producer, and the committed positions.
    pub fn open(&mut self, sink: &str, node: NodeId, fence: &BTreeSet<NodeId>) -> (u64, SinkPositions) {
        fence.iter().chain([&node]).for_each(|node| *self.producers.entry((sink.to_owned(), *node)).or_default() += 1);
        (self.producers[&(sink.to_owned(), node)], self.committed.clone())
    }

    pub fn receive(&mut self, node: NodeId, producer: u64, batch: &SinkBatch) -> Result<Vec<DeliveryOutcome>, String> {
        if let Some(positions) = &batch.positions {
            if self.producers.get(&(batch.sink.name.clone(), node)) != Some(&producer) {
                return Err("the producer is fenced".to_owned());
            }
            self.committed.merge(positions.clone());
        }
        self.records.entry(batch.sink.name.clone()).or_default().extend(batch.records.iter().cloned());
        Ok(vec![Ok(()); batch.records.len()])
    }

    #[must_use]
    pub fn of(&self, sink: &str) -> &[Arc<SinkRecord>] {
        self.records.get(sink).map_or(&[], Vec::as_slice)
    }
}
