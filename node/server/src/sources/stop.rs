//! Stops sources, and waits until everything that reads them has reached their ends.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use featuregrid_actors::resumption::ReadPartition;
use featuregrid_base::background;
use featuregrid_base::error::ClassifiedError;
use featuregrid_base::log::LogError;
use featuregrid_protocol::ids::{Offset, PartitionId, SourceId};
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::source_change::SourceChange;
use futures_util::future::join_all;

use super::SourceCommands;
use crate::sinks::read_stored_positions;

/// How long the command waits for ingest to reach the present end of the topics.
const CATCH_UP_MAX: Duration = Duration::from_secs(30);
/// How long the readers of a source may make no progress before the command gives up on them. Sinks store their
/// positions only every few seconds.
const STALL_MAX: Duration = Duration::from_secs(20);
/// Each check reads all manifests.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// For each reader that is behind, such as "the snapshots of `clicks`", how many offsets it lacks.
type Backlog = BTreeMap<String, Offset>;

/// How far a source was read before its stop.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LastRead {
    AtEnd,
    /// The topic has further records, which a mirror can still copy.
    Behind,
    Unreachable,
}

impl SourceCommands {
    /// Returns a warning for each reader that has not reached the end. Repeating this for stopped sources only waits.
    pub(crate) async fn stop(&mut self, sources: &BTreeSet<SourceId>) -> Result<Vec<String>, ClassifiedError> {
        let is_running = |source: &SourceId| self.plan.sources[*source].stop_offsets().is_none();
        let running = BTreeSet::from_iter(sources.iter().copied().filter(is_running));
        let mut warnings = Vec::new();
        let mut unreachable = BTreeSet::new();
        if !running.is_empty() {
            self.require_no_backfill()?;
            let reached = join_all(running.iter().map(|source| self.read_to_end(*source))).await;
            for (source, last_read) in running.iter().zip(reached).filter(|(_, it)| *it != LastRead::AtEnd) {
                if last_read == LastRead::Unreachable {
                    unreachable.insert(*source);
                }
                let name = &self.plan.sources[*source].name;
                warnings.push(format!(
                    "`{name}` could not be read to its end; if the next topic lacks the unread records, they are lost"
                ));
            }
        }

        // After a crash of all nodes, the history or a derived log may be ahead of every replica (trace M2).
        let positions = self.positions(sources).await?;
        let until =
            OffsetVector(positions.iter().map(|(partition, read)| (*partition, read.furthest().next)).collect());
        if !running.is_empty() || positions.values().any(|read| read.furthest().next > read.limit) {
            self.activate(SourceChange::Stop { sources: sources.clone(), until, unreachable }).await?;
        }

        let backlog = self.settle(sources).await?;
        let warning = |(reader, offsets)| format!("{reader} could not reach the end, and is {offsets} offsets behind");
        warnings.extend(backlog.into_iter().map(warning));
        Ok(warnings)
    }

    /// Lets ingest reach the present end of the topic, as far as it can be read.
    async fn read_to_end(&self, source: SourceId) -> LastRead {
        let progress = &self.services.progress;
        let mut partitions = progress.readable_partitions();
        partitions.retain(|partition| partition.source() == source);
        if !progress.rebuild.has_begun() {
            return LastRead::Unreachable;
        }

        let Ok(mut ends) = self.services.ends_of(partitions.clone()).await else { return LastRead::Unreachable };
        ends.0.retain(|partition, _| partitions.contains(partition));
        let has_reached = self.services.reaches(&ends, Instant::now() + CATCH_UP_MAX).await;
        if partitions.len() < progress.partitions_of(source).len() {
            return LastRead::Unreachable;
        }
        if has_reached && !self.hides_records(partitions).await { LastRead::AtEnd } else { LastRead::Behind }
    }

    /// Whether an open transaction may keep records of these partitions from all readers.
    async fn hides_records(&self, partitions: Vec<PartitionId>) -> bool {
        let log = Arc::clone(&self.services.log);
        let request = move || {
            let written = log.uncommitted_ends(&partitions)?;
            Ok::<_, LogError>(log.ends(&partitions)?.covers(&written))
        };
        !matches!(background::run(request).await, Ok(Ok(true)))
    }

    /// Waits while the readers advance, and returns those that are still behind.
    async fn settle(&self, sources: &BTreeSet<SourceId>) -> Result<Backlog, ClassifiedError> {
        let mut last_backlog = Backlog::new();
        let mut advanced_at = Instant::now();
        loop {
            self.services.request_snapshots();
            self.services.history_flush.store(true, Ordering::Relaxed);
            tokio::time::sleep(CHECK_INTERVAL).await;

            let positions = self.positions(sources).await?;
            let mut backlog = self.backlog_of_sinks(&positions).await?;
            // Nothing is written to the history of a blocked partition, so waiting for that would be in vain.
            let mut hopeless = Backlog::new();
            for (partition, read) in &positions {
                let name = &self.plan.sources[partition.source()].name;
                let snapshots = read.snapshots.values().map(|position| position.next).min().unwrap_or(read.limit);
                add(&mut backlog, format!("a snapshot of `{name}`"), read.limit, snapshots);

                let history = read.history.as_ref().map_or(read.limit, |position| position.next);
                let list = if self.services.progress.is_blocked(*partition) { &mut hopeless } else { &mut backlog };
                add(list, format!("the event history of `{name}`"), read.limit, history);
            }

            if backlog != last_backlog {
                last_backlog.clone_from(&backlog);
                advanced_at = Instant::now();
            }
            if backlog.is_empty() || advanced_at.elapsed() >= STALL_MAX {
                backlog.append(&mut hopeless);
                return Ok(backlog);
            }
        }
    }

    /// A sink finds its position in Kafka, and on other brokers only in the object store. So the stored one must be
    /// final, or the sink would repeat records there.
    async fn backlog_of_sinks(
        &self,
        positions: &BTreeMap<PartitionId, ReadPartition>,
    ) -> Result<Backlog, ClassifiedError> {
        let mut backlog = Backlog::new();
        let mut stored = read_stored_positions(&*self.services.objects).await?;
        for sink in self.plan.sinks.iter().filter(|sink| sink.follows_log()) {
            let table = stored.0.remove(&(sink.name.clone(), sink.since)).unwrap_or_default();
            let root = self.plan.sources.root_source(sink.source);
            for (parent, read) in positions.iter().filter(|(partition, _)| partition.source() == root) {
                let partition = parent.in_source(sink.source);
                let end = match sink.source == root {
                    true => read.limit,
                    false => self.services.segment_logs.of_derived(partition).end(),
                };
                let begin = sink.start.offsets.get(partition).max(self.services.progress.start_offset(*parent));
                let next = |range: &RangeId| table.delivered(*range, partition).unwrap_or(begin);
                let lowest = read.snapshots.keys().map(next).min().unwrap_or(end);
                add(&mut backlog, format!("sink `{}`", sink.name), end, lowest);
            }
        }
        Ok(backlog)
    }
}

fn add(backlog: &mut Backlog, reader: String, end: Offset, next: Offset) {
    if next < end {
        *backlog.entry(reader).or_default() += end - next;
    }
}
