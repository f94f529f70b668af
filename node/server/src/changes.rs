//! Plans changes of definitions and imports (PROTOCOLS G). Planning changes nothing.
//!
//! `planner` turns a request into a control entry, with what `past` finds in the event history and the log. An `import`
//! becomes such a request after `seam` has compared it with their `event_times`. `local_topics` has the checks for a
//! node without Kafka.

mod event_times;
mod import;
mod local_topics;
mod past;
mod planner;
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
