//! Carries the values of a row's previous version into a record in which Debezium has left them unavailable
//! (`docs/internals/protocols.md`, section T, rule R15). Loaders and the readers of files share these steps, and
//! differ only in where they find the previous version.

use featuregrid_protocol::erasure::Erasure;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::limits::{RECORD_BYTES_MAX, ROW_RECORD_BYTES_MAX};
use featuregrid_protocol::plan::FieldSlot;
use featuregrid_protocol::row::{row_words, unpack_values};
use featuregrid_protocol::table_log::TableRecord;

use super::RecordDecoder;
use crate::decode::field::DecodedField;
use crate::decode::headers::RecordHeaders;
use crate::decode::placeholder::may_have_placeholder;
use crate::decode::record::{RawRecord, RecordOutcome};

/// What one version of a row can pass on to the next.
#[derive(Debug)]
pub(crate) enum RowValues {
    /// With `row_key`, all fields as the entries of [`RecordHeaders::CARRIED`].
    Fields(Vec<u8>),
    /// The packed results of a table, which stores nothing else.
    Results(Vec<u8>),
}

impl RecordDecoder {
    /// Whether a record of the source's topic needs the header [`RecordHeaders::CARRIED`]. Even an empty header
    /// matters, because a field that is declared later may read the placeholder.
    pub(crate) fn needs_carried_header(&self, record: &RawRecord<'_>) -> bool {
        self.reader.extractor.unchanged.is_some()
            && self.source_plan().level >= FormatLevel::CARRIED_VALUES
            && record.payload.is_some_and(may_have_placeholder)
    }

    /// Whether a field of a topic's record takes its value from the row's previous version. The record's schemas must
    /// be loaded.
    #[must_use]
    pub fn needs_previous_values(&self, record: &RawRecord<'_>) -> bool {
        self.needs_carried_header(record) && !self.unavailable_slots(record).is_empty()
    }

    /// The latest erasure, if a change lacks a field that an erased join key is computed from. Only the row's previous
    /// version can then tell whose row it is. The record's schemas must be loaded.
    pub(crate) fn erasure_of_unavailable_key(&self, record: &RawRecord<'_>) -> Option<&Erasure> {
        let latest = self.plan().erasures.all().last().filter(|_| self.source_plan().has_row_key())?;
        if !self.needs_carried_header(record) {
            return None;
        }

        let unavailable = self.unavailable_slots(record);
        self.erased_key_slots().any(|slot| unavailable.contains(&slot)).then_some(latest)
    }

    /// Whether a stored change belongs to no erased key only because no value was carried for that key. The record's
    /// schemas must be loaded.
    #[must_use]
    pub fn has_uncarried_key(&self, record: &RawRecord<'_>) -> bool {
        let mut fields = Vec::new();
        record.headers.last(RecordHeaders::CARRIED).is_some()
            && self.reader.extractor.payload(record, &mut fields).is_ok()
            && self.erased_key_slots().any(|slot| fields.get(slot).is_some_and(DecodedField::is_uncarried))
    }

    /// The fields from which the erased join keys are computed.
    fn erased_key_slots(&self) -> impl Iterator<Item = FieldSlot> {
        let keys = self.source_plan().past.keys.declared.iter();
        keys.filter(|key| self.plan().erasures.join_keys().contains(&key.join_key)).flat_map(|key| key.value.slots())
    }

    fn unavailable_slots(&self, record: &RawRecord<'_>) -> Vec<FieldSlot> {
        self.reader
            .extractor
            .unchanged
            .as_ref()
            .map_or_else(Vec::new, |unchanged| unchanged.finder.unavailable_slots(record))
    }

    /// Sets the header [`RecordHeaders::CARRIED`]. Returns whether every unavailable field has a value now.
    pub(crate) fn carry(&self, record: &mut TableRecord, previous: Option<&RowValues>) -> bool {
        let raw = RawRecord::from(&*record);
        // With `row_key`, the header is stored with the row, and so counts towards the row's size limit.
        let limit = if self.source_plan().has_row_key() { ROW_RECORD_BYTES_MAX } else { RECORD_BYTES_MAX };
        let room = limit.saturating_sub(raw.own_bytes());
        let (entries, is_complete) = self.carried_entries(&self.unavailable_slots(&raw), previous, room);

        record.headers.retain(|(name, _)| name != RecordHeaders::CARRIED);
        record.add_header(RecordHeaders::CARRIED, entries);
        is_complete
    }

    /// The previous values of `slots` in at most `room` bytes, and whether all were found.
    pub(super) fn carried_entries(
        &self,
        slots: &[FieldSlot],
        previous: Option<&RowValues>,
        room: usize,
    ) -> (Vec<u8>, bool) {
        let (Some(unchanged), Some(previous)) = (&self.reader.extractor.unchanged, previous) else {
            return (Vec::new(), slots.is_empty());
        };
        let row = self.plan().table_of(self.partition().source()).and_then(|view| view.table.as_ref());
        let results = match (previous, row) {
            (RowValues::Results(packed), Some(row)) => {
                let words: Vec<u64> = row_words(/* checksum */ 0, packed).map(i64::cast_unsigned).collect();
                unpack_values(row, &words).unwrap_or_default()
            }
            _ => Vec::new(),
        };

        let mut entries = Vec::new();
        let mut is_complete = true;
        for &slot in slots {
            let value = match previous {
                RowValues::Fields(all) => unchanged.fields.get(all, slot),
                RowValues::Results(_) => row.and_then(|row| unchanged.fields.of_result(row, &results, slot)),
            };
            let length = entries.len();
            if let Some(value) = value {
                unchanged.fields.put(&mut entries, slot, &value);
            }
            if entries.len() > room {
                entries.truncate(length);
            }
            is_complete &= entries.len() > length;
        }
        (entries, is_complete)
    }

    /// The key of the row that the last record has replaced or deleted, given its outcome.
    pub(super) fn last_changed_key(&self, outcome: RecordOutcome) -> Option<&[u8]> {
        self.last_row_key().filter(|_| self.changed_row().is_some() || matches!(outcome, RecordOutcome::Routed(_)))
    }

    /// The values of `record`, which was decoded last and has changed its row. `None` for a deletion.
    pub(crate) fn last_row_values(&self, record: &RawRecord<'_>) -> Option<RowValues> {
        let mut fields = Vec::new();
        if self.changed_row().is_some() {
            self.reader.extractor.payload(record, &mut fields).ok()?;
        }
        self.last_row_values_of(&fields)
    }

    /// Like [`Self::last_row_values`], given the fields of the record's payload.
    pub(super) fn last_row_values_of(&self, fields: &[DecodedField<'_>]) -> Option<RowValues> {
        let Some(changed) = self.changed_row() else {
            return self.chunk.projectors.first()?.last_results().map(RowValues::Results);
        };
        let unchanged = self.reader.extractor.unchanged.as_ref().filter(|_| !changed.is_deleted)?;
        let mut entries = Vec::new();
        for (slot, value) in fields.iter().enumerate().take(self.reader.extractor.slots) {
            unchanged.fields.put(&mut entries, slot, value);
        }
        Some(RowValues::Fields(entries))
    }
}
