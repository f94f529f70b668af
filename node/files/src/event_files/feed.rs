//! The messages from the thread that reads event files to the threads that decode them.

use std::ops::Range;
use std::path::{Path, PathBuf};

use featuregrid_actors::training::{EventOrder, PartitionStart, TrainingMode};
use featuregrid_protocol::ids::{Offset, PartitionId, SourceId};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::time::Timestamp;
use serde::{Deserialize, Serialize};

use super::block::{BlockRows, RecordBlock, SharedSchemas};
use crate::input::TableNotation;

pub enum InputPiece<'p> {
    /// The order of the records that follow.
    Order(EventOrder),
    /// Declares a partition, so that offset tokens may name it even if it has no records, and optionally where it
    /// starts.
    Partition(PartitionId, Option<PartitionStart>),
    /// The input lacks events of this source, of which none is newer than this time.
    Missing(SourceId, Timestamp),
    LeftOut(LeftOutOfFile),
    Warning {
        path: PathBuf,
        text: String,
    },
    Records(Box<RecordBlock<'p>>),
}

/// The records that a history file lacks, because they were late or dead letters.
#[derive(Clone, Debug)]
pub struct LeftOutOfFile {
    pub partition: PartitionId,
    /// The offsets that the file covers.
    pub offsets: Range<Offset>,
    pub records: LeftOutRecords,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LeftOutRecords {
    pub late: u64,
    /// The dead letters of other reasons.
    pub unusable: u64,
}

/// The reading options, and the receiver of the pieces. The methods fail when the pieces are no longer consumed.
pub struct EventFeed<'a, 'p> {
    pub plan: &'p Plan,
    pub mode: TrainingMode,
    /// Whether the rows of CSV and Parquet files also include the columns that no field needs.
    pub reads_all_columns: bool,
    /// The order of events that the user requested; `None` selects the default for each file.
    pub order: Option<EventOrder>,
    pub notation: &'a TableNotation,
    pub schemas: SharedSchemas,
    pub send: &'a mut dyn FnMut(InputPiece<'p>) -> anyhow::Result<()>,
}

impl<'p> EventFeed<'_, 'p> {
    /// Sets and returns the order of the next file. `is_unordered` holds for tabular files without offsets. By default,
    /// their events are ordered by time if the mode (`AsHappened`) ignores when events arrived.
    pub fn begin_file(&mut self, is_unordered: bool) -> anyhow::Result<EventOrder> {
        let by_time = is_unordered && self.mode == TrainingMode::AsHappened;
        let order = self.order.unwrap_or(if by_time { EventOrder::Time } else { EventOrder::Arrival });
        (self.send)(InputPiece::Order(order))?;
        Ok(order)
    }

    pub fn register_partition(&mut self, partition: PartitionId) -> anyhow::Result<()> {
        (self.send)(InputPiece::Partition(partition, None))
    }

    pub fn start_partition(&mut self, partition: PartitionId, start: PartitionStart) -> anyhow::Result<()> {
        (self.send)(InputPiece::Partition(partition, Some(start)))
    }

    pub fn missing(&mut self, source: SourceId, newest: Timestamp) -> anyhow::Result<()> {
        (self.send)(InputPiece::Missing(source, newest))
    }

    pub fn left_out(&mut self, file: LeftOutOfFile) -> anyhow::Result<()> {
        (self.send)(InputPiece::LeftOut(file))
    }

    pub fn warn(&mut self, path: &Path, text: String) -> anyhow::Result<()> {
        (self.send)(InputPiece::Warning { path: path.to_owned(), text })
    }

    /// Sends a block of rows. `order` is the order of the file that they come from.
    pub fn records(&mut self, rows: BlockRows<'p>, order: EventOrder) -> anyhow::Result<()> {
        (self.send)(InputPiece::Records(Box::new(RecordBlock { rows, order, schemas: self.schemas.clone() })))
    }
}
