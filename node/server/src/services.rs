//! The services of a node that its components (sinks, tables, backfills and so on) share. This module depends on none
//! of those components. `members` sends a request to all nodes of the cluster, and `offsets` waits for log offsets.

mod members;
mod offsets;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use featuregrid_actors::backfill;
use featuregrid_actors::memory::SHORT_PERCENT;
use featuregrid_actors::ownership::engine::ProposeError;
use featuregrid_actors::shard::ShardAssignment;
use featuregrid_archive::catalog::SourceHistory;
use featuregrid_base::error::{ClassifiedError, StoreTimeoutError};
use featuregrid_base::log::{EventLog, OpenLog};
use featuregrid_base::retry::RetryPolicy;
use featuregrid_base::{clock, memory};
use featuregrid_files::stored::control_log::read_newer_revision;
use featuregrid_kafka::KafkaCluster;
use featuregrid_object_store::object::ObjectStore;
use featuregrid_protocol::bundle::SegmentNotice;
use featuregrid_protocol::control::ControlChange;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::{ControlIndex, Incarnation};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::store_copy::RestoreHistory;
use featuregrid_tables::sources::TableSources;
use tokio::runtime::Handle;

pub(crate) use self::members::{LiveMember, MemberLevels, MemberReply, REPLY_TIMEOUT};
pub(crate) use self::offsets::bounds;
use crate::cluster::ownership::{ActivationDeadline, AppliedDefinitions, ApplyError, OwnershipHandle, RequestedChange};
use crate::cluster::peers::ClusterMembers;
use crate::cluster::snapshots::offsets::durable;
use crate::ingest::segment_logs::SegmentLogs;
use crate::routing::ReadRouter;
use crate::schemas::SchemaCatalog;
use crate::state::plans::PlanRegistry;
use crate::state::progress::IngestProgress;
use crate::state::recovery::RecoveryTracker;
use crate::state::visibility::VisibleState;
use crate::telemetry::NodeMetrics;

/// How long a control entry may make no progress towards its activation, unless the caller chooses otherwise.
pub const ACTIVATION_TIMEOUT: Duration = Duration::from_secs(30);
pub const DEFAULT_ACTIVATION: ActivationDeadline = ActivationDeadline::after_stall(ACTIVATION_TIMEOUT);
/// The share of the memory budget from which backfills and large loads wait, so that they never pause live ingest.
const MEMORY_PERCENT: usize = 90;

pub struct NodeServices {
    /// This run of this node's process.
    pub me: Incarnation,
    /// `None` for a single node. [`Self::live_members`] treats both alike.
    pub cluster_members: Option<Arc<ClusterMembers>>,
    pub ownership: OwnershipHandle,
    /// The object store, with the control log, leases and manifests.
    pub objects: Arc<dyn ObjectStore>,
    /// Current and earlier definitions.
    pub plans: Arc<PlanRegistry>,

    pub log: Arc<dyn EventLog>,
    /// Opens the log for another plan, to reach the topics of new sources.
    pub open_log: Arc<OpenLog>,
    /// The Kafka cluster of the sources; `None` with the embedded log.
    pub kafka: Option<KafkaCluster>,
    pub progress: Arc<IngestProgress>,
    pub schemas: Arc<SchemaCatalog>,
    pub table_sources: Arc<TableSources>,
    /// The logs of tables and derived sources, which are files (segments) in the object store.
    pub segment_logs: Arc<SegmentLogs>,
    /// False if the node writes the history only for the sources that need one.
    pub has_history: bool,
    /// Makes this node write the event history of all partitions now.
    pub history_flush: Arc<AtomicBool>,
    /// The starts of the cluster from copies of its store, as they were known at this node's start.
    pub restores: RestoreHistory,

    pub router: Arc<ReadRouter>,
    /// Which shard holds which key range.
    pub assignment: ShardAssignment,
    /// The offsets up to which records are visible to reads.
    pub visible: Arc<VisibleState>,
    pub recovery: Arc<RecoveryTracker>,
    /// Bytes of entity state at which reading pauses.
    pub memory_budget: usize,
    /// Runs the shards, and the connections to other nodes.
    pub runtime: Handle,
    pub metrics: Arc<NodeMetrics>,
}

impl NodeServices {
    /// Fails in a drill, whose topics belong to production. The embedded log is a copy too.
    pub fn require_appendable(&self) -> Result<(), ClassifiedError> {
        if self.restores.is_drill() && self.kafka.is_some() {
            return Err(ClassifiedError::refused("this node is running a drill, so it does not write to Kafka"));
        }
        Ok(())
    }

    /// Waits until this node knows every change that was completed before the call, at any node. Otherwise a request
    /// would be checked against outdated definitions, and could be answered as already in force.
    pub async fn catch_up_with_changes(&self, patience: Duration) -> Result<(), ClassifiedError> {
        // Only other nodes can make changes that this one does not know.
        if self.cluster_members.is_none() {
            return Ok(());
        }

        let catch_up = async {
            let known = self.plans.latest().revision();
            if let Some(newest) = read_newer_revision(&*self.objects, known).await? {
                self.plans.wait_for_revision(newest).await;
            }
            Ok::<_, ClassifiedError>(())
        };
        let timed_out = |_| ApplyError::Timeout("this node could not read the latest change".to_owned());
        tokio::time::timeout(patience, catch_up).await.map_err(timed_out)?
    }

    /// Puts a change into force in the cluster. `after` is the revision of the definitions against which the change was
    /// checked. Waits while this node is busy with another change.
    pub async fn activate(
        &self,
        change: &ControlChange,
        after: ControlIndex,
        deadline: ActivationDeadline,
    ) -> Result<AppliedDefinitions, ApplyError> {
        let busy_until = Instant::now() + deadline.remaining();
        let mut backoff = RetryPolicy::TRANSITION.backoff();
        loop {
            let upgraded_nodes = self.upgraded_nodes().await;
            let request = RequestedChange::Entry { change: change.clone(), after, upgraded_nodes };
            match self.ownership.apply(request, deadline).await {
                Err(ApplyError::Refused(ProposeError::Busy)) if backoff.pause_before(busy_until).await => {}
                result => return result,
            }
        }
    }

    /// The offsets up to which all ranges are snapshotted; `None` while some range has no owner.
    #[must_use]
    pub fn durable(&self) -> Option<OffsetVector> {
        if let Some(cluster_members) = &self.cluster_members {
            return cluster_members.durable();
        }
        let owned = self.ownership.owned().all();
        (owned.len() == self.router.ranges() as usize).then(|| durable(&owned, &self.progress))
    }

    /// Tells the other nodes about a segment that this node has written.
    pub(crate) fn announce(&self, notice: SegmentNotice) {
        if let Some(members) = &self.cluster_members
            && self.plans.format_level() >= FormatLevel::SEGMENT_NOTICES
        {
            members.announce_segment(notice);
        }
    }

    /// Opens the catalog of a source's history files. For a derived source, the catalog includes the files that it
    /// inherits from its parent.
    pub(crate) async fn history_of(&self, plan: &Plan, source: &str) -> Result<SourceHistory, StoreTimeoutError> {
        SourceHistory::open_with_parent(&self.objects, source, plan, Some(plan)).await
    }

    /// Whether this node performs the work that only one node of the cluster should do, such as ending a backfill.
    pub(crate) fn is_coordinator(&self) -> bool {
        backfill::is_coordinator(&self.router.replicas().view(), clock::monotonic())
    }

    pub(crate) fn is_short_of_memory(&self) -> bool {
        self.router.bytes() >= self.memory_budget / 100 * MEMORY_PERCENT || memory::is_above(SHORT_PERCENT)
    }
}
