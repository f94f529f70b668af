//! Counts object store requests by kind and outcome, in bytes, and by billing class.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use featuregrid_actors::ports::{
    DeleteOutcome, GetOutcome, ListOutcome, ObjectKey, ObjectPrefix, PutOutcome, StoreReply, StoreRequest,
};
use featuregrid_protocol::time::{Span, Timestamp};
use parking_lot::Mutex;

use super::bulk::{BulkRequests, ListedPage, try_delete_batch};
use super::causes::{CAUSE, CauseMeter, CauseUsage, RequestCause};
use super::object::{BoxFuture, ObjectStore, request_ids};
use super::outage::OutageDetector;
use super::prices::PriceList;

/// The labels of the metric of requests: each kind of request with each of its outcomes.
pub const ANSWERS: [(&str, &str); 11] = [
    ("get", "found"),
    ("get", "absent"),
    ("get", "unavailable"),
    ("list", "listed"),
    ("list", "unavailable"),
    ("put", "done"),
    ("put", "lost"),
    ("put", "retry"),
    ("put", "unknown"),
    ("delete", "done"),
    ("delete", "unknown"),
];

/// The minimum interval between *marks*, which are saved copies of the totals. The last mark may be only a moment old,
/// so recent usage is measured since the one before.
pub const MARK_EVERY: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BillingClass {
    /// PUT, POST, LIST.
    Write,
    /// GET, HEAD.
    Read,
    /// DELETE.
    Free,
}

/// Counters of one store of one process.
#[derive(Debug)]
pub struct StoreMeter {
    begin: Instant,
    prices: Option<PriceList>,
    outcomes: [AtomicU64; ANSWERS.len()],
    bytes_read: AtomicU64,
    bytes_written: AtomicU64,
    billed_writes: AtomicU64,
    billed_reads: AtomicU64,
    causes: Mutex<CauseMeter>,
    /// The totals at the last two marks, the older one first.
    marks: Mutex<[UsageCounts; 2]>,
    /// The estimate of how far the server's clock is ahead of the local one.
    clock_ahead: Mutex<Option<Span>>,
}

/// Usage over a period.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UsageCounts {
    /// The length of the period.
    pub time: Duration,
    /// Logical requests, without retries.
    pub requests: u64,
    /// Bytes read and written.
    pub bytes: u64,
    /// PUT, POST and LIST requests on the wire, repeated ones included.
    pub billed_writes: u64,
    /// GET and HEAD requests on the wire, repeated ones included.
    pub billed_reads: u64,
}

impl UsageCounts {
    /// Scales a count over this period to one minute.
    #[must_use]
    pub fn per_minute(&self, count: u64) -> f64 {
        count as f64 * 60.0 / self.time.as_secs_f64().max(1.0)
    }

    /// The sum of both.
    #[must_use]
    pub fn with(self, other: Self) -> Self {
        Self {
            time: self.time + other.time,
            requests: self.requests + other.requests,
            bytes: self.bytes + other.bytes,
            billed_writes: self.billed_writes + other.billed_writes,
            billed_reads: self.billed_reads + other.billed_reads,
        }
    }

    /// The usage since a mark.
    #[must_use]
    pub fn since(self, mark: Self) -> Self {
        Self {
            time: self.time.saturating_sub(mark.time),
            requests: self.requests.saturating_sub(mark.requests),
            bytes: self.bytes.saturating_sub(mark.bytes),
            billed_writes: self.billed_writes.saturating_sub(mark.billed_writes),
            billed_reads: self.billed_reads.saturating_sub(mark.billed_reads),
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoreUsage {
    pub total: UsageCounts,
    /// The last one to two minutes, which eventually excludes node startup.
    pub recent: UsageCounts,
    pub causes: CauseUsage,
    /// The price list, if requests cost money.
    pub prices: Option<PriceList>,
    /// Logical requests, indexed like [`ANSWERS`].
    pub outcomes: [u64; ANSWERS.len()],
    /// Object bytes received.
    pub bytes_read: u64,
    /// Object bytes sent, whether or not the write succeeded.
    pub bytes_written: u64,
    /// How far the server's clock is ahead of the local one, to the second; `None` if it reports
    /// no time.
    pub clock_ahead: Option<Span>,
}

impl Default for StoreMeter {
    fn default() -> Self {
        Self::new(None)
    }
}

impl StoreMeter {
    #[must_use]
    pub fn new(prices: Option<PriceList>) -> Self {
        Self {
            begin: Instant::now(),
            prices,
            outcomes: Default::default(),
            bytes_read: AtomicU64::default(),
            bytes_written: AtomicU64::default(),
            billed_writes: AtomicU64::default(),
            billed_reads: AtomicU64::default(),
            causes: Mutex::default(),
            marks: Mutex::default(),
            clock_ahead: Mutex::default(),
        }
    }

    /// Updates the estimated clock offset from the time in a response. The server took that time at some moment during
    /// `request` and truncated it to seconds, which bounds the offset. The estimate moves only as far as these bounds
    /// require, so a slow request changes nothing.
    pub fn record_server_time(&self, server: Timestamp, request: Range<Timestamp>) {
        let mut ahead = self.clock_ahead.lock();
        let lower_bound = server - request.end;
        let upper_bound = server + Span::seconds(1) - request.start;
        *ahead = Some(ahead.unwrap_or_default().max(lower_bound).min(upper_bound));
    }

    /// Counts a billable request on the wire.
    pub fn record_request(&self, billed: BillingClass) {
        self.causes.lock().record(self.begin.elapsed(), RequestCause::current(), billed);
        match billed {
            BillingClass::Write => self.billed_writes.fetch_add(1, Ordering::Relaxed),
            BillingClass::Read => self.billed_reads.fetch_add(1, Ordering::Relaxed),
            BillingClass::Free => 0,
        };
    }

    fn record_reply(&self, reply: &StoreReply) {
        // The first number is an index into `ANSWERS`.
        let (answer, bytes) = match reply {
            StoreReply::Get { outcome: GetOutcome::Found(object), .. } => (0, object.bytes.len()),
            StoreReply::Get { outcome: GetOutcome::Absent, .. } => (1, 0),
            StoreReply::Get { outcome: GetOutcome::Unavailable, .. } => (2, 0),
            StoreReply::List { outcome: ListOutcome::Objects(_), .. } => (3, 0),
            StoreReply::List { outcome: ListOutcome::Unavailable, .. } => (4, 0),
            StoreReply::Put { outcome: PutOutcome::Done(_), .. } => (5, 0),
            StoreReply::Put { outcome: PutOutcome::Lost, .. } => (6, 0),
            StoreReply::Put { outcome: PutOutcome::Retry, .. } => (7, 0),
            StoreReply::Put { outcome: PutOutcome::Unknown, .. } => (8, 0),
            StoreReply::Delete { outcome: DeleteOutcome::Done, .. } => (9, 0),
            StoreReply::Delete { outcome: DeleteOutcome::Unknown, .. } => (10, 0),
        };

        self.outcomes[answer].fetch_add(1, Ordering::Relaxed);
        self.bytes_read.fetch_add(bytes as u64, Ordering::Relaxed);
        // Marks must advance even while nobody asks for the usage. The returned mark is not needed.
        self.marked(self.total());
    }

    fn total(&self) -> UsageCounts {
        let load = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        UsageCounts {
            time: self.begin.elapsed(),
            requests: self.outcomes.iter().map(load).sum(),
            bytes: load(&self.bytes_read) + load(&self.bytes_written),
            billed_writes: load(&self.billed_writes),
            billed_reads: load(&self.billed_reads),
        }
    }

    /// Sets a new mark if one is due, and returns the older mark.
    fn marked(&self, total: UsageCounts) -> UsageCounts {
        let mut marks = self.marks.lock();
        let [older, newer] = &mut *marks;
        if total.time.saturating_sub(newer.time) >= MARK_EVERY {
            *older = std::mem::replace(newer, total);
        }
        *older
    }

    #[must_use]
    pub fn usage(&self) -> StoreUsage {
        let load = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let total = self.total();
        StoreUsage {
            total,
            recent: total.since(self.marked(total)),
            causes: self.causes.lock().usage(total.time),
            prices: self.prices,
            outcomes: self.outcomes.each_ref().map(load),
            bytes_read: load(&self.bytes_read),
            bytes_written: load(&self.bytes_written),
            clock_ahead: *self.clock_ahead.lock(),
        }
    }
}

/// A store whose requests are counted.
#[derive(Debug)]
pub struct MeteredStore {
    inner: Arc<dyn ObjectStore>,
    meter: Arc<StoreMeter>,
    outages: OutageDetector,
}

impl MeteredStore {
    #[must_use]
    pub fn new(inner: Arc<dyn ObjectStore>, meter: Arc<StoreMeter>) -> Self {
        Self { inner, meter, outages: OutageDetector::default() }
    }

    fn record(&self, reply: &StoreReply) {
        self.meter.record_reply(reply);
        self.outages.record(&*self.inner, reply);
    }

    /// Counts a bulk listing as one `List` request. Only the outcome matters, so the reply is a placeholder.
    fn record_listing<T>(&self, listed: Option<T>) -> Option<T> {
        let outcome = if listed.is_some() { ListOutcome::Objects(Vec::new()) } else { ListOutcome::Unavailable };
        self.record(&StoreReply::List { id: request_ids().next_id(), outcome });
        listed
    }
}

impl BulkRequests for MeteredStore {
    fn list_page<'a>(&'a self, prefix: &'a ObjectPrefix, token: Option<&'a str>) -> BoxFuture<'a, Option<ListedPage>> {
        let listing = async move { self.record_listing(self.inner.bulk()?.list_page(prefix, token).await) };
        Box::pin(CAUSE.scope(RequestCause::of(&prefix.path()), listing))
    }

    fn list_children<'a>(&'a self, folder: &'a ObjectPrefix) -> BoxFuture<'a, Option<Vec<String>>> {
        let listing = async move { self.record_listing(self.inner.bulk()?.list_children(folder).await) };
        Box::pin(CAUSE.scope(RequestCause::of(&folder.path()), listing))
    }

    fn delete_batch<'a>(&'a self, keys: &'a [ObjectKey]) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            let is_done = try_delete_batch(&*self.inner, keys).await;
            let outcome = if is_done { DeleteOutcome::Done } else { DeleteOutcome::Unknown };
            self.record(&StoreReply::Delete { id: request_ids().next_id(), outcome });
            is_done
        })
    }
}

impl ObjectStore for MeteredStore {
    fn perform_within(&self, request: StoreRequest, timeout: Duration) -> BoxFuture<'_, StoreReply> {
        if let StoreRequest::Put { body, .. } = &request {
            self.meter.bytes_written.fetch_add(body.len() as u64, Ordering::Relaxed);
        }
        let cause = RequestCause::of(&match &request {
            StoreRequest::Get { key, .. } | StoreRequest::Put { key, .. } | StoreRequest::Delete { key, .. } => {
                key.path()
            }
            StoreRequest::List { prefix, .. } => prefix.path(),
        });
        let answer = CAUSE.scope(cause, self.inner.perform_within(request, timeout));
        Box::pin(async move {
            let reply = answer.await;
            self.record(&reply);
            reply
        })
    }

    fn last_failure(&self) -> Option<String> {
        self.inner.last_failure()
    }

    fn bulk(&self) -> Option<&dyn BulkRequests> {
        if self.inner.bulk().is_some() { Some(self) } else { None }
    }

    fn location(&self) -> String {
        self.inner.location()
    }

    fn usage(&self) -> StoreUsage {
        self.meter.usage()
    }
}

#[cfg(test)]
mod tests {
    use featuregrid_actors::ports::{PutCondition, RequestIdAllocator};

    use super::*;
    use crate::memory::MemoryStore;
    use crate::selftest::trial;

    #[test]
    fn the_clock_offset_follows_changes_and_ignores_slow_requests() {
        let meter = StoreMeter::default();
        let at = |seconds: i64| Timestamp(seconds * 1_000_000);
        let ahead_after = |server, sent, received| {
            meter.record_server_time(at(server), at(sent)..at(received));
            meter.usage().clock_ahead.unwrap()
        };
        assert_eq!(ahead_after(1000, 1000, 1300), Span(0));
        assert_eq!(ahead_after(2120, 2000, 2000), Span::seconds(120));
        assert_eq!(ahead_after(3120, 3000, 3300), Span::seconds(120));
        assert_eq!(ahead_after(4000, 4000, 4000), Span::seconds(1));
    }

    #[tokio::test]
    async fn every_answer_is_counted_under_its_name() {
        let store = MeteredStore::new(Arc::new(MemoryStore::default()), Arc::default());
        let mut requests = RequestIdAllocator::new(1, 1);
        let key = trial("a");
        let mut id = || requests.next_id();
        let put =
            |id| StoreRequest::Put { id, key: key.clone(), body: b"abc"[..].into(), condition: PutCondition::Absent };
        for request in [
            StoreRequest::Get { id: id(), key: key.clone(), bytes: None },
            put(id()),
            put(id()),
            StoreRequest::Get { id: id(), key: key.clone(), bytes: Some(1..9) },
            StoreRequest::List { id: id(), prefix: ObjectPrefix::Parts },
            StoreRequest::Delete { id: id(), key: key.clone() },
        ] {
            store.perform(request).await;
        }
        let used = store.usage();
        let counted: Vec<_> =
            ANSWERS.iter().zip(used.outcomes).filter(|(_, n)| *n > 0).map(|(name, n)| (*name, n)).collect();
        let want = [
            ("get", "found"),
            ("get", "absent"),
            ("list", "listed"),
            ("put", "done"),
            ("put", "lost"),
            ("delete", "done"),
        ];
        assert_eq!(counted, want.map(|name| (name, 1)));
        assert_eq!((used.bytes_read, used.bytes_written, used.total.requests, used.total.bytes), (2, 6, 6, 8));
        assert_eq!((used.total.billed_writes, used.total.billed_reads), (0, 0), "memory costs nothing");
    }

    #[test]
    fn recent_usage_excludes_startup() {
        let meter = StoreMeter::default();
        let at = |minutes, requests| UsageCounts { time: MARK_EVERY * minutes, requests, ..UsageCounts::default() };
        let recent = |total: UsageCounts| total.since(meter.marked(total));
        assert_eq!(recent(at(1, 1000)), at(1, 1000));
        assert_eq!(recent(at(2, 1060)), at(1, 60));
        assert_eq!(recent(at(3, 1120)), at(1, 60));
        assert!((at(2, 60).per_minute(60) - 30.0).abs() < 1e-9);
    }
}
