//! The receiver of the records of a block.

use featuregrid_actors::decode::DecodedField;
use featuregrid_protocol::ids::SourceId;

use super::log_record::FileRecord;
use crate::input::RowLocation;

#[derive(Clone, Copy)]
pub struct RowOfBlock<'a> {
    pub index: usize,
    pub at: &'a RowLocation<'a>,
}

pub trait RecordVisitor {
    /// Receives a record with a payload. The record belongs to the `default` source unless it names another.
    fn record(&mut self, default: SourceId, record: &FileRecord<'_>, row: RowOfBlock<'_>) -> anyhow::Result<()>;

    /// Receives a record whose fields were already read from columns, so that it has no payload.
    fn event(
        &mut self,
        source: SourceId,
        record: &FileRecord<'_>,
        fields: &[DecodedField<'_>],
        row: RowOfBlock<'_>,
    ) -> anyhow::Result<()>;
}
