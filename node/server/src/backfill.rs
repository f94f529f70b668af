//! Computes new features from past events (PROTOCOLS G). `featuregrid_actors::backfill` has the decisions.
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

/// The part of a node in the cluster's backfills.
pub struct NodeBackfills {
    services: Arc<NodeServices>,
    /// Records per second; `None` is unlimited.
    rate: Option<u32>,
    /// The last backfill whose past events this node has read.
    last_read: Mutex<Option<ControlIndex>>,
    progress: Mutex<BackfillProgress>,
    /// What the fill does that this node runs, if any.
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
            fill_state: Mutex::default(),
        })
    }

    pub fn start(self: &Arc<Self>) -> TaskHandle {
        tasks::spawn(TaskKind::Backfills, Arc::clone(self), supervisor::run)
    }

    /// That of this node, in the running or the latest backfill.
    #[must_use]
    pub fn progress(&self) -> BackfillProgress {
        self.progress.lock().clone()
    }

    /// The name and the progress of each live node. One that does not reply has made none.
    pub async fn progress_of_all(&self) -> Vec<(String, BackfillProgress)> {
        let replies = self.services.ask_members(self.progress(), Instant::now() + REPLY_TIMEOUT, PeerCalls::backfill);
        replies.await.into_iter().map(|it| (it.name, it.reply.unwrap_or_default())).collect()
    }

    /// Whether this node has read the past events of the backfill that began with this entry.
    pub(crate) fn has_read(&self, backfill: ControlIndex) -> bool {
        *self.last_read.lock() == Some(backfill)
    }

    /// Tries one time to end the backfill without a switch.
    pub(crate) async fn fail(&self, backfill: &BackfillPlan, why: QuotingMessage) {
        self.propose_end(backfill, BackfillEnd::Failed(why)).await;
    }

    /// Tries one time, and then pauses.
    async fn propose_end(&self, backfill: &BackfillPlan, end: BackfillEnd) {
        let definitions = match end {
            BackfillEnd::Switched => backfill.request.definitions.to_string(),
            BackfillEnd::Cancelled | BackfillEnd::Failed(_) => self.services.plans.text(backfill.index).to_string(),
        };
        let change = ControlChange::EndBackfill { definitions, end };
        if let Err(error) = self.services.activate(&change, backfill.index, DEFAULT_ACTIVATION).await {
            tracing::warn!(%error, "cannot end the backfill; trying again");
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}
