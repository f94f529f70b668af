//! Collects records, and appends them to the table log in segments (`docs/internals/protocols.md`, section T, rules R1
//! and R2).
//!
//! A *loader* copies a table's source to the *table log* in the object store, from which all nodes build the table. A
//! *load* is one pass up to the end of the source. A table can be read only after its first load has ended. A load is
//! *staged* if it runs for a backfill, under definitions that are not served yet.
//!
//! For a source with `row_key`, records are *linked* before they are written: each gets the version of its row that it
//! replaces, so that aggregates can subtract that version. Linking is done in batches, so a record moves from
//! `unlinked` to `records`, and from there into a segment.
//!
//! `enabled(Mutation::..)` guards a deliberate bug that only the simulator turns on. In production it is false.

use featuregrid_protocol::limits::SEGMENT_BYTES;
use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::table_log::{FirstLoad, LoadReport, LoaderCursor, SegmentHead, TableRecord, TableSegment};
use featuregrid_protocol::time::Span;

use super::TableLoader;
use super::linker::{RowLinker, UnlinkedRecord};
use super::ports::{LoadError, LoaderPorts};
use super::spool::SpooledRecord;
use crate::decode::RecordHeaders;

pub(super) struct SegmentWriter<'a, P> {
    ports: &'a P,
    /// The head of the last segment that was written.
    head: &'a mut SegmentHead,
    /// The loader's state after the records pushed so far, which is stored with the next segment.
    pub(super) cursor: LoaderCursor,
    /// In a staged load, the number of its backfill, which every record gets as the header [`RecordHeaders::STAGE`].
    stage: Option<String>,
    /// False while a change of a served table is staged: the table must not look loaded before those rows are served.
    may_end_first_load: bool,
    /// The records of the next segment that are ready to be written.
    records: Vec<TableRecord>,
    /// The size of `records` and `unlinked` together.
    bytes: usize,
    /// Finds the version that each record replaces. `None` if no record can need that.
    pub(super) linker: Option<RowLinker>,
    /// The records after `records` that have not been linked yet.
    unlinked: Vec<UnlinkedRecord>,
}

impl<'a, P: LoaderPorts> SegmentWriter<'a, P> {
    pub(super) fn new(ports: &'a P, loader: &'a mut TableLoader) -> Self {
        // The stage header, like the loader's ledger, needs format level 4.
        let supports_stage_header = loader.has_ledger();
        Self {
            ports,
            cursor: loader.head.cursor.clone(),
            stage: loader.staging.filter(|_| supports_stage_header).map(|staging| staging.index.0.to_string()),
            may_end_first_load: loader.staging.is_none_or(|staging| !staging.is_served),
            linker: loader.source_plan().has_row_topic().then(|| RowLinker::new(loader)),
            unlinked: Vec::new(),
            head: &mut loader.head,
            records: Vec::new(),
            bytes: 0,
        }
    }

    /// Adds a record. Advance `cursor` past the record only after this call, which may first write a full segment
    /// together with the cursor.
    pub(super) fn push(&mut self, record: TableRecord) -> Result<(), LoadError> {
        self.push_unlinked(UnlinkedRecord::Final(record))
    }

    /// Like [`Self::push`], for the next record of a topic, which may lack values of its row's previous version.
    pub(super) fn push_followed(&mut self, row: SpooledRecord) -> Result<(), LoadError> {
        self.push_unlinked(UnlinkedRecord::Followed(row))
    }

    /// Notes that compaction may have removed changes before the next record.
    pub(super) fn note_missed_changes(&mut self) -> Result<(), LoadError> {
        if self.linker.as_ref().is_some_and(|linker| !linker.may_have_missed_changes) {
            // The records before the gap are not affected.
            self.link()?;
        }
        if let Some(linker) = &mut self.linker {
            linker.may_have_missed_changes = true;
        }
        Ok(())
    }

    /// Counts the followed records by their effects, which are final only after linking.
    pub(super) fn count_followed(&mut self) -> Result<LoadReport, LoadError> {
        self.link()?;
        Ok(self.linker.as_ref().map(|linker| linker.report).unwrap_or_default())
    }

    fn push_unlinked(&mut self, mut record: UnlinkedRecord) -> Result<(), LoadError> {
        if let Some(stage) = &self.stage {
            record.record_mut().add_header(RecordHeaders::STAGE, stage.as_str());
        }

        let is_full = |this: &Self| this.bytes + record.bytes() > SEGMENT_BYTES;
        if self.unlinked.len() == RowLinker::BATCH_RECORDS || is_full(self) {
            self.link()?;
        }
        // Linking changes the size, so check it again.
        if !self.records.is_empty() && is_full(self) {
            self.append(/* ends_load */ false)?;
        }

        self.bytes += record.bytes();
        self.unlinked.push(record);
        Ok(())
    }

    fn link(&mut self) -> Result<(), LoadError> {
        let unlinked = std::mem::take(&mut self.unlinked);
        self.bytes -= unlinked.iter().map(UnlinkedRecord::bytes).sum::<usize>();
        let records = match &mut self.linker {
            Some(linker) => linker.link(self.ports, unlinked, &mut self.cursor.ledger.topic.rejected_keys)?,
            None => unlinked.into_iter().map(UnlinkedRecord::into_record).collect(),
        };
        self.bytes += records.iter().map(TableRecord::bytes).sum::<usize>();
        self.records.extend(records);
        Ok(())
    }

    /// Ends a load, which has reached the end of the source.
    pub(super) fn finish(mut self) -> Result<(), LoadError> {
        self.link()?;
        let is_new = !self.records.is_empty() || self.cursor != self.head.cursor;
        if is_new || self.lacks_first_load() {
            self.append(/* ends_load */ true)
        } else {
            Ok(())
        }
    }

    /// Like [`Self::finish`], but if only the cursor has changed, updates it in memory without writing a segment.
    pub(super) fn finish_unless_empty(mut self) -> Result<(), LoadError> {
        self.link()?;
        if !self.records.is_empty() || self.lacks_first_load() {
            return self.finish();
        }
        self.head.cursor = self.cursor;
        Ok(())
    }

    /// Appends the records without ending a load. If there are none, changes to the cursor are discarded.
    pub(super) fn flush(mut self) -> Result<(), LoadError> {
        self.link()?;
        if self.records.is_empty() {
            Ok(())
        } else {
            self.append(/* ends_load */ false)
        }
    }

    /// Whether this load must still record the end of the first load, if necessary in a segment without records.
    fn lacks_first_load(&self) -> bool {
        self.may_end_first_load && self.cursor.first_load.is_none()
    }

    /// Writes `records` and the cursor as one segment. `ends_load` means that the end of the source was reached.
    fn append(&mut self, ends_load: bool) -> Result<(), LoadError> {
        let ends_first_load = ends_load && self.lacks_first_load();
        let load_time = self.ports.now().max(self.head.load_time + Span::TICK);
        let mut segment = TableSegment {
            head: SegmentHead::default(),
            records: std::mem::take(&mut self.records),
            places: Vec::new(),
        };
        self.bytes = 0;

        let mut first = self.head.end;
        // In production this loop runs a single time. The deliberate bug retries after another loader's segment.
        loop {
            // A segment is named by its first offset. The extra offset gives even an empty one a name of its own.
            let end = first + segment.records.len() as u64 + 1;
            if ends_first_load {
                self.cursor.first_load = Some(FirstLoad { end, time: load_time });
            }
            // A staged load records the offset at which it first reached the end of the source.
            if ends_load && let Some(stage) = &mut self.cursor.ledger.stage {
                stage.end.get_or_insert(end);
            }

            segment.head = SegmentHead { first, end, load_time, cursor: self.cursor.clone() };
            // `Some` means that another loader has already written a segment of this name.
            match self.ports.append(&segment)? {
                None => break,
                Some(existing_end) if enabled(Mutation::T3AppendsAfterSuccessor) => first = existing_end,
                Some(_) => return Err(LoadError::Interrupted),
            }
        }

        if let Some(linker) = &mut self.linker {
            linker.close(&segment.head);
        }
        *self.head = segment.head;
        Ok(())
    }
}
