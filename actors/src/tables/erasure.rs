//! Prepares a table log for an erasure, and brings the loader up to date after one (`docs/internals/protocols.md`,
//! section X, rules R4 and R7).
//!
//! A *loader* copies a table's source to the *table log* in the object store, from which all nodes build the table.
//! `head.end` is the end of that log, and the *ledger* is the loader's record of what it has loaded.
//!
//! 1. The loader is *held* (paused), so that the erasure takes effect at a known end of the log. For a source with
//!    `row_key`, `prepare_erasure` first deletes the affected rows, and blanks their before images in other rows.
//! 2. If the erasure is activated, `note_erasures` updates the ledger.
//! 3. Otherwise `restore_unerased_rows` requests a *comparison*: a load that reads the whole source again, and writes
//!    whatever differs from the table. This brings the deleted rows back.
//!
//! `enabled(Mutation::..)` guards a deliberate bug that only the simulator turns on. In production it is false.

use std::sync::Arc;

use featuregrid_protocol::erasure::{ErasureRequest, HeldTable, HeldTopic};
use featuregrid_protocol::ids::{ControlIndex, PartitionId};
use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::table_log::{PreparedErasure, RecordVersion, SourcePosition, TableRecord};
use featuregrid_protocol::time::{Span, Timestamp};

use super::linker::RowLinker;
use super::ports::{LoadError, LoaderPorts};
use super::spool::deletion;
use super::trial::VersionDecoder;
use super::writer::SegmentWriter;
use super::{LoadMode, TableLoader};
use crate::decode::RecordHeaders;

/// How long after preparing an erasure a periodic load may restore the deleted rows. Until then the erasure may still
/// be activated, even if another loader has replaced the held one.
const RESTORE_AFTER: Span = Span::seconds(30);

impl TableLoader {
    /// Returns the ends of the table log and of the topic. With `row_key`, first deletes the rows of the requested
    /// keys. The caller must not load again until the erasure is activated or aborted.
    ///
    /// # Errors
    /// As [`Self::load`], but never because of the source.
    pub fn prepare_erasure(
        &mut self,
        ports: &impl LoaderPorts,
        request: &ErasureRequest,
    ) -> Result<HeldTable, LoadError> {
        if self.plan.sources.has_row_key(self.source) && self.head.end > 0 && !enabled(Mutation::X8KeepsRows) {
            self.clean_rows(ports, request)?;
        }

        let reads_topic = self.source_plan().files().is_none();
        let topic = if reads_topic { ports.topic().ok() } else { None };
        Ok(HeldTable { log_end: self.head.end, topic: topic.map(|state| HeldTopic { id: state.id, ends: state.ends }) })
    }

    /// Removes the requested keys from the stored rows. The ledger notes this, in case the rows must be restored.
    fn clean_rows(&mut self, ports: &impl LoaderPorts, request: &ErasureRequest) -> Result<(), LoadError> {
        let changes = self.cleaning_changes(ports, request)?;
        let prepared = PreparedErasure { time: request.time, first: self.head.end, began: ports.now() };
        let mut writer = SegmentWriter::new(ports, self);
        writer.cursor.has_deletion = true;
        // The ledger tracks the time of the newest row version. These deletions are now the newest versions, and take
        // effect at the time of their load, which is written as `None`.
        writer.cursor.ledger.versions.newest = None;
        writer.cursor.ledger.prepared_erasures.push(prepared);
        for change in changes {
            writer.push(change)?;
        }
        writer.flush()?;
        Ok(())
    }

    /// A deletion for each stored row of the requested keys, and a blanked copy of each row with one of these keys in its
    /// before image.
    fn cleaning_changes(
        &self,
        ports: &impl LoaderPorts,
        request: &ErasureRequest,
    ) -> Result<Vec<TableRecord>, LoadError> {
        let mut decoder =
            VersionDecoder::new(&Arc::new(self.plan.erasure_rules().erasing_all(request)), self.source, ports.now());
        let mut found = Vec::new();
        for range in RangeId::split_evenly(self.ranges) {
            for batch in ports.stored_keys(range, self.head.end)?.chunks(RowLinker::BATCH_RECORDS) {
                let hashes = Vec::from_iter(batch.iter().map(|row| row.hash));
                for row in ports.stored_records(&hashes, self.head.end)? {
                    let mut record = RecordVersion::decode(&row.version)?.record;
                    decoder.load_schemas(ports, &record)?;
                    if decoder.erasure_of(&record).is_some() {
                        found.push(deletion(&row.key));
                    } else if decoder.blanking_erasure(&record).is_some() {
                        decoder.blank(&mut record);
                        record.add_header(RecordHeaders::ROW_KEY, row.key);
                        found.push(record);
                    }
                }
            }
        }
        Ok(found)
    }

    /// Invalidates the parts of the loader's ledger that erasures since the last segment have outdated.
    pub(super) fn note_erasures(&mut self) {
        let plan = Arc::clone(&self.plan);
        let last_noted = std::mem::replace(&mut self.head.cursor.ledger.last_erasure, plan.erasures.last_index());
        for erasure in plan.erasures.all().iter().filter(|erasure| erasure.index > last_noted) {
            let Some(held) = erasure.request.tables.get(&self.source) else { continue };
            let ledger = &mut self.head.cursor.ledger;
            // This erasure has happened, so the rows that were deleted for it need no restoring. Such deletions have
            // the time of its request, and begin before the offset at which the loader was held.
            let is_this_erasure =
                |prepared: &PreparedErasure| prepared.time == erasure.request.time && prepared.first < held.log_end;
            ledger.prepared_erasures.retain(|prepared| !is_this_erasure(prepared));
            for file in ledger.files.values_mut() {
                // `versions` counts the table's rows from this file, some of which may now be erased.
                file.needs_recount = file.versions > 0;
                // The file has brought back rows of erased keys, which may now be erased again. Clearing its version
                // makes the next load read it.
                if file.facts.returned_rows > 0 {
                    file.version = None;
                }
            }

            // If the log has grown since the loader was held, a successor has written without knowledge of the erasure.
            if self.head.end > held.log_end {
                self.require_reload();
            }
        }
    }

    /// Lets a comparison bring back the rows that were deleted for an erasure that has not happened.
    pub(super) fn restore_unerased_rows(&mut self, now: Timestamp, mode: LoadMode) {
        let prepared = &mut self.head.cursor.ledger.prepared_erasures;
        if prepared.last().is_some_and(|last| mode != LoadMode::Periodic || now - last.began >= RESTORE_AFTER) {
            prepared.clear();
            self.require_reload();
        }
    }

    /// Makes the next load a comparison that also restores absent rows from records that were already read.
    fn require_reload(&mut self) {
        self.head.cursor.ledger.topic.may_lack_read_rows = true;
        self.require_comparison();
    }

    /// Makes the next load a comparison, by resetting the position to its default, `Unknown`. A position in a topic is
    /// saved, so that following the topic can resume there.
    pub(super) fn require_comparison(&mut self) {
        if let position @ SourcePosition::Topic { .. } = std::mem::take(&mut self.head.cursor.position) {
            self.followed = position;
        }
    }

    /// Returns a test for the keys that were erased at the very end of the table log. A replica may have reached that
    /// end and still have their rows.
    pub(super) fn just_erased(&self) -> impl Fn(&[u8]) -> bool + use<> {
        let partition = PartitionId::of_table(self.source);
        // An erasure before the end of the log has been applied by every replica at that end, so test only later ones.
        let last_applied = self.plan.erasures.all().iter().rfind(|erasure| erasure.at.get(partition) < self.head.end);
        let since = last_applied.map_or(ControlIndex(0), |erasure| erasure.index);
        let plan = Arc::clone(&self.plan);
        let source = self.source;
        let is_pending = plan.erasures.last_index() > since;
        move |key: &[u8]| {
            is_pending
                && plan.table_of(source).is_some_and(|table| plan.erasure_rules().erases_entity(table, key, since))
        }
    }
}
