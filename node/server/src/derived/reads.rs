//! Makes the lookups of a derived source's loader, as reads of tables and views.
//!
//! A lookup must see everything that the looked-up source contained when the event arrived (PROTOCOLS L R6). So each
//! round first determines the current end offsets of those sources, and its reads wait for these offsets.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use featuregrid_actors::derived::{DerivedLoader, LookupBatch, LookupRead};
use featuregrid_actors::ports::MonotonicTime;
use featuregrid_actors::shard::{ViewAnswer, ViewReading};
use featuregrid_actors::window::AsOf;
use featuregrid_base::clock;
use featuregrid_protocol::ids::{Offset, PartitionId, SourceId};
use featuregrid_protocol::plan::{Plan, ViewPlan};
use featuregrid_protocol::position::OffsetVector;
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
    loads_files: bool,
    /// Where the logs of `sources` ended after `began`.
    ends: OffsetVector,
    sources: BTreeSet<SourceId>,
}

impl LookupRound {
    /// With `loads_files`, file-backed tables are also reloaded before they are read.
    pub(super) fn new(loads_files: bool) -> Self {
        Self { began: clock::monotonic(), loads_files, ends: OffsetVector::default(), sources: BTreeSet::new() }
    }

    pub(super) fn has_read(&self) -> bool {
        !self.sources.is_empty()
    }

    /// Makes all lookups that are due. An error describes what the round is waiting for, and the call may be repeated.
    pub(super) async fn complete(&mut self, node: &DerivedSources, loader: &mut DerivedLoader) -> Result<(), String> {
        let plan = &*Arc::clone(loader.plan());
        loop {
            let batches = loader.due_reads(self.began);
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
            for batches in batches.chunks(2) {
                let answers = join_all(batches.iter().map(|batch| read(&node.services, plan, batch, &self.ends))).await;
                for (batch, answers) in batches.iter().zip(answers) {
                    loader.accept(batch, answers.map_err(|error| explain(&plan.views[batch.selection.view], &error))?);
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
    ) -> Result<OffsetVector, String> {
        let NodeServices { progress, segment_logs, .. } = &*self.services;
        let partitions = progress.partitions_of(view.source);
        if let Some(why) = partitions.iter().find_map(|partition| progress.halted(*partition)) {
            return Err(format!("a partition of `{}` is halted: {why}", plan.source_of(view).name));
        }

        if !plan.sources.has_table_log(view.source) {
            let unknown = "the ends of the topics are unknown; check the brokers";
            let mut ends = sample_after(&self.services, time).await.ok_or(unknown)?;
            ends.0
                .retain(|partition, end| partition.source() == view.source && *end > progress.start_offset(*partition));
            return if ends.0.values().any(|end| *end == Offset::MAX) { Err(unknown.to_owned()) } else { Ok(ends) };
        }

        let has_files = plan.source_of(view).files().is_some();
        // A table that a backfill is still loading is not waited for. Lookups in it are marked for a later repair.
        let must_load = (loads_files || !has_files) && !plan.backfill().is_some_and(|backfill| backfill.stages(view));
        let loaded =
            if must_load { self.tables.catch_up(view.source, Instant::now() + LOAD_TIMEOUT).await } else { Ok(0) };
        let end = match loaded {
            // Files have no arrival time. While they are rejected or missing, the last good rows are used.
            Err(_) if has_files => 0,
            loaded => loaded.map_err(|why| format!("table `{}` is {why}", plan.source_of(view).name))?,
        };
        Ok(OffsetVector([(PartitionId::of_table(view.source), end.max(segment_logs.of(view.source).end()))].into()))
    }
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
    let present = AsOf::Now { clock: clock::wall() };
    let entity =
        |read: &LookupRead| EntityLookup { key: read.key[..].into(), as_of: read.time.map_or(present, AsOf::At) };
    let request_values = 0..plan.views[batch.selection.view].request.len();

    let mut answers = Vec::with_capacity(batch.reads.len());
    let mut chunk_size = batch.reads.len();
    while let Some(reads) = batch.reads[answers.len()..].chunks(chunk_size).next() {
        let column = |value| reads.iter().map(|read| read.sent.row(0).get(value).clone()).collect();
        let read = RoutedRead {
            index: plan.index,
            selections: [batch.selection.clone()].into(),
            sent: [request_values.clone().map(column).collect()].into(),
            entities: reads.iter().map(entity).collect(),
            at_least: batch.at_least(plan, ends),
            deadline: Instant::now() + READ_TIMEOUT,
            ticket: None,
        };
        match services.router.read(read).await {
            Err(ReadError::TooManySteps) if chunk_size > 1 => chunk_size /= 2,
            read => answers.extend(read?.of_selection(0).map(ViewAnswer::to_reading)),
        }
    }
    Ok(answers)
}

fn explain(view: &ViewPlan, error: &ReadError) -> String {
    match error {
        ReadError::Behind => format!("`{}` is behind its source", view.name),
        ReadError::Loading { .. } => error.to_string(),
        _ => format!("`{}` cannot be read: {error}", view.name),
    }
}
