//! The I/O interface of a table loader: its source, the table log, the replicas and an external sort. All calls block.
//!
//! The *table log* is the loader's copy of the source in the object store, from which all nodes build the table. The
//! log consists of *segments*, each named by its first offset.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use featuregrid_protocol::derived::RecordPlace;
use featuregrid_protocol::diagnostics::quotation::{InputQuotation, QuotingMessage};
use featuregrid_protocol::ids::{Offset, TopicId};
use featuregrid_protocol::key::KeyHash;
use featuregrid_protocol::position::RecordFingerprint;
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::schema::ParsedSchema;
use featuregrid_protocol::table_log::{TableRecord, TableSegment};
use featuregrid_protocol::time::{Span, Timestamp};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::decode::RawRecord;
use crate::listing::{FolderListing, SourceFile};
use crate::schemas::NeededSchema;
use crate::shard::{StoredKey, StoredRow};

/// Offsets by partition number.
pub type TopicOffsets = BTreeMap<u32, Offset>;
/// By partition number, a fingerprint of the last record that was read, where it is known.
pub type TopicFingerprints = BTreeMap<u32, RecordFingerprint>;

#[derive(Clone, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
pub enum LoadError {
    /// Something is missing or does not answer.
    #[error("{0}")]
    Waiting(String),
    /// The source is there, but must not be loaded as it is.
    #[error("{0}")]
    Refused(QuotingMessage),
    /// The records at the loader's position were deleted from the topic, or replaced by others.
    #[error("the topic has lost records")]
    RecordsLost,
    /// The loader was stopped, or is not the only one, or its source changed while it was read.
    #[error("the load was interrupted")]
    Interrupted,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicState {
    pub id: TopicId,
    /// The end offset of each partition.
    pub ends: TopicOffsets,
    /// For a compacted topic, `delete.retention.ms`.
    pub tombstone_retention: Option<Span>,
    /// Whether `cleanup.policy` has `delete`.
    pub has_retention: bool,
}

impl TopicState {
    /// Whether each partition ends at or after its offset.
    pub(super) fn reaches(&self, offsets: &TopicOffsets) -> bool {
        offsets.iter().all(|(partition, offset)| self.ends.get(partition).is_some_and(|end| offset <= end))
    }
}

/// The properties of a file that its reader found, apart from the rows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FileShape {
    /// The declared columns that no row has, as indexes into `SourcePlan::columns`.
    pub lacking: Vec<u16>,
    /// The rows that lack any declared column.
    pub incomplete_rows: u64,
    /// The file's columns, for error messages. Without a header, these are the cells of its first row.
    pub found: InputQuotation,
    /// Whether the file lists its columns, unlike JSON.
    pub has_schema: bool,
    /// Whether the last line has a line terminator; `None` if the file has no lines.
    pub has_line_end: Option<bool>,
    /// Whether the file is CSV with backslashes that may or may not be escapes.
    pub has_unclear_backslashes: bool,
    /// Whether a CSV row has a value directly after the last named column, as an unquoted separator would cause.
    pub has_spilled_cell: bool,
    /// A warning for each nested path whose value a row has under a similar name, which is not read, and for each
    /// column whose zone or lists are in doubt.
    pub unread_names: Vec<String>,
}

/// A stable sort by a numeric key, for items that need not fit into memory.
pub trait RecordSort {
    /// # Errors
    /// [`LoadError::Waiting`] for disk space.
    fn push(&mut self, order: u64, item: &[u8]) -> Result<(), LoadError>;

    /// Calls `take` with each sort key and item, in ascending order.
    ///
    /// # Errors
    /// The first error that `take` returns.
    fn finish(self, take: impl FnMut(u64, &[u8]) -> Result<(), LoadError>) -> Result<(), LoadError>;
}

impl RecordSort for Vec<(u64, Vec<u8>)> {
    fn push(&mut self, order: u64, item: &[u8]) -> Result<(), LoadError> {
        Self::push(self, (order, item.to_vec()));
        Ok(())
    }

    fn finish(mut self, mut take: impl FnMut(u64, &[u8]) -> Result<(), LoadError>) -> Result<(), LoadError> {
        self.sort_by_key(|(order, _)| *order);
        self.iter().try_for_each(|(order, item)| take(*order, item))
    }
}

#[expect(clippy::missing_errors_doc, reason = "each method can return every error")]
pub trait LoaderPorts {
    type Sort: RecordSort;

    fn now(&self) -> Timestamp;

    fn pause(&self, span: Span) -> Result<(), LoadError>;

    /// Creates an empty sort.
    fn sort(&self) -> Result<Self::Sort, LoadError>;

    /// Creates a segment and returns `None`. If one with its name exists, returns the end offset of that segment
    /// instead.
    fn append(&self, segment: &TableSegment) -> Result<Option<Offset>, LoadError>;

    /// The keys of the table's rows in a key range, in ascending order, from a replica that has applied the table log
    /// up to `end`.
    fn stored_keys(&self, range: RangeId, end: Offset) -> Result<Vec<StoredKey>, LoadError>;

    /// The current rows with these hashes, from replicas that have reached `end`.
    fn stored_records(&self, hashes: &[KeyHash], end: Offset) -> Result<Vec<StoredRow>, LoadError>;

    /// Calls `take` with the records of the table log that were accepted when they were written, and are not erased.
    /// The timestamp of a place is the time of the load. Returns a description of the gap if some records are lost.
    fn read_log(
        &self,
        offsets: Range<Offset>,
        take: &mut dyn FnMut(RecordPlace, TableRecord) -> Result<(), LoadError>,
    ) -> Result<Option<String>, LoadError>;

    fn schema(&self, needed: &NeededSchema) -> Result<Arc<ParsedSchema>, LoadError>;

    fn topic(&self) -> Result<TopicState, LoadError>;

    /// The first offset of each partition. Also makes the next call of [`Self::topic`] return current settings, which
    /// may otherwise be minutes old.
    fn earliest_offsets(&self) -> Result<TopicOffsets, LoadError>;

    /// Calls `take` with each record between the offsets, and the number of its partition. `last` has the fingerprints
    /// of the records just before `from`. If the topic now has other records there, the call fails with
    /// [`LoadError::RecordsLost`].
    fn read_topic(
        &self,
        from: &TopicOffsets,
        last: &TopicFingerprints,
        until: &TopicOffsets,
        take: &mut dyn FnMut(u32, &RawRecord<'_>) -> Result<(), LoadError>,
    ) -> Result<(), LoadError>;

    fn files(&self) -> Result<FolderListing, LoadError>;

    /// Calls `take` with each row, as a record whose payload is a JSON object.
    fn read_file(
        &self,
        file: &SourceFile,
        take: &mut dyn FnMut(TableRecord) -> Result<(), LoadError>,
    ) -> Result<FileShape, LoadError>;
}
