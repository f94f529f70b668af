//! Deletes the event history and the segments of purged sources. No reader needs them any more, so their order does not
//! matter. A node that was suspended may still add an object, so every round looks again.

use featuregrid_actors::ports::ObjectPrefix;
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::plan::{Plan, SourcePlan};

use super::{JanitorSweep, SweepError};

fn purged_sources(plan: &Plan) -> impl Iterator<Item = (SourceId, &SourcePlan)> {
    plan.sources.with_ids().filter(|(id, source)| source.is_purged() && !id.is_reserved())
}

pub(super) async fn sweep_history(sweep: &JanitorSweep<'_>) -> Result<(), SweepError> {
    let plan = &sweep.activations.latest().plan;
    let folders =
        Vec::from_iter(purged_sources(plan).map(|(_, source)| ObjectPrefix::history_of(source.stored_name())));
    delete_all(sweep, folders).await
}

pub(super) async fn sweep_segments(sweep: &JanitorSweep<'_>) -> Result<(), SweepError> {
    let plan = &sweep.activations.latest().plan;
    let mut folders = Vec::new();
    for (id, source) in purged_sources(plan) {
        if source.has_table_log() {
            folders.push(ObjectPrefix::Segments(id));
        } else if source.is_derived() {
            // The partitions of an ended source are those to whose ends the ranges have skipped.
            let partitions = source.stream().skips.keys().copied();
            folders.extend(partitions.map(ObjectPrefix::DerivedSegments));
            folders.push(ObjectPrefix::bundles(id));
        }
    }
    delete_all(sweep, folders).await
}

async fn delete_all(sweep: &JanitorSweep<'_>, folders: Vec<ObjectPrefix>) -> Result<(), SweepError> {
    for folder in folders {
        sweep.delete_oldest(&folder, <[_]>::len).await?;
    }
    Ok(())
}
