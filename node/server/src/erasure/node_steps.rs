//! The steps that every node takes for an erasure (`docs/internals/protocols.md`, section X, rule R6). The node waits
//! until its replicas have *passed* the erasure (applied all records before its activation), takes new snapshots
//! without the erased entities, and cleans its data folder. The node records its progress in the object store.

use featuregrid_actors::erasure::{ErasureRetries, ErasureState};
use featuregrid_actors::ports::ObjectKey;
use featuregrid_actors::replicas::ReplicaState;
use featuregrid_base::clock;
use featuregrid_protocol::erasure::NodeErasureProgress;
use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::position::{OffsetVector, common, offsets};
use tokio::sync::watch;

use super::local::LocalData;
use super::records;
use crate::cluster::snapshots::offsets::durable;
use crate::services::NodeServices;

/// Takes the steps that are due whenever a newly polled state arrives. `progress` is this node's own progress.
pub(super) async fn run(
    services: &NodeServices,
    local: &LocalData,
    progress: &mut NodeErasureProgress,
    mut states: watch::Receiver<ErasureState>,
) {
    let key = ObjectKey::NodeErasure(services.me.node);
    let mut stored = progress.clone();
    let mut retries = ErasureRetries::default();

    while states.changed().await.is_ok() {
        let state = states.borrow_and_update().clone();
        progress.passed = progress.passed.max(passed(services).await.unwrap_or_default());
        // `rebased` is the latest erasure after which every range has written a new full snapshot.
        if progress.passed > state.store.rebased && lacks_snapshots(services, progress.passed) {
            services.ownership.request_snapshots();
        }

        let began = clock::monotonic();
        if let Some(index) = state.due_cleaning(progress)
            && retries.allows(index, began)
        {
            progress.problem = local.clean(index).await.err().map(|error| error.to_string());
            match &progress.problem {
                None => progress.cleaned = index,
                Some(error) => tracing::warn!(%index, error, "cannot erase records from the data folder"),
            }
            retries.note(index, began, clock::monotonic());
        }

        if *progress != stored {
            let is_stored = records::change(services, key.clone(), |record| *record = progress.clone()).await;
            if is_stored {
                stored.clone_from(progress);
            }
        }
    }
}

/// The latest erasure that all replicas have passed; `None` while some are being restored.
async fn passed(services: &NodeServices) -> Option<ControlIndex> {
    let NodeServices { router, plans, progress: ingest_progress, .. } = services;
    let plan = plans.latest();
    let view = router.replicas().view();
    // The ranges that receive rows from the log readers. Each must report its positions.
    let fed = view.fed();
    let positions = router.positions(&fed, &OffsetVector::default()).await;
    let is_restoring = view.states().any(|(_, state)| state == ReplicaState::Restoring);
    if !view.is_restored() || is_restoring || positions.len() < fed.len() {
        return None;
    }

    // A node without replicas has passed all erasures.
    if positions.is_empty() {
        return Some(plan.erasures.last_index());
    }
    // Take the slowest replica in each partition. A partition that some replica lacks counts as being at its start.
    let slowest = offsets(&common(positions.values()));
    let reached_by_all = ingest_progress.with_starts(slowest);
    Some(plan.erasures.last_passed(&reached_by_all))
}

/// Whether the snapshot of some owned range predates the erasure.
fn lacks_snapshots(services: &NodeServices, erasure: ControlIndex) -> bool {
    let owned = services.ownership.owned().all();
    if owned.values().any(|manifest| manifest.precedes_erasure(erasure)) {
        return true;
    }

    let plan = services.plans.latest();
    let snapshot_offsets = durable(&owned, &services.progress);
    plan.erasures.last_passed(&snapshot_offsets) < erasure
}
