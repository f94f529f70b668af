//! The state machine for fetching one Kafka partition. After an error of the client, the partition is either retried
//! with a backoff, or halted because the log has lost or replaced records.

use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Instant;

use featuregrid_actors::feed::{LogChange, PartitionCursor};
use featuregrid_base::log::{LogError, PartitionBounds};
use featuregrid_base::retry::{RetryBackoff, RetryPolicy};
use featuregrid_protocol::ids::{Offset, PartitionId};
use featuregrid_protocol::position::RecordFingerprint;
use featuregrid_protocol::source_change::PartitionBinding;
use rdkafka::error::RDKafkaErrorCode as Code;

use super::client::help_for;

/// A request on a thread of its own, because a poll must not wait for the brokers.
pub(super) type BoundsRequest = JoinHandle<Result<PartitionBounds, LogError>>;

enum Phase {
    Fetching,
    /// A new fetch starts at this time.
    Delayed(Instant),
    /// The broker has rejected the offset. The partition's bounds are requested to find out why; `None` until that
    /// request has started.
    OutOfRange(Option<BoundsRequest>),
    Halted,
}

pub(super) struct PartitionFetch {
    topic: String,
    partition: PartitionId,
    /// Maps Kafka's offsets to those of `cursor`.
    pub(super) binding: PartitionBinding,
    /// The next offset, and the last delivered record, against which the log is checked for changes.
    pub(super) cursor: PartitionCursor,
    phase: Phase,
    /// The pauses between retries. Present from an error until the next progress.
    backoff: Option<RetryBackoff>,
    /// The error that the consumer has yet to return.
    pub(super) error: Option<LogError>,
    /// Held from a refusal by the brokers until the next progress.
    pub(super) denial: Option<Arc<()>>,
    /// Whether the end of a stopped source has been delivered.
    pub(super) has_reported_stop: bool,
}

impl PartitionFetch {
    pub(super) fn new(topic: &str, partition: PartitionId, binding: PartitionBinding, cursor: PartitionCursor) -> Self {
        let mut fetch = Self {
            topic: topic.to_owned(),
            partition,
            binding,
            cursor,
            phase: Phase::Fetching,
            backoff: None,
            error: None,
            denial: None,
            has_reported_stop: false,
        };
        if cursor.next() < binding.from {
            fetch.on_change(LogChange::Expired { earliest: binding.from });
        }
        fetch
    }

    /// The fingerprint that a fetch can check. A record from another topic has no known place in this one.
    pub(super) fn checkable(binding: PartitionBinding, last: Option<RecordFingerprint>) -> Option<RecordFingerprint> {
        last.filter(|last| last.offset >= binding.foreign_before)
    }

    /// Whether the messages of the client are valid. If not, the partition must be unassigned before [`Self::resume`].
    pub(super) fn is_fetching(&self) -> bool {
        matches!(self.phase, Phase::Fetching)
    }

    pub(super) fn is_retrying(&self) -> bool {
        self.backoff.is_some()
    }

    pub(super) fn mark_progress(&mut self) {
        self.backoff = None;
        self.denial = None;
    }

    /// Discards what was fetched, and fetches again from the last record.
    pub(super) fn restart(&mut self) {
        if self.is_fetching() {
            self.phase = Phase::Delayed(Instant::now());
        }
    }

    pub(super) fn on_error(&mut self, code: Code, reason: &str) {
        match (code, truncation_offset(reason)) {
            // Offset resets are disabled, so the client reports a rejected offset with this error code.
            (Code::AutoOffsetReset, Some(end)) => self.conclude(self.cursor.check_truncation(self.binding.offset(end))),
            (Code::AutoOffsetReset, None) => self.phase = Phase::OutOfRange(None),
            // Every error needs a new fetch. After a wrong CRC the client would continue with the next batch, and after
            // other errors nothing would show that a quiet partition has recovered.
            _ => self.fail(self.unavailable(code, reason)),
        }
    }

    /// Takes the next step towards a new fetch, if it is due.
    pub(super) fn resume(&mut self, request_bounds: impl FnOnce() -> std::io::Result<BoundsRequest>) {
        match &mut self.phase {
            Phase::Delayed(until) if *until <= Instant::now() => self.phase = Phase::Fetching,
            Phase::OutOfRange(None) => match request_bounds() {
                Ok(request) => self.phase = Phase::OutOfRange(Some(request)),
                Err(error) => self.fail(self.unavailable(Code::Fail, &error.to_string())),
            },
            Phase::OutOfRange(request @ Some(_)) => {
                let Some(finished) = request.take_if(|request| request.is_finished()) else { return };
                match finished.join() {
                    Ok(Ok(bounds)) => {
                        let checked = self
                            .cursor
                            .check_bounds(self.binding.earliest(bounds.earliest), self.binding.offset(bounds.end));
                        self.conclude(checked);
                    }
                    Ok(Err(error)) => self.fail(error),
                    Err(panic) => std::panic::resume_unwind(panic),
                }
            }
            Phase::Fetching | Phase::Delayed(_) | Phase::Halted => {}
        }
    }

    /// Acts on the check of a rejected offset. Halts if the log has changed, and otherwise retries, silently at first.
    fn conclude(&mut self, checked: Result<(), LogChange>) {
        match checked {
            Err(change) => self.on_change(change),
            Ok(()) if self.is_retrying() => {
                self.fail(self.unavailable(Code::OffsetOutOfRange, "the offset is out of range"))
            }
            Ok(()) => self.delay(),
        }
    }

    pub(super) fn on_change(&mut self, change: LogChange) {
        let topic = self.topic.clone();
        let partition = self.partition;
        let wanted = self.cursor.next();
        self.halt(match change {
            LogChange::Expired { earliest } => LogError::Retention { topic, partition, wanted, earliest },
            LogChange::Truncated { end } => LogError::Truncated { topic, partition, wanted, end },
            LogChange::Replaced { offset } => LogError::Replaced { topic, partition, offset },
        });
    }

    pub(super) fn halt(&mut self, error: LogError) {
        self.phase = Phase::Halted;
        self.backoff = None;
        self.error = Some(error);
    }

    /// Reports a transient error, and schedules a retry.
    fn fail(&mut self, error: LogError) {
        self.error = Some(error);
        self.delay();
    }

    fn delay(&mut self) {
        let pause = self.backoff.get_or_insert(RetryPolicy::OUTAGE.backoff()).next_delay();
        self.phase = Phase::Delayed(Instant::now() + pause);
    }

    fn unavailable(&self, code: Code, reason: &str) -> LogError {
        let what = format!("offset {} in {} of `{}`", self.cursor.next(), self.partition, self.topic);
        LogError::Unavailable { what, why: reason.to_owned(), help: help_for(code) }
    }
}

/// The offset at which the client found the log truncated (KIP-320), which it reports only in the error text. If the
/// wording changes, the check of the last record still reveals the truncation.
fn truncation_offset(reason: &str) -> Option<Offset> {
    let (_, rest) = reason.split_once("log truncation detected at ")?;
    let (_, rest) = rest.split_once("broker end offset is ")?;
    rest.split(' ').next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(code: Code, reason: &str) -> PartitionFetch {
        let mut fetch =
            PartitionFetch::new("t", PartitionId(0), PartitionBinding::default(), PartitionCursor::at(100, None));
        fetch.on_error(code, reason);
        fetch
    }

    #[test]
    fn reported_truncation_halts_without_a_look_at_the_bounds() {
        let reason =
            "Partition log truncation detected at offset 100 (leader epoch 0): broker end offset is 50 (offset";
        let error = after(Code::AutoOffsetReset, reason).error;
        assert!(matches!(error, Some(LogError::Truncated { wanted: 100, end: 50, .. })), "{error:?}");
    }

    #[test]
    fn messages_after_a_damaged_batch_are_discarded() {
        let fetch = after(Code::BadMessage, "failed CRC32C check");
        assert!(!fetch.is_fetching() && fetch.is_retrying());
        assert_eq!(fetch.error.unwrap().halted(), None);
    }
}
