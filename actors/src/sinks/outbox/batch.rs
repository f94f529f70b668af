//! Forms the batches of a sink's outbox and handles their outcomes. Only one batch is in flight at a time, which keeps
//! the records of a key in order, also across retries.
//!
//! An entry is a record or a *checkpoint*: the log positions that may be stored when all earlier records are delivered.
//! A *grant* is this node's right to send for a range. `paced_until` is the earliest time for the next batch. Without a
//! rate limit, this is the time of the last batch.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::plan::sink::{HttpDestination, SinkDestination, SinkPlan};
use featuregrid_protocol::sinks::CommittedPositions;
use featuregrid_protocol::time::Span;

use super::{Entry, SinkOutbox};
use crate::ports::MonotonicTime;
use crate::sinks::dead_letters::of_record;
use crate::sinks::engine::TickContext;
use crate::sinks::{
    DeliveryOutcome, RangeGrant, SinkBatch, SinkCommand, SinkError, SinkEvaluator, SinkTicket, SinkTransaction,
};

/// The maximum size of a Kafka or Redis batch, small enough to be acknowledged well within the lease.
const BATCH_RECORDS: usize = 4096;
const TRANSACTION_EVERY: Span = Span::millis(100);
/// An HTTP batch has this many times more requests than run in parallel, so that one slow answer does not idle the
/// others.
const HTTP_ROUNDS: usize = 4;
/// How much unused time of a rate limit carries over.
const BURST: Span = Span::millis(100);

#[derive(Debug)]
pub(super) struct OpenBatch {
    pub(super) entries: VecDeque<Entry>,
    /// The ticket of the send command, while the batch is in flight.
    pub(super) ticket: Option<SinkTicket>,
    /// How many dead letters must be stored before the batch's checkpoints are recorded.
    dead_letters: u64,
    /// The latest erasure whose records have been removed from the batch.
    last_erasure: ControlIndex,
}

impl OpenBatch {
    /// The grants that the batch relies on: those of its records, and in a transaction also those of its checkpoints.
    fn grants(&self, sink: &SinkPlan) -> BTreeSet<RangeGrant> {
        let mut grants = BTreeSet::new();
        for entry in &self.entries {
            match entry {
                Entry::Record { grant, .. } => grants.extend(*grant),
                Entry::Checkpoint(checkpoint, _) if sink.is_transactional() => {
                    grants.extend(checkpoint.iter().map(|(grant, _)| *grant))
                }
                Entry::Checkpoint(..) => {}
            }
        }
        grants
    }
}

impl SinkOutbox {
    /// Forms a batch if there is none, and sends it unless it must wait for a retry, the rate limit or the store.
    pub(in crate::sinks) fn send(&mut self, evaluator: &SinkEvaluator, context: &mut TickContext<'_>) {
        let sink = &evaluator.sink;
        if self.batch.is_none() {
            let entries: VecDeque<Entry> = self.ready.drain(..self.batch_length(sink, context)).collect();
            self.batch = (!entries.is_empty()).then_some(OpenBatch {
                entries,
                ticket: None,
                dead_letters: self.dead_letters.added,
                last_erasure: ControlIndex(0),
            });
        }
        let is_in_flight = self.batch.as_ref().is_some_and(|open| open.ticket.is_some());
        if !is_in_flight {
            self.remove_erased_from_batch(evaluator);
            self.send_batch_if_due(sink, context);
        }
    }

    /// Removes the erased records from the batch, if there has been a new erasure.
    fn remove_erased_from_batch(&mut self, evaluator: &SinkEvaluator) {
        let Some(open) = &mut self.batch else { return };
        if open.last_erasure < evaluator.plan.erasures.last_index() {
            open.last_erasure = evaluator.plan.erasures.last_index();
            open.entries.retain(|entry| {
                let is_erased = entry.record().is_some_and(|record| evaluator.is_erased(record));
                if is_erased {
                    self.bytes -= entry.bytes();
                    self.counts.filtered += 1;
                    // This record may have been the only one that failed, and then no reply would ever clear the error.
                    self.retry.succeed();
                }
                !is_erased
            });
        }
    }

    fn send_batch_if_due(&mut self, sink: &Arc<SinkPlan>, context: &mut TickContext<'_>) {
        let Some(open) = &mut self.batch else { return };
        let records: Vec<_> = open.entries.iter().filter_map(Entry::record).cloned().collect();
        // Checkpoints alone need no request, unless a transaction has to commit their positions.
        if records.is_empty() && !sink.is_transactional() {
            return self.finish_batch();
        }
        // A transaction commits its positions, so the dead letters before them must be stored first.
        let awaits_store = sink.is_transactional() && open.dead_letters > self.dead_letters.stored;
        let is_rate_limited = self.paced_until.is_some_and(|until| until > context.now);
        if awaits_store || !self.retry.is_due(context.now) || is_rate_limited {
            return;
        }

        let grants = open.grants(sink);
        let of_records = open.entries.iter().filter(|entry| entry.record().is_some()).enumerate();
        let ungranted = of_records.filter(|(_, entry)| matches!(entry, Entry::Record { grant: None, .. }));
        let ungranted = ungranted.map(|(at, _)| at).collect();
        let transaction = self.session.map(|session| {
            let positions = context.positions.preview(sink, open.entries.iter().filter_map(Entry::checkpoint));
            let binding = context.history.latest().plan.binding_id(sink.source);
            SinkTransaction { session, positions: CommittedPositions { binding, positions } }
        });

        self.paced_until = Some(next_batch_time(sink, records.len(), self.paced_until, context));
        let ticket = context.tickets.next_id();
        open.ticket = Some(ticket);
        context.commands.push(SinkCommand::Send(
            ticket,
            SinkBatch { sink: Arc::clone(sink), records, grants, ungranted, transaction },
        ));
    }

    /// How many of the ready entries form the next batch.
    fn batch_length(&self, sink: &SinkPlan, context: &TickContext<'_>) -> usize {
        // The time since a batch became allowed, which is negative while the rate limit is used up.
        let idle = self.paced_until.map_or(Span(i64::MAX), |until| context.now - until);
        let is_urgent = context.is_stopping || context.is_recovering || self.bytes >= context.buffer_bytes / 2;
        let records_max = match &sink.destination {
            _ if idle < Span(0) => 0,
            // Parquet writes all waiting records at each interval, and nothing in between.
            SinkDestination::Parquet { every, .. } if idle >= *every || is_urgent => usize::MAX,
            SinkDestination::Parquet { .. } => 0,
            SinkDestination::Http(http) => match spacing(http, context) {
                // One request, plus those that the idle time has earned.
                Some(spacing) => http.batch * (1 + (idle.min(BURST).0 / spacing.0) as usize),
                None => http.batch * http.in_flight * HTTP_ROUNDS,
            },
            SinkDestination::Kafka(_) | SinkDestination::Redis(_) => {
                // Collect more records before the next transaction. A limit of 0 would not suffice, because
                // `transaction_length` extends a batch to its first checkpoint.
                if sink.is_transactional() && idle < TRANSACTION_EVERY && self.ready.len() < BATCH_RECORDS {
                    return 0;
                }
                BATCH_RECORDS
            }
        };

        // Stop before the first record over the limit. Checkpoints do not count, so they pass even with a limit of 0.
        let mut records = self.ready.iter().enumerate().filter(|(_, entry)| entry.record().is_some());
        let length = records.nth(records_max).map_or(self.ready.len(), |(at, _)| at);
        if sink.is_transactional() { self.transaction_length(length) } else { length }
    }

    /// A transaction ends at a checkpoint, so that its positions cover exactly its records. Returns the number of ready
    /// entries up to the last checkpoint within `length`, or else up to the first one beyond it.
    fn transaction_length(&self, length: usize) -> usize {
        let is_checkpoint = |entry: &Entry| entry.checkpoint().is_some();
        let end =
            self.ready.range(..length).rposition(is_checkpoint).or_else(|| self.ready.iter().position(is_checkpoint));
        end.map_or(0, |at| at + 1)
    }

    pub(in crate::sinks) fn awaits(&self, ticket: SinkTicket) -> bool {
        self.batch.as_ref().is_some_and(|batch| batch.ticket == Some(ticket))
    }

    /// Removes the records that were delivered or have failed permanently. Returns whether the batch must be sent
    /// again.
    pub(in crate::sinks) fn on_sent(
        &mut self,
        now: MonotonicTime,
        sink: &SinkPlan,
        reply: Result<Vec<DeliveryOutcome>, String>,
    ) -> bool {
        let Some(mut batch) = self.batch.take() else { return false };
        let (outcomes, mut error) = match reply {
            Ok(outcomes) => (outcomes, None),
            Err(why) => (Vec::new(), Some(why)),
        };
        let is_failure = |outcome: &DeliveryOutcome| !matches!(outcome, Ok(()) | Err(SinkError::Ignored));
        let is_aborted = sink.is_transactional() && outcomes.iter().any(is_failure);
        let mut outcomes = outcomes.into_iter();

        // The outcomes have the order of the records. Checkpoints stay in the batch, and so do the records to send
        // again. These include the later records of a failed key, so that the newest arrives last.
        let mut failed_keys = BTreeSet::new();
        batch.entries.retain(|entry| {
            let Some(record) = entry.record() else { return true };
            match outcomes.next() {
                Some(Ok(())) if !is_aborted && !failed_keys.contains(&record.key) => self.counts.sent += 1,
                Some(Err(SinkError::Ignored)) => self.counts.filtered += 1,
                Some(Err(SinkError::Permanent(reason, why))) => {
                    self.fail(of_record(record, reason, why));
                    batch.dead_letters = self.dead_letters.added;
                }
                Some(Err(SinkError::Unavailable(why) | SinkError::Internal(why))) => {
                    failed_keys.insert(record.key.clone());
                    error.get_or_insert(why);
                    return true;
                }
                // Send the record again: its transaction was aborted, an earlier record of its key failed, or it has no
                // outcome.
                Some(Ok(())) | None => return true,
            }
            self.bytes -= entry.bytes();
            false
        });

        self.batch = Some(OpenBatch { ticket: None, ..batch });
        match error {
            Some(why) => self.retry.fail(now, why),
            // Only permanent failures aborted the transaction, so the rest is sent again without a delay.
            None if is_aborted => {}
            None => {
                self.retry.succeed();
                self.finish_batch();
            }
        }
        self.batch.is_some()
    }

    fn finish_batch(&mut self) {
        if let Some(OpenBatch { entries, dead_letters, .. }) = self.batch.take() {
            debug_assert!(entries.iter().all(|entry| entry.record().is_none()), "each record has an outcome");
            self.delivered.extend(entries.into_iter().map(|entry| (entry, dead_letters)));
        }
    }
}

/// The new `paced_until`, for a batch of `record_count` records that is sent now.
///
/// Each HTTP request uses `spacing` of the rate limit, and up to `BURST` of idle time is credited. With a spacing of 40
/// ms, three requests after 100 ms of idle time delay the next batch by 20 ms.
fn next_batch_time(
    sink: &SinkPlan,
    record_count: usize,
    paced_until: Option<MonotonicTime>,
    context: &TickContext<'_>,
) -> MonotonicTime {
    let SinkDestination::Http(http) = &sink.destination else { return context.now };
    let Some(spacing) = spacing(http, context) else { return context.now };

    let unused = paced_until.map_or(Span(0), |until| (context.now - until).min(BURST));
    let requests = record_count.div_ceil(http.batch) as i64;
    context.now + Span(spacing.0 * requests - unused.0)
}

/// The minimum time between this node's HTTP requests. A node's share of the rate limit is its share of the ranges.
fn spacing(http: &HttpDestination, context: &TickContext<'_>) -> Option<Span> {
    let spacing = http.spacing?.0 * context.view.states().len() as i64 / context.view.owned.len().max(1) as i64;
    Some(Span(spacing.max(1)))
}
