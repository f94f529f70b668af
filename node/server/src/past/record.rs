//! A past record, in the same form whether it comes from an import, the event history or the log.

use std::ops::ControlFlow;

use featuregrid_actors::decode::{DecodedField, ParsedRecord, RawRecord, RecordDecoder, RecordOutcome};
use featuregrid_files::event_files::{FileRecord, RecordVisitor, RowOfBlock, SharedSchemas};
use featuregrid_protocol::ids::{Offset, SourceId};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::time::Timestamp;

/// Receives records in order of offset, until it breaks.
pub(super) type TakeRecord<'a> = dyn FnMut(&PastRecord<'_>) -> anyhow::Result<ControlFlow<()>> + 'a;

pub(crate) struct PastRecord<'a> {
    pub(crate) offset: Offset,
    /// From when reads included it, if that is known. The log has only the time of the append.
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
        let visible_at = Some(record.log_timestamp).filter(|time| *time < Timestamp::MAX);
        Self { offset: record.offset, visible_at, content: RecordContent::Logged(record) }
    }

    /// `None` if it has columns instead of a payload.
    pub(crate) fn raw(&self) -> Option<&RawRecord<'a>> {
        match self.content {
            RecordContent::Logged(raw) | RecordContent::Stored(_, raw) => Some(raw),
            RecordContent::Parsed(_) => None,
        }
    }

    /// Passes it to a decoder, and each of its events that is accepted to `inspect`. Returns `None` if the decoder had
    /// passed its offset.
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
                if outcome.is_some_and(|outcome| outcome.is_accepted()) && decoder.erased().is_none() {
                    let fields = decoder.source_plan().derived.as_ref().map(|_| decoder.all_fields(event));
                    inspect(&ParsedRecord { fields: fields.as_deref().unwrap_or(event.fields), ..*event });
                }
                outcome
            }
        })
    }
}

/// Passes on the rows of a file as admitted: it has only records that have passed the time checks.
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
