//! Decodes the records of a table's topic, and skips those that were written before an erasure of their key (trace X5
//! in `docs/internals/protocols.md`).

use std::sync::Arc;

use featuregrid_protocol::erasure::Erasure;
use featuregrid_protocol::ids::{SourceId, TopicId};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::time::Timestamp;

use super::ports::{LoadError, LoaderPorts};
use super::spool::{CarriedValues, ErasureLink, RowEffect, SpooledRecord, deletion};
use super::trial::{VersionDecoder, skips_erased};
use crate::decode::{RawRecord, RecordHeaders};

pub(super) struct TopicDecoder {
    pub(super) versions: VersionDecoder,
    source: SourceId,
    topic: TopicId,
    /// With `row_key`, the name of the header in which the placeholder of an erased record stores its row key.
    pub(super) row_header: Option<String>,
    /// Whether a record has changed the key of its row, although no delete was published for the old key.
    pub(super) has_implied_deletes: bool,
}

impl TopicDecoder {
    pub(super) fn new(plan: &Arc<Plan>, source: SourceId, topic: TopicId, now: Timestamp) -> Self {
        let with_row_key = plan.source(source).filter(|source| source.has_row_key());
        let row_header = with_row_key.map(|source| [RecordHeaders::ERASED_ROW_PREFIX, &source.name].concat());
        let versions = VersionDecoder::new(plan, source, now);
        Self { versions, source, topic, row_header, has_implied_deletes: false }
    }

    /// Decodes a record into the changes that it makes: its own row, preceded by a delete if the row's key has changed.
    pub(super) fn decode(
        &mut self,
        ports: &impl LoaderPorts,
        partition: u32,
        record: &RawRecord<'_>,
    ) -> Result<Vec<SpooledRecord>, LoadError> {
        let row = self.decode_row(ports, partition, record)?;
        let Some(deletes) = record.update_as_deletes(self.versions.decoder.source_plan()) else {
            return Ok(Vec::from_iter(row));
        };

        // Only the problems of real records are reported.
        let first_problem = self.versions.first_problem.take();
        let old = self.decode_row(ports, partition, &record.with_content(&deletes.old))?;
        let new_key = self.decode_row(ports, partition, &record.with_content(&deletes.new))?.map(|new| new.key);
        self.versions.first_problem = first_problem;

        let deletion = old.filter(|old| old.effect == RowEffect::Delete && new_key.as_ref() != Some(&old.key));
        self.has_implied_deletes |= deletion.is_some();
        Ok(deletion.into_iter().chain(row).collect())
    }

    /// Decodes a record into a row. An erased record yields no row. With `row_key` it yields a deletion instead,
    /// because the row's previous version may belong to a key that was not erased.
    fn decode_row(
        &mut self,
        ports: &impl LoaderPorts,
        partition: u32,
        record: &RawRecord<'_>,
    ) -> Result<Option<SpooledRecord>, LoadError> {
        // The topic already has a placeholder instead of the record.
        if record.is_erased() {
            let key = self.row_header.as_ref().and_then(|name| record.headers.last(name));
            return Ok(key.map(|key| deleted_row(key.to_vec())));
        }

        let mut copy = self.versions.content_of(record);
        self.versions.load_schemas(ports, &copy)?;
        self.blank_unwanted_image(partition, record, &mut copy);

        // `skips_erased` is always true, except under a deliberate bug of the simulator.
        let erasure = self.versions.erasure_of(&copy).filter(|_| skips_erased());
        let is_erased = erasure.is_some_and(|erasure| self.precedes(&erasure, partition, record));
        if !is_erased {
            let mut row = self.versions.decode_of_topic(ports, copy)?;
            if row.carried == CarriedValues::Lacking
                && let Some(erasure) = self.versions.decoder.erasure_of_unavailable_key(&(&row.record).into())
                && self.precedes(erasure, partition, record)
            {
                row.erasure = ErasureLink::KeyUnavailable;
            }
            return Ok(Some(row));
        }

        // The record is erased, so decode it only for its row key, and without quoting it in errors. `Nothing` means
        // that it is rejected and has replaced no row.
        let row = self.versions.unquoted(|versions| versions.decode_of_topic(ports, copy))?;
        let has_row_key = self.row_header.is_some();
        Ok((has_row_key && row.effect != RowEffect::Nothing).then(|| deleted_row(row.key)))
    }

    /// Whether a record was written before an erasure: by offset if the erasure recorded this topic's ends, and
    /// otherwise by time. A record without a timestamp, which has `Timestamp::MAX`, is treated as earlier.
    pub(super) fn precedes(&self, erasure: &Erasure, partition: u32, record: &RawRecord<'_>) -> bool {
        let recorded = erasure.request.tables.get(&self.source).and_then(|table| table.topic.as_ref());
        match recorded.filter(|recorded| recorded.id == self.topic) {
            Some(recorded) => recorded.ends.get(&partition).is_some_and(|end| record.offset < *end),
            None => record.log_timestamp < erasure.request.time || record.log_timestamp == Timestamp::MAX,
        }
    }
}

/// The deletion that replaces an erased record. A caller sets `origin` and `time` if it needs them.
pub(super) fn deleted_row(key: Vec<u8>) -> SpooledRecord {
    let record = deletion(&key);
    SpooledRecord {
        key,
        effect: RowEffect::Delete,
        carried: CarriedValues::NotNeeded,
        erasure: ErasureLink::Erased,
        origin: 0,
        time: Timestamp::MIN,
        was_read: false,
        record,
    }
}
