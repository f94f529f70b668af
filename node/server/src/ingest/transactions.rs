//! Detects open Kafka transactions that keep records from being read. The result is only shown by `status`.
//!
//! The check needs a separate broker connection. It runs on its own thread, so that waiting for that connection does
//! not delay the sampling of the log's end offsets.

use std::time::Duration;

use featuregrid_base::log::EventLog;
use featuregrid_base::tasks::ThreadCancellation;
use featuregrid_protocol::position::OffsetVector;

use crate::state::progress::IngestProgress;

/// A transaction counts as open if it spans two checks. Most producers commit sooner.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

pub(super) fn watch(log: &dyn EventLog, progress: &IngestProgress, cancellation: &ThreadCancellation) {
    let mut uncommitted_ends = OffsetVector::default();
    while cancellation.pause(CHECK_INTERVAL) {
        uncommitted_ends = check(log, progress, &uncommitted_ends);
    }
}

/// Publishes the `previous` check's end offsets, which include uncommitted records, and returns the current ones. A
/// record before a published end that is still unreadable belongs to an open transaction. Publishing one check late
/// hides short transactions.
fn check(log: &dyn EventLog, progress: &IngestProgress, previous: &OffsetVector) -> OffsetVector {
    let running = progress.readable_partitions();
    for partition in &running {
        progress.set_uncommitted_end(*partition, previous.get(*partition));
    }
    // The topic watcher reports a failure of the brokers.
    log.uncommitted_ends(&running).unwrap_or_default()
}
