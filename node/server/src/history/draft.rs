//! One file of the event history, from its first record to its bytes. Knows no log client and no store.

use std::sync::Arc;

use featuregrid_actors::decode::Record;
use featuregrid_actors::history::{Passage, Step};
use featuregrid_protocol::history::{Contents, Link};
use featuregrid_protocol::ids::{Offset, PartitionId};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::time::Timestamp;
use parquet::errors::ParquetError;

use super::HistoryError;
use super::sheet::Sheet;

/// A file being written, under one plan.
pub struct Draft {
    passage: Passage,
    sheet: Sheet,
    /// It may become so large.
    bytes_max: usize,
    is_open: bool,
    failed: Option<ParquetError>,
}

/// A file as it goes to the store.
#[derive(Debug)]
pub struct Written {
    /// What it says of itself.
    pub contents: Contents,
    /// All of it.
    pub bytes: Vec<u8>,
}

impl Draft {
    /// A file that begins at `from`.
    ///
    /// # Errors
    /// When the plan does not have the partition's source, or its fields make no columns.
    pub fn new(plan: &Arc<Plan>, partition: PartitionId, from: Link, bytes_max: usize) -> Result<Self, HistoryError> {
        let source = plan.source(partition.source()).ok_or(HistoryError::NoSource(partition))?;
        let sheet = Sheet::new(source, partition)?;
        let passage = Passage::new(Arc::clone(plan), partition, from);
        Ok(Self { passage, sheet, bytes_max, is_open: true, failed: None })
    }

    /// Takes the next record, visible since `applied_at`; whether the file takes another. A record of a later day ends it
    /// without being taken.
    pub fn record(&mut self, record: &Record<'_>, applied_at: Timestamp) -> bool {
        let (sheet, failed) = (&mut self.sheet, &mut self.failed);
        let step = self.passage.record(record, applied_at, |event, applied| {
            *failed = sheet.push(event, applied, record.payload.unwrap_or_default()).err();
        });
        self.is_open = step != Step::NextDay && self.failed.is_none() && self.sheet.bytes() < self.bytes_max;
        self.is_open
    }

    /// There is nothing before `next` any more.
    pub fn advance_to(&mut self, next: Offset) {
        self.passage.advance_to(next);
    }

    /// The first offset that is not in it.
    #[must_use]
    pub fn next(&self) -> Offset {
        self.passage.next()
    }

    /// Whether it takes more.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.is_open
    }

    /// The file, ending here.
    ///
    /// # Errors
    /// When it could not be encoded.
    pub fn finish(self) -> Result<Written, HistoryError> {
        if let Some(error) = self.failed {
            return Err(error.into());
        }
        let contents = self.passage.end();
        Ok(Written { contents, bytes: self.sheet.finish(&contents)? })
    }

    /// A file that says that its interval is lost, up to `to`.
    ///
    /// # Errors
    /// When it could not be encoded.
    pub fn missing(self, to: Link) -> Result<Written, HistoryError> {
        let contents = Contents { to, is_missing: true, ..self.passage.end() };
        Ok(Written { contents, bytes: self.sheet.finish(&contents)? })
    }
}
