//! Reads from the object store how far the snapshots, the event history and the derived logs have got in a source.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use featuregrid_actors::resumption::ReadPartition;
use featuregrid_base::error::ClassifiedError;
use featuregrid_protocol::ids::{PartitionId, SourceId};
use featuregrid_protocol::position::{LogCursor, PartitionPosition};
use featuregrid_protocol::range::RangeId;
use futures_util::future::try_join_all;

use super::SourceCommands;
use crate::cluster::snapshots::inventory::{RangeInventory, inventory};
use crate::history::HistoryChain;
use crate::ingest::start_offsets::StartOffsets;

impl SourceCommands {
    /// The stored positions in each partition of `sources`.
    pub(super) async fn positions(
        &self,
        sources: &BTreeSet<SourceId>,
    ) -> Result<BTreeMap<PartitionId, ReadPartition>, ClassifiedError> {
        let snapshots = inventory(&self.services.objects).await.map_err(ClassifiedError::unavailable)?;
        let snapshots = &snapshots;
        let mut partitions = Vec::new();
        for source in sources {
            partitions.extend(self.starts(*source).await?);
        }

        let read = partitions.into_iter().map(async |(partition, start)| {
            Ok::<_, ClassifiedError>((partition, self.read_partition(partition, &start, snapshots).await?))
        });
        Ok(try_join_all(read).await?.into_iter().collect())
    }

    /// The position of each partition before its first record. Includes the partitions that only other nodes have found.
    async fn starts(&self, source: SourceId) -> Result<Vec<(PartitionId, PartitionPosition)>, ClassifiedError> {
        let progress = &self.services.progress;
        let stored = StartOffsets::of(Arc::clone(&self.services.objects));
        let mut starts = Vec::new();
        for partition in (0..).map_while(|number| PartitionId::of(source, number)) {
            let start = match progress.contains(partition) {
                true => Some(progress.start_offset(partition)),
                false => stored.get(partition).await?,
            };
            let Some(start) = start else { break };
            starts.push((partition, PartitionPosition::start(start)));
        }
        Ok(starts)
    }

    async fn read_partition(
        &self,
        partition: PartitionId,
        start: &PartitionPosition,
        snapshots: &[RangeInventory],
    ) -> Result<ReadPartition, ClassifiedError> {
        let source = &self.plan.sources[partition.source()];
        // A range without a manifest would be rebuilt from the start of the log.
        let mut positions = BTreeMap::from_iter(
            RangeId::split_evenly(self.services.router.ranges()).into_iter().map(|range| (range, start.clone())),
        );
        for RangeInventory { manifest, .. } in snapshots {
            let mut stored = manifest.positions.clone();
            self.plan.skip_lost_records(&mut stored);
            let of_range =
                positions.iter_mut().filter(|(range, _)| range.with_bits(manifest.range.bits) == manifest.range);
            for (_, position) in of_range {
                *position = stored.get(&partition).unwrap_or(start).clone();
            }
        }

        let mut read = ReadPartition {
            snapshots: positions,
            history: self.history_end(partition, start).await?,
            derived: self.derived_ends(partition).await?,
            limit: 0,
            binding: source.binding_of(partition),
        };
        read.limit = match source.stop_offsets() {
            Some(offsets) => offsets.get(partition).max(start.next),
            None => read.furthest().next,
        };
        Ok(read)
    }

    async fn history_end(
        &self,
        partition: PartitionId,
        start: &PartitionPosition,
    ) -> Result<Option<PartitionPosition>, ClassifiedError> {
        if !self.services.has_history && !self.plan.derivations().needs_history(partition.source()) {
            return Ok(None);
        }

        let name = self.plan.sources[partition.source()].stored_name();
        let found = HistoryChain::find(Arc::clone(&self.services.objects), name, partition).await;
        let Some(mut chain) = found.map_err(ClassifiedError::unavailable)? else { return Ok(Some(start.clone())) };
        chain.follow().await.map_err(ClassifiedError::unavailable)?;
        Ok(Some(chain.position()))
    }

    async fn derived_ends(&self, parent: PartitionId) -> Result<Vec<LogCursor>, ClassifiedError> {
        let sources = self.plan.sources.followed();
        let derived = sources.filter(|(_, source)| source.derived().is_some_and(|it| it.parent == parent.source()));
        let mut ends = Vec::new();
        for id in Vec::from_iter(derived.map(|(id, _)| id)) {
            let head = self.services.segment_logs.of_derived(parent.in_source(id)).refresh().await?;
            ends.extend(head.derived().map(|cursor| LogCursor { next: head.end, max: cursor.max }));
        }
        Ok(ends)
    }
}
