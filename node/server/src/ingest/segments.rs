//! Delivers the records of a table log or a derived log, which are stored as segments in the object store. Segments are
//! fetched on another thread, so that a poll never blocks.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use featuregrid_actors::decode::RawRecord;
use featuregrid_archive::segments::SegmentLog;
use featuregrid_base::background;
use featuregrid_base::log::{LogError, LogEvent, POLL_RECORDS_MAX, PartitionBounds};
use featuregrid_base::retry::{RetryBackoff, RetryPolicy};
use featuregrid_protocol::ids::Offset;
use featuregrid_protocol::table_log::TableSegment;
use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;

pub(super) struct SegmentReader {
    log: Arc<SegmentLog>,
    name: String,
    pub(super) next: Offset,
    /// The segment that contains `next`, and those that were prefetched after it.
    segments: VecDeque<TableSegment>,
    fetching: Option<oneshot::Receiver<Result<Vec<TableSegment>, LogError>>>,
    /// The earliest time of the next fetch. Set from a failure until the next segment arrives.
    pub(super) retry_at: Option<Instant>,
    backoff: RetryBackoff,
    /// The offset of the last `LogEvent::End`, so that no end is reported twice.
    reported_end: Option<Offset>,
    /// Held while the next segment is damaged.
    awaited_repair: Option<Arc<String>>,
}

impl SegmentReader {
    pub(super) fn new(log: Arc<SegmentLog>, name: &str, next: Offset) -> Self {
        Self {
            log,
            name: name.to_owned(),
            next,
            segments: VecDeque::new(),
            fetching: None,
            backoff: RetryPolicy::OUTAGE.backoff(),
            retry_at: None,
            reported_end: None,
            awaited_repair: None,
        }
    }

    /// Delivers the next records or the end of the log, and returns whether it made progress. Otherwise starts a fetch
    /// if one is due; the arrival of the segment unparks the thread.
    pub(super) fn poll(&mut self, sink: &mut dyn FnMut(LogEvent<'_>)) -> Result<bool, LogError> {
        let partition = self.log.partition;
        self.receive_fetched()?;

        if let Some(segment) = self.segments.front() {
            let mut remaining = segment.records_from(self.next);
            for (place, record) in remaining.by_ref().take(POLL_RECORDS_MAX) {
                sink(LogEvent::Record(partition, RawRecord::at(place, record)));
            }
            self.next = remaining.next().map_or(segment.head.end, |(place, _)| place.offset);
            drop(remaining);
            self.segments.pop_front_if(|segment| segment.head.end == self.next);
            return Ok(true);
        }

        // `next` may lie beyond the known end, if it comes from another node or a snapshot.
        let Some(PartitionBounds { end, .. }) = self.log.known_bounds() else { return Ok(false) };
        // A reader that waits at the end makes a derived log poll the store more often.
        self.log.is_awaited.fetch_or(self.next >= end, Ordering::Relaxed);
        if self.next == end && self.reported_end != Some(end) {
            self.reported_end = Some(end);
            sink(LogEvent::End(partition, end));
            return Ok(true);
        }

        if self.next < end && self.fetching.is_none() && self.retry_at.is_none_or(|at| at <= Instant::now()) {
            self.fetch();
        }
        Ok(false)
    }

    /// Takes the result of the running fetch, if it has arrived. After a failure, schedules the next attempt.
    fn receive_fetched(&mut self) -> Result<(), LogError> {
        let Some(receiver) = &mut self.fetching else { return Ok(()) };
        let outcome = receiver.try_recv();
        assert!(!matches!(outcome, Err(TryRecvError::Closed)), "the request for a segment has panicked");
        let Ok(fetched) = outcome else { return Ok(()) };

        self.fetching = None;
        self.retry_at = if fetched.is_ok() { None } else { Some(Instant::now() + self.backoff.next_delay()) };
        self.awaited_repair = match &fetched {
            Err(LogError::DamagedSegment { object, why }) => Some(self.log.await_repair(format!("{object}: {why}"))),
            _ => None,
        };
        self.segments = fetched?.into();
        // The log ends after `next`, but no segment contains that offset.
        if self.segments.is_empty() {
            return Err(self.log.lost_segment(&self.name, self.next, self.log.segment_after(self.next)));
        }
        self.backoff.reset();
        Ok(())
    }

    fn fetch(&mut self) {
        let (sender, receiver) = oneshot::channel();
        let log = Arc::clone(&self.log);
        let offset = self.next;
        let thread = std::thread::current();
        #[expect(clippy::disallowed_methods, reason = "one request, whose panic becomes that of the reader")]
        background::handle().spawn(async move {
            let _ = sender.send(log.segments_from(offset).await);
            thread.unpark();
        });
        self.fetching = Some(receiver);
    }
}
