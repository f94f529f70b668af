//! Opens the table logs and derived logs that this node reads, and polls the object store for their new segments.
//!
//! Both kinds of log are sequences of objects, called *segments*. A *table log* has the rows of a table. A *derived
//! log* has the records of a *parent* source, enriched with looked-up values.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use featuregrid_archive::segments::{FirstLoads, SegmentLog};
use featuregrid_base::clock;
use featuregrid_base::tasks::{self, TaskKind};
use featuregrid_object_store::object::ObjectStore;
use featuregrid_protocol::ids::{PartitionId, SourceId};
use parking_lot::Mutex;

/// Each poll is a billed request, but a longer interval delays new rows.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The interval for a derived log that has caught up with its parent. Such a log can only grow if this node's view of
/// the parent is out of date.
const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(30);

/// The open logs of both kinds. A background task polls each log until its last user drops it.
#[derive(Debug)]
pub struct SegmentLogs {
    store: Arc<dyn ObjectStore>,
    /// The offset at which the first load of each table ends. The logs record it here.
    pub first_loads: Arc<FirstLoads>,
    open: Mutex<BTreeMap<PartitionId, Weak<SegmentLog>>>,
    /// The write interval (`every`) of each derived source.
    write_intervals: Mutex<BTreeMap<SourceId, Duration>>,
}

impl SegmentLogs {
    #[must_use]
    pub fn new(store: Arc<dyn ObjectStore>) -> Arc<Self> {
        Arc::new(Self { store, first_loads: Arc::default(), open: Mutex::default(), write_intervals: Mutex::default() })
    }

    pub fn of(&self, source: SourceId) -> Arc<SegmentLog> {
        self.find_or_open(PartitionId::of_table(source), || {
            let log = Arc::new(SegmentLog::new(Arc::clone(&self.store), source).noting(Arc::clone(&self.first_loads)));
            tasks::spawn(TaskKind::SegmentLog, Arc::downgrade(&log), follow).detach();
            log
        })
    }

    pub fn of_derived(self: &Arc<Self>, partition: PartitionId) -> Arc<SegmentLog> {
        self.find_or_open(partition, || {
            let log = Arc::new(SegmentLog::derived(Arc::clone(&self.store), partition));
            let logs = Arc::clone(self);
            tasks::spawn(TaskKind::SegmentLog, Arc::downgrade(&log), move |log| follow_derived(Arc::clone(&logs), log))
                .detach();
            log
        })
    }

    pub(crate) fn set_pause(&self, source: SourceId, every: Duration) {
        self.write_intervals.lock().insert(source, every);
    }

    fn find_or_open(&self, partition: PartitionId, start: impl FnOnce() -> Arc<SegmentLog>) -> Arc<SegmentLog> {
        let mut open = self.open.lock();
        if let Some(log) = open.get(&partition).and_then(Weak::upgrade) {
            return log;
        }

        let log = start();
        open.insert(partition, Arc::downgrade(&log));
        log
    }
}

async fn follow(weak_log: Weak<SegmentLog>) {
    while let Some(log) = weak_log.upgrade() {
        log.poll().await;
        drop(log);
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Polls a derived log while it is in use. Checks whether a poll is due at least twice per write interval of the
/// source.
async fn follow_derived(logs: Arc<SegmentLogs>, weak_log: Weak<SegmentLog>) {
    let mut polled: Option<Instant> = None;
    while let Some(log) = weak_log.upgrade() {
        let write_interval = logs.write_intervals.lock().get(&log.partition.source()).copied();
        let check_interval = write_interval.map_or(POLL_INTERVAL, |every| POLL_INTERVAL.min(every / 2));

        let poll_interval = choose_poll_interval(&log);
        if polled.is_none_or(|at| at.elapsed() >= poll_interval) {
            polled = Some(Instant::now());
            log.poll().await;
        }
        drop(log);
        clock::next_tick(check_interval).await;
    }
}

/// The time that must lie between the last poll of a derived log and the next. Resets `is_awaited` if the log is
/// behind.
fn choose_poll_interval(log: &SegmentLog) -> Duration {
    let parent_end = &log.expected_end;
    let is_behind = log.end() < parent_end.load(Ordering::Relaxed) || log.obstacle().is_some();
    if !is_behind {
        return IDLE_POLL_INTERVAL;
    }

    // A local reader that waits for new segments needs them immediately. Without one, another node reads the log for
    // this node, so slow polling is enough.
    let is_awaited = log.is_awaited.swap(false, Ordering::Relaxed);
    if is_awaited { Duration::ZERO } else { 2 * POLL_INTERVAL }
}
