//! Delays a sink's table lookups until the table is up to date.
//!
//! The lookup for an event must see every record that was in the table's topic when the event arrived. So the sink
//! requests a *load*, in which the table's loader copies the topic's new records to the *table log*, from which nodes
//! read the table. See `docs/internals/protocols.md`, section J, rule R5.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use featuregrid_protocol::ids::{Offset, PartitionId, SourceId};
use featuregrid_protocol::plan::{Plan, ViewPlan};
use featuregrid_protocol::position::OffsetVector;
use parking_lot::Mutex;

use crate::routing::ReadError;
use crate::state::progress::IngestProgress;
use crate::tables::NodeTables;

/// The longest wait for a load: several times what a takeover of the loader needs.
const WAIT_MAX: Duration = Duration::from_secs(30);
/// The shorter wait after a failure, so that the sink does not fall further behind with each batch.
const RETRY_WAIT_MAX: Duration = Duration::from_secs(5);

pub struct TableWaits {
    tables: Arc<NodeTables>,
    barriers: Mutex<BTreeMap<SourceId, LoadBarrier>>,
}

/// The last awaited load of a table. One load serves all events that had arrived before it, such as a whole backlog.
#[derive(Clone, Default)]
struct LoadBarrier {
    /// The events before these offsets had arrived when the load began.
    events: OffsetVector,
    /// The end of the table log after the load.
    end: Offset,
    /// Whether the last wait for a later load has failed.
    has_failed: bool,
}

pub(super) enum LookupError {
    /// The evaluation is repeated.
    Read(ReadError),
    /// The events are skipped, with this explanation.
    Behind(String),
}

impl TableWaits {
    #[must_use]
    pub fn new(tables: Arc<NodeTables>) -> Self {
        Self { tables, barriers: Mutex::default() }
    }

    /// Waits for a load of each table that a view reads, and returns the table log offsets that the lookups must see.
    ///
    /// `read` is the view's index in `plan.reads()`. The lookups are for the events before the offsets `events`.
    pub(super) async fn offsets(
        &self,
        progress: &IngestProgress,
        plan: &Plan,
        read: usize,
        events: &OffsetVector,
    ) -> Result<OffsetVector, LookupError> {
        let follows_topic =
            |view: &&ViewPlan| plan.sources.has_table_log(view.source) && plan.source_of(view).files().is_none();
        let tables: Vec<&ViewPlan> = plan.reads().stored_views(read).filter(follows_topic).collect();
        let mut offsets = OffsetVector::default();
        for table in tables {
            offsets.0.insert(PartitionId::of_table(table.source), self.wait(progress, table, events).await?);
        }
        Ok(offsets)
    }

    /// Returns the end of the table log after a load that began when `events` had arrived. Reuses the last load if
    /// possible.
    async fn wait(
        &self,
        progress: &IngestProgress,
        table: &ViewPlan,
        events: &OffsetVector,
    ) -> Result<Offset, LookupError> {
        let last_load = self.barriers.lock().get(&table.source).cloned().unwrap_or_default();
        if last_load.events.covers(events) {
            return Ok(last_load.end);
        }

        // `first_loads` lists the tables whose first load has ended. A first load may take hours, so the sink retries
        // the events instead of skipping them.
        if !progress.first_loads.read().contains_key(&table.source) {
            let records = progress.log_end(PartitionId::of_table(table.source));
            return Err(LookupError::Read(ReadError::Loading { table: table.name.clone(), records }));
        }

        // The load also serves all other events that are known to be in the log by now.
        let mut arrived = events.clone();
        if let Some(sample) = progress.last_log_end_sample() {
            arrived.raise(&sample.known_ends());
        }
        let timeout = if last_load.has_failed { RETRY_WAIT_MAX } else { WAIT_MAX };
        let loaded = self.tables.catch_up(table.source, Instant::now() + timeout).await;

        let mut barriers = self.barriers.lock();
        let barrier = barriers.entry(table.source).or_default();
        barrier.has_failed = loaded.is_err();
        let end = loaded.map_err(|why| {
            LookupError::Behind(format!(
                "table `{}` did not get the records of its topic in time, because it is {why}; `featuregrid training-set` computes these values",
                table.name
            ))
        })?;
        barrier.events.raise(&arrived);
        barrier.end = barrier.end.max(end);
        Ok(end)
    }
}
