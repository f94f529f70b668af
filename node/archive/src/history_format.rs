//! The Parquet settings of history files, shared by the history writer and by erasures, which rewrite the files.

use arrow_schema::{DataType, Field, Fields};
use featuregrid_base::memory;
use parquet::basic::{Compression, Encoding, ZstdLevel};
use parquet::errors::ParquetError;
use parquet::file::properties::{EnabledStatistics, WriterProperties};
use parquet::schema::types::ColumnPath;

use crate::checksums;

/// The limits of a row group. A Parquet reader loads at least one whole group, and the writer buffers one uncompressed.
/// The byte limit is lowered to 1/64 of the memory limit if that is less.
const GROUP_ROWS: usize = 1 << 17;
const GROUP_BYTES_MAX: usize = 32 << 20;
/// Nearly monotonic columns, which delta encoding reduces to a few bits per row.
const DELTA_COLUMNS: [&str; 4] = ["event_timestamp", "offset", "log_timestamp", "applied_at"];

pub fn properties() -> Result<WriterProperties, ParquetError> {
    let mut properties = WriterProperties::builder()
        .set_created_by(checksums::WRITER.to_owned())
        .set_compression(Compression::ZSTD(ZstdLevel::try_new(1)?))
        .set_max_row_group_row_count(Some(GROUP_ROWS))
        .set_max_row_group_bytes(Some(memory::share(64, GROUP_BYTES_MAX)))
        .set_statistics_enabled(EnabledStatistics::Chunk);

    for name in DELTA_COLUMNS {
        let column = ColumnPath::from(name);
        properties = properties
            .set_column_dictionary_enabled(column.clone(), false)
            .set_column_encoding(column, Encoding::DELTA_BINARY_PACKED);
    }

    // Payloads are unique, so neither a dictionary nor min/max statistics help.
    for column in ["payload", "payload_bytes"].map(ColumnPath::from) {
        properties = properties
            .set_column_dictionary_enabled(column.clone(), false)
            .set_column_statistics_enabled(column, EnabledStatistics::None);
    }
    Ok(properties.build())
}

/// The struct fields of one item in the `headers` column.
#[must_use]
pub fn header_members() -> Fields {
    vec![Field::new("name", DataType::Utf8, false), Field::new("value", DataType::Binary, true)].into()
}
