//! Stores the requests of `featuregrid sinks resend`, which makes a sink send a record for every entity, in the object
//! store (from format level 3 on).
//!
//! A request lists the key ranges that are left, and the node that owns a range removes it only when its records are
//! delivered. After a crash or a move, the next owner therefore still finds the request.

use std::collections::BTreeMap;
use std::time::Duration;

use featuregrid_actors::ports::ObjectKey;
use featuregrid_base::entropy;
use featuregrid_base::error::ClassifiedError;
use featuregrid_object_store::record::{self, RecordError};
use featuregrid_protocol::codec::StoredRecord;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::plan::sink::SinkPlan;
use featuregrid_protocol::range::{RangeId, RangeSet};
use futures_util::future::join_all;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use super::NodeSinks;

/// The polling interval of the requests while ranges are left, or while the status of the sinks is being queried.
const BUSY_INTERVAL: Duration = Duration::from_secs(1);
/// The additional wait between two polls at other times.
const IDLE_INTERVAL: Duration = Duration::from_secs(10);
const WRITE_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a summary of the sinks waits for the object store.
const READ_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct ResendRequest {
    /// The control log entry that added the sink. A later sink of the same name ignores the request.
    since: ControlIndex,
    /// A random id that is new with each request.
    number: u64,
    /// The ranges that have yet to be resent.
    left: RangeSet,
}

impl StoredRecord for ResendRequest {
    const KIND: u16 = 48;
    const VERSION: u16 = 1;
    const NAME: &'static str = "resend of a sink";
}

#[derive(Default)]
pub(super) struct KnownResends {
    /// The number of ranges that were left when the request of a sink was last read or written.
    left: Mutex<BTreeMap<String, usize>>,
    /// Notified when the status of the sinks is queried, which ends an idle wait.
    pub(super) queried: Notify,
}

impl NodeSinks {
    #[must_use]
    pub fn stores_resends(&self) -> bool {
        self.context.services.plans.format_level() >= FormatLevel::STORED_RESENDS
    }

    /// Stores a request to resend all ranges, replacing any earlier request.
    pub async fn store_resend(&self, sink: &SinkPlan) -> Result<(), ClassifiedError> {
        let left = RangeId::split_evenly(self.context.services.router.ranges()).into_iter().collect();
        let request = ResendRequest { since: sink.since, number: entropy::number(), left };
        self.update_resend(sink, |_| Some(request.clone())).await
    }

    /// Reads the stored requests, and returns the number of remaining ranges by sink. If the store does not answer, the
    /// last known numbers are returned.
    pub async fn ranges_left_to_resend(&self) -> BTreeMap<String, usize> {
        let plan = self.context.services.router.plan();
        // Only a sink that follows the event log can resend. The others are triggered by reads.
        let sinks = plan.sinks.iter().filter(|sink| sink.follows_log() && self.stores_resends());
        let _ = tokio::time::timeout(READ_TIMEOUT, join_all(sinks.map(|sink| self.refresh_resend(sink)))).await;
        self.resends.left.lock().clone()
    }

    /// Starts the stored requests in this node's ranges, and removes the ranges that are done.
    pub(super) async fn follow_resends(&self) {
        loop {
            let plan = self.context.services.router.plan();
            self.resends.left.lock().retain(|name, _| plan.sink(name).is_some());

            let is_active = self.context.settings.is_enabled && self.stores_resends();
            for sink in plan.sinks.iter().filter(|sink| sink.follows_log() && is_active) {
                if let Err(error) = self.update_resend(sink, |request| self.advance_resend(sink, request?)).await {
                    tracing::debug!(
                        sink = sink.name,
                        error = format!("{error:#}"),
                        "cannot check a resend yet, will retry"
                    );
                }
            }

            tokio::time::sleep(BUSY_INTERVAL).await;
            if self.resends.left.lock().values().all(|left| *left == 0) {
                let _ = tokio::time::timeout(IDLE_INTERVAL, self.resends.queried.notified()).await;
            }
        }
    }

    /// Starts the request in those of this node's ranges in which it has not begun. Returns the request without the
    /// ranges that are done, or `None` if no range is done.
    fn advance_resend(&self, sink: &SinkPlan, request: &ResendRequest) -> Option<ResendRequest> {
        let ResendRequest { number, left, .. } = request;
        let done = self.engine.lock().follow_resend(&sink.name, *number, left);
        if done.is_empty() {
            return None;
        }
        Some(ResendRequest { since: sink.since, number: *number, left: left.difference(&done) })
    }

    /// Refreshes the sink's entry in `resends.left`, without changing its stored request.
    async fn refresh_resend(&self, sink: &SinkPlan) -> Result<(), ClassifiedError> {
        self.update_resend(sink, |_| None).await
    }

    /// Reads the stored request of a sink, and replaces it if `change` returns a new one. Also notes in `resends.left`
    /// how many ranges remain.
    async fn update_resend(
        &self,
        sink: &SinkPlan,
        change: impl Fn(Option<&ResendRequest>) -> Option<ResendRequest>,
    ) -> Result<(), ClassifiedError> {
        let key = ObjectKey::SinkResend(sink.name.clone());
        let is_current = |request: &ResendRequest| request.since == sink.since;
        let updated = record::update(&*self.context.services.objects, &key, WRITE_TIMEOUT, |stored| {
            let current = stored?.filter(is_current);
            Ok(change(current.as_ref()))
        });
        let stored = match updated.await {
            Err(RecordError::Damaged(_, _, why)) => {
                return Err(ClassifiedError::damaged(format!("{key} is damaged; delete it: {why}")));
            }
            stored => stored?.filter(is_current),
        };

        self.resends.left.lock().insert(sink.name.clone(), stored.map_or(0, |request| request.left.len()));
        Ok(())
    }
}
