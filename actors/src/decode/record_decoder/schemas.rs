//! Loads the schemas that a record names into its decoder. That is a step before decoding, so a caller that has to
//! wait for a schema has not moved past the record.

use std::sync::Arc;

use featuregrid_protocol::ids::Offset;
use featuregrid_protocol::plan::{EarlierFormat, SourcePlan};
use featuregrid_protocol::schema::{ParsedSchema, SchemaId, SchemaSubject};

use super::{FieldExtractor, RawRecord, RecordDecoder, source_of};
use crate::decode::formats::FormatDecoder;
use crate::schemas::NeededSchema;

impl RecordDecoder {
    /// Loads the record's missing schemas through `get`. Call this before [`Self::record`] if the source uses a schema
    /// registry, because a schema that is not loaded is treated as unknown.
    #[inline]
    pub fn load_schemas<E>(
        &mut self,
        record: &RawRecord<'_>,
        mut get: impl FnMut(&NeededSchema) -> Result<Arc<ParsedSchema>, E>,
    ) -> Result<(), E> {
        self.select_format(record.offset);
        while let Some(needed) = self.missing_schema(record) {
            self.add_schema(needed.id, get(&needed)?);
        }
        Ok(())
    }

    /// Switches to the record format that was in force at `offset`. A training set reads the whole history under one
    /// plan, but needs the columns or schemas that each record was written with.
    #[inline]
    pub(super) fn select_format(&mut self, offset: Offset) {
        if !self.format_offsets.contains(&offset) {
            self.change_format(offset);
        }
    }

    #[cold]
    fn change_format(&mut self, offset: Offset) {
        let earlier = &source_of(&self.plan, self.plan.sources.root_partition(self.partition)).past.earlier_formats;
        let end = |old: &EarlierFormat| old.ends.get(&self.partition.number()).copied().unwrap_or(0);
        let (passed, remaining) = earlier.split_at(earlier.partition_point(|old| end(old) <= offset));
        self.format_offsets = passed.last().map_or(0, end)..remaining.first().map_or(Offset::MAX, end);

        if !earlier.is_empty() {
            let source = source_of(&self.plan, self.partition);
            let format = remaining.first().map_or(&source.format, |old| &old.format).clone();
            self.extractor = FieldExtractor::new(&SourcePlan { format, ..source.clone() }, self.partition);
        }
    }

    /// A schema of the record's payload or key that is not loaded.
    #[inline]
    #[must_use]
    pub fn missing_schema(&self, record: &RawRecord<'_>) -> Option<NeededSchema> {
        let Some(FormatDecoder::Binary(decoder)) = &self.extractor.format else { return None };
        if record.offset < self.position.next {
            return None;
        }

        // A change of a row also carries the record that it replaces, which may have another schema.
        let missing_in_replaced = || {
            let replaced = self.row_key.as_ref().and_then(|_| record.replaced())?;
            decoder.missing(&RawRecord::from(&replaced.record))
        };
        let Some((id, is_key)) = decoder.missing(record).or_else(missing_in_replaced) else {
            return self.prepared.as_ref()?.missing_schema(record);
        };

        let source = self.source_plan();
        Some(NeededSchema {
            source: self.partition.source(),
            id,
            subject: SchemaSubject { topic: source.topic.clone(), is_key },
            level: source.level,
            logged_at: Some(record.log_timestamp),
        })
    }

    /// The schema of the last payload, if no earlier payload used it.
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

    /// The decoder of the payload format, or `None` for JSON.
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
