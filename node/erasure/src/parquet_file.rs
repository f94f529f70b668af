//! Reads a Parquet file in batches, and writes a new one with the same metadata. Everything is encoded afresh, so that
//! no dictionary or statistic retains a value of an erased row.

use std::path::Path;

use arrow_array::RecordBatch;
use arrow_schema::SchemaRef;
use bytes::Bytes;
use featuregrid_files::input::{ParquetTable, ParquetTypes};
use parquet::arrow::{ARROW_SCHEMA_META_KEY, ArrowWriter};
use parquet::file::metadata::KeyValue;
use parquet::file::properties::WriterProperties;

pub(crate) struct StoredParquet {
    content: Bytes,
    /// The Arrow schema, including the file's key-value metadata.
    pub(crate) schema: SchemaRef,
}

impl StoredParquet {
    pub(crate) fn open(content: Bytes) -> anyhow::Result<Self> {
        Ok(Self { schema: ParquetTable::open(content.clone(), ParquetTypes::Original)?.schema(), content })
    }

    pub(crate) fn batches(&self) -> anyhow::Result<impl Iterator<Item = anyhow::Result<RecordBatch>>> {
        let table = ParquetTable::open(self.content.clone(), ParquetTypes::Original)?;
        let batches = table.batches(Path::new("its rows"), (0..self.schema.fields().len()).collect())?;
        Ok(batches.map(|batch| Ok(RecordBatch::try_new(self.schema.clone(), batch?.columns)?)))
    }

    pub(crate) fn writer(
        &self,
        schema: SchemaRef,
        properties: WriterProperties,
    ) -> anyhow::Result<ArrowWriter<Vec<u8>>> {
        let mut writer = ArrowWriter::try_new(Vec::new(), schema, Some(properties))?;
        for (key, value) in self.schema.metadata().iter().filter(|(key, _)| *key != ARROW_SCHEMA_META_KEY) {
            writer.append_key_value_metadata(KeyValue::new(key.clone(), value.clone()));
        }
        Ok(writer)
    }
}
