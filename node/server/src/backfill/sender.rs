//! Passes the frames (batches of decoded rows) of a backfill to the shards. The sender throttles the backfill to
//! respect `backfill.rate` and the memory budget, and to give priority to live ingest.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::ensure;
use featuregrid_actors::backfill::{BackfillDecoder, NewPathCounts};
use featuregrid_actors::host::ShardHandle;
use featuregrid_actors::shard::FrameShare;
use featuregrid_base::crash::{self, CrashPoint};
use featuregrid_protocol::ids::{Offset, SourceId};
use featuregrid_protocol::range::RangeSet;
use featuregrid_protocol::time::Span;
use parking_lot::Mutex;

use crate::services::NodeServices;

/// How often the backfill's progress is published, and how often a waiting reader checks whether it may continue.
pub(super) const PAUSE: Duration = Duration::from_millis(100);
/// While live ingest lags by more than this, the sender pauses before each frame.
const LIVE_LAG_MAX: Span = Span::seconds(1);
/// Under a rate limit, frames are sent at least this often, even if they are not full.
const FRAMES_PER_SECOND_MIN: u32 = 10;

/// What a reading thread shares with its supervisor.
#[derive(Debug, Default)]
pub(super) struct ReaderState {
    /// Records per second; `None` is unlimited.
    pub(super) rate: Option<u32>,
    pub(super) stop: Arc<AtomicBool>,
    /// What the reader is waiting for, as shown in the progress. Empty while it is reading.
    pub(super) waiting_for: Mutex<String>,
    pub(super) rejected_rows: AtomicU64,
    pub(super) new_paths: Mutex<NewPathCounts>,
    /// Whether the past lookups of all derived sources (the backfill's fills) have been computed.
    pub(super) is_filled: AtomicBool,
}

impl ReaderState {
    /// Fails if the reader has been told to stop.
    pub(super) fn check(&self) -> anyhow::Result<()> {
        ensure!(!self.stop.load(Ordering::Relaxed), "the backfill has ended");
        Ok(())
    }

    /// Publishes `what` as the reason for waiting, and blocks for one `PAUSE`.
    pub(super) fn wait(&self, what: impl Into<String>) -> anyhow::Result<()> {
        *self.waiting_for.lock() = what.into();
        std::thread::park_timeout(PAUSE);
        self.check()
    }
}

pub(super) struct FrameSender<'a> {
    services: &'a NodeServices,
    state: &'a ReaderState,
    shards: Vec<ShardHandle>,
    ranges: Arc<RangeSet>,
    /// Records since the last frame.
    records: u32,
    /// When the rate allowed the last frame.
    due: Instant,
}

impl<'a> FrameSender<'a> {
    pub(super) fn new(services: &'a NodeServices, state: &'a ReaderState) -> Self {
        Self { services, state, shards: Vec::new(), ranges: Arc::default(), records: 0, due: Instant::now() }
    }

    /// Sets the ranges to feed, and refreshes the shard handles, because shards may have restarted since the last
    /// round.
    pub(super) fn begin_round(&mut self, ranges: RangeSet) {
        self.shards = self.services.router.handles().iter().map(ShardHandle::with_own_buffer).collect();
        self.ranges = Arc::new(ranges);
    }

    /// Counts a record, and sends a frame if one is due.
    pub(super) fn after_record(&mut self, decoder: &mut BackfillDecoder, offset: Offset) -> anyhow::Result<()> {
        self.state.new_paths.lock().add(&mut decoder.records, offset);
        self.records += 1;
        let is_due = self.state.rate.is_some_and(|rate| self.records >= rate / FRAMES_PER_SECOND_MIN);
        if is_due || decoder.records.is_full() { self.send(decoder) } else { Ok(()) }
    }

    pub(super) fn send(&mut self, decoder: &mut BackfillDecoder) -> anyhow::Result<()> {
        self.wait_for_turn()?;
        let frame = &decoder.frame();
        let rejected_rows = std::mem::take(&mut decoder.rejected_rows);
        self.state.rejected_rows.fetch_add(rejected_rows, Ordering::Relaxed);

        let grouped = self.services.assignment.group(&frame.chunk.rows);
        for (at, shard) in self.shards.iter().enumerate() {
            let share = FrameShare { frame, ranges: &self.ranges, rows: grouped.of_shard(at) };
            // The ranges of a stopped shard are restored, and a later round reads their records again.
            let _ = self.services.runtime.block_on(shard.apply(share)).and_then(|()| shard.flush());
        }
        crash::at(CrashPoint::InBackfill);
        Ok(())
    }

    /// Blocks until the rate limit and the memory budget allow the next frame. Lagging live ingest adds a single pause.
    fn wait_for_turn(&mut self) -> anyhow::Result<()> {
        let records = std::mem::take(&mut self.records);
        if let Some(rate) = self.state.rate {
            // Unused rate accumulates for at most one pause, which limits bursts.
            let one_pause_ago = Instant::now().checked_sub(PAUSE).unwrap_or(self.due);
            let time_for_records = Duration::from_secs(records.into()) / rate;
            self.due = self.due.max(one_pause_ago) + time_for_records;
            while Instant::now() < self.due {
                self.state.wait("backfill.rate")?;
            }
        }

        while self.services.is_short_of_memory() {
            self.state.wait("memory; increase --memory-budget or add nodes")?;
        }
        if self.is_live_behind() {
            return self.state.wait("live ingest");
        }

        self.state.waiting_for.lock().clear();
        self.state.check()
    }

    /// Whether some partition has records that reads cannot see yet, and its source lags by more than `LIVE_LAG_MAX`.
    fn is_live_behind(&self) -> bool {
        let NodeServices { visible, progress, .. } = self.services;
        let visible = visible.offsets();
        let is_stale = |source: SourceId| progress.staleness(source, &visible).is_some_and(|lag| lag > LIVE_LAG_MAX);

        // Derived sources (events with looked-up fields) are ignored, because their staleness includes the pauses of
        // the tasks that make the lookups.
        let plan = self.services.plans.latest();
        progress.running_partitions().into_iter().any(|partition| {
            let source = partition.source();
            if plan.sources.is_derived(source) {
                return false;
            }
            let has_backlog = progress.log_end(partition) > visible.get(partition);
            has_backlog && is_stale(source)
        })
    }
}
