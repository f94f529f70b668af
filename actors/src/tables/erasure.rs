//! Prepares a table log for an erasure, and brings the loader up to date after one (PROTOCOLS X R4 and R7).

use std::sync::Arc;

use featuregrid_protocol::erasure::{ErasureRequest, HeldTable, HeldTopic};
use featuregrid_protocol::ids::{ControlIndex, PartitionId};
use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::table_log::{PreparedErasure, RecordVersion, SourcePosition};
use featuregrid_protocol::time::{Span, Timestamp};

use super::linker::RowLinker;
use super::ports::{LoadError, LoaderPorts};
use super::spool::deletion;
use super::trial::VersionDecoder;
use super::writer::SegmentWriter;
use super::{LoadMode, TableLoader};

/// A loader that succeeds a held one must not restore rows while their erasure may still be activated.
const RESTORE_AFTER: Span = Span::seconds(30);

impl TableLoader {
    /// With `row_key`, it deletes the rows of the keys. The caller must not load again before the decision.
    ///
    /// # Errors
    /// As [`Self::load`], but never because of the source.
    pub fn prepare_erasure(
        &mut self,
        ports: &impl LoaderPorts,
        request: &ErasureRequest,
    ) -> Result<HeldTable, LoadError> {
        if self.plan.has_row_key(self.source) && self.head.end > 0 && !enabled(Mutation::X8KeepsRows) {
            let rows = self.rows_of_keys(ports, request)?;
            let prepared = PreparedErasure { time: request.time, first: self.head.end, began: ports.now() };
            let mut writer = SegmentWriter::new(ports, self);
            writer.cursor.has_deletion = true;
            writer.cursor.ledger.versions.newest = None;
            writer.cursor.ledger.prepared_erasures.push(prepared);
            rows.iter().try_for_each(|key| writer.push(deletion(key)))?;
            writer.flush()?;
        }
        let topic = self.source_plan().files().is_none().then(|| ports.topic().ok()).flatten();
        Ok(HeldTable { log_end: self.head.end, topic: topic.map(|it| HeldTopic { id: it.id, ends: it.ends }) })
    }

    /// The canonical row keys of the stored records that belong to a key of the request.
    fn rows_of_keys(&self, ports: &impl LoaderPorts, request: &ErasureRequest) -> Result<Vec<Vec<u8>>, LoadError> {
        let mut decoder = VersionDecoder::new(&Arc::new(self.plan.erasing_all(request)), self.source, ports.now());
        let mut found = Vec::new();
        for range in RangeId::split_evenly(self.ranges) {
            for batch in ports.stored_keys(range, self.head.end)?.chunks(RowLinker::BATCH_RECORDS) {
                let hashes = Vec::from_iter(batch.iter().map(|row| row.hash));
                for row in ports.stored_records(&hashes, self.head.end)? {
                    let record = RecordVersion::decode(&row.version)?.record;
                    decoder.load_schemas(ports, &record)?;
                    found.extend(decoder.erasure_of(&record).map(|_| row.key));
                }
            }
        }
        Ok(found)
    }

    /// Marks what the erasures since the last segment have made out of date.
    pub(super) fn note_erasures(&mut self) {
        let plan = Arc::clone(&self.plan);
        let known = std::mem::replace(&mut self.head.cursor.ledger.last_erasure, plan.erasures.last_index());
        for erasure in plan.erasures.all().iter().filter(|erasure| erasure.index > known) {
            let Some(held) = erasure.request.tables.get(&self.source) else { continue };
            let ledger = &mut self.head.cursor.ledger;
            ledger.prepared_erasures.retain(|it| it.time != erasure.request.time || it.first >= held.log_end);
            for file in ledger.files.values_mut() {
                file.needs_recount = file.versions > 0;
                // Their keys may have been erased again.
                if file.facts.returned_rows > 0 {
                    file.version = None;
                }
            }
            // The successor of the held loader has written without knowledge of the erasure.
            if self.head.end > held.log_end {
                self.require_comparison();
            }
        }
    }

    /// Lets a comparison bring back the rows that were deleted for an erasure that has not happened.
    pub(super) fn restore_unerased_rows(&mut self, now: Timestamp, mode: LoadMode) {
        let prepared = &mut self.head.cursor.ledger.prepared_erasures;
        if prepared.last().is_some_and(|last| mode != LoadMode::Periodic || now - last.began >= RESTORE_AFTER) {
            prepared.clear();
            self.require_comparison();
        }
    }

    /// Makes the next load compare the topic with the table.
    pub(super) fn require_comparison(&mut self) {
        if let position @ SourcePosition::Topic { .. } = std::mem::take(&mut self.head.cursor.position) {
            self.followed = position;
        }
    }

    /// Tells the keys that were erased at the very end of the table log. A replica may have reached that end, and
    /// still have their rows.
    pub(super) fn just_erased(&self) -> impl Fn(&[u8]) -> bool {
        let partition = PartitionId::of_table(self.source);
        let passed = self.plan.erasures.all().iter().rfind(|erasure| erasure.at.get(partition) < self.head.end);
        let since = passed.map_or(ControlIndex(0), |erasure| erasure.index);
        let table = self.plan.tables().find(|table| table.source == self.source);
        move |key: &[u8]| table.is_some_and(|table| self.plan.erases_entity(table, key, since))
    }
}
