//! What backfills need of a node, and the requests to the cluster that their parts share.

use std::sync::Arc;
use std::time::{Duration, Instant};

use featuregrid_actors::backfill::BackfillProgress;
use featuregrid_actors::memory::SHORT_PERCENT;
use featuregrid_actors::ownership::engine::ProposeError;
use featuregrid_base::log::{LogError, OpenLog};
use featuregrid_base::memory;
use featuregrid_kafka::KafkaCluster;
use featuregrid_object_store::object::ObjectStore;
use featuregrid_object_store::read::StoreTimeoutError;
use featuregrid_protocol::backfill::BackfillEnd;
use featuregrid_protocol::control::ControlChange;
use featuregrid_protocol::diagnostics::errors::DefinitionErrors;
use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::plan::BackfillPlan;
use futures_util::future::join_all;
use parking_lot::Mutex;
use thiserror::Error;

use super::ACTIVATION_TIMEOUT;
use crate::cluster::ownership::{AppliedDefinitions, ApplyError, OwnershipHandle, RequestedChange};
use crate::cluster::peers::{ClusterMember, ClusterMembers};
use crate::ingest::context::IngestContext;
use crate::ingest::table_log::TableLogs;
use crate::routing::ReadRouter;
use crate::table_sources::TableSources;

const REPLY_TIMEOUT: Duration = Duration::from_secs(2);
/// The pause between two requests for snapshots, and between two attempts to end a backfill.
pub(super) const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const BUSY_DELAY: Duration = Duration::from_millis(100);
/// The share of the memory budget from which backfills and large loads wait, so that they never pause live ingest.
const MEMORY_PERCENT: usize = 90;

pub struct BackfillContext {
    pub ingest: IngestContext,
    pub router: Arc<ReadRouter>,
    pub ownership: OwnershipHandle,
    /// `None` for a single node.
    pub members: Option<Arc<ClusterMembers>>,
    pub objects: Arc<dyn ObjectStore>,
    /// For the topics of new sources.
    pub open_log: Arc<OpenLog>,
    pub kafka: Option<KafkaCluster>,
    pub table_sources: Arc<TableSources>,
    pub table_logs: Arc<TableLogs>,
    /// The last backfill whose past events this node has read.
    pub has_read: Mutex<Option<ControlIndex>>,
    /// Records per second; `None` is unlimited.
    pub rate: Option<u32>,
    /// That of this node.
    pub progress: Arc<Mutex<BackfillProgress>>,
}

/// Why a change was not begun. Nothing that is served has changed.
#[derive(Debug, Error)]
pub enum ChangeError {
    #[error(transparent)]
    Invalid(#[from] DefinitionErrors),
    #[error("{0}")]
    Refused(String),
    /// Something that the change needs does not answer. The same request may succeed later.
    #[error("{0}")]
    Unavailable(String),
    #[error(transparent)]
    Log(#[from] LogError),
    #[error(transparent)]
    Store(#[from] StoreTimeoutError),
    #[error("this node has no replica from which to plan a backfill; try again, or use another node")]
    NoReplica,
    #[error(transparent)]
    Activation(#[from] ApplyError),
}

impl BackfillContext {
    /// Activates a change that was checked against the plan of entry `after`. It waits for other proposals of this node.
    pub async fn activate(
        &self,
        change: &ControlChange,
        after: ControlIndex,
        deadline: Instant,
    ) -> Result<AppliedDefinitions, ApplyError> {
        loop {
            let request = RequestedChange::Entry { change: change.clone(), after };
            match self.ownership.apply(request, deadline.saturating_duration_since(Instant::now())).await {
                Err(ApplyError::Refused(ProposeError::Busy)) if Instant::now() + BUSY_DELAY < deadline => {
                    tokio::time::sleep(BUSY_DELAY).await;
                }
                result => return result,
            }
        }
    }

    pub(crate) fn is_short_of_memory(&self) -> bool {
        self.router.bytes() >= self.ingest.memory_budget / 100 * MEMORY_PERCENT || memory::is_above(SHORT_PERCENT)
    }

    /// Tries one time to end the backfill without a switch.
    pub(crate) async fn fail(&self, backfill: &BackfillPlan, why: String) {
        self.propose_end(backfill, BackfillEnd::Failed(why)).await;
    }

    /// Tries one time, and then pauses.
    pub(super) async fn propose_end(&self, backfill: &BackfillPlan, end: BackfillEnd) {
        let definitions = match end {
            BackfillEnd::Switched => backfill.request.definitions.clone(),
            BackfillEnd::Cancelled | BackfillEnd::Failed(_) => self.ingest.plans.text(backfill.index).to_string(),
        };
        let change = ControlChange::EndBackfill { definitions, end };
        if let Err(error) = self.activate(&change, backfill.index, Instant::now() + ACTIVATION_TIMEOUT).await {
            tracing::warn!(%error, "cannot end the backfill; trying again");
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }

    /// The name and the progress of each live node. One that does not reply has made none.
    pub async fn progress_of_all(&self) -> Vec<(String, BackfillProgress)> {
        let Some(members) = &self.members else { return vec![("this node".to_owned(), self.progress.lock().clone())] };
        let query = async |peer: ClusterMember| {
            let progress = match peer.member.node() {
                node if node == members.node() => Some(self.progress.lock().clone()),
                node => {
                    tokio::time::timeout(REPLY_TIMEOUT, members.query_backfill(node)).await.ok().and_then(Result::ok)
                }
            };
            (peer.name, progress.unwrap_or_default())
        };
        join_all(members.all().into_iter().filter(ClusterMember::is_up).map(query)).await
    }
}
