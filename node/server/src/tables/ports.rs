//! The blocking I/O of a table loader (`LoaderPorts`): reads the table's topic or files, appends segments to the table
//! log, and fetches the stored rows from replicas.
//!
//! The *table log* holds the copied records as a series of objects, its *segments*. `crash::at` marks the points at
//! which tests can crash the process, and does nothing otherwise.

use std::cell::RefCell;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use featuregrid_actors::decode::{RawRecord, RecordDecoder};
use featuregrid_actors::listing::{FolderListing, SourceFile};
use featuregrid_actors::ports::ObjectKey;
use featuregrid_actors::ports::write::WriteVerdict;
use featuregrid_actors::schemas::NeededSchema;
use featuregrid_actors::shard::{RecordQuery, StoredKey, StoredRow};
use featuregrid_actors::tables::{FileShape, LoadError, LoaderPorts, TopicFingerprints, TopicOffsets, TopicState};
use featuregrid_archive::segments::SegmentLog;
use featuregrid_base::crash::{self, CrashPoint};
use featuregrid_base::{background, clock};
use featuregrid_files::import::DiskSort;
use featuregrid_object_store::write::create;
use featuregrid_protocol::bundle::SegmentNotice;
use featuregrid_protocol::derived::RecordPlace;
use featuregrid_protocol::ids::{ControlIndex, Epoch, Offset, PartitionId, SourceId, ViewId};
use featuregrid_protocol::key::KeyHash;
use featuregrid_protocol::limits::SEGMENT_BYTES;
use featuregrid_protocol::plan::{Plan, SourcePlan};
use featuregrid_protocol::position::PartitionPosition;
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::schema::ParsedSchema;
use featuregrid_protocol::table_log::{SegmentHead, TableRecord, TableSegment};
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_tables::sources::{FileSource, TopicSource, waiting};
use parking_lot::Mutex;

use super::logged_rows::LoggedRows;
use crate::routing::ReadRouter;
use crate::services::NodeServices;

/// The interval at which a waiting loader retries, and checks its grant.
const PAUSE: Duration = Duration::from_millis(50);
/// After this time, a wait is shown in the status of the table.
const REPORT_AFTER: Duration = Duration::from_secs(2);
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

/// The right of a loader to write. The grant is valid while the plan stays the same, and this node owns the key range
/// to which the table's name hashes without interruption (at the same epoch).
pub(super) struct LoaderGrant {
    range: RangeId,
    epoch: Epoch,
    /// The version of the plan for which the grant was made.
    pub(super) index: ControlIndex,
    has_ended: AtomicBool,
    /// What the current load is waiting for, if anything.
    pub(super) waiting_for: Mutex<Option<String>>,
}

impl LoaderGrant {
    pub(super) fn new(services: &NodeServices, table: &str, index: ControlIndex) -> Option<Self> {
        let range = services.router.replicas().view().range_of(KeyHash::of(table.as_bytes()));
        let epoch = leased_epoch(services, range)?;
        Some(Self { range, epoch, index, has_ended: AtomicBool::new(false), waiting_for: Mutex::default() })
    }

    pub(super) fn check(&self, services: &NodeServices) -> Result<(), LoadError> {
        let is_current =
            leased_epoch(services, self.range) == Some(self.epoch) && services.plans.latest().index == self.index;
        if is_current && !self.has_ended() { Ok(()) } else { Err(LoadError::Interrupted) }
    }

    pub(super) fn end(&self) {
        self.has_ended.store(true, Ordering::Relaxed);
    }

    pub(super) fn has_ended(&self) -> bool {
        self.has_ended.load(Ordering::Relaxed)
    }
}

fn leased_epoch(services: &NodeServices, range: RangeId) -> Option<Epoch> {
    let replicas = services.router.replicas();
    replicas.view().rights.epoch_if_leased(range).filter(|_| replicas.is_leased())
}

pub(super) struct NodePorts<'a> {
    pub(super) services: &'a NodeServices,
    grant: &'a LoaderGrant,
    pub(super) log: &'a SegmentLog,
    pub(super) plan: &'a Arc<Plan>,
    source: SourceId,
    /// The view that stores the rows of the table.
    rows: ViewId,
    topic: RefCell<Option<TopicSource>>,
    files: RefCell<Option<FileSource>>,
}

impl<'a> NodePorts<'a> {
    pub(super) fn new(
        services: &'a NodeServices,
        grant: &'a LoaderGrant,
        log: &'a SegmentLog,
        plan: &'a Arc<Plan>,
        source: SourceId,
        rows: ViewId,
    ) -> Self {
        Self { services, grant, log, plan, source, rows, topic: RefCell::default(), files: RefCell::default() }
    }

    fn source_plan(&self) -> &SourcePlan {
        &self.plan.sources[self.source]
    }

    /// Repeats `attempt` until it succeeds or the grant ends. The error of an attempt describes what it is waiting for.
    fn retry<T>(&self, mut attempt: impl FnMut() -> Result<T, String>) -> Result<T, LoadError> {
        let began = Instant::now();
        let result = loop {
            if let Err(ended) = self.grant.check(self.services) {
                break Err(ended);
            }
            match attempt() {
                Ok(done) => break Ok(done),
                Err(why) => *self.grant.waiting_for.lock() = (began.elapsed() >= REPORT_AFTER).then_some(why),
            }
            std::thread::park_timeout(PAUSE);
        };
        *self.grant.waiting_for.lock() = None;
        result
    }

    /// Runs a request on the node's runtime, which owns the connections to other nodes, and blocks for the result.
    fn ask<T: Send + 'static, F>(&self, request: impl FnOnce(Arc<ReadRouter>) -> F) -> Option<T>
    where
        F: Future<Output = Option<T>> + Send + 'static,
    {
        #[expect(clippy::disallowed_methods, reason = "one request, which the loader awaits")]
        let task = self.services.runtime.spawn(request(Arc::clone(&self.services.router)));
        background::handle().block_on(task).ok().flatten()
    }

    /// Calls `call` with the open topic. After an error, the topic is closed and the next call reopens it.
    fn with_topic<T>(&self, call: impl FnOnce(&mut TopicSource) -> Result<T, LoadError>) -> Result<T, LoadError> {
        let open = || TopicSource::open(&self.services.table_sources, self.plan, self.source);
        let mut topic = self.topic.take().map_or_else(open, Ok)?;
        let result = call(&mut topic)?;
        *self.topic.borrow_mut() = Some(topic);
        Ok(result)
    }

    fn with_files<T>(&self, call: impl FnOnce(&FileSource) -> Result<T, LoadError>) -> Result<T, LoadError> {
        let definition = self.source_plan().files();
        let open = || FileSource::open(&self.services.table_sources, definition.ok_or(LoadError::Interrupted)?);
        let files = self.files.take().map_or_else(open, Ok)?;
        call(self.files.borrow_mut().insert(files))
    }
}

impl LoaderPorts for NodePorts<'_> {
    type Sort = DiskSort;

    fn now(&self) -> Timestamp {
        clock::wall()
    }

    fn pause(&self, span: Span) -> Result<(), LoadError> {
        let end = Instant::now() + span.to_duration();
        while let Some(left) = end.checked_duration_since(Instant::now()) {
            self.grant.check(self.services)?;
            std::thread::park_timeout(left.min(PAUSE));
        }
        Ok(())
    }

    fn sort(&self) -> Result<DiskSort, LoadError> {
        DiskSort::new()
    }

    /// Creates a segment and returns `None`. If another segment already starts at its offset, returns the end of that
    /// one.
    fn append(&self, segment: &TableSegment) -> Result<Option<Offset>, LoadError> {
        let is_large = segment.records.iter().map(TableRecord::bytes).sum::<usize>() > SEGMENT_BYTES / 2;
        let body: Arc<[u8]> = segment.encode(self.source_plan().level).map_err(waiting)?.into();
        let store = &*self.services.objects;
        let key = ObjectKey::Segment(self.source, segment.head.first);
        if !segment.records.is_empty() {
            crash::at(CrashPoint::BeforeSegment);
        }

        // A write with an unknown outcome is repeated with the same bytes, and so recognizes its own segment.
        let verdict = self.retry(|| {
            if is_large && self.services.is_short_of_memory() {
                return Err("the node does not have enough memory; increase --memory-budget or add nodes".to_owned());
            }
            let verdict = background::handle().block_on(create(store, &key, Arc::clone(&body), WRITE_TIMEOUT));
            verdict.map_err(|_| format!("{} is not responding", store.location()))
        })?;

        // `Lost` means that the conditional write failed, and `found` is what the key holds. Equal bytes are from an
        // earlier attempt.
        match verdict {
            WriteVerdict::Lost { found: Some(other) } if other.bytes != body => {
                SegmentHead::decode(&other.bytes).map(|head| Some(head.end)).map_err(waiting)
            }
            WriteVerdict::Lost { found: None } => Err(LoadError::Interrupted),
            WriteVerdict::Done { .. } | WriteVerdict::Lost { .. } => {
                crash::at(CrashPoint::AfterSegment);
                self.log.add(segment.head.clone());
                self.services.announce(SegmentNotice::Table(self.source, segment.head.end));
                Ok(None)
            }
        }
    }

    fn stored_keys(&self, range: RangeId, end: Offset) -> Result<Vec<StoredKey>, LoadError> {
        crash::at(CrashPoint::InComparison);
        let rows = self.rows;
        self.retry(|| {
            let keys = self.ask(async move |router| router.stored_keys(rows, range, end).await);
            keys.ok_or_else(|| format!("no replica of range {range} has reached the end of the table log"))
        })
    }

    fn stored_records(&self, hashes: &[KeyHash], end: Offset) -> Result<Vec<StoredRow>, LoadError> {
        self.retry(|| {
            let query = RecordQuery { view: self.rows, end, hashes: hashes.to_vec() };
            let rows = self.ask(async move |router| router.stored_records(query).await);
            rows.ok_or_else(|| "the replicas of some rows have not reached the end of the table log".to_owned())
        })
    }

    /// Passes the records at `offsets` to `take`. Returns a description of the gap if some are lost.
    fn read_log(
        &self,
        offsets: Range<Offset>,
        take: &mut dyn FnMut(RecordPlace, TableRecord) -> Result<(), LoadError>,
    ) -> Result<Option<String>, LoadError> {
        let partition = PartitionId::of_table(self.source);
        let mut rows = LoggedRows {
            services: self.services,
            plan: self.plan,
            log: self.log,
            partition,
            is_cancelled: &self.grant.has_ended,
            take: &mut |place, row| if self.grant.has_ended() { Err(LoadError::Interrupted) } else { take(place, row) },
            erasures: RecordDecoder::without_views(Arc::clone(self.plan), partition, PartitionPosition::start(0)),
            gap: None,
        };
        rows.read(offsets).map(|()| rows.gap)
    }

    fn schema(&self, needed: &NeededSchema) -> Result<Arc<ParsedSchema>, LoadError> {
        let schemas = &self.services.schemas;
        self.retry(|| schemas.get(needed).map_err(|pending| format!("schema {}: {}", needed.id, pending.reason())))
    }

    fn topic(&self) -> Result<TopicState, LoadError> {
        self.with_topic(TopicSource::state)
    }

    fn earliest_offsets(&self) -> Result<TopicOffsets, LoadError> {
        self.with_topic(TopicSource::earliest_offsets)
    }

    fn read_topic(
        &self,
        from: &TopicOffsets,
        last: &TopicFingerprints,
        until: &TopicOffsets,
        take: &mut dyn FnMut(u32, &RawRecord<'_>) -> Result<(), LoadError>,
    ) -> Result<(), LoadError> {
        self.with_topic(|topic| topic.read(from, last, until, || self.grant.check(self.services), take))
    }

    fn files(&self) -> Result<FolderListing, LoadError> {
        let is_first_listing = self.files.borrow().is_none();
        self.with_files(|files| {
            let listing = files.list(self.source_plan())?;
            if is_first_listing && let Some(warning) = files.ambiguity(&listing) {
                tracing::warn!(table = %self.source_plan().name, %warning, "the path of a table is ambiguous");
            }
            Ok(listing)
        })
    }

    fn read_file(
        &self,
        file: &SourceFile,
        take: &mut dyn FnMut(TableRecord) -> Result<(), LoadError>,
    ) -> Result<FileShape, LoadError> {
        let mut take = |row| if self.grant.has_ended() { Err(LoadError::Interrupted) } else { take(row) };
        self.with_files(|files| files.read(self.source_plan(), file, &mut take))
    }
}
