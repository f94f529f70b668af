//! The background task that drives erasures to completion. The task polls their progress in the object store, and
//! passes each state to the steps of this node and of the coordinator. While all erasures are complete, it only waits
//! for the next control entry.
//!
//! An erasure deletes all data of some keys, and is identified by its index in the control log. Every node cleans its
//! own disk, and one node, the *coordinator*, cleans the object store. For each of the coordinator's steps, the stored
//! progress has the index of the last erasure that has passed it:
//!
//! - `rebased`: new snapshots exist.
//! - `collected`: the old snapshots are deleted.
//! - `archived`: no log record from before the erasure is needed.
//! - `rewritten`: the other objects are clean.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use featuregrid_actors::erasure::{ErasureState, poll_pause};
use featuregrid_actors::ports::ObjectKey;
use featuregrid_base::clock;
use featuregrid_base::tasks::{self, TaskHandle, TaskKind};
use featuregrid_object_store::record::RecordError;
use featuregrid_protocol::erasure::{ErasureProgress, NodeErasureProgress};
use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::time::Span;
use tokio::sync::watch;

use super::{ErasureService, node_steps, records, store_steps};

impl ErasureService {
    pub(crate) fn start(self: &Arc<Self>) -> TaskHandle {
        tasks::spawn(TaskKind::Erasure, Arc::clone(self), Self::run)
    }

    /// The age of the oldest erasure that is not complete. 0 if there is none, or if the progress has not been read
    /// yet.
    pub(crate) fn pending_for(&self) -> Span {
        let Some(complete) = *self.complete.lock() else { return Span(0) };
        let plan = self.services.plans.latest();
        let oldest = plan.erasures.all().iter().find(|erasure| erasure.index > complete);
        oldest.map_or(Span(0), |erasure| (clock::wall() - erasure.request.time).max(Span(0)))
    }

    /// Whether a pass over the stored objects is due or running, which a fill would interrupt.
    pub(crate) fn needs_rewrite(&self) -> bool {
        self.needs_rewrite.load(Ordering::Relaxed)
    }

    fn last_complete(&self) -> ControlIndex {
        self.complete.lock().unwrap_or_default()
    }

    async fn run(self: Arc<Self>) {
        let services = &self.services;
        let mut own_progress = NodeErasureProgress { boot: services.me.boot, ..NodeErasureProgress::default() };
        loop {
            let plan = services.plans.latest();
            if plan.erasures.last_index() <= self.last_complete() {
                services.plans.wait_for_change(&plan).await;
                continue;
            }

            // Only the polling finishes. The other three futures react to each published state until they are dropped.
            let states = watch::Sender::default();
            tokio::select! {
                () = self.poll_until_complete(&states) => {}
                () = node_steps::run(services, &self.local, &mut own_progress, states.subscribe()) => {}
                () = store_steps::follow_snapshots(services, states.subscribe()) => {}
                () = store_steps::rewrite_objects(&self, states.subscribe()) => {}
            }
            tracing::info!(index = %self.last_complete(), "all erasures are complete");
        }
    }

    /// Publishes the stored progress until all erasures are complete. Polls less often the longer no step advances.
    async fn poll_until_complete(&self, states: &watch::Sender<ErasureState>) {
        let mut known_steps = None;
        let mut last_step = clock::monotonic();
        loop {
            let plan = self.services.plans.latest();
            let latest = plan.erasures.last_index();
            if let Ok(state) = self.poll().await {
                let complete = state.complete().max(self.last_complete());
                *self.complete.lock() = Some(complete);
                self.needs_rewrite.store(state.store.archived > state.store.rewritten, Ordering::Relaxed);
                if complete >= latest {
                    return;
                }

                let ErasureProgress { rebased, collected, archived, rewritten, .. } = state.store;
                let steps = [latest, rebased, collected, archived, rewritten];
                if known_steps != Some(steps) {
                    known_steps = Some(steps);
                    last_step = clock::monotonic();
                }
                states.send_replace(state);
            }

            let pause = poll_pause(clock::monotonic() - last_step).to_duration();
            tokio::select! {
                () = tokio::time::sleep(pause) => {}
                () = self.services.plans.wait_for_change(&plan) => {}
            }
        }
    }

    /// Reads the stored progress. The per-node records are read only when they can affect a decision, because otherwise
    /// every node would read all of them on each poll.
    async fn poll(&self) -> Result<ErasureState, RecordError> {
        let store = records::read(&self.services, ObjectKey::ErasureProgress).await?.unwrap_or_default();
        let mut state = ErasureState { store, live: Vec::new() };

        // The nodes' records matter twice. A rewrite may begin only when all nodes have passed the erasure, and an
        // erasure that is done in the store is complete only when all nodes have cleaned their disks.
        let may_rewrite = self.services.is_coordinator() && state.store.archived > state.store.rewritten;
        let awaits_only_nodes = || state.complete_in_store() > self.last_complete();
        if may_rewrite || awaits_only_nodes() {
            state.live = records::live_members(&self.services).await?;
        }
        Ok(state)
    }
}
