//! The checksums of a history file, and the reading of its footer.
//!
//! ```text
//! row groups | "FGCHECK1" | xxh3 of all that follows | xxh3 of the row groups | footer | its length | "PAR1"
//! ```
//! Parquet readers find everything through the footer, so they never see the bytes before it. The end of a file can be
//! checked without its row groups.
//!
//! A file with checksums has two marks: `FGCHECK1`, and featuregrid as the writer in the footer. Damage to either one
//! is noticed through the other. Files of earlier releases, and files that another tool has rewritten, have neither.

use bytes::Bytes;
use featuregrid_protocol::history::{HistoryFileMetadata, METADATA_KEY};
use parquet::file::metadata::ParquetMetaDataReader;
use xxhash_rust::xxh3::xxh3_64;

/// The `created_by` of the footer.
pub const WRITER: &str = "featuregrid version 1";
const MARK: [u8; 8] = *b"FGCHECK1";
const MISMATCH: &str = "its checksum is wrong";

/// Where the footer of a file begins; `None` if `tail` does not reach back to there.
fn footer_start(tail: &[u8]) -> Option<usize> {
    // A Parquet file ends with the footer's length in four bytes, and then `PAR1`.
    let (before, [length @ .., _, _, _, _]) = tail.split_last_chunk::<8>()?;
    before.len().checked_sub(u32::from_le_bytes(*length) as usize)
}

/// Adds the checksums to a complete Parquet file.
pub fn insert(mut file: Vec<u8>) -> Vec<u8> {
    let Some(start) = footer_start(&file) else { unreachable!("a complete file has a footer") };
    let footer = file.split_off(start);
    let checked = [&xxh3_64(&file).to_le_bytes()[..], &footer].concat();
    file.extend(MARK);
    file.extend(xxh3_64(&checked).to_le_bytes());
    file.extend(checked);
    file
}

/// The two checked parts of a file, each with its stored checksum.
struct StoredChecksums<'f> {
    row_groups: &'f [u8],
    of_row_groups: u64,
    /// Everything from the checksum of the row groups to the end of the file.
    end: &'f [u8],
    of_end: u64,
}

impl<'f> StoredChecksums<'f> {
    fn find(tail: &'f [u8]) -> Option<Self> {
        // Take the layout apart from the footer backward.
        let before_footer = &tail[..footer_start(tail)?];
        let (before_end, of_row_groups) = before_footer.split_last_chunk()?;
        let end = &tail[before_end.len()..];
        let (row_groups_and_mark, of_end) = before_end.split_last_chunk()?;
        Some(Self {
            row_groups: row_groups_and_mark.strip_suffix(&MARK)?,
            of_row_groups: u64::from_le_bytes(*of_row_groups),
            end,
            of_end: u64::from_le_bytes(*of_end),
        })
    }
}

/// Checks a whole file, and returns its metadata.
///
/// # Errors
/// The file is damaged, or is not a history file.
pub fn check_file(file: &Bytes) -> Result<HistoryFileMetadata, String> {
    if StoredChecksums::find(file).is_some_and(|stored| xxh3_64(stored.row_groups) != stored.of_row_groups) {
        return Err(MISMATCH.to_owned());
    }
    check_footer(file)
}

/// Like [`check_file`], for the end of a file. It also fails if `tail` is too short.
pub fn check_footer(tail: &Bytes) -> Result<HistoryFileMetadata, String> {
    let stored = StoredChecksums::find(tail);
    if stored.as_ref().is_some_and(|stored| xxh3_64(stored.end) != stored.of_end) {
        return Err(MISMATCH.to_owned());
    }

    let metadata = ParquetMetaDataReader::new().parse_and_finish(tail).map_err(|error| error.to_string())?;
    let metadata = metadata.file_metadata();
    if stored.is_none() && metadata.created_by() == Some(WRITER) {
        return Err("its checksums are missing".to_owned());
    }

    let pairs = metadata.key_value_metadata().into_iter().flatten();
    let json = pairs.filter(|pair| pair.key == METADATA_KEY).find_map(|pair| pair.value.as_deref());
    let json = json.ok_or("its offsets are missing; it was not written by featuregrid")?;
    serde_json::from_str(json).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow_array::{ArrayRef, Int64Array, RecordBatch};
    use featuregrid_protocol::history::HistoryLink;
    use featuregrid_protocol::ids::ControlIndex;
    use featuregrid_protocol::time::Timestamp;
    use parquet::arrow::ArrowWriter;
    use parquet::file::metadata::KeyValue;
    use parquet::file::properties::WriterProperties;

    use super::*;

    /// A file with one row, and its metadata.
    fn file() -> (Vec<u8>, HistoryFileMetadata) {
        let link = HistoryLink { next: 0, max: Timestamp::MIN, logged: Timestamp(0), applied: Timestamp::MIN };
        let contents = HistoryFileMetadata {
            index: ControlIndex(0),
            from: link,
            to: HistoryLink { next: 1, ..link },
            records: 1,
            events: 1,
            late: 0,
            dead_lettered: 0,
            tombstones: 0,
            is_missing: false,
            last: None,
            replayed: None,
            newest_lost: None,
        };
        let rows = RecordBatch::try_from_iter([("amount", Arc::new(Int64Array::from(vec![12])) as ArrayRef)]).unwrap();
        let properties = WriterProperties::builder().set_created_by(WRITER.to_owned()).build();
        let mut writer = ArrowWriter::try_new(Vec::new(), rows.schema(), Some(properties)).unwrap();
        writer.write(&rows).unwrap();
        let json = serde_json::to_string(&contents).unwrap();
        writer.append_key_value_metadata(KeyValue::new(METADATA_KEY.to_owned(), json));
        (insert(writer.into_inner().unwrap()), contents)
    }

    #[test]
    fn every_flipped_bit_is_noticed() {
        let (bytes, contents) = file();
        assert_eq!(check_file(&bytes.clone().into()), Ok(contents));
        let row_groups = StoredChecksums::find(&bytes).unwrap().row_groups.len();
        for bit in 0..bytes.len() * 8 {
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            let flipped = Bytes::from(flipped);
            assert!(check_file(&flipped).is_err(), "bit {bit}");
            assert_eq!(check_footer(&flipped.slice(row_groups..)).is_ok(), bit / 8 < row_groups, "bit {bit}");
        }
    }

    #[test]
    fn file_of_another_writer_needs_no_checksums() {
        let (mut bytes, contents) = file();
        let row_groups = StoredChecksums::find(&bytes).unwrap().row_groups.len();
        bytes.drain(row_groups..footer_start(&bytes).unwrap());
        assert_eq!(check_file(&bytes.clone().into()), Err("its checksums are missing".to_owned()));
        let writer = bytes.windows(WRITER.len()).rposition(|text| text == WRITER.as_bytes()).unwrap();
        bytes[writer] = b'x';
        assert_eq!(check_file(&bytes.into()), Ok(contents));
    }
}
