//! The thread that loads the partitions of one derived source which are this node's.

use std::sync::Arc;
use std::time::{Duration, Instant};

use featuregrid_actors::lookups::DerivedLoader;
use featuregrid_actors::ports::write::WriteVerdict;
use featuregrid_actors::tables::LoadError;
use featuregrid_base::clock;
use featuregrid_base::crash::{self, CrashPoint};
use featuregrid_base::obstacles::{ObstacleCause, ObstacleReporter};
use featuregrid_base::tasks::{self, TaskKind, ThreadCancellation};
use featuregrid_object_store::write::create;
use featuregrid_protocol::ids::{PartitionId, SourceId};
use featuregrid_protocol::limits::SEGMENT_BYTES;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::table_log::TableSegment;
use futures_util::future::join_all;

use super::parent::ParentReader;
use super::reads::LookupRound;
use super::{CHECK_INTERVAL, DerivedSources, every};
use crate::services::NodeServices;

/// Lookups are made at least this often, whatever `every` is, because a page has only a few exact rows.
const ROUND_INTERVAL: Duration = Duration::from_millis(200);
/// How often a loader without work looks for records.
const IDLE_INTERVAL: Duration = Duration::from_millis(25);
/// Longer than a takeover, so that only lasting failures are shown.
const PATIENCE: Duration = Duration::from_secs(8);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

struct LoaderThread<'a> {
    node: &'a DerivedSources,
    services: &'a NodeServices,
    source: SourceId,
    name: String,
    loader: DerivedLoader,
    parent: ParentReader<'a>,
    /// Those that `loader` has started.
    partitions: Vec<PartitionId>,
    /// One that has failed is continued, so that it does not chase the ends of the logs.
    round: Option<LookupRound>,
    /// Whether the tables of files may have missed a change, because this loader was not running.
    has_paused: bool,
    /// The beginning of the last round that has written a segment.
    written: Option<Instant>,
}

pub(super) fn run(node: &DerivedSources, source: SourceId, until: &ThreadCancellation) {
    let services = &*node.services;
    let loader = DerivedLoader::new(services.plans.history(), source);
    let mut thread = LoaderThread {
        node,
        services,
        source,
        name: loader.plan().sources[usize::from(source.0)].name.clone(),
        loader,
        parent: ParentReader::new(services, source, node.buffer_bytes),
        partitions: Vec::new(),
        round: None,
        has_paused: true,
        written: None,
    };
    let obstacle = ObstacleReporter::new(ObstacleCause::Lookup);
    let mut succeeded = Instant::now();
    let mut pause = Duration::ZERO;
    while until.pause(pause) {
        tasks::panic_if_requested(TaskKind::DerivedLoader);
        let outcome = thread.step();
        pause = *outcome.as_ref().unwrap_or(&RETRY_INTERVAL);
        match outcome {
            Ok(_) => {
                succeeded = Instant::now();
                obstacle.clear();
                node.report(&thread.name, TaskKind::DerivedLoader, thread.partitions.first().map(|_| Ok(())));
            }
            Err(why) if succeeded.elapsed() >= PATIENCE + delay_of_chain(thread.loader.plan(), source) => {
                thread.has_paused = true;
                let help = "no event is lost meanwhile; see `featuregrid tables`";
                obstacle.report(format!("the lookups of `{}`: {why}", thread.name), help);
                node.report(&thread.name, TaskKind::DerivedLoader, Some(Err(LoadError::Waiting(why))));
            }
            Err(_) => {}
        }
    }
    node.report(&thread.name, TaskKind::DerivedLoader, None);
}

/// How far the derived sources that a source looks up may be behind their parents when all is well.
fn delay_of_chain(plan: &Plan, source: SourceId) -> Duration {
    let delays = plan.looked_up(source).filter_map(|view| {
        let wait = plan.derived(view.source)?.lookups.iter().map(|lookup| lookup.wait.0.unsigned_abs()).max()?;
        Some(every(plan, view.source) + Duration::from_micros(wait) + delay_of_chain(plan, view.source))
    });
    delays.max().unwrap_or_default()
}

impl LoaderThread<'_> {
    /// Returns the pause before the next step, or why it cannot continue.
    fn step(&mut self) -> Result<Duration, String> {
        let began = Instant::now();
        self.follow_cluster()?;
        let is_unwritten =
            |it: &PartitionId| Some(self.services.table_logs.of_derived(*it).end()) < self.loader.next_offset(*it);
        if !self.parent.is_ahead(&self.loader, &self.partitions) && !self.partitions.iter().any(is_unwritten) {
            self.has_paused |= self.partitions.is_empty();
            return Ok(if self.partitions.is_empty() { CHECK_INTERVAL } else { IDLE_INTERVAL });
        }
        // What was read before a failure is still written.
        let read = if self.round.is_none() { self.parent.read(&mut self.loader, &self.partitions) } else { Ok(()) };
        let round = self.round.get_or_insert_with(|| LookupRound::new(self.has_paused));
        self.services.runtime.block_on(round.complete(self.node, &mut self.loader))?;
        self.has_paused &= !round.has_read();
        self.round = None;

        let every = every(self.loader.plan(), self.source);
        let is_full = self.loader.bytes() >= SEGMENT_BYTES.min(self.node.buffer_bytes);
        let is_due = is_full || self.written.is_none_or(|written| began - written >= every);
        let has_written = is_due && self.write()?;
        if has_written {
            self.written = Some(began);
        }
        read?;
        let has_backlog = is_full && has_written && self.loader.bytes() < SEGMENT_BYTES;
        Ok(if has_backlog { Duration::ZERO } else { every.min(ROUND_INTERVAL).saturating_sub(began.elapsed()) })
    }

    /// Follows the definitions, and the ranges that this node owns.
    fn follow_cluster(&mut self) -> Result<(), String> {
        let NodeServices { plans, progress, table_logs, runtime, .. } = self.services;
        let history = plans.history();
        if history.latest().index != self.loader.plan().index {
            self.loader = DerivedLoader::new(history, self.source);
            self.round = None;
        }
        let plan = Arc::clone(self.loader.plan());
        let mut own = progress.partitions_of(self.source);
        let is_running = progress.rebuild.has_begun() && plan.declaring(self.source).next().is_some();
        own.retain(|it| {
            let parent = plan.root_partition(*it);
            is_running
                && progress.contains(parent)
                && progress.halted(parent).is_none()
                && self.node.may_load(&self.name, *it)
        });
        for lost in std::mem::replace(&mut self.partitions, own).into_iter().filter(|it| !self.partitions.contains(it))
        {
            self.loader.stop(lost);
            self.parent.reassign();
        }
        for &partition in &self.partitions {
            if self.loader.next_offset(partition).is_none() {
                let head = runtime.block_on(table_logs.of_derived(partition).refresh()).map_err(|it| it.to_string())?;
                self.loader.start(partition, &head, progress.start_offset(plan.root_partition(partition)));
                self.parent.reassign();
            }
        }
        Ok(())
    }

    /// Returns whether there was a segment.
    fn write(&mut self) -> Result<bool, String> {
        let visible = self.parent.visible(&self.loader, &self.partitions);
        let mut has_written = false;
        while self.services.plans.latest().index == self.loader.plan().index {
            let allowed = self.partitions.iter().filter(|partition| self.node.may_load(&self.name, **partition));
            let segments: Vec<_> = allowed
                .filter_map(|it| Some((*it, self.loader.take_segment(*it, visible.get(*it), clock::wall())?)))
                .collect();
            if segments.is_empty() {
                break;
            }
            has_written = true;
            let appends = segments.iter().map(|(partition, segment)| append(self.services, *partition, segment));
            let outcomes = self.services.runtime.block_on(join_all(appends));
            let lost = segments.iter().zip(&outcomes).filter(|(_, outcome)| **outcome != Ok(true));
            lost.for_each(|((partition, _), _)| self.loader.stop(*partition));
            outcomes.into_iter().try_for_each(|outcome| outcome.map(drop))?;
        }
        Ok(has_written)
    }
}

/// Returns false if another loader has taken the name of the segment.
async fn append(services: &NodeServices, partition: PartitionId, segment: &TableSegment) -> Result<bool, String> {
    let log = services.table_logs.of_derived(partition);
    let first = segment.head.first;
    let body: Arc<[u8]> = segment.encode(services.plans.format_level()).map_err(|error| error.to_string())?.into();
    crash::at(CrashPoint::BeforeDerivedSegment);
    let verdict = create(&*services.objects, &log.key(first), Arc::clone(&body), WRITE_TIMEOUT).await;
    let is_written = matches!(verdict.map_err(|error| error.to_string())?, WriteVerdict::Done { .. });
    if is_written {
        crash::at(CrashPoint::AfterDerivedSegment);
        log.remember(first, &body);
        log.add(segment.head.clone());
    }
    Ok(is_written)
}
