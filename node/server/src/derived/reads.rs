//! Makes the lookups of a derived source, whose events are enriched with values read from tables and views. The
//! source's *loader* buffers the events, and requests their lookups in *rounds*.
//!
//! A lookup must see everything that the looked-up source contained when the event arrived
//! (`docs/internals/protocols.md`, section L, rule R6). So each round first determines the current end offsets of those
//! sources, and its reads wait for these offsets.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use featuregrid_actors::derived::{DerivedLoader, LookupBatch, LookupRead};
use featuregrid_actors::ports::MonotonicTime;
use featuregrid_actors::shard::{ViewAnswer, ViewReading};
use featuregrid_base::clock;
use featuregrid_base::error::ClassifiedError;
use featuregrid_protocol::ids::{Offset, PartitionId, SourceId};
use featuregrid_protocol::plan::{Plan, SourceKind, ViewPlan};
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::time::Timestamp;
use futures_util::future::join_all;

use super::DerivedSources;
use crate::routing::{EntityLookup, ReadError, RoutedRead};
use crate::services::NodeServices;

/// The timeout of a read. Afterwards the loader rechecks its ownership and the definitions, and tries again.
const READ_TIMEOUT: Duration = Duration::from_secs(2);
/// The timeout for loading a table, which may have to wait for a takeover of the table's loader.
const LOAD_TIMEOUT: Duration = Duration::from_secs(10);

/// The lookups for the records that a loader has buffered at one moment.
pub(super) struct LookupRound {
    began: MonotonicTime,
    began_by_wall_clock: Timestamp,
    loads_files: bool,
    /// Where the logs of `sources` ended after `began`.
    ends: OffsetVector,
    /// The looked-up sources whose ends this round has determined.
    sources: BTreeSet<SourceId>,
}

impl LookupRound {
    /// With `loads_files`, file-backed tables are also reloaded before they are read.
    pub(super) fn new(loads_files: bool) -> Self {
        Self {
            began: clock::monotonic(),
            began_by_wall_clock: clock::wall(),
            loads_files,
            ends: OffsetVector::default(),
            sources: BTreeSet::new(),
        }
    }

    pub(super) fn has_read(&self) -> bool {
        !self.sources.is_empty()
    }

    /// Makes all lookups that are due. An error describes what the round is waiting for, and the call may be repeated.
    pub(super) async fn complete(
        &mut self,
        node: &DerivedSources,
        loader: &mut DerivedLoader,
    ) -> Result<(), ClassifiedError> {
        let plan = &*Arc::clone(loader.plan());
        loop {
            let batches = loader.due_reads(self.began, self.began_by_wall_clock);
            if batches.is_empty() {
                return Ok(());
            }

            for view in batches.iter().map(|batch| &plan.views[batch.selection.view]) {
                if !self.sources.contains(&view.source) {
                    self.ends.raise(&node.ends_after(self.began, plan, view, self.loads_files).await?);
                    self.sources.insert(view.source);
                }
            }

            // Only two batches at a time, so that the shards can serve client reads during a backlog.
            for pair in batches.chunks(2) {
                let results = join_all(pair.iter().map(|batch| read(&node.services, plan, batch, &self.ends))).await;
                for (batch, answers) in pair.iter().zip(results) {
                    let view = &plan.views[batch.selection.view];
                    if plan.sources.has_table_log(view.source) {
                        let log = node.services.segment_logs.of(view.source);
                        loader.set_known_versions(batch, log.of_last(|head| head.cursor.known_versions()));
                    }
                    loader.accept(batch, answers.map_err(|error| classify(&view.name, &error))?);
                }
            }
        }
    }
}

impl DerivedSources {
    /// Returns offsets at which a view includes everything that its source contained at `time`. An error describes what
    /// is not ready yet.
    pub(super) async fn ends_after(
        &self,
        time: MonotonicTime,
        plan: &Plan,
        view: &ViewPlan,
        loads_files: bool,
    ) -> Result<OffsetVector, ClassifiedError> {
        let NodeServices { progress, .. } = &*self.services;
        let partitions = progress.partitions_of(view.source);
        if let Some(why) = partitions.iter().find_map(|partition| progress.halted(*partition)) {
            let name = &plan.source_of(view).name;
            return Err(ClassifiedError::damaged(format!("a partition of `{name}` is halted: {why}")));
        }

        match plan.source_of(view).kind {
            SourceKind::Events | SourceKind::Derived(_) => {
                let ends = sample_after(&self.services, time).await.ok_or_else(unknown_ends)?;
                awaited_ends(ends, view.source, |partition| progress.start_offset(partition))
            }
            SourceKind::Table(_) | SourceKind::ChangingRows(..) => self.table_end(plan, view, loads_files).await,
        }
    }

    /// Loads the view's table if necessary, and returns the end of the table log, which stores the loaded rows.
    async fn table_end(
        &self,
        plan: &Plan,
        view: &ViewPlan,
        loads_files: bool,
    ) -> Result<OffsetVector, ClassifiedError> {
        let name = &plan.source_of(view).name;
        let has_files = plan.source_of(view).files().is_some();
        // A table from a topic is always loaded, and one from files only on request.
        let wants_load = !has_files || loads_files;
        // Lookups do not wait for a table that a backfill is reloading. Such lookups are marked for a later repair.
        let is_reloading = || plan.backfill().is_some_and(|backfill| backfill.stages(view));

        let mut loaded_end = 0;
        if wants_load && !is_reloading() {
            match self.tables.catch_up(view.source, Instant::now() + LOAD_TIMEOUT).await {
                Ok(end) => loaded_end = end,
                // While a table's files are rejected or missing, its last good rows are used.
                Err(_) if has_files => {}
                Err(error) => return Err(error.map_message(|state| format!("table `{name}` is {state}"))),
            }
        }

        let known_end = self.services.segment_logs.of(view.source).end();
        Ok(OffsetVector([(PartitionId::of_table(view.source), known_end.max(loaded_end))].into()))
    }
}

/// Selects the end offsets that a lookup in `source` must wait for. Partitions without records are left out.
fn awaited_ends(
    mut ends: OffsetVector,
    source: SourceId,
    start_offset: impl Fn(PartitionId) -> Offset,
) -> Result<OffsetVector, ClassifiedError> {
    ends.0.retain(|partition, end| partition.source() == source && *end > start_offset(*partition));
    // A blocked partition is sampled with the end `Offset::MAX`.
    if ends.0.values().any(|end| *end == Offset::MAX) { Err(unknown_ends()) } else { Ok(ends) }
}

fn unknown_ends() -> ClassifiedError {
    ClassifiedError::unavailable(
        "the end offsets of the topics are unknown; check the brokers, and the obstacles in `featuregrid status`",
    )
}

/// Waits for a sample of the log's end offsets that was taken at or after `time`. Returns `None` if sampling stalls.
async fn sample_after(NodeServices { progress, .. }: &NodeServices, time: MonotonicTime) -> Option<OffsetVector> {
    loop {
        let sampled = progress.sampled.notified();
        if let Some(sample) = progress.last_log_end_sample().filter(|sample| sample.at >= time) {
            return Some(sample.ends);
        }
        tokio::time::timeout(READ_TIMEOUT, sampled).await.ok()?;
    }
}

/// Performs the reads of a batch. If a request is too expensive for the router, continues with requests of half the
/// size.
async fn read(
    services: &NodeServices,
    plan: &Plan,
    batch: &LookupBatch,
    ends: &OffsetVector,
) -> Result<Vec<ViewReading>, ReadError> {
    let now = clock::wall();
    let view = &plan.views[batch.selection.view];
    let entity = |read: &LookupRead| EntityLookup { key: read.key[..].into(), as_of: read.as_of(plan, view, now) };
    let request_fields = 0..view.request.len();

    let mut answers = Vec::with_capacity(batch.reads.len());
    let mut chunk_size = batch.reads.len();
    // Each read yields one answer, so the unanswered reads begin at `answers.len()`. Take up to `chunk_size` of them.
    while let Some(reads) = batch.reads[answers.len()..].chunks(chunk_size).next() {
        // `sent` has the values of the view's request fields. Each lookup has one row of them, whereas the router
        // expects one column for each field.
        let column = |field| reads.iter().map(|read| read.sent.row(0).get(field).clone()).collect();
        let request = RoutedRead {
            index: plan.index,
            selections: [batch.selection.clone()].into(),
            sent: [request_fields.clone().map(column).collect()].into(),
            entities: reads.iter().map(entity).collect(),
            at_least: batch.at_least(plan, ends),
            deadline: Instant::now() + READ_TIMEOUT,
            ticket: None,
        };
        match services.router.read(request).await {
            Err(ReadError::TooManySteps) if chunk_size > 1 => chunk_size /= 2,
            result => answers.extend(result?.of_selection(0).map(ViewAnswer::to_reading)),
        }
    }
    Ok(answers)
}

fn classify(view: &str, error: &ReadError) -> ClassifiedError {
    let unreadable = format!("`{view}` cannot be read: {error}");
    match error {
        ReadError::Behind => ClassifiedError::unavailable(format!("`{view}` is behind its source")),
        ReadError::Loading { .. } => ClassifiedError::unavailable(error),
        ReadError::TooManySteps | ReadError::TooLarge => ClassifiedError::refused(unreadable),
        ReadError::Stale
        | ReadError::Rebuilding
        | ReadError::NoReplica
        | ReadError::Redefined
        | ReadError::NoLog { .. }
        | ReadError::UnreadableSource { .. }
        | ReadError::Overloaded => ClassifiedError::unavailable(unreadable),
    }
}

#[cfg(test)]
mod tests {
    use featuregrid_base::error::ErrorKind;

    use super::*;

    const LOOKED_UP: SourceId = SourceId(0);
    const OTHER: SourceId = SourceId(1);

    fn ends(source: SourceId, offsets: &[Offset]) -> OffsetVector {
        let partitions = (0..).map(|number| PartitionId::of(source, number).unwrap());
        OffsetVector(partitions.zip(offsets.iter().copied()).collect())
    }

    #[test]
    fn lookup_does_not_wait_for_a_partition_at_its_start_offset() {
        assert_eq!(awaited_ends(ends(LOOKED_UP, &[6, 5]), LOOKED_UP, |_| 5), Ok(ends(LOOKED_UP, &[6])));
    }

    #[test]
    fn unknown_end_is_an_outage_only_for_its_source() {
        let mut sample = ends(LOOKED_UP, &[6]);
        sample.raise(&ends(OTHER, &[3, Offset::MAX]));

        assert_eq!(awaited_ends(sample.clone(), LOOKED_UP, |_| 0), Ok(ends(LOOKED_UP, &[6])));
        assert_eq!(awaited_ends(sample, OTHER, |_| 0).unwrap_err().kind(), ErrorKind::Unavailable);
    }

    #[test]
    fn lag_is_transient_and_an_oversized_read_is_refused() {
        assert_eq!(classify("v", &ReadError::Behind), ClassifiedError::unavailable("`v` is behind its source"));
        assert_eq!(classify("v", &ReadError::NoReplica).kind(), ErrorKind::Unavailable);
        for error in [ReadError::TooManySteps, ReadError::TooLarge] {
            assert_eq!(classify("v", &error), ClassifiedError::refused(format!("`v` cannot be read: {error}")));
        }
    }
}
