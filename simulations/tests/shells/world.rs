//! The test environment: two supervised shards of two ranges each, a log, and stored snapshots.

use std::collections::BTreeMap;
use std::sync::Arc;

use featuregrid_actors::decode::RecordDecoder;
use featuregrid_actors::host::{
    ActorSupervisor, EntityLookup, ShardActor, ShardArguments, ShardHandle, ShardRead, ShardReadItem, ShardReadOutcome,
    ShardStopped, SupervisedChild,
};
use featuregrid_actors::ownership::control::ActivationHistory;
use featuregrid_actors::replicas::InstallRequest;
use featuregrid_actors::shard::{FrameShare, MemoryBound, MemoryEvictionStore, ResultSelection, ScannedRange};
use featuregrid_actors::{decode, window};
use featuregrid_oracle::ReferenceAsOf;
use featuregrid_protocol::ids::{ControlIndex, Epoch, Nonce, PartitionId, TopicId};
use featuregrid_protocol::key::{self, KeyHash};
use featuregrid_protocol::limits::CHILD_RESTARTS_MAX;
use featuregrid_protocol::manifest::{Manifest, SnapshotPart};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::{OffsetVector, PartitionPosition, PartitionPositions, offsets};
use featuregrid_protocol::range::{RangeId, RangeSet};
use featuregrid_protocol::time::Timestamp;
use featuregrid_simulations::plan::WorkloadPlan;
use featuregrid_simulations::random::RandomStream;
use featuregrid_simulations::world::EPOCH;
use featuregrid_simulations::world::log::{SimFetchResult, SimLog};
use featuregrid_simulations::world::plan_cache::TEXTS;
use featuregrid_simulations::world::producer::SimProducer;
use featuregrid_simulations::world::reference::ReferenceAdapter;
use parking_lot::Mutex;
use tokio::task::JoinHandle;
use xxhash_rust::xxh3::xxh3_64_with_seed;

const PARTITIONS: u32 = 3;
const RANGES: u32 = 4;
const SHARDS: usize = 2;
/// Bytes per shard above which entities are evicted.
const MEMORY: usize = 64 << 10;
const WORKLOAD: WorkloadPlan = WorkloadPlan {
    events_per_s: 100,
    reads_per_s: 0,
    keys: 400,
    disorder_ms: 800,
    odd: 10,
    holes: 20,
    repeats: 20,
    leaps: 0,
    rows: 0,
    spell_ms: 0,
    schema_ms: 0,
    lateness_step_s: 0,
    has_dedup_window: false,
    sinks: None,
};

/// The handle of a shard's current incarnation.
type ShardSlot = Arc<Mutex<Option<ShardHandle>>>;

/// Feeds one range, with its own decoder for each partition.
struct Feed {
    shard: usize,
    /// The shard incarnation that holds the range, and the decoders.
    fed: Option<(ShardHandle, BTreeMap<PartitionId, RecordDecoder>)>,
    /// The last snapshot.
    stored: Option<(Manifest, Vec<Arc<[u8]>>)>,
    scan: Option<JoinHandle<Result<Option<ScannedRange>, ShardStopped>>>,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct ActorRunReport {
    /// Coverage counters.
    pub(crate) marks: BTreeMap<&'static str, u64>,
    /// Hash of all read results, in order.
    pub(crate) trace: u64,
}

pub(crate) struct ActorWorld {
    random: RandomStream,
    now: i64,
    producer: SimProducer,
    log: SimLog,
    reference: ReferenceAdapter,
    plan: Arc<Plan>,
    history: Arc<ActivationHistory>,
    shards: Vec<ShardSlot>,
    kills: [u32; SHARDS],
    feeds: BTreeMap<RangeId, Feed>,
    report: ActorRunReport,
}

fn child(shard_handle: &ShardSlot, plan: &Arc<Plan>) -> SupervisedChild {
    let shard_handle = Arc::clone(shard_handle);
    let plan = Arc::clone(plan);
    let start = move |supervisor| {
        let shard_handle = Arc::clone(&shard_handle);
        let plan = Arc::clone(&plan);
        let bound = Some(MemoryBound { bytes: MEMORY, store: Box::new(MemoryEvictionStore::default()) });
        let arguments = ShardArguments {
            plan,
            bound,
            apply_hook: Arc::new(|_, fold| fold()),
            slice_hook: Arc::new(|slice| slice()),
            view_sampler: Default::default(),
        };
        let starting = async move {
            let handle = ShardActor::start(arguments, supervisor).await?;
            let cell = handle.cell();
            *shard_handle.lock() = Some(handle);
            Ok(cell)
        };
        Box::pin(starting) as _
    };
    SupervisedChild { start: Box::new(start), should_restart: Box::new(|_| true) }
}

impl ActorWorld {
    pub(crate) async fn begin(seed: u64) -> Self {
        let random = RandomStream::new(seed).fork("shells");
        let plan = Arc::new(
            featuregrid_protocol::definition::compile(TEXTS[0], "", None, ControlIndex(0)).expect("genesis compiles"),
        );
        let mut reference = ReferenceAdapter::default();
        reference.activate(OffsetVector::default(), Arc::clone(&plan), Vec::new());
        let shards: Vec<ShardSlot> = (0..SHARDS).map(|_| ShardSlot::default()).collect();
        let children = shards.iter().map(|shard_handle| child(shard_handle, &plan)).collect();
        ActorSupervisor::start(children).await.expect("shards start");
        let feed = |(at, range)| (range, Feed { shard: at % SHARDS, fed: None, stored: None, scan: None });
        Self {
            now: 0,
            producer: SimProducer::new(random.fork("producer"), WORKLOAD),
            log: SimLog::new(TopicId::default(), PARTITIONS),
            reference,
            history: Arc::new(ActivationHistory::new(Arc::clone(&plan))),
            plan,
            shards,
            kills: [0; SHARDS],
            feeds: RangeId::split_evenly(RANGES).into_iter().enumerate().map(feed).collect(),
            report: ActorRunReport::default(),
            random,
        }
    }

    /// Performs a random step and yields to the actors.
    pub(crate) async fn step(&mut self) {
        let ranges: Vec<RangeId> = self.feeds.keys().copied().collect();
        let range = *self.random.pick(&ranges).expect("there are ranges");
        match self.random.below(1_000) {
            0..450 => self.write(),
            450..800 => self.feed(range).await,
            800..960 => self.read().await,
            960..997 => self.snapshot(range).await,
            _ => self.kill(),
        }
        for _ in 0..self.random.below(3) {
            tokio::task::yield_now().await;
        }
    }

    /// Everything that was written is fed, and every user is read once more.
    pub(crate) async fn end(mut self) -> ActorRunReport {
        let ranges: Vec<RangeId> = self.feeds.keys().copied().collect();
        let end = self.log_end();
        for range in ranges {
            while !self.reached(range).covers(&end) {
                self.feed(range).await;
                tokio::task::yield_now().await;
            }
        }
        let wall = Timestamp(EPOCH.0 + self.now);
        for user in 0..u64::from(WORKLOAD.keys) {
            let is_answered =
                self.check_read("user_spend", &format!("u{user}"), ReferenceAsOf::Now(wall), end.clone()).await;
            assert!(is_answered, "u{user} is not answered in the end");
        }
        for shard in 0..SHARDS {
            let status = self.shard_handle(shard).status().await.expect("the shard is running");
            *self.report.marks.entry("evicted").or_default() += status.evicted as u64;
            for (range, positions) in &status.ranges {
                let expected =
                    self.reference.range(self.plan.index, &offsets(positions), *range).expect("it is known").0;
                let here = positions.iter().map(|(partition, position)| (*partition, position.counters.clone()));
                assert_eq!(here.collect::<BTreeMap<_, _>>(), expected, "{range}");
            }
        }
        self.report
    }

    fn mark(&mut self, name: &'static str) {
        *self.report.marks.entry(name).or_default() += 1;
    }

    fn shard_handle(&self, shard: usize) -> ShardHandle {
        self.shards[shard].lock().clone().expect("it was started")
    }

    fn write(&mut self) {
        self.now += self.producer.pause();
        let Some(partition) = self.producer.append(self.now, &mut self.log) else { return };
        let record = self.log.partitions()[&partition].history().last().expect("it was appended");
        self.reference.record(partition, record).expect("offsets rise");
    }

    fn log_end(&self) -> OffsetVector {
        OffsetVector(self.log.partitions().iter().map(|(partition, log)| (*partition, log.end())).collect())
    }

    fn reached(&self, range: RangeId) -> OffsetVector {
        let fed = self.feeds[&range].fed.as_ref();
        let next = |(partition, reading): (&PartitionId, &RecordDecoder)| (*partition, reading.position().next);
        OffsetVector(fed.into_iter().flat_map(|(_, readings)| readings.iter().map(next)).collect())
    }

    /// Feeds a range some records of each partition. A restarted shard first gets the last snapshot.
    async fn feed(&mut self, range: RangeId) {
        let shard_handle = self.shard_handle(self.feeds[&range].shard);
        if self.feeds[&range].fed.as_ref().is_none_or(|(fed, _)| !fed.is_same_instance(&shard_handle)) {
            self.install(range, shard_handle).await;
            return;
        }
        let Some(feed) = self.feeds.get_mut(&range) else { return };
        let Some((shard_handle, readings)) = &mut feed.fed else { return };
        let mut frames = Vec::new();
        for (partition, reading) in readings {
            let most = self.random.below(40) as usize;
            let SimFetchResult::Records { records, next, .. } =
                self.log.fetch(*partition, reading.position().next, most)
            else {
                unreachable!("nothing is forgotten");
            };
            for record in records {
                let payload = record.payload.as_deref();
                let offset = record.offset;
                let log_timestamp = record.timestamp;
                let admit = record.admit;
                reading.record(&decode::RawRecord {
                    offset,
                    log_timestamp,
                    admit,
                    payload,
                    ..decode::RawRecord::default()
                });
            }
            reading.advance_to(next);
            frames.extend(reading.cut().map(|chunk| chunk.into_local_frame(*partition)));
        }
        let ranges = Arc::new(RangeSet::from_iter([range]));
        let mut waited = 0;
        let mut is_gone = false;
        for frame in frames {
            let rows: Vec<_> = frame.chunk.rows.iter().collect();
            let share = FrameShare { frame: &frame, ranges: &ranges, rows: &rows };
            match shard_handle.try_apply(share) {
                Ok(true) => {}
                Ok(false) => {
                    waited += 1;
                    is_gone |= shard_handle.apply(share).await.is_err();
                }
                Err(ShardStopped) => is_gone = true,
            }
            // These frames would not fill a batch. Some merge, and the others use up the permits.
            if !frame.chunk.to.is_multiple_of(3) {
                is_gone |= shard_handle.flush().is_err();
            }
        }
        if is_gone {
            feed.fed = None;
        }
        *self.report.marks.entry("without_permit").or_default() += waited;
    }

    async fn install(&mut self, range: RangeId, shard_handle: ShardHandle) {
        let Some(feed) = self.feeds.get_mut(&range) else { return };
        let start = || (0..PARTITIONS).map(|it| (PartitionId(it), PartitionPosition::start(0))).collect();
        let positions: PartitionPositions =
            feed.stored.as_ref().map_or_else(start, |(manifest, _)| manifest.positions.clone());
        let (manifest, parts) = feed.stored.clone().unzip();
        let is_restored = manifest.is_some();
        let installed = InstallRequest {
            range,
            manifest: manifest.map(Arc::new),
            parts: parts.unwrap_or_default(),
            history: Arc::clone(&self.history),
            starts: positions.clone(),
        };
        // If the shard dies meanwhile, the next feed retries with its new incarnation.
        let Ok(result) = shard_handle.load(installed.loader().expect("the heads are intact")).await else { return };
        result.expect("the snapshot is restored");
        let reading =
            |(partition, position)| (partition, RecordDecoder::new(Arc::clone(&self.plan), partition, position));
        feed.fed = Some((shard_handle, positions.into_iter().map(reading).collect()));
        if is_restored {
            self.mark("restored");
        }
    }

    /// Starts a snapshot of a range, or stores the one in progress.
    async fn snapshot(&mut self, range: RangeId) {
        let Some(feed) = self.feeds.get_mut(&range) else { return };
        let Some(scan) = feed.scan.take() else {
            let Some((shard_handle, _)) = &feed.fed else { return };
            let shard_handle = shard_handle.clone();
            let is_delta = self.random.chance(700);
            let since = feed.stored.as_ref().filter(|_| is_delta).map(|(manifest, _)| manifest.parts_offsets());
            #[expect(clippy::disallowed_methods, reason = "this is the host: a copy takes as long as there are pages")]
            let scan = tokio::spawn(async move { shard_handle.scan(range, since).await });
            feed.scan = Some(scan);
            return;
        };
        let Ok(Ok(Some(walked))) = scan.await else { return };
        let snapshot = walked.into_snapshot();
        let head = &snapshot.head;
        let bytes = snapshot.encode().expect("it is encoded");
        // A restarted shard may be behind the stored snapshot; its snapshot is then discarded (PROTOCOLS C3).
        let stored_v = feed.stored.as_ref().map(|(manifest, _)| manifest.parts_offsets()).unwrap_or_default();
        if !offsets(&head.positions).covers(&stored_v) {
            self.mark("copies_behind");
            return;
        }
        let part = SnapshotPart { name: String::new(), bytes: bytes.len() as u64, v: offsets(&head.positions) };
        let (mut parts, mut stored) = match (&head.since, feed.stored.take()) {
            (Some(_), Some((manifest, stored))) => (manifest.parts, stored),
            _ => (Vec::new(), Vec::new()),
        };
        let kind = if parts.is_empty() { "bases" } else { "deltas" };
        parts.push(part);
        stored.push(bytes.into());
        let manifest = Manifest {
            range,
            epoch: Epoch(1),
            owner: None,
            released_to: None,
            positions: head.positions.clone(),
            index: head.index,
            parts,
            nonce: Nonce::default(),
        };
        feed.stored = Some((manifest, stored));
        self.mark(kind);
    }

    fn kill(&mut self) {
        let shard = self.random.below(SHARDS as u64) as usize;
        if self.kills[shard] + 1 < CHILD_RESTARTS_MAX {
            self.kills[shard] += 1;
            self.shard_handle(shard).cell().kill();
            self.mark("kills");
        }
    }

    async fn read(&mut self) {
        let wall = EPOCH.0 + self.now;
        let (view, name) = match self.random.below(10) {
            0..7 => ("user_spend", format!("u{}", self.random.below(u64::from(WORKLOAD.keys)))),
            _ => ("shop_sales", format!("s{}", self.random.below(8))),
        };
        let as_of = match self.random.below(3) {
            0 => ReferenceAsOf::At(Timestamp(wall / 100_000 * 100_000 - self.random.between(0, 15) * 100_000)),
            1 => ReferenceAsOf::At(Timestamp(wall + self.random.between(-4_000_000, 60_000_000))),
            _ => ReferenceAsOf::Now(Timestamp(wall)),
        };
        let at_least = if self.random.chance(200) { self.log_end() } else { OffsetVector::default() };
        self.check_read(view, &name, as_of, at_least).await;
    }

    /// Reads a key and checks the result against the reference implementation. Returns whether there was a result.
    async fn check_read(
        &mut self,
        view: &'static str,
        name: &str,
        as_of: ReferenceAsOf,
        at_least: OffsetVector,
    ) -> bool {
        let mut bytes = Vec::new();
        key::encode([name], &mut bytes);
        let range = RangeId::of(KeyHash::of(&bytes), RANGES.ilog2() as u8);
        let shard_handle = self.shard_handle(self.feeds[&range].shard);
        let at = self.plan.views.iter().position(|it| it.name == view).expect("the view is defined");
        let seen_from = match as_of {
            ReferenceAsOf::At(at) => window::AsOf::At(at),
            ReferenceAsOf::Now(clock) => window::AsOf::Now { clock },
        };
        let item = ShardReadItem { entity: 0, selection: 0, hash: KeyHash::of(&bytes) };
        let request = ShardRead {
            index: self.plan.index,
            selections: [ResultSelection::whole(&self.plan, at)].into(),
            sent: [].into(),
            entities: [EntityLookup { key: bytes.as_slice().into(), as_of: seen_from }].into(),
            items: [item].into(),
            at_least: Arc::new(at_least.clone()),
            meter: None,
        };
        let Ok(reply) = shard_handle.read(request).await else {
            self.mark("asked_the_dead");
            return false;
        };
        match &reply.outcomes[..] {
            [ShardReadOutcome::Answered(row)] => {
                let answer = reply.answers.row(*row);
                let got = answer.to_reading();
                let v = answer.token;
                let want = self.reference.read(got.index, v, view, &bytes, as_of).expect("the index and view exist");
                assert!(v.covers(&at_least), "{view} {name}: {v:?} is older than {at_least:?}");
                let got = (got.evaluation_time, got.edge, &got.readings);
                assert_eq!(got, (want.evaluation_time, want.edge, &want.readings), "{view} {name} {as_of:?} {v:?}");
                self.report.trace =
                    xxh3_64_with_seed(format!("{view} {name} {v:?} {got:?}").as_bytes(), self.report.trace);
                self.mark("answers");
                return true;
            }
            [ShardReadOutcome::Behind] => self.mark("behind"),
            // Not installed yet.
            [ShardReadOutcome::NotLocal] => self.mark("elsewhere"),
            other => unreachable!("{other:?}"),
        }
        false
    }
}
