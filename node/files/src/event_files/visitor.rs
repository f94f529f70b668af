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
    /// A record with its payload. It is of the `default` source unless it names one.
    fn record(&mut self, default: SourceId, record: &FileRecord<'_>, row: RowOfBlock<'_>) -> anyhow::Result<()>;

    /// A record with a value for each slot of its source.
    fn event(
        &mut self,
        source: SourceId,
        record: &FileRecord<'_>,
        fields: &[DecodedField<'_>],
        row: RowOfBlock<'_>,
    ) -> anyhow::Result<()>;
}
