//! Sends messages in groups that fit a topic. Its `max.message.bytes` bounds a whole batch, and the client fails all
//! records of a batch that is refused. So only a record that was refused alone is known to be too large.

use featuregrid_actors::sinks::{DeliveryOutcome, SinkError};
use featuregrid_base::log::{LogError, RecordRefusal};
use featuregrid_kafka::sink_producer::SinkMessage;
use featuregrid_protocol::sinks::SinkFailure;

use crate::sinks::unavailable;

/// The client's `batch.size`. A topic that accepts batches of this size needs no groups.
const CLIENT_BATCH_BYTES: usize = 1_000_000;
/// An upper bound for the lengths, offset and time of a record. A quarter of it covers the lengths of a header.
const FRAMING_BYTES: usize = 32;
/// An upper bound for the header of a batch and for what compression may add.
const BATCH_HEADER_BYTES: usize = 128;

/// The maximum size of a group in bytes. The size halves when the topic refuses a group, so it stays above half of the
/// topic's limit.
#[derive(Debug)]
pub(super) struct GroupLimit(usize);

impl GroupLimit {
    pub(super) fn new(topic_limit: Option<usize>) -> Self {
        match topic_limit {
            Some(limit) if limit < CLIENT_BATCH_BYTES => Self(limit.saturating_sub(BATCH_HEADER_BYTES)),
            _ => Self(usize::MAX),
        }
    }

    /// Sends the messages in groups, and returns one outcome per message. After a retryable failure, or any failure in
    /// a transaction, the rest is not sent.
    pub(super) fn send(
        &mut self,
        messages: &[&SinkMessage],
        is_transaction: bool,
        mut send: impl FnMut(&[&SinkMessage]) -> Vec<Result<(), LogError>>,
    ) -> Vec<DeliveryOutcome> {
        let mut outcomes = Vec::with_capacity(messages.len());
        while outcomes.len() < messages.len() {
            let rest = &messages[outcomes.len()..];
            let group = &rest[..self.fitting_count(rest).max(1)];
            let first = outcomes.len();
            for sent in send(group) {
                outcomes.push(sent.map_err(|error| self.judge(group, &error)));
            }

            let group_outcomes = &outcomes[first..];
            if let Some(retried) =
                group_outcomes.iter().find(|outcome| matches!(outcome, Err(SinkError::Unavailable(_)))).cloned()
            {
                outcomes.resize(messages.len(), retried);
            } else if is_transaction && group_outcomes.iter().any(Result::is_err) {
                // The caller aborts the transaction, and all messages without an error are sent again. So `Ok` only
                // means that the unsent ones are not at fault.
                outcomes.resize(messages.len(), Ok(()));
            }
        }
        outcomes
    }

    /// How many of the leading messages fit into one group.
    fn fitting_count(&self, messages: &[&SinkMessage]) -> usize {
        let mut total = 0;
        for (index, message) in messages.iter().enumerate() {
            total += bytes(message);
            if total > self.0 {
                return index;
            }
        }
        messages.len()
    }

    /// Classifies an error, and lowers the limit if a group of several messages was too large.
    fn judge(&mut self, group: &[&SinkMessage], error: &LogError) -> SinkError {
        if !matches!(error, LogError::Refused { refusal: RecordRefusal::Size, .. }) {
            return unavailable(error);
        }
        if group.len() == 1 {
            return SinkError::Permanent(SinkFailure::TooLarge, error.to_string());
        }

        self.0 = self.0.min(group.iter().map(|message| bytes(message)).sum::<usize>() / 2);
        unavailable("the topic's max.message.bytes does not allow a batch of this size; trying smaller ones")
    }
}

fn bytes(message: &SinkMessage) -> usize {
    let headers = message.headers.iter().map(|(name, value)| name.len() + value.len() + FRAMING_BYTES / 4);
    message.key.len() + message.payload.len() + FRAMING_BYTES + headers.sum::<usize>()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_record_that_is_refused_alone_is_too_large() {
        let message = |at| SinkMessage {
            key: format!("{at}"),
            payload: vec![0; if at == 70 { 5000 } else { 100 }],
            headers: Vec::new(),
        };
        let messages: Vec<_> = (0..200).map(message).collect();
        for known in [Some(4096), None] {
            let mut limit = GroupLimit::new(known);
            let mut waiting: Vec<_> = messages.iter().collect();
            let mut written = Vec::new();
            let mut dead = Vec::new();
            while !waiting.is_empty() {
                let outcomes = limit.send(&waiting, false, |group| {
                    let fits = group.iter().map(|message| message.payload.len()).sum::<usize>() <= 4096;
                    written.extend(group.iter().filter(|_| fits).map(|message| message.key.parse::<u32>().unwrap()));
                    let refused = || LogError::Refused { topic: "out".to_owned(), refusal: RecordRefusal::Size };
                    group.iter().map(|_| if fits { Ok(()) } else { Err(refused()) }).collect()
                });
                let mut outcomes = outcomes.into_iter();
                waiting.retain(|message| match outcomes.next().unwrap() {
                    Err(SinkError::Permanent(..)) => {
                        dead.push(message.key.clone());
                        false
                    }
                    outcome => outcome.is_err(),
                });
            }
            assert_eq!(dead, ["70"]);
            assert_eq!(written, (0..200).filter(|at| *at != 70).collect::<Vec<_>>());
            assert!(limit.0 >= 2048);
        }
    }
}
