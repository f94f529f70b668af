//! Keeps *before images*, such as Debezium's `before`, out of a table log: all of them with `keep_before: false`, and
//! otherwise those of erased keys (`docs/internals/protocols.md`, section X, rule R8).

use std::sync::Arc;

use featuregrid_protocol::erasure::Erasure;
use featuregrid_protocol::table_log::TableRecord;

use super::table_of;
use super::topic_decoder::TopicDecoder;
use super::trial::VersionDecoder;
use crate::decode::RawRecord;

impl VersionDecoder {
    /// The erasure that blanks the record's image, provided that the record precedes it.
    pub(super) fn blanking_erasure(&mut self, record: &TableRecord) -> Option<Arc<Erasure>> {
        let raw = self.at_next_offset(record);
        self.decoder.erasure_matcher().blanking_erasure(&raw)
    }

    /// Sets the record's image to null.
    pub(super) fn blank(&mut self, record: &mut TableRecord) {
        if let Some(payload) = self.decoder.erasure_matcher().blanked_payload(&RawRecord::from(&*record)) {
            record.payload = Some(payload);
        }
    }
}

impl TopicDecoder {
    /// Blanks the image in the `copy` of a topic's record if it must not be stored. The schemas must be loaded.
    pub(super) fn blank_unwanted_image(&mut self, partition: u32, record: &RawRecord<'_>, copy: &mut TableRecord) {
        let is_unwanted = !table_of(self.versions.decoder.source_plan()).keeps_before
            || self.versions.blanking_erasure(copy).is_some_and(|erasure| self.precedes(&erasure, partition, record));
        if is_unwanted {
            self.versions.blank(copy);
        }
    }
}
