//! Stores the new segments of a node's partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use featuregrid_actors::ports::write::WriteVerdict;
use featuregrid_base::error::ClassifiedError;
use featuregrid_object_store::write::create;
use featuregrid_protocol::bundle::{BundleId, LaneId};
use featuregrid_protocol::table_log::SegmentHead;
use futures_util::future::join_all;

use super::SourceBundles;

/// How often a bundle is built again after another node has taken its number. Nodes share a lane only until each has
/// written once, which moves its partitions to its own lane.
const ATTEMPTS_MAX: usize = 8;

pub struct EncodedSegment {
    pub head: SegmentHead,
    pub bytes: Vec<u8>,
}

pub struct AppendedBundle {
    pub id: BundleId,
    pub partitions: Vec<u32>,
}

impl SourceBundles {
    /// Appends a segment to each of some partitions. That takes one write if all are in the lane `own`, where they
    /// continue afterwards. Returns the outcome for each lane. A segment is left out if another loader has continued its
    /// partition.
    ///
    /// [`SegmentLog::close`](crate::segments::SegmentLog::close) must have succeeded for each segment.
    pub async fn append(
        &self,
        own: LaneId,
        segments: &BTreeMap<u32, EncodedSegment>,
        timeout: Duration,
    ) -> Vec<Result<AppendedBundle, ClassifiedError>> {
        // Without a recent listing, the next number of a lane could be that of a deleted bundle.
        if let Err(error) = self.list_if_due().await {
            return vec![Err(error.into())];
        }
        let lanes = BTreeSet::from_iter(segments.keys().map(|partition| self.known.lock().lanes.lane_of(*partition)));
        let outcomes = join_all(lanes.into_iter().map(|lane| self.append_to(lane, own, segments, timeout))).await;
        outcomes.into_iter().filter_map(Result::transpose).collect()
    }

    async fn append_to(
        &self,
        lane: LaneId,
        own: LaneId,
        segments: &BTreeMap<u32, EncodedSegment>,
        timeout: Duration,
    ) -> Result<Option<AppendedBundle>, ClassifiedError> {
        for _ in 0..ATTEMPTS_MAX {
            let heads = segments.iter().map(|(partition, segment)| (*partition, &segment.head));
            let Some((id, index)) = self.known.lock().lanes.next_index(lane, own, heads) else { break };
            let partitions = index.sizes.keys().copied().collect();
            let encoded = index.encode(|partition| segments[&partition].bytes.as_slice());
            let body: Arc<[u8]> = encoded.map_err(ClassifiedError::internal)?.into();

            match create(&*self.store, &self.key(id), Arc::clone(&body), timeout).await? {
                WriteVerdict::Done { .. } => {
                    self.note(id, &body)?;
                    return Ok(Some(AppendedBundle { id, partitions }));
                }
                WriteVerdict::Lost { found } => {
                    found.map(|other| self.note(id, &other.bytes)).transpose()?;
                    self.follow_lane(lane, u64::MAX).await?;
                }
            }
        }
        Ok(None)
    }
}
