//! A node's view of a segment log in the object store. Each table has such a log, and so does each partition of a
//! derived source (a copy of a parent source's events with looked-up fields).
//!
//! A *loader* copies the source's records into immutable segments, each named after its first offset. A *load* is one
//! pass of the loader over a table's source. A segment's *head* holds its offset range and the loader's state
//! (`cursor`). A segment is *small* if it fits into the `SegmentHead::USUAL_BYTES` that are fetched to read a head.
//!
//! The node lists the names occasionally. In between, it discovers new segments by requesting the name at which the
//! last known segment ends.
//!
//! From format level 5 on, a derived log continues in the `bundles` of its source. Its *single* segments, which are
//! objects of their own, then end with an empty one that *closes* them.

mod bundles;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use featuregrid_actors::ports::write::WriteVerdict;
use featuregrid_actors::ports::{ObjectKey, ObjectPrefix};
use featuregrid_base::error::{ClassifiedError, ErrorKind};
use featuregrid_base::log::{LogError, PartitionBounds};
use featuregrid_object_store::bulk::try_list_page;
use featuregrid_object_store::object::ObjectStore;
use featuregrid_object_store::read::try_get;
use featuregrid_object_store::write::create;
use featuregrid_protocol::codec::CodecError;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::{ControlIndex, Offset, PartitionId, SourceId};
use featuregrid_protocol::limits::SEGMENT_BYTES;
use featuregrid_protocol::table_log::{SegmentHead, StagedLoad, TableRecord, TableSegment};
use futures_util::future::{join, join_all};
use parking_lot::{Condvar, Mutex, RwLock};
use tokio::sync::watch;

pub(crate) use self::bundles::bundle_id;
pub use self::bundles::{AppendedBundle, EncodedSegment, SourceBundles};

/// How often the segments are listed. Far below the age at which they are deleted, so that a node never waits for a
/// deleted segment.
const LISTING_INTERVAL: Duration = Duration::from_secs(600);
/// How long a caller waits for the next page of the first listing.
const LISTING_STALL_TIMEOUT: Duration = Duration::from_secs(15);
const RECENT_SEGMENTS: usize = 2;
/// How many small segments a reader fetches beyond the one that it needs, and how many offsets they may cover together.
const PREFETCHED_SEGMENTS_MAX: usize = 16;
const PREFETCHED_OFFSETS_MAX: Offset = 4096;

/// For each table whose first load has ended, the offset after it.
pub type FirstLoads = RwLock<BTreeMap<SourceId, Offset>>;

#[derive(Debug)]
pub struct SegmentLog {
    pub partition: PartitionId,
    /// Only a derived log has them.
    bundles: Option<Arc<SourceBundles>>,
    /// The end of a table log that another node has announced.
    pub announced: watch::Sender<Offset>,
    /// The end offset of the parent partition. Only used for derived logs.
    pub expected_end: AtomicU64,
    /// Set by a reader that has reached the known end. While the log is behind, the polling task then looks for new
    /// segments without a pause.
    pub is_awaited: AtomicBool,
    store: Arc<dyn ObjectStore>,
    first_loads: Arc<FirstLoads>,
    known: Mutex<KnownSegments>,
    /// Notified whenever a listing makes progress.
    listed: Condvar,
}

#[derive(Debug, Default)]
struct KnownSegments {
    /// The first offset of each segment.
    names: BTreeSet<Offset>,
    last: SegmentHead,
    /// Whether `last` is the empty segment after which the log continues in bundles.
    is_closed: bool,
    /// The newest small segments, which a reader is about to ask for.
    recent: BTreeMap<Offset, Arc<[u8]>>,
    /// The time of the last complete listing, if any.
    listed_at: Option<Instant>,
    /// The error of the last poll.
    failure: Option<ClassifiedError>,
    /// Why the last segment that was fetched does not decode.
    damage: Option<ClassifiedError>,
    /// The error of a damaged segment, for as long as a reader waits at it.
    awaited_damage: Weak<String>,
}

impl SegmentLog {
    /// Creates the view of a table's log, which is empty until [`Self::refresh`].
    pub fn new(store: Arc<dyn ObjectStore>, source: SourceId) -> Self {
        Self::empty(store, PartitionId::of_table(source))
    }

    /// Like [`Self::new`], for a partition of a derived source.
    #[must_use]
    pub fn derived(bundles: &Arc<SourceBundles>, partition: PartitionId) -> Self {
        Self { bundles: Some(Arc::clone(bundles)), ..Self::empty(Arc::clone(bundles.store()), partition) }
    }

    fn empty(store: Arc<dyn ObjectStore>, partition: PartitionId) -> Self {
        Self {
            partition,
            bundles: None,
            announced: watch::Sender::default(),
            expected_end: AtomicU64::new(0),
            is_awaited: AtomicBool::new(false),
            store,
            first_loads: Arc::default(),
            known: Mutex::default(),
            listed: Condvar::new(),
        }
    }

    /// The name of the single segment that begins at this offset.
    #[must_use]
    pub fn key(&self, first: Offset) -> ObjectKey {
        if self.bundles.is_some() {
            ObjectKey::DerivedSegment(self.partition, first)
        } else {
            ObjectKey::Segment(self.partition.source(), first)
        }
    }

    #[must_use]
    pub fn prefix(&self) -> ObjectPrefix {
        if self.bundles.is_some() {
            ObjectPrefix::DerivedSegments(self.partition)
        } else {
            ObjectPrefix::Segments(self.partition.source())
        }
    }

    /// Caches a small stored segment of a derived log, which saves its reader a request.
    pub fn remember(&self, first: Offset, encoded: &Arc<[u8]>) {
        if self.bundles.is_some() && (encoded.len() as u64) < SegmentHead::USUAL_BYTES {
            let recent = &mut self.known.lock().recent;
            recent.insert(first, Arc::clone(encoded));
            if recent.len() > RECENT_SEGMENTS {
                recent.pop_first();
            }
        }
    }

    /// Makes the log record the end of its table's first load in `first_loads`.
    #[must_use]
    pub fn noting(self, first_loads: Arc<FirstLoads>) -> Self {
        Self { first_loads, ..self }
    }

    /// Looks for new segments. A failure becomes the [`Self::obstacle`].
    pub async fn poll(&self) {
        let failure = self.catch_up().await.err();
        self.known.lock().failure = failure.map(ClassifiedError::from);
    }

    /// Looks for new segments, and returns the head of the last one, or the default head if the log is empty.
    ///
    /// # Errors
    /// The store does not answer, or a segment is damaged.
    pub async fn refresh(&self) -> Result<SegmentHead, LogError> {
        self.catch_up().await.map(|()| self.last())
    }

    /// Reads the segments of a table log that another node has announced.
    pub async fn follow_announced(&self) -> Result<(), LogError> {
        let end = *self.announced.borrow();
        self.follow_singles(end).await
    }

    async fn catch_up(&self) -> Result<(), LogError> {
        let Some(bundles) = &self.bundles else { return self.follow_singles(Offset::MAX).await };
        // The bounds are known when the single segments are listed, so the bundles are listed first.
        bundles.list_if_due().await?;
        self.follow_singles(Offset::MAX).await?;

        let partition = self.partition.number();
        let may_be_bundled =
            self.singles_end() == 0 || self.are_singles_closed() || bundles.of_last(partition, |_| ()).is_some();
        if may_be_bundled { bundles.follow_partition(partition).await } else { Ok(()) }
    }

    /// Looks for new single segments, until the log reaches `until`.
    async fn follow_singles(&self, until: Offset) -> Result<(), LogError> {
        let can_change = !self.are_singles_closed() || self.known.lock().names.len() > 1;
        if can_change && self.known.lock().listed_at.is_none_or(|at| at.elapsed() >= LISTING_INTERVAL) {
            self.list().await?;
        }

        while self.singles_end() < until && !self.are_singles_closed() {
            let Some(head) = self.head(self.singles_end()).await? else { break };
            self.add(head);
        }
        Ok(())
    }

    fn singles_end(&self) -> Offset {
        self.known.lock().last.end
    }

    /// Whether the log can get no further single segment.
    fn are_singles_closed(&self) -> bool {
        let is_always_bundled = self.bundles.as_ref().is_some_and(|it| it.is_always_bundled.load(Ordering::Relaxed));
        let known = self.known.lock();
        known.is_closed || (is_always_bundled && known.listed_at.is_some() && known.names.is_empty())
    }

    /// Prepares a derived log for a bundled segment that begins at `first`. Before the log's first such segment, this
    /// takes the name of the next single one, which a delayed write could otherwise still create. Returns false if the
    /// single segments do not end at `first`.
    pub async fn close(&self, first: Offset, timeout: Duration) -> Result<bool, ClassifiedError> {
        if self.of_last_bundled(|_| ()).is_some() {
            return Ok(true);
        }
        if !self.are_singles_closed() && self.singles_end() == first {
            let head = SegmentHead { first, end: first, ..self.known.lock().last.clone() };
            let closing = TableSegment { head, ..TableSegment::default() };
            let body = closing.encode(FormatLevel::BUNDLED_SEGMENTS).map_err(ClassifiedError::internal)?;
            match create(&*self.store, &self.key(first), body.into(), timeout).await? {
                WriteVerdict::Done { .. } => self.add(closing.head),
                WriteVerdict::Lost { .. } => self.follow_singles(Offset::MAX).await?,
            }
        }
        Ok(self.are_singles_closed() && self.singles_end() == first)
    }

    /// When the lane in which a derived log continues was last polled or seen to grow.
    pub fn lane_checked_at(&self) -> Option<Instant> {
        self.bundles.as_ref().filter(|_| self.are_singles_closed())?.checked_at(self.partition.number())
    }

    fn of_last_bundled<T>(&self, read: impl FnOnce(&SegmentHead) -> T) -> Option<T> {
        self.bundles.as_ref()?.of_last(self.partition.number(), read)
    }

    /// The bundles, if they have the segment with this offset or would have it.
    fn bundles_at(&self, offset: Offset) -> Option<&SourceBundles> {
        let is_bundled = self.are_singles_closed() || self.of_last_bundled(|_| ()).is_some();
        self.bundles.as_deref().filter(|_| is_bundled && offset >= self.singles_end())
    }

    /// Like [`Self::segments_from`]; `None` if the offset is in a single segment.
    async fn bundled_segments(&self, offset: Offset, more: usize) -> Result<Option<Vec<TableSegment>>, LogError> {
        // A notice of the first bundle can arrive before this node knows the last single segments.
        if self.bundles_at(offset).is_some() && !self.are_singles_closed() {
            self.follow_singles(offset + 1).await?;
        }
        let Some(bundles) = self.bundles_at(offset) else { return Ok(None) };

        let segments = bundles.segments_from(self.partition.number(), offset, more).await;
        let damage = segments.as_ref().err().filter(|error| matches!(error, LogError::DamagedSegment { .. }));
        self.known.lock().damage = damage.map(ClassifiedError::damaged);
        segments.map(Some)
    }

    async fn list(&self) -> Result<(), LogError> {
        let prefix = self.prefix();
        let mut names: Vec<Offset> = Vec::new();
        let mut token = None;
        loop {
            let page = try_list_page(&*self.store, &prefix, token.as_deref()).await.ok_or_else(|| self.outage())?;
            names.extend(page.objects.iter().filter_map(|listed| Some(segment_start(&listed.key)?.1)));
            let Some(next) = page.next else { break };
            token = Some(next);
            // Each page restarts the stall timeout of the callers that wait in `bounds`.
            self.listed.notify_all();
        }

        // Not every server lists in order.
        if let Some(newest) = names.iter().max() {
            self.add(self.head(*newest).await?.ok_or_else(|| self.outage())?);
            let mut known = self.known.lock();
            // Replace the known names by the listed ones, except for those from `newest` on, which may have been added
            // during the listing.
            known.names = known.names.split_off(newest);
            known.names.extend(&names);
        }

        self.known.lock().listed_at = Some(Instant::now());
        self.listed.notify_all();
        Ok(())
    }

    /// Notes a segment that exists, which must be the last one of a listing, or follow a known one.
    pub fn add(&self, head: SegmentHead) {
        let mut known = self.known.lock();
        known.names.insert(head.first);
        known.is_closed |= head.first == head.end;

        // A segment can be added twice: by a poll of the store, and by the local loader that wrote it. Below format
        // level 4, only the loader's head has the ledger (the record of loads and files), so that head wins.
        let adds_ledger = head.end == known.last.end && head.cursor.ledger.report.is_some();
        if head.end > known.last.end || adds_ledger {
            if let Some(load) = head.cursor.first_load {
                self.first_loads.write().insert(self.partition.source(), load.end);
            }
            known.last = head;
        }
    }

    pub fn last(&self) -> SegmentHead {
        self.of_last(SegmentHead::clone)
    }

    /// Reads a part of the last head, without copying the rest.
    pub fn of_last<T>(&self, mut read: impl FnMut(&SegmentHead) -> T) -> T {
        self.of_last_bundled(&mut read).unwrap_or_else(|| read(&self.known.lock().last))
    }

    pub fn end(&self) -> Offset {
        self.of_last(|head| head.end)
    }

    /// The last load, if it was *staged* for the control log entry `index`: made in advance, for definitions that are
    /// not served yet.
    pub fn stage(&self, index: ControlIndex) -> Option<StagedLoad> {
        self.known.lock().last.cursor.ledger.stage.filter(|stage| stage.index == index)
    }

    /// The bounds as they were last seen, also while the store does not answer.
    pub fn known_bounds(&self) -> Option<PartitionBounds> {
        let oldest_single = {
            let known = self.known.lock();
            known.listed_at?;
            known.names.first().copied().unwrap_or(0)
        };
        let deleted_until = self.bundles.as_ref().map_or(0, |bundles| bundles.deleted_until(self.partition.number()));
        Some(PartitionBounds { earliest: oldest_single.max(deleted_until), end: self.end() })
    }

    /// Like [`Self::known_bounds`], but blocks until the first listing.
    pub fn bounds(&self) -> Result<PartitionBounds, LogError> {
        let mut known = self.known.lock();
        let began = Instant::now();
        let bundle_pages = || self.bundles.as_ref().map(|bundles| bundles.listed_pages.load(Ordering::Relaxed));
        while known.listed_at.is_none() {
            let pages_before = bundle_pages();
            let has_timed_out = self.listed.wait_for(&mut known, LISTING_STALL_TIMEOUT).timed_out();
            let has_stalled = has_timed_out && bundle_pages() == pages_before;
            let keeps_failing = known.failure.is_some() && began.elapsed() >= LISTING_STALL_TIMEOUT;
            if has_stalled || keeps_failing {
                break;
            }
        }

        let why = known.failure.as_ref().map(ToString::to_string);
        drop(known);
        self.known_bounds().ok_or_else(|| unavailable(&*self.store, &self.prefix(), why))
    }

    /// Fetches the segment that contains `offset`, which must be below the known end. Returns `None` if the segment was
    /// deleted.
    pub async fn segment_with(&self, offset: Offset) -> Result<Option<TableSegment>, LogError> {
        match self.bundled_segments(offset, 0).await? {
            Some(mut segments) => Ok(segments.pop()),
            None => self.single_segment_with(offset).await,
        }
    }

    async fn single_segment_with(&self, offset: Offset) -> Result<Option<TableSegment>, LogError> {
        let Some(first) = self.known.lock().names.range(..=offset).next_back().copied() else { return Ok(None) };
        let key = self.key(first);
        let mut bytes = self.known.lock().recent.remove(&first);
        if bytes.is_none() {
            bytes = try_get(&*self.store, &key, None).await.map_err(|_| self.outage())?.map(|object| object.bytes);
        }
        let Some(bytes) = bytes else {
            // The segment was deleted, so the known names are outdated.
            self.list().await?;
            return Ok(None);
        };

        let decoded = TableSegment::decode(&bytes).map_err(|error| damaged(&*self.store, &key, &error));
        self.known.lock().damage = decoded.as_ref().err().map(ClassifiedError::damaged);
        let segment = decoded?;
        Ok((offset < segment.head.end).then_some(segment))
    }

    /// Like [`Self::segment_with`], followed by the next segments as far as they are small. A reader that fetched one
    /// segment at a time would fall behind a loader that writes five a second for each partition.
    pub async fn segments_from(&self, offset: Offset) -> Result<Vec<TableSegment>, LogError> {
        if let Some(segments) = self.bundled_segments(offset, PREFETCHED_SEGMENTS_MAX).await? {
            return Ok(segments);
        }
        let starts = self.known.lock().prefetchable_after(offset);
        let prefetch = join_all(starts.into_iter().map(|first| self.small_segment(first)));
        let (needed, following) = join(self.single_segment_with(offset), prefetch).await;

        let mut segments = Vec::from_iter(needed?);
        // Segments are compressed, so even a small one may be full.
        let mut decoded_bytes = 0;
        // Use the prefetched segments only up to the first gap.
        for encoded in following.into_iter().map_while(std::convert::identity) {
            let Some(previous) = segments.last() else { break };
            decoded_bytes += previous.records.iter().map(TableRecord::bytes).sum::<usize>();
            if decoded_bytes >= SEGMENT_BYTES {
                break;
            }
            match TableSegment::decode(&encoded) {
                Ok(segment) if segment.head.first == previous.head.end => segments.push(segment),
                _ => break,
            }
        }
        Ok(segments)
    }

    /// Prefetches a segment. Returns `None` if it is large or unreadable, and the reader then requests it again when it
    /// gets there.
    async fn small_segment(&self, first: Offset) -> Option<Arc<[u8]>> {
        let recent = self.known.lock().recent.remove(&first);
        let bytes = match recent {
            Some(bytes) => bytes,
            None => try_get(&*self.store, &self.key(first), Some(0..SegmentHead::USUAL_BYTES)).await.ok()??.bytes,
        };
        let is_whole = (bytes.len() as u64) < SegmentHead::USUAL_BYTES;
        is_whole.then_some(bytes)
    }

    /// Where the log continues after the lost segment with this offset.
    pub fn segment_after(&self, offset: Offset) -> Offset {
        let single = self.known.lock().names.range(offset + 1..).next().copied();
        let bundled = || self.bundles.as_ref()?.segment_after(self.partition.number(), offset);
        single.or_else(bundled).unwrap_or_else(|| self.end())
    }

    /// What keeps this node from reading the log: a damaged segment, or an outage of the store.
    pub fn obstacle(&self) -> Option<ClassifiedError> {
        let known = self.known.lock();
        known.damage.clone().or_else(|| known.failure.clone())
    }

    /// Records that a reader waits at a damaged segment, until the result is dropped.
    #[must_use]
    pub fn await_repair(&self, why: String) -> Arc<String> {
        let why = Arc::new(why);
        self.known.lock().awaited_damage = Arc::downgrade(&why);
        why
    }

    /// The damage that keeps readers from reaching the end of the log. Unlike [`Self::obstacle`], this ignores old
    /// segments that no reader waits for.
    pub fn blocking_damage(&self) -> Option<String> {
        let known = self.known.lock();
        let of_last_segment = known.failure.as_ref().filter(|failure| failure.kind() == ErrorKind::Damaged);
        known.awaited_damage.upgrade().map(|why| why.to_string()).or(of_last_segment.map(ToString::to_string))
    }

    /// The error for a reader that needs `wanted`, while the next segment begins at `earliest`. `name` is the name of
    /// the table or of its log.
    pub fn lost_segment(&self, name: &str, wanted: Offset, earliest: Offset) -> LogError {
        let bundle = self.bundles_at(wanted).map(|bundles| bundles.lost_key(self.partition.number(), wanted));
        LogError::LostSegment {
            table: name.trim_start_matches("table:").to_owned(),
            partition: self.partition,
            object: format!("{}/{}", self.store.location(), bundle.unwrap_or_else(|| self.key(wanted))),
            wanted,
            earliest,
        }
    }

    /// Fetches the head of the segment that begins at `first`; `None` if there is no such segment.
    async fn head(&self, first: Offset) -> Result<Option<SegmentHead>, LogError> {
        let key = self.key(first);
        let mut first_bytes =
            try_get(&*self.store, &key, Some(0..SegmentHead::USUAL_BYTES)).await.map_err(|_| self.outage())?;
        // If the head is longer than these bytes, fetch the whole segment.
        if first_bytes.as_ref().is_some_and(|first_bytes| SegmentHead::exceeds(&first_bytes.bytes)) {
            first_bytes = try_get(&*self.store, &key, None).await.map_err(|_| self.outage())?;
        }
        let Some(first_bytes) = first_bytes else { return Ok(None) };

        self.remember(first, &first_bytes.bytes);
        SegmentHead::decode(&first_bytes.bytes).map(Some).map_err(|error| damaged(&*self.store, &key, &error))
    }

    fn outage(&self) -> LogError {
        outage(&*self.store, &self.prefix())
    }
}

fn outage(store: &dyn ObjectStore, prefix: &ObjectPrefix) -> LogError {
    unavailable(store, prefix, store.last_failure())
}

fn unavailable(store: &dyn ObjectStore, prefix: &ObjectPrefix, why: Option<String>) -> LogError {
    let what = format!("{}/{}", store.location(), prefix.path());
    LogError::Unavailable { what, why: why.unwrap_or_else(|| "no answer".to_owned()), help: "check the object store" }
}

/// The error for a segment or a bundle that does not decode.
pub fn damaged(store: &dyn ObjectStore, key: &ObjectKey, error: &CodecError) -> LogError {
    LogError::DamagedSegment { object: format!("{}/{key}", store.location()), why: error.to_string() }
}

/// The partition and the first offset of a single segment; `None` for another kind of object.
#[must_use]
pub fn segment_start(key: &ObjectKey) -> Option<(PartitionId, Offset)> {
    match *key {
        ObjectKey::Segment(source, first) => Some((PartitionId::of_table(source), first)),
        ObjectKey::DerivedSegment(partition, first) => Some((partition, first)),
        _ => None,
    }
}

impl KnownSegments {
    /// The first offsets of the segments to prefetch for a reader at `offset`. Each segment ends where the next starts.
    fn prefetchable_after(&self, offset: Offset) -> Vec<Offset> {
        let starts = self.names.range(offset + 1..).copied().filter(|first| *first < self.last.end);
        let ends = starts.clone().skip(1).chain([self.last.end]);
        let near = starts.zip(ends).take_while(|(_, end)| *end <= offset + PREFETCHED_OFFSETS_MAX);
        near.map(|(first, _)| first).take(PREFETCHED_SEGMENTS_MAX).collect()
    }
}

#[cfg(test)]
mod tests {
    use featuregrid_actors::ports::{ListOutcome, StoreReply, StoreRequest};
    use featuregrid_object_store::memory::MemoryStore;
    use featuregrid_object_store::object::BoxFuture;

    use super::*;

    #[derive(Debug, Default)]
    struct ReversedListings(MemoryStore);

    impl ObjectStore for ReversedListings {
        fn perform_within(&self, request: StoreRequest, timeout: Duration) -> BoxFuture<'_, StoreReply> {
            Box::pin(async move {
                let mut reply = self.0.perform_within(request, timeout).await;
                if let StoreReply::List { outcome: ListOutcome::Objects(objects), .. } = &mut reply {
                    objects.reverse();
                }
                reply
            })
        }

        fn location(&self) -> String {
            self.0.location()
        }
    }

    #[tokio::test]
    async fn prefetching_is_bounded_by_the_decoded_size() {
        let log = SegmentLog::new(Arc::new(MemoryStore::default()), SourceId(0));
        let record = TableRecord { payload: Some(vec![b'x'; SEGMENT_BYTES / 2]), ..TableRecord::default() };
        for first in [0, 2, 4, 6] {
            let head = SegmentHead { first, end: first + 2, ..SegmentHead::default() };
            let segment = TableSegment { head, records: vec![record.clone()], ..TableSegment::default() };
            let bytes = segment.encode(FormatLevel::FOUR).unwrap();
            create(&*log.store, &log.key(first), bytes.into(), Duration::MAX).await.unwrap();
        }
        log.refresh().await.unwrap();
        assert_eq!(log.segments_from(0).await.unwrap().len(), 2);
    }

    #[tokio::test]
    async fn end_after_a_lost_segment_is_found_in_an_unordered_listing() {
        let log = SegmentLog::new(Arc::new(ReversedListings::default()), SourceId(0));
        for first in [0, 2, 3] {
            let head = SegmentHead { first, end: first + 1, ..SegmentHead::default() };
            let bytes = TableSegment { head, ..TableSegment::default() }.encode(FormatLevel::FOUR).unwrap();
            create(&*log.store, &log.key(first), bytes.into(), Duration::MAX).await.unwrap();
        }
        assert_eq!(log.refresh().await.unwrap().end, 4);
    }
}
