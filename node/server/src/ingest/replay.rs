//! Replays of the log for lagging ranges, each with its own consumer. The feed opens, pulls and closes them.
//!
//! Dead letters are not written again: the first pass wrote them.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use featuregrid_actors::decode::DecodedChunk;
use featuregrid_actors::feed::ReplayId;
use featuregrid_protocol::ids::{Offset, PartitionId};
use featuregrid_protocol::position::PartitionPosition;

use super::context::IngestContext;
use super::partition_decoder::PartitionDecoder;
use super::{LogConsumer, LogError, LogEvent, close_in_background};

/// Poll timeout. Short, because the same thread also reads the live log.
const POLL_WAIT: Duration = Duration::from_millis(5);

struct Replay {
    consumer: Box<dyn LogConsumer>,
    decoder: PartitionDecoder,
    until: Offset,
    ready: VecDeque<DecodedChunk>,
    is_requested: bool,
}

/// A chunk, or the log's earliest offset if the required records were deleted.
pub(super) type PulledChunk = (PartitionId, ReplayId, Result<DecodedChunk, Offset>);

/// The replays of one thread.
#[derive(Default)]
pub(super) struct ActiveReplays {
    running: BTreeMap<(PartitionId, ReplayId), Replay>,
    lost: Vec<PulledChunk>,
}

impl ActiveReplays {
    pub(super) fn is_empty(&self) -> bool {
        self.running.is_empty()
    }

    pub(super) fn open(
        &mut self,
        context: &IngestContext,
        partition: PartitionId,
        id: ReplayId,
        from: PartitionPosition,
        until: Offset,
    ) {
        tracing::info!(%partition, from = from.next, until, "replaying records for ranges that are behind");
        match context.log.open(&[(partition, from.next)]) {
            Ok(consumer) => {
                let decoder = PartitionDecoder::new(context.plans.history(), partition, from);
                let replay = Replay { consumer, decoder, until, ready: VecDeque::new(), is_requested: false };
                self.running.insert((partition, id), replay);
            }
            Err(error) => self.fail(context, partition, id, &error),
        }
    }

    pub(super) fn request_chunk(&mut self, partition: PartitionId, id: ReplayId) {
        if let Some(replay) = self.running.get_mut(&(partition, id)) {
            replay.is_requested = true;
        }
    }

    pub(super) fn close(&mut self, partition: PartitionId, id: ReplayId) {
        if let Some(Replay { consumer, .. }) = self.running.remove(&(partition, id)) {
            close_in_background(consumer);
        }
    }

    /// Returns the requested chunks that are ready.
    pub(super) fn pull(&mut self, context: &IngestContext) -> Vec<PulledChunk> {
        let mut pulled = std::mem::take(&mut self.lost);
        let mut failed = Vec::new();
        for ((partition, id), replay) in self.running.iter_mut().filter(|(_, replay)| replay.is_requested) {
            if replay.ready.is_empty()
                && let Err(error) = replay.decode()
            {
                failed.push((*partition, *id, error));
            }
            if let Some(chunk) = replay.ready.pop_front() {
                replay.is_requested = false;
                pulled.push((*partition, *id, Ok(chunk)));
            }
        }
        for (partition, id, error) in failed {
            self.fail(context, partition, id, &error);
        }
        pulled
    }

    fn fail(&mut self, context: &IngestContext, partition: PartitionId, id: ReplayId, error: &LogError) {
        match error {
            LogError::Retention { earliest, .. } => {
                self.running.remove(&(partition, id));
                self.lost.push((partition, id, Err(*earliest)));
            }
            LogError::Truncated { .. } | LogError::Recreated { .. } => {
                context.progress.halt(partition, &error.to_string())
            }
            LogError::TooLarge { .. } | LogError::Unavailable { .. } => {
                tracing::warn!(%error, "a replay cannot read the log; trying again")
            }
        }
    }
}

impl Replay {
    fn decode(&mut self) -> Result<(), LogError> {
        let Self { consumer, decoder, until, ready, .. } = self;
        let until = *until;
        consumer.poll(POLL_WAIT, &mut |event| match event {
            LogEvent::Record(_, record) if record.offset < until => {
                decoder.record(&record);
            }
            // There are no records between the last one and `until`.
            LogEvent::Record(..) => decoder.advance_to(until),
            LogEvent::End(_, end) => decoder.advance_to(end.min(until)),
        })?;
        decoder.cut();
        ready.extend(decoder.take());
        Ok(())
    }
}
