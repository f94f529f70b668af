//! Warns about *staged* records in a copy of a table's history: rows that `featuregrid apply` loaded for a definition
//! change that was still pending. Only the cluster's control log tells whether that change was served or cancelled.

use featuregrid_actors::decode::{DecodedField, RecordHeaders};
use featuregrid_protocol::ids::SourceId;

use super::EventFile;
use super::feed::{EventFeed, InputPiece};
use super::log_record::FileRecord;
use super::visitor::{RecordVisitor, RowOfBlock};
use crate::input::FileRows;

const STAGED_RECORDS: &str = "the rows that an `apply` loaded are included even if it was cancelled; pass the cluster's object store as --events to exclude cancelled changes";

impl<'p> EventFile<'p> {
    /// Like [`Self::read_rows`], for the log records of a table.
    pub fn read_table_log(self, rows: FileRows, feed: &mut EventFeed<'_, 'p>) -> anyhow::Result<()> {
        let path = self.path().to_owned();
        let mut search = StageSearch::default();
        let forward = &mut *feed.send;
        let mut send = |piece: InputPiece<'p>| {
            if let InputPiece::Records(block) = &piece
                && !search.is_found
            {
                // The receiver of the block reports invalid rows.
                _ = block.read(0..block.row_count(), &mut search);
            }
            forward(piece)
        };
        self.read_rows(rows, &mut EventFeed { send: &mut send, schemas: feed.schemas.clone(), ..*feed })?;

        if search.is_found { feed.warn(&path, STAGED_RECORDS.to_owned()) } else { Ok(()) }
    }
}

#[derive(Default)]
struct StageSearch {
    is_found: bool,
}

impl RecordVisitor for StageSearch {
    fn record(&mut self, _: SourceId, record: &FileRecord<'_>, _: RowOfBlock<'_>) -> anyhow::Result<()> {
        self.is_found |= record.headers.iter().any(|(name, _)| name == RecordHeaders::STAGE);
        Ok(())
    }

    fn event(
        &mut self,
        source: SourceId,
        record: &FileRecord<'_>,
        _: &[DecodedField<'_>],
        row: RowOfBlock<'_>,
    ) -> anyhow::Result<()> {
        self.record(source, record, row)
    }
}
