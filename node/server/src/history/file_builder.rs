//! Builds one event history file from log records.
//!
//! An *erasure* deletes all data of some keys. Of an erased record, the file stores only the *remains*: its offset and
//! its times.

use std::sync::Arc;

use featuregrid_actors::decode::{RawRecord, RecordDecoder};
use featuregrid_actors::history::{HistorySegment, SegmentStep};
use featuregrid_files::schemas::OfflineSchemas;
use featuregrid_protocol::history::{HistoryFileMetadata, HistoryLink};
use featuregrid_protocol::ids::{Offset, PartitionId};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::PartitionPosition;
use featuregrid_protocol::time::Timestamp;
use parquet::errors::ParquetError;

use super::EventHistoryError;
use super::encoder::EventEncoder;

/// A file being written, under one plan.
pub struct HistoryFileBuilder {
    /// Decodes the records and selects the events that belong in the file.
    segment: HistorySegment,
    encoder: EventEncoder,
    /// A decoder with the erasures that were activated after these records, if there are any.
    eraser: Option<RecordDecoder>,
    /// The size at which the file is closed.
    bytes_max: usize,
    is_open: bool,
    /// The first encoding error, which `finish` returns.
    failed: Option<ParquetError>,
}

/// A finished file, ready for upload.
#[derive(Debug)]
pub struct EncodedHistoryFile {
    pub contents: HistoryFileMetadata,
    pub bytes: Vec<u8>,
}

impl HistoryFileBuilder {
    /// Starts a file at `from`.
    ///
    /// # Errors
    /// The plan lacks the partition's source, or its fields cannot be mapped to columns.
    pub fn new(
        plan: &Arc<Plan>,
        partition: PartitionId,
        from: HistoryLink,
        bytes_max: usize,
    ) -> Result<Self, EventHistoryError> {
        let source = plan.source(partition.source()).ok_or(EventHistoryError::NoSource(partition))?;
        let encoder = EventEncoder::new(source, partition)?;
        let segment = HistorySegment::new(Arc::clone(plan), partition, from);
        Ok(Self { segment, encoder, eraser: None, bytes_max, is_open: true, failed: None })
    }

    /// Excludes the records that are erased under the `later` plan.
    ///
    /// Tables and derived sources (`has_segments`) are exempt, because the erasure itself rewrites their logs in the
    /// object store. For a derived source, the order matters too. The lookups of a record are stored separately and
    /// without a key. So the record must stay until the erasure has used it to find them.
    pub(super) fn apply_erasures(&mut self, later: &Plan) {
        let decoder = self.segment.decoder();
        if later.erasures.last_index() > decoder.plan().index
            && !later.sources.has_segments(decoder.partition().source())
        {
            // Combine the later erasures with the source rules under which these records were written.
            let plan = Arc::new(later.as_under(decoder.plan()));
            self.eraser = Some(RecordDecoder::without_views(plan, decoder.partition(), PartitionPosition::start(0)));
        }
    }

    /// Adds the next record, visible since `applied_at`, and returns whether the file accepts more. A record of a later
    /// day closes the file and is not added.
    pub fn record(&mut self, record: &RawRecord<'_>, applied_at: Timestamp) -> bool {
        let later_remains = self.eraser.as_mut().and_then(|eraser| eraser.erasure_matcher().remains(record));
        let is_erased_later = later_remains.is_some();
        // Even without a later erasure, a new source may find before images of erased keys in its topic.
        let blanked = self.eraser.as_mut().unwrap_or(self.segment.decoder()).erasure_matcher().blanked(record);
        let stored = blanked.as_ref().map_or(*record, |content| record.with_content(content));
        let encoder = &mut self.encoder;
        let failed = &mut self.failed;
        let mut rows_written = 0;
        // The closure is called for each accepted event. One record may contain several.
        let step = self.segment.record(record, applied_at, |event, applied| {
            if failed.is_none() && !is_erased_later {
                *failed = encoder.push(event, applied, rows_written, &stored).err();
                rows_written += 1;
            }
        });

        // An accepted record without a row was erased, either by a later erasure or under the file's own plan. Store
        // its remains instead.
        let is_accepted_without_row = step == SegmentStep::Archived && rows_written == 0;
        if is_accepted_without_row
            && failed.is_none()
            && let Some(remains) = later_remains.or_else(|| self.segment.decoder().erased().cloned())
        {
            *failed = encoder.push_remains(&record.with_content(&remains), self.segment.applied_at()).err();
        }

        self.is_open = step != SegmentStep::NextDay && self.failed.is_none() && self.encoder.bytes() < self.bytes_max;
        self.is_open
    }

    /// Loads the schemas that `record` refers to. Must precede [`Self::record`] if records have schema ids.
    pub fn load_schemas(
        &mut self,
        record: &RawRecord<'_>,
        schemas: &mut OfflineSchemas,
    ) -> Result<(), EventHistoryError> {
        for decoder in [self.segment.decoder()].into_iter().chain(&mut self.eraser) {
            let loaded = decoder.schemas().load(record, |needed| schemas.get(needed));
            loaded.map_err(|error| EventHistoryError::Schema(format!("{error:#}")))?;
        }
        Ok(())
    }

    /// Skips to `next`; the log has no more records before it. `later` is the plan in force there.
    pub fn advance_towards(&mut self, next: Offset, later: &Plan) {
        self.segment.advance_towards(next, later);
    }

    /// The first offset that the file does not cover.
    #[must_use]
    pub fn next(&self) -> Offset {
        self.segment.next()
    }

    /// Whether the file accepts more records.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.is_open
    }

    /// Closes and encodes the file.
    pub fn finish(self) -> Result<EncodedHistoryFile, EventHistoryError> {
        if let Some(error) = self.failed {
            return Err(error.into());
        }
        let contents = self.segment.end();
        Ok(EncodedHistoryFile { contents, bytes: self.encoder.finish(&contents)? })
    }

    /// Encodes a file that marks the offsets up to `to` as lost.
    pub fn missing(self, to: HistoryLink) -> Result<EncodedHistoryFile, EventHistoryError> {
        let contents = HistoryFileMetadata { to, is_missing: true, ..self.segment.end() };
        Ok(EncodedHistoryFile { contents, bytes: self.encoder.finish(&contents)? })
    }
}
