//! Tests that each accepted event is in exactly one file, despite crashes, pauses, delayed writes and concurrent
//! writers.
use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use arrow_array::RecordBatch;
use arrow_array::cast::AsArray as _;
use arrow_array::types::{Int64Type, TimestampMicrosecondType};
use featuregrid_actors::decode::RawRecord;
use featuregrid_actors::ports::objects::InMemoryObjects;
use featuregrid_actors::ports::{GetOutcome, MonotonicTime, ObjectKey, PutOutcome, StoreReply, StoreRequest};
use featuregrid_archive::checksums::check_file;
use featuregrid_fixtures::TestRng;
use featuregrid_object_store::object::{BoxFuture, ObjectStore};
use featuregrid_protocol::definition;
use featuregrid_protocol::history::{HistoryFileMetadata, HistoryFileName, HistoryLink, UtcDay};
use featuregrid_protocol::ids::{ControlIndex, Offset, PartitionId};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::time::{Span, Timestamp};
use parking_lot::Mutex;
use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;

use super::{EventHistoryError, HistoryChain, HistoryFileBuilder};

const DEFINITIONS: &str = "project: p
entities:
  user: { join_keys: [user] }
sources:
  payments:
    kafka: { topic: payments }
    format: json
    fields: { user: user, amount: { path: amount, type: decimal(2) }, offset: nested.offset }
    event_timestamp: ts
    allowed_lateness: 1m
feature_views:
  spend: { entity: user, source: payments, features: { spend: { sum: amount, window: 1h } } }
";
const PARTITION: PartitionId = PartitionId(0);
const RECORDS: u64 = 120;

pub(super) fn plan() -> Arc<Plan> {
    Arc::new(definition::compile(DEFINITIONS, "definitions", None, ControlIndex(0)).unwrap())
}

/// A record and its expected classification.
struct Logged {
    offset: Offset,
    at: Timestamp,
    payload: Option<String>,
    is_event: bool,
    /// The partition's maximum event time before this record.
    max: Timestamp,
}

/// A log with limited retention.
struct Log {
    records: Vec<Logged>,
    earliest: Mutex<Offset>,
}

impl Log {
    fn new(random: &mut TestRng) -> Self {
        let mut at = Timestamp::parse("2026-12-18T20:00:00Z").unwrap();
        let mut offset = 0;
        let mut records = Vec::new();
        let mut max = Timestamp::MIN;
        for _ in 0..RECORDS {
            at = at + Span::seconds([1, 20, 4_000][random.below(3) as usize]);
            offset += 1 + random.below(8) / 7;
            let ts = at - Span::seconds([0, 30, 300][random.below(3) as usize]);
            let payload = format!(r#"{{"user":"u{offset}","amount":{}.5,"ts":"{ts}"}}"#, random.below(99));
            let payload = (!random.chance(50)).then_some(payload);
            let is_event = payload.is_some() && (max == Timestamp::MIN || ts >= max - Span::seconds(60));
            records.push(Logged { offset, at, payload, is_event, max });
            if is_event {
                max = max.max(ts);
            }
        }
        Self { records, earliest: Mutex::default() }
    }

    fn earliest(&self) -> Offset {
        *self.earliest.lock()
    }

    fn end(&self) -> Offset {
        self.records.last().unwrap().offset + 1
    }

    /// The retained records at or after an offset.
    fn from(&self, offset: Offset) -> impl Iterator<Item = &Logged> {
        let first = offset.max(self.earliest());
        self.records.iter().filter(move |record| record.offset >= first)
    }
}

/// A store that drops, delays and interleaves requests.
#[derive(Debug)]
struct FaultyStore(Mutex<State>);

#[derive(Debug)]
struct State {
    objects: InMemoryObjects,
    random: TestRng,
    /// Unanswered writes that may still land.
    late: Vec<StoreRequest>,
    is_healthy: bool,
    lost: u64,
}

impl FaultyStore {
    fn state(&self) -> parking_lot::MutexGuard<'_, State> {
        self.0.lock()
    }
}

impl State {
    fn perform(&mut self, request: StoreRequest) -> StoreReply {
        if !self.late.is_empty() && self.random.chance(200) {
            let late = self.late.swap_remove(self.random.below(self.late.len() as u64) as usize);
            self.objects.perform(MonotonicTime(0), &late);
        }
        let fate = if self.is_healthy { 9 } else { self.random.below(10) };
        match (&request, fate) {
            (StoreRequest::Put { .. }, 0) | (StoreRequest::Get { .. }, 0) => request.unanswered(),
            (StoreRequest::Put { .. }, 1) => {
                self.objects.perform(MonotonicTime(0), &request);
                request.unanswered()
            }
            (StoreRequest::Put { .. }, 2) => {
                let nothing = request.unanswered();
                self.late.push(request);
                nothing
            }
            (StoreRequest::Put { id, .. }, 3) => StoreReply::Put { id: *id, outcome: PutOutcome::Retry },
            _ => {
                let reply = self.objects.perform(MonotonicTime(0), &request);
                let is_file = matches!(&request, StoreRequest::Put { key: ObjectKey::History(_), .. });
                self.lost += u64::from(is_file && matches!(reply, StoreReply::Put { outcome: PutOutcome::Lost, .. }));
                reply
            }
        }
    }
}

/// Yields once.
async fn step() {
    let mut is_first = true;
    std::future::poll_fn(|_| if std::mem::take(&mut is_first) { Poll::Pending } else { Poll::Ready(()) }).await;
}

impl ObjectStore for FaultyStore {
    fn perform_within(&self, request: StoreRequest, _timeout: Duration) -> BoxFuture<'_, StoreReply> {
        Box::pin(async move {
            step().await;
            let reply = self.state().perform(request);
            step().await;
            reply
        })
    }

    fn location(&self) -> String {
        "a hostile store".to_owned()
    }
}

/// Runs one writer until everything is written.
async fn run_writer(store: Arc<FaultyStore>, log: Arc<Log>, plan: Arc<Plan>, mut random: TestRng) {
    while write(&store, &log, &plan, &mut random).await.is_err() {}
}

async fn write(
    store: &Arc<FaultyStore>,
    log: &Log,
    plan: &Arc<Plan>,
    random: &mut TestRng,
) -> Result<(), EventHistoryError> {
    let store: Arc<dyn ObjectStore> = Arc::clone(store) as _;
    let mut chain = match HistoryChain::find(Arc::clone(&store), "payments", PARTITION).await? {
        Some(chain) => chain,
        None => {
            let first = log.from(0).next().unwrap();
            let begin = HistoryLink { next: first.offset, max: first.max, logged: first.at, applied: Timestamp::MIN };
            HistoryChain::begin(store, "payments", PARTITION, begin).await?
        }
    };
    loop {
        chain.follow().await?;
        let from = chain.end();
        if from.next >= log.end() {
            return Ok(());
        }
        let until = log.end().min(from.next + 1 + random.below(30));
        let earliest = log.earliest();
        let mut draft = HistoryFileBuilder::new(plan, PARTITION, from, usize::MAX)?;
        let file = if earliest > from.next {
            let first = log.from(0).next().unwrap();
            draft.missing(HistoryLink { next: first.offset, max: first.max, ..from })?
        } else {
            for record in log.from(from.next).take_while(|record| record.offset < until) {
                let payload = record.payload.as_deref().map(str::as_bytes);
                let known = RawRecord {
                    offset: record.offset,
                    log_timestamp: record.at,
                    admit: false,
                    payload,
                    ..RawRecord::default()
                };
                if !draft.record(&known, record.at + Span::seconds(1)) {
                    break;
                }
            }
            if draft.is_open() {
                draft.advance_towards(until, plan);
            }
            draft.finish()?
        };
        // The writer pauses while the other writers continue.
        for _ in 0..random.below(30) {
            step().await;
        }
        chain.append(file).await?;
    }
}

/// Runs concurrent writers that crash at random, then one without faults. Returns the log, the stored objects and the
/// number of lost write races.
fn run(seed: u64) -> (Arc<Log>, InMemoryObjects, u64) {
    let root = TestRng::new(seed);
    let mut fate = root.fork("fate");
    let mut writer_seeds = root.fork("births");
    let log = Arc::new(Log::new(&mut root.fork("log")));
    let objects = InMemoryObjects::default();
    let random = root.fork("store");
    let state = State { objects, random, late: Vec::new(), is_healthy: false, lost: 0 };
    let store = Arc::new(FaultyStore(Mutex::new(state)));
    let plan = plan();
    let mut new_writer = || {
        let random = TestRng::new(writer_seeds.number());
        Box::pin(run_writer(Arc::clone(&store), Arc::clone(&log), Arc::clone(&plan), random))
            as Pin<Box<dyn Future<Output = ()>>>
    };
    let mut context = Context::from_waker(Waker::noop());
    let mut writers = vec![new_writer(), new_writer(), new_writer()];
    for _ in 0..600 {
        let at = fate.below(3) as usize;
        if fate.chance(15) || writers[at].as_mut().poll(&mut context).is_ready() {
            writers[at] = new_writer();
        }
        if fate.chance(10) {
            let mut earliest = log.earliest.lock();
            *earliest = (*earliest + fate.below(40)).min(log.end() - 1);
        }
    }
    store.state().is_healthy = true;
    drop(writers);
    let mut last = new_writer();
    while last.as_mut().poll(&mut context).is_pending() {}
    drop(last);
    let state = store.state();
    (Arc::clone(&log), state.objects.clone(), state.lost)
}

fn rows(file: &[u8]) -> Vec<RecordBatch> {
    let file = bytes::Bytes::copy_from_slice(file);
    let rows = ParquetRecordBatchReaderBuilder::try_new(file).unwrap().build().unwrap();
    rows.map(Result::unwrap).collect()
}

#[test]
fn each_accepted_event_is_in_exactly_one_file() {
    let mut lost = 0;
    let mut missing = 0;
    let mut turned = 0;
    for seed in 0..300 {
        let (log, objects, came_second) = run(seed);
        let mut files: BTreeMap<(Offset, Offset), (HistoryFileName, HistoryFileMetadata)> = BTreeMap::new();
        let mut found: BTreeMap<Offset, String> = BTreeMap::new();
        for (key, object) in objects.iter() {
            let ObjectKey::History(name) = key else { continue };
            let contents = check_file(&bytes::Bytes::copy_from_slice(&object.bytes)).unwrap();
            assert_eq!(contents.records, contents.events + contents.late + contents.tombstones, "seed {seed}");
            let mut events = 0;
            for batch in rows(&object.bytes) {
                let offsets = batch.column_by_name("offset").unwrap().as_primitive::<Int64Type>();
                let payloads = batch.column_by_name("payload").unwrap().as_string::<i32>();
                let logged = batch.column_by_name("log_timestamp").unwrap();
                let logged = logged.as_primitive::<TimestampMicrosecondType>();
                for row in 0..batch.num_rows() {
                    let again = found.insert(offsets.value(row) as u64, payloads.value(row).to_owned());
                    assert_eq!(again, None, "seed {seed}: offset {} is in two files", offsets.value(row));
                    assert_eq!(UtcDay::of(Timestamp(logged.value(row))), name.day, "seed {seed}");
                    events += 1;
                }
            }
            assert_eq!(events, contents.events, "seed {seed}");
            files.insert((contents.from.next, contents.to.next), (name.clone(), contents));
        }
        let mut next = files.keys().next().unwrap().0;
        let mut want = BTreeMap::new();
        for ((from, to), (name, contents)) in &files {
            assert_eq!(*from, next, "seed {seed}: {name} does not begin where the file before it ends");
            next = *to;
            missing += u64::from(contents.is_missing);
            turned += u64::from(from == to);
            let own = log.records.iter().filter(|record| (*from..*to).contains(&record.offset) && record.is_event);
            want.extend(own.filter(|_| !contents.is_missing).filter_map(|it| Some((it.offset, it.payload.clone()?))));
        }
        assert_eq!((next, &found), (log.end(), &want), "seed {seed}");
        lost += came_second;
    }
    assert!(lost > 100 && missing > 10 && turned > 10, "little happened: {lost} {missing} {turned}");
}

#[test]
fn columns_are_typed_and_the_payload_is_whole() {
    let from = HistoryLink { next: 0, max: Timestamp::MIN, logged: Timestamp(0), applied: Timestamp::MIN };
    let mut draft = HistoryFileBuilder::new(&plan(), PARTITION, from, usize::MAX).unwrap();
    let payloads = [
        r#"{"user":"u1","amount":12.345,"ts":"1970-01-01T00:00:01Z","nested":{"offset":"x"}}"#,
        r#"{"user":7,"amount":1e400,"ts":2000,"more":[1]}"#,
        r#"{"user":null,"amount":true,"ts":3000}"#,
    ];
    for (offset, payload) in (0..).zip(payloads) {
        let payload = Some(payload.as_bytes());
        assert!(draft.record(
            &RawRecord { offset, log_timestamp: Timestamp::MAX, admit: false, payload, ..RawRecord::default() },
            Timestamp(5)
        ));
    }
    let file = draft.finish().unwrap();
    let [batch] = &rows(&file.bytes)[..] else { panic!("one batch") };
    let schema = batch.schema();
    let names: Vec<&str> = schema.fields().iter().map(|field| field.name().as_str()).collect();
    let logged =
        ["partition", "offset", "log_timestamp", "applied_at", "admit", "payload", "payload_bytes", "key", "headers"];
    assert_eq!(names, [&["event_timestamp", "event_id", "user", "amount"][..], &logged].concat());
    let column = |name: &str| batch.column_by_name(name).unwrap();
    let texts = |name: &str| column(name).as_string::<i32>().iter().collect::<Vec<_>>();
    assert_eq!(texts("user"), [Some("u1"), Some("7"), None]);
    assert_eq!(texts("payload"), payloads.map(Some));
    let amounts = column("amount").as_primitive::<arrow_array::types::Decimal128Type>();
    assert_eq!(
        amounts.iter().collect::<Vec<_>>(),
        [Some(1234), None, None],
        "rounded half to even; invalid amounts are null"
    );
    let times = column("event_timestamp").as_primitive::<TimestampMicrosecondType>();
    assert_eq!(times.values(), &[1_000_000, 2_000_000, 3_000_000]);
    assert!(column("log_timestamp").as_primitive::<TimestampMicrosecondType>().iter().all(|at| at.is_none()));
}

#[tokio::test]
async fn foreign_file_is_reported_as_damaged() {
    let store: Arc<dyn ObjectStore> = Arc::new(featuregrid_object_store::memory::MemoryStore::default());
    let begin = HistoryLink { next: 3, max: Timestamp::MIN, logged: Timestamp(0), applied: Timestamp::MIN };
    let mut chain = HistoryChain::begin(Arc::clone(&store), "payments", PARTITION, begin).await.unwrap();
    let key = ObjectKey::History(begin.file("payments", PARTITION));
    let id = featuregrid_actors::ports::RequestIdAllocator::new(1, 1).next_id();
    let condition = featuregrid_actors::ports::PutCondition::Absent;
    store.perform(StoreRequest::Put { id, key: key.clone(), body: b"PAR1"[..].into(), condition }).await;
    let damaged = chain.follow().await.unwrap_err().to_string();
    assert!(damaged.contains(&key.path()) && damaged.contains("damaged"), "{damaged}");
    let get = StoreRequest::Get { id, key, bytes: None };
    assert!(matches!(store.perform(get).await, StoreReply::Get { outcome: GetOutcome::Found(_), .. }));
}
