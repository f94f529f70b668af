//! Decodes one partition record by record: classifies each record, produces its rows and advances the position.
//!
//! A *row* is what one event contributes to one view. Rows collect in the open *chunk*, which covers consecutive
//! offsets, until the caller ends it with `cut`. The submodules extend the decoder for special kinds of sources.
//!
//! Lateness depends only on the record and, with the event-time clock, on the earlier records of its partition. It
//! never depends on the wall clock, other partitions or definitions, so every replay gives the same result.

mod backfill;
mod draft;
mod erasure;
mod exploded;
mod last_record;
mod lookups;
mod row_key;
mod schemas;
mod table;
mod triggers;

use std::ops::Range;
use std::sync::Arc;

use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::{Offset, PartitionId};
use featuregrid_protocol::limits::{FRAME_BYTES, FRAME_RECORDS_MAX, FRAME_ROWS_MAX, RECORD_BYTES_MAX};
use featuregrid_protocol::mutations;
use featuregrid_protocol::mutations::Mutation;
use featuregrid_protocol::plan::{FieldSlot, LatePolicy, LatenessClock, Plan, SourcePlan, UndatedPolicy};
use featuregrid_protocol::position::{PartitionCounters, PartitionPosition, RecordFingerprint, ViewCounters};
use featuregrid_protocol::row::{EventId, RowBatch, RowPlace};
use featuregrid_protocol::table_log::TableRecord;
use featuregrid_protocol::time::{Span, Timestamp};

pub(crate) use self::draft::DraftTimes;
use self::last_record::LastRecord;
use self::lookups::LookupSlots;
pub use self::row_key::ChangedRow;
use self::row_key::RowKeyDecoder;
pub(crate) use self::table::checksum;
use super::DecodedChunk;
use super::extract::FieldExtractor;
use super::fault::{FaultKind, FieldFault, FieldFaults};
use super::field::DecodedField;
use super::headers::RecordHeaders;
use super::project::{ErasureFilter, ProjectionInput, ProjectionOutcome, RowChange, ViewProjector, WrongType};
use super::rounding::RoundingTally;
use super::trigger::TriggerProjector;

/// A raw record from the log.
#[derive(Clone, Copy, Debug, Default)]
pub struct RawRecord<'a> {
    /// The offset in the partition. Offsets increase, but not always by one.
    pub offset: Offset,
    /// CreateTime or append time, as the topic keeps it; [`Timestamp::MAX`] if there is none.
    pub log_timestamp: Timestamp,
    /// Bypasses the lateness check; set for replayed dead letters.
    pub admit: bool,
    /// The payload, or `None` for a tombstone.
    pub payload: Option<&'a [u8]>,
    pub key: Option<&'a [u8]>,
    pub headers: RecordHeaders<'a>,
    /// Kafka's leader epoch, which helps to detect replaced records. Other logs never replace a record, and have none.
    pub leader_epoch: Option<i32>,
}

impl RawRecord<'_> {
    /// A copy without the headers that only the loader of a table may set.
    pub(crate) fn without_loader_headers(&self) -> TableRecord {
        let mut headers = Vec::new();
        self.headers.for_each(|name, value| {
            if !RecordHeaders::is_of_loader(name) {
                headers.push((String::from_utf8_lossy(name).into_owned(), value.map(<[u8]>::to_vec)));
            }
        });
        TableRecord { key: self.key.map(<[u8]>::to_vec), payload: self.payload.map(<[u8]>::to_vec), headers }
    }

    #[must_use]
    pub fn fingerprint(&self, level: FormatLevel) -> Option<RecordFingerprint> {
        Some(RecordFingerprint::new(
            self.offset,
            self.leader_epoch?,
            self.log_timestamp,
            [self.key, self.payload],
            level,
        ))
    }
}

/// A [`RawRecord`] with its payload already parsed into fields.
#[derive(Clone, Copy, Debug)]
pub struct ParsedRecord<'a> {
    pub offset: Offset,
    pub log_timestamp: Timestamp,
    pub admit: bool,
    /// The event time, or `None` if it is missing or unparsable.
    pub event_time: Option<Timestamp>,
    /// The source's declared fields, one ignored slot (the event time), and the event id if the source declares one.
    pub fields: &'a [DecodedField<'a>],
}

/// The time settings of a source and its number of declared fields.
#[derive(Clone, Copy, Debug)]
struct SourceRules {
    fields: usize,
    allowed_lateness: Span,
    lateness_clock: LatenessClock,
    max_skew: Span,
    stays_late_before: Timestamp,
}

/// The classification of a record. Each increments exactly one counter of the partition's accounting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordOutcome {
    /// Accepted, with this many rows in all views.
    Routed(usize),
    /// No view's filter holds, or the list of `explode` is empty.
    Unmatched,
    /// A null payload in an event source. In a table, a null payload is a deletion and produces a row.
    Tombstone,
    /// Behind its source's clock by more than the allowed lateness.
    Late,
    /// Unusable; becomes a dead letter.
    Dead(DeadReason),
}

impl RecordOutcome {
    /// The reason of a late or unusable record, as dead letters name it.
    #[must_use]
    pub fn refusal(self) -> Option<&'static str> {
        match self {
            Self::Late => Some("late"),
            Self::Dead(reason) => Some(reason.name()),
            Self::Routed(_) | Self::Unmatched | Self::Tombstone => None,
        }
    }

    /// Whether the record passed the time checks, and so affects the lateness of later records.
    #[must_use]
    pub fn is_accepted(self) -> bool {
        matches!(self, Self::Routed(_) | Self::Unmatched | Self::Dead(DeadReason::Rejected))
    }
}

/// Why a record is dead-lettered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeadReason {
    /// No log timestamp, in a source with `undated: reject`.
    Undated,
    /// Larger than [`RECORD_BYTES_MAX`], or with too many or too large rows.
    TooLarge,
    /// No schema exists for the record's schema id.
    UnknownSchema,
    /// Not valid in the source's format.
    Undecodable,
    /// No event timestamp, or none that can be read.
    NoTimestamp,
    /// The event time exceeds the log timestamp by more than `max_skew`.
    Future,
    /// Every matching view rejects the record, because of a null key or a field of the wrong type.
    Rejected,
    /// The record arrived after an import, but is dated before the import's end.
    BeforeImport,
}

impl DeadReason {
    /// Every reason, in order of declaration.
    pub const ALL: [Self; 8] = [
        Self::Undated,
        Self::TooLarge,
        Self::UnknownSchema,
        Self::Undecodable,
        Self::NoTimestamp,
        Self::Future,
        Self::Rejected,
        Self::BeforeImport,
    ];

    /// The name in dead letters, metrics and the command line.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Undated => "undated",
            Self::TooLarge => "too_large",
            Self::UnknownSchema => "unknown_schema",
            Self::Undecodable => "undecodable",
            Self::NoTimestamp => "no_timestamp",
            Self::Future => "future",
            Self::Rejected => "rejected",
            Self::BeforeImport => "before_import",
        }
    }
}

/// Decodes one partition, live or in a replay.
#[derive(Debug)]
pub struct RecordDecoder {
    partition: PartitionId,
    plan: Arc<Plan>,
    extractor: FieldExtractor,
    /// The offsets whose records have the format that `extractor` was built for.
    format_offsets: Range<Offset>,
    projectors: Vec<ViewProjector>,
    position: PartitionPosition,
    open: OpenChunk,
    last_record: LastRecord,
    faults: FieldFaults,
    unseen: Vec<FieldSlot>,
    last_event_time: Timestamp,
    reads_log: bool,
    is_table: bool,
    /// Caches `PlanImports::imported_until`, so that newer records skip the search for their import interval.
    imported_until: Timestamp,
    triggers: Option<Box<TriggerProjector>>,
    /// A chunk that sinks forced to end before the last record, until the caller takes it.
    ended: Option<DecodedChunk>,
    /// Adds the rows of the prepared views while a backfill runs.
    prepared: Option<Box<Self>>,
    /// If the current record is a replayed dead letter, the offset at which the views rejected it.
    rejected_at: Option<Offset>,
    /// The looked-up values, if the source is derived.
    lookups: Option<Box<LookupSlots>>,
    row_key: Option<Box<RowKeyDecoder>>,
    changed_row: Option<ChangedRow>,
    erasures: Option<Box<ErasureFilter>>,
    skips_erased: bool,
    /// What remains of the last record, if it belonged to an erased key.
    erased: Option<TableRecord>,
}

/// The chunk being filled.
#[derive(Debug)]
struct OpenChunk {
    from: Offset,
    max_before: Timestamp,
    last_before: Option<RecordFingerprint>,
    deltas: PartitionCounters,
    views: Vec<ViewCounters>,
    rows: RowBatch,
}

impl OpenChunk {
    fn at(position: &PartitionPosition, views: usize) -> Self {
        Self {
            from: position.next,
            max_before: position.max,
            last_before: position.last,
            deltas: PartitionCounters::default(),
            views: vec![ViewCounters::default(); views],
            rows: RowBatch::default(),
        }
    }
}

impl RecordDecoder {
    /// Starts at a full position, because the maximum event time determines lateness (trace A5).
    #[must_use]
    pub fn new(plan: Arc<Plan>, partition: PartitionId, start: PartitionPosition) -> Self {
        let (extractor, projectors) = compile(&plan, partition);
        let open = OpenChunk::at(&start, projectors.len());
        let unseen = (0..source_of(&plan, partition).slots().count()).collect();
        let is_table = plan.sources.has_table_log(partition.source());
        let imported_until = plan.imports().imported_until(partition.source());
        let faults = FieldFaults::default();
        Self {
            lookups: LookupSlots::new(&plan, partition),
            row_key: RowKeyDecoder::new(&plan, partition),
            changed_row: None,
            erasures: erasure::filter_of(&plan, partition),
            skips_erased: true,
            erased: None,
            format_offsets: 0..0,
            partition,
            plan,
            extractor,
            projectors,
            position: start,
            open,
            last_record: LastRecord::default(),
            faults,
            unseen,
            last_event_time: Timestamp::MIN,
            reads_log: false,
            is_table,
            imported_until,
            triggers: None,
            ended: None,
            prepared: None,
            rejected_at: None,
        }
    }

    /// Marks the decoder as reading a log, which enables the source's `undated` policy. The policy does not apply to
    /// files, whose events rarely have a log timestamp.
    #[must_use]
    pub fn of_log(self) -> Self {
        Self { reads_log: true, ..self }
    }

    #[must_use]
    pub fn partition(&self) -> PartitionId {
        self.partition
    }

    /// The leader epoch of the last record, if the format level stores fingerprints in positions.
    #[must_use]
    pub fn leader_epoch(&self) -> Option<i32> {
        self.last_record.leader_epoch().or(self.position.last.map(|last| last.leader_epoch))
    }

    /// The current position. The counters and the last record's fingerprint are updated only by `cut`.
    #[must_use]
    pub fn position(&self) -> &PartitionPosition {
        &self.position
    }

    /// The policy for late records under the active plan; they are always counted.
    #[must_use]
    pub fn late_policy(&self) -> LatePolicy {
        self.plan.source(self.partition.source()).map_or_else(LatePolicy::default, |source| source.late_policy)
    }

    /// Like [`Self::new`], but only classifies records and produces no rows. For callers that archive the events.
    #[must_use]
    pub fn without_views(plan: Arc<Plan>, partition: PartitionId, start: PartitionPosition) -> Self {
        let mut decoder = Self::new(plan, partition, start).without_row_view();
        decoder.projectors.clear();
        decoder.open.views.clear();
        decoder
    }

    /// Processes the next record. Offsets that were already processed are ignored, because a log may redeliver records
    /// after a reconnect.
    pub fn record(&mut self, record: &RawRecord<'_>) -> Option<RecordOutcome> {
        self.record_and_inspect(record, |_| {})
    }

    /// Like [`Self::record`], and passes the parsed record to `inspect` if it passed the time checks, whether or not a
    /// view accepts it. With `explode`, each row is passed.
    pub fn record_and_inspect(
        &mut self,
        record: &RawRecord<'_>,
        inspect: impl FnMut(&ParsedRecord<'_>),
    ) -> Option<RecordOutcome> {
        self.select_format(record.offset);
        let max_before = self.position.max;
        let outcome = self.process(record.offset, |this| this.classify(record, inspect))?;

        if let Some(epoch) = record.leader_epoch
            && self.source_plan().level >= FormatLevel::RECORD_FINGERPRINTS
        {
            self.last_record.set(record, epoch);
        }
        if self.prepared.is_some() {
            self.prepare(record, outcome, max_before);
        }
        Some(outcome)
    }

    /// Like [`Self::record`], for a record that was read from columns instead of a payload. For a derived source,
    /// `event` contains the fields of the parent source.
    pub fn event(&mut self, event: &ParsedRecord<'_>) -> Option<RecordOutcome> {
        self.rejected_at = None;
        self.process(event.offset, |this| {
            if this.has_erasures()
                && let Some(outcome) = this.skip_event(event)
            {
                return outcome;
            }

            if this.row_key.is_some() {
                return this.classify_parsed_change(event);
            }
            if this.is_table {
                let mut fields = event.fields.to_vec();
                this.extractor.rewrite(&mut fields);
                return this.project_version(&ParsedRecord { fields: &fields, ..*event }, RowChange::Put(0));
            }

            let source = this.source();
            let Some(ts) = event.event_time else { return this.without_time(event.fields) };
            if this.lookups.is_some() {
                return this.classify_with_lookups(event, ts);
            }
            if !this.extractor.may_rewrite(event.fields) {
                return this.classify_event(source, event, ts);
            }
            let mut fields = event.fields.to_vec();
            this.extractor.rewrite(&mut fields);
            this.classify_event(source, &ParsedRecord { fields: &fields, ..*event }, ts)
        })
    }

    /// The active plan.
    #[must_use]
    pub fn plan(&self) -> &Plan {
        &self.plan
    }

    /// The partition's source in the active plan.
    #[must_use]
    #[inline]
    pub fn source_plan(&self) -> &SourcePlan {
        source_of(&self.plan, self.partition)
    }

    /// The values of the last record that were needed and could not be used.
    #[must_use]
    pub fn faults(&self) -> &[FieldFault] {
        &self.faults.list
    }

    /// The rounding of numbers under the active plan since the last call.
    pub fn take_rounding(&mut self) -> RoundingTally {
        std::mem::take(&mut self.faults.rounding)
    }

    /// The slots whose path has not occurred in any event under the active plan.
    #[must_use]
    pub fn unseen_slots(&self) -> &[FieldSlot] {
        &self.unseen
    }

    /// The event time that the most recent time check used.
    #[must_use]
    pub fn last_event_time(&self) -> Timestamp {
        self.last_event_time
    }

    #[inline]
    fn event_time(&self, fields: &[DecodedField<'_>]) -> Option<Timestamp> {
        let source = self.source_plan();
        fields[source.fields.len()].event_time(&source.event_timestamp.rules, source.level)
    }

    fn without_time(&mut self, fields: &[DecodedField<'_>]) -> RecordOutcome {
        self.faults.add(self.source().fields, FaultKind::EventTime, fields);
        RecordOutcome::Dead(DeadReason::NoTimestamp)
    }

    /// Advances past `offset`, runs `classify` and counts the outcome. Returns `None` if the offset was already
    /// processed.
    #[inline(always)]
    fn process(&mut self, offset: Offset, classify: impl FnOnce(&mut Self) -> RecordOutcome) -> Option<RecordOutcome> {
        if offset < self.position.next {
            return None;
        }

        self.position.next = offset + 1;
        self.faults.list.clear();
        self.erased = None;
        self.pass_start(offset);

        let outcome = classify(self);
        let deltas = &mut self.open.deltas;
        deltas.records += 1;
        match outcome {
            RecordOutcome::Routed(_) => deltas.routed += 1,
            RecordOutcome::Unmatched => deltas.unmatched += 1,
            RecordOutcome::Tombstone => deltas.tombstones += 1,
            RecordOutcome::Late => deltas.late += 1,
            RecordOutcome::Dead(_) => deltas.dead_lettered += 1,
        }
        Some(outcome)
    }

    fn classify(&mut self, record: &RawRecord<'_>, mut inspect: impl FnMut(&ParsedRecord<'_>)) -> RecordOutcome {
        if (self.has_erasures() || record.payload.is_none())
            && let Some(outcome) = self.skip_record(record, &mut inspect)
        {
            return outcome;
        }
        if self.is_table {
            return match self.row_key {
                Some(_) => self.classify_change(record, &mut inspect),
                None => self.classify_version(record, &mut inspect),
            };
        }
        if let Err(outcome) = self.check_envelope(record) {
            return outcome;
        }

        self.rejected_at = if record.admit { record.headers.rejected_offset() } else { None };
        if let Some(lookups) = &mut self.lookups
            && let Err(outcome) = lookups.begin_record(record)
        {
            return outcome;
        }
        if let Some(triggers) = &mut self.triggers {
            triggers.begin_record(record.headers);
        }

        let source = self.source();
        if self.extractor.explodes() {
            return match self.extractor.rows(record) {
                Ok(rows) => self.classify_rows(record, &rows, &mut inspect),
                Err(reason) => RecordOutcome::Dead(reason),
            };
        }

        // The two extra slots are the event time and the event id.
        let mut fields = Vec::with_capacity(source.fields + 2);
        if let Err(reason) = self.extractor.payload(record, &mut fields) {
            return RecordOutcome::Dead(reason);
        }
        self.extractor.complete(record, &mut fields);
        self.write_lookups(0, &mut fields);
        let RawRecord { offset, log_timestamp, admit, .. } = *record;
        let event =
            ParsedRecord { offset, log_timestamp, admit, event_time: self.event_time(&fields), fields: &fields };

        if self.has_erasures()
            && let Some(outcome) = self.skip_fields(&event)
        {
            return outcome;
        }
        let Some(ts) = event.event_time else { return self.without_time(&fields) };
        let outcome = self.classify_event(source, &event, ts);
        if outcome.is_accepted() {
            inspect(&event);
        }
        outcome
    }

    /// Runs the checks that precede parsing. The error is the outcome of a record that fails them.
    #[inline]
    fn check_envelope(&self, record: &RawRecord<'_>) -> Result<(), RecordOutcome> {
        let payload = record.payload.ok_or(RecordOutcome::Tombstone)?;
        if record.log_timestamp == Timestamp::MAX
            && self.reads_log
            && self.source_plan().undated == UndatedPolicy::Reject
        {
            return Err(RecordOutcome::Dead(DeadReason::Undated));
        }
        if payload.len() > RECORD_BYTES_MAX { Err(RecordOutcome::Dead(DeadReason::TooLarge)) } else { Ok(()) }
    }

    #[inline]
    fn source(&self) -> SourceRules {
        let source = self.source_plan();
        let SourcePlan { allowed_lateness, lateness_clock, max_skew, .. } = *source;
        let stays_late_before = source.stays_late_before(self.partition);
        SourceRules { fields: source.fields.len(), allowed_lateness, lateness_clock, max_skew, stays_late_before }
    }

    #[inline(always)]
    fn classify_event(&mut self, source: SourceRules, event: &ParsedRecord<'_>, ts: Timestamp) -> RecordOutcome {
        match self.accept_times(source, event, ts, ts) {
            Ok(max_before) => self.project(event, ts, max_before, self.extractor.explodes().then_some(0)),
            Err(outcome) => outcome,
        }
    }

    /// Checks the times of a record's rows, advances the partition's maximum event time and returns the previous one.
    #[inline]
    fn accept_times(
        &mut self,
        source: SourceRules,
        event: &ParsedRecord<'_>,
        oldest: Timestamp,
        newest: Timestamp,
    ) -> Result<Timestamp, RecordOutcome> {
        self.last_event_time = oldest;
        if newest - event.log_timestamp > source.max_skew {
            self.last_event_time = newest;
            return Err(RecordOutcome::Dead(DeadReason::Future));
        }
        if oldest < self.imported_until
            && !event.admit
            && self.plan.imports().arrives_after_import(self.partition, event.offset, oldest)
        {
            return Err(RecordOutcome::Dead(DeadReason::BeforeImport));
        }

        let clock = match source.lateness_clock {
            LatenessClock::EventTime => self.position.max,
            LatenessClock::AppendTime => event.log_timestamp,
        };
        if oldest < source.stays_late_before.max(clock - source.allowed_lateness) && !event.admit {
            if mutations::enabled(Mutation::LateMovesPrefix) {
                self.position.max = oldest;
            }
            return Err(RecordOutcome::Late);
        }

        let max_before = self.position.max;
        if self.triggers.is_some() {
            self.make_room(event.offset, max_before.max(newest));
        }
        self.position.max = max_before.max(newest);
        Ok(max_before)
    }

    /// Adds the event's rows for all views and sinks. `row` is the number of the event in an exploded record.
    #[inline]
    fn project(
        &mut self,
        event: &ParsedRecord<'_>,
        ts: Timestamp,
        max_before: Timestamp,
        row: Option<usize>,
    ) -> RecordOutcome {
        if !self.unseen.is_empty() {
            self.unseen.retain(|slot| matches!(event.fields.get(*slot), Some(DecodedField::Missing)));
        }
        let source = source_of(&self.plan, self.partition);
        if let Some(lookups) = &self.lookups {
            lookups.count_doubts(row.unwrap_or(0), ts, &mut self.open.deltas);
        }

        self.faults.rounding.begin_event();
        let id = event_id(source, event.fields, max_before, &mut self.faults);
        let event = &mut ProjectionInput { source, fields: event.fields, ts, place: RowPlace::of(event.offset), id };
        if let Some(row) = row {
            exploded::number_row(event, row);
        }

        let mut accepted = 0;
        let mut rejected = 0;
        for (projector, counters) in self.projectors.iter_mut().zip(&mut self.open.views) {
            // Skip a replayed dead letter if the view's backfill has already read the original (trace G12).
            if let (Some(original), Some(backfilled)) = (self.rejected_at, &projector.backfilled)
                && backfilled.has_read(self.partition, original)
            {
                continue;
            }
            match projector.project(event, &mut self.open.rows, &mut self.faults) {
                ProjectionOutcome::Unmatched => {}
                ProjectionOutcome::Row => {
                    counters.rows += 1;
                    accepted += 1;
                }
                ProjectionOutcome::Rejected => {
                    counters.rows += 1;
                    counters.rejected += 1;
                    rejected += 1;
                }
            }
        }

        if let Some(triggers) = &mut self.triggers
            && !source.is_replaced(self.partition, event.place.offset(), ts)
        {
            triggers.project(event, &self.projectors, &self.open.rows.heads()[self.open.rows.len() - accepted..]);
        }

        match (accepted, rejected) {
            (0, 0) => RecordOutcome::Unmatched,
            (0, _) => RecordOutcome::Dead(DeadReason::Rejected),
            _ => RecordOutcome::Routed(accepted),
        }
    }

    /// Skips to `next`, past offsets without records: transaction markers, compacted records, the end of a fetch.
    pub fn advance_to(&mut self, next: Offset) {
        if next > self.position.next {
            self.position.next = next;
            self.pass_start(next);
        }
    }

    /// Whether the open chunk has reached the size of a frame.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.open.rows.len() >= FRAME_ROWS_MAX
            || self.position.next - self.open.from >= FRAME_RECORDS_MAX
            || self.open.rows.bytes() >= FRAME_BYTES
    }

    /// Rows of the open chunk.
    #[must_use]
    pub fn rows(&self) -> usize {
        self.open.rows.len()
    }

    /// Ends the open chunk; `None` if it covers nothing.
    pub fn cut(&mut self) -> Option<DecodedChunk> {
        if self.open.from == self.position.next {
            return None;
        }

        self.position.last = self.last_record.take_fingerprint(self.source_plan().level).or(self.position.last);
        let next =
            OpenChunk { rows: self.open.rows.empty_like(), ..OpenChunk::at(&self.position, self.projectors.len()) };
        let mut open = std::mem::replace(&mut self.open, next);

        for (projector, counters) in self.projectors.iter().zip(&open.views) {
            if *counters != ViewCounters::default() {
                open.deltas.views.insert(projector.view_id(), *counters);
            }
        }
        self.position.counters += &open.deltas;
        if let Some(triggers) = &mut self.triggers {
            open.rows = triggers.merge(&open.rows);
        }

        Some(DecodedChunk {
            index: self.plan.index,
            from: open.from,
            to: self.position.next,
            max_before: open.max_before,
            max_after: self.position.max,
            last_before: open.last_before,
            last_after: self.position.last,
            deltas: open.deltas,
            rows: open.rows,
        })
    }

    /// From the next record on, `plan` is in force; the chunk before it is returned.
    pub fn switch(&mut self, plan: Arc<Plan>) -> Option<DecodedChunk> {
        let before = self.cut();
        (self.extractor, self.projectors) = compile(&plan, self.partition);
        self.open = OpenChunk::at(&self.position, self.projectors.len());
        self.imported_until = plan.imports().imported_until(self.partition.source());
        self.lookups = LookupSlots::new(&plan, self.partition);
        self.row_key = RowKeyDecoder::new(&plan, self.partition);
        self.erasures = erasure::filter_of(&plan, self.partition);
        self.plan = plan;
        self.prepared = None;
        self.faults.rounding = RoundingTally::default();
        self.unseen = (0..self.source_plan().slots().count()).collect();
        before
    }
}

#[inline]
fn source_of(plan: &Plan, partition: PartitionId) -> &SourcePlan {
    let Some(source) = plan.source(partition.source()) else {
        unreachable!("{partition} is read under {}, which does not have its source", plan.index)
    };
    source
}

/// Builds the extractor and the view projectors of the partition's source.
fn compile(plan: &Plan, partition: PartitionId) -> (FieldExtractor, Vec<ViewProjector>) {
    (FieldExtractor::new(source_of(plan, partition), partition), ViewProjector::all(plan, partition.source()))
}

/// The id of an event. `max_before` is the partition's maximum event time before the record.
fn event_id(
    source: &SourcePlan,
    fields: &[DecodedField<'_>],
    max_before: Timestamp,
    faults: &mut FieldFaults,
) -> Result<Option<EventId>, WrongType> {
    let slot = source.fields.len() + 1;
    let Some((plan, field)) = source.event_id.as_ref().zip(fields.get(slot)) else { return Ok(None) };
    match field {
        _ if field.is_null(&plan.rules) => return Ok(None),
        DecodedField::Text(text) => return Ok(Some(EventId::of(text, max_before))),
        _ => {}
    }

    if let Some(text) = field.key(plan) {
        return Ok(Some(EventId::of(&text, max_before)));
    }
    faults.add(slot, FaultKind::EventId, fields);
    WrongType(plan.rules.on_error).ignore_if_allowed().map(|()| None)
}

#[cfg(test)]
mod tests;
