//! Carries out a request to erase keys (`docs/internals/protocols.md`, section X, rule R1). Preparing the request
//! changes nothing, so a dry run ends after that step.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use featuregrid_actors::erasure::{
    before_image_warnings, copy_warnings, delayed_event_warnings, shared_record_warnings,
};
use featuregrid_base::error::ClassifiedError;
use featuregrid_base::retry::RetryPolicy;
use featuregrid_protocol::erasure::ErasureKey;
use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::plan::{Plan, ViewPlan};
use tokio::time::timeout_at;

use super::checks::{after_requested_backfill, check_keys, require_level};
use super::proposal::{erase_once, has_broken_hold};
use super::unread::ErasedLogs;
use super::{ErasureService, unknown_keys};
use crate::tables::unplaced_rows::UnplacedRows;

/// The longest wait for all nodes to apply the deletions of rows. Even a node that is behind does not return the erased
/// entities.
const DELETIONS_TIMEOUT: Duration = Duration::from_secs(10);

/// A checked request, with the views and sources that it affects.
pub(crate) struct PreparedErasure {
    /// The keys as the caller spelled them. Each attempt checks them again, because the definitions may change.
    requested: Vec<ErasureKey>,
    join_keys: BTreeSet<String>,
    /// The number of distinct keys.
    pub(crate) key_count: usize,
    pub(crate) views: Vec<String>,
    pub(crate) sources: Vec<String>,
    pub(crate) warnings: Vec<String>,
    /// Whether an affected source has a row key, so that the erasure also deletes rows from it.
    has_changing_rows: bool,
}

impl ErasureService {
    pub(crate) async fn prepare(
        &self,
        requested: Vec<ErasureKey>,
        deadline: Instant,
    ) -> Result<PreparedErasure, ClassifiedError> {
        require_level(&self.services)?;
        // A mistake is reported before the wait, but the backfill may also change the join keys.
        check_keys(&self.services.plans.latest(), &requested)?;
        let plan = after_requested_backfill(&self.services, deadline).await?;
        let checked = check_keys(&plan, &requested)?;
        let join_keys = checked.join_keys();

        let unknown = unknown_keys::warnings(&self.services, &plan, &checked.keys, deadline).await;
        let unplaced = UnplacedRows::find(&self.services, &plan).await;
        let views = plan.views.iter().filter(|view| view.keys.iter().any(|(name, _)| join_keys.contains(name)));
        let sources =
            Vec::from_iter(plan.sources.iter().filter(|source| source.has_any_key(&join_keys) && !source.is_purged()));
        Ok(PreparedErasure {
            requested,
            key_count: checked.keys.len(),
            views: views.map(|view| view.name.clone()).collect(),
            sources: Vec::from_iter(BTreeSet::from_iter(sources.iter().map(|source| source.name.clone()))),
            warnings: [
                checked.warnings,
                unknown,
                ErasedLogs::now(&self.services)?.warnings(&plan, &join_keys),
                shared_record_warnings(&plan, &join_keys),
                before_image_warnings(&plan, &join_keys),
                delayed_event_warnings(&plan, &join_keys),
                unplaced.erasure_warnings(&join_keys),
                self.former_key_warnings(&plan, &join_keys),
            ]
            .concat(),
            has_changing_rows: sources.iter().any(|source| source.has_row_key()),
            join_keys,
        })
    }

    /// One warning for each source in which updates have changed the keys of rows. Any of these join keys may be part of
    /// such a key, because a `row_key` can read the same column under another name.
    fn former_key_warnings(&self, plan: &Plan, join_keys: &BTreeSet<String>) -> Vec<String> {
        let has_changed_keys = |rows: &&ViewPlan| {
            let log = || self.services.segment_logs.of(rows.source);
            let has_join_key = plan.source_of(rows).has_any_key(join_keys);
            rows.table.is_some()
                && has_join_key
                && log().of_last(|head| head.cursor.ledger.topic.key_changes.have_occurred)
        };
        let warning = |rows: &ViewPlan| {
            let source = plan.source_of(rows);
            format!(
                "{} `{}` has rows whose key has changed, and their earlier versions belong to the old key; if an erased key is the primary key of such a row, and previously had a different value, erase that key too",
                source.noun(),
                source.name
            )
        };
        plan.served_views().filter(has_changed_keys).map(warning).collect()
    }

    /// Erases the keys, and returns the erasure's index in the control log. Table loaders are paused (*held*)
    /// meanwhile. If one has resumed too early, it may have brought rows back, so the keys are erased again. Adds the
    /// warnings that depend on the time of the erasure to `prepared`.
    pub(crate) async fn erase(
        &self,
        prepared: &mut PreparedErasure,
        deadline: Instant,
    ) -> Result<ControlIndex, ClassifiedError> {
        let mut index = erase_once(self, &prepared.requested, deadline).await?;
        let incomplete =
            |error: ClassifiedError| error.context("a loader may have brought back erased rows; erase the keys again");
        while has_broken_hold(&self.services, index).await.map_err(incomplete)? {
            index = erase_once(self, &prepared.requested, deadline).await.map_err(incomplete)?;
        }
        tracing::info!(%index, keys = prepared.key_count, "keys are erased");

        let plan = self.services.plans.latest();
        if let Some(erasure) = plan.erasures.all().iter().rfind(|erasure| erasure.index == index) {
            prepared.warnings.extend(copy_warnings(&plan, erasure, &prepared.join_keys));
        }

        if prepared.has_changing_rows {
            self.await_deletions(index, deadline.min(Instant::now() + DELETIONS_TIMEOUT)).await;
        }
        Ok(index)
    }

    /// Waits until all nodes have applied the deletions of rows, which also change the aggregates of other entities.
    async fn await_deletions(&self, index: ControlIndex, deadline: Instant) {
        let mut backoff = RetryPolicy::OUTAGE.backoff();
        while timeout_at(deadline.into(), self.is_passed(index)).await == Ok(false) {
            let has_time = backoff.pause_before(deadline).await;
            if !has_time {
                break;
            }
        }
    }
}
