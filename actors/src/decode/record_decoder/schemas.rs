//! Loads the schemas that a record names into its decoder. That is a step before decoding, so a caller that has to
//! wait for a schema has not moved past the record.

use std::sync::Arc;

use featuregrid_protocol::plan::RecordFormat;
use featuregrid_protocol::schema::{ParsedSchema, SchemaId};

use super::{RawRecord, RecordDecoder};
use crate::decode::formats::FormatDecoder;
use crate::schemas::NeededSchema;

impl RecordDecoder {
    /// Must precede [`Self::record`] if the source takes schemas from a registry: a schema that is not loaded counts
    /// as unknown.
    #[inline]
    pub fn load_schemas<E>(
        &mut self,
        record: &RawRecord<'_>,
        mut get: impl FnMut(NeededSchema) -> Result<Arc<ParsedSchema>, E>,
    ) -> Result<(), E> {
        while let Some(needed) = self.missing_schema(record) {
            self.add_schema(needed.id, get(needed)?);
        }
        Ok(())
    }

    /// A schema of the record's payload or key that is not loaded.
    #[inline]
    #[must_use]
    pub fn missing_schema(&self, record: &RawRecord<'_>) -> Option<NeededSchema> {
        let Some(FormatDecoder::Binary(decoder)) = &self.extractor.format else { return None };
        let id = decoder.missing(record).filter(|_| record.offset >= self.position.next)?;
        Some(NeededSchema { source: self.partition.source(), id, logged_at: Some(record.log_timestamp) })
    }

    pub fn add_schema(&mut self, id: SchemaId, schema: Arc<ParsedSchema>) {
        if let Some(FormatDecoder::Binary(decoder)) = &mut self.extractor.format {
            decoder.load(id, schema);
        }
    }

    pub(in crate::decode) fn payload_format(&self) -> &RecordFormat {
        if self.extractor.format.is_some() { &self.source_plan().format } else { &RecordFormat::Json }
    }

    /// Selects whether the next payloads are JSON whatever the source's format is, as the events in a file may be.
    pub fn set_json_payloads(&mut self, is_json: bool) {
        if is_json {
            self.extractor.format = None;
        } else if self.extractor.format.is_none() {
            self.extractor.format = FormatDecoder::new(self.source_plan());
        }
    }
}
