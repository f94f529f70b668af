//! The lag of a table behind its topic, shared by the thread that samples the topic and by the reads.

use std::sync::Arc;

use featuregrid_actors::ports::MonotonicTime;
use featuregrid_actors::tables::{LoaderLag, TopicOffsets};
use featuregrid_archive::segments::SegmentLog;
use featuregrid_base::clock;
use featuregrid_protocol::ids::{Offset, TopicId};
use featuregrid_protocol::plan::SourcePlan;
use featuregrid_protocol::time::Span;
use parking_lot::RwLock;

#[derive(Debug)]
pub struct TableLag {
    log: Arc<SegmentLog>,
    lag: RwLock<LoaderLag>,
}

impl TableLag {
    #[must_use]
    pub fn new(log: Arc<SegmentLog>) -> Self {
        Self { log, lag: RwLock::default() }
    }

    pub fn note_sample(&self, source: &SourcePlan, at: MonotonicTime, topic: TopicId, ends: &TopicOffsets) {
        self.lag.write().note_sample(at, topic, ends);
        self.update(source);
    }

    /// The lag of a replica that has applied the table log up to `applied`; `None` if it is unknown.
    pub fn at(&self, source: &SourcePlan, applied: Offset) -> Option<Span> {
        let known = self.lag.read().at(clock::monotonic(), applied);
        if known.is_some_and(|lag| lag <= LoaderLag::USUAL) {
            return known;
        }

        // A segment may have arrived since the last sample.
        self.update(source);
        self.lag.read().at(clock::monotonic(), applied)
    }

    fn update(&self, source: &SourcePlan) {
        let mut lag = self.lag.write();
        self.log.of_last(|head| {
            let is_served =
                head.cursor.ledger.stage.is_none_or(|stage| !source.past.unserved_stages.contains(&stage.index));
            // Until a control entry flags a loss, the rows are only known to be right as of the time before it.
            let is_loss_flagged =
                head.cursor.ledger.topic.newest_lost.is_none_or(|newest| source.past.has_recorded_loss(newest));
            if is_served && is_loss_flagged {
                lag.note_segment(head);
            }
        });
        lag.update(clock::monotonic(), clock::wall());
    }
}

#[cfg(test)]
mod tests {
    use featuregrid_object_store::memory::MemoryStore;
    use featuregrid_protocol::definition;
    use featuregrid_protocol::ids::{ControlIndex, SourceId};
    use featuregrid_protocol::plan::LostRows;
    use featuregrid_protocol::table_log::{SegmentHead, SourcePosition};
    use featuregrid_protocol::time::Timestamp;

    use super::*;

    const PRICES: &str = "project: shop
entities: { item: { join_keys: [item] } }
tables:
  prices:
    entity: item
    kafka: { topic: prices }
    format: json
    fields: { item: { from: key }, price: { path: price, type: int } }
";

    #[test]
    fn table_stays_stale_until_its_loss_is_recorded() {
        let plan = definition::compile(PRICES, "shop.yaml", None, ControlIndex(0)).unwrap();
        let mut source = SourcePlan::clone(plan.source_of(plan.view("prices").unwrap()));
        let topic = TopicId([1; 16]);
        let ends: TopicOffsets = [(0, 5)].into();

        let mut head = SegmentHead { end: 10, ..SegmentHead::default() };
        head.cursor.position =
            SourcePosition::Topic { id: topic, next: ends.clone(), last: [].into(), at_end: clock::wall() };
        head.cursor.ledger.topic.newest_lost = Some(Timestamp(7));
        let log = SegmentLog::new(Arc::new(MemoryStore::default()), SourceId(0));
        log.add(head);
        let lag = TableLag::new(Arc::new(log));

        lag.note_sample(&source, clock::monotonic(), topic, &ends);
        assert!(lag.at(&source, 10).is_none());
        source.past.lost_rows = Some(LostRows::up_to(Timestamp(6)));
        assert!(lag.at(&source, 10).is_none(), "only an earlier loss is recorded");
        source.past.lost_rows = Some(LostRows::up_to(Timestamp(7)));
        assert!(lag.at(&source, 10).is_some());
    }
}
