//! Why a partition waits: for its dead letters to be written, for a schema, or for a sink.
//!
//! Decoded rows travel in batches, called *chunks* and later *frames*. A chunk waits until its dead letters (unusable
//! records) are written, which its *ticket* shows. A frame may be held until the sinks have evaluated earlier events.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use featuregrid_actors::decode::DecodedChunk;
use featuregrid_actors::feed::PartitionDecoder;
use featuregrid_actors::ports::MonotonicTime;
use featuregrid_actors::sinks::HeldFrames;
use featuregrid_base::clock;
use featuregrid_protocol::ids::PartitionId;

use super::context::IngestContext;
use super::dead_letters::writer::DeadLetterTicket;
use super::schema_wait::SchemaWait;
use crate::telemetry::BackpressureCause;

/// Chunks of a partition that may wait for dead letters to be written: a few commits' worth at full speed.
const WAITING_CHUNKS_MAX: usize = 64;

/// The reasons for which a partition is not fetched; several can hold at the same time. Afterwards it continues at the
/// decoder's offset. Each update returns whether the consumer must be assigned again.
#[derive(Default)]
pub(super) struct PartitionWaits {
    /// The awaited dead letters, and the time up to which the wait was added to the metrics.
    dead_letters: Option<(DeadLetterTicket, MonotonicTime)>,
    schema: SchemaWait,
    /// Whether the partition waits until its held frames are released.
    sink: bool,
}

impl PartitionWaits {
    pub(super) fn is_waiting(&self) -> bool {
        self.dead_letters.is_some() || self.schema.is_waiting() || self.sink
    }

    /// Pauses the partition if too many `decoded` chunks wait for the dead-letter writer. Before pausing, this blocks
    /// for at most `patience`, and subtracts the elapsed time from it.
    pub(super) fn update_dead_letters(
        &mut self,
        context: &IngestContext,
        decoded: &VecDeque<(DecodedChunk, DeadLetterTicket)>,
        patience: &mut Duration,
    ) -> bool {
        let Some(writer) = &context.dead_letters else { return false };
        let was_waiting = self.dead_letters.is_some();
        let (ticket, since) = if let Some(current_wait) = self.dead_letters {
            current_wait
        } else {
            // Begin a wait for the oldest unwritten ticket, if `decoded` or the writer's own queue is full.
            let Some((_, oldest)) = decoded.iter().find(|(_, ticket)| !writer.is_written(*ticket)) else {
                return false;
            };
            if decoded.len() < WAITING_CHUNKS_MAX && !writer.is_full() {
                return false;
            }
            (*oldest, clock::monotonic())
        };

        // Pausing discards the fetched records, so a new wait first blocks briefly in the hope of avoiding that. A
        // partition that is paused already only checks its ticket.
        let begin = Instant::now();
        let is_written = writer.wait(ticket, if was_waiting { Duration::ZERO } else { *patience });
        *patience = patience.saturating_sub(begin.elapsed());

        let now = clock::monotonic();
        context.metrics.record_backpressure(BackpressureCause::DeadLetters, now - since);
        self.dead_letters = (!is_written).then_some((ticket, now));
        self.dead_letters.is_some() != was_waiting
    }

    pub(super) fn update_schema(
        &mut self,
        context: &IngestContext,
        partition: PartitionId,
        decoder: Option<&mut PartitionDecoder>,
    ) -> bool {
        self.schema.update(context, partition, decoder)
    }

    /// Pauses the partition if too many frames are held for sinks. The wait ends only when no frame is left, because
    /// each pause discards the fetched records.
    pub(super) fn update_sink(&mut self, held: &HeldFrames) -> bool {
        let was_waiting = self.sink;
        self.sink = held.is_full() || (was_waiting && !held.is_empty());
        self.sink != was_waiting
    }
}
