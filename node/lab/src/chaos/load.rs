//! The load of a chaos run: appends the sample's records to Kafka, reads their entities, and retains the replies for
//! the comparison with a replay.
//!
//! A step is one fault with its recovery. The records are spread over all steps, so that each fault happens under
//! ingest load.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::ensure;
use featuregrid_base::clock;
use featuregrid_base::convert::encode;
use featuregrid_base::log::{EventLog as _, NewRecord};
use featuregrid_kafka::{KafkaCluster, KafkaLog, SourceTopics};
use featuregrid_protocol::client::Client;
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::key;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::wire::v1::{GetFeaturesRequest, KeyColumn};
use featuregrid_simulations::random::RandomStream;
use futures_util::FutureExt as _;
use futures_util::future::OptionFuture;
use parking_lot::Mutex;

use super::replay::{EntityKeys, ServedRow, ViewEntity};
use super::sample::{ChaosSample, has_topic};
use crate::load::pace::{ScheduledRead, schedule, send_reads};
use crate::load::producer::{ProducerPace, WorkloadProducer};
use crate::load::read_log::{ReadLog, logged_read};

const APPENDS_PER_SECOND: f64 = 10.0;
/// The size of the uniform sample of replies that is compared with the replay.
const REPLIES_MAX: usize = 100_000;
/// Half of the reads ask for one of this many latest rows.
const RECENT_ROWS: usize = 100;
/// The share of reads that are repeated with the offsets of their reply, to check that reads are monotonic.
const MONOTONIC_PER_MILLE: u32 = 100;
const FINAL_READ_ENTITIES: usize = 100;
/// How long a read rate is tried out, which must be long enough for a queue to build up.
const PROBE_DURATION: Duration = Duration::from_secs(3);
/// Without a fault, a read takes this long only in a queue.
const QUEUED_READ_MS: f32 = 1000.0;

/// The records that become due during one step.
#[derive(Clone, Copy)]
struct RecordShare {
    since: Instant,
    /// The number of records that were due when the step began.
    from: usize,
    /// The number of additional records that an endless step would approach.
    most: usize,
}

pub(super) struct ChaosLoad {
    plan: Arc<Plan>,
    pub(super) sample: ChaosSample,
    logs: BTreeMap<SourceId, KafkaLog>,
    /// The rows of each view, as (index of the record in the sample, index of the row in the record).
    rows: Vec<Vec<(usize, usize)>>,
    appended: AtomicUsize,
    share: Mutex<RecordShare>,
    seed: u64,
    pub(super) reads: Mutex<ReadLog<ServedRow>>,
    /// The number of successful reads that required the offsets of an earlier reply.
    pub(super) monotonic_reads: AtomicU64,
}

impl ChaosLoad {
    pub(super) fn new(
        plan: Arc<Plan>,
        sample: ChaosSample,
        brokers: &KafkaCluster,
        began: Instant,
        seed: u64,
    ) -> anyhow::Result<Arc<Self>> {
        let sources = plan.sources.with_ids().filter(|(_, source)| has_topic(source));
        let logs = sources.map(|(id, source)| Ok((id, KafkaLog::new(brokers, SourceTopics::one(&source.topic))?)));
        let logs = logs.collect::<anyhow::Result<_>>()?;

        let mut rows = vec![Vec::new(); plan.views.len()];
        for (record_index, record) in sample.records.iter().enumerate() {
            for (row_index, (view, _)) in record.rows.iter().enumerate() {
                rows[*view].push((record_index, row_index));
            }
        }

        let share = Mutex::new(RecordShare { since: began, from: sample.initial, most: 0 });
        Ok(Arc::new(Self {
            plan,
            sample,
            logs,
            rows,
            appended: AtomicUsize::new(0),
            share,
            seed,
            reads: Mutex::new(ReadLog::new(began, REPLIES_MAX, seed)),
            monotonic_reads: AtomicU64::new(0),
        }))
    }

    pub(super) fn appended(&self) -> usize {
        self.appended.load(Ordering::Relaxed)
    }

    /// Spreads the remaining records over this many steps and the end of the run. As the length of a step is unknown,
    /// they arrive ever more slowly, and a step of 16 seconds gets its exact share.
    pub(super) fn begin_step(&self, steps_left: usize) {
        let from = self.appended();
        let most = (self.sample.records.len() - from) * 3 / (2 * (steps_left + 1));
        *self.share.lock() = RecordShare { since: Instant::now(), from, most };
    }

    /// Makes all records due.
    pub(super) fn end_steps(&self) {
        self.share.lock().from = self.sample.records.len();
    }

    /// Appends the records as they become due, until `end` of them are in the log.
    pub(super) async fn produce(self: &Arc<Self>, end: usize) -> anyhow::Result<()> {
        let first = self.appended();
        let [source, timer, writer] = [self; 3].map(Arc::clone);
        let records = (first..end).map(move |at| source.sample.records[at].record.clone());
        let counts = schedule(APPENDS_PER_SECOND, Duration::MAX).map(move |_| (timer.due() - first) as u64);
        let pace = ProducerPace::Counts(Box::new(counts));
        let producer = WorkloadProducer::start_with(records, pace, move |batch| writer.append(batch))?;
        producer.finish().await.appended().map(drop)
    }

    /// The number of records that should be in the log by now. Half of the step's `most` are due after 8 seconds.
    fn due(&self) -> usize {
        let RecordShare { since, from, most } = *self.share.lock();
        let seconds = since.elapsed().as_secs_f64();
        from + (most as f64 * seconds / (seconds + 8.0)) as usize
    }

    /// Appends `batch`, which must be the next records of the sample, and checks that they get their planned offsets.
    fn append(&self, batch: &[NewRecord]) -> anyhow::Result<()> {
        let placed = &self.sample.records[self.appended()..][..batch.len()];
        for (source, log) in &self.logs {
            let of_source = || placed.iter().filter(|planned| planned.record.source == *source);
            let records: Vec<NewRecord> =
                of_source().map(|planned| NewRecord { source: SourceId(0), ..planned.record.clone() }).collect();
            let offsets = log.append(&records)?.into_iter().map(|position| position.offset);
            ensure!(
                offsets.eq(of_source().map(|planned| planned.offset)),
                "their offsets are not consecutive; let nothing else write to the topics of the run"
            );
        }

        self.appended.fetch_add(batch.len(), Ordering::Relaxed);
        Ok(())
    }

    /// The views that have an entity with rows, by their read indexes.
    fn readable_views(&self) -> Vec<usize> {
        let count = self.plan.reads().readable_views().count();
        (0..count).filter(|view| self.entity(*view, &mut |_, _| 0).is_some()).collect()
    }

    /// The stored views whose rows supply the keys for reading `view`: the view itself, or the inputs of a joined view.
    fn key_views(&self, view: usize) -> Vec<usize> {
        let Some(joined) = self.plan.reads().joined_view(view) else { return vec![view] };
        joined.joins.iter().filter(|join| join.key.is_none()).map(|join| join.view).collect()
    }

    /// Builds the keys of an entity of `view` from sample rows, or returns `None` if a join key is missing. `choose`
    /// receives each of the [`Self::key_views`] and its row count, and returns the index of the row to use.
    fn entity(&self, view: usize, choose: &mut dyn FnMut(usize, usize) -> usize) -> Option<EntityKeys> {
        let mut keys = EntityKeys::new();
        for view in self.key_views(view).into_iter().filter(|view| !self.rows[*view].is_empty()) {
            let (record, row) = self.rows[view][choose(view, self.rows[view].len())];
            let parts = key::parts(&self.sample.records[record].rows[row].1);
            for (name, part) in self.plan.reads().readable(view).join_keys().into_iter().zip(parts) {
                keys.entry(name.to_owned()).or_insert(part);
            }
        }
        (keys.len() == self.plan.reads().readable(view).join_keys().len()).then_some(keys)
    }

    /// The time just after the newest event in the log.
    pub(super) fn newest(&self) -> Timestamp {
        Timestamp(self.sample.records[self.appended().saturating_sub(1)].newest.0 + 1)
    }

    /// Returns `wanted`, but at least the current time if the view depends on a source with a row key. The state of
    /// such a source advances with its load time, so a much earlier read would be out of range.
    fn time_in_range(&self, view: usize, wanted: Timestamp) -> Timestamp {
        let has_changing_rows =
            self.plan.reads().stored_views(view).any(|stored| self.plan.sources.has_row_key(stored.source));
        if has_changing_rows { wanted.max(clock::wall()) } else { wanted }
    }

    /// Sends `rate` reads a second, until `stop` completes. Then waits for their replies.
    pub(super) async fn read(
        self: &Arc<Self>,
        client: Client,
        rate: u64,
        stop: impl Future<Output = ()>,
    ) -> anyhow::Result<()> {
        let load = Arc::clone(self);
        let views = self.readable_views();
        let mut random = RandomStream::new(self.seed).fork("reads");
        let read = move |ScheduledRead { due, .. }| {
            let entity = load.random_entity(&views, &mut random);
            let read = entity.map(|entity| Arc::clone(&load).read_entity(client.clone(), entity, due, random.next()));
            OptionFuture::from(read).map(|_| Ok(()))
        };
        send_reads(rate as f64, Duration::MAX, stop, read).await.map(drop)
    }

    /// Probes whether the cluster sustains `rate`: nine in ten reads must succeed and, unless the rate is 1, must not
    /// queue. The probe's reads are removed from the latency and failure statistics.
    pub(super) async fn is_carried(self: &Arc<Self>, client: Client, rate: u64) -> anyhow::Result<bool> {
        self.read(client, rate, tokio::time::sleep(PROBE_DURATION)).await?;

        let mut reads = self.reads.lock();
        let samples = std::mem::take(&mut reads.samples);
        reads.failed.clear();
        reads.failures.clear();

        let late = samples.iter().filter(|sample| sample.latency_ms.is_none_or(|ms| ms > QUEUED_READ_MS && rate > 1));
        Ok(late.count() * 10 <= samples.len())
    }

    /// Picks a random view and entity, preferring entities whose rows are already in the log.
    fn random_entity(&self, views: &[usize], random: &mut RandomStream) -> Option<ViewEntity> {
        let view = *random.pick(views)?;
        let appended = self.appended();
        let mut choose = |view: usize, _| {
            let rows = self.rows[view].partition_point(|(record, _)| *record < appended).max(1);
            let choices = if random.chance(500) { rows.min(RECENT_ROWS) } else { rows };
            rows - 1 - random.below(choices as u64) as usize
        };
        Some(ViewEntity { view, keys: self.entity(view, &mut choose)? })
    }

    /// Reads the entity and logs the reply. Some reads are repeated with the offsets of their reply, which the second
    /// reply must cover.
    async fn read_entity(self: Arc<Self>, client: Client, entity: ViewEntity, mut due: Instant, seed: u64) {
        let mut random = RandomStream::new(seed);
        let mut at_least = None;
        loop {
            let as_of = Timestamp(self.time_in_range(entity.view, self.newest()).0 + random.between(0, 1_000_000));
            let request = self.request(entity.view, std::slice::from_ref(&entity.keys), as_of, at_least.as_ref());
            let Some(reply) = logged_read(&client, request, due, &self.reads).await else { return };

            let mut log = self.reads.lock();
            let row = ServedRow::new(&self.plan, entity.clone(), as_of, &reply, 0, due - log.began);
            let token = row.token();
            log.offer(row);
            if let Some(before) = &at_least {
                self.monotonic_reads.fetch_add(1, Ordering::Relaxed);
                log.regressions += u64::from(!token.covers(before));
                return;
            }

            // The joins of a joined view may change between two reads.
            if self.plan.reads().joined_view(entity.view).is_some() || !random.chance(MONOTONIC_PER_MILLE) {
                return;
            }
            at_least = Some(token);
            due = Instant::now();
        }
    }

    fn request(
        &self,
        view: usize,
        entities: &[EntityKeys],
        as_of: Timestamp,
        at_least: Option<&OffsetVector>,
    ) -> GetFeaturesRequest {
        let view = self.plan.reads().readable(view);
        let column = |name: &str| KeyColumn {
            name: name.to_owned(),
            values: entities.iter().map(|keys| keys[name].clone()).collect(),
            nulls: Vec::new(),
        };
        GetFeaturesRequest {
            views: vec![view.name().to_owned()],
            keys: view.join_keys().into_iter().map(column).collect(),
            as_of_micros: Some(as_of.0),
            at_least: at_least.map(encode::token),
            ..GetFeaturesRequest::default()
        }
    }

    /// Reads all entities of the views that `wanted` selects, from state that has reached `ends`.
    pub(super) async fn read_all(
        &self,
        client: &Client,
        wanted: impl Fn(usize) -> bool,
        as_of: Timestamp,
        ends: &OffsetVector,
    ) -> anyhow::Result<Vec<ServedRow>> {
        let mut served = Vec::new();
        for view in self.readable_views().into_iter().filter(|view| wanted(*view)) {
            let rows = self.key_views(view).into_iter().map(|view| self.rows[view].len()).max().unwrap_or(0);
            let entities: BTreeSet<EntityKeys> =
                (0..rows).filter_map(|row| self.entity(view, &mut |_, count| row % count)).collect();
            served.extend(self.read_entities(client, view, entities, as_of, ends).await?);
        }
        Ok(served)
    }

    pub(super) async fn read_entities(
        &self,
        client: &Client,
        view: usize,
        entities: BTreeSet<EntityKeys>,
        as_of: Timestamp,
        ends: &OffsetVector,
    ) -> anyhow::Result<Vec<ServedRow>> {
        let mut served = Vec::new();
        for entities in Vec::from_iter(entities).chunks(FINAL_READ_ENTITIES) {
            let as_of = self.time_in_range(view, as_of);
            let reply = client.get_features(self.request(view, entities, as_of, Some(ends))).await;
            let reply = reply.map_err(|status| anyhow::anyhow!("a final read failed: {}", status.message()))?;
            let elapsed = self.reads.lock().began.elapsed();
            for (at, keys) in entities.iter().cloned().enumerate() {
                served.push(ServedRow::new(&self.plan, ViewEntity { view, keys }, as_of, &reply, at, elapsed));
            }
        }
        Ok(served)
    }
}
