//! Loads the snapshot of a range into a shard.

use std::sync::Arc;

use featuregrid_protocol::manifest::Manifest;
use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::position::PartitionPositions;
use featuregrid_protocol::position::all_offsets;
use featuregrid_protocol::range::RangeId;

use crate::ownership::control::ActivationHistory;
use crate::shard::InstallError;
use crate::shard::Shard;
use crate::snapshot::{RebuildError, rebuild};

/// The snapshot from which a range is restored.
#[derive(Debug)]
pub struct InstallRequest {
    pub range: RangeId,
    /// `None` if the range never had an owner.
    pub manifest: Option<Arc<Manifest>>,
    /// The parts that the manifest names, in its order.
    pub parts: Vec<Arc<[u8]>>,
    /// All plans with their activation offsets, including the manifest's.
    pub history: Arc<ActivationHistory>,
    /// The start of each partition, for those that the manifest lacks.
    pub starts: PartitionPositions,
}

impl InstallRequest {
    /// Restores the range and switches it to the newest plan.
    pub fn install(&self, shard: &mut Shard) -> Result<(), RebuildError> {
        let Self { range, manifest, parts, history, starts } = self;
        history.iter().for_each(|activation| shard.register_plan(Arc::clone(&activation.plan)));
        let reached = manifest.as_ref().map(|manifest| all_offsets(&manifest.positions)).unwrap_or_default();
        let is_complete =
            [&history.latest().plan, shard.plan()].iter().all(|it| reached.covers(&it.backfills.required));
        if !is_complete && !enabled(Mutation::G2IncompleteReplica) {
            return Err(InstallError::Outdated { range: *range }.into());
        }
        let mut positions = starts.clone();
        match manifest {
            Some(manifest) => {
                positions.extend(manifest.positions.clone());
                rebuild(shard, manifest, parts, |index| history.plan(index).cloned())?;
                shard.switch_range(*range, Arc::clone(&history.latest().plan));
                shard.advance_to(*range, &positions);
            }
            None => shard.add_range(*range, positions),
        }
        Ok(())
    }
}
