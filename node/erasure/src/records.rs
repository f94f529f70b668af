//! Decides on the records of one object, as those of one source.
//!
//! A derived record may have several versions of its lookups: its own, and one in each stored fill. Those that a
//! backfill sees decide on the record, and all go with it. The entry of a replaced fill that belongs to a key goes
//! alone, so that the rows of a backfill do not depend on the progress of a pass.

use std::collections::BTreeMap;
use std::sync::Arc;

use featuregrid_actors::decode::{DecodedField, RawRecord, RecordDecoder};
use featuregrid_files::event_files::{FileRecord, RecordVisitor, RowOfBlock, SharedSchemas};
use featuregrid_protocol::ids::{Offset, PartitionId, SourceId};
use featuregrid_protocol::lookups::{RecordLookups, RecordSequence};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::PartitionPosition;
use featuregrid_protocol::table_log::TableRecord;

use crate::fills::SourceFills;
use crate::mentions::MentionSearch;

/// What takes the place of the records at some offsets.
pub(crate) type RemainsByOffset = BTreeMap<Offset, TableRecord>;

pub(crate) struct RecordFinder<'a, 's> {
    decoder: RecordDecoder,
    schemas: &'a SharedSchemas,
    /// Set in a search.
    pub(crate) search: Option<&'a MentionSearch>,
    pub(crate) fills: Option<&'a mut SourceFills<'s>>,
    pub(crate) sequence: RecordSequence,
    /// Set for the records of a parent: the offset from which the derived source has its own.
    pub(crate) inherited_until: Option<Offset>,
    pub(crate) found: RemainsByOffset,
    pub(crate) mentions: u64,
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
        }
    }

    pub(crate) fn source(&self) -> SourceId {
        self.decoder.partition().source()
    }

    /// For a record of a segment.
    pub(crate) fn logged(&mut self, record: &RawRecord<'_>) -> anyhow::Result<()> {
        self.schemas.load(&mut self.decoder, record)?;
        self.raw(record)
    }

    fn raw(&mut self, record: &RawRecord<'_>) -> anyhow::Result<()> {
        self.decide(record, |decoder| decoder.remains(record))?;

        let counts = self.inherited_until.is_none() && !self.found.contains_key(&record.offset);
        self.mentions += u64::from(counts && self.search.is_some_and(|search| search.is_in_record(record)));
        Ok(())
    }

    fn decide(
        &mut self,
        record: &RawRecord<'_>,
        remains_of: impl Fn(&mut RecordDecoder) -> Option<TableRecord>,
    ) -> anyhow::Result<()> {
        if self.inherited_until.is_some_and(|end| record.offset >= end) {
            return Ok(());
        }
        let has_own_lookups = self.inherited_until.is_none() && self.decoder.source_plan().derived.is_some();
        let recorded = has_own_lookups.then(|| record.headers.last(RecordLookups::HEADER)).flatten();
        let mut remains_with = |lookups: Option<&[u8]>| {
            self.decoder.set_filled_lookups(lookups);
            remains_of(&mut self.decoder)
        };
        let Some(fills) = &mut self.fills else {
            self.found.extend(remains_with(recorded).map(|remains| (record.offset, remains)));
            return Ok(());
        };
        // What is erased already may have belonged to any key, so it tells a search nothing.
        let is_rewrite = self.search.is_none();
        let entries = fills.entries(self.sequence, record.offset)?;
        let filled = entries.iter().find(|entry| entry.is_in_force && (is_rewrite || !entry.lookups.is_empty()));
        let remains = remains_with(filled.map(|entry| &entry.lookups[..]).or(recorded));
        let takes_all = remains.is_some() || is_rewrite && record.is_erased();
        for entry in entries.iter().filter(|entry| !entry.lookups.is_empty()) {
            if takes_all || !entry.is_in_force && remains_with(Some(&entry.lookups)).is_some() {
                fills.mark_found(entry);
            }
        }
        self.found.extend(remains.map(|remains| (record.offset, remains)));
        Ok(())
    }
}

impl RecordVisitor for RecordFinder<'_, '_> {
    fn record(&mut self, source: SourceId, row: &FileRecord<'_>, _: RowOfBlock<'_>) -> anyhow::Result<()> {
        let (_, record) = row.to_raw(self.decoder.plan(), source, |_| 0)?;
        self.schemas.prepare(&mut self.decoder, row, &record)?;
        self.raw(&record)
    }

    fn event(
        &mut self,
        source: SourceId,
        row: &FileRecord<'_>,
        fields: &[DecodedField<'_>],
        _: RowOfBlock<'_>,
    ) -> anyhow::Result<()> {
        let (_, event) = row.to_event(self.decoder.plan(), source, fields, |_| 0)?;
        self.decide(&RawRecord { offset: event.offset, ..RawRecord::default() }, |decoder| {
            decoder.remains_of_event(&event)
        })
    }
}
