//! A table `t` of files or of a topic in memory, with its table log and one shard.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use featuregrid_protocol::control::{ControlChange, ControlEntry};
use featuregrid_protocol::definition::{compile, next_plan};
use featuregrid_protocol::derived::RecordPlace;
use featuregrid_protocol::erasure::{ErasureKey, ErasureRequest, ErasureSalt};
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::{ControlIndex, Offset, PartitionId};
use featuregrid_protocol::key::KeyHash;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::{ActivationPoint, OffsetVector, PartitionPosition};
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::schema::ParsedSchema;
use featuregrid_protocol::table_log::{SegmentHead, TableLedger, TableRecord, TableSegment};
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_protocol::value::{FeatureReading, ValueStatus};
use serde_json::Value as Json;

use crate::decode::{RawRecord, RecordDecoder};
use crate::listing::{FolderListing, SourceFile};
use crate::schemas::NeededSchema;
use crate::shard::{RecordQuery, Shard, StoredKey, StoredRow};
use crate::tables::{
    FileShape, LoadError, LoadMode, LoaderPorts, TableLoader, TopicFingerprints, TopicOffsets, TopicState,
};
use crate::window::AsOf;

const PARTITION: PartitionId = PartitionId(0);

/// By default, all loads are at hour 0.
pub(super) fn hour(hours: i64) -> Timestamp {
    Timestamp(1_767_268_800_000_000) + Span::seconds(3600 * hours)
}

pub(super) struct TableRig {
    definitions: String,
    plan: Arc<Plan>,
    pub(super) files: BTreeMap<String, MemoryFile>,
    pub(super) log: RefCell<Vec<TableSegment>>,
    shard: RefCell<Shard>,
    /// From files and from the log.
    pub(super) rows_read: Cell<usize>,
    writes: u64,
    pub(super) topic: Vec<TableRecord>,
    /// The offsets that the topic skips. With any, the topic is compacted.
    pub(super) removed: Vec<Offset>,
    /// The timestamps of the topic's records by offset, where they differ from hour 0.
    pub(super) timestamps: BTreeMap<Offset, Timestamp>,
    /// The time of all loads.
    pub(super) now: Timestamp,
    /// The offsets that each request for stored records has needed.
    pub(super) awaited: RefCell<Vec<Offset>>,
    /// The size of the file `growing`.
    pauses: Cell<u64>,
}

#[derive(Default)]
pub(super) struct MemoryFile {
    version: u64,
    modified: Timestamp,
    rows: Vec<Json>,
    shape: FileShape,
}

impl TableRig {
    pub(super) fn new(settings: &str) -> Self {
        let table = "entity: e, files: { connection: c, path: t }, fields: { k: k, v: { path: v, type: int } }";
        let text =
            format!("project: p\nentities: {{ e: {{ join_keys: [k] }} }}\ntables:\n  t: {{ {table}, {settings} }}");
        Self::defined(&text)
    }

    pub(super) fn defined(text: &str) -> Self {
        Self { definitions: text.to_owned(), ..Self::of(compile(text, "test", None, ControlIndex(0)).unwrap()) }
    }

    pub(super) fn at_level_three(self) -> Self {
        let mut plan = Plan::clone(&self.plan);
        plan.sources[0].level = FormatLevel::THREE;
        Self::of(plan)
    }

    fn of(plan: Plan) -> Self {
        let plan = Arc::new(plan);
        let mut shard = Shard::new(Arc::clone(&plan));
        shard.add_range(RangeId::WHOLE, [(PARTITION, PartitionPosition::start(0))].into());
        Self {
            definitions: String::new(),
            plan,
            files: BTreeMap::new(),
            log: RefCell::default(),
            shard: shard.into(),
            rows_read: 0.into(),
            writes: 0,
            topic: Vec::new(),
            removed: Vec::new(),
            timestamps: BTreeMap::new(),
            now: hour(0),
            awaited: RefCell::default(),
            pauses: 0.into(),
        }
    }

    pub(super) fn write(&mut self, name: &str, rows: impl IntoIterator<Item = Json>) -> &mut FileShape {
        self.writes += 1;
        let shape = FileShape { has_schema: true, has_line_end: Some(true), ..FileShape::default() };
        let modified = self.last_erasure();
        let file = self.files.entry(name.to_owned()).or_default();
        *file = MemoryFile { version: self.writes, modified, rows: rows.into_iter().collect(), shape };
        &mut file.shape
    }

    pub(super) fn head(&self) -> SegmentHead {
        self.log.borrow().last().map(|last| last.head.clone()).unwrap_or_default()
    }

    pub(super) fn records(&self) -> usize {
        self.log.borrow().iter().map(|segment| segment.records.len()).sum()
    }

    pub(super) fn loader(&self) -> TableLoader {
        TableLoader::new(Arc::clone(&self.plan), self.plan.tables().next().unwrap(), 1, self.head(), None)
    }

    fn last_erasure(&self) -> Timestamp {
        self.plan.erasures.all().last().map_or(hour(0), |erasure| erasure.request.time)
    }

    pub(super) fn prepare_erasure(&self, key: &str) -> ErasureRequest {
        let key = ErasureKey { join_key: "k".to_owned(), value: key.to_owned() };
        let request = self.plan.erasures.request(&[key], ErasureSalt::default(), self.last_erasure() + Span::TICK);
        let held = self.loader().prepare_erasure(self, &request).unwrap();
        ErasureRequest { tables: [(PARTITION.source(), held)].into(), ..request }
    }

    pub(super) fn erase(&mut self, key: &str) {
        let request = Box::new(self.prepare_erasure(key));
        let entry = ControlEntry {
            index: ControlIndex(self.plan.index.0 + 1),
            change: ControlChange::Erase { definitions: self.definitions.clone(), request },
            coordinator: Default::default(),
            nonce: Default::default(),
        };
        let at = ActivationPoint::start(OffsetVector([(PARTITION, self.head().end)].into()));
        self.plan = Arc::new(next_plan(Some(&self.plan), &entry, FormatLevel::FOUR, &at).unwrap());
        assert!(self.shard.get_mut().switch(Arc::clone(&self.plan), &at.offsets).is_empty());
    }

    /// With a new loader.
    pub(super) fn load(&self, mode: LoadMode) -> Result<TableLedger, LoadError> {
        self.loader().load(self, mode)?;
        Ok(self.head().cursor.ledger)
    }

    /// The last result of the first view.
    pub(super) fn reading(&self, key: &str, at: i64) -> FeatureReading {
        let key = self.plan.key_encoder().encode_read_key(&self.plan.views[0], [key].into_iter());
        self.shard.borrow_mut().read(0, &key, AsOf::At(hour(at))).unwrap().readings.pop().unwrap()
    }

    pub(super) fn read(&self, key: &str, at: i64) -> Option<i64> {
        let reading = self.reading(key, at);
        assert_ne!(reading.status, ValueStatus::OutOfRange);
        reading.value.to_string().parse().ok()
    }
}

impl LoaderPorts for TableRig {
    type Sort = Vec<(u64, Vec<u8>)>;

    fn now(&self) -> Timestamp {
        self.now
    }

    fn pause(&self, _: Span) -> Result<(), LoadError> {
        self.pauses.update(|pauses| pauses + 1);
        Ok(())
    }

    fn sort(&self) -> Result<Self::Sort, LoadError> {
        Ok(Vec::new())
    }

    fn append(&self, segment: &TableSegment) -> Result<Option<Offset>, LoadError> {
        let shard = &mut *self.shard.borrow_mut();
        let from = shard.positions(RangeId::WHOLE).unwrap()[&PARTITION].clone();
        let mut decoder = RecordDecoder::new(Arc::clone(&self.plan), PARTITION, from);
        for (offset, record) in (segment.head.first..).zip(&segment.records) {
            decoder.record(&RawRecord { offset, log_timestamp: segment.head.load_time, ..record.into() });
        }
        decoder.advance_to(segment.head.end);
        shard.apply(&decoder.cut().unwrap().into_local_frame(PARTITION), &shard.ranges().collect());
        assert_eq!(shard.statistics().unmatched_retractions(), 0);
        // Every page must survive a snapshot.
        let snapshot = shard.snapshot(RangeId::WHOLE).unwrap();
        *shard = Shard::new(Arc::clone(&self.plan));
        shard.install(&[snapshot], |_| Some(Arc::clone(&self.plan))).unwrap();
        self.log.borrow_mut().push(segment.clone());
        Ok(None)
    }

    fn stored_keys(&self, range: RangeId, end: Offset) -> Result<Vec<StoredKey>, LoadError> {
        Ok(self.shard.borrow_mut().table_rows().stored_keys(self.plan.tables().next().unwrap().id, range, end).unwrap())
    }

    fn stored_records(&self, hashes: &[KeyHash], end: Offset) -> Result<Vec<StoredRow>, LoadError> {
        self.awaited.borrow_mut().push(end);
        let query = RecordQuery { view: self.plan.tables().next().unwrap().id, end, hashes: hashes.to_vec() };
        Ok(self.shard.borrow_mut().table_rows().stored_records(&query).unwrap())
    }

    fn read_log(
        &self,
        offsets: Range<Offset>,
        take: &mut dyn FnMut(RecordPlace, TableRecord) -> Result<(), LoadError>,
    ) -> Result<Option<String>, LoadError> {
        let mut decoder = RecordDecoder::new(Arc::clone(&self.plan), PARTITION, PartitionPosition::start(0));
        for segment in self.log.borrow().iter().filter(|segment| offsets.contains(&segment.head.first)) {
            self.rows_read.update(|rows| rows + segment.records.len());
            for (place, record) in segment.records_from(0) {
                if decoder.erasure_matcher().remains(&RawRecord::at(place, record)).is_none() {
                    take(place, record.clone())?;
                }
            }
        }
        Ok(None)
    }

    fn files(&self) -> Result<FolderListing, LoadError> {
        let listed = |name: &str, version: u64, modified: Timestamp| {
            let bytes = if name == "growing" { 1 + self.pauses.get() } else { 1 };
            SourceFile { name: name.to_owned(), bytes, modified, etag: version.to_string() }
        };
        let files = self.files.iter().map(|(name, file)| listed(name, file.version, file.modified));
        let files = files.chain([listed("_SUCCESS", 0, self.last_erasure())]);
        Ok(FolderListing::of_plain_files(&files.collect::<Vec<_>>()))
    }

    fn read_file(
        &self,
        file: &SourceFile,
        take: &mut dyn FnMut(TableRecord) -> Result<(), LoadError>,
    ) -> Result<FileShape, LoadError> {
        let MemoryFile { rows, shape, .. } = &self.files[&file.name];
        self.rows_read.update(|read| read + rows.len());
        let record = |row: &Json| TableRecord { payload: Some(row.to_string().into_bytes()), ..TableRecord::default() };
        rows.iter().map(record).try_for_each(take).map(|()| shape.clone())
    }

    fn schema(&self, _: &NeededSchema) -> Result<Arc<ParsedSchema>, LoadError> {
        unreachable!("files have no schemas")
    }

    fn topic(&self) -> Result<TopicState, LoadError> {
        let ends = [(0, self.topic.len() as Offset)].into();
        let tombstone_retention = (!self.removed.is_empty()).then(|| Span::seconds(86_400));
        Ok(TopicState { ends, tombstone_retention, ..TopicState::default() })
    }

    fn earliest_offsets(&self) -> Result<TopicOffsets, LoadError> {
        Ok([(0, 0)].into())
    }

    fn read_topic(
        &self,
        from: &TopicOffsets,
        _: &TopicFingerprints,
        _: &TopicOffsets,
        take: &mut dyn FnMut(u32, &RawRecord<'_>) -> Result<(), LoadError>,
    ) -> Result<(), LoadError> {
        let mut records =
            (0..).zip(&self.topic).skip(from[&0] as usize).filter(|(offset, _)| !self.removed.contains(offset));
        records.try_for_each(|(offset, it)| {
            let log_timestamp = self.timestamps.get(&offset).copied().unwrap_or(hour(0));
            take(0, &RawRecord { offset, log_timestamp, ..it.into() })
        })
    }
}
