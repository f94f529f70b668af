//! Explains stored *dead letters* (records that ingest has rejected) by decoding them again under the definitions in
//! force. The result shows what a *replay*, which appends the record to its topic again, would do.
//!
//! The caller must first remove the dead letters of erased keys. The decoder cannot do that here: its erasure check
//! needs the true offset of a record, and `decode` may substitute a higher one.

use std::collections::BTreeMap;
use std::sync::Arc;

use featuregrid_actors::decode::{RawRecord, RecordDecoder, RecordHeaders, RecordOutcome};
use featuregrid_files::schemas::OfflineSchemas;
use featuregrid_protocol::diagnostics::quotation::InputQuotation;
use featuregrid_protocol::ids::PartitionId;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::PartitionPosition;
use featuregrid_protocol::time::Timestamp;

use crate::ingest::dead_letters::DeadLetter;

pub(super) struct DeadLetterExaminer {
    plan: Arc<Plan>,
    decoders: BTreeMap<PartitionId, RecordDecoder>,
    schemas: OfflineSchemas,
}

/// An *import* loads the events of a past period from files. This is how a dead letter of that period relates to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ImportOverlap {
    /// The record was in the topic when the import began, so the imported files replace it.
    Replaced,
    /// The record arrived after the import began, so the files may lack it.
    Later,
}

/// A dead letter as its replay would be decoded.
struct DecodedLetter<'a> {
    record: RawRecord<'a>,
    outcome: RecordOutcome,
    decoder: &'a RecordDecoder,
}

impl DeadLetterExaminer {
    pub(super) fn new(plan: Arc<Plan>, schemas: OfflineSchemas) -> Self {
        Self { plan, decoders: BTreeMap::new(), schemas }
    }

    /// Returns `None` if the record cannot be examined, for example because its source or its schema is missing.
    fn decode<'a>(&'a mut self, dead_letter: &'a DeadLetter) -> Option<DecodedLetter<'a>> {
        let partition = dead_letter.partition;
        let is_table = self.plan.source(partition.source())?.has_table_log();
        let create = || {
            RecordDecoder::new(Arc::clone(&self.plan), partition, PartitionPosition::start(0))
                .of_log()
                .without_erasures()
        };
        let decoder = self.decoders.entry(partition).or_insert_with(create);

        // Without a payload, a table's record is a deletion, and any other record cannot be examined.
        if dead_letter.payload.is_none() && !is_table {
            return None;
        }
        let record = RawRecord {
            // A decoder skips offsets that it has passed, but dead letters come in any order. So raise the offset.
            offset: dead_letter.offset.max(decoder.position().next),
            log_timestamp: dead_letter.timestamp,
            // Like a replay, skip the lateness check.
            admit: true,
            payload: dead_letter.payload.as_deref(),
            key: dead_letter.key.as_deref(),
            headers: RecordHeaders::new(&dead_letter.headers),
            leader_epoch: None,
        };

        // If the store fails, switch to a schema source without a store, so that later dead letters do not wait for it.
        let loaded = decoder.schemas().load(&record, |needed| self.schemas.get(needed));
        if loaded.is_err() {
            self.schemas = OfflineSchemas::new(None, None);
            return None;
        }

        let outcome = decoder.record(&record)?;
        // Discard the decoded rows; only the outcome is needed.
        decoder.cut();
        Some(DecodedLetter { record, outcome, decoder })
    }

    /// Returns `None` unless replaying the dead letter would yield an event whose time a finished or running import
    /// covers.
    pub(super) fn import_overlap(&mut self, dead_letter: &DeadLetter) -> Option<ImportOverlap> {
        let DeadLetter { partition, offset, .. } = *dead_letter;
        let imported_until = self.plan.imports().imported_until(partition.source());
        let has_import = imported_until > Timestamp::MIN;
        if !has_import {
            return None;
        }

        let decoded = self.decode(dead_letter)?;
        if !decoded.outcome.is_accepted() {
            return None;
        }

        let event_time = decoded.decoder.last_event_time();
        if event_time >= imported_until {
            None
        } else if self.plan.imports().is_replaced(partition, offset, event_time) {
            Some(ImportOverlap::Replaced)
        } else {
            Some(ImportOverlap::Later)
        }
    }

    /// Explains why the record was rejected. Returns `None` if there is nothing to add to the general text of its
    /// reason.
    pub(super) fn explain(&mut self, dead_letter: &DeadLetter) -> Option<String> {
        if self.import_overlap(dead_letter) == Some(ImportOverlap::Replaced) {
            return Some("its time range was imported after it arrived, so the imported files replace it".to_owned());
        }

        let DecodedLetter { record, outcome, decoder } = self.decode(dead_letter)?;
        // `reason` is why the record was rejected originally, whereas `outcome` is the result of decoding it now.
        let reason = &*dead_letter.reason;
        if reason == "late" && outcome.is_accepted() {
            // Lateness, which `decode` does not check, is the record's only defect.
            let allowed = decoder.source_plan().allowed_lateness;
            let time = decoder.last_event_time();
            return Some(format!(
                "event_timestamp: {time} was more than `allowed_lateness` ({allowed}) behind its partition"
            ));
        }
        if outcome.refusal().is_some() {
            // The record is still rejected. `reveal` returns the explanation including its quotes from the record.
            return decoder.explainer().explain(&record, outcome).map(InputQuotation::reveal);
        }
        if matches!(reason, "undated" | "before_import") {
            // The record had no log timestamp, or its time was covered by an import. The reason needs no details.
            return None;
        }

        // Tables and derived sources, whose logs are stored as segments, do not support replays.
        if decoder.source_plan().has_segments() {
            Some("the active definitions accept the record".to_owned())
        } else {
            Some("the active definitions accept the record; `featuregrid dlq replay` applies it".to_owned())
        }
    }
}
