//! Opens the table logs and derived logs that this node reads, and finds their new segments. From format level 5 on,
//! the writer of a segment sends a *notice* to the other nodes, and polls are only a fallback.
//!
//! Both kinds of log are sequences of objects, called *segments*. A *table log* has the rows of a table. A *derived
//! log* has the records of a *parent* source, enriched with looked-up values.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use featuregrid_archive::segments::{FirstLoads, SegmentLog, SourceBundles};
use featuregrid_base::clock;
use featuregrid_base::tasks::{self, TaskKind};
use featuregrid_object_store::object::ObjectStore;
use featuregrid_protocol::bundle::SegmentNotice;
use featuregrid_protocol::ids::{Offset, PartitionId, SourceId};
use parking_lot::Mutex;

/// Each poll is a billed request, but a longer interval delays new rows.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The interval for a table log whose segments are announced.
const TABLE_FALLBACK_INTERVAL: Duration = Duration::from_secs(5);
/// The shortest interval for a derived log that is behind its parent, and whose segments are announced.
const DERIVED_FALLBACK_INTERVAL: Duration = Duration::from_secs(2);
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
    bundles: Mutex<BTreeMap<SourceId, Weak<SourceBundles>>>,
    /// The write interval (`every`) of each derived source.
    write_intervals: Mutex<BTreeMap<SourceId, Duration>>,
    /// Whether all writers announce their segments.
    pub(crate) expects_notices: AtomicBool,
}

impl SegmentLogs {
    #[must_use]
    pub fn new(store: Arc<dyn ObjectStore>) -> Arc<Self> {
        Arc::new(Self {
            store,
            first_loads: Arc::default(),
            open: Mutex::default(),
            bundles: Mutex::default(),
            write_intervals: Mutex::default(),
            expects_notices: AtomicBool::new(false),
        })
    }

    pub fn of(self: &Arc<Self>, source: SourceId) -> Arc<SegmentLog> {
        self.find_or_open(PartitionId::of_table(source), || {
            let log = Arc::new(SegmentLog::new(Arc::clone(&self.store), source).noting(Arc::clone(&self.first_loads)));
            let logs = Arc::clone(self);
            tasks::spawn(TaskKind::SegmentLog, Arc::downgrade(&log), move |log| follow(Arc::clone(&logs), log))
                .detach();
            log
        })
    }

    pub fn of_derived(self: &Arc<Self>, partition: PartitionId) -> Arc<SegmentLog> {
        self.find_or_open(partition, || {
            let log = Arc::new(SegmentLog::derived(&self.bundles_of(partition.source()), partition));
            let logs = Arc::clone(self);
            tasks::spawn(TaskKind::SegmentLog, Arc::downgrade(&log), move |log| follow_derived(Arc::clone(&logs), log))
                .detach();
            log
        })
    }

    pub(crate) fn bundles_of(&self, source: SourceId) -> Arc<SourceBundles> {
        let mut open = self.bundles.lock();
        if let Some(bundles) = open.get(&source).and_then(Weak::upgrade) {
            return bundles;
        }

        let bundles = SourceBundles::new(Arc::clone(&self.store), source);
        tasks::spawn(TaskKind::SegmentLog, Arc::downgrade(&bundles), follow_bundles).detach();
        open.insert(source, Arc::downgrade(&bundles));
        bundles
    }

    /// Makes an open log read the segment that another node has written.
    pub(crate) fn receive(&self, notice: SegmentNotice) {
        match notice {
            SegmentNotice::Table(source, end) => {
                if let Some(log) = self.open.lock().get(&PartitionId::of_table(source)).and_then(Weak::upgrade) {
                    log.announced.send_replace(end);
                }
            }
            SegmentNotice::Bundle(source, id) => {
                if let Some(bundles) = self.bundles.lock().get(&source).and_then(Weak::upgrade) {
                    bundles.announced.send_modify(|last| _ = last.insert(id.lane, id.number));
                }
            }
        }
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

async fn follow(logs: Arc<SegmentLogs>, weak_log: Weak<SegmentLog>) {
    let Some(mut notices) = weak_log.upgrade().map(|log| log.announced.subscribe()) else { return };
    // When the log was last polled, or has grown.
    let mut checked: Option<(Instant, Offset)> = None;
    while let Some(log) = weak_log.upgrade() {
        let can_wait = logs.expects_notices.load(Ordering::Relaxed) && log.obstacle().is_none();
        let is_poll_due = !can_wait || checked.is_none_or(|(at, _)| at.elapsed() >= TABLE_FALLBACK_INTERVAL);
        // Without a new notice, following them takes no request. The poll records a failure.
        if is_poll_due || log.follow_announced().await.is_err() {
            log.poll().await;
            checked = Some((Instant::now(), log.end()));
        } else if checked.is_some_and(|(_, end)| end < log.end()) {
            checked = Some((Instant::now(), log.end()));
        }
        drop(log);
        let _ = tokio::time::timeout(POLL_INTERVAL, notices.changed()).await;
    }
}

async fn follow_bundles(weak_bundles: Weak<SourceBundles>) {
    let Some(mut notices) = weak_bundles.upgrade().map(|bundles| bundles.announced.subscribe()) else { return };
    notices.mark_changed();
    while notices.changed().await.is_ok()
        && let Some(bundles) = weak_bundles.upgrade()
    {
        // The polls of the partitions repeat a failed read, and record the failure.
        let _ = bundles.follow_announced().await;
    }
}

/// Polls a derived log while it is in use. Checks whether a poll is due at least twice per write interval of the
/// source.
async fn follow_derived(logs: Arc<SegmentLogs>, weak_log: Weak<SegmentLog>) {
    let mut polled: Option<Instant> = None;
    while let Some(log) = weak_log.upgrade() {
        let write_interval = logs.write_intervals.lock().get(&log.partition.source()).copied();
        let check_interval = write_interval.map_or(POLL_INTERVAL, |every| POLL_INTERVAL.min(every / 2));

        let is_due = match polled {
            None => true,
            Some(at) if logs.expects_notices.load(Ordering::Relaxed) && log.obstacle().is_none() => {
                // The partitions of a lane share their polls.
                let checked = log.lane_checked_at().map_or(at, |of_lane| of_lane.max(at));
                checked.elapsed() >= fallback_interval(&log, write_interval.unwrap_or_default())
            }
            Some(at) => at.elapsed() >= choose_poll_interval(&log),
        };
        if is_due {
            polled = Some(Instant::now());
            log.poll().await;
        }
        drop(log);
        clock::next_tick(check_interval).await;
    }
}

/// How long a derived log may go without a notice before it is polled.
fn fallback_interval(log: &SegmentLog, write_interval: Duration) -> Duration {
    if log.end() < log.expected_end.load(Ordering::Relaxed) {
        (2 * write_interval).clamp(DERIVED_FALLBACK_INTERVAL, IDLE_POLL_INTERVAL)
    } else {
        IDLE_POLL_INTERVAL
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
