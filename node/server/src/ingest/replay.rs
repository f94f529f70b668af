//! Reads part of a partition again for key ranges that are behind the live reader. Each such *replay* has its own
//! consumer, and yields *chunks* (batches of decoded rows). The partition's *feed*, which distributes its rows, opens
//! and closes replays, and requests one chunk at a time.
//!
//! Dead letters are not written again: the first pass wrote them.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use featuregrid_actors::decode::DecodedChunk;
use featuregrid_actors::feed::{PartitionDecoder, ReplayId};
use featuregrid_base::log::{LogError, LogEvent};
use featuregrid_protocol::ids::{Offset, PartitionId};
use featuregrid_protocol::position::PartitionPosition;

use super::context::IngestContext;
use super::retrying_consumer::RetryingConsumer;
use super::schema_wait::SchemaWait;
use crate::schemas::SchemaCatalog;

struct Replay {
    consumer: RetryingConsumer,
    decoder: PartitionDecoder,
    /// The offset at which the replay ends (exclusive).
    until: Offset,
    ready: VecDeque<DecodedChunk>,
    /// Whether the feed is waiting for a chunk.
    is_requested: bool,
    schema_wait: SchemaWait,
}

/// A chunk, or the log's earliest offset if the required records were deleted.
pub(super) type PulledChunk = (PartitionId, ReplayId, Result<DecodedChunk, Offset>);

/// The replays of one thread.
#[derive(Default)]
pub(super) struct ActiveReplays {
    running: BTreeMap<(PartitionId, ReplayId), Replay>,
    /// The failures of replays whose records are gone, which the next pull returns.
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
        let mut consumer = RetryingConsumer::new(Arc::clone(&context.log));
        consumer.assign_positions([(partition, &from)]);
        let decoder = PartitionDecoder::new(context.plans.history(), partition, from);
        let replay = Replay {
            consumer,
            decoder,
            until,
            ready: VecDeque::new(),
            is_requested: false,
            schema_wait: SchemaWait::default(),
        };
        self.running.insert((partition, id), replay);
    }

    pub(super) fn request_chunk(&mut self, partition: PartitionId, id: ReplayId) {
        if let Some(replay) = self.running.get_mut(&(partition, id)) {
            replay.is_requested = true;
        }
    }

    pub(super) fn close(&mut self, partition: PartitionId, id: ReplayId) {
        self.running.remove(&(partition, id));
    }

    pub(super) fn close_all(&mut self, partition: PartitionId) {
        self.running.retain(|(replayed, _), _| *replayed != partition);
        self.lost.retain(|(replayed, ..)| *replayed != partition);
    }

    /// Returns the requested chunks that are ready.
    pub(super) fn pull(&mut self, context: &IngestContext) -> Vec<PulledChunk> {
        let mut pulled = std::mem::take(&mut self.lost);
        let mut failed = Vec::new();
        for ((partition, id), replay) in self.running.iter_mut().filter(|(_, replay)| replay.is_requested) {
            if replay.ready.is_empty()
                && let Err(error) = replay.decode(context, *partition)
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

    /// Ends a replay whose log has changed.
    fn fail(&mut self, context: &IngestContext, partition: PartitionId, id: ReplayId, error: &LogError) {
        self.close(partition, id);
        match error {
            LogError::Retention { earliest, .. } => self.lost.push((partition, id, Err(*earliest))),
            // An erasure has rewritten this record, so the log is usable only after it.
            LogError::Rewritten { offset, .. } => self.lost.push((partition, id, Err(offset + 1))),
            _ => context.progress.halt(partition, &error.to_string()),
        }
    }
}

impl Replay {
    fn decode(&mut self, context: &IngestContext, partition: PartitionId) -> Result<(), LogError> {
        let Self { consumer, decoder, until, ready, schema_wait, .. } = self;
        let until = *until;
        let needs_assignment = schema_wait.update(context, partition, Some(decoder));
        if needs_assignment {
            // While a schema is missing, nothing is assigned.
            consumer.assign_positions((!schema_wait.is_waiting()).then(|| (partition, decoder.position())));
        }

        // This poll must not block, because the same thread also reads the live log.
        consumer.poll_originals(Duration::ZERO, &mut |event| decode_until(&context.schemas, decoder, until, event))?;
        context.metrics.unverified_starts.inc_by(consumer.take_unverified());
        // End the current chunk, even if it is not full.
        decoder.cut();
        ready.extend(decoder.take());
        Ok(())
    }
}

/// Passes a log event to the decoder without advancing past `until`.
pub(crate) fn decode_until(
    schemas: &Arc<SchemaCatalog>,
    decoder: &mut PartitionDecoder,
    until: Offset,
    event: LogEvent<'_>,
) {
    match event {
        LogEvent::Record(_, record) if record.offset < until => {
            decoder.record_with_schemas(&record, |needed| schemas.get(needed).ok());
        }
        // There are no records between the last one and `until`.
        LogEvent::Record(..) => decoder.advance_to(until),
        LogEvent::End(_, end) => decoder.advance_to(end.min(until)),
    }
}
