//! A log consumer that fails only if the log has changed, for example by truncation. Every other error is retried and
//! reported as an obstacle in the node's status.

use std::sync::Arc;
use std::time::{Duration, Instant};

use featuregrid_base::log::{EventLog, LastRecords, LogConsumer, LogError, LogEvent};
use featuregrid_base::obstacles::{ObstacleCause, ObstacleReporter};
use featuregrid_base::retry::{RetryBackoff, RetryPolicy};
use featuregrid_protocol::ids::{Offset, PartitionId};
use featuregrid_protocol::position::PartitionPosition;

/// No call waits longer than a poll, because a node whose reader blocks stops renewing its lease, and loses its ranges.
pub(crate) struct RetryingConsumer {
    log: Arc<dyn EventLog>,
    /// Opened by the first poll.
    consumer: Option<Box<dyn LogConsumer>>,
    /// The assignment that the next poll applies: the start offsets, and the records expected just before them.
    pending_assignment: Option<(Vec<(PartitionId, Offset)>, LastRecords)>,
    /// A pause (`true`) or resumption (`false`) that the next poll applies.
    pending_pause: Option<bool>,
    backoff: RetryBackoff,
    /// The earliest time of the next attempt. Set while the obstacle is reported.
    retry_at: Option<Instant>,
    obstacle: ObstacleReporter,
}

impl RetryingConsumer {
    pub(crate) fn new(log: Arc<dyn EventLog>) -> Self {
        Self {
            log,
            consumer: None,
            pending_assignment: None,
            pending_pause: None,
            backoff: RetryPolicy::OUTAGE.backoff(),
            retry_at: None,
            obstacle: ObstacleReporter::new(ObstacleCause::Log),
        }
    }

    /// Replaces the assigned partitions and offsets. Takes effect before the next record is delivered.
    pub(crate) fn assign(&mut self, from: Vec<(PartitionId, Offset)>) {
        self.pending_assignment = Some((from, LastRecords::new()));
    }

    /// Like [`Self::assign`], but also verifies that the log still has the same record just before each position.
    pub(crate) fn assign_positions<'p>(
        &mut self,
        from: impl IntoIterator<Item = (PartitionId, &'p PartitionPosition)>,
    ) {
        let (offsets, last) = self.pending_assignment.insert(Default::default());
        for (partition, position) in from {
            offsets.push((partition, position.next));
            if let Some(record) = position.last {
                last.insert(partition, record);
            }
        }
    }

    /// Returns and resets the number of start positions that could not be verified against the log.
    pub(crate) fn take_unverified(&mut self) -> u64 {
        self.consumer.as_mut().map_or(0, |consumer| consumer.take_unverified())
    }

    pub(crate) fn pause(&mut self, paused: bool) {
        let is_applied = match &mut self.consumer {
            Some(consumer) => consumer.pause(paused).is_ok(),
            None => false,
        };
        self.pending_pause = (!is_applied).then_some(paused);
    }

    /// # Errors
    /// Returns only errors that [halt](LogError::halted) a partition.
    pub(crate) fn poll(&mut self, wait: Duration, sink: &mut dyn FnMut(LogEvent<'_>)) -> Result<(), LogError> {
        if self.retry_at.is_some_and(|at| Instant::now() < at) {
            std::thread::park_timeout(wait);
            return Ok(());
        }

        let polled = self.try_poll(wait, sink);
        let is_retrying = || self.consumer.as_ref().is_some_and(|consumer| consumer.is_retrying());
        match polled {
            Err(error) if error.halted().is_some() => return Err(error),
            Err(error) => {
                error.report(&self.obstacle);
                // A consumer that retries by itself has its own backoff.
                let delay = if is_retrying() { Duration::ZERO } else { self.backoff.next_delay() };
                self.retry_at = Some(Instant::now() + delay);
            }
            Ok(()) if self.retry_at.is_some() && !is_retrying() => {
                self.retry_at = None;
                self.backoff.reset();
                self.obstacle.clear();
            }
            Ok(()) => {}
        }
        Ok(())
    }

    /// Like [`Self::poll`], but fails before a record that an erasure has rewritten, because a replica that applied it
    /// would miss the record's effect on other entities (`docs/internals/protocols.md`, trace X10). The rest of that
    /// poll is dropped, so the other partitions must be assigned again.
    pub(crate) fn poll_originals(
        &mut self,
        wait: Duration,
        sink: &mut impl FnMut(LogEvent<'_>),
    ) -> Result<(), LogError> {
        let mut delivered = Ok(());
        self.poll(wait, &mut |event| match &event {
            _ if delivered.is_err() => {}
            LogEvent::Record(partition, record) if record.is_rewritten() => {
                delivered = Err(LogError::Rewritten { partition: *partition, offset: record.offset });
            }
            _ => sink(event),
        })?;
        delivered
    }

    fn try_poll(&mut self, wait: Duration, sink: &mut dyn FnMut(LogEvent<'_>)) -> Result<(), LogError> {
        let consumer = match &mut self.consumer {
            Some(consumer) => consumer,
            None => self.consumer.insert(self.log.open(&[])?),
        };

        if let Some((from, last)) = &self.pending_assignment {
            consumer.assign_after(from, last)?;
        }
        self.pending_assignment = None;
        if let Some(paused) = self.pending_pause {
            consumer.pause(paused)?;
            self.pending_pause = None;
        }

        consumer.poll(wait, sink)
    }
}

impl Drop for RetryingConsumer {
    /// Closing a Kafka client takes 100 ms, which would stall reading.
    fn drop(&mut self) {
        let consumer = self.consumer.take();
        // If no thread can be spawned, the consumer is dropped here.
        #[expect(clippy::disallowed_methods, reason = "one request, whose result is not needed")]
        drop(std::thread::Builder::new().name("log-end".to_owned()).spawn(move || drop(consumer)));
    }
}
