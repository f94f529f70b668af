//! Encodes a status column directly as Parquet pages, for speed. Half of all columns are statuses, and the Parquet
//! library would look up each status name in its dictionary even when it is given dictionary indexes.

use bytes::Bytes;
use featuregrid_protocol::value::ValueStatus;
use featuregrid_protocol::varint;
use parquet::basic::Encoding;
use parquet::column::page::{CompressedPage, Page, PageWriter};
use parquet::column::writer::ColumnCloseResult;
use parquet::errors::Result;
use parquet::file::metadata::{ColumnChunkMetaData, OffsetIndexBuilder};
use parquet::file::writer::{SerializedPageWriter, TrackedWrite};
use parquet::schema::types::ColumnDescPtr;

use crate::results::StatusAndFlags;

/// A column chunk of a dictionary and one page of data.
pub(super) struct StatusChunk {
    pub(super) bytes: Bytes,
    pub(super) close: ColumnCloseResult,
}

pub(super) fn encode(column: ColumnDescPtr, marks: &[StatusAndFlags]) -> Result<StatusChunk> {
    let mut out = TrackedWrite::new(Vec::new());
    let mut writer = SerializedPageWriter::new(&mut out);
    let [dictionary, data] = pages(marks).map(|page| {
        let size = page.buffer().len();
        writer.write_page(CompressedPage::new(page, size))
    });
    dictionary?;
    let data = data?;
    let bytes = Bytes::from(out.into_inner()?);

    let metadata = ColumnChunkMetaData::builder(column)
        .set_encodings(vec![Encoding::PLAIN, Encoding::RLE, Encoding::RLE_DICTIONARY])
        .set_num_values(marks.len() as i64)
        .set_dictionary_page_offset(Some(0))
        .set_data_page_offset(data.offset as i64)
        .set_total_compressed_size(bytes.len() as i64)
        .set_total_uncompressed_size(bytes.len() as i64)
        .build()?;

    // The other columns have an index of their pages, and readers expect one for all or none.
    let mut offsets = OffsetIndexBuilder::new();
    offsets.append_row_count(marks.len() as i64);
    offsets.append_offset_and_size(data.offset as i64, data.compressed_size as i32);
    let close = ColumnCloseResult {
        bytes_written: bytes.len() as u64,
        rows_written: marks.len() as u64,
        metadata,
        bloom_filter: None,
        column_index: None,
        offset_index: Some(offsets.build()),
    };
    Ok(StatusChunk { bytes, close })
}

/// Builds the dictionary page, with the status names in order of first use, and the data page with their indexes.
fn pages(marks: &[StatusAndFlags]) -> [Page; 2] {
    let mut names = Vec::new();
    let mut name_count = 0u8;
    let mut index_of = [None; ValueStatus::ALL.len()];
    let mut indexes = Vec::with_capacity(marks.len());
    for status in marks.iter().filter_map(|mark| mark.status()) {
        let slot = &mut index_of[status as usize];
        let index = slot.unwrap_or(name_count);
        if slot.is_none() {
            *slot = Some(index);
            names.extend((status.name().len() as u32).to_le_bytes());
            names.extend(status.name().bytes());
            name_count += 1;
        }
        indexes.push(index);
    }

    // The definition level of a row is 1 if it has a status, and 0 if it is null.
    let level_of_row: Vec<u8> = marks.iter().map(|mark| u8::from(mark.status().is_some())).collect();
    let levels = hybrid_run(&level_of_row, 1);
    // The bits of a dictionary index: at least one.
    let width = name_count.max(2).next_power_of_two().ilog2() as usize;
    // A data page consists of the length of the levels, the levels, the bit width and the indexes.
    let data =
        [&(levels.len() as u32).to_le_bytes()[..], &levels, &[width as u8], &hybrid_run(&indexes, width)].concat();
    [
        Page::DictionaryPage {
            buf: names.into(),
            num_values: name_count.into(),
            encoding: Encoding::PLAIN,
            is_sorted: false,
        },
        Page::DataPage {
            buf: data.into(),
            num_values: marks.len() as u32,
            encoding: Encoding::RLE_DICTIONARY,
            def_level_encoding: Encoding::RLE,
            rep_level_encoding: Encoding::RLE,
            statistics: None,
        },
    ]
}

/// One run of Parquet's hybrid encoding: a repeated value, or groups of eight values of `width` bits.
fn hybrid_run(values: &[u8], width: usize) -> Vec<u8> {
    let mut run = Vec::new();
    let Some((first, rest)) = values.split_first() else { return run };

    // Comparing the slice with itself, shifted by one, checks that each value equals the next.
    let are_all_equal = values.starts_with(rest);
    if are_all_equal {
        // The run's header has the number of repetitions, with 0 in the lowest bit.
        varint::put(&mut run, (values.len() as u128) << 1);
        run.push(*first);
        return run;
    }

    // The run's header has the number of groups, with 1 in the lowest bit.
    varint::put(&mut run, (values.len().div_ceil(8) as u128) << 1 | 1);
    // Eight values of `width` bits fill `width` bytes, with the first value in the lowest bits.
    for group in values.chunks(8) {
        let bits = group.iter().rfold(0, |bits, value| bits << width | u64::from(*value));
        run.extend((0..width).map(|byte| (bits >> (8 * byte)) as u8));
    }
    run
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runs_follow_the_specification() {
        assert_eq!(hybrid_run(&[0, 1, 2, 3, 4, 5, 6, 7], 3), [3, 0b1000_1000, 0b1100_0110, 0b1111_1010]);
        assert_eq!(hybrid_run(&[1, 0, 0, 0, 0, 0, 0, 0, 1], 1), [5, 1, 1]);
        assert_eq!(hybrid_run(&[2; 100], 2), [0xc8, 1, 2]);
        assert!(hybrid_run(&[], 1).is_empty());
    }
}
