//! Collects records, and appends them to the table log in segments (PROTOCOLS T R1 and R2).

use featuregrid_protocol::limits::SEGMENT_BYTES;
use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::table_log::{FirstLoad, LoaderCursor, SegmentHead, TableRecord, TableSegment};
use featuregrid_protocol::time::Span;

use super::ports::{LoadError, LoaderPorts};

pub(super) struct SegmentWriter<'a, P> {
    ports: &'a P,
    /// That of the last segment.
    head: &'a mut SegmentHead,
    /// What holds after the records so far.
    pub(super) cursor: LoaderCursor,
    records: Vec<TableRecord>,
    bytes: usize,
}

impl<'a, P: LoaderPorts> SegmentWriter<'a, P> {
    pub(super) fn new(ports: &'a P, head: &'a mut SegmentHead) -> Self {
        Self { ports, cursor: head.cursor.clone(), head, records: Vec::new(), bytes: 0 }
    }

    /// The cursor must not include the record yet.
    pub(super) fn push(&mut self, record: TableRecord) -> Result<(), LoadError> {
        if !self.records.is_empty() && self.bytes + record.bytes() > SEGMENT_BYTES {
            self.append(false)?;
        }
        self.bytes += record.bytes();
        self.records.push(record);
        Ok(())
    }

    /// Ends a load, which has reached the end of the source if `is_complete`.
    pub(super) fn finish(mut self, is_complete: bool) -> Result<(), LoadError> {
        let ends_first_load = is_complete && self.cursor.first_load.is_none();
        let is_new = !self.records.is_empty() || self.cursor != self.head.cursor;
        if is_new || ends_first_load { self.append(ends_first_load) } else { Ok(()) }
    }

    /// Like [`Self::finish`], where a position without records is not worth a segment.
    pub(super) fn finish_unless_empty(self) -> Result<(), LoadError> {
        if !self.records.is_empty() {
            return self.finish(true);
        }
        self.head.cursor = self.cursor;
        Ok(())
    }

    fn append(&mut self, ends_first_load: bool) -> Result<(), LoadError> {
        let load_time = self.ports.now().max(self.head.load_time + Span::TICK);
        let mut segment = TableSegment { head: SegmentHead::default(), records: std::mem::take(&mut self.records) };
        self.bytes = 0;
        let mut first = self.head.end;
        loop {
            let end = first + segment.records.len() as u64 + 1;
            if ends_first_load {
                self.cursor.first_load = Some(FirstLoad { end, time: load_time });
            }
            segment.head = SegmentHead { first, end, load_time, cursor: self.cursor.clone() };
            match self.ports.append(&segment)? {
                None => break,
                Some(end) if enabled(Mutation::T3AppendsAfterSuccessor) => first = end,
                Some(_) => return Err(LoadError::Interrupted),
            }
        }
        *self.head = segment.head;
        Ok(())
    }
}
