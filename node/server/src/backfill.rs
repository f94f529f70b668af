//! Runs backfills, which compute new features from past events before they are served (section G of
//! docs/internals/protocols.md). One entry of the control log (the numbered changes of the definitions) begins a
//! backfill, and its index identifies the backfill. A second entry either switches to the new definitions or abandons
//! them. The decision logic is in `featuregrid_actors::backfill`.
//!
//! While a backfill runs, each node has a `reader`, which passes records through a `sender` to the shards, and a
//! `supervisor`, which reports the progress and proposes the end.

mod reader;
mod sender;
mod supervisor;

use std::sync::Arc;
use std::time::{Duration, Instant};

use featuregrid_actors::backfill::BackfillProgress;
use featuregrid_base::tasks::{self, TaskHandle, TaskKind};
use featuregrid_protocol::backfill::BackfillEnd;
use featuregrid_protocol::control::ControlChange;
use featuregrid_protocol::diagnostics::quotation::QuotingMessage;
use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::plan::BackfillPlan;
use parking_lot::Mutex;

use crate::cluster::peers::PeerCalls;
use crate::services::{DEFAULT_ACTIVATION, NodeServices, REPLY_TIMEOUT};

/// Lets ingest continue between two attempts to end a backfill, each of which may pause it.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// This node's state in the cluster's backfills.
pub struct NodeBackfills {
    services: Arc<NodeServices>,
    /// Records per second; `None` is unlimited.
    rate: Option<u32>,
    /// The last backfill whose past events this node has read.
    last_read: Mutex<Option<ControlIndex>>,
    progress: Mutex<BackfillProgress>,
    /// The last requested backfill, and the warnings about the records that this node has read for it.
    warnings: Mutex<(ControlIndex, Vec<String>)>,
    /// A progress message of the fill that this node runs, if any. A fill computes the lookups of a derived source's
    /// past events.
    pub(crate) fill_state: Mutex<Option<String>>,
}

impl NodeBackfills {
    #[must_use]
    pub fn new(services: Arc<NodeServices>, rate: Option<u32>) -> Arc<Self> {
        Arc::new(Self {
            services,
            rate,
            last_read: Mutex::default(),
            progress: Mutex::default(),
            warnings: Mutex::default(),
            fill_state: Mutex::default(),
        })
    }

    pub fn start(self: &Arc<Self>) -> TaskHandle {
        tasks::spawn(TaskKind::Backfills, Arc::clone(self), supervisor::run)
    }

    /// This node's progress in the running or the latest backfill.
    #[must_use]
    pub fn progress(&self) -> BackfillProgress {
        self.progress.lock().clone()
    }

    /// This node's warnings for the backfill that began with this entry.
    pub(crate) fn warnings(&self, backfill: ControlIndex) -> Vec<String> {
        let (index, warnings) = &*self.warnings.lock();
        if *index == backfill { warnings.clone() } else { Vec::new() }
    }

    /// The name and the progress of each live node. A node that does not reply is reported with no progress.
    pub async fn progress_of_all(&self) -> Vec<(String, BackfillProgress)> {
        let replies = self.services.ask_members(self.progress(), Instant::now() + REPLY_TIMEOUT, PeerCalls::backfill);
        replies.await.into_iter().map(|member| (member.name, member.reply.unwrap_or_default())).collect()
    }

    /// Whether this node has read the past events of the backfill that began with this entry.
    pub(crate) fn has_read(&self, backfill: ControlIndex) -> bool {
        *self.last_read.lock() == Some(backfill)
    }

    /// Makes one attempt to end the backfill as failed, which leaves the old definitions in force.
    pub(crate) async fn fail(&self, backfill: &BackfillPlan, why: QuotingMessage) {
        self.propose_end(backfill, BackfillEnd::Failed(why)).await;
    }

    /// Makes one attempt to activate the entry that ends the backfill, then pauses for `RETRY_INTERVAL`.
    async fn propose_end(&self, backfill: &BackfillPlan, end: BackfillEnd) {
        let definitions = match end {
            BackfillEnd::Switched => backfill.request.definitions.to_string(),
            // The old definitions, which stay in force during the backfill.
            BackfillEnd::Cancelled | BackfillEnd::Failed(_) => self.services.plans.text(backfill.index).to_string(),
        };
        let change = ControlChange::EndBackfill { definitions, end };

        if let Err(error) = self.services.activate(&change, backfill.index, DEFAULT_ACTIVATION).await {
            tracing::warn!(%error, "cannot end the backfill; trying again");
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}
