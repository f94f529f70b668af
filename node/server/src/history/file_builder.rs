//! Builds one event history file from log records.

use std::sync::Arc;

use featuregrid_actors::decode::RawRecord;
use featuregrid_actors::history::{HistorySegment, SegmentStep};
use featuregrid_files::schemas::OfflineSchemas;
use featuregrid_protocol::history::{HistoryFileMetadata, HistoryLink};
use featuregrid_protocol::ids::{Offset, PartitionId};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::time::Timestamp;
use parquet::errors::ParquetError;

use super::EventHistoryError;
use super::encoder::EventEncoder;

/// A file being written, under one plan.
pub struct HistoryFileBuilder {
    passage: HistorySegment,
    encoder: EventEncoder,
    /// The size at which the file is closed.
    bytes_max: usize,
    is_open: bool,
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
        let passage = HistorySegment::new(Arc::clone(plan), partition, from);
        Ok(Self { passage, encoder, bytes_max, is_open: true, failed: None })
    }

    /// Adds the next record, visible since `applied_at`, and returns whether the file accepts more. A record of a later
    /// day closes the file and is not added.
    pub fn record(&mut self, record: &RawRecord<'_>, applied_at: Timestamp) -> bool {
        let encoder = &mut self.encoder;
        let failed = &mut self.failed;
        let mut row = 0;
        let step = self.passage.record(record, applied_at, |event, applied| {
            if failed.is_none() {
                *failed = encoder.push(event, applied, row, record).err();
            }
            row += 1;
        });
        self.is_open = step != SegmentStep::NextDay && self.failed.is_none() && self.encoder.bytes() < self.bytes_max;
        self.is_open
    }

    /// Must precede [`Self::record`] if records have schema ids.
    pub fn load_schemas(
        &mut self,
        record: &RawRecord<'_>,
        schemas: &mut OfflineSchemas,
    ) -> Result<(), EventHistoryError> {
        let loaded = self.passage.decoder().load_schemas(record, |needed| schemas.get(needed));
        loaded.map_err(|error| EventHistoryError::Schema(format!("{error:#}")))
    }

    /// Skips to `next`; the log has no more records before it. `later` is the plan in force there.
    pub fn advance_towards(&mut self, next: Offset, later: &Plan) {
        self.passage.advance_towards(next, later);
    }

    /// The first offset that the file does not cover.
    #[must_use]
    pub fn next(&self) -> Offset {
        self.passage.next()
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
        let contents = self.passage.end();
        Ok(EncodedHistoryFile { contents, bytes: self.encoder.finish(&contents)? })
    }

    /// Encodes a file that marks the offsets up to `to` as lost.
    pub fn missing(self, to: HistoryLink) -> Result<EncodedHistoryFile, EventHistoryError> {
        let contents = HistoryFileMetadata { to, is_missing: true, ..self.passage.end() };
        Ok(EncodedHistoryFile { contents, bytes: self.encoder.finish(&contents)? })
    }
}
