//! The second step: replays the rows of a bucket, and sends each result to its part of the spine.

use std::collections::BTreeMap;
use std::sync::Arc;

use featuregrid_actors::shard::ViewReading;
use featuregrid_actors::training::{KeyBuckets, QueryHandler, TrainingQueries};
use featuregrid_protocol::request::TypedRequestColumns;
use featuregrid_protocol::time::Timestamp;
use parking_lot::Mutex;

use super::StepTask;
use super::messages::{ItemSender, QueryId, SentQuery, StepInbox, StepMessage, StepOutbox, misrouted};
use crate::report::TrainingTotals;
use crate::spill::TemporaryFile;

/// What a query needs after it was passed to the replay.
struct PendingQuery {
    id: QueryId,
    part: u32,
    read: usize,
    sent: TypedRequestColumns,
}

struct BucketHandler<'a, F> {
    queries: &'a [PendingQuery],
    send: &'a F,
}

impl<F: Fn(&PendingQuery, ViewReading)> QueryHandler for BucketHandler<'_, F> {
    fn request_values(&self, query: usize) -> TypedRequestColumns {
        self.queries[query].sent.clone()
    }

    fn on_result(&mut self, query: usize, reading: ViewReading) {
        (self.send)(&self.queries[query], reading);
    }
}

impl StepTask<'_> {
    pub(super) fn replay(&self, mut inbox: StepInbox, outbox: &mut StepOutbox) -> anyhow::Result<()> {
        let Some(StepMessage::Facts(facts)) = inbox.next().transpose()? else { return Err(misrouted()) };
        let mut queries = TrainingQueries::new(Arc::clone(&self.plan), self.options.known);
        let mut pending = Vec::new();
        let mut clocks: BTreeMap<QueryId, Timestamp> = BTreeMap::new();
        let mut raise = |(id, clock): (QueryId, Timestamp)| {
            if clock > Timestamp::MIN {
                clocks.entry(id).and_modify(|known| *known = clock.max(*known)).or_insert(clock);
            }
        };
        let file = Arc::new(TemporaryFile::default());
        // The queries take the other half.
        let mut rows = file.buckets(KeyBuckets::LOCAL, self.options.memory / 2, 0);
        for message in inbox {
            match message? {
                StepMessage::Queries(list) => {
                    for SentQuery { id, part, read, view, key, as_of, cutoff, sent, clock } in list {
                        queries.push(view, &key, as_of, &cutoff);
                        pending.push(PendingQuery { id, part, read, sent });
                        raise((id, clock));
                    }
                }
                StepMessage::Clocks(list) => list.into_iter().for_each(&mut raise),
                StepMessage::Rows(chunk) => rows.add(&chunk)?,
                _ => return Err(misrouted()),
            }
        }
        queries.resolve((0..).zip(&pending).filter_map(|(at, query)| Some((at, *clocks.get(&query.id)?))), &facts);
        drop(clocks);

        let mut totals = TrainingTotals::default();
        let mut results = ItemSender::new("results", StepMessage::Results);
        let mut sent = Ok(());
        // Spark requires the same bytes from a task that it repeats, and several threads have no fixed order.
        let mut unordered = Vec::new();
        let shared = Mutex::new((&mut totals.summary, &mut results, &mut *outbox, &mut sent, &mut unordered));
        let plan = &*self.plan;
        let threads = self.options.threads;
        let send = &|query: &PendingQuery, reading: ViewReading| {
            let (summary, results, outbox, sent, unordered) = &mut *shared.lock();
            summary.add_reading(plan, query.read, &reading);
            if threads > 1 {
                unordered.push(((query.part, query.id), reading));
            } else if sent.is_ok() {
                **sent = results.push(outbox, query.part, (query.id, reading));
            }
        };
        let new_handler = || BucketHandler { queries: &pending, send };
        totals.replay = crate::replay(&queries, &rows, threads, new_handler)?;
        totals.spilled_bytes = file.len();
        sent?;
        unordered.sort_unstable_by_key(|(place, _)| *place);
        unordered.into_iter().try_for_each(|((part, id), reading)| results.push(outbox, part, (id, reading)))?;
        results.flush(outbox)?;
        outbox.send_totals(totals)
    }
}
