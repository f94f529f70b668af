//! Readers get the same records before, during and after a compaction.

use std::sync::atomic::{AtomicUsize, Ordering};

use arrow_array::cast::AsArray as _;
use arrow_array::types::Int64Type;
use arrow_array::{ArrayRef, Int64Array, RecordBatch};
use featuregrid_actors::ports::{PutOutcome, StoreReply, StoreRequest};
use featuregrid_object_store::memory::MemoryStore;
use featuregrid_object_store::object::BoxFuture;
use featuregrid_object_store::write::overwrite;
use featuregrid_protocol::history::{HistoryFileMetadata, HistoryLink, METADATA_KEY};
use featuregrid_protocol::time::Timestamp;
use parking_lot::Mutex;
use parquet::arrow::ArrowWriter;
use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;
use parquet::file::metadata::KeyValue;
use tokio::runtime::Runtime;

use super::*;
use crate::catalog::{PartitionHistory, SourceHistory};
use crate::reader::{HistoryScan, ScanLength};
use crate::{CheckedHistoryFile, VerifiedFiles, checksums, history_format, verify_past};

const PARTITION: PartitionId = PartitionId(0);
/// Each file has ten offsets, and the even ones have rows.
const FILES_PER_DAY: u64 = 4;
const END: Offset = 3 * FILES_PER_DAY * 10;

type Interruption = Box<dyn FnOnce() + Send>;

/// Runs other work just before one write or deletion arrives.
#[derive(Default)]
struct InterruptedStore {
    inner: MemoryStore,
    changes: AtomicUsize,
    interruption: Mutex<Option<(usize, Interruption)>>,
    merged_files: AtomicUsize,
}

impl std::fmt::Debug for InterruptedStore {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.inner.fmt(out)
    }
}

impl ObjectStore for InterruptedStore {
    fn perform_within(&self, request: StoreRequest, timeout: Duration) -> BoxFuture<'_, StoreReply> {
        Box::pin(async move {
            if matches!(request, StoreRequest::Put { .. } | StoreRequest::Delete { .. }) {
                let number = self.changes.fetch_add(1, Ordering::Relaxed);
                let due = self.interruption.lock().take_if(|(at, _)| *at == number);
                if let Some((_, work)) = due {
                    tokio::task::spawn_blocking(work).await.unwrap();
                }
            }
            let is_merged = matches!(&request, StoreRequest::Put { key: ObjectKey::History(name), .. } if name.last_original.is_some());
            let reply = self.inner.perform_within(request, timeout).await;
            let is_done = matches!(reply, StoreReply::Put { outcome: PutOutcome::Done(_), .. });
            self.merged_files.fetch_add(usize::from(is_merged && is_done), Ordering::Relaxed);
            reply
        })
    }

    fn location(&self) -> String {
        self.inner.location()
    }
}

struct Rig {
    runtime: Runtime,
    interrupted: Arc<InterruptedStore>,
    store: Arc<dyn ObjectStore>,
    plan: Arc<Plan>,
}

fn link(next: Offset) -> HistoryLink {
    let logged = Timestamp(0) + Span::seconds((next / 10 / FILES_PER_DAY * 86_400 + next) as i64);
    HistoryLink { next, max: if next == 0 { Timestamp::MIN } else { logged }, logged, applied: logged }
}

fn footer(from: Offset) -> HistoryFileMetadata {
    HistoryFileMetadata {
        // The definitions change in the middle of the second day.
        index: ControlIndex(u64::from(from >= 60)),
        from: link(from),
        to: link(from + 10),
        records: 10,
        events: 5,
        late: 5,
        dead_lettered: 0,
        tombstones: 0,
        is_missing: false,
        last: None,
        replayed: None,
        newest_lost: None,
    }
}

fn offsets(file: &CheckedHistoryFile) -> Vec<i64> {
    let batches = ParquetRecordBatchReaderBuilder::try_new(file.content.clone()).unwrap().build().unwrap();
    batches.flat_map(|batch| batch.unwrap().column(0).as_primitive::<Int64Type>().values().to_vec()).collect()
}

impl Rig {
    /// Three days of files. The bookmark is on the fourth.
    fn new() -> Arc<Self> {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_time().build().unwrap();
        let interrupted = Arc::new(InterruptedStore::default());
        let store = Arc::clone(&interrupted) as Arc<dyn ObjectStore>;
        let rig = Self { runtime, interrupted, store, plan: featuregrid_fixtures::plan().into() };
        for from in (0..END).step_by(10) {
            let column = Int64Array::from_iter_values((from as i64..from as i64 + 10).step_by(2));
            let rows = RecordBatch::try_from_iter([("offset", Arc::new(column) as ArrayRef)]).unwrap();
            let mut writer =
                ArrowWriter::try_new(Vec::new(), rows.schema(), history_format::properties().ok()).unwrap();
            writer.write(&rows).unwrap();
            let json = serde_json::to_string(&footer(from)).unwrap();
            writer.append_key_value_metadata(KeyValue::new(METADATA_KEY.to_owned(), json));
            rig.write(&rig.key(from), checksums::insert(writer.into_inner().unwrap()));
        }
        let bookmark = HistoryBookmark { partition: PARTITION, link: link(END), last: None };
        rig.write(&ObjectKey::Bookmark(PARTITION), codec::encode(&bookmark).unwrap());
        rig.interrupted.changes.store(0, Ordering::Relaxed);
        Arc::new(rig)
    }

    fn key(&self, from: Offset) -> ObjectKey {
        ObjectKey::History(link(from).file(&self.plan.sources[0].name, PARTITION))
    }

    fn write(&self, key: &ObjectKey, body: Vec<u8>) {
        self.runtime.block_on(overwrite(&*self.store, key, body.into(), None, Duration::MAX)).unwrap();
    }

    fn compactor(&self) -> HistoryCompactor<'_> {
        HistoryCompactor {
            store: &self.store,
            runtime: self.runtime.handle(),
            is_cancelled: &|| false,
            on_deleted: &|_| {},
        }
    }

    fn compact(&self, until: Offset, age_min: Span) -> Result<(), PastError> {
        let days = link(0).start().day..link(until).start().day;
        self.compactor().run(&CompactionScope { plan: &self.plan, days, age_min })
    }

    /// Runs `work` before the compactor's change with this number. Returns whether there was such a change.
    fn compact_with(self: &Arc<Self>, at: usize, work: impl FnOnce(&Self) + Send + 'static) -> bool {
        let rig = Arc::clone(self);
        *self.interrupted.interruption.lock() = Some((at, Box::new(move || work(&rig))));
        assert!(matches!(self.compact(END, Span(0)), Ok(()) | Err(PastError::Cancelled)));
        self.interrupted.interruption.lock().take().is_none()
    }

    /// The first offsets of each file's first and last original.
    fn files(&self) -> Vec<(Offset, Option<Offset>)> {
        let listed = self.runtime.block_on(list(&*self.store, ObjectPrefix::History)).unwrap();
        listed.iter().filter_map(|it| it.key.history_name()).map(|name| (name.from, name.last_original)).collect()
    }

    fn history(&self) -> PartitionHistory {
        let open = SourceHistory::open(&self.store, &self.plan.sources[0].name, Some(&self.plan));
        self.runtime.block_on(open).unwrap().partition(0)
    }

    fn assert_whole(&self, history: &PartitionHistory) {
        let scan = HistoryScan::new(history, self.runtime.handle(), 0..END, ScanLength::Whole).unwrap();
        let files = Vec::from_iter(scan.map(|piece| piece.unwrap().require_file().unwrap()));
        assert!(files.iter().flat_map(offsets).eq((0..END as i64).step_by(2)));
        assert!(files.iter().flat_map(CheckedHistoryFile::original_footers).eq((0..END).step_by(10).map(footer)));
        assert_eq!(self.runtime.block_on(verify_past(&self.store, &self.plan, &VerifiedFiles::default())).unwrap(), []);
    }
}

const MERGED: [(Offset, Option<Offset>); 4] = [(0, Some(30)), (40, Some(50)), (60, Some(70)), (80, Some(110))];

#[test]
fn old_files_of_due_days_are_merged_up_to_each_change_of_the_definitions() {
    let rig = Rig::new();
    rig.compact(END, Span::seconds(3600)).unwrap();
    assert_eq!(rig.files().len(), 12);

    rig.compact(40, Span(0)).unwrap();
    assert_eq!(rig.files()[..2], [(0, Some(30)), (40, None)]);
    rig.compact(END + 400, Span(0)).unwrap();
    assert_eq!(rig.files(), MERGED);
    rig.assert_whole(&rig.history());

    let changes = rig.interrupted.changes.load(Ordering::Relaxed);
    rig.compact(END + 400, Span(0)).unwrap();
    assert_eq!(rig.interrupted.changes.load(Ordering::Relaxed), changes);
}

#[test]
fn reader_with_an_older_listing_gets_the_originals() {
    let rig = Rig::new();
    let listed_before = rig.history();
    rig.assert_whole(&listed_before);
    rig.compact(END, Span(0)).unwrap();
    rig.assert_whole(&listed_before);

    let listed_after = rig.history();
    let mut newest_first = listed_after.footers_before(95);
    for from in (0..10).rev().map(|number| number * 10) {
        let (listed, found) = rig.runtime.block_on(newest_first.next()).unwrap().unwrap();
        assert_eq!(found.unwrap(), footer(from));
        assert_eq!(offsets(&rig.runtime.block_on(listed.fetch(&*rig.store)).unwrap())[0], from as i64);
    }
}

#[test]
fn readers_and_a_second_compactor_may_come_at_any_step() {
    for at in 0.. {
        let rig = Rig::new();
        let was_interrupted = rig.compact_with(at, |rig| {
            let listed = rig.history();
            rig.assert_whole(&listed);
            rig.compact(END, Span(0)).unwrap();
            rig.assert_whole(&listed);
        });
        assert_eq!(rig.files(), MERGED, "at {at}");
        rig.assert_whole(&rig.history());
        if !was_interrupted {
            assert!(at > 12);
            break;
        }
    }
}

#[test]
fn no_merged_file_appears_from_the_start_of_an_erasure_until_its_end() {
    for at in 0.. {
        let rig = Rig::new();
        let merged_before = Arc::new(AtomicUsize::new(0));
        let noted = Arc::clone(&merged_before);
        let was_interrupted = rig.compact_with(at, move |rig| {
            rig.compactor().make_way_for(ControlIndex(5)).unwrap();
            noted.store(rig.interrupted.merged_files.load(Ordering::Relaxed), Ordering::Relaxed);
        });
        if !was_interrupted {
            break;
        }
        rig.compact(END, Span(0)).unwrap();
        let merged = rig.interrupted.merged_files.load(Ordering::Relaxed);
        assert_eq!(merged, merged_before.load(Ordering::Relaxed), "at {at}");

        let progress = ErasureProgress { rewritten: ControlIndex(5), ..ErasureProgress::default() };
        rig.write(&ObjectKey::ErasureProgress, codec::encode(&progress).unwrap());
        rig.compact(END, Span(0)).unwrap();
        assert_eq!(rig.files(), MERGED, "at {at}");
    }
}

#[test]
fn damaged_file_stays_between_two_runs() {
    let rig = Rig::new();
    rig.write(&rig.key(20), b"damaged".to_vec());
    rig.compact(40, Span(0)).unwrap();
    assert_eq!(rig.files()[..3], [(0, Some(10)), (20, None), (30, None)]);
}
