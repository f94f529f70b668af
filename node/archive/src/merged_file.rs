//! Builds *merged* history files, and takes their *originals* out of them again.
//!
//! A reader may have listed an original that is deleted before the reader gets to it. So a merged file keeps the metadata
//! of each original, and the reader gets an equal file from it.

use std::sync::Arc;

use anyhow::Context as _;
use arrow_array::cast::AsArray as _;
use arrow_array::types::Int64Type;
use arrow_schema::{Fields, Schema};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use featuregrid_actors::history::{can_merge, merged};
use featuregrid_actors::ports::ObjectPrefix;
use featuregrid_base::error::StoreTimeoutError;
use featuregrid_object_store::object::ObjectStore;
use featuregrid_object_store::read::list;
use featuregrid_protocol::history::{HistoryFileMetadata, HistoryFileName, METADATA_KEY};
use featuregrid_protocol::ids::Offset;
use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;
use parquet::arrow::{ArrowWriter, ProjectionMask};
use parquet::file::metadata::{KeyValue, ParquetMetaDataReader};

use crate::{CheckedHistoryFile, ListedHistoryFile, checksums, history_format};

/// The key of the Parquet metadata that has the footers of the originals, as compressed JSON in Base64.
const ORIGINALS_KEY: &str = "featuregrid-originals";
/// Keeps the footer of a merged file within the bytes that are fetched for a footer.
const ORIGINALS_MAX: usize = 512;
/// Bounds the memory for wide records.
const BATCH_ROWS: usize = 1024;

/// The merged file that replaces an original, if there is one.
pub async fn find_merged(
    store: &dyn ObjectStore,
    original: &HistoryFileName,
) -> Result<Option<ListedHistoryFile>, StoreTimeoutError> {
    let listed =
        list(store, ObjectPrefix::history_partition(&original.source, original.day, original.partition)).await?;
    Ok(listed.into_iter().filter_map(ListedHistoryFile::of).find(|file| file.name.replaces(original)))
}

/// Removes the originals whose merged file is among `files`, and returns them. `files` must be sorted by name.
pub fn remove_replaced<T>(files: &mut Vec<T>, name_of: impl Fn(&T) -> Option<&HistoryFileName>) -> Vec<T> {
    let mut replaced = Vec::new();
    let mut remaining = Vec::with_capacity(files.len());
    for file in files.drain(..) {
        // A merged file directly follows its originals.
        let is_replaced =
            |earlier: &mut T| name_of(&file).zip(name_of(earlier)).is_some_and(|(it, of)| it.replaces(of));
        replaced.extend(std::iter::from_fn(|| remaining.pop_if(is_replaced)));
        remaining.push(file);
    }
    *files = remaining;
    replaced
}

/// The footers of the originals, from the end of a merged file. `None` for any other file, and for one that another tool
/// has rewritten without them.
pub(crate) fn original_footers(tail: &Bytes) -> Option<Vec<HistoryFileMetadata>> {
    let metadata = ParquetMetaDataReader::new().parse_and_finish(tail).ok()?;
    let pair = metadata.file_metadata().key_value_metadata()?.iter().find(|pair| pair.key == ORIGINALS_KEY)?;
    let compressed = BASE64_STANDARD.decode(pair.value.as_ref()?).ok()?;
    serde_json::from_slice(&zstd::decode_all(compressed.as_slice()).ok()?).ok()
}

fn open(content: &Bytes) -> anyhow::Result<ParquetRecordBatchReaderBuilder<Bytes>> {
    Ok(ParquetRecordBatchReaderBuilder::try_new(content.clone())?.with_batch_size(BATCH_ROWS))
}

/// Writes rows from other history files into a new one.
struct RowCopier(ArrowWriter<Vec<u8>>);

impl RowCopier {
    fn new(columns: Fields) -> anyhow::Result<Self> {
        let schema = Arc::new(Schema::new(columns));
        Ok(Self(ArrowWriter::try_new(Vec::new(), schema, Some(history_format::properties()?))?))
    }

    fn copy(&mut self, rows: ParquetRecordBatchReaderBuilder<Bytes>) -> anyhow::Result<()> {
        for batch in rows.build()? {
            self.0.write(&batch?)?;
        }
        Ok(())
    }

    fn finish(mut self, footer: &HistoryFileMetadata) -> anyhow::Result<Vec<u8>> {
        self.0.append_key_value_metadata(KeyValue::new(METADATA_KEY.to_owned(), serde_json::to_string(footer)?));
        Ok(checksums::insert(self.0.into_inner()?))
    }
}

/// Consecutive originals that become one merged file.
#[derive(Default)]
pub(crate) struct MergeRun {
    files: Vec<(HistoryFileName, CheckedHistoryFile)>,
    columns: Fields,
    bytes: u64,
}

impl MergeRun {
    /// `None` if the file's rows cannot be read.
    pub(crate) fn columns_of(file: &CheckedHistoryFile) -> Option<Fields> {
        Some(open(&file.content).ok()?.schema().fields().clone())
    }

    /// `seams` are the offsets that must stay between files.
    pub(crate) fn accepts(
        &self,
        file: &CheckedHistoryFile,
        columns: &Fields,
        seams: &[Offset],
        bytes_max: u64,
    ) -> bool {
        let Some((_, last)) = self.files.last() else { return true };
        let has_room = self.files.len() < ORIGINALS_MAX && self.bytes + file.content.len() as u64 <= bytes_max;
        has_room && self.columns == *columns && can_merge(&last.footer, &file.footer, seams)
    }

    pub(crate) fn push(&mut self, name: HistoryFileName, file: CheckedHistoryFile, columns: Fields) {
        self.bytes += file.content.len() as u64;
        self.columns = columns;
        self.files.push((name, file));
    }

    pub(crate) fn originals(&self) -> impl Iterator<Item = &HistoryFileName> {
        self.files.iter().map(|(name, _)| name)
    }

    /// The name of the merged file; `None` for fewer than two originals.
    pub(crate) fn name(&self) -> Option<HistoryFileName> {
        let [(first, _), .., (last, _)] = self.files.as_slice() else { return None };
        Some(HistoryFileName { last_original: Some(last.from), ..first.clone() })
    }

    pub(crate) fn encode(&self) -> anyhow::Result<Vec<u8>> {
        let mut copier = RowCopier::new(self.columns.clone())?;
        for (_, file) in &self.files {
            open(&file.content).and_then(|rows| copier.copy(rows)).with_context(|| file.location.clone())?;
        }

        let footers = Vec::from_iter(self.files.iter().map(|(_, file)| file.footer));
        let compressed = zstd::bulk::compress(&serde_json::to_vec(&footers)?, 3)?;
        copier.0.append_key_value_metadata(KeyValue::new(ORIGINALS_KEY.to_owned(), BASE64_STANDARD.encode(compressed)));
        copier.finish(&footers.into_iter().reduce(merged).context("there are no files to merge")?)
    }
}

/// A fetched merged file.
pub(crate) struct MergedFile {
    pub(crate) name: HistoryFileName,
    file: CheckedHistoryFile,
    originals: Vec<HistoryFileMetadata>,
    /// The offset of each row.
    offsets: Vec<i64>,
}

impl MergedFile {
    pub(crate) fn open(name: HistoryFileName, file: CheckedHistoryFile) -> anyhow::Result<Self> {
        let rows = open(&file.content)?;
        let column = ProjectionMask::roots(rows.parquet_schema(), [rows.schema().index_of("offset")?]);
        let mut offsets = Vec::new();
        for batch in rows.with_projection(column).build()? {
            let batch = batch?;
            let column = batch.column(0).as_primitive_opt::<Int64Type>();
            offsets.extend(column.context("the column `offset` does not have the type int64")?.values());
        }
        Ok(Self { name, originals: file.original_footers(), file, offsets })
    }

    /// A file with the rows and the metadata of an original.
    pub(crate) fn extract(&self, original: &HistoryFileName) -> anyhow::Result<CheckedHistoryFile> {
        let found = self.originals.iter().find(|footer| footer.from.start() == original.start());
        let footer =
            *found.filter(|_| self.originals.len() > 1).context("it does not record which files it replaced")?;
        let row_at = |offset: Offset| self.offsets.partition_point(|of_row| (*of_row as Offset) < offset);
        let first_row = row_at(footer.from.next);

        let rows = open(&self.file.content)?;
        let mut copier = RowCopier::new(rows.schema().fields().clone())?;
        copier.copy(rows.with_offset(first_row).with_limit(row_at(footer.to.next) - first_row))?;
        Ok(CheckedHistoryFile { location: self.file.location.clone(), content: copier.finish(&footer)?.into(), footer })
    }
}
