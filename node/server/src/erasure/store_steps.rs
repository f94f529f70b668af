//! The steps that the coordinator (the owner of the first range) takes for erasures (`docs/internals/protocols.md`,
//! section X, rules R3 and R5).
//!
//! An erasure removes all data of some keys. Each erasure has a *control index*, its number in the cluster's list of
//! changes. For each step, the stored record `ErasureProgress` has the index of the latest erasure that has completed
//! the step:
//!
//! - `rebased`: every range has a snapshot from after the erasure.
//! - `collected`: the older snapshot parts are deleted.
//! - `archived`: snapshots, the event history and the sinks need no more log records from before the erasure, and
//!   its entities have left Redis.
//! - `rewritten`: the erased records are removed from the other stored objects.
//!
//! A rewrite is one *pass* over the objects. An interrupted pass resumes from its *checkpoint*, which is stored as a
//! line of `ErasureProgress::problems`.
//!
//! Two coordinators may overlap, because every step is idempotent and the stored indexes only rise.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use featuregrid_actors::erasure::{ErasureRetries, ErasureState, passed_by_parts};
use featuregrid_actors::ports::{ObjectKey, ObjectPrefix};
use featuregrid_base::clock;
use featuregrid_object_store::read::{get_all, try_list};
use featuregrid_object_store::selftest::is_trial;
use featuregrid_protocol::codec;
use featuregrid_protocol::erasure::{Erasure, ErasureProgress};
use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::key::KeyHash;
use featuregrid_protocol::manifest::Manifest;
use featuregrid_protocol::range::RangeId;
use tokio::sync::watch;

use super::objects::RewriteOutcome;
use super::{ErasureService, objects, records};
use crate::services::NodeServices;

/// Limits the problems in the progress record, because every node polls that record.
const PROBLEMS_MAX: usize = 20;

/// Advances `rebased` and `collected`.
pub(super) async fn follow_snapshots(services: &NodeServices, mut states: watch::Receiver<ErasureState>) {
    while let Some(ErasureState { store: polled, .. }) = next_as_coordinator(services, &mut states).await {
        let mut rebased = polled.rebased;
        // A snapshot that has reached the erasure's offsets may still include files (*parts*) from before the erasure.
        // So check each range's *manifest*, which lists its parts.
        if let Some(erasure) = last_durable(services).filter(|erasure| erasure.index > rebased) {
            rebased = rebased.max(passed_by_manifests(services, erasure.index).await.unwrap_or_default());
        }

        // List the parts only after checking the manifests. An owner with a new snapshot uploads no more old parts,
        // which the listing could miss.
        let mut collected = polled.collected;
        if collected < rebased
            && let Some(parts) = try_list(&*services.objects, ObjectPrefix::Parts).await
        {
            // The latest erasure, up to `rebased`, that no remaining part predates. The store's self-test objects
            // (*trials*) are named like parts, and are ignored.
            collected = passed_by_parts(parts.into_iter().map(|part| part.key).filter(|key| !is_trial(key)), rebased);
        }

        if rebased > polled.rebased || collected > polled.collected {
            let raise = |stored: &mut ErasureProgress| {
                stored.rebased = stored.rebased.max(rebased);
                stored.collected = stored.collected.max(collected);
            };
            records::change(services, ObjectKey::ErasureProgress, raise).await;
        }
    }
}

/// Advances `archived` and `rewritten`.
pub(super) async fn rewrite_objects(erasures: &ErasureService, mut states: watch::Receiver<ErasureState>) {
    let services = &erasures.services;
    let mut steps = ObjectSteps::default();
    while let Some(state) = next_as_coordinator(services, &mut states).await {
        steps.archived = steps.archived.max(state.store.archived);
        steps.rewritten = steps.rewritten.max(state.store.rewritten);
        // The polled state may still demand a rewrite that this node has just completed.
        let outstanding = state.due_rewrite().filter(|due| *due > steps.rewritten);
        if let Some(due) = outstanding {
            let is_backoff_over = steps.passes.allows(due, clock::monotonic());
            if is_backoff_over {
                tokio::select! {
                    () = steps.rewrite(services, due) => {}
                    // Abandon the pass if this node stops being the coordinator, whose range has the hash 0.
                    _ = services.router.replicas().wait_until(|view| !view.owned.contains_hash(KeyHash(0))) => continue,
                }
            }
        } else if steps.rewritten >= steps.archived {
            // Every archived erasure is rewritten, so earlier failures are obsolete.
            steps.failures.clear();
        }

        steps.follow_archives(erasures).await;
        // Try the update on the polled copy first, to avoid a store request that would change nothing.
        let mut changed = state.store.clone();
        steps.write_to(&mut changed);
        if changed != state.store {
            records::change(services, ObjectKey::ErasureProgress, |stored| steps.write_to(stored)).await;
        }
    }
}

/// This node's own copy of the progress, so that a failed write or an outdated poll does not cause a second pass.
#[derive(Default)]
struct ObjectSteps {
    archived: ControlIndex,
    /// The erasure to archive next. A newer erasure does not replace it, because a sink may always lag behind the
    /// latest one.
    awaited: Option<Arc<Erasure>>,
    /// What the awaited erasure is waiting for.
    obstacle: Option<String>,
    /// The backoff for flushes of the event history. Each flush creates small files, and the obstacle may be a sink
    /// that is down for days.
    flushes: ErasureRetries,
    rewritten: ControlIndex,
    /// Why the last pass did not complete.
    failures: Vec<String>,
    /// The backoff for passes over the objects.
    passes: ErasureRetries,
}

impl ObjectSteps {
    /// Returns the awaited erasure. When that one is archived, moves on to `durable`, the result of `last_durable`.
    fn next_to_archive(&mut self, durable: Option<Arc<Erasure>>) -> Option<Arc<Erasure>> {
        let is_pending = |erasure: &Arc<Erasure>| erasure.index > self.archived;
        if !self.awaited.as_ref().is_some_and(is_pending) {
            self.awaited = durable.filter(is_pending);
        }
        self.awaited.clone()
    }

    /// Advances `archived` if nothing blocks the awaited erasure. Otherwise requests a flush of the event history.
    async fn follow_archives(&mut self, erasures: &ErasureService) {
        let services = &erasures.services;
        self.obstacle = None;
        let Some(erasure) = self.next_to_archive(last_durable(services)) else { return };
        self.obstacle = objects::obstacle(services, &erasure).await;

        let now = clock::monotonic();
        if self.obstacle.is_none() {
            self.obstacle = self.erase_in_redis(erasures, erasure.index).await;
            if self.obstacle.is_none() {
                self.archived = erasure.index;
            }
        } else if self.flushes.allows(erasure.index, now) {
            services.history_flush.store(true, Ordering::Relaxed);
            self.flushes.note(erasure.index, /* began */ now, now);
        }
    }

    /// Returns the obstacle, if the entities may still be in Redis.
    async fn erase_in_redis(&self, erasures: &ErasureService, index: ControlIndex) -> Option<String> {
        if !erasures.sinks.erases_in_redis() {
            return None;
        }
        // A node that does not know the erasure yet could write its entities again.
        if !erasures.is_passed(index).await {
            return Some("waiting for all live nodes to apply the erasure".to_owned());
        }
        let error = erasures.sinks.erase_in_redis(self.archived, index).await.err()?;
        Some(format!("{error:#}; repair the connection, or remove its sinks"))
    }

    /// Runs one pass for the erasure `index`. If the pass is incomplete, `note` schedules the next: within limits,
    /// the pause doubles each time, and is at least as long as the failed attempt took.
    async fn rewrite(&mut self, services: &Arc<NodeServices>, index: ControlIndex) {
        let began = clock::monotonic();
        let outcome = objects::rewrite(services, index).await;
        let now = clock::monotonic();
        match outcome {
            RewriteOutcome::Complete => {
                tracing::info!(%index, "the erased records have been removed from the stored objects");
                self.rewritten = index;
                self.failures.clear();
            }
            RewriteOutcome::Incomplete(problems) => {
                tracing::warn!(%index, error = problems[0], "cannot erase records from some objects; see `featuregrid erase status`");
                self.passes.note(index, began, now);
                self.failures = problems;
                // The next pass must start over, because an operator may fix the problems by restoring objects that lie
                // before the checkpoint. A checkpoint would also hold up later erasures.
                let drop_checkpoint = |stored: &mut ErasureProgress| {
                    stored.problems.clear();
                    self.write_to(stored);
                };
                records::change(services, ObjectKey::ErasureProgress, drop_checkpoint).await;
            }
            RewriteOutcome::Interrupted(error) => {
                tracing::warn!(%index, error, "the erasure of records from objects was interrupted; it will resume later");
                // Resuming repeats little, so the pause does not grow.
                self.passes = ErasureRetries::default();
                self.passes.note(index, /* began */ now, now);
                self.failures = vec![error];
            }
            RewriteOutcome::AwaitsFill => {
                self.failures = vec!["waiting for a backfill of a derived source to end".to_owned()];
            }
        }
    }

    /// Merges this node's progress into the stored record. Replaces the stored problems, except for the checkpoint.
    fn write_to(&self, stored: &mut ErasureProgress) {
        stored.archived = stored.archived.max(self.archived);
        stored.rewritten = stored.rewritten.max(self.rewritten);

        let checkpoint = stored.checkpoint().map(|checkpoint| checkpoint.to_line());
        let failures = self.failures.iter().take(PROBLEMS_MAX);
        stored.problems = checkpoint.iter().chain(&self.obstacle).chain(failures).cloned().collect();
        if self.failures.len() > PROBLEMS_MAX {
            stored.problems.push(format!("{} more problems", self.failures.len() - PROBLEMS_MAX));
        }
    }
}

/// Waits for the next polled state that arrives while this node is the coordinator.
async fn next_as_coordinator(
    services: &NodeServices,
    states: &mut watch::Receiver<ErasureState>,
) -> Option<ErasureState> {
    loop {
        states.changed().await.ok()?;
        if services.is_coordinator() {
            return Some(states.borrow_and_update().clone());
        }
    }
}

/// The latest erasure whose offsets all snapshots have reached.
fn last_durable(services: &NodeServices) -> Option<Arc<Erasure>> {
    let durable = services.durable()?;
    services.plans.latest().erasures.all().iter().rfind(|erasure| erasure.is_passed_by(&durable)).cloned()
}

/// The latest erasure, up to `limit`, that has been applied to the snapshot parts of all ranges. Returns `None` unless
/// every range has a readable manifest.
async fn passed_by_manifests(services: &NodeServices, limit: ControlIndex) -> Option<ControlIndex> {
    let keys = Vec::from_iter(RangeId::split_evenly(services.router.ranges()).into_iter().map(ObjectKey::Manifest));
    let stored = get_all(&*services.objects, keys.clone()).await.ok()?;
    let mut passed = limit;
    for key in &keys {
        let manifest: Manifest = codec::decode(stored.get(key)?).ok()?;
        passed = passed_by_parts(manifest.parts.iter().map(|part| ObjectKey::of_part(&manifest, part)), passed);
    }
    Some(passed)
}

#[cfg(test)]
mod tests {
    use featuregrid_protocol::erasure::ErasureRequest;
    use featuregrid_protocol::position::OffsetVector;

    use super::*;

    #[test]
    fn later_erasures_do_not_delay_the_awaited_one() {
        let mut steps = ObjectSteps::default();
        let awaited = [[0, 1], [0, 2], [1, 3], [3, 3]].map(|indexes| {
            let [archived, index] = indexes.map(ControlIndex);
            let durable = Erasure {
                index,
                request: ErasureRequest::default(),
                at: OffsetVector::default(),
                sources: 0,
                reach: Default::default(),
            };
            steps.archived = archived;
            steps.next_to_archive(Some(Arc::new(durable))).map(|erasure| erasure.index.0)
        });
        assert_eq!(awaited, [Some(1), Some(1), Some(3), None]);
    }
}
