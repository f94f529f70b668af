//! Every stored manifest can be restored on its own: its parts exist, decode, and match its positions and index.

use featuregrid_protocol::ids::PartitionId;
use featuregrid_protocol::position::{PartitionPosition, PartitionPositions, all_offsets};

use super::{ObservedFact, SimInvariant};
use crate::environment::event_queue::SimMicros;

#[derive(Debug)]
pub(super) struct SnapshotRestorable;

impl SimInvariant for SnapshotRestorable {
    fn name(&self) -> &'static str {
        "snapshot_restorable"
    }

    fn observe(&mut self, _: SimMicros, fact: &ObservedFact<'_>) -> Result<(), String> {
        let ObservedFact::Restored { manifest, state } = fact else { return Ok(()) };
        let place = format!("{} {} of {:?}", manifest.range, manifest.epoch, manifest.owner);
        match state {
            Err(why) => Err(format!("{place}: {why}")),
            Ok((index, _)) if *index > manifest.index => {
                Err(format!("{place}: the parts are of {index}, the manifest of {}", manifest.index))
            }
            // An activation also moves a range past the backfills that have ended.
            Ok((_, positions))
                if live(positions).ne(live(&manifest.positions))
                    || !all_offsets(positions).covers(&all_offsets(&manifest.positions)) =>
            {
                Err(format!("{place}: the parts stand at {positions:?}, the manifest at {:?}", manifest.positions))
            }
            Ok(_) => Ok(()),
        }
    }
}

fn live(positions: &PartitionPositions) -> impl Iterator<Item = (&PartitionId, &PartitionPosition)> {
    positions.iter().filter(|(partition, _)| !partition.is_backfill())
}
