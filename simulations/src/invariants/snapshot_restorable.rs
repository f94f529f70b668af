//! Every stored manifest can be restored on its own: its parts exist, decode, and match its positions and index.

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
            Ok((_, positions)) if **positions != manifest.positions => {
                Err(format!("{place}: the parts stand at {positions:?}, the manifest at {:?}", manifest.positions))
            }
            Ok(_) => Ok(()),
        }
    }
}
