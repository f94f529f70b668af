//! Loads the schemas that a record names into its decoder. That is a step before decoding, so a caller that has to
//! wait for a schema has not moved past the record.

use std::sync::Arc;

use featuregrid_protocol::schema::{ParsedSchema, SchemaId, SchemaSubject};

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
        mut get: impl FnMut(&NeededSchema) -> Result<Arc<ParsedSchema>, E>,
    ) -> Result<(), E> {
        while let Some(needed) = self.missing_schema(record) {
            self.add_schema(needed.id, get(&needed)?);
        }
        Ok(())
    }

    /// A schema of the record's payload or key that is not loaded.
    #[inline]
    #[must_use]
    pub fn missing_schema(&self, record: &RawRecord<'_>) -> Option<NeededSchema> {
        let Some(FormatDecoder::Binary(decoder)) = &self.extractor.format else { return None };
        if record.offset < self.position.next {
            return None;
        }
        let Some((id, is_key)) = decoder.missing(record) else { return self.prepared.as_ref()?.missing_schema(record) };
        let source = self.source_plan();
        Some(NeededSchema {
            source: self.partition.source(),
            id,
            subject: SchemaSubject { topic: source.topic.clone(), is_key },
            level: source.level,
            logged_at: Some(record.log_timestamp),
        })
    }

    /// The schema of the last payload, if no earlier one had it.
    #[inline]
    #[must_use]
    pub fn new_schema(&self) -> Option<(SchemaId, &ParsedSchema)> {
        let Some(FormatDecoder::Binary(decoder)) = &self.extractor.format else { return None };
        decoder.new_schema()
    }

    pub fn add_schema(&mut self, id: SchemaId, schema: Arc<ParsedSchema>) {
        if let Some(prepared) = &mut self.prepared {
            prepared.add_schema(id, Arc::clone(&schema));
        }
        if let Some(FormatDecoder::Binary(decoder)) = &mut self.extractor.format {
            decoder.load(id, schema);
        }
    }

    /// `None` for JSON payloads.
    pub(in crate::decode) fn format_decoder(&self) -> Option<&FormatDecoder> {
        self.extractor.format.as_ref()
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
