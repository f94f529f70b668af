//! Finds the newest event of a file, so that an example read at that time shows values, however old the file is.

use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, ensure};
use featuregrid_actors::decode::{DecodedField, ParsedRecord, RawRecord, RecordDecoder};
use featuregrid_files::event_files::{FileRecord, RecordVisitor, RowOfBlock, SharedSchemas, SourceFiles};
use featuregrid_files::schemas::OfflineSchemas;
use featuregrid_protocol::ids::{ControlIndex, PartitionId, SourceId};
use featuregrid_protocol::position::PartitionPosition;
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::{definition, key};

use crate::{InferenceOptions, InferredDefinitions};

/// The most rows to scan, which takes a few seconds.
const ROWS_MAX: u64 = 2_000_000;

#[derive(Debug)]
pub struct NewestEvent {
    pub time: Timestamp,
    /// The values of the event's join keys.
    pub keys: Vec<String>,
}

/// # Errors
/// The file cannot be read a second time, is too long, or has no valid event.
pub fn newest_event(
    path: &Path,
    inferred: &InferredDefinitions,
    options: &InferenceOptions,
) -> anyhow::Result<NewestEvent> {
    ensure!(path.is_file() || path.is_dir(), "a pipe can be read only once");

    let plan = Arc::new(definition::compile(&inferred.text, "definitions", None, ControlIndex(0))?);
    let source = SourceId(0);
    let schemas = SharedSchemas::offline(OfflineSchemas::new(None, options.registry.clone()));
    let decoder = RecordDecoder::new(Arc::clone(&plan), PartitionId::import(source), PartitionPosition::start(0));
    let mut reader = EventReader { decoder, schemas: schemas.clone() };

    let mut newest: Option<NewestEvent> = None;
    SourceFiles { plan: &plan, source, notation: &options.notation, schemas }.read(&[path.to_owned()], |block| {
        ensure!(reader.decoder.position().next < ROWS_MAX, "the file has more than {ROWS_MAX} rows");
        block.read(0..block.row_count(), &mut reader)?;
        // `cut` takes the rows decoded from this block. `head.ts` is a row's event time.
        if let Some(chunk) = reader.decoder.cut()
            && let Some(row) = chunk.rows.iter().max_by_key(|row| row.head.ts)
            && newest.as_ref().is_none_or(|known| known.time <= row.head.ts)
        {
            newest = Some(NewestEvent { time: row.head.ts, keys: key::parts(row.key) });
        }
        Ok(())
    })?;
    newest.context("no event is valid")
}

/// Passes each row to the decoder, with `admit` set so that none is dropped as late.
struct EventReader {
    decoder: RecordDecoder,
    schemas: SharedSchemas,
}

impl RecordVisitor for EventReader {
    fn record(&mut self, source: SourceId, record: &FileRecord<'_>, _: RowOfBlock<'_>) -> anyhow::Result<()> {
        let (_, raw) = record.to_raw(self.decoder.plan(), source, |_| self.decoder.position().next)?;
        self.schemas.prepare(&mut self.decoder, record, &raw)?;
        self.decoder.record(&RawRecord { admit: true, ..raw });
        Ok(())
    }

    fn event(
        &mut self,
        source: SourceId,
        record: &FileRecord<'_>,
        fields: &[DecodedField<'_>],
        _: RowOfBlock<'_>,
    ) -> anyhow::Result<()> {
        let (_, event) = record.to_event(self.decoder.plan(), source, fields, |_| self.decoder.position().next)?;
        self.decoder.event(&ParsedRecord { admit: true, ..event });
        Ok(())
    }
}
