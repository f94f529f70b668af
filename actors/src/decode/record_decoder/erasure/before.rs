//! Removes erased keys from the *before images* of changes (`docs/internals/protocols.md`, section X, rule R8).
//!
//! If an order passes from `u1` to `u2`, the change belongs to `u2`, but has the whole old row of `u1`. Erasing `u1`
//! *blanks* that image: it becomes null, and the rest of the record stays. All methods need the record's schemas.

use std::sync::Arc;

use featuregrid_protocol::erasure::Erasure;
use featuregrid_protocol::table_log::TableRecord;

use super::ErasureMatcher;
use crate::decode::headers::RecordHeaders;
use crate::decode::record::{ParsedRecord, RawRecord};
use crate::decode::record_decoder::erasure_state::precedes;
use crate::decode::record_decoder::row_key::extract_row;
use crate::decode::record_reader::source_of;

impl ErasureMatcher<'_> {
    /// The replacement for a stored record: its [`Self::remains`], if any, with the images of erased keys blanked.
    pub fn replacement(&mut self, record: &RawRecord<'_>) -> Option<TableRecord> {
        match self.remains(record) {
            Some(remains) => self.blanked(&record.with_content(&remains)).or(Some(remains)),
            None => self.blanked(record),
        }
    }

    /// A record of the source's log without the images of erased keys, or `None` if it has none to blank. The version
    /// that a change replaces has an image of its own.
    pub fn blanked(&mut self, record: &RawRecord<'_>) -> Option<TableRecord> {
        if self.reader.before_images.is_none()
            || !self.state.may_be_erased(self.reader, record.offset, record.log_timestamp)
        {
            return None;
        }

        let mut blanked = None;
        if let Some(payload) = self.blanked_if_earlier(record) {
            blanked = Some(TableRecord { payload: Some(payload), ..record.content() });
        }
        if self.kind.row_key().is_some()
            && let Some(mut old) = record.replaced()
            && let Some(payload) = self.blanked_if_earlier(&record.with_content(&old.record))
        {
            old.record.payload = Some(payload);
            let content = blanked.get_or_insert_with(|| record.content());
            content.headers.retain(|(name, _)| name != RecordHeaders::REPLACES);
            content.add_header(RecordHeaders::REPLACES, old.encode());
        }
        blanked
    }

    /// Whether the record has the image of an erased key, even if that image cannot be blanked.
    pub fn has_erased_image(&mut self, record: &RawRecord<'_>) -> bool {
        self.erasure_of_payload_image(record).is_some()
            || record
                .replaced()
                .is_some_and(|old| self.erasure_of_payload_image(&record.with_content(&old.record)).is_some())
    }

    /// Like [`Self::has_erased_image`], for a row that was read from columns. `image` has the fields of the old row.
    pub fn is_erased_image(&mut self, image: &ParsedRecord<'_>) -> bool {
        self.erasure_of_column_image(image).is_some()
    }

    /// Whether an erasure removes this image from a row that was read from columns.
    pub fn blanks_image(&mut self, image: &ParsedRecord<'_>) -> bool {
        self.erasure_of_column_image(image).is_some_and(|erasure| {
            erasure.reach.removes_before(self.reader.source_plan().import_name())
                && precedes(self.reader, &erasure, image)
        })
    }

    /// The erasure of a key in an image that was read from columns.
    fn erasure_of_column_image(&mut self, image: &ParsedRecord<'_>) -> Option<Arc<Erasure>> {
        self.state.filter.as_mut()?.find(&self.reader.plan, self.reader.source_plan(), image, &[]).cloned()
    }

    /// The erasure that blanks the record's image, provided that the record precedes it.
    pub(crate) fn blanking_erasure(&mut self, record: &RawRecord<'_>) -> Option<Arc<Erasure>> {
        let erasure = self.erasure_of_payload_image(record)?;
        erasure.reach.removes_before(self.reader.source_plan().import_name()).then_some(erasure)
    }

    /// The payload without its image, whether or not the image has an erased key.
    pub(crate) fn blanked_payload(&self, record: &RawRecord<'_>) -> Option<Vec<u8>> {
        self.reader.before_images.as_ref()?.blank(&self.reader.extractor, record)
    }

    fn blanked_if_earlier(&mut self, record: &RawRecord<'_>) -> Option<Vec<u8>> {
        let erasure = self.blanking_erasure(record)?;
        // The event time decides for an imported record. A record without one precedes every erasure.
        let mut fields = Vec::new();
        _ = extract_row(&self.reader.extractor, record, &mut fields);
        let event = record.parsed(self.reader.event_time(&fields), &fields);
        if precedes(self.reader, &erasure, &event) { self.blanked_payload(record) } else { None }
    }

    /// The latest erasure of a key in the image that the record's payload contains.
    fn erasure_of_payload_image(&mut self, record: &RawRecord<'_>) -> Option<Arc<Erasure>> {
        let filter = self.state.filter.as_mut()?;
        let reader = &mut *self.reader;
        reader.select_format(record.offset);
        let source = source_of(&reader.plan, reader.partition);

        let mut found = Vec::new();
        reader.before_images.as_mut()?.read(&reader.extractor, record, |fields| {
            found.extend(filter.find(&reader.plan, source, &record.parsed(None, fields), &[]));
        });
        found.into_iter().max_by_key(|erasure| erasure.index).cloned()
    }
}
