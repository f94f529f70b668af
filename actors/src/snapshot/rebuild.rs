//! Rebuilds a range in a shard from its manifest and parts.

use std::sync::Arc;

use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::manifest::Manifest;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::snapshot::PartError;
use thiserror::Error;

use crate::shard::{InstallError, RangeSnapshot, Shard};

/// Why a range could not be rebuilt. It was not added to the shard, and nothing was written.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum RebuildError {
    /// A part is damaged.
    #[error("part {name}: {error}; run `featuregrid snapshot verify`, and see docs/operate/recovery.md")]
    Part { name: String, error: PartError },
    /// The parts do not fit together, or not with the control log.
    #[error(transparent)]
    Install(#[from] InstallError),
}

/// Installs the range of `manifest` in `shard`, at the manifest's positions and index, replacing any existing state.
/// `parts` must be in the manifest's order.
pub fn rebuild(
    shard: &mut Shard,
    manifest: &Manifest,
    parts: &[Arc<[u8]>],
    plan: impl Fn(ControlIndex) -> Option<Arc<Plan>>,
) -> Result<(), RebuildError> {
    let named = manifest.parts.iter().zip(parts);
    let decoded = named.map(|(part, bytes)| {
        RangeSnapshot::decode(bytes).map_err(|error| RebuildError::Part { name: part.name.clone(), error })
    });
    let decoded = decoded.collect::<Result<Vec<RangeSnapshot>, RebuildError>>()?;
    if decoded.is_empty() {
        shard.add_range(manifest.range, manifest.positions.clone());
    } else {
        shard.install(&decoded, &plan)?;
        if let Some(plan) = plan(manifest.index) {
            shard.switch_range(manifest.range, plan);
        }
        // The manifest of an idle range may be ahead of its parts.
        shard.advance_to(manifest.range, &manifest.positions);
    }
    Ok(())
}
