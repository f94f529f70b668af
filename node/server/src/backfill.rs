//! Computes new features from past events (PROTOCOLS G). `featuregrid_actors::backfill` has the decisions.
//!
//! Before a backfill, `planner` turns a request into a control entry, with what `past` finds in the event history and
//! the log. An `import` becomes such a request after `seam` has compared it with their `event_times`. While a backfill
//! runs, each node has a `reader`, which passes records through a `sender` to the shards, and a `supervisor`, which
//! reports the progress and proposes the end.

mod context;
mod event_times;
mod import;
mod past;
mod planner;
mod reader;
mod seam;
mod sender;
mod supervisor;

use std::sync::Arc;
use std::time::Duration;

use featuregrid_actors::backfill::BackfillProgress;
use tokio::task::JoinHandle;

pub use self::context::{BackfillContext, ChangeError};
pub use self::import::PlannedImport;
pub use self::planner::{ChangeRequest, NewImport, PlannedChange, truncation_warning};

/// How long a control entry may take to become active, unless a caller has a deadline.
pub const ACTIVATION_TIMEOUT: Duration = Duration::from_secs(30);

/// Takes part in the cluster's backfills until it is dropped.
pub struct BackfillTask {
    pub context: Arc<BackfillContext>,
    supervisor: JoinHandle<()>,
}

impl BackfillTask {
    #[must_use]
    pub fn start(context: BackfillContext) -> Self {
        let context = Arc::new(context);
        Self { supervisor: tokio::spawn(supervisor::run(Arc::clone(&context))), context }
    }

    /// That of this node, in the running or the latest backfill.
    #[must_use]
    pub fn progress(&self) -> BackfillProgress {
        self.context.progress.lock().clone()
    }
}

impl Drop for BackfillTask {
    fn drop(&mut self) {
        self.supervisor.abort();
    }
}
