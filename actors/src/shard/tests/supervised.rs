//! Interleaves frames, reads, snapshots and crashes of supervised shard actors on one thread. Every reply must match a
//! plain shard at the reply's token.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use featuregrid_protocol::ids::PartitionId;
use featuregrid_protocol::key::KeyHash;
use featuregrid_protocol::limits::CHILD_RESTARTS_MAX;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::{OffsetVector, offsets};
use featuregrid_protocol::range::{RangeId, RangeSet};
use featuregrid_protocol::time::Timestamp;
use parking_lot::Mutex;
use proptest::prelude::*;
use tokio::task::yield_now;

use super::support::{
    SECOND, ShardTestLog, events, key_bytes, plans, schedules, shard, six_events, start, two_level_plan,
};
use crate::host::{
    ActorSupervisor, ApplyHook, EntityLookup, ShardActor, ShardArguments, ShardHandle, ShardRead, ShardReadItem,
    ShardReadOutcome, ShardStopped, SupervisedChild,
};
use crate::ownership::control::ActivationHistory;
use crate::replicas::InstallRequest;
use crate::shard::{FrameShare, RangeSnapshot, ResultSelection, Shard, ShardAssignment, ViewReading};
use crate::window::AsOf;

/// Ranges of each of two shards.
const RANGES: usize = 2;

#[derive(Clone, Debug, PartialEq)]
enum ObservedReply {
    Reading { key: Vec<u8>, as_of: AsOf, reading: ViewReading, token: OffsetVector },
    Snapshot(RangeId, Box<RangeSnapshot>),
}

/// The handle of a shard's current instance.
type Slot = Arc<Mutex<Option<ShardHandle>>>;

struct World {
    plan: Arc<Plan>,
    log: ShardTestLog,
    cuts: Vec<(u32, u64, u64)>,
    ranges: Vec<RangeId>,
    slots: [Slot; 2],
    replies: Mutex<Vec<ObservedReply>>,
    kills: AtomicU32,
}

fn child(plan: &Arc<Plan>, slot: &Slot) -> SupervisedChild {
    let plan = Arc::clone(plan);
    let slot = Arc::clone(slot);
    let start = move |supervisor| {
        let plan = Arc::clone(&plan);
        let slot = Arc::clone(&slot);
        let started = async move {
            let arguments = ShardArguments {
                plan,
                bound: None,
                apply_hook: Arc::new(|_, fold| fold()),
                slice_hook: Arc::new(|slice| slice()),
                view_sampler: Default::default(),
            };
            let handle = ShardActor::start(arguments, supervisor).await?;
            let cell = handle.cell();
            *slot.lock() = Some(handle);
            Ok(cell)
        };
        Box::pin(started) as Pin<Box<dyn Future<Output = _> + Send>>
    };
    SupervisedChild { start: Box::new(start), should_restart: Box::new(|_| true) }
}

impl World {
    fn handle(&self, shard: usize) -> ShardHandle {
        self.slots[shard].lock().clone().unwrap()
    }

    fn ranges_of(&self, shard: usize) -> &[RangeId] {
        &self.ranges[shard * RANGES..][..RANGES]
    }

    /// Feeds the whole log to one shard instance.
    async fn feed_instance(&self, shard: usize, handle: &ShardHandle, pauses: &[u8]) -> Result<(), ShardStopped> {
        for range in self.ranges_of(shard) {
            let history = Arc::new(ActivationHistory::new(Arc::clone(&self.plan)));
            let range = *range;
            let positions = start();
            handle
                .load(
                    InstallRequest { range, manifest: None, parts: Vec::new(), history, starts: positions }
                        .loader()
                        .unwrap(),
                )
                .await?
                .unwrap();
        }
        let ranges: Arc<RangeSet> = Arc::new(self.ranges.iter().copied().collect());
        for (turn, (partition, from, to)) in self.cuts.iter().enumerate() {
            let frame = self.log.frame(&self.plan, *partition, *from, *to);
            let grouped = ShardAssignment::new(self.ranges.len() as u32, self.slots.len()).group(&frame.chunk.rows);
            handle.apply(FrameShare { frame: &frame, ranges: &ranges, rows: grouped.of_shard(shard) }).await?;
            for _ in 0..pauses[turn % pauses.len()] % 4 {
                yield_now().await;
            }
        }
        // The reply implies that all frames were applied.
        handle.status().await.map(drop)
    }

    async fn feed(&self, shard: usize, pauses: &[u8]) {
        loop {
            let handle = self.handle(shard);
            if self.feed_instance(shard, &handle, pauses).await.is_ok() {
                return;
            }
            while self.handle(shard).is_same_instance(&handle) {
                yield_now().await;
            }
        }
    }

    async fn read(&self, number: u8) {
        let key = key_bytes(number % 3);
        let as_of = AsOf::Now { clock: Timestamp(i64::from(number) * SECOND) };
        let home = self.ranges.iter().position(|range| range.contains(KeyHash::of(&key))).unwrap() / RANGES;
        let item = ShardReadItem { entity: 0, selection: 0, hash: KeyHash::of(&key) };
        let read = ShardRead {
            index: self.plan.index,
            selections: [ResultSelection::whole(&self.plan, 0)].into(),
            sent: Arc::default(),
            entities: [EntityLookup { key: key.clone().into(), as_of }].into(),
            items: [item].into(),
            at_least: Arc::default(),
            meter: None,
        };
        if let Ok(reply) = self.handle(home).read(read).await
            && let [ShardReadOutcome::Answered(row)] = reply.outcomes[..]
        {
            let answer = reply.answers.row(row);
            let reading = answer.to_reading();
            let token = (**answer.token).clone();
            self.replies.lock().push(ObservedReply::Reading { key, as_of, reading, token });
        }
    }

    async fn snapshot(&self, number: u8) {
        let range = self.ranges[usize::from(number) % self.ranges.len()];
        let home = usize::from(number) % self.ranges.len() / RANGES;
        if let Ok(Some(scanned)) = self.handle(home).scan(range, None).await {
            self.replies.lock().push(ObservedReply::Snapshot(range, Box::new(scanned.into_snapshot())));
        }
    }

    /// Issues reads and snapshots, and kills shards.
    async fn disturb(&self, acts: &[(u8, u8)]) {
        for (what, number) in acts {
            match what % 16 {
                // Stay within the supervisor's restart limit.
                0 if self.kills.fetch_add(1, Ordering::Relaxed) < CHILD_RESTARTS_MAX => {
                    self.handle(usize::from(number % 2)).cell().kill();
                }
                1..4 => self.snapshot(*number).await,
                4..11 => self.read(*number).await,
                _ => yield_now().await,
            }
        }
    }

    /// A plain shard with the log applied up to `token`.
    fn at(&self, token: &OffsetVector) -> Shard {
        let (mut plain, set) = shard(&self.plan, self.ranges.len() as u32);
        for (partition, to) in &token.0 {
            plain.apply(&self.log.frame(&self.plan, partition.0, 0, *to), &set);
        }
        plain
    }
}

async fn run(world: &World, pauses: &[u8], acts: [&[(u8, u8)]; 2]) {
    let children = world.slots.iter().map(|slot| child(&world.plan, slot)).collect();
    let supervisor = ActorSupervisor::start(children).await.unwrap();
    tokio::join!(world.feed(0, pauses), world.feed(1, pauses), world.disturb(acts[0]), world.disturb(acts[1]));
    // Refill any shard that was killed after its feed finished.
    tokio::join!(world.feed(0, pauses), world.feed(1, pauses));
    for number in 0..world.ranges.len() as u8 {
        world.snapshot(number).await;
    }
    supervisor.stop(None);
}

#[tokio::test]
async fn frames_wait_in_one_batch_until_they_are_needed() {
    let plan = two_level_plan(0);
    let log = ShardTestLog::new(&six_events());
    let applied = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&applied);
    let apply_hook: ApplyHook = Arc::new(move |frame, fold| {
        seen.lock().push((frame.chunk.from, frame.chunk.to));
        fold();
    });
    let supervisor = ActorSupervisor::start(Vec::new()).await.unwrap();
    let arguments = ShardArguments {
        plan: Arc::clone(&plan),
        bound: None,
        apply_hook,
        slice_hook: Arc::new(|slice| slice()),
        view_sampler: Default::default(),
    };
    let handle = ShardActor::start(arguments, supervisor.get_cell()).await.unwrap();
    let history = Arc::new(ActivationHistory::new(Arc::clone(&plan)));
    let request = InstallRequest { range: RangeId::WHOLE, manifest: None, parts: Vec::new(), history, starts: start() };
    handle.load(request.loader().unwrap()).await.unwrap().unwrap();
    let ranges = Arc::new(RangeSet::from_iter([RangeId::WHOLE]));
    let push = |from, to| {
        let frame = log.frame(&plan, 0, from, to);
        let rows: Vec<_> = frame.chunk.rows.iter().collect();
        assert_eq!(handle.try_apply(FrameShare { frame: &frame, ranges: &ranges, rows: &rows }), Ok(true));
    };

    (0..10).for_each(|from| push(from, from + 1));
    yield_now().await;
    assert!(applied.lock().is_empty() && handle.is_idle());
    handle.status().await.unwrap();
    assert_eq!(*applied.lock(), [(0, 10)]);

    // Nothing flushes here, so the reply depends on the awaited frame being sent at once.
    let awaited = handle.positions(vec![RangeId::WHOLE], OffsetVector([(PartitionId(0), 12)].into()));
    let (reached, ()) = tokio::join!(biased; awaited, async { (10..13).for_each(|from| push(from, from + 1)) });
    assert_eq!(offsets(&reached.unwrap()[&RangeId::WHOLE]).get(PartitionId(0)), 12);
    handle.flush().unwrap();
    while !handle.is_idle() {
        yield_now().await;
    }
    assert_eq!(*applied.lock(), [(0, 10), (10, 12), (12, 13)]);

    let separate = handle.with_own_buffer();
    let frame = log.frame(&plan, 0, 13, 14);
    assert_eq!(separate.try_apply(FrameShare { frame: &frame, ranges: &ranges, rows: &[] }), Ok(true));
    handle.status().await.unwrap();
    assert!(applied.lock().len() == 3 && handle.is_idle() && handle.is_same_instance(&separate));
    separate.flush().unwrap();
    handle.status().await.unwrap();
    assert_eq!(applied.lock()[3..], [(13, 14)]);
    supervisor.stop(None);
}

fn acts() -> impl Strategy<Value = Vec<(u8, u8)>> {
    prop::collection::vec(any::<(u8, u8)>(), 0..30)
}

#[tokio::test]
async fn a_restart_that_fails_is_another_failure_of_the_child() {
    let starts = AtomicU32::new(0);
    let start = move |supervisor| {
        let is_first = starts.fetch_add(1, Ordering::Relaxed) == 0;
        Box::pin(async move {
            if !is_first {
                return Err(ractor::SpawnErr::StartupFailed("no thread is left".into()));
            }
            let (actor, _) = ractor::Actor::spawn_linked(None, ActorSupervisor, Vec::new(), supervisor).await?;
            actor.stop(None);
            Ok(actor.get_cell())
        }) as Pin<Box<dyn Future<Output = _> + Send>>
    };
    let (sender, mut reasons) = tokio::sync::mpsc::channel(2);
    let should_restart = Box::new(move |why: &str| sender.try_send(why.to_owned()).is_ok() && why == "it stopped");
    ActorSupervisor::start(vec![SupervisedChild { start: Box::new(start), should_restart }]).await.unwrap();
    assert_eq!(reasons.recv().await.unwrap(), "it stopped");
    assert!(reasons.recv().await.unwrap().contains("no thread is left"));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(featuregrid_fixtures::cases(100)))]

    #[test]
    fn actor_replies_match_a_plain_shard(
        plan in plans(), list in events(), schedule in schedules(), pauses in prop::collection::vec(any::<u8>(), 1..20),
        (one, other) in (acts(), acts()),
    ) {
        let log = ShardTestLog::new(&list);
        let cuts = schedule.cuts(&log);
        let ranges = RangeId::split_evenly(2 * RANGES as u32);
        let world = World { plan, log, cuts, ranges, slots: Default::default(), replies: Mutex::default(), kills: AtomicU32::new(0) };
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        runtime.block_on(run(&world, &pauses, [&one, &other]));
        let replies = std::mem::take(&mut *world.replies.lock());
        prop_assert!(replies.len() >= world.ranges.len());
        for replies in replies {
            match replies {
                ObservedReply::Reading { key, as_of, reading, token } => {
                    prop_assert_eq!(Some(reading), world.at(&token).read(0, &key, as_of));
                }
                ObservedReply::Snapshot(range, snapshot) => {
                    let token = offsets(&snapshot.head.positions);
                    prop_assert_eq!(Some(*snapshot), world.at(&token).snapshot(range));
                }
            }
        }
    }
}
