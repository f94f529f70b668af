//! Decodes records of the log again, for a sink that has fallen behind the decoded rows which are still in memory.

use std::sync::Arc;
use std::time::{Duration, Instant};

use featuregrid_actors::decode::DecodedChunk;
use featuregrid_actors::feed::PartitionDecoder;
use featuregrid_base::log::LogError;
use featuregrid_protocol::ids::{Offset, PartitionId};
use featuregrid_protocol::position::PartitionPosition;
use featuregrid_protocol::sinks::LogCursor;
use parking_lot::Mutex;

use crate::ingest::replay::decode_until;
use crate::ingest::retrying_consumer::RetryingConsumer;
use crate::services::NodeServices;

const RECORDS_MAX: u64 = 4096;
/// A poll ends with the first record, so this only bounds how late its loop sees a deadline or a stop.
const POLL_WAIT: Duration = Duration::from_millis(20);
const READ_TIMEOUT: Duration = Duration::from_secs(1);
/// Idle consumers are closed after this time, because they hold prefetched records.
const IDLE_MAX: Duration = Duration::from_secs(3);
const IDLE_CONSUMERS_MAX: usize = 8;

type LogPlace = (PartitionId, Offset);

/// A pool of idle consumers, each with the place at which it continues and the time of its last use.
#[derive(Default)]
pub(super) struct LogRereader(Mutex<Vec<(LogPlace, Instant, RetryingConsumer)>>);

impl LogRereader {
    /// Decodes records from `from` towards `until`. Blocks for at most a second, and may return nothing.
    ///
    /// # Errors
    /// The records are gone. The error is the first offset that can still be read.
    pub(super) fn read(
        &self,
        services: &NodeServices,
        partition: PartitionId,
        from: LogCursor,
        until: Offset,
    ) -> Result<Vec<DecodedChunk>, Offset> {
        let mut consumer =
            self.take((partition, from.next)).unwrap_or_else(|| RetryingConsumer::new(Arc::clone(&services.log)));
        consumer.assign(vec![(partition, from.next)]);
        let start = PartitionPosition { max: from.max, ..PartitionPosition::start(from.next) };
        let mut decoder = PartitionDecoder::new(services.plans.history().for_sinks(partition), partition, start);

        let began = Instant::now();
        while decoder.next() < until.min(from.next + RECORDS_MAX) && began.elapsed() < READ_TIMEOUT {
            let polled =
                consumer.poll(POLL_WAIT, &mut |event| decode_until(&services.schemas, &mut decoder, until, event));
            polled.map_err(|error| match error {
                LogError::Retention { earliest, .. } | LogError::LostSegment { earliest, .. } => earliest,
                // The consumer retries transient errors itself, so after any other error the whole interval counts as
                // gone.
                _ => until,
            })?;
        }

        self.0.lock().push(((partition, decoder.next()), Instant::now(), consumer));
        // End the open chunk, so that `take` includes it.
        decoder.cut();
        Ok(decoder.take())
    }

    /// Takes the consumer that continues at `place` or, if the pool is full, the one that has been idle longest.
    fn take(&self, place: LogPlace) -> Option<RetryingConsumer> {
        let mut idle = self.0.lock();
        let at = match idle.iter().position(|(next, ..)| *next == place) {
            Some(at) => at,
            None if idle.len() >= IDLE_CONSUMERS_MAX => 0,
            None => return None,
        };
        let (.., consumer) = idle.remove(at);
        Some(consumer)
    }

    pub(super) fn close_idle(&self) {
        self.0.lock().retain(|(_, since, _)| since.elapsed() < IDLE_MAX);
    }
}
