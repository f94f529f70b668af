//! The thread that writes the derived log of one source, for the partitions assigned to this node. A *derived log* has
//! the records of a parent source, enriched with values that are looked up in tables or views. Each of its partitions
//! mirrors one of the parent, called its *root partition*.
//!
//! Each step reads new records of the parent source, makes their lookups in one *round*, and appends the enriched
//! records to the object store as a *segment* for each partition when they are due. The thread does the I/O. The
//! *loader*, a `DerivedLoader`, buffers the records and makes the decisions.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use featuregrid_actors::derived::DerivedLoader;
use featuregrid_actors::ports::write::WriteVerdict;
use featuregrid_actors::tables::LoadError;
use featuregrid_archive::segments::{EncodedSegment, SourceBundles};
use featuregrid_base::clock;
use featuregrid_base::crash::{self, CrashPoint};
use featuregrid_base::error::ClassifiedError;
use featuregrid_base::obstacles::{ObstacleCause, ObstacleReporter};
use featuregrid_base::tasks::{self, TaskKind, ThreadCancellation};
use featuregrid_object_store::write::create;
use featuregrid_protocol::bundle::{LaneId, SegmentNotice};
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::{PartitionId, SourceId};
use featuregrid_protocol::limits::SEGMENT_BYTES;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::table_log::TableSegment;
use futures_util::future::join_all;

use super::parent::ParentReader;
use super::reads::LookupRound;
use super::{CHECK_INTERVAL, DerivedSources, every};
use crate::services::NodeServices;

/// Lookups are made at least this often, regardless of the segment interval `every`. A lookup is made for its event's
/// time, and a view can answer exactly only for recent times.
const ROUND_INTERVAL: Duration = Duration::from_millis(200);
/// How often a thread without work looks for records.
const IDLE_INTERVAL: Duration = Duration::from_millis(25);
/// How long steps must fail before that is reported. Longer than a failover, so that only lasting failures are shown.
const PATIENCE: Duration = Duration::from_secs(8);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

struct LoaderThread<'a> {
    node: &'a DerivedSources,
    services: &'a NodeServices,
    source: SourceId,
    name: String,
    bundles: Arc<SourceBundles>,
    loader: DerivedLoader,
    parent: ParentReader<'a>,
    /// The partitions that this node is loading.
    partitions: Vec<PartitionId>,
    /// The unfinished round of lookups. A round waits until the looked-up views have reached the ends of their logs. A
    /// failed round is resumed, because each new one would wait for later ends, and might never finish.
    round: Option<LookupRound>,
    /// Whether file-backed tables must be reloaded before the next lookups, because they may have changed while this
    /// thread was not making lookups.
    must_reload_files: bool,
    /// The beginning of the last round that has written a segment.
    written: Option<Instant>,
}

pub(super) fn run(node: &DerivedSources, source: SourceId, cancellation: &ThreadCancellation) {
    let services = &*node.services;
    let loader = DerivedLoader::new(services.plans.history(), source);
    let bundles = {
        let _runtime = services.runtime.enter();
        services.segment_logs.bundles_of(source)
    };
    let is_always_bundled = services.plans.history().has_always_had(source, FormatLevel::BUNDLED_SEGMENTS);
    bundles.is_always_bundled.store(is_always_bundled, Ordering::Relaxed);
    let mut thread = LoaderThread {
        node,
        services,
        source,
        name: loader.plan().sources[source].name.clone(),
        bundles,
        loader,
        parent: ParentReader::new(services, source, node.buffer_bytes),
        partitions: Vec::new(),
        round: None,
        must_reload_files: true,
        written: None,
    };

    let obstacle = ObstacleReporter::new(ObstacleCause::Lookup);
    let mut last_success = Instant::now();
    let mut pause = Duration::ZERO;
    // Sleep before each step, and end when the thread is cancelled.
    while cancellation.pause(pause) {
        tasks::panic_if_requested(TaskKind::DerivedLoader);
        let outcome = thread.step();
        if let Err(error) = &outcome {
            tracing::debug!(source = thread.name.as_str(), kind = ?error.kind(), "a loader step has failed");
        }

        pause = *outcome.as_ref().unwrap_or(&RETRY_INTERVAL);
        match outcome {
            Ok(_) => {
                last_success = Instant::now();
                obstacle.clear();
                let status = if thread.partitions.is_empty() { None } else { Some(Ok(())) };
                node.report(&thread.name, TaskKind::DerivedLoader, status);
            }
            // Steps also fail while a derived source that this one looks up is behind, so allow for its normal lag.
            Err(error) if last_success.elapsed() >= PATIENCE + delay_of_chain(thread.loader.plan(), source) => {
                thread.must_reload_files = true;
                let help = "no events are lost in the meantime; see `featuregrid tables`";
                obstacle.report(format!("the lookups of `{}`: {error}", thread.name), help);
                // The thread retries after every kind of error, so its published state is always `waiting`.
                let status = LoadError::Waiting(error.to_string());
                node.report(&thread.name, TaskKind::DerivedLoader, Some(Err(status)));
            }
            Err(_) => {}
        }
    }
    node.report(&thread.name, TaskKind::DerivedLoader, None);
}

/// The normal lag of the derived sources that `source` looks up, accumulated along the longest chain of lookups.
fn delay_of_chain(plan: &Plan, source: SourceId) -> Duration {
    let delays = plan.derivations().looked_up(source).filter_map(|view| {
        let wait =
            plan.sources.derived(view.source)?.lookups.iter().map(|lookup| lookup.wait.0.unsigned_abs()).max()?;
        Some(every(plan, view.source) + Duration::from_micros(wait) + delay_of_chain(plan, view.source))
    });
    delays.max().unwrap_or_default()
}

impl LoaderThread<'_> {
    /// Reads, looks up and writes once. Returns the pause before the next step.
    fn step(&mut self) -> Result<Duration, ClassifiedError> {
        let began = Instant::now();
        self.follow_cluster()?;

        if !self.parent.is_ahead(&self.loader, &self.partitions) && !self.has_unwritten_records() {
            if self.partitions.is_empty() {
                self.must_reload_files = true;
                return Ok(CHECK_INTERVAL);
            }
            return Ok(IDLE_INTERVAL);
        }

        // New records are read only if no failed round is to be resumed. A read error is returned only at the end, so
        // that the records before it are still written.
        let read_result =
            if self.round.is_none() { self.parent.read(&mut self.loader, &self.partitions) } else { Ok(()) };
        self.complete_round()?;

        let segment_interval = every(self.loader.plan(), self.source);
        let is_full = self.loader.bytes() >= SEGMENT_BYTES.min(self.node.buffer_bytes);
        let is_due = is_full || self.written.is_none_or(|written| began - written >= segment_interval);
        let has_written = if is_due { self.write()? } else { false };
        if has_written {
            self.written = Some(began);
        }

        read_result?;
        // If a full buffer has just been emptied, more records are probably waiting, so do not pause.
        let has_backlog = is_full && has_written && self.loader.bytes() < SEGMENT_BYTES;
        Ok(if has_backlog {
            Duration::ZERO
        } else {
            segment_interval.min(ROUND_INTERVAL).saturating_sub(began.elapsed())
        })
    }

    /// Makes the lookups that are due. After an error, the round stays in `self.round` for the next step.
    fn complete_round(&mut self) -> Result<(), ClassifiedError> {
        let round = self.round.get_or_insert_with(|| LookupRound::new(self.must_reload_files));
        self.services.runtime.block_on(round.complete(self.node, &mut self.loader))?;
        // A round in which no lookup was due has not reloaded the files either.
        if round.has_read() {
            self.must_reload_files = false;
        }
        self.round = None;
        Ok(())
    }

    /// Whether the loader has read beyond the end of the stored log in any partition.
    fn has_unwritten_records(&self) -> bool {
        self.partitions.iter().any(|partition| {
            let stored_end = self.services.segment_logs.of_derived(*partition).end();
            self.loader.next_offset(*partition).is_some_and(|next| next > stored_end)
        })
    }

    /// Restarts the loader after a definitions change, and starts or stops partitions as range ownership moves.
    fn follow_cluster(&mut self) -> Result<(), ClassifiedError> {
        let NodeServices { plans, progress, segment_logs, runtime, .. } = self.services;
        let history = plans.history();
        if history.latest().index != self.loader.plan().index {
            self.loader = DerivedLoader::new(history, self.source);
            self.round = None;
        }

        let plan = Arc::clone(self.loader.plan());
        let mut assigned = progress.partitions_of(self.source);
        // `rebuild` begins when the brokers first answer this node. The source must also still be declared.
        let is_running = progress.rebuild.has_begun() && plan.derivations().declaring(self.source).next().is_some();
        assigned.retain(|partition| {
            let parent = plan.sources.root_partition(*partition);
            is_running
                && progress.contains(parent)
                && progress.halted(parent).is_none()
                && self.node.may_load(&self.name, *partition)
        });

        let previous = std::mem::replace(&mut self.partitions, assigned);
        for lost in previous.into_iter().filter(|partition| !self.partitions.contains(partition)) {
            self.loader.stop(lost);
            self.parent.reassign();
        }

        for &partition in &self.partitions {
            // A partition without a next offset is not running in the loader. Start it at the end of its stored log.
            if self.loader.next_offset(partition).is_none() {
                let head = runtime.block_on(segment_logs.of_derived(partition).refresh())?;
                self.loader.start(partition, &head, progress.start_offset(plan.sources.root_partition(partition)));
                self.parent.reassign();
            }
        }
        Ok(())
    }

    /// Appends all segments that are ready, and returns whether there were any.
    fn write(&mut self) -> Result<bool, ClassifiedError> {
        // Only records that this node has already applied in the parent may be written.
        let visible = self.parent.visible(&self.loader, &self.partitions);
        let mut has_written = false;
        while self.services.plans.latest().index == self.loader.plan().index {
            let mut segments = Vec::new();
            for &partition in &self.partitions {
                if !self.node.may_load(&self.name, partition) {
                    continue;
                }
                if let Some(segment) = self.loader.take_segment(partition, visible.get(partition), clock::wall()) {
                    segments.push((partition, segment));
                }
            }
            if segments.is_empty() {
                break;
            }

            has_written = true;
            let mut written = Vec::new();
            let outcome = self.services.runtime.block_on(async {
                if self.services.plans.format_level() >= FormatLevel::BUNDLED_SEGMENTS {
                    self.append_bundled(&segments, &mut written).await
                } else {
                    self.append_singly(&segments, &mut written).await
                }
            });

            // Unless a segment is known to be written, its partition must restart from the stored log.
            for (partition, _) in segments.iter().filter(|(partition, _)| !written.contains(&partition.number())) {
                self.loader.stop(*partition);
            }
            outcome?;
        }
        Ok(has_written)
    }

    /// Adds the number of each partition whose segment is stored to `written`, also if others fail.
    async fn append_bundled(
        &self,
        segments: &[(PartitionId, TableSegment)],
        written: &mut Vec<u32>,
    ) -> Result<(), ClassifiedError> {
        let services = self.services;
        let close = async |(partition, segment): &(PartitionId, TableSegment)| {
            services.segment_logs.of_derived(*partition).close(segment.head.first, WRITE_TIMEOUT).await
        };
        let mut encoded = BTreeMap::new();
        for ((partition, segment), is_closed) in segments.iter().zip(join_all(segments.iter().map(close)).await) {
            if is_closed? {
                let bytes = segment.encode(FormatLevel::BUNDLED_SEGMENTS).map_err(ClassifiedError::internal)?;
                encoded.insert(partition.number(), EncodedSegment { head: segment.head.clone(), bytes });
            }
        }

        crash::at(CrashPoint::BeforeDerivedSegment);
        let outcomes = self.bundles.append(LaneId::of_writer(&self.partitions), &encoded, WRITE_TIMEOUT).await;
        for bundle in outcomes.iter().flatten() {
            crash::at(CrashPoint::AfterDerivedSegment);
            services.announce(SegmentNotice::Bundle(self.source, bundle.id));
            written.extend(&bundle.partitions);
        }
        outcomes.into_iter().try_for_each(|outcome| outcome.map(drop))
    }

    /// Like [`Self::append_bundled`], with one object for each segment, which earlier releases can read.
    async fn append_singly(
        &self,
        segments: &[(PartitionId, TableSegment)],
        written: &mut Vec<u32>,
    ) -> Result<(), ClassifiedError> {
        let appends = segments.iter().map(|(partition, segment)| append(self.services, *partition, segment));
        let outcomes = join_all(appends).await;
        let stored = segments.iter().zip(&outcomes).filter(|(_, outcome)| **outcome == Ok(true));
        written.extend(stored.map(|((partition, _), _)| partition.number()));
        outcomes.into_iter().try_for_each(|outcome| outcome.map(drop))
    }
}

/// Creates the segment in the object store. Returns `false` if another loader has written a segment at this offset
/// first.
async fn append(
    services: &NodeServices,
    partition: PartitionId,
    segment: &TableSegment,
) -> Result<bool, ClassifiedError> {
    let log = services.segment_logs.of_derived(partition);
    let first = segment.head.first;
    let body: Arc<[u8]> = segment.encode(services.plans.format_level()).map_err(ClassifiedError::internal)?.into();

    crash::at(CrashPoint::BeforeDerivedSegment);
    let verdict = create(&*services.objects, &log.key(first), Arc::clone(&body), WRITE_TIMEOUT).await;
    let is_written = matches!(verdict?, WriteVerdict::Done { .. });
    if is_written {
        crash::at(CrashPoint::AfterDerivedSegment);
        log.remember(first, &body);
        log.add(segment.head.clone());
    }
    Ok(is_written)
}

#[cfg(test)]
mod tests {
    use featuregrid_protocol::definition::compile;
    use featuregrid_protocol::ids::ControlIndex;

    use super::*;

    const CHAIN: &str = "project: p
entities:
  user: { join_keys: [user_id] }
sources:
  payments: { kafka: { topic: payments }, format: json, fields: { user_id: user }, event_timestamp: ts }
  first:
    from: payments
    every: 2s
    with: { a: { view: of_payments, wait: 5s } }
    fields: { x: a.n_1d }
  second:
    from: payments
    every: 3s
    with: { a: { view: of_first, wait: 10s }, b: { view: of_payments, wait: 1s } }
    fields: { x: a.n_1d + b.n_1d }
  third:
    from: payments
    with: { a: of_first, b: of_second }
    fields: { x: a.n_1d + b.n_1d }
feature_views:
  of_payments: { entity: user, source: payments, features: { n: { count: true, windows: [1d] } } }
  of_first: { entity: user, source: first, features: { n: { sum: x, windows: [1d] } } }
  of_second: { entity: user, source: second, features: { n: { sum: x, windows: [1d] } } }
  of_third: { entity: user, source: third, features: { n: { sum: x, windows: [1d] } } }
";

    #[test]
    fn expected_delay_accumulates_along_the_longest_chain() {
        let plan = compile(CHAIN, "test", None, ControlIndex(0)).unwrap_or_else(|errors| panic!("{errors}"));
        let seconds = |source| delay_of_chain(&plan, plan.sources.id_of(source).unwrap()).as_secs();

        assert_eq!(seconds("first"), 0);
        assert_eq!(seconds("second"), 2 + 5);
        assert_eq!(seconds("third"), 2 + 5 + 3 + 10);
    }
}
