//! Finds and fetches the bundled segments of a partition.
//!
//! A node that follows the lanes knows where each recent segment is. It finds an older one by a binary search, and then
//! reads on in that lane.

use std::ops::Range;
use std::time::Instant;

use featuregrid_base::log::LogError;
use featuregrid_protocol::bundle::{BundleHead, BundleId, LaneId};
use featuregrid_protocol::ids::Offset;
use featuregrid_protocol::limits::SEGMENT_BYTES;
use featuregrid_protocol::table_log::{SegmentHead, TableRecord, TableSegment};
use futures_util::future::{join_all, try_join_all};

use super::{SegmentPlace, SourceBundles};
use crate::segments::{PREFETCHED_OFFSETS_MAX, PREFETCHED_SEGMENTS_MAX, damaged};

/// How many consecutive unreadable bundles a search passes before it assumes that they were deleted.
const PROBES_MAX: usize = 4;

impl SourceBundles {
    /// Fetches the segment that contains `offset`, and up to `more` small ones after it. The result is empty if the
    /// segment is gone.
    pub(in crate::segments) async fn segments_from(
        &self,
        partition: u32,
        offset: Offset,
        more: usize,
    ) -> Result<Vec<TableSegment>, LogError> {
        let Some(needed) = self.find(partition, offset).await? else { return Ok(Vec::new()) };
        let mut places = self.small_places_after(partition, &needed, more);
        places.insert(0, needed);
        let fetched = join_all(places.iter().map(|place| self.fetch_segment(place))).await;

        let mut segments = Vec::new();
        let mut decoded_bytes = 0;
        for (place, encoded) in places.iter().zip(fetched) {
            let segment = match encoded.and_then(|encoded| decode(place, &encoded)) {
                Some(segment) => segment,
                None if segments.is_empty() => return Ok(Vec::from_iter(self.read_anew(partition, place).await?)),
                None => break,
            };
            // Segments are compressed, so even a small one may be full.
            decoded_bytes += segment.records.iter().map(TableRecord::bytes).sum::<usize>();
            segments.push(segment);
            if decoded_bytes >= SEGMENT_BYTES {
                break;
            }
        }
        Ok(segments)
    }

    /// Where the partition continues after the lost segment with this offset, if that is known.
    pub(in crate::segments) fn segment_after(&self, partition: u32, offset: Offset) -> Option<Offset> {
        self.known.lock().places.get(&partition)?.range(offset + 1..).next().map(|(first, _)| *first)
    }

    fn small_places_after(&self, partition: u32, needed: &SegmentPlace, count: usize) -> Vec<SegmentPlace> {
        let known = self.known.lock();
        let next = |before: &SegmentPlace| known.places.get(&partition)?.get(&before.offsets.end).cloned();
        let is_small_and_near = |place: &SegmentPlace| {
            place.bytes.end - place.bytes.start < SegmentHead::USUAL_BYTES
                && place.offsets.end <= needed.offsets.end + PREFETCHED_OFFSETS_MAX
        };
        std::iter::successors(next(needed), next).take_while(is_small_and_near).take(count).collect()
    }

    /// The bytes at a known place. If they are not the segment, [`Self::read_anew`] finds out why.
    async fn fetch_segment(&self, place: &SegmentPlace) -> Option<Vec<u8>> {
        let cached = self.known.lock().cache.get(place.bundle);
        match cached {
            Some(bundle) => bundle.get(place.bytes.start as usize..place.bytes.end as usize).map(<[u8]>::to_vec),
            None => Some(self.fetch(place.bundle, Some(place.bytes.clone())).await.ok()??.to_vec()),
        }
    }

    /// Reads a segment from its whole bundle, which may have been rewritten, damaged or deleted.
    async fn read_anew(&self, partition: u32, place: &SegmentPlace) -> Result<Option<TableSegment>, LogError> {
        let id = place.bundle;
        self.known.lock().cache.remove(id);
        let Some(bundle) = self.fetch(id, None).await? else {
            self.list_again().await?;
            return Ok(None);
        };

        let head = self.note(id, &bundle)?;
        let Some(segment) = head.segments.iter().find(|segment| segment.partition == partition) else {
            return Ok(None);
        };
        let decoded = segment.within(&bundle).and_then(TableSegment::decode);
        if decoded.is_err() {
            // The next attempt must see a restored bundle.
            self.known.lock().cache.remove(id);
        }
        let segment = decoded.map_err(|error| damaged(&*self.store, &self.key(id), &error))?;
        Ok((segment.head.first == place.offsets.start).then_some(segment))
    }

    async fn list_again(&self) -> Result<(), LogError> {
        let asked = Instant::now();
        self.list_unless(|listed_at| listed_at >= asked).await
    }

    /// The last known segment that begins at or before `offset`.
    fn place_before(&self, partition: u32, offset: Offset) -> Option<SegmentPlace> {
        self.known.lock().places.get(&partition)?.range(..=offset).next_back().map(|(_, place)| place.clone())
    }

    fn place_of(&self, partition: u32, offset: Offset) -> Option<SegmentPlace> {
        self.place_before(partition, offset).filter(|place| offset < place.offsets.end)
    }

    /// Tries the cheap ways first. Returns `None` only if a new listing has no bundle with the segment.
    async fn find(&self, partition: u32, offset: Offset) -> Result<Option<SegmentPlace>, LogError> {
        match self.place_before(partition, offset) {
            Some(place) if offset < place.offsets.end => return Ok(Some(place)),
            Some(previous) if offset == previous.offsets.end => self.read_ahead(previous.bundle).await,
            _ => {}
        }
        if let Some(place) = self.search_lanes(partition, offset).await? {
            return Ok(Some(place));
        }

        // The partition may have moved through a bundle that this node has not heard of.
        let lanes = Vec::from_iter(self.known.lock().lanes.lanes().chain([LaneId::ENTRY]));
        try_join_all(lanes.into_iter().map(|lane| self.follow_lane(lane, u64::MAX))).await?;
        if let Some(place) = self.place_of(partition, offset) {
            return Ok(Some(place));
        }
        self.list_again().await?;
        self.search_lanes(partition, offset).await
    }

    /// Reads the indexes of the bundles after `previous`. Failures are left to the search.
    async fn read_ahead(&self, previous: BundleId) {
        let end = self.known.lock().lanes.next_bundle(previous.lane).number;
        let numbers = (previous.number + 1..end).take(PREFETCHED_SEGMENTS_MAX);
        join_all(numbers.map(|number| self.read_head(BundleId { number, ..previous }))).await;
    }

    async fn search_lanes(&self, partition: u32, offset: Offset) -> Result<Option<SegmentPlace>, LogError> {
        let lanes = Vec::from_iter(self.known.lock().lanes.lanes_beyond(partition, offset));
        let mut damage = None;
        for lane in lanes {
            let mut numbers = {
                let known = self.known.lock();
                known.oldest.get(&lane).copied().unwrap_or(0)..known.lanes.next_bundle(lane).number
            };
            // Look for the lane's first bundle in which the partition ends after `offset`.
            while !numbers.is_empty() && self.place_of(partition, offset).is_none() {
                let middle = numbers.start.midpoint(numbers.end);
                match self.first_readable(lane, middle..numbers.end, &mut damage).await? {
                    Some((_, head)) if head.index.end(partition) > offset => numbers.end = middle,
                    Some((number, _)) => numbers.start = number + 1,
                    None if numbers.end - middle <= PROBES_MAX as u64 => numbers.end = middle,
                    None => numbers.start = middle + PROBES_MAX as u64,
                }
            }
        }
        match (self.place_of(partition, offset), damage) {
            (None, Some(damage)) => Err(damage),
            (place, _) => Ok(place),
        }
    }

    /// Passes missing and damaged bundles, because the reader may not need them.
    async fn first_readable(
        &self,
        lane: LaneId,
        numbers: Range<u64>,
        damage: &mut Option<LogError>,
    ) -> Result<Option<(u64, BundleHead)>, LogError> {
        for number in numbers.take(PROBES_MAX) {
            match self.read_head(BundleId { lane, number }).await {
                Ok(Some(head)) => return Ok(Some((number, head))),
                Ok(None) => {}
                Err(error @ LogError::DamagedSegment { .. }) => *damage = Some(error),
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }
}

fn decode(place: &SegmentPlace, encoded: &[u8]) -> Option<TableSegment> {
    TableSegment::decode(encoded).ok().filter(|segment| (segment.head.first..segment.head.end) == place.offsets)
}
