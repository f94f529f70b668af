//! The steps of a node's start: acquire a lease, open the log, start the actors, start the background tasks.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use featuregrid_actors::decode::LogEndSample;
use featuregrid_actors::ports::MonotonicTime;
use featuregrid_protocol::ids::NodeId;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::time::Span;
use parking_lot::Mutex;

use super::actors::{Needs, Started};
use super::observed::{Observed, vital};
use super::{LetterTopicName, Node, Settings, StartError, bounds};
use crate::clock;
use crate::cluster::ownership::{
    ClusterView, OwnershipHandle, OwnershipSettings, OwnershipTask, OwnershipTaskError, SingleNode, StartedIncarnation,
};
use crate::cluster::peers::ClusterMembers;
use crate::cluster::replicas::ReplicaManager;
use crate::cluster::snapshots::SnapshotTasks;
use crate::cluster::{ownership, peers, replicas};
use crate::disk::passive::EvictionFolder;
use crate::history::{self, HistorySettings, HistoryWriter};
use crate::ingest::barrier::ReaderBarrier;
use crate::ingest::begins::StartOffsets;
use crate::ingest::dead_letters::DeadLetterStore;
use crate::ingest::dead_letters::counted::CountedLetters;
use crate::ingest::dead_letters::file::DeadLetterFile;
use crate::ingest::dead_letters::topic::DeadLetterTopic;
use crate::ingest::dead_letters::writer::DeadLetterWriter;
use crate::ingest::reader::ReaderChannels;
use crate::ingest::surroundings::{FeedPeers, IngestContext};
use crate::ingest::topics::KnownTopics;
use crate::ingest::watch::{self, TopicWatcher, TopicWatcherHandle};
use crate::ingest::{EventLog, log_ends};
use crate::object_store::local::LocalStore;
use crate::object_store::meter::Metered;
use crate::object_store::object::ObjectStore;
use crate::object_store::once::OnceError;
use crate::routing::{Elsewhere, Grid, Holdings, Phase};
use crate::state::progress::Progress;
use crate::state::recovery::Recovery;
use crate::telemetry::Metrics;
use crate::telemetry::freshness::Freshness;

impl Node {
    /// Starts a new incarnation. Ranges are restored in the background, requested ones first; then the log is replayed.
    /// [`Self::reaches`] waits for that, and [`Self::take_gave_up`] reports a failure.
    pub async fn start(settings: Settings) -> Result<Self, StartError> {
        let started_at = clock::monotonic();
        let objects = object_store(&settings)?;
        let barrier = Arc::new(ReaderBarrier::default());
        let (begun, keeper) = acquire_lease(&settings, &objects, &barrier).await?;
        let telling = settings.neighbours.clone().map(|neighbours| tokio::spawn(peers::send_heartbeats(neighbours)));

        let plan = begun.plans.latest();
        let opened = OpenedLog::inspect((settings.log)(&plan)?, &objects, &begun.v0, started_at).await?;
        let ends = opened.ends.clone();
        let letter_file = Arc::new(DeadLetterFile::open(&settings.data.dead_letters())?);
        let letters = dead_letter_store(settings.dead_letters.as_ref(), &letter_file, &plan)?;
        let around = ingest_context(&settings, &begun, &plan, &opened, &letters, barrier)?;

        let parts = actor_parts(&settings, &begun, &around, keeper.ownership());
        let Started { grid, readers, supervisor, gave_up } = parts.clone().start().await?;
        let watch = opened.watch(&parts, readers)?;
        #[cfg(feature = "plants")]
        super::plant::stall_a_shard(&grid, &parts.observed);
        // A previous process may have served everything that the log holds now, and reads must not go back.
        grid.raise_floors(&ends);
        keeper.set_liveness_check(vital(&grid, &around.progress, &parts.observed));

        Ok(Self {
            _copies: settings.neighbours.clone().map(|neighbours| start_replication(neighbours, &grid, &parts, ends)),
            historian: settings.history.map(|history| start_history(history, &parts, &objects)).transpose()?,
            snapshots: start_snapshots(settings.snapshot_interval, &grid, &parts),
            _dating: log_ends::LogEndWriter::start(Arc::clone(&objects), Arc::clone(&around.progress)),
            grid,
            log: around.log,
            progress: around.progress,
            plans: around.plans,
            freshness: around.freshness,
            me: begun.me,
            metrics: around.metrics,
            memory_budget: settings.memory_budget,
            objects,
            letters,
            letter_file,
            gave_up: Mutex::new(Some(gave_up)),
            stop: around.stop,
            reading: around.running_readers,
            supervisor,
            _watch: watch,
            recovery: parts.recovery,
            ledger: parts.ledger,
            neighbours: settings.neighbours,
            telling,
            keeper: Some(keeper),
            _data: settings.data,
        })
    }
}

/// The configured store, or a folder in the data folder.
fn object_store(settings: &Settings) -> Result<Arc<dyn ObjectStore>, StartError> {
    if let Some(objects) = &settings.objects {
        return Ok(Arc::clone(objects));
    }
    let local =
        LocalStore::open(&settings.data.objects()).map_err(|error| StartError::System("object store", error))?;
    Ok(Arc::new(Metered::new(Arc::new(local), Arc::default())))
}

/// Starts the ownership task, which reads or creates the control log and acquires the lease.
async fn acquire_lease(
    settings: &Settings,
    objects: &Arc<dyn ObjectStore>,
    barrier: &Arc<ReaderBarrier>,
) -> Result<(StartedIncarnation, OwnershipTask), OwnershipTaskError> {
    let neighbours = settings.neighbours.as_ref();
    let open_log = Arc::clone(&settings.log);
    let arguments = OwnershipSettings {
        node: neighbours.map_or(NodeId(0), |neighbours| neighbours.node()),
        cluster_view: match neighbours {
            Some(neighbours) => Arc::clone(neighbours) as Arc<dyn ClusterView>,
            None => Arc::new(SingleNode::default()),
        },
        replicas: neighbours.map_or(1, |neighbours| neighbours.replicas()),
        earliest: Arc::new(move |plan: &Plan| {
            let log = open_log(plan)?;
            bounds(&*log, &log.partitions()?).map(|(earliest, _)| earliest)
        }),
        barrier: Arc::clone(barrier),
        ranges: settings.ranges,
        definitions: settings.definitions.clone(),
        file: settings.file.clone(),
    };
    ownership::start(Arc::clone(objects), arguments).await
}

struct OpenedLog {
    log: Arc<dyn EventLog>,
    progress: Arc<Progress>,
    /// The end offsets at the start.
    ends: OffsetVector,
    start_offsets: StartOffsets,
    topics: KnownTopics,
}

impl OpenedLog {
    /// Finds the partitions and their offsets, and halts those of topics that were re-created.
    async fn inspect(
        log: Arc<dyn EventLog>,
        objects: &Arc<dyn ObjectStore>,
        v0: &OffsetVector,
        started_at: MonotonicTime,
    ) -> Result<Self, StartError> {
        let inspected_at = clock::monotonic();
        let (earliest, ends) = bounds(&*log, &log.partitions()?)?;
        let start_offsets = StartOffsets::of(Arc::clone(objects));
        let progress = Arc::new(Progress::new(first_offsets(&start_offsets, v0, &earliest).await?.0));
        // Before a partition can halt: the end offsets that earlier processes stored still bound its staleness.
        log_ends::load(&**objects).await?.into_iter().for_each(|sample| progress.looked(sample));
        let mut topics = KnownTopics::of(Arc::clone(objects));
        watch::check_topic_ids(&mut topics, log.identities()?, &progress).await?;
        progress.looked(LogEndSample { at: inspected_at, ends: ends.clone() });
        progress.rebuild.begin(started_at, ends.clone());
        Ok(Self { log, progress, ends, start_offsets, topics })
    }

    fn watch(self, parts: &Needs, readers: usize) -> Result<TopicWatcherHandle, StartError> {
        let watched = TopicWatcher {
            log: self.log,
            known: self.topics,
            start_offsets: self.start_offsets,
            progress: self.progress,
            reader_channels: parts.listeners.clone(),
            readers,
            replica_table: Arc::clone(&parts.holdings),
        };
        watched.start().map_err(|error| StartError::System("topics", error))
    }
}

/// A partition starts at its offset in the control log, or else at its earliest offset when a node first found it.
async fn first_offsets(
    stored: &StartOffsets,
    v0: &OffsetVector,
    earliest: &OffsetVector,
) -> Result<OffsetVector, OnceError> {
    let mut all = OffsetVector::default();
    for (partition, earliest) in &earliest.0 {
        let first = match v0.0.get(partition) {
            Some(first) => *first,
            None => stored.get_or_record(*partition, *earliest).await?,
        };
        all.0.insert(*partition, first);
    }
    Ok(all)
}

fn dead_letter_store(
    topic: Option<&LetterTopicName>,
    file: &Arc<DeadLetterFile>,
    plan: &Plan,
) -> Result<Arc<dyn DeadLetterStore>, StartError> {
    Ok(match topic {
        Some(topic) => Arc::new(DeadLetterTopic::open(&topic.cluster, &topic.name, plan)?),
        None => Arc::clone(file) as Arc<dyn DeadLetterStore>,
    })
}

fn ingest_context(
    settings: &Settings,
    begun: &StartedIncarnation,
    plan: &Plan,
    opened: &OpenedLog,
    letters: &Arc<dyn DeadLetterStore>,
    barrier: Arc<ReaderBarrier>,
) -> Result<IngestContext, StartError> {
    let metrics = Arc::new(Metrics::new(plan));
    let counted = Arc::new(CountedLetters::new(Arc::clone(letters), Arc::clone(&metrics)));
    let writer = DeadLetterWriter::start(counted).map_err(|error| StartError::System("dead letters", error))?;
    Ok(IngestContext {
        me: begun.me,
        log: Arc::clone(&opened.log),
        plans: Arc::clone(&begun.plans),
        peers: settings.neighbours.clone().map(|neighbours| neighbours as Arc<dyn FeedPeers>),
        barrier,
        dead_letters: Some(Arc::new(writer)),
        progress: Arc::clone(&opened.progress),
        freshness: Arc::new(Freshness::new(metrics.event_to_feature.clone())),
        metrics,
        memory_budget: settings.memory_budget,
        runtime: tokio::runtime::Handle::current(),
        stop: Arc::default(),
        running_readers: Arc::default(),
        sequential_partitions: settings.one_after_the_other,
    })
}

fn actor_parts(
    settings: &Settings,
    begun: &StartedIncarnation,
    around: &IngestContext,
    ledger: &OwnershipHandle,
) -> Needs {
    // In a cluster, other replicas serve reads until this one has caught up.
    let phase = if settings.neighbours.is_some() { Phase::Joining } else { Phase::Here };
    let bytes = settings.passivated;
    Needs {
        around: around.clone(),
        ledger: ledger.clone(),
        ranges: begun.ranges,
        holdings: Arc::new(Holdings::new(begun.ranges, &begun.held, phase)),
        elsewhere: settings.neighbours.clone().map(|neighbours| neighbours as Arc<dyn Elsewhere>),
        observed: Arc::new(Observed::new(Arc::clone(&around.freshness), Arc::clone(&around.metrics))),
        listeners: ReaderChannels::default(),
        recovery: Arc::new(Recovery::of(begun.held.iter())),
        passive: (bytes > 0).then(|| EvictionFolder { path: settings.data.folder().to_owned(), bytes }),
    }
}

/// Accepts reads and rows from other nodes, and starts to add and remove replicas.
fn start_replication(
    neighbours: Arc<ClusterMembers>,
    grid: &Arc<Grid>,
    parts: &Needs,
    ends: OffsetVector,
) -> ReplicaManager {
    let Needs { around, ledger, listeners, observed, .. } = parts.clone();
    neighbours.set_router(grid);
    let readers = listeners.clone();
    let progress = Arc::clone(&around.progress);
    neighbours.set_feed_handler(Box::new(move |message| {
        if let Some(place) = progress.place(message.partition()) {
            readers.route_message(place, message);
        }
    }));
    let shown = Arc::new(move || observed.shown());
    ReplicaManager::start(
        replicas::ReplicaContext {
            router: Arc::clone(grid),
            ingest: around,
            ownership: ledger,
            listeners,
            cluster_members: neighbours,
            visible_offsets: shown,
        },
        ends,
    )
}

fn start_history(
    settings: HistorySettings,
    parts: &Needs,
    objects: &Arc<dyn ObjectStore>,
) -> Result<HistoryWriter, StartError> {
    let observed = Arc::clone(&parts.observed);
    let around = history::HistoryContext {
        log: Arc::clone(&parts.around.log),
        plans: Arc::clone(&parts.around.plans),
        progress: Arc::clone(&parts.around.progress),
        ownership: parts.ledger.clone(),
        store: Arc::clone(objects),
        visible_offsets: Box::new(move || observed.shown()),
    };
    HistoryWriter::start(around, settings).map_err(|error| StartError::System("event history", error))
}

fn start_snapshots(interval: Span, grid: &Arc<Grid>, parts: &Needs) -> SnapshotTasks {
    let observed = Arc::clone(&parts.observed);
    let applied = Box::new(move || observed.applied.load(Ordering::Relaxed));
    SnapshotTasks::start(Arc::clone(grid), parts.ledger.clone(), interval, applied)
}
