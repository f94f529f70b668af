//! The control history and the object store of a shop with a source, a table and a Parquet sink.

use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use arrow_array::{ArrayRef, Int64Array, RecordBatch, StringArray, TimestampMicrosecondArray};
use bytes::Bytes;
use featuregrid_actors::ownership::control::ActivationHistory;
use featuregrid_actors::ports::{ObjectKey, StoredObject};
use featuregrid_archive::checksums;
use featuregrid_files::input::cell::TableCell;
use featuregrid_object_store::memory::MemoryStore;
use featuregrid_object_store::object::ObjectStore;
use featuregrid_object_store::{read, write};
use featuregrid_protocol::control::{ControlChange, ControlEntry};
use featuregrid_protocol::definition::{compile, next_plan};
use featuregrid_protocol::erasure::{ErasureKey, ErasureSalt};
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::history::{HistoryFileMetadata, HistoryLink, METADATA_KEY};
use featuregrid_protocol::ids::{ControlIndex, Offset, PartitionId};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::plan::sink::SinkPlan;
use featuregrid_protocol::position::{ActivationPoint, OffsetVector};
use featuregrid_protocol::time::Timestamp;
use parquet::arrow::ArrowWriter;
use parquet::file::metadata::KeyValue;
use serde_json::{Value as Json, json};
use tokio::runtime::Runtime;

use crate::parquet_file::StoredParquet;
use crate::{ObjectPass, PassCheckpoints};

const SHOP: &str = "
project: shop
entities: { user: { join_keys: [user_id] }, merchant: { join_keys: [merchant_id] } }
sources:
  payments:
    kafka: { topic: payments }
    format: json
    reading: 2
    fields: { user_id: user_id, merchant_id: merchant_id }
    event_timestamp: ts
tables:
  profiles:
    entity: user
    kafka: { topic: profiles }
    format: json
    fields: { user_id: user_id, merchant_id: { path: merchant_id, type: text } }
feature_views:
  sales: { entity: merchant, source: payments, features: { orders: { count: true, window: lifetime } } }
sinks:
  log: { trigger: event, features: [sales], fields: [user_id], parquet: { every: 5s } }
";

/// The time of all records and erasures, so that only offsets order them.
pub(super) const NOON: Timestamp = Timestamp(1_767_268_800_000_000);

pub(super) struct ErasureRig {
    runtime: Runtime,
    objects: Arc<dyn ObjectStore>,
    history: ActivationHistory,
    pub(super) is_cancelled: AtomicBool,
}

pub(super) struct PassOutcome {
    pub(super) erased: u64,
    pub(super) checkpoints: Vec<String>,
    pub(super) problems: Vec<String>,
}

impl ErasureRig {
    pub(super) fn new() -> Self {
        Self {
            runtime: tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_time().build().unwrap(),
            objects: Arc::new(MemoryStore::default()),
            history: ActivationHistory::new(Arc::new(compile(SHOP, "shop.yaml", None, ControlIndex(0)).unwrap())),
            is_cancelled: AtomicBool::new(false),
        }
    }

    pub(super) fn plan(&self) -> &Arc<Plan> {
        &self.history.latest().plan
    }

    pub(super) fn partition(&self, source: &str) -> PartitionId {
        PartitionId::of(self.plan().sources.id_of(source).unwrap(), 0).unwrap()
    }

    /// Activates an erasure at `offset` in both the source and the table.
    pub(super) fn erase(&mut self, key: ErasureKey, offset: Offset) {
        let request = Box::new(self.plan().erasures.request(&[key], ErasureSalt::default(), NOON));
        let entry = ControlEntry {
            index: ControlIndex(self.plan().index.0 + 1),
            change: ControlChange::Erase { definitions: SHOP.into(), request },
            coordinator: Default::default(),
            nonce: Default::default(),
        };
        let offsets = ["payments", "profiles"].map(|source| (self.partition(source), offset));
        let at = ActivationPoint::start(OffsetVector(offsets.into()));

        let plan = next_plan(Some(self.plan().as_ref()), &entry, FormatLevel::ERASURES, &at).unwrap();
        self.history.activate(entry.index, at.offsets, Arc::new(plan));
    }

    pub(super) fn pass(&self) -> ObjectPass<'_> {
        ObjectPass {
            objects: &self.objects,
            runtime: self.runtime.handle(),
            history: &self.history,
            is_cancelled: &self.is_cancelled,
        }
    }

    /// Runs a whole pass that must have no problems, and returns the number of erased records.
    pub(super) fn rewrite(&self) -> u64 {
        let outcome = self.rewrite_after("");
        assert!(outcome.problems.is_empty(), "{:?}", outcome.problems);
        outcome.erased
    }

    pub(super) fn rewrite_after(&self, done: &str) -> PassOutcome {
        let erased = Cell::new(0);
        let saved = RefCell::new(Vec::new());
        let checkpoints = PassCheckpoints {
            done,
            save: &|path| {
                saved.borrow_mut().push(path);
                Ok(())
            },
            on_erased: &|records| erased.set(erased.get() + records),
        };

        let problems = self.pass().rewrite(self.plan(), &checkpoints).unwrap();
        PassOutcome { erased: erased.get(), checkpoints: saved.take(), problems }
    }

    pub(super) fn get(&self, key: &ObjectKey) -> StoredObject {
        self.runtime.block_on(read::get(&*self.objects, key, None)).unwrap().unwrap()
    }

    pub(super) fn put(&self, key: &ObjectKey, content: &[u8]) {
        let request = write::overwrite(&*self.objects, key, content.into(), None, Duration::from_secs(60));
        self.runtime.block_on(request).unwrap();
    }

    /// Stores a history file of `payments`, whose offsets begin at `first`.
    pub(super) fn put_history(&self, first: Offset, payments: &[Json]) -> ObjectKey {
        let records = payments.len() as u64;
        let from = HistoryLink { next: first, max: NOON, logged: NOON, applied: NOON };
        let to = HistoryLink { next: first + records, ..from };
        let footer = HistoryFileMetadata {
            index: ControlIndex(0),
            from,
            to,
            records,
            events: records,
            late: 0,
            dead_lettered: 0,
            tombstones: 0,
            is_missing: false,
            last: None,
            replayed: None,
            newest_lost: None,
        };

        let times = TimestampMicrosecondArray::from(vec![NOON.0; payments.len()]).with_timezone("UTC");
        let columns: [(&str, ArrayRef); 4] = [
            ("offset", Arc::new(Int64Array::from_iter_values(first as i64..to.next as i64))),
            ("log_timestamp", Arc::new(times.clone())),
            ("applied_at", Arc::new(times)),
            ("payload", Arc::new(StringArray::from_iter_values(payments.iter().map(Json::to_string)))),
        ];
        let file =
            encode_parquet(&columns, KeyValue::new(METADATA_KEY.to_owned(), serde_json::to_string(&footer).unwrap()));

        let key = ObjectKey::History(from.file("payments", self.partition("payments")));
        self.put(&key, &checksums::insert(file));
        key
    }

    /// Stores a file of the sink `log`, whose writer knows the erasures so far. Paths ascend with `number`, and each
    /// day has 60 files.
    pub(super) fn put_sink_file(&self, number: usize, users: &[&str]) -> ObjectKey {
        let users: ArrayRef = Arc::new(StringArray::from(users.to_vec()));
        let last_erasure = self.plan().erasures.last_index().0.to_string();
        let file =
            encode_parquet(&[("user_id", users)], KeyValue::new(SinkPlan::LAST_ERASURE.to_owned(), last_erasure));

        let key =
            ObjectKey::SinkFile("log".to_owned(), format!("day=2026-01-{:02}/{number:03}.parquet", 1 + number / 60));
        self.put(&key, &file);
        key
    }

    /// The cells of a column in a stored Parquet file, with an empty text for null.
    pub(super) fn column(&self, key: &ObjectKey, name: &str) -> Vec<String> {
        let file = StoredParquet::open(Bytes::from_owner(self.get(key).bytes)).unwrap();
        let mut cells = Vec::new();
        for batch in file.batches().unwrap() {
            let batch = batch.unwrap();
            cells.extend((0..batch.num_rows()).map(|row| TableCell::of(&batch[name], row).into_text().into_owned()));
        }
        cells
    }

    /// For each line of a history file, whether its payload is gone.
    pub(super) fn erased_lines(&self, key: &ObjectKey) -> Vec<bool> {
        self.column(key, "payload").iter().map(String::is_empty).collect()
    }
}

fn encode_parquet(columns: &[(&str, ArrayRef)], metadata: KeyValue) -> Vec<u8> {
    let batch = RecordBatch::try_from_iter(columns.iter().cloned()).unwrap();
    let mut writer = ArrowWriter::try_new(Vec::new(), batch.schema(), None).unwrap();
    writer.append_key_value_metadata(metadata);
    writer.write(&batch).unwrap();
    writer.into_inner().unwrap()
}

pub(super) fn user(value: &str) -> ErasureKey {
    ErasureKey { join_key: "user_id".to_owned(), value: value.to_owned() }
}

pub(super) fn payment(user: impl Into<Json>, merchant: &str) -> Json {
    let user: Json = user.into();
    json!({"user_id": user, "merchant_id": merchant, "ts": NOON.to_string()})
}
