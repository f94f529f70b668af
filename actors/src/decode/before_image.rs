//! Reads and removes the *before image* of a change: the old row that change data capture sends beside the new one,
//! such as Debezium's `before` (`docs/internals/protocols.md`, section X, rule R8).

use featuregrid_protocol::ids::PartitionId;
use featuregrid_protocol::plan::{PathStep, SourcePlan};

use super::extract::FieldExtractor;
use super::field::DecodedField;
use super::formats::FormatDecoder;
use super::json::blank::blank_member;
use super::record::RawRecord;

/// The methods take the `main` extractor of the source, which has the record's format and schemas.
#[derive(Debug)]
pub(super) struct BeforeImages {
    paths: Vec<Vec<PathStep>>,
    /// The source with its paths moved into the image, and an extractor for that source.
    source: SourcePlan,
    extractor: FieldExtractor,
}

impl BeforeImages {
    /// Returns `None` if no path of the source suggests an envelope.
    pub(super) fn new(source: &SourcePlan, partition: PartitionId) -> Option<Box<Self>> {
        let paths = source.before_images();
        if paths.is_empty() {
            return None;
        }
        let source = source.reading_before();
        Some(Box::new(Self { paths, extractor: FieldExtractor::new(&source, partition), source }))
    }

    /// Visits the fields of the old row, in the source's slots: not at all without an image, and for each event with
    /// `explode`.
    pub(super) fn read(
        &mut self,
        main: &FieldExtractor,
        record: &RawRecord<'_>,
        mut visit: impl FnMut(&[DecodedField<'_>]),
    ) {
        self.adopt_format(main, record);
        let is_image = |field: &DecodedField<'_>| !matches!(field, DecodedField::Missing | DecodedField::Null);
        let rows = if self.extractor.explodes() { self.extractor.rows(record).ok() } else { None };

        let mut fields = Vec::new();
        let rows = rows.as_ref().filter(|rows| rows.len() > 0);
        for row in 0..rows.map_or(1, |rows| rows.len()) {
            if let Some(rows) = rows {
                rows.load(row, &mut fields);
            } else if self.extractor.payload(record, &mut fields).is_err() {
                return;
            }
            if fields[main.slots..].iter().any(is_image) {
                self.extractor.complete(record, &mut fields);
                visit(&fields);
            }
        }
    }

    fn adopt_format(&mut self, main: &FieldExtractor, record: &RawRecord<'_>) {
        // An imported file may have JSON payloads, whatever the format of its source.
        if main.format.is_some() != self.extractor.format.is_some() {
            self.extractor.format = main.format.as_ref().and_then(|_| FormatDecoder::new(&self.source));
        }
        if let Some(FormatDecoder::Binary(decoder)) = &mut self.extractor.format
            && let Some(FormatDecoder::Binary(loaded)) = &main.format
        {
            decoder.load_from(loaded, record);
        }
    }

    /// The payload with null in place of its image, or `None` if it has no image that can be removed.
    pub(super) fn blank(&self, main: &FieldExtractor, record: &RawRecord<'_>) -> Option<Vec<u8>> {
        let mut blanked: Option<Vec<u8>> = None;
        for path in &self.paths {
            let payload = blanked.as_deref().or(record.payload)?;
            let next = match &main.format {
                None => blank_member(payload, path),
                Some(FormatDecoder::Binary(decoder)) => decoder.blank_member(payload, record.headers, path),
                Some(FormatDecoder::Textual(_)) => None,
            };
            blanked = next.or(blanked);
        }
        blanked
    }
}
