//! The step `replay` of a distributed training set: replays the rows of one bucket of keys, evaluates their queries,
//! and sends each result to the task that holds its part of the spine.
//!
//! The spine is the table of requested keys and times, and is divided into *parts*. The work of the replay is divided
//! independently into *shares* (`replay.parts()`), which run on several threads.

use std::collections::BTreeMap;
use std::panic::resume_unwind;
use std::sync::Arc;
use std::sync::mpsc::{SyncSender, sync_channel};

use anyhow::Context;
use featuregrid_actors::training::{
    KeyBuckets, QueryHandler, ResultBatch, RowBuckets, TrainingQueries, TrainingReplay,
};
use featuregrid_protocol::request::TypedRequestColumns;
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::value::{FeatureReading, PackedReading};

use super::StepTask;
use super::messages::{ItemSender, QueryId, SentQuery, StepInbox, StepMessage, StepOutbox, misrouted};
use crate::report::TrainingTotals;
use crate::spill::TemporaryFile;
use crate::summary::SummaryBuilder;

/// What a query needs after it was passed to the replay.
struct PendingQuery {
    id: QueryId,
    /// The part of the spine that gets the result.
    part: u32,
    /// The number of the view or join whose results are requested.
    read: usize,
    /// The request values, for on-demand features.
    sent: TypedRequestColumns,
}

/// Buffered results may use 1/16 of the memory, and the results that are being sent another 1/16.
const RESULTS_DIVISOR: usize = 16;
/// How much larger results are once they are unpacked.
const UNPACKED_FACTOR: usize = size_of::<FeatureReading>().div_ceil(size_of::<PackedReading>());

/// Collects the results of one share of the replay. When they reach `bytes_max`, the handler blocks until the results
/// of all earlier shares have been sent.
struct ShareHandler<'a> {
    queries: &'a [PendingQuery],
    batches: Vec<ResultBatch>,
    bytes: usize,
    bytes_max: usize,
    sender: SyncSender<Vec<ResultBatch>>,
}

impl ShareHandler<'_> {
    fn send(&mut self) {
        self.bytes = 0;
        // Without a receiver, the task has failed already.
        let _ = self.sender.send(std::mem::take(&mut self.batches));
    }
}

impl Drop for ShareHandler<'_> {
    fn drop(&mut self) {
        self.send();
    }
}

impl QueryHandler for ShareHandler<'_> {
    fn request_values(&self, queries: &[u32]) -> TypedRequestColumns {
        TypedRequestColumns::of_each(queries.iter().map(|query| &self.queries[*query as usize].sent))
    }

    fn on_results(&mut self, batch: &ResultBatch) {
        self.batches.push(batch.clone());
        self.bytes += batch.bytes();
        if self.bytes >= self.bytes_max {
            self.send();
        }
    }
}

impl StepTask<'_> {
    pub(super) fn replay(&self, mut inbox: StepInbox, outbox: &mut StepOutbox) -> anyhow::Result<()> {
        let Some(StepMessage::Facts(facts)) = inbox.next().transpose()? else { return Err(misrouted()) };
        let mut queries = TrainingQueries::new(Arc::clone(&self.plan), self.options.known);
        let mut pending = Vec::new();
        // A query's clock is the newest event time that it can see: the maximum of all lower bounds received for it.
        let mut clocks: BTreeMap<QueryId, Timestamp> = BTreeMap::new();
        let mut raise_clock = |id: QueryId, clock: Timestamp| {
            if clock > Timestamp::MIN {
                clocks.entry(id).and_modify(|known| *known = clock.max(*known)).or_insert(clock);
            }
        };

        let file = Arc::new(TemporaryFile::default());
        // The rows get half of the memory. The queries and their results take the other half, so nothing more is
        // subtracted for them.
        let query_bytes = 0;
        let mut rows = file.buckets(KeyBuckets::LOCAL, self.options.memory / 2, query_bytes);
        for message in inbox {
            match message? {
                StepMessage::Queries(list) => {
                    for SentQuery { id, part, read, view, key, as_of, cutoff, sent, clock } in list {
                        queries.push(view, &key, as_of, &cutoff);
                        pending.push(PendingQuery { id, part, read, sent });
                        raise_clock(id, clock);
                    }
                }
                StepMessage::Clocks(list) => {
                    for (id, clock) in list {
                        raise_clock(id, clock);
                    }
                }
                StepMessage::Rows(chunk) => rows.add(&chunk)?,
                _ => return Err(misrouted()),
            }
        }
        // `queries` identifies each query by its position, which is the same as in `pending`.
        let clocks_by_position = (0..).zip(&pending).filter_map(|(at, query)| Some((at, *clocks.get(&query.id)?)));
        queries.resolve(clocks_by_position, &facts);
        drop(clocks);

        let mut totals = self.replay_and_send(&queries, &rows, &pending, outbox)?;
        totals.spilled_bytes = file.len();
        outbox.send_totals(totals)
    }

    /// Runs the replay on other threads, while this thread sends the results.
    fn replay_and_send(
        &self,
        queries: &TrainingQueries,
        rows: &RowBuckets,
        pending: &[PendingQuery],
        outbox: &mut StepOutbox,
    ) -> anyhow::Result<TrainingTotals> {
        let mut totals = TrainingTotals::default();
        let threads = self.options.threads;
        let replay = TrainingReplay::new(queries, rows, threads);
        // Spark requires the same bytes from a task that it repeats, so the results must not be in the order in which
        // the threads finish. Each share gets a channel without a buffer, and the channels are drained in order.
        let (senders, receivers): (Vec<_>, Vec<_>) = replay.parts().map(|_| sync_channel(0)).unzip();
        let bytes_max = self.options.memory / RESULTS_DIVISOR / threads;
        let handlers = senders.into_iter().map(|sender| ShareHandler {
            queries: pending,
            batches: Vec::new(),
            bytes: 0,
            bytes_max,
            sender,
        });

        totals.replay = std::thread::scope(|scope| {
            let thread = std::thread::Builder::new().name("training".to_owned());
            let replaying = thread
                .spawn_scoped(scope, || crate::replay(&replay, threads, handlers))
                .context("cannot start a thread")?;
            // Each channel yields lists of batches, and ends when its handler is dropped.
            let batches = receivers.into_iter().flatten().flatten();
            self.send_results(batches, pending, &mut totals.summary, outbox)?;
            replaying.join().unwrap_or_else(|panic| resume_unwind(panic))
        })?;
        Ok(totals)
    }

    fn send_results(
        &self,
        batches: impl Iterator<Item = ResultBatch>,
        queries: &[PendingQuery],
        summary: &mut SummaryBuilder,
        outbox: &mut StepOutbox,
    ) -> anyhow::Result<()> {
        let mut results = ItemSender::new("results", StepMessage::Results);
        let mut bytes = 0;
        for batch in batches {
            for result in batch.results() {
                let query = &queries[result.query];
                summary.add_reading(&self.plan, query.read, result);
                results.push(outbox, query.part, (query.id, result.to_reading()))?;
            }
            bytes += batch.bytes() * UNPACKED_FACTOR;
            if bytes >= self.options.memory / RESULTS_DIVISOR {
                results.flush(outbox)?;
                bytes = 0;
            }
        }
        results.flush(outbox)
    }
}
