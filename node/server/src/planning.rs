//! Plans definition changes and imports (`docs/internals/protocols.md`, section G). Planning has no side effects.
//!
//! - `planner`: turns a request into a control log entry, which may begin a backfill.
//! - `past`: finds which past events the event history and the log still contain.
//! - `import`: turns uploaded event files into such a request.
//! - `seam`: checks that no events fall between an import and the topic, whose events `event_times` scans.
//! - `expired_rows`: warns if a table needs rows that it has skipped as expired.
//! - `new_sources`: warns if a new source can use none of its topic's records.
//! - `local_topics`: additional checks for a node without Kafka.

mod event_times;
mod expired_rows;
mod import;
mod local_topics;
mod new_sources;
mod past;
mod planner;
mod replacement;
mod seam;

use std::sync::Arc;

pub use self::import::PlannedImport;
pub use self::planner::{ChangeRequest, NewImport, PlannedChange, truncation_warning};
use crate::services::NodeServices;

pub struct ChangePlanner {
    services: Arc<NodeServices>,
}

impl ChangePlanner {
    #[must_use]
    pub fn new(services: &Arc<NodeServices>) -> Self {
        Self { services: Arc::clone(services) }
    }
}
