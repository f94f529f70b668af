//! A past record, in the same form whether it comes from an import, the event history or the log.

use std::ops::ControlFlow;

use featuregrid_actors::decode::{DecodedField, ParsedRecord, RawRecord, RecordDecoder, RecordOutcome};
use featuregrid_files::event_files::{FileRecord, RecordVisitor, RowOfBlock, SharedSchemas};
use featuregrid_protocol::ids::{Offset, SourceId};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::time::Timestamp;

/// A callback that receives records in offset order, until it returns `Break`.
pub(super) type TakeRecord<'a> = dyn FnMut(&PastRecord<'_>) -> anyhow::Result<ControlFlow<()>> + 'a;

pub(crate) struct PastRecord<'a> {
    pub(crate) offset: Offset,
    /// The time at which the record became visible to reads, if known. For a record from the log, this is its append
    /// time.
    pub(crate) visible_at: Option<Timestamp>,
    content: RecordContent<'a>,
}

enum RecordContent<'a> {
    Logged(&'a RawRecord<'a>),
    /// A row of a file with a payload.
    Stored(&'a FileRecord<'a>, &'a RawRecord<'a>),
    /// A row of a file with a column for each field.
    Parsed(&'a ParsedRecord<'a>),
}

impl<'a> PastRecord<'a> {
    pub(crate) fn of_log(record: &'a RawRecord<'a>) -> Self {
        // `Timestamp::MAX` means that the record has no log timestamp.
        let visible_at = Some(record.log_timestamp).filter(|time| *time < Timestamp::MAX);
        Self { offset: record.offset, visible_at, content: RecordContent::Logged(record) }
    }

    /// The raw record, or `None` if the record has columns instead of a payload.
    pub(crate) fn raw(&self) -> Option<&RawRecord<'a>> {
        match self.content {
            RecordContent::Logged(raw) | RecordContent::Stored(_, raw) => Some(raw),
            RecordContent::Parsed(_) => None,
        }
    }

    /// Decodes the record, and passes each accepted event to `inspect`. Returns `None` if the decoder is already past
    /// the record's offset.
    pub(crate) fn decode(
        &self,
        decoder: &mut RecordDecoder,
        schemas: &SharedSchemas,
        mut inspect: impl FnMut(&ParsedRecord<'_>),
    ) -> anyhow::Result<Option<RecordOutcome>> {
        Ok(match self.content {
            RecordContent::Logged(raw) => {
                schemas.load(decoder, raw)?;
                decoder.record_and_inspect(raw, inspect)
            }
            RecordContent::Stored(row, raw) => {
                schemas.prepare(decoder, row, raw)?;
                decoder.record_and_inspect(raw, inspect)
            }
            RecordContent::Parsed(event) => {
                let outcome = decoder.event(event);
                let is_accepted = outcome.is_some_and(|outcome| outcome.is_accepted());
                // `erased` is `Some` if the record just decoded belongs to an erased key.
                if is_accepted && decoder.erased().is_none() {
                    if decoder.source_plan().derived().is_some() {
                        // A derived source adds fields to each event, which it looks up in tables.
                        let fields = decoder.all_fields(event);
                        inspect(&ParsedRecord { fields: &fields, ..*event });
                    } else {
                        inspect(event);
                    }
                }
                outcome
            }
        })
    }
}

/// Passes the rows of a file to a callback. The rows are marked as admitted, because a file contains only records that
/// have already passed the time checks.
pub(super) struct StoredRows<'a, 'f> {
    pub(super) plan: &'a Plan,
    pub(super) take: &'a mut TakeRecord<'f>,
    /// After a break, the remaining rows are skipped.
    pub(super) flow: ControlFlow<()>,
}

impl StoredRows<'_, '_> {
    fn pass(&mut self, record: &PastRecord<'_>) -> anyhow::Result<()> {
        if self.flow.is_continue() {
            self.flow = (self.take)(record)?;
        }
        Ok(())
    }
}

impl RecordVisitor for StoredRows<'_, '_> {
    fn record(&mut self, source: SourceId, row: &FileRecord<'_>, _: RowOfBlock<'_>) -> anyhow::Result<()> {
        // The closure supplies the offset of a row that has none. The result is `(partition, record)`.
        let raw = RawRecord { admit: true, ..row.to_raw(self.plan, source, |_| 0)?.1 };
        let content = RecordContent::Stored(row, &raw);
        self.pass(&PastRecord { offset: raw.offset, visible_at: row.applied_at, content })
    }

    fn event(
        &mut self,
        source: SourceId,
        row: &FileRecord<'_>,
        fields: &[DecodedField<'_>],
        _: RowOfBlock<'_>,
    ) -> anyhow::Result<()> {
        let event = ParsedRecord { admit: true, ..row.to_event(self.plan, source, fields, |_| 0)?.1 };
        let content = RecordContent::Parsed(&event);
        self.pass(&PastRecord { offset: event.offset, visible_at: row.applied_at, content })
    }
}
