//! Decodes a block of records on a worker thread, before the preceding blocks have been processed.
//!
//! The results are only drafts, because offsets and lateness can depend on earlier records. `sink` later accepts the
//! drafts in input order, and decodes a record again if its draft is missing or unusable.

use featuregrid_actors::decode::DecodedField;
use featuregrid_actors::training::{DraftBatch, RecordDrafter, RecordOrigin};
use featuregrid_files::event_files::{FileRecord, RecordBlock, RecordVisitor, RowOfBlock, SharedSchemas};
use featuregrid_protocol::ids::{PartitionId, SourceId};
use featuregrid_protocol::plan::Plan;

pub(super) fn draft(plan: &Plan, drafter: &mut RecordDrafter, block: &RecordBlock<'_>) -> DraftBatch {
    drafter.set_order(block.order);
    // An error is ignored here. The remaining rows get no drafts, so the error recurs when they are decoded in order.
    let _ = block.read(0..block.row_count(), &mut DraftDecoder { plan, drafter, schemas: &block.schemas });
    drafter.finish()
}

struct DraftDecoder<'a> {
    plan: &'a Plan,
    drafter: &'a mut RecordDrafter,
    schemas: &'a SharedSchemas,
}

impl RecordVisitor for DraftDecoder<'_> {
    fn record(&mut self, default_source: SourceId, record: &FileRecord<'_>, row: RowOfBlock<'_>) -> anyhow::Result<()> {
        // A draft cannot hold an arrival.
        if record.arrival.is_some() {
            return Ok(());
        }
        // A record without an offset gets the placeholder 0, because the preceding records are not counted yet.
        let (partition, raw) = record.to_raw(self.plan, record.source(self.plan, default_source)?, |_| 0)?;
        if let Some(decoder) = self.drafter.decoder_mut(partition) {
            self.schemas.prepare(decoder, record, &raw)?;
        }
        self.drafter.record(origin(partition, record, row), &raw);
        Ok(())
    }

    #[inline]
    fn event(
        &mut self,
        source: SourceId,
        record: &FileRecord<'_>,
        fields: &[DecodedField<'_>],
        row: RowOfBlock<'_>,
    ) -> anyhow::Result<()> {
        if record.arrival.is_some() {
            return Ok(());
        }
        let (partition, event) = record.to_event(self.plan, source, fields, |_| 0)?;
        self.drafter.event(origin(partition, record, row), &event);
        Ok(())
    }
}

fn origin(partition: PartitionId, record: &FileRecord<'_>, row: RowOfBlock<'_>) -> RecordOrigin {
    RecordOrigin { item: row.index, partition, has_offset: record.offset.is_some(), applied_at: record.applied_at }
}
