//! The load of a chaos run: appends the records of its sample, reads their entities, and keeps the replies.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use featuregrid_base::log::{EventLog as _, NewRecord};
use featuregrid_kafka::{KafkaCluster, KafkaLog, SourceTopics};
use featuregrid_protocol::client::Client;
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::key;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::wire::v1::{GetFeaturesRequest, KeyColumn};
use featuregrid_server::convert::encode;
use featuregrid_simulations::random::RandomStream;
use featuregrid_simulations::timeline::ReadSample;
use parking_lot::Mutex;
use tokio::task::JoinSet;

use super::replay::{EntityKeys, ServedRow};
use super::sample::{ChaosSample, has_topic};

const APPEND_INTERVAL: Duration = Duration::from_millis(100);
const APPEND_RECORDS_MAX: usize = 1_000;
/// Of the replies during the faults, a uniform sample of this size is compared.
const REPLIES_MAX: usize = 100_000;
/// Half of the reads ask for one of this many latest rows.
const RECENT_ROWS: usize = 100;
const MONOTONIC_PER_MILLE: u32 = 100;
const FINAL_READ_ENTITIES: usize = 100;

#[derive(Default)]
pub(super) struct ReadLog {
    pub(super) samples: Vec<ReadSample>,
    pub(super) served: Vec<ServedRow>,
    /// The number of failed reads for each message.
    pub(super) failures: BTreeMap<String, u64>,
    pub(super) monotonic: u64,
    /// Monotonic reads whose reply lacks the offsets of the one before.
    pub(super) regressions: u64,
    answered: u64,
}

pub(super) struct ChaosLoad {
    plan: Arc<Plan>,
    pub(super) sample: ChaosSample,
    logs: BTreeMap<SourceId, KafkaLog>,
    /// For each view, its rows as the index of their record and their index in it.
    rows: Vec<Vec<(usize, usize)>>,
    appended: AtomicUsize,
    /// Since when records are due, from which one on, and how many more at most.
    pace: Mutex<(Instant, usize, usize)>,
    began: Instant,
    pub(super) reads: Mutex<ReadLog>,
}

impl ChaosLoad {
    pub(super) fn new(
        plan: Arc<Plan>,
        sample: ChaosSample,
        brokers: &KafkaCluster,
        began: Instant,
    ) -> anyhow::Result<Arc<Self>> {
        let sources = (0..).map(SourceId).zip(&plan.sources).filter(|(_, source)| has_topic(source));
        let logs = sources.map(|(id, source)| Ok((id, KafkaLog::new(brokers, SourceTopics::one(&source.topic))?)));
        let logs = logs.collect::<anyhow::Result<_>>()?;
        let mut rows = vec![Vec::new(); plan.views.len()];
        for (at, record) in sample.records.iter().enumerate() {
            record.rows.iter().enumerate().for_each(|(row, (view, _))| rows[*view].push((at, row)));
        }
        let pace = Mutex::new((began, sample.initial, 0));
        Ok(Arc::new(Self {
            plan,
            sample,
            logs,
            rows,
            appended: AtomicUsize::new(0),
            pace,
            began,
            reads: Mutex::default(),
        }))
    }

    pub(super) fn appended(&self) -> usize {
        self.appended.load(Ordering::Relaxed)
    }

    /// Spreads the remaining records over this many steps and the end of the run. As the length of a step is unknown,
    /// they arrive ever more slowly, and a step of 16 seconds gets its exact share.
    pub(super) fn begin_step(&self, steps_left: usize) {
        let appended = self.appended();
        *self.pace.lock() =
            (Instant::now(), appended, (self.sample.records.len() - appended) * 3 / (2 * (steps_left + 1)));
    }

    /// Makes all records due.
    pub(super) fn end_steps(&self) {
        *self.pace.lock() = (Instant::now(), self.sample.records.len(), 0);
    }

    /// Appends the records that are due, until all are in the log.
    pub(super) async fn produce(self: &Arc<Self>) -> anyhow::Result<()> {
        while self.appended() < self.sample.records.len() {
            let (since, from, most) = *self.pace.lock();
            let seconds = since.elapsed().as_secs_f64();
            self.append_until(from + (most as f64 * seconds / (seconds + 8.0)) as usize).await?;
            tokio::time::sleep(APPEND_INTERVAL).await;
        }
        Ok(())
    }

    pub(super) async fn append_until(self: &Arc<Self>, end: usize) -> anyhow::Result<()> {
        while self.appended() < end {
            let load = Arc::clone(self);
            let batch = self.appended()..end.min(self.appended() + APPEND_RECORDS_MAX);
            let next = batch.end;
            tokio::task::spawn_blocking(move || load.append(batch)).await?.context("cannot append the events")?;
            self.appended.store(next, Ordering::Relaxed);
        }
        Ok(())
    }

    fn append(&self, batch: std::ops::Range<usize>) -> anyhow::Result<()> {
        for (source, log) in &self.logs {
            let own = || self.sample.records[batch.clone()].iter().filter(|it| it.record.source == *source);
            let records: Vec<NewRecord> =
                own().map(|it| NewRecord { source: SourceId(0), ..it.record.clone() }).collect();
            let offsets = log.append(&records)?.into_iter().map(|position| position.offset);
            ensure!(
                offsets.eq(own().map(|it| it.offset)),
                "their offsets are not consecutive; let nothing else write to the topics of the run"
            );
        }
        Ok(())
    }

    /// The views that have an entity with rows, by their read indexes.
    fn readable_views(&self) -> Vec<usize> {
        let count = self.plan.readable_views().count();
        (0..count).filter(|view| self.entity(*view, &mut |_, _| 0).is_some()).collect()
    }

    /// The stored views from whose rows the keys of a view come.
    fn key_views(&self, view: usize) -> Vec<usize> {
        let Some(joined) = self.plan.joined_view(view) else { return vec![view] };
        joined.joins.iter().filter(|join| join.key.is_none()).map(|join| join.view).collect()
    }

    /// `choose` gets each of the [`Self::key_views`] and the number of its rows, and returns one of those.
    fn entity(&self, view: usize, choose: &mut dyn FnMut(usize, usize) -> usize) -> Option<EntityKeys> {
        let mut keys = EntityKeys::new();
        for view in self.key_views(view).into_iter().filter(|view| !self.rows[*view].is_empty()) {
            let (record, row) = self.rows[view][choose(view, self.rows[view].len())];
            let parts = key::parts(&self.sample.records[record].rows[row].1);
            for (name, part) in self.plan.readable(view).join_keys().into_iter().zip(parts) {
                keys.entry(name.to_owned()).or_insert(part);
            }
        }
        (keys.len() == self.plan.readable(view).join_keys().len()).then_some(keys)
    }

    /// Just after the newest event in the log.
    pub(super) fn newest(&self) -> Timestamp {
        Timestamp(self.sample.records[self.appended().saturating_sub(1)].newest.0 + 1)
    }

    /// Sends `rate` reads a second, until `is_done`. Then waits for their replies.
    pub(super) async fn read(self: &Arc<Self>, client: &Client, rate: u64, seed: u64, is_done: impl Fn() -> bool) {
        let views = self.readable_views();
        let mut random = RandomStream::new(seed).fork("reads");
        let mut ticks = tokio::time::interval(Duration::from_secs_f64(1.0 / rate as f64));
        let mut in_flight = JoinSet::new();
        while let Some(&view) = random.pick(&views).filter(|_| !is_done()) {
            let due = ticks.tick().await.into_std();
            let appended = self.appended();
            let mut choose = |view: usize, _| {
                let rows = self.rows[view].partition_point(|(record, _)| *record < appended).max(1);
                let choices = if random.chance(500) { rows.min(RECENT_ROWS) } else { rows };
                rows - 1 - random.below(choices as u64) as usize
            };
            let Some(entity) = self.entity(view, &mut choose) else { continue };
            let read =
                Arc::clone(self).read_entity(client.clone(), (view, entity), due, RandomStream::new(random.next()));
            in_flight.spawn(read);
            while in_flight.try_join_next().is_some() {}
        }
        in_flight.join_all().await;
    }

    /// Some reads are repeated with the token of their reply.
    async fn read_entity(
        self: Arc<Self>,
        client: Client,
        (view, entity): (usize, EntityKeys),
        mut due: Instant,
        mut random: RandomStream,
    ) {
        let mut at_least = None;
        loop {
            let as_of = Timestamp(self.newest().0 + random.between(0, 1_000_000));
            let entities = std::slice::from_ref(&entity);
            let reply = client.get_features(self.request(view, entities, as_of, at_least.as_ref())).await;
            let at_ms = due.duration_since(self.began).as_millis() as u64;
            let mut log = self.reads.lock();
            let reply = match reply {
                Ok(reply) => reply,
                Err(status) => {
                    log.samples.push(ReadSample { at_ms, latency_ms: None, staleness_ms: None });
                    *log.failures.entry(format!("{:?}: {}", status.code(), status.message())).or_default() += 1;
                    return;
                }
            };
            let staleness =
                reply.views.iter().flat_map(|view| &view.staleness_micros).filter(|micros| **micros < i64::MAX).max();
            let latency_ms = Some(due.elapsed().as_secs_f32() * 1_000.0);
            log.samples.push(ReadSample {
                at_ms,
                latency_ms,
                staleness_ms: staleness.map(|micros| *micros as f32 / 1_000.0),
            });
            let row = ServedRow::new(&self.plan, (view, entity.clone()), as_of, (&reply, 0), at_ms);
            let token = row.token();
            if let Some(before) = &at_least {
                log.monotonic += 1;
                log.regressions += u64::from(!token.covers(before));
            }
            log.answered += 1;
            let place = random.below(log.answered) as usize;
            match log.served.len() {
                ..REPLIES_MAX => log.served.push(row),
                _ if place < REPLIES_MAX => log.served[place] = row,
                _ => {}
            }
            // The joins of a joined view may change between two reads.
            if at_least.is_some() || self.plan.joined_view(view).is_some() || !random.chance(MONOTONIC_PER_MILLE) {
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
        let view = self.plan.readable(view);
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
            for entities in Vec::from_iter(entities).chunks(FINAL_READ_ENTITIES) {
                let reply = client.get_features(self.request(view, entities, as_of, Some(ends))).await;
                let reply = reply.map_err(|status| anyhow::anyhow!("a final read failed: {}", status.message()))?;
                let at_ms = self.began.elapsed().as_millis() as u64;
                let row = |(at, keys): (usize, &EntityKeys)| {
                    ServedRow::new(&self.plan, (view, keys.clone()), as_of, (&reply, at), at_ms)
                };
                served.extend(entities.iter().enumerate().map(row));
            }
        }
        Ok(served)
    }
}
