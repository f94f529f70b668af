//! Decodes the records of a source with `row_key`, each of which changes one row of a database
//! (`docs/internals/protocols.md`, section U, rule R3).
//!
//! If an order's amount changes from 10 to 12, each view gets a *retraction* of 10 and an *addition* of 12. One
//! *projector* per view computes these, and appends them to the *chunk*, the decoder's output.
//!
//! A retraction needs the old version, so a hidden *row view* stores the newest record of each key. A loader copies the
//! source to the *table log* in the object store, and *links* each record: it adds headers with the row's key and the
//! replaced version. The header `ROW_KEY` thus tells three kinds of records apart:
//!
//! ```text
//! a key    linked by the loader              retracts the old version, and adds the new one
//! empty    refused by the loader             changes nothing
//! absent   straight from a topic or a file   only adds
//! ```
//!
//! In the table log, a record's log timestamp is its *load time*. `Mutation` branches are deliberate bugs that only
//! tests enable.

use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::PartitionId;
use featuregrid_protocol::key::KeyHash;
use featuregrid_protocol::limits::ROW_RECORD_BYTES_MAX;
use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::plan::{Plan, RowKeyPlan, SourcePlan};
use featuregrid_protocol::row::{RowHead, RowPlace, row_words};
use featuregrid_protocol::table_log::RecordVersion;
use featuregrid_protocol::time::Timestamp;

use super::chunk_builder::ChunkBuilder;
use super::table::{checksum, is_unserved, undated_time};
use crate::decode::extract::FieldExtractor;
use crate::decode::fault::FieldFaults;
use crate::decode::field::DecodedField;
use crate::decode::headers::RecordHeaders;
use crate::decode::placeholder::UNAVAILABLE;
use crate::decode::project::{ProjectionInput, ProjectionOutcome, RowKeyProjector, UndecidedRecords};
use crate::decode::record::{DeadReason, ParsedRecord, RawRecord, RecordOutcome};
use crate::decode::record_reader::RecordReader;
use crate::view_cpu::ViewWork;

/// The row that a record changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChangedRow {
    /// Canonical key bytes.
    pub key: Vec<u8>,
    pub is_deleted: bool,
    /// When the change was made, or [`Timestamp::MIN`] if the record has no timestamp.
    pub since: Timestamp,
    /// Whether the record is linked, so that the chunk also has the retractions of the version that it replaces.
    pub is_linked: bool,
}

#[derive(Debug)]
pub(super) struct RowKeyState {
    pub(super) projector: RowKeyProjector,
    /// The index of the row view, or `None` if this decoder produces no rows for it.
    pub(super) row_view: Option<u16>,
    /// The row that the last record has replaced or deleted.
    pub(super) changed_row: Option<ChangedRow>,
}

impl RowKeyState {
    pub(super) fn new(plan: &Plan, partition: PartitionId, row_key: &RowKeyPlan) -> Self {
        let projector = RowKeyProjector::new(row_key);
        let row_view = plan.served_views().position(|view| view.is_row_view() && view.source == partition.source());
        Self { projector, row_view: row_view.map(|index| index as u16), changed_row: None }
    }
}

impl RawRecord<'_> {
    /// The version that a linked record replaces.
    pub(super) fn replaced(&self) -> Option<RecordVersion> {
        RecordVersion::decode(self.headers.last(RecordHeaders::REPLACES)?).ok()
    }

    /// The size of the record, without the headers that a loader added.
    pub(in crate::decode) fn own_bytes(&self) -> usize {
        let mut bytes = [self.key, self.payload].into_iter().flatten().map(<[u8]>::len).sum();
        self.headers.for_each(|name, value| {
            bytes += if RecordHeaders::is_of_loader(name) { 0 } else { name.len() + value.map_or(0, <[u8]>::len) };
        });
        bytes
    }
}

fn is_in_future(source: &SourcePlan, time: Timestamp, load_time: Timestamp) -> bool {
    time - load_time > source.max_skew
}

pub(super) struct ChangeClassifier<'d> {
    pub(super) reader: &'d RecordReader,
    pub(super) chunk: &'d mut ChunkBuilder,
    pub(super) row_key: &'d mut RowKeyState,
}

impl ChangeClassifier<'_> {
    /// Decodes a change and adds its effects to the chunk. `inspect` sees a record that is accepted or changes a row.
    pub(super) fn classify(
        &mut self,
        record: &RawRecord<'_>,
        inspect: &mut dyn FnMut(&ParsedRecord<'_>),
    ) -> RecordOutcome {
        self.row_key.changed_row = None;
        let mut fields = Vec::new();
        let extracted = extract_row(&self.reader.extractor, record, &mut fields);
        let event = record.parsed(self.reader.event_time(&fields), &fields);

        let row_key_header = record.headers.last(RecordHeaders::ROW_KEY);
        let is_tombstone = record.payload.is_none();
        let outcome = if is_unserved(self.reader.source_plan(), record) {
            // The record was loaded for a backfill whose definitions are not served.
            RecordOutcome::Unmatched
        } else if let Some(key) = row_key_header
            && !key.is_empty()
        {
            // A linked record retracts the old version even if the new one cannot be extracted.
            self.classify_linked(record, &event, key)
        } else if let Err(reason) = extracted {
            RecordOutcome::Dead(reason)
        } else if row_key_header.is_none() {
            self.classify_unlinked(&event, is_tombstone)
        } else {
            // An empty key marks a record that the loader refused.
            match self.find_row(&event, is_tombstone) {
                // The record is readable only under definitions that are newer than its load, so it changes no row.
                Some(_) => RecordOutcome::Unmatched,
                None => RecordOutcome::Dead(DeadReason::Rejected),
            }
        };

        if outcome != RecordOutcome::Unmatched || self.row_key.changed_row.is_some() {
            self.count_if_unplaced(&event);
        }
        if outcome.is_accepted() || self.row_key.changed_row.is_some() {
            self.advance_clock(&event);
            inspect(&ParsedRecord {
                event_time: event.event_time.or(Some(undated_time(record.log_timestamp))),
                ..event
            });
        }
        outcome
    }

    /// Like [`Self::classify`], for a record that was read from columns.
    pub(super) fn classify_parsed(&mut self, event: &ParsedRecord<'_>) -> RecordOutcome {
        let mut fields = event.fields.to_vec();
        self.reader.extractor.rewrite(&mut fields);
        invalidate_placeholders(&mut fields);
        self.advance_clock(event);
        let event = ParsedRecord { fields: &fields, ..*event };
        let outcome = self.classify_unlinked(&event, false);
        self.count_if_unplaced(&event);
        outcome
    }

    /// Counts a *doubt* for each view that cannot place the classified row, because Debezium has left out a value. No
    /// single entity can carry the flag for such a row, so the doubt flags the whole view.
    fn count_if_unplaced(&mut self, event: &ParsedRecord<'_>) {
        let changed_row = self.row_key.changed_row.as_ref();
        if changed_row.is_some_and(|row| row.is_deleted) || !event.fields.iter().any(DecodedField::is_uncarried) {
            return;
        }

        let source = self.reader.source_plan();
        let is_uncarried = |slot: usize| event.fields[slot].is_uncarried();
        // The event time follows the declared fields.
        let affects_all_views = changed_row.is_none() || is_uncarried(source.fields.len());
        let views = self.reader.plan.views.iter().filter(|view| view.source == self.reader.partition.source());
        for view in views {
            let lacks_key = view.keys.iter().flat_map(|(_, key)| key.slots()).any(is_uncarried);
            if !(affects_all_views || lacks_key) {
                continue;
            }
            for counters in view.ladders.iter().filter_map(|ladder| view.counter_ids(ladder)) {
                let id = counters.of_unplaced_row(source.past.snapshots, event.log_timestamp);
                self.chunk.open.deltas.views.entry(id).or_default().rows += 1;
            }
        }
    }

    /// Applies the `remains` of an erased change: its times and link headers, which may still retract the previous
    /// version of its row. The fields of `original` identify the row if the change is not linked.
    pub(super) fn classify_remains(
        &mut self,
        original: &ParsedRecord<'_>,
        remains: &RawRecord<'_>,
        inspect: &mut dyn FnMut(&ParsedRecord<'_>),
    ) -> RecordOutcome {
        self.row_key.changed_row = None;
        self.advance_clock(&remains.parsed(remains.erased_times().map(|times| times.newest), &[]));

        match remains.headers.last(RecordHeaders::ROW_KEY) {
            Some(_) => self.classify(remains, inspect),
            // Neither a header nor any field identifies the row.
            None if original.fields.is_empty() => RecordOutcome::Unmatched,
            // Treat the erased change as a tombstone for its row.
            None => self.classify_unlinked(original, true),
        }
    }

    /// Raises the partition's maximum event time to the record's load time, and to its event time unless that is too
    /// far in the future.
    fn advance_clock(&mut self, event: &ParsedRecord<'_>) {
        // A missing log timestamp is `Timestamp::MAX`, which `undated_time` maps to the Unix epoch.
        self.chunk.position.max = self.chunk.position.max.max(undated_time(event.log_timestamp));
        if let Some(time) = event.event_time
            && !is_in_future(self.reader.source_plan(), time, event.log_timestamp)
        {
            self.chunk.position.max = self.chunk.position.max.max(time);
        }
    }

    /// Determines the row that an event changes. Returns `None` if the row key or an input of `delete_if` is unusable.
    fn find_row(&mut self, event: &ParsedRecord<'_>, is_tombstone: bool) -> Option<ChangedRow> {
        let projector = &self.row_key.projector;
        let ts = event.event_time.unwrap_or_default();
        let input = ProjectionInput::new(self.reader.source_plan(), event.fields, ts, RowPlace::of(event.offset));
        Some(ChangedRow {
            key: projector.key(&input, &mut self.chunk.faults).ok()?,
            is_deleted: is_tombstone || projector.deletes(&input, &mut self.chunk.faults).ok()?,
            since: if event.log_timestamp == Timestamp::MAX { Timestamp::MIN } else { event.log_timestamp },
            is_linked: false,
        })
    }

    fn classify_unlinked(&mut self, event: &ParsedRecord<'_>, is_tombstone: bool) -> RecordOutcome {
        self.row_key.changed_row = self.find_row(event, is_tombstone);
        match &self.row_key.changed_row {
            None => RecordOutcome::Dead(DeadReason::Rejected),
            Some(row) if row.is_deleted => RecordOutcome::Tombstone,
            Some(_) => self.add_row(event),
        }
    }

    fn classify_linked(&mut self, record: &RawRecord<'_>, event: &ParsedRecord<'_>, key: &[u8]) -> RecordOutcome {
        let rows_before = self.chunk.open.rows.len();
        if !self.chunk.projectors.is_empty()
            && let Some(old) = record.replaced()
        {
            self.retract(&old, event);
        }

        self.chunk.last_event_time = record.log_timestamp;
        let added = if record.payload.is_some() { Some(self.add_row(event)) } else { None };
        // The first load may have backdated the row, in which case a header has the time.
        let since = record.headers.first_timestamp().unwrap_or(record.log_timestamp);
        if self.reader.source_plan().level >= FormatLevel::LOOKUP_CUTOFFS {
            self.chunk.open.rows.set_version_time(rows_before, since);
        }
        let row = ChangedRow { key: key.to_vec(), is_deleted: added.is_none(), since, is_linked: true };
        self.store_record(record, &row);
        self.row_key.changed_row = Some(row);

        match added {
            // A refused new version is reported as such, although the old one has been retracted.
            Some(outcome) if outcome.refusal().is_some() => outcome,
            _ => RecordOutcome::Routed(self.chunk.open.rows.len() - rows_before),
        }
    }

    fn add_row(&mut self, event: &ParsedRecord<'_>) -> RecordOutcome {
        let Some(time) = event.event_time else { return self.chunk.without_time(event.fields) };
        self.chunk.last_event_time = time;
        if is_in_future(self.reader.source_plan(), time, event.log_timestamp) {
            return RecordOutcome::Dead(DeadReason::Future);
        }
        self.chunk.project(event, time, self.chunk.position.max, Some(RowPlace::ADDITION))
    }

    /// Appends the retractions of the `old` version. The version is decoded as at its own load, so it is retracted
    /// exactly where it was added. Faults are discarded, because they were reported then.
    fn retract(&mut self, old: &RecordVersion, new: &ParsedRecord<'_>) {
        let source = self.reader.source_plan();
        let mut fields = Vec::new();
        // A version that was undecodable, had no time or lay in the future was never added.
        if extract_row(&self.reader.extractor, &(&old.record).into(), &mut fields).is_err() {
            return;
        }
        let Some(old_time) = self.reader.event_time(&fields) else { return };
        let load_time = old.load_time.unwrap_or(new.log_timestamp);
        if is_in_future(source, old_time, load_time) && !enabled(Mutation::U3RetractsFuture) {
            return;
        }

        self.chunk.absence.retract(&fields);
        let ts = match new.event_time {
            Some(new_time) if enabled(Mutation::U4RetractsAtNewTime) => new_time,
            _ => old_time,
        };
        let place = RowPlace::of_row(new.offset, RowPlace::RETRACTION);
        let undecided = UndecidedRecords::of(source, load_time);
        let input = ProjectionInput {
            split_limit: undecided.split_limit(),
            ..ProjectionInput::new(source, &fields, ts, place)
        };
        let faults = &mut FieldFaults::default();
        for (projector, counters) in self.chunk.projectors.iter_mut().zip(&mut self.chunk.open.views) {
            let sample = self.chunk.view_sampler.begin();
            let outcome = projector.project(&input, undecided, &mut self.chunk.open.rows, faults);
            if let Some(sample) = sample {
                sample.end(&self.reader.plan, usize::from(projector.index), ViewWork::Ingest);
            }
            counters.rows += u64::from(outcome == ProjectionOutcome::Row);
        }
    }

    /// Stores the record in the row view, packed into 64-bit words. A deletion is stored without any words.
    fn store_record(&mut self, record: &RawRecord<'_>, row: &ChangedRow) {
        let Some(view) = self.row_key.row_view else { return };
        let ts = record.log_timestamp;
        let mut words = Vec::new();
        if !row.is_deleted {
            let version = RecordVersion { load_time: Some(ts), record: record.stored_version() };
            words.extend(row_words(checksum(record), &version.encode()));
        }

        let hash = KeyHash::of(&row.key);
        let place = RowPlace::of_row(record.offset, RowPlace::ADDITION);
        // The row view has no aggregated inputs, so the masks are constant. `push` sets the lengths.
        let head = RowHead { hash, ts, place, present: 1, bad: 0, view, key_len: 0, number_len: 0 };
        self.chunk.open.rows.push(head, &row.key, &words);
    }
}

/// Extracts the record's fields. After an error, all fields are `Missing`.
pub(super) fn extract_row<'r>(
    extractor: &FieldExtractor,
    record: &RawRecord<'r>,
    fields: &mut Vec<DecodedField<'r>>,
) -> Result<(), DeadReason> {
    let extracted = match record.payload {
        _ if record.own_bytes() > ROW_RECORD_BYTES_MAX => Err(DeadReason::TooLarge),
        Some(_) => extractor.payload(record, fields),
        None => Ok(()),
    };
    if extracted.is_err() {
        fields.clear();
    }
    fields.resize(extractor.slots, DecodedField::Missing);
    extracted?;

    extractor.complete(record, fields);
    invalidate_placeholders(fields);
    Ok(())
}

/// Marks Debezium's placeholders for unavailable values as invalid, so that no filter mistakes one for the real value.
fn invalidate_placeholders(fields: &mut [DecodedField<'_>]) {
    for field in fields.iter_mut().filter(|field| matches!(field, DecodedField::Text(text) if text == UNAVAILABLE)) {
        *field = DecodedField::Invalid(UNAVAILABLE.into());
    }
}
