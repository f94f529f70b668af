//! Turns files of events into the batches of a *push*, which appends them to a source's log. All files are read before
//! the first batch is sent, so that a mistake in a file leaves nothing half done.

use std::path::PathBuf;

use anyhow::{Context, bail, ensure};
use featuregrid_actors::decode::{DecodedField, RecordHeader};
use featuregrid_protocol::codec;
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::limits::{PUSHED_EVENTS_MAX, RECORD_BYTES_MAX};
use featuregrid_protocol::plan::{JoinKey, Plan, RecordFormat, RecordPart};
use serde::{Deserialize, Serialize};

use crate::chunk_file::ChunkFile;
use crate::event_files::{BlockRows, FileRecord, RecordVisitor, RowOfBlock, SharedSchemas, SourceFiles, USE_RECORDS};
use crate::import::NO_SPACE;
use crate::input::TableNotation;
use crate::schemas::OfflineSchemas;

/// A batch ends beyond this size. With one more record of the largest size, it still fits into a request.
const BATCH_BYTES: usize = 2 << 20;
const BATCH_NAME: &str = "a batch of events";

#[derive(Debug, Serialize, Deserialize)]
pub struct FileEvent {
    /// The file and line that the event came from.
    pub place: String,
    pub payload: Vec<u8>,
    pub key: Option<Vec<u8>>,
    pub headers: Vec<RecordHeader>,
    /// Whether it bypasses the lateness check, as a replayed dead letter does.
    pub admit: bool,
}

#[derive(Debug)]
pub struct PreparedPush {
    pub events: u64,
    pub warnings: Vec<String>,
    /// The encoded batches.
    content: ChunkFile,
    /// The events of the batch that is being filled.
    open: Vec<FileEvent>,
    open_bytes: usize,
}

/// Counts of the records that the user must be warned about.
#[derive(Default)]
struct UnusualRecords {
    tombstones: u64,
    admitted: u64,
    float_keys: u64,
}

impl UnusualRecords {
    fn warnings(&self) -> impl Iterator<Item = String> {
        let kinds = [
            (self.tombstones, "tombstones, which are not events and are left out"),
            (
                self.admitted,
                "records with `admit`, which may be counted again if pushed twice, even with an `event_id`",
            ),
            (
                self.float_keys,
                "rows with a key like `7.0`, which is text here, and therefore a different entity from `7`",
            ),
        ];
        kinds.into_iter().filter(|(count, _)| *count > 0).map(|(count, kind)| format!("{kind}: {count}"))
    }
}

impl PreparedPush {
    /// Reads the files into batches, in the order of the paths and of their rows. `progress` receives the number of
    /// events so far.
    ///
    /// # Errors
    /// A file cannot be read, or its rows cannot be written in the format of the source.
    pub fn read(
        plan: &Plan,
        source: SourceId,
        paths: &[PathBuf],
        notation: &TableNotation,
        mut progress: impl FnMut(u64),
    ) -> anyhow::Result<Self> {
        let content = ChunkFile::new().context(NO_SPACE)?;
        let mut push = Self { events: 0, warnings: Vec::new(), content, open: Vec::new(), open_bytes: 0 };

        let schemas = SharedSchemas::offline(OfflineSchemas::new(None, None));
        let mut unusual = UnusualRecords::default();
        push.warnings = SourceFiles { plan, source, notation, schemas }.read(paths, |block| {
            let mut writer = BlockWriter { push: &mut push, unusual: &mut unusual, plan, rows: &block.rows };
            block.read(0..block.row_count(), &mut writer)?;
            progress(push.events);
            Ok(())
        })?;

        push.warnings.extend(unusual.warnings());
        push.end_batch()?;
        Ok(push)
    }

    pub fn batches(&self) -> impl Iterator<Item = anyhow::Result<Vec<FileEvent>>> {
        (0..self.content.count()).map(|number| {
            let bytes = self.content.read(number)?;
            Ok(codec::decode_unbounded(&bytes, BATCH_NAME)?)
        })
    }

    fn add(&mut self, event: FileEvent) -> anyhow::Result<()> {
        let length = |bytes: &Option<Vec<u8>>| bytes.as_ref().map_or(0, Vec::len);
        let headers: usize = event.headers.iter().map(|(name, value)| name.len() + length(value)).sum();
        let bytes = event.payload.len() + length(&event.key) + headers;
        ensure!(
            bytes <= RECORD_BYTES_MAX,
            "the event has {bytes} bytes, and the limit is {RECORD_BYTES_MAX}; remove it"
        );

        self.events += 1;
        self.open_bytes += bytes;
        self.open.push(event);
        if self.open.len() == PUSHED_EVENTS_MAX || self.open_bytes >= BATCH_BYTES { self.end_batch() } else { Ok(()) }
    }

    fn end_batch(&mut self) -> anyhow::Result<()> {
        let bytes = codec::encode_unbounded(&std::mem::take(&mut self.open), BATCH_NAME)?;
        self.content.append(&bytes).context(NO_SPACE)?;
        self.open_bytes = 0;
        Ok(())
    }
}

struct BlockWriter<'a, 'b> {
    push: &'a mut PreparedPush,
    unusual: &'a mut UnusualRecords,
    plan: &'a Plan,
    rows: &'a BlockRows<'b>,
}

impl RecordVisitor for BlockWriter<'_, '_> {
    fn record(&mut self, source: SourceId, record: &FileRecord<'_>, row: RowOfBlock<'_>) -> anyhow::Result<()> {
        let declared = &self.plan.sources[source];
        ensure!(
            record.source(self.plan, source)? == source,
            "the row belongs to another source; push the files of each source separately"
        );
        let Some(payload) = &record.payload else {
            self.unusual.tombstones += 1;
            return Ok(());
        };
        self.unusual.admitted += u64::from(record.admit);

        let advice =
            if matches!(declared.format, RecordFormat::Csv(_)) { "push CSV, Parquet or a frame" } else { USE_RECORDS };
        ensure!(
            declared.format.is_json() || !record.is_json,
            "the row is JSON, which is not the format of the source; {advice}"
        );
        // `RecordPart::Record` means that the source takes the event time from the log timestamp.
        ensure!(
            record.log_timestamp.is_none() || declared.event_timestamp.from != RecordPart::Record,
            "the event time is the timestamp of the record, which a push sets to now; add the file with `featuregrid import`"
        );

        self.push.add(FileEvent {
            place: row.at.to_string(),
            payload: payload.to_vec(),
            key: record.key.as_deref().map(<[u8]>::to_vec),
            headers: record.headers.clone(),
            admit: record.admit,
        })
    }

    /// Adds a row that has a column for each field, by building a payload from it.
    fn event(
        &mut self,
        source: SourceId,
        _: &FileRecord<'_>,
        fields: &[DecodedField<'_>],
        row: RowOfBlock<'_>,
    ) -> anyhow::Result<()> {
        let BlockRows::Table(block) = self.rows else { bail!("the row has neither a payload nor columns") };
        ensure!(
            !self.plan.sources[source].rows_share_ids(),
            "rows with the same event id would be duplicates; export one row for each record, with the list of `explode` in a column"
        );

        let declared = &self.plan.sources[source].fields;
        let is_float_key = |(_, key): &(String, JoinKey)| match *key {
            JoinKey::Field(slot) => {
                matches!(&fields[slot], DecodedField::Text(text) if declared[slot].keeps_whole_float(text))
            }
            JoinKey::Computed(_) => false,
        };
        let mut keys = self.plan.views.iter().filter(|view| view.source == source).flat_map(|view| &view.keys);
        self.unusual.float_keys += u64::from(keys.any(is_float_key));

        let payload = block.payload(row.index, fields)?.into_bytes();
        self.push.add(FileEvent { place: row.at.to_string(), payload, key: None, headers: Vec::new(), admit: false })
    }
}
