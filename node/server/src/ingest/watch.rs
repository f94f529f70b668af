//! Polls topic metadata for end offsets, re-created topics and new partitions, and notifies the readers.
//!
//! A re-created topic causes no client error if it holds more records than were read; its records would be mistaken for
//! the old ones. Topic ids are therefore compared at startup and in every poll. If the brokers fetch by
//! topic id, the Kafka consumer also detects the change before it delivers a new record.
//!
//! Each poll records a *sample*: the end offsets at one moment. A read uses the samples to tell how stale its state may
//! be. Polls are less frequent while no record arrives and no read needs a sample.

use std::sync::Arc;
use std::time::{Duration, Instant};

use featuregrid_actors::decode::LogEndSample;
use featuregrid_base::clock;
use featuregrid_base::log::{EventLog, LogError, TopicIdentity};
use featuregrid_base::obstacles::{ObstacleCause, ObstacleReporter};
use featuregrid_base::retry::RetryPolicy;
use featuregrid_base::tasks::{self, TaskKind, ThreadCancellation, ThreadHandle};
use featuregrid_object_store::record::RecordError;
use featuregrid_protocol::ids::{ControlIndex, PartitionId, SourceId};
use featuregrid_protocol::limits::{LOG_POLL_INTERVAL_MAX, LOG_POLL_INTERVAL_MIN, LOG_POLL_INTERVAL_PER_PARTITION};
use featuregrid_protocol::plan::Plan;

use super::context::ReaderCommand;
use super::faults::{FaultWatch, SuspectedTopics};
use super::log_start::partitions_of_each;
use super::reader::ReaderChannels;
use super::start_offsets::StartOffsets;
use super::topics::KnownTopics;
use super::transactions;
use crate::state::plans::PlanRegistry;
use crate::state::progress::IngestProgress;

/// A node is idle after this long in which no record arrived and nothing used the samples of the log's end offsets.
const IDLE_AFTER: Duration = Duration::from_secs(2);
const IDLE_INTERVAL: Duration = LOG_POLL_INTERVAL_MAX.to_duration();

#[derive(Debug, thiserror::Error)]
enum WatchError {
    #[error(transparent)]
    Log(#[from] LogError),
    #[error(transparent)]
    Store(#[from] RecordError),
}

impl WatchError {
    fn report(&self, obstacle: &ObstacleReporter) {
        match self {
            Self::Log(error) => error.report(obstacle),
            Self::Store(error) => {
                obstacle.report(format!("the store to record a topic or partition: {error}"), "check the object store");
            }
        }
    }
}

/// Compares current topic ids with the recorded ones. Records new topics and halts the partitions of re-created ones.
///
/// # Errors
/// A topic id cannot be recorded.
pub async fn check_topic_ids(
    known_topics: &mut KnownTopics,
    plan: &Plan,
    found: Vec<TopicIdentity>,
    progress: &IngestProgress,
) -> Result<Vec<HaltedPartition>, RecordError> {
    let mut halted = Vec::new();
    for TopicIdentity { source, name, id, .. } in found {
        // The log may follow a later plan already.
        let Some(declared) = plan.source(source).filter(|declared| declared.bound_topic() == name) else { continue };
        let other_id = match declared.stream().binding.as_ref().filter(|binding| binding.resumed.is_some()) {
            Some(binding) => binding.id.filter(|expected| *expected != id),
            None => known_topics.check_id(declared.topic_record(), id).await?,
        };
        let Some(was) = other_id else { continue };

        progress.unless_outdated(plan, || {
            for partition in progress.partitions_of(source) {
                progress.halt(partition, &LogError::recreated(&name, partition, was, id).to_string());
                halted.push(HaltedPartition(partition));
            }
        });
    }
    Ok(halted)
}

/// Whether the topics in `found` have exactly the `known` partitions.
fn has_all_partitions(known: &[PartitionId], found: &[TopicIdentity]) -> bool {
    let described =
        found.iter().flat_map(|topic| (0..topic.partitions as u32).map(|at| PartitionId::of(topic.source, at)));
    described.eq(known.iter().copied().map(Some))
}

/// Whether `known` has all partitions of `sources`, so that none remains to be discovered.
fn is_discovery_complete(plan: &Plan, sources: &[SourceId], known: &[PartitionId], found: &[TopicIdentity]) -> bool {
    let found = Vec::from_iter(found.iter().filter(|topic| sources.contains(&topic.source)).cloned());
    // Tables and derived sources are read from segments in the object store, and all other sources from topics.
    let (segmented, with_topic): (Vec<SourceId>, Vec<SourceId>) =
        sources.iter().partition(|source| plan.sources.has_segments(**source));
    let of_topics = Vec::from_iter(known.iter().copied().filter(|partition| with_topic.contains(&partition.source())));
    if !has_all_partitions(&of_topics, &found) || found.len() != with_topic.len() {
        return false;
    }

    // A derived source has as many partitions as its parent (its root source), and a table has one.
    let count = |source: SourceId| known.iter().filter(|partition| partition.source() == source).count();
    segmented.into_iter().all(|source| count(source) == count(plan.sources.root_source(source)).max(1))
}

/// The time from the beginning of one poll to that of the next.
fn poll_interval(partitions: usize) -> Duration {
    let micros = LOG_POLL_INTERVAL_PER_PARTITION.0.saturating_mul(partitions as i64);
    Duration::from_micros(micros.clamp(LOG_POLL_INTERVAL_MIN.0, LOG_POLL_INTERVAL_MAX.0).unsigned_abs())
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HaltedPartition(pub PartitionId);

pub struct TopicWatcher {
    pub log: Arc<dyn EventLog>,
    pub plans: Arc<PlanRegistry>,
    /// The index of the plan that the log follows.
    pub followed: Option<ControlIndex>,
    /// The recorded id of each topic.
    pub known: KnownTopics,
    pub start_offsets: StartOffsets,
    pub progress: Arc<IngestProgress>,
    pub reader_channels: ReaderChannels,
    /// How many readers there are.
    pub readers: usize,
    pub faults: FaultWatch,
}

impl TopicWatcher {
    async fn poll(&mut self, obstacle: &ObstacleReporter) -> Result<(), WatchError> {
        let plan = self.plans.latest();
        if self.followed != Some(plan.index) {
            self.log.follow(&plan)?;
            self.progress.follow(&plan);
            self.followed = Some(plan.index);
        }

        let at = clock::monotonic();
        let partitions_before = self.progress.partitions();
        // A failure is returned only at the end, because the topic ids may explain it. Report it now, since without
        // brokers the next request takes another timeout.
        let ends = self.log.ends(&self.progress.readable_partitions());
        if let Err(error) = &ends {
            error.report(obstacle);
        }

        let found = self.log.identities()?;
        let halted = check_topic_ids(&mut self.known, &plan, found.clone(), &self.progress).await?;
        for &HaltedPartition(partition) in &halted {
            self.reader_channels.broadcast(|| ReaderCommand::Halted(partition));
        }

        // The topic of a stopped source, like a re-created one, may be another topic of that name.
        let is_own_topic = |source: SourceId| {
            !self.progress.faults.contains(source)
                && plan.sources[source].stop_offsets().is_none()
                && halted.iter().all(|HaltedPartition(partition)| partition.source() != source)
        };
        let followed = plan.sources.followed().map(|(id, _)| id);
        let listed =
            Vec::from_iter(followed.filter(|id| is_own_topic(*id) && is_own_topic(plan.sources.root_source(*id))));
        let is_complete = is_discovery_complete(&plan, &listed, &partitions_before, &found);
        // Listing the partitions also tells the client their leaders, which may be why it got no ends.
        let listing = if is_complete && ends.is_ok() { Ok(()) } else { self.discover_partitions(&listed).await };

        let has_failed = ends.is_err() || listing.is_err();
        let suspected = if has_failed { SuspectedTopics::All } else { SuspectedTopics::WithKnownFault };
        if self.faults.update(&*self.log, &plan, &self.progress, suspected)? {
            // The ends are those of other partitions than are readable now.
            return Ok(());
        }
        listing?;

        let ends = ends?;
        // The sample is complete only if no partition was added meanwhile.
        if self.progress.partitions() != partitions_before {
            return Ok(());
        }
        self.progress.unless_outdated(&plan, || {
            for (partition, end) in &ends.0 {
                self.progress.set_log_end(*partition, *end);
            }
            self.progress.faults.learn_ends(&ends);
            self.progress.record_ends_under(&plan, LogEndSample { at, ends });
        });
        Ok(())
    }

    async fn discover_partitions(&mut self, sources: &[SourceId]) -> Result<(), WatchError> {
        for partition in partitions_of_each(&*self.log, sources.iter().copied())? {
            if self.progress.contains(partition) {
                continue;
            }
            let begin = match self.plans.start_offset(partition) {
                Some(begin) => begin,
                None => {
                    self.start_offsets.discover(&self.plans, partition, self.log.bounds(partition)?.earliest).await?
                }
            };
            let Some(index) = self.progress.add(partition, begin) else { continue };
            let topic = self.log.name(partition);
            tracing::info!(%partition, topic, begin, "found a new partition; reading it from its beginning");
            // Partitions are assigned to the reader threads in turn.
            self.reader_channels.send(index % self.readers, ReaderCommand::Discovered(partition));
        }
        Ok(())
    }

    fn run(&mut self, runtime: &tokio::runtime::Handle, cancellation: &ThreadCancellation) {
        let obstacle = ObstacleReporter::new(ObstacleCause::Log);
        let mut backoff = RetryPolicy::OUTAGE.backoff();
        // Poll immediately: the last sample predates the node's startup work, and bounds the staleness of the first
        // replies.
        let mut delay = Duration::ZERO;
        let mut ends = self.progress.log_ends();
        let mut last_active = Instant::now();
        while cancellation.pause(delay) {
            let began = Instant::now();
            delay = match runtime.block_on(self.poll(&obstacle)) {
                Ok(()) => {
                    obstacle.clear();
                    backoff.reset();

                    let earlier_ends = std::mem::replace(&mut ends, self.progress.log_ends());
                    let interval = self.next_interval(earlier_ends != ends, began, &mut last_active);
                    interval.saturating_sub(began.elapsed())
                }
                Err(error) => {
                    error.report(&obstacle);
                    // At most a second, the time within which a re-created topic is noticed.
                    backoff.next_delay().min(Duration::from_secs(1))
                }
            };
        }
    }

    /// The interval after the successful poll that `began`. Updates `last_active` if records arrived or a sample was
    /// used.
    fn next_interval(&self, has_new_records: bool, began: Instant, last_active: &mut Instant) -> Duration {
        let may_rest = !has_new_records && last_active.elapsed() >= IDLE_AFTER;
        // With `may_rest`, the next use of a sample wakes this thread, so the long interval is safe.
        let was_sample_used = self.progress.demand.take(may_rest);
        if was_sample_used || has_new_records {
            *last_active = began;
        }
        if may_rest && !was_sample_used { IDLE_INTERVAL } else { poll_interval(self.progress.partition_count()) }
    }

    /// Starts polling, and the search for open transactions, on dedicated threads.
    ///
    /// # Errors
    /// A thread cannot be spawned.
    pub fn start(mut self) -> std::io::Result<[ThreadHandle; 2]> {
        let log = Arc::clone(&self.log);
        let progress = Arc::clone(&self.progress);
        let runtime = tokio::runtime::Handle::current();
        Ok([
            tasks::spawn_thread(TaskKind::Transactions, move |cancellation| {
                transactions::watch(&*log, &progress, cancellation)
            })?,
            tasks::spawn_thread(TaskKind::Topics, move |cancellation| self.run(&runtime, cancellation))?,
        ])
    }
}

#[cfg(test)]
mod tests {
    use featuregrid_object_store::local::LocalStore;
    use featuregrid_protocol::ids::{SourceId, TopicId};

    use super::*;

    #[tokio::test]
    async fn recreated_topic_halts_only_its_partitions() {
        let folder = tempfile::tempdir().unwrap();
        let open = || KnownTopics::of(Arc::new(LocalStore::open(folder.path()).unwrap()));
        let source = |topic| {
            format!("{{ kafka: {{ topic: {topic} }}, format: json, fields: {{ id: id }}, event_timestamp: ts }}")
        };
        let sources = format!("sources: {{ a: {}, b: {} }}", source("payments"), source("clicks"));
        let view = "feature_views: { v: { entity: e, source: a, features: { n: { count: true, window: 1h } } } }";
        let text = format!("project: p\nentities: {{ e: {{ join_keys: [id] }} }}\n{sources}\n{view}");
        let plan = featuregrid_protocol::definition::compile(&text, "test", None, ControlIndex(0)).unwrap();
        let other = PartitionId::of(SourceId(1), 0).unwrap();
        let progress = IngestProgress::new([PartitionId(0), PartitionId(1), other].map(|partition| (partition, 0)));
        let found = |id: u8| {
            let identity = |source: u16, name: &str, id| TopicIdentity {
                source: SourceId(source),
                name: name.to_owned(),
                id: TopicId([id; 16]),
                partitions: 2,
            };
            vec![identity(0, "payments", id), identity(1, "clicks", 9)]
        };
        let mut known = open();
        assert_eq!(check_topic_ids(&mut known, &plan, found(1), &progress).await.unwrap(), []);
        let mut known = open();
        assert_eq!(check_topic_ids(&mut known, &plan, found(1), &progress).await.unwrap(), []);
        let halted = check_topic_ids(&mut known, &plan, found(2), &progress).await.unwrap();
        assert_eq!(halted, [HaltedPartition(PartitionId(0)), HaltedPartition(PartitionId(1))]);
        assert!(progress.halted(PartitionId(1)).unwrap().contains("deleted and created again"));
        assert_eq!(progress.running_partitions(), [other]);
    }

    #[test]
    fn new_partition_or_undescribed_topic_needs_a_listing() {
        let known = [PartitionId(0), PartitionId(1), PartitionId::of(SourceId(1), 0).unwrap()];
        let is_complete = |sizes: &[usize]| {
            let topic = |(source, partitions): (u16, &usize)| TopicIdentity {
                source: SourceId(source),
                name: source.to_string(),
                id: TopicId([1; 16]),
                partitions: *partitions,
            };
            has_all_partitions(&known, &(0..).zip(sizes).map(topic).collect::<Vec<_>>())
        };
        assert!(is_complete(&[2, 1]));
        for sizes in [&[2, 2][..], &[1, 2], &[2], &[], &[2, 1, 1]] {
            assert!(!is_complete(sizes), "{sizes:?}");
        }
    }

    #[test]
    fn many_partitions_are_polled_less_often() {
        assert_eq!(
            [1, 25, 50, 125, 5000].map(|partitions| poll_interval(partitions).as_millis()),
            [50, 50, 100, 250, 250]
        );
    }

    #[test]
    fn identities_read_as_kafka_prints_them() {
        let show = |id| LogError::recreated("t", PartitionId(0), id, id).to_string();
        assert!(show(TopicId::default()).contains("its id was AAAAAAAAAAAAAAAAAAAAAA and"));
        assert!(show(TopicId([0xff; 16])).contains("its id was _____________________w and"));
        let bytes = [0x12, 0x34, 0x56, 0x78, 0x9a, 0xbc, 0xde, 0xf0, 1, 2, 3, 4, 5, 6, 7, 8];
        assert!(show(TopicId(bytes)).contains("and is EjRWeJq83vABAgMEBQYHCA)"));
    }
}
