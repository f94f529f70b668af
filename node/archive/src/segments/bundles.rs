//! A node's view of the bundles of one derived source, which the logs of all its partitions share
//! (`docs/internals/protocols.md`, section L, rule R17).
//!
//! This file finds the ends of the lanes. `reading` finds and fetches segments, `appending` writes them, and `cache`
//! keeps the recent small bundles.

mod appending;
mod cache;
mod reading;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;

use featuregrid_actors::derived::KnownLanes;
use featuregrid_actors::ports::{ObjectKey, ObjectPrefix};
use featuregrid_base::log::LogError;
use featuregrid_object_store::bulk::try_list_page;
use featuregrid_object_store::object::ObjectStore;
use featuregrid_object_store::read::try_get;
use featuregrid_protocol::bundle::{BundleHead, BundleId, LaneId};
use featuregrid_protocol::ids::{Offset, SourceId};
use featuregrid_protocol::table_log::SegmentHead;
use futures_util::future::try_join_all;
use parking_lot::Mutex;
use tokio::sync::watch;

pub use self::appending::{AppendedBundle, EncodedSegment};
use self::cache::BundleCache;
use super::{LISTING_INTERVAL, damaged, outage};

#[derive(Debug)]
pub struct SourceBundles {
    store: Arc<dyn ObjectStore>,
    source: SourceId,
    /// Set if the source is known to be younger than bundles, so that no node writes single segments for it.
    pub is_always_bundled: AtomicBool,
    /// The last bundle of each lane that another node has announced.
    pub announced: watch::Sender<BTreeMap<LaneId, u64>>,
    /// Grows while a listing makes progress.
    pub(super) listed_pages: AtomicU64,
    /// The time of the last complete listing. Locked during a listing, so that the partitions share it.
    listed_at: tokio::sync::Mutex<Option<Instant>>,
    known: Mutex<KnownBundles>,
}

#[derive(Debug, Default)]
struct KnownBundles {
    lanes: KnownLanes,
    /// When each lane was last polled or seen to grow.
    checked_at: BTreeMap<LaneId, Instant>,
    /// The number of the oldest bundle of each lane in the last listing.
    oldest: BTreeMap<LaneId, u64>,
    /// The bundles that the last listing lacked, although it had their predecessors and later ones.
    holes: Vec<BundleId>,
    /// For each partition, the end of its last deleted segment.
    deleted_until: BTreeMap<u32, Offset>,
    /// The segments in all bundles whose index was read, by partition and first offset.
    places: BTreeMap<u32, BTreeMap<Offset, SegmentPlace>>,
    cache: BundleCache,
}

#[derive(Clone, Debug)]
struct SegmentPlace {
    bundle: BundleId,
    offsets: Range<Offset>,
    /// Outdated if an erasure has rewritten the bundle.
    bytes: Range<u64>,
}

impl SourceBundles {
    #[must_use]
    pub fn new(store: Arc<dyn ObjectStore>, source: SourceId) -> Arc<Self> {
        Arc::new(Self {
            store,
            source,
            is_always_bundled: AtomicBool::new(false),
            announced: watch::Sender::default(),
            listed_pages: AtomicU64::new(0),
            listed_at: tokio::sync::Mutex::default(),
            known: Mutex::default(),
        })
    }

    pub(super) fn store(&self) -> &Arc<dyn ObjectStore> {
        &self.store
    }

    fn key(&self, id: BundleId) -> ObjectKey {
        ObjectKey::Bundle(self.source, id)
    }

    /// Reads a part of the partition's last head; `None` if the partition is in no known bundle.
    pub(super) fn of_last<T>(&self, partition: u32, read: impl FnOnce(&SegmentHead) -> T) -> Option<T> {
        self.known.lock().lanes.head(partition).map(read)
    }

    pub(super) fn deleted_until(&self, partition: u32) -> Offset {
        self.known.lock().deleted_until.get(&partition).copied().unwrap_or(0)
    }

    /// When the lane in which a partition continues was last polled or seen to grow.
    pub(super) fn checked_at(&self, partition: u32) -> Option<Instant> {
        let known = self.known.lock();
        known.checked_at.get(&known.lanes.lane_of(partition)).copied()
    }

    /// The bundle that probably had the lost segment at `offset`.
    pub(super) fn lost_key(&self, partition: u32, offset: Offset) -> ObjectKey {
        let known = self.known.lock();
        let mut lanes = known.lanes.lanes_beyond(partition, offset);
        let Some(first_lane) = lanes.next() else {
            return self.key(known.lanes.next_bundle(known.lanes.lane_of(partition)));
        };

        let lanes = Vec::from_iter(lanes.chain([first_lane]));
        let hole = known.holes.iter().rfind(|hole| lanes.contains(&hole.lane)).copied();
        // Without a hole, a lane lacks its beginning.
        let before_oldest = |lane: &LaneId| {
            let number = known.oldest.get(lane)?.checked_sub(1)?;
            Some(BundleId { lane: *lane, number })
        };
        let lost = hole.or_else(|| lanes.iter().find_map(before_oldest));
        self.key(lost.unwrap_or_else(|| known.lanes.next_bundle(LaneId::ENTRY)))
    }

    /// Reads the new bundles of the partition's lane, and of the lanes to which the partition has moved.
    pub(super) async fn follow_partition(&self, partition: u32) -> Result<(), LogError> {
        loop {
            let lane = self.known.lock().lanes.lane_of(partition);
            self.follow_lane(lane, u64::MAX).await?;
            if self.known.lock().lanes.lane_of(partition) == lane {
                return Ok(());
            }
        }
    }

    /// Reads the bundles that other nodes have announced.
    pub async fn follow_announced(&self) -> Result<(), LogError> {
        self.list_if_due().await?;
        let announced = self.announced.borrow().clone();
        try_join_all(announced.into_iter().map(|(lane, last)| self.follow_lane(lane, last))).await.map(drop)
    }

    /// Reads the new bundles of a lane, up to the number `last`.
    async fn follow_lane(&self, lane: LaneId, last: u64) -> Result<(), LogError> {
        loop {
            let id = self.known.lock().lanes.next_bundle(lane);
            if id.number > last {
                return Ok(());
            }
            self.known.lock().checked_at.insert(lane, Instant::now());
            if self.read_head(id).await?.is_none() {
                return Ok(());
            }
        }
    }

    pub(super) async fn list_if_due(&self) -> Result<(), LogError> {
        self.known.lock().cache.drop_old();
        self.list_unless(|listed_at| listed_at.elapsed() < LISTING_INTERVAL).await
    }

    /// Lists the bundles, unless the time at which the last listing began is recent enough.
    async fn list_unless(&self, is_recent: impl Fn(Instant) -> bool) -> Result<(), LogError> {
        let mut listed_at = self.listed_at.lock().await;
        if listed_at.is_some_and(is_recent) {
            return Ok(());
        }

        let began = Instant::now();
        let listed = self.list_ids().await?;
        let lanes = listed.chunk_by(|one, other| one.lane == other.lane);
        try_join_all(lanes.map(|lane| self.read_ends(lane[0], lane[lane.len() - 1]))).await?;

        let gaps = listed.array_windows().filter(|[one, next]| one.lane == next.lane && one.number + 1 < next.number);
        self.known.lock().holes = gaps.map(|[before, _]| BundleId { number: before.number + 1, ..*before }).collect();
        *listed_at = Some(began);
        Ok(())
    }

    async fn list_ids(&self) -> Result<Vec<BundleId>, LogError> {
        let prefix = ObjectPrefix::bundles(self.source);
        let mut ids = Vec::new();
        let mut token = None;
        loop {
            let page = try_list_page(&*self.store, &prefix, token.as_deref()).await.ok_or_else(|| self.outage())?;
            self.listed_pages.fetch_add(1, Ordering::Relaxed);
            ids.extend(page.objects.iter().filter_map(|listed| bundle_id(&listed.key)));
            let Some(next) = page.next else { break };
            token = Some(next);
        }
        // Not every server lists in order.
        ids.sort_unstable();
        Ok(ids)
    }

    /// Learns where the partitions of a lane end, and what was deleted of them.
    async fn read_ends(&self, oldest: BundleId, newest: BundleId) -> Result<(), LogError> {
        if self.known.lock().lanes.next_bundle(newest.lane).number <= newest.number {
            self.read_head(newest).await?.ok_or_else(|| self.outage())?;
        }
        if self.known.lock().oldest.get(&oldest.lane).copied().unwrap_or(0) == oldest.number {
            return Ok(());
        }

        let head = match self.read_head(oldest).await {
            // A reader that needs the damaged bundle reports it.
            Err(LogError::DamagedSegment { .. }) => None,
            head => head?,
        };
        let Some(BundleHead { index, .. }) = head else { return Ok(()) };
        let known = &mut *self.known.lock();
        known.oldest.insert(oldest.lane, oldest.number);
        for partition in index.tails.keys() {
            let deleted_until = known.deleted_until.entry(*partition).or_default();
            *deleted_until = index.earlier_end(*partition).max(*deleted_until);
        }
        for places in known.places.values_mut() {
            places.retain(|_, place| place.bundle.lane != oldest.lane || place.bundle >= oldest);
        }
        Ok(())
    }

    /// Fetches the index of a bundle, and notes it. Returns `None` if there is no such bundle.
    async fn read_head(&self, id: BundleId) -> Result<Option<BundleHead>, LogError> {
        let Some(start) = self.fetch(id, Some(0..SegmentHead::USUAL_BYTES)).await? else { return Ok(None) };
        match self.note(id, &start) {
            // The index of thousands of partitions may be longer.
            Err(_) if start.len() as u64 == SegmentHead::USUAL_BYTES => {
                self.fetch(id, None).await?.map(|whole| self.note(id, &whole)).transpose()
            }
            head => head.map(Some),
        }
    }

    async fn fetch(&self, id: BundleId, bytes: Option<Range<u64>>) -> Result<Option<Arc<[u8]>>, LogError> {
        let found = try_get(&*self.store, &self.key(id), bytes).await.map_err(|_| self.outage())?;
        Ok(found.map(|object| object.bytes))
    }

    /// Notes a stored bundle, of which `start` has at least the index.
    fn note(&self, id: BundleId, start: &Arc<[u8]>) -> Result<BundleHead, LogError> {
        let head = BundleHead::decode(start).map_err(|error| damaged(&*self.store, &self.key(id), &error))?;
        let known = &mut *self.known.lock();
        for segment in &head.segments {
            let place = SegmentPlace { bundle: id, offsets: segment.offsets.clone(), bytes: segment.bytes.clone() };
            known.places.entry(segment.partition).or_default().insert(segment.offsets.start, place);
        }
        if head.bundle_bytes() == start.len() as u64 && head.bundle_bytes() <= SegmentHead::USUAL_BYTES {
            known.cache.insert(id, Arc::clone(start));
        }
        if id.number >= known.lanes.next_bundle(id.lane).number {
            known.checked_at.insert(id.lane, Instant::now());
            known.lanes.add(id, head.index.clone());
        }
        Ok(head)
    }

    fn outage(&self) -> LogError {
        outage(&*self.store, &ObjectPrefix::bundles(self.source))
    }
}

/// `None` for another kind of object.
pub(crate) fn bundle_id(key: &ObjectKey) -> Option<BundleId> {
    if let ObjectKey::Bundle(_, id) = key { Some(*id) } else { None }
}
