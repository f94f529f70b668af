//! Loads the schemas that a record names into its decoder. That is a step before decoding, so a caller that has to
//! wait for a schema has not moved past the record.

use std::sync::Arc;

use featuregrid_protocol::ids::Offset;
use featuregrid_protocol::schema::{ParsedSchema, SchemaId, SchemaSubject};

use super::RecordDecoder;
use super::kind_state::KindState;
use crate::decode::formats::FormatDecoder;
use crate::decode::record::RawRecord;
use crate::decode::record_reader::RecordReader;
use crate::schemas::NeededSchema;

/// Prepares a decoder for the schemas and the format of its next record.
#[derive(Debug)]
pub struct SchemaLoader<'d> {
    reader: &'d mut RecordReader,
    kind: &'d KindState,
    /// The decoder ignores records before this offset, so they need no schemas.
    next: Offset,
    /// The decoder of the views that a running backfill builds, which parses the same records.
    prepared: Option<&'d mut RecordDecoder>,
}

impl RecordDecoder {
    #[inline]
    #[must_use]
    pub fn schemas(&mut self) -> SchemaLoader<'_> {
        SchemaLoader {
            reader: &mut self.reader,
            kind: &self.kind,
            next: self.chunk.position.next,
            prepared: self.prepared.as_deref_mut(),
        }
    }

    /// The schema of the last payload, if no earlier payload used it.
    #[inline]
    #[must_use]
    pub fn new_schema(&self) -> Option<(SchemaId, &ParsedSchema)> {
        let Some(FormatDecoder::Binary(decoder)) = &self.reader.extractor.format else { return None };
        decoder.new_schema()
    }
}

impl SchemaLoader<'_> {
    /// Loads the record's missing schemas through `get`. Call this before [`RecordDecoder::record`] if the source uses
    /// a schema registry, because a schema that is not loaded is treated as unknown.
    #[inline]
    pub fn load<E>(
        &mut self,
        record: &RawRecord<'_>,
        mut get: impl FnMut(&NeededSchema) -> Result<Arc<ParsedSchema>, E>,
    ) -> Result<(), E> {
        self.reader.select_format(record.offset);
        while let Some(needed) = self.missing(record) {
            self.add(needed.id, get(&needed)?);
        }
        Ok(())
    }

    /// A schema of the record's payload or key that is not loaded.
    #[inline]
    #[must_use]
    pub fn missing(&mut self, record: &RawRecord<'_>) -> Option<NeededSchema> {
        let Some(FormatDecoder::Binary(decoder)) = &self.reader.extractor.format else { return None };
        if record.offset < self.next {
            return None;
        }

        // With `row_key` (change data capture), a record also carries the one that it replaces, which may have another
        // schema.
        let missing_in_replaced = || {
            let KindState::ChangingRows(_) = self.kind else { return None };
            let replaced = record.replaced()?;
            decoder.missing(&RawRecord::from(&replaced.record))
        };
        let Some((id, is_key)) = decoder.missing(record).or_else(missing_in_replaced) else {
            return self.prepared.as_mut()?.schemas().missing(record);
        };

        let source = self.reader.source_plan();
        Some(NeededSchema {
            source: self.reader.partition.source(),
            id,
            subject: SchemaSubject { topic: source.topic.clone(), is_key },
            level: source.level,
            logged_at: Some(record.log_timestamp),
        })
    }

    pub fn add(&mut self, id: SchemaId, schema: Arc<ParsedSchema>) {
        if let Some(prepared) = &mut self.prepared {
            prepared.schemas().add(id, Arc::clone(&schema));
        }
        if let Some(unchanged) = &mut self.reader.extractor.unchanged
            && let Some(FormatDecoder::Binary(decoder)) = &mut unchanged.finder.format
        {
            decoder.load(id, Arc::clone(&schema));
        }
        if let Some(FormatDecoder::Binary(decoder)) = &mut self.reader.extractor.format {
            decoder.load(id, schema);
        }
    }

    /// With `is_json`, reads the next payloads as JSON regardless of the source's format, which event files may need.
    /// Otherwise restores the source's format.
    pub fn set_json_payloads(&mut self, is_json: bool) {
        if let Some(unchanged) = &mut self.reader.extractor.unchanged {
            unchanged.finder.set_json_payloads(is_json);
        }
        if is_json {
            // An extractor without a format decoder reads JSON.
            self.reader.extractor.format = None;
        } else if self.reader.extractor.format.is_none() {
            self.reader.extractor.format = FormatDecoder::new(self.reader.source_plan());
        }
    }
}
