//! Rewrites the history files of earlier releases.

use std::fs;
use std::path::Path;

use arrow_array::RecordBatch;
use bytes::Bytes;
use featuregrid_actors::decode::RecordHeaders;
use featuregrid_archive::checksums::check_file;
use featuregrid_files::input::cell::TableCell;
use featuregrid_protocol::table_log::TableRecord;

use crate::history_file;
use crate::parquet_file::StoredParquet;

fn lines(file: &Bytes) -> RecordBatch {
    StoredParquet::open(file.clone()).unwrap().batches().unwrap().next().unwrap().unwrap()
}

fn cell(lines: &RecordBatch, column: &str, line: usize) -> String {
    TableCell::of(&lines[column], line).into_text().into_owned()
}

#[test]
fn a_released_history_file_loses_only_the_content_of_the_erased_line() {
    for (release, day) in [("02b0c23", "2026-12-24"), ("51a6da3b", "2026-12-30")] {
        let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/data/golden").join(release);
        let name = format!("bucket/history/source=payments/day={day}/00000-00000000000000000000.parquet");
        let original = Bytes::from(fs::read(golden.join(name)).unwrap());
        let before = lines(&original);
        let mut remains = TableRecord::default();
        remains.add_header(RecordHeaders::ERASED, "1 1");
        let replacements = [(cell(&before, "offset", 1).parse().unwrap(), remains)].into();
        let rewritten = history_file::rewrite(original.clone(), &replacements, &[]).unwrap().into();
        assert_eq!(check_file(&rewritten).unwrap(), check_file(&original).unwrap());

        let after = lines(&rewritten);
        assert_eq!(after.num_rows(), before.num_rows());
        assert!(cell(&after, "headers", 1).contains(RecordHeaders::ERASED));
        let position = ["event_timestamp", "partition", "offset", "log_timestamp", "applied_at", "admit"];
        for name in before.schema().fields().iter().map(|field| field.name().as_str()).filter(|name| *name != "headers")
        {
            for line in 0..before.num_rows() {
                let stays = line != 1 || position.contains(&name);
                let expected = if stays { cell(&before, name, line) } else { String::new() };
                assert_eq!(cell(&after, name, line), expected, "{release}: {name} of line {line}");
            }
        }
    }
}
