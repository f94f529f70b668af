//! Loads the snapshot of a key range into a shard. A snapshot consists of *parts*, which the range's *manifest* lists
//! together with the log positions that they cover. A *plan* is one version of the compiled definitions.

use std::sync::Arc;

use featuregrid_protocol::manifest::Manifest;
use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::position::PartitionPositions;
use featuregrid_protocol::position::all_offsets;
use featuregrid_protocol::range::RangeId;

use crate::ownership::control::ActivationHistory;
use crate::shard::{InstallError, Shard};
use crate::snapshot::{RangeLoader, RebuildError};

/// The snapshot from which a range is restored.
#[derive(Debug)]
pub struct InstallRequest {
    pub range: RangeId,
    /// The range's manifest, or `None` if the range never had an owner.
    pub manifest: Option<Arc<Manifest>>,
    /// The parts that the manifest names, in its order.
    pub parts: Vec<Arc<[u8]>>,
    /// All plans with their activation offsets, including the manifest's.
    pub history: Arc<ActivationHistory>,
    /// The start of each partition, for those that the manifest lacks.
    pub starts: PartitionPositions,
}

impl InstallRequest {
    /// Reads the headers of the parts, and returns a loader that restores the range under the newest plan.
    ///
    /// # Errors
    /// A header is damaged, or the parts are inconsistent with each other or with the definitions.
    pub fn loader(&self) -> Result<RangeLoader, RebuildError> {
        let Self { range, manifest, parts, history, starts } = self;
        let mut empty_shard = Shard::new(Arc::clone(&history.latest().plan));
        empty_shard.register_history(history.plans().clone());
        let reached = manifest.as_ref().map(|manifest| all_offsets(&manifest.positions)).unwrap_or_default();
        empty_shard.check_backfills(*range, &reached)?;

        let mut positions = starts.clone();
        let loader = match manifest {
            Some(manifest)
                if history.latest().plan.has_resumed_after(manifest) && !enabled(Mutation::M5OldSnapshot) =>
            {
                return Err(InstallError::Outdated { range: *range }.into());
            }
            Some(manifest) => {
                positions.extend(manifest.positions.clone());
                RangeLoader::new(empty_shard, manifest, parts, |index| history.plan(index).cloned(), &positions)?
            }
            None => RangeLoader::without_parts(empty_shard, *range, positions),
        };
        Ok(loader.having_reached(reached))
    }

    /// Restores the range in one step.
    ///
    /// # Errors
    /// The errors of [`Self::loader`], or a damaged page.
    pub fn install(&self, shard: &mut Shard) -> Result<(), RebuildError> {
        self.loader()?.load_into(shard)
    }
}
