//! Decides which records of one object belong to the erased keys, by decoding them as records of one source.
//!
//! A *rewrite* replaces each such record by its *remains*, a placeholder with only its offset and its times. A *search*
//! changes nothing, and also counts *mentions*: other records that contain the text of a key.
//!
//! A *derived source* adds looked-up values to the events of a parent source, and these values can tie a record to a
//! key. A record may have several versions of them: one in its header, and one *entry* in each stored *fill* (lookups
//! computed later for past records). An empty entry is one that has been erased.
//!
//! The version that a backfill would use decides: the entry of the fill in force, or else the header. If that version
//! belongs to a key, the record and all its entries are erased. If only the entry of a superseded fill does, that entry
//! alone is erased. So a backfill gets the same rows however far a rewrite has got.
//!
//! For example, a lookup finds the user of a payment. A superseded fill has found `u1`, and the fill in force `u2`.
//! Erasing `u2` removes the payment and both entries. Erasing `u1` only empties the superseded entry.

use std::collections::BTreeMap;
use std::sync::Arc;

use featuregrid_actors::decode::{DecodedField, RawRecord, RecordDecoder};
use featuregrid_files::event_files::{FileRecord, RecordVisitor, RowOfBlock, SharedSchemas};
use featuregrid_protocol::derived::{RecordLookups, RecordSequence};
use featuregrid_protocol::ids::{Offset, PartitionId, SourceId};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::PartitionPosition;
use featuregrid_protocol::table_log::TableRecord;

use crate::fills::SourceFills;
use crate::mentions::MentionSearch;

/// The replacements for erased records, by offset.
pub(crate) type RemainsByOffset = BTreeMap<Offset, TableRecord>;

pub(crate) struct RecordFinder<'a, 's> {
    decoder: RecordDecoder,
    schemas: &'a SharedSchemas,
    /// The matcher for mentions of the keys; `None` if the pass rewrites objects.
    pub(crate) search: Option<&'a MentionSearch>,
    pub(crate) fills: Option<&'a mut SourceFills<'s>>,
    /// The partition or import in which the records are numbered, by which their fill entries are found.
    pub(crate) sequence: RecordSequence,
    /// If a parent's records are read for a derived source: the offset at which the derived source's own records start.
    pub(crate) inherited_until: Option<Offset>,
    pub(crate) found: RemainsByOffset,
    pub(crate) mentions: u64,
    /// Whether a search has met a change whose join key is unknown.
    pub(crate) has_keyless_record: bool,
}

pub(crate) fn decoder(plan: &Arc<Plan>, partition: PartitionId) -> RecordDecoder {
    RecordDecoder::without_views(Arc::clone(plan), partition, PartitionPosition::start(0))
}

impl<'a> RecordFinder<'a, '_> {
    pub(crate) fn new(plan: &Arc<Plan>, partition: PartitionId, schemas: &'a SharedSchemas) -> Self {
        Self {
            decoder: decoder(plan, partition),
            schemas,
            search: None,
            fills: None,
            sequence: RecordSequence::Partition(partition.number()),
            inherited_until: None,
            found: RemainsByOffset::new(),
            mentions: 0,
            has_keyless_record: false,
        }
    }

    pub(crate) fn source(&self) -> SourceId {
        self.decoder.partition().source()
    }

    /// Examines a record of a log segment.
    pub(crate) fn logged(&mut self, record: &RawRecord<'_>) -> anyhow::Result<()> {
        self.schemas.load(&mut self.decoder, record)?;
        self.raw(record)
    }

    fn raw(&mut self, record: &RawRecord<'_>) -> anyhow::Result<()> {
        self.decide(record, |decoder| decoder.erasure_matcher().remains(record))?;
        if self.inherited_until.is_none() {
            self.examine_images(record);
        }

        let may_be_mention = self.inherited_until.is_none() && !self.found.contains_key(&record.offset);
        if may_be_mention && self.search.is_some_and(|search| search.is_in_record(record)) {
            self.mentions += 1;
        }
        self.has_keyless_record |= self.search.is_some() && self.decoder.has_uncarried_key(record);
        Ok(())
    }

    /// Notes the record if a before image in what remains of it belongs to the keys. The record's fill entries stay.
    fn examine_images(&mut self, record: &RawRecord<'_>) {
        let remaining = self.found.get(&record.offset).map_or(*record, |remains| record.with_content(remains));
        let mut matcher = self.decoder.erasure_matcher();
        let replacement = match self.search {
            // A search stores no replacement, and also finds the images that no rewrite removes.
            Some(_) => matcher.has_erased_image(&remaining).then(TableRecord::default),
            None => matcher.blanked(&remaining),
        };
        if let Some(replacement) = replacement {
            self.found.insert(record.offset, replacement);
        }
    }

    /// Notes the record and its fill entries if they belong to the keys. `remains_of` returns the record's replacement
    /// if the decoder, with its current lookups, attributes the record to a key.
    fn decide(
        &mut self,
        record: &RawRecord<'_>,
        remains_of: impl Fn(&mut RecordDecoder) -> Option<TableRecord>,
    ) -> anyhow::Result<()> {
        if self.inherited_until.is_some_and(|end| record.offset >= end) {
            return Ok(());
        }

        // An inherited record was written by the parent source, and so has no lookups in its header.
        let has_own_lookups = self.inherited_until.is_none() && self.decoder.source_plan().is_derived();
        let header_lookups = if has_own_lookups { record.headers.last(RecordLookups::HEADER) } else { None };
        // Judges the record under one version of its lookups. `Some` means that the record belongs to a key.
        let mut remains_with = |lookups: Option<&[u8]>| {
            self.decoder.set_filled_lookups(lookups);
            remains_of(&mut self.decoder)
        };
        let Some(fills) = &mut self.fills else {
            // Without fills, the header has the only version.
            if let Some(remains) = remains_with(header_lookups) {
                self.found.insert(record.offset, remains);
            }
            return Ok(());
        };

        // A rewrite erases entries before their records, so the lookups that tied this record to a key may be gone
        // already. The empty entry in force is then the only evidence, and the decoder erases a record whose lookups
        // are empty. A search ignores such an entry, because the entry may have belonged to any key.
        let is_rewrite = self.search.is_none();
        let entries = fills.entries(self.sequence, record.offset)?;
        let deciding_entry =
            entries.iter().find(|entry| entry.is_in_force && (is_rewrite || !entry.lookups.is_empty()));
        let remains = match deciding_entry {
            Some(entry) => remains_with(Some(&entry.lookups)),
            None => remains_with(header_lookups),
        };

        // All entries go with an erased record, which in a rewrite includes one that was erased earlier. Otherwise,
        // each superseded entry is judged by its own lookups.
        let is_record_of_keys = remains.is_some();
        let erases_all_entries = is_record_of_keys || (is_rewrite && record.is_erased());
        let mut ties_to_keys = |lookups: &[u8]| remains_with(Some(lookups)).is_some();
        for entry in entries.iter().filter(|entry| !entry.lookups.is_empty()) {
            if erases_all_entries || (!entry.is_in_force && ties_to_keys(&entry.lookups)) {
                fills.mark_found(entry);
            }
        }
        if let Some(remains) = remains {
            self.found.insert(record.offset, remains);
        }
        Ok(())
    }
}

impl RecordVisitor for RecordFinder<'_, '_> {
    fn record(&mut self, source: SourceId, row: &FileRecord<'_>, _: RowOfBlock<'_>) -> anyhow::Result<()> {
        // The closure would supply a missing offset, but stored rows always have one.
        let (_, record) = row.to_raw(self.decoder.plan(), source, |_| 0)?;
        self.schemas.prepare(&mut self.decoder, row, &record)?;
        self.raw(&record)
    }

    /// Examines a row that has a column for each field instead of a payload.
    fn event(
        &mut self,
        source: SourceId,
        row: &FileRecord<'_>,
        fields: &[DecodedField<'_>],
        _: RowOfBlock<'_>,
    ) -> anyhow::Result<()> {
        let (_, event) = row.to_event(self.decoder.plan(), source, fields, |_| 0)?;
        self.decide(&RawRecord { offset: event.offset, ..RawRecord::default() }, |decoder| {
            decoder.erasure_matcher().remains_of_event(&event)
        })
    }
}
