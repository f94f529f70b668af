//! Trial decoding: a table loader decodes each record as the log readers will later, to find its key and its effect on
//! the row.
//!
//! `RowEffect::Nothing` marks a rejected record, which leaves its row unchanged. `RowEffect::Void` marks a rejected
//! record that still replaces its row, which happens only with `row_key`.
//!
//! `enabled(Mutation::..)` guards a deliberate bug that only the simulator turns on. In production it is false.

use std::sync::Arc;

use featuregrid_protocol::derived::RecordPlace;
use featuregrid_protocol::diagnostics::quotation::InputQuotation;
use featuregrid_protocol::erasure::Erasure;
use featuregrid_protocol::ids::{PartitionId, SourceId};
use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::PartitionPosition;
use featuregrid_protocol::row::{RESTORED_ROW, Row};
use featuregrid_protocol::schema::ParsedSchema;
use featuregrid_protocol::table_log::TableRecord;
use featuregrid_protocol::time::Timestamp;
use xxhash_rust::xxh3::xxh3_64;

use super::ports::{LoadError, LoaderPorts};
use super::spool::{CarriedValues, ErasureLink, RowEffect, SpooledRecord};
use super::table_of;
use crate::decode::{RawRecord, RecordDecoder, RecordHeaders, RecordOutcome, RowValues, checksum};
use crate::schemas::NeededSchema;

pub(super) struct VersionDecoder {
    pub(super) decoder: RecordDecoder,
    /// The time of the load.
    now: Timestamp,
    /// The reason for the first dead letter since the caller last cleared this field.
    pub(super) first_problem: Option<InputQuotation>,
}

impl<'r> From<&'r TableRecord> for RawRecord<'r> {
    fn from(record: &'r TableRecord) -> Self {
        Self {
            payload: record.payload.as_deref(),
            key: record.key.as_deref(),
            headers: RecordHeaders::new(&record.headers),
            ..Self::default()
        }
    }
}

impl<'r> RawRecord<'r> {
    /// A record of a segment.
    #[must_use]
    pub fn at(RecordPlace { offset, log_timestamp, admit }: RecordPlace, record: &'r TableRecord) -> Self {
        Self { offset, log_timestamp, admit, ..record.into() }
    }
}

impl VersionDecoder {
    pub(super) fn new(plan: &Arc<Plan>, source: SourceId, now: Timestamp) -> Self {
        let decoder = RecordDecoder::new(Arc::clone(plan), PartitionId::of_table(source), PartitionPosition::start(0))
            .without_erasures();
        Self { decoder, now, first_problem: None }
    }

    /// `origin` tells where the record comes from, such as a file index, and is only passed through. The result has an
    /// empty key if the key is unreadable.
    pub(super) fn decode(&mut self, record: TableRecord, origin: u32) -> SpooledRecord {
        let raw = self.at_next_offset(&record);
        let outcome = self.decoder.record(&raw);
        let effect = self.take_effect(&raw, outcome);
        if matches!(effect, RowEffect::Nothing | RowEffect::Void) && self.first_problem.is_none() {
            self.first_problem = outcome.and_then(|outcome| self.decoder.explainer().explain(&raw, outcome));
        }

        // Only an accepted row of a dated table (one with a time column) has a time.
        let time = match table_of(self.decoder.source_plan()).dated {
            Some(dated) if outcome.is_some_and(RecordOutcome::is_accepted) => {
                self.decoder.last_event_time() + dated.delay
            }
            _ => Timestamp::MIN,
        };
        SpooledRecord {
            key: self.last_key(),
            carried: CarriedValues::NotNeeded,
            erasure: ErasureLink::Unaffected,
            effect,
            origin,
            time,
            was_read: false,
            record,
        }
    }

    /// The effect of the record that was decoded last.
    fn take_effect(&mut self, record: &RawRecord<'_>, outcome: Option<RecordOutcome>) -> RowEffect {
        let effect_of_version = self.decoder.chunk.take_version(effect_of_row);
        // A plain table decodes a record into a version of its row, or into nothing if the record is rejected. Only a
        // source with `row_key` sets `changed_row`, which then decides instead.
        match self.decoder.changed_row() {
            None => effect_of_version.unwrap_or(RowEffect::Nothing),
            Some(row) if row.is_deleted => RowEffect::Delete,
            Some(_) if matches!(outcome, Some(RecordOutcome::Dead(_))) => RowEffect::Void,
            // The hash of the values is needed only for ties between the rows of files.
            Some(_) => RowEffect::Put { checksum: checksum(record), values: 0 },
        }
    }

    pub(super) fn load_schemas(&mut self, ports: &impl LoaderPorts, record: &TableRecord) -> Result<(), LoadError> {
        self.load_schemas_with(record, |needed| ports.schema(needed))
    }

    pub(super) fn load_schemas_with<E>(
        &mut self,
        record: &TableRecord,
        get: impl FnMut(&NeededSchema) -> Result<Arc<ParsedSchema>, E>,
    ) -> Result<(), E> {
        let raw = self.at_next_offset(record);
        self.decoder.schemas().load(&raw, get)
    }

    /// What a loader copies from a record of a topic.
    pub(super) fn content_of(&self, record: &RawRecord<'_>) -> TableRecord {
        let record = record.unwrap_tombstone(self.decoder.source_plan());
        let mut content = record.without_loader_headers();
        if self.decoder.needs_carried_header(&record) {
            content.add_header(RecordHeaders::CARRIED, "");
        }
        content
    }

    /// Decodes the result of [`Self::content_of`]. If the row lacks values of its previous version, only its key is
    /// final, and [`Self::carry`] decides its effect.
    fn decode_provisionally(&mut self, record: TableRecord) -> SpooledRecord {
        let had_problem = self.first_problem.is_some();
        let mut row = self.decode(record, 0);

        let raw = RawRecord::from(&row.record);
        let has_row = !row.key.is_empty() && row.effect != RowEffect::Delete;
        if has_row && raw.headers.last(RecordHeaders::CARRIED).is_some() && self.decoder.needs_previous_values(&raw) {
            row.carried = CarriedValues::Lacking;
            self.first_problem.take_if(|_| !had_problem);
        }
        row
    }

    /// Gives a record the values that it lacks, and decodes it again.
    pub(super) fn carry(
        &mut self,
        ports: &impl LoaderPorts,
        mut record: TableRecord,
        previous: Option<&RowValues>,
    ) -> Result<SpooledRecord, LoadError> {
        self.now = ports.now();
        self.load_schemas(ports, &record)?;
        let is_complete = self.decoder.carry(&mut record, previous);
        let carried = if is_complete { CarriedValues::Complete } else { CarriedValues::Lacking };
        let row = self.decode(RawRecord::from(&record).stored_version(), 0);
        Ok(SpooledRecord { carried, record, ..row })
    }

    /// The values that an accepted version passes on.
    pub(super) fn values_of(
        &mut self,
        ports: &impl LoaderPorts,
        record: &TableRecord,
    ) -> Result<Option<RowValues>, LoadError> {
        self.load_schemas(ports, record)?;
        let raw = RawRecord::from(record);
        // A version from a lower format level has no header, and must not pass its placeholders on as values.
        let has_header = raw.headers.last(RecordHeaders::CARRIED).is_some();
        let content = if has_header { raw.stored_version() } else { self.content_of(&raw) };
        let row = self.unquoted(|this| this.decode(content, 0));
        Ok(self.decoder.last_row_values(&(&row.record).into()).filter(|_| row.effect != RowEffect::Nothing))
    }

    /// Decodes a record of the embedded log as a loader would.
    pub(super) fn decode_local<E>(
        &mut self,
        record: &RawRecord<'_>,
        get_schema: impl FnMut(&NeededSchema) -> Result<Arc<ParsedSchema>, E>,
    ) -> Result<SpooledRecord, E> {
        let content = self.content_of(record);
        self.load_schemas_with(&content, get_schema)?;
        Ok(self.decode_provisionally(content))
    }

    /// See [`crate::decode::ErasureMatcher::erasure_of`].
    pub(super) fn erasure_of(&mut self, record: &TableRecord) -> Option<Arc<Erasure>> {
        let raw = self.at_next_offset(record);
        self.decoder.erasure_matcher().erasure_of(&raw)
    }

    /// Runs `decode` on an erased record without updating `first_problem`, because no message may quote such a record.
    pub(super) fn unquoted<T>(&mut self, decode: impl FnOnce(&mut Self) -> T) -> T {
        let before = self.first_problem.take();
        let decoded = decode(self);
        self.first_problem = before;
        decoded
    }

    /// Like [`Self::decode`], for a record of a topic, which may have a record key. The schemas must be loaded.
    pub(super) fn decode_of_topic(
        &mut self,
        ports: &impl LoaderPorts,
        record: TableRecord,
    ) -> Result<SpooledRecord, LoadError> {
        self.now = ports.now();
        let mut row = self.decode_provisionally(record);
        if row.key.is_empty() {
            row.key = self.key_without_payload(ports, &row.record)?;
        }
        if self.decoder.source_plan().has_row_key() {
            prepare_for_linking(&mut row);
        }
        Ok(row)
    }

    /// Identifies the row of a record with an unreadable payload from the record key alone, by decoding the record as a
    /// tombstone. The result is empty if that fails too.
    fn key_without_payload(&mut self, ports: &impl LoaderPorts, record: &TableRecord) -> Result<Vec<u8>, LoadError> {
        let tombstone = RawRecord { payload: None, ..self.at_next_offset(record) };
        self.decoder.schemas().load(&tombstone, |needed| ports.schema(needed))?;
        self.decoder.record(&tombstone);
        // Discard the tombstone's row, because only its key is needed.
        self.decoder.chunk.take_version(effect_of_row);
        Ok(self.last_key())
    }

    /// See [`crate::decode::RecordExplainer::plausible_time_field`].
    pub(super) fn plausible_time_field(&self) -> Option<String> {
        self.decoder.explainer().plausible_time_field()
    }

    /// Gives a record the offset that the decoder expects next, and the load time.
    pub(super) fn at_next_offset<'r>(&self, record: &'r TableRecord) -> RawRecord<'r> {
        RawRecord { offset: self.decoder.position().next, log_timestamp: self.now, ..record.into() }
    }

    fn last_key(&self) -> Vec<u8> {
        self.decoder.last_row_key().unwrap_or_default().to_vec()
    }
}

/// With `row_key`, the loader later links each record to the row that the record replaces. For that, a deletion must
/// have no payload, and a header must name the row. The header is empty if no row changes.
fn prepare_for_linking(row: &mut SpooledRecord) {
    if row.effect == RowEffect::Delete {
        row.record.payload = None;
    }
    let row_key = if row.effect == RowEffect::Nothing { &[][..] } else { &row.key[..] };
    row.record.add_header(RecordHeaders::ROW_KEY, row_key);
}

/// Whether loads skip erased records. Always true, except under a deliberate bug.
pub(super) fn skips_erased() -> bool {
    !enabled(Mutation::X5LoadsErased)
}

/// The effect of a decoded table row, whose 64-bit words have one of these layouts:
///
/// ```text
/// (no words)                                         a deletion
/// checksum, values...                                a row
/// RESTORED_ROW, original time, checksum, values...   an earlier row that replaces a withdrawn one
/// ```
fn effect_of_row(row: Row<'_>) -> RowEffect {
    let words = match row.numbers {
        [mark, _, words @ ..] if *mark as u64 == RESTORED_ROW => words,
        words => words,
    };
    let Some((checksum, values)) = words.split_first() else { return RowEffect::Delete };
    let values: Vec<[u8; 8]> = values.iter().map(|word| word.to_le_bytes()).collect();
    RowEffect::Put { checksum: *checksum as u64, values: xxh3_64(values.as_flattened()) }
}
