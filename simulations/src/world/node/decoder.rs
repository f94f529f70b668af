//! Fetches and decodes one partition, switching plans at activation offsets. Used for live reading and replays.

use featuregrid_actors::decode::{DecodedChunk, RawRecord, RecordDecoder};
use featuregrid_actors::ownership::control::ActivationHistory;
use featuregrid_protocol::ids::{LeaderEpoch, Offset, PartitionId};
use featuregrid_protocol::position::PartitionPosition;

use super::schemas::SimSchemas;
use crate::world::log::{SimFetchResult, SimLog};

/// Retention has deleted the next record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RecordsDeleted {
    /// First offset the log still has.
    pub(super) earliest: Offset,
}

#[derive(Debug)]
pub(super) struct SimPartitionDecoder {
    interpreter: RecordDecoder,
    index: featuregrid_protocol::ids::ControlIndex,
}

impl SimPartitionDecoder {
    pub(super) fn new(history: &ActivationHistory, partition: PartitionId, start: PartitionPosition) -> Self {
        let plan = history.plan_at(partition, start.next);
        let index = plan.index;
        Self { interpreter: RecordDecoder::new(plan.clone(), partition, start).of_log(), index }
    }

    /// The current position; the counters are those of the last cut.
    #[must_use]
    pub(super) fn position(&self) -> &PartitionPosition {
        self.interpreter.position()
    }

    /// Decodes at most `records` records below `until` into `chunks`, and returns the leader epoch.
    ///
    /// # Errors
    /// [`RecordsDeleted`] if retention has deleted the next record.
    pub(super) fn step(
        &mut self,
        log: &SimLog,
        history: &ActivationHistory,
        schemas: &SimSchemas,
        records: usize,
        until: Offset,
        chunks: &mut Vec<DecodedChunk>,
    ) -> Result<LeaderEpoch, RecordsDeleted> {
        let partition = self.interpreter.partition();
        let mut left = records;
        let mut leader = LeaderEpoch(0);
        'fetch: while self.interpreter.position().next < until {
            let from = self.interpreter.position().next;
            let plan = history.plan_at(partition, from);
            if plan.index != self.index {
                self.index = plan.index;
                chunks.extend(self.interpreter.switch(plan.clone()));
            }
            let switch = history.next_switch(partition, from).map_or(Offset::MAX, |(offset, _)| offset);
            let limit = until.min(switch);
            let (found, next) = match log.fetch(partition, from, left) {
                SimFetchResult::Records { records, next, leader_epoch } => {
                    leader = leader_epoch;
                    (records, next)
                }
                SimFetchResult::OutOfRange { earliest } => return Err(RecordsDeleted { earliest }),
                SimFetchResult::Unknown => break,
            };
            for record in found.iter().take_while(|record| record.offset < limit) {
                left -= 1;
                let record = RawRecord {
                    offset: record.offset,
                    log_timestamp: record.timestamp,
                    admit: record.admit,
                    payload: record.payload.as_deref(),
                    ..RawRecord::default()
                };
                if self.interpreter.load_schemas(&record, |needed| schemas.get(needed).ok_or(())).is_err() {
                    break 'fetch;
                }
                self.interpreter.record(&record);
                if self.interpreter.is_full() {
                    chunks.extend(self.interpreter.cut());
                }
            }
            self.interpreter.advance_to(next.min(limit));
            if left == 0 || self.interpreter.position().next < limit || limit == until {
                break;
            }
        }
        chunks.extend(self.interpreter.cut());
        Ok(leader)
    }
}
