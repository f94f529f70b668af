//! What every node does for an erasure: it catches up, takes snapshots, and cleans its data folder (PROTOCOLS X R6).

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

pub(super) async fn run(
    services: &NodeServices,
    local: &LocalData,
    own: &mut NodeErasureProgress,
    mut states: watch::Receiver<ErasureState>,
) {
    let key = ObjectKey::NodeErasure(services.me.node);
    let mut stored = own.clone();
    let mut retries = ErasureRetries::default();
    while states.changed().await.is_ok() {
        let state = states.borrow_and_update().clone();
        own.passed = own.passed.max(passed(services).await.unwrap_or_default());
        if own.passed > state.store.rebased && lacks_snapshots(services, own.passed) {
            services.ownership.request_snapshots();
        }
        let began = clock::monotonic();
        if let Some(index) = state.due_cleaning(own).filter(|due| retries.allows(*due, began)) {
            own.problem = local.clean(index).await.err().map(|error| error.to_string());
            match &own.problem {
                None => own.cleaned = index,
                Some(error) => tracing::warn!(%index, error, "cannot erase records from the data folder"),
            }
            retries.note(index, began, clock::monotonic());
        }
        if *own != stored && records::change(services, key.clone(), |record| *record = own.clone()).await {
            stored.clone_from(own);
        }
    }
}

/// The latest erasure that all replicas have passed; `None` while some are being restored.
async fn passed(services: &NodeServices) -> Option<ControlIndex> {
    let NodeServices { router, plans, progress, .. } = services;
    let plan = plans.latest();
    let view = router.replicas().view();
    let fed = view.fed();
    let positions = router.positions(&fed, &OffsetVector::default()).await;
    let is_restoring = view.states().any(|(_, state)| state == ReplicaState::Restoring);
    if !view.is_restored() || is_restoring || positions.len() < fed.len() {
        return None;
    }
    let reached = progress.with_starts(offsets(&common(positions.values())));
    Some(if positions.is_empty() { plan.erasures.last_index() } else { plan.erasures.last_passed(&reached) })
}

fn lacks_snapshots(services: &NodeServices, erasure: ControlIndex) -> bool {
    let owned = services.ownership.owned().all();
    owned.values().any(|manifest| manifest.precedes_erasure(erasure))
        || services.plans.latest().erasures.last_passed(&durable(&owned, &services.progress)) < erasure
}
