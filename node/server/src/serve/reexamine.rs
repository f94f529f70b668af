//! Explains stored dead letters by decoding them under the definitions in force, as a replay would.
//!
//! Records are decoded at altered offsets, which rules out the check for erasures. The caller must therefore have
//! removed the erased dead letters.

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

/// How a dead letter relates to the import of its event time.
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

    fn decode<'a>(&'a mut self, dead_letter: &'a DeadLetter) -> Option<DecodedLetter<'a>> {
        let partition = dead_letter.partition;
        let is_table = self.plan.source(partition.source())?.has_table_log();
        let create = || {
            RecordDecoder::new(Arc::clone(&self.plan), partition, PartitionPosition::start(0))
                .of_log()
                .without_erasures()
        };
        let decoder = self.decoders.entry(partition).or_insert_with(create);
        let record = RawRecord {
            // A topic may hold dead letters in any order, and a decoder skips offsets that it has passed.
            offset: dead_letter.offset.max(decoder.position().next),
            log_timestamp: dead_letter.timestamp,
            // Like a replay, skip the lateness check.
            admit: true,
            // Without a payload, a table's record is a deletion, and any other record cannot be examined.
            payload: if is_table { dead_letter.payload.as_deref() } else { Some(dead_letter.payload.as_deref()?) },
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
        // `Timestamp::MIN` means that the source has no import.
        let until =
            Some(self.plan.imports().imported_until(partition.source())).filter(|until| *until > Timestamp::MIN)?;
        let decoded = self.decode(dead_letter).filter(|decoded| decoded.outcome.is_accepted())?;
        let time = decoded.decoder.last_event_time();
        let is_replaced = self.plan.imports().is_replaced(partition, offset, time);
        (time < until).then_some(if is_replaced { ImportOverlap::Replaced } else { ImportOverlap::Later })
    }

    /// Explains why the record was rejected. Returns `None` if there is nothing to add to the general text of its
    /// reason.
    pub(super) fn explain(&mut self, dead_letter: &DeadLetter) -> Option<String> {
        if self.import_overlap(dead_letter) == Some(ImportOverlap::Replaced) {
            return Some("its time was imported after it had arrived, so the files take its place".to_owned());
        }

        let DecodedLetter { record, outcome, decoder } = self.decode(dead_letter)?;
        let allowed = decoder.source_plan().allowed_lateness;
        // Tables and derived sources, whose logs are stored as segments, do not support replays.
        let is_replayable = !decoder.source_plan().has_segments();
        match &*dead_letter.reason {
            "late" if outcome.is_accepted() => {
                let time = decoder.last_event_time();
                Some(format!(
                    "event_timestamp: {time} was more than `allowed_lateness` ({allowed}) behind its partition"
                ))
            }
            _ if outcome.refusal().is_some() => {
                decoder.explainer().explain(&record, outcome).map(InputQuotation::reveal)
            }
            "undated" | "before_import" => None,
            _ if !is_replayable => Some("the definitions in force accept the record".to_owned()),
            _ => Some("the definitions in force accept the record; `featuregrid dlq replay` applies it".to_owned()),
        }
    }
}
