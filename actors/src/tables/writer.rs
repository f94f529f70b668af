//! Collects records, and appends them to the table log in segments (PROTOCOLS T R1 and R2).

use featuregrid_protocol::limits::SEGMENT_BYTES;
use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::table_log::{FirstLoad, LoaderCursor, SegmentHead, TableRecord, TableSegment};
use featuregrid_protocol::time::Span;

use super::TableLoader;
use super::linker::RowLinker;
use super::ports::{LoadError, LoaderPorts};
use crate::decode::RecordHeaders;

pub(super) struct SegmentWriter<'a, P> {
    ports: &'a P,
    /// That of the last segment.
    head: &'a mut SegmentHead,
    /// What holds after the records so far.
    pub(super) cursor: LoaderCursor,
    /// The value of [`RecordHeaders::STAGE`] in all records.
    stage: Option<String>,
    /// A table that is served must not look loaded while its rows are only staged.
    may_end_first_load: bool,
    records: Vec<TableRecord>,
    bytes: usize,
    /// `None` unless records can replace rows of a source with `row_key`.
    pub(super) linker: Option<RowLinker>,
    /// They follow `records`.
    unlinked: Vec<TableRecord>,
}

impl<'a, P: LoaderPorts> SegmentWriter<'a, P> {
    pub(super) fn new(ports: &'a P, loader: &'a mut TableLoader) -> Self {
        Self {
            ports,
            cursor: loader.head.cursor.clone(),
            stage: loader.staging.filter(|_| loader.has_ledger()).map(|staging| staging.index.0.to_string()),
            may_end_first_load: loader.staging.is_none_or(|staging| !staging.is_served),
            linker: loader.source_plan().row_key().map(|_| RowLinker::new(loader.head.end)),
            unlinked: Vec::new(),
            head: &mut loader.head,
            records: Vec::new(),
            bytes: 0,
        }
    }

    /// The cursor must not include the record yet.
    pub(super) fn push(&mut self, mut record: TableRecord) -> Result<(), LoadError> {
        if let Some(stage) = &self.stage {
            record.add_header(RecordHeaders::STAGE, stage.as_str());
        }
        let is_full = |this: &Self| this.bytes + record.bytes() > SEGMENT_BYTES;
        if self.unlinked.len() == RowLinker::BATCH_RECORDS || is_full(self) {
            self.link()?;
        }
        if !self.records.is_empty() && is_full(self) {
            self.append(false)?;
        }
        self.bytes += record.bytes();
        self.unlinked.push(record);
        Ok(())
    }

    fn link(&mut self) -> Result<(), LoadError> {
        let mut records = std::mem::take(&mut self.unlinked);
        if let Some(linker) = &mut self.linker {
            self.bytes -= records.iter().map(TableRecord::bytes).sum::<usize>();
            records = linker.link(self.ports, records)?;
            self.bytes += records.iter().map(TableRecord::bytes).sum::<usize>();
        }
        self.records.extend(records);
        Ok(())
    }

    /// Ends a load, which has reached the end of the source.
    pub(super) fn finish(mut self) -> Result<(), LoadError> {
        self.link()?;
        let is_new = !self.records.is_empty() || self.cursor != self.head.cursor;
        if is_new || self.lacks_first_load() { self.append(true) } else { Ok(()) }
    }

    /// Like [`Self::finish`], where a position without records is not worth a segment.
    pub(super) fn finish_unless_empty(mut self) -> Result<(), LoadError> {
        self.link()?;
        if !self.records.is_empty() || self.lacks_first_load() {
            return self.finish();
        }
        self.head.cursor = self.cursor;
        Ok(())
    }

    /// Appends records that are no load. Without any, the cursor is dropped.
    pub(super) fn flush(mut self) -> Result<(), LoadError> {
        self.link()?;
        if self.records.is_empty() { Ok(()) } else { self.append(false) }
    }

    fn lacks_first_load(&self) -> bool {
        self.may_end_first_load && self.cursor.first_load.is_none()
    }

    fn append(&mut self, is_complete: bool) -> Result<(), LoadError> {
        let ends_first_load = is_complete && self.lacks_first_load();
        let load_time = self.ports.now().max(self.head.load_time + Span::TICK);
        let mut segment = TableSegment {
            head: SegmentHead::default(),
            records: std::mem::take(&mut self.records),
            places: Vec::new(),
        };
        self.bytes = 0;
        let mut first = self.head.end;
        loop {
            let end = first + segment.records.len() as u64 + 1;
            if ends_first_load {
                self.cursor.first_load = Some(FirstLoad { end, time: load_time });
            }
            if let Some(stage) = self.cursor.ledger.stage.as_mut().filter(|_| is_complete) {
                stage.end.get_or_insert(end);
            }
            segment.head = SegmentHead { first, end, load_time, cursor: self.cursor.clone() };
            match self.ports.append(&segment)? {
                None => break,
                Some(end) if enabled(Mutation::T3AppendsAfterSuccessor) => first = end,
                Some(_) => return Err(LoadError::Interrupted),
            }
        }
        self.linker.iter_mut().for_each(|linker| linker.close(&segment.head));
        *self.head = segment.head;
        Ok(())
    }
}
