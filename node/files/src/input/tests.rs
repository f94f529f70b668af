//! Tests that the same rows are read from every layout, encoding and compression, and that damage is reported.

use std::io::Write as _;

use arrow_array::Decimal128Array;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::{Value as Json, json};

use super::cell::{TableCell, json_object};
use super::*;

/// The line and the content of each row.
fn read(name: &str, content: impl AsRef<[u8]>) -> anyhow::Result<Vec<(usize, Json)>> {
    let folder = tempfile::tempdir()?;
    let path = folder.path().join(name);
    std::fs::write(&path, content)?;
    let expected = ExpectedRows { columns: &["a".into(), "b".into()], types: ParquetTypes::Plain, plain_lines: false };
    let mut rows = Vec::new();
    match open(&path, &expected)? {
        FileRows::Json(json) => rows = json.collect::<Result<_, _>>()?,
        FileRows::Csv(table) => {
            let names = table.names.clone();
            for batch in *table {
                let TableBatch { columns, numbers } = batch?;
                let object = |row| json_object(names.iter().zip(columns.iter().map(|it| TableCell::of(it, row))));
                rows.extend(numbers.into_iter().zip((0..).map(object)));
            }
        }
        FileRows::Parquet(_) => bail!("unexpected Parquet"),
    }
    Ok(rows.into_iter().map(|(line, text)| (line, serde_json::from_str(&text).unwrap_or_default())).collect())
}

fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
    text.encode_utf16().flat_map(bytes).collect()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 32, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn every_layout_and_encoding_yields_the_same_rows(
        cells in prop::collection::vec(r#"[\[\]{}",;|\\ \t\né😀]{0,8}x"#, 1..6),
        separator in prop::sample::select(b",;\t|".to_vec()),
    ) {
        let rows: Vec<Json> = cells.iter().map(|cell| json!({"a": cell, "b": cell})).collect();
        let mut table = ::csv::WriterBuilder::new().delimiter(separator).from_writer(Vec::new());
        table.write_record(["a", "b"])?;
        cells.iter().try_for_each(|cell| table.write_record([cell, cell]))?;
        let texts = [
            String::from_utf8(table.into_inner()?)?,
            rows.iter().map(|row| format!("{row}\r\n")).collect(),
            rows.iter().map(|row| format!("{row:#}\n")).collect(),
            rows.iter().map(|row| format!("[{row}]\n")).collect(),
            format!("{:#}", json!(rows)),
        ];
        for text in texts {
            let marked = format!("\u{feff}{text}");
            for bytes in [utf16(&marked, u16::to_le_bytes), utf16(&text, u16::to_be_bytes), marked.into(), text.into()] {
                let found: Vec<Json> = read("rows", bytes).unwrap().into_iter().map(|(_, row)| row).collect();
                prop_assert_eq!(&found, &rows);
            }
        }
    }

    #[test]
    fn arbitrary_text_ends_without_a_panic(text in r#"(a,b\n|\[\{|\{\n")?[\[\]{}",;\\ \r\nab1]{0,40}"#) {
        prop_assert!(read("rows", &text).unwrap_or_default().len() <= text.len());
    }
}

#[test]
fn rows_have_the_line_in_which_they_begin() {
    for (text, lines) in [
        ("Title;;\r\n\r\na;b;\r\n1;\"x\ny\";\r\n;;\r\n\n2;z;", [4, 8]),
        ("a,b\r1,x\r2,y\r", [2, 3]),
        ("[\n{\n\"a\": 1\n},\n{\"a\": NaN}]", [2, 5]),
        ("damaged\n\n{\"a\": 1}", [1, 3]),
    ] {
        assert_eq!(read("rows", text).unwrap().iter().map(|(line, _)| *line).collect::<Vec<_>>(), lines, "{text}");
    }
}

#[test]
fn values_and_surrogate_pairs_may_span_buffers() {
    for padding in ["", "x"] {
        let row = json!({"a": padding.to_owned() + &"😀".repeat(40_000)});
        assert_eq!(read("rows", utf16(&format!("[{row}]"), u16::to_le_bytes)).unwrap(), [(1, row)]);
    }
}

#[test]
fn concatenated_frames_are_read_and_truncated_ones_refused() {
    let line = b"{\"a\": 1}\n";
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(line).unwrap();
    let mut lz4 = lz4_flex::frame::FrameEncoder::new(Vec::new());
    lz4.write_all(line).unwrap();
    for frame in [gzip.finish().unwrap(), lz4.finish().unwrap(), zstd::encode_all(&line[..], 1).unwrap()] {
        assert_eq!(read("rows", frame.repeat(2)).unwrap().len(), 2);
        assert!(read("rows", &frame[..frame.len() - 6]).is_err());
    }
    let mut brotli = brotli::CompressorWriter::new(Vec::new(), 4096, 1, 16);
    brotli.write_all(line).unwrap();
    let frame = brotli.into_inner();
    assert_eq!(read("rows.br", &frame).unwrap().len(), 1);
    assert!(read("rows.br", &frame[..frame.len() - 6]).is_err());
}

#[test]
fn damage_is_reported_with_its_line() {
    for (content, message) in [
        (&b"a,b\n1,12,5\n"[..], "rows:2: the header has 2 cells, but this row has 3"),
        (b"a,b\n1,2\n3", "rows:3: the header has 2 cells, but this row has 1"),
        (b"a,b\n1,\"x\n2,y\n", "rows:2: the row does not end"),
        (b"a,b\n1,\xc3\xa9\n2,caf\xe9\n", "UTF-8"),
        (b"a,b,a\n", "two columns `a`"),
        (b"[{},\n{}", "rows:2: the file ends before the `]`"),
        (b"[{},\n{\"a\": 1", "rows:2: the JSON value that begins here does not end"),
        (b"PAR1", "Parquet file is damaged"),
    ] {
        let error = format!("{:#}", read("rows", content).unwrap_err());
        assert!(error.contains(message), "{error}");
    }
}

#[test]
fn quotes_of_spark_and_notes_beside_a_table_are_read() {
    let spark = "a,b\n\"x\\\\, y\",1\n\"{\\\"k\\\":1,\\\"l\\\":2}\",\"12\\\"\"\n";
    let rows = [(2, json!({"a": "x\\, y", "b": "1"})), (3, json!({"a": r#"{"k":1,"l":2}"#, "b": "12\""}))];
    assert_eq!(read("rows", spark).unwrap(), rows);
    let mixed = read("rows", "a,b\n\"C:\\dir\",1\n\"Joe \\\"Big\\\" Shop\",2\n").unwrap_err();
    assert!(format!("{mixed:#}").contains("rows:3: a quote follows a backslash"), "{mixed:#}");
    let rows = [(2, json!({"x": "u1", "y": "1"})), (4, json!({"x": "u2", "y": "2"}))];
    assert_eq!(read("rows", "x,y,,,\nu1,1,,sum,3\n,,,mean,1.5\nu2,2,,,\n").unwrap(), rows);
}

#[test]
fn a_folder_lists_its_data_files_in_numeric_order() {
    let root = tempfile::tempdir().unwrap();
    let folder = root.path().join("a=x%2Fy+z/b=__HIVE_DEFAULT_PARTITION__");
    std::fs::create_dir_all(&folder).unwrap();
    for name in ["part-10", "part-2", "_SUCCESS", ".part-2.crc"] {
        std::fs::write(folder.join(name), "").unwrap();
    }
    let files = list_files(root.path()).unwrap();
    assert_eq!(files.iter().map(|file| file.path.file_name().unwrap()).collect::<Vec<_>>(), ["part-2", "part-10"]);
    assert_eq!(files[0].constants, [("a".into(), Some("x/y+z".into())), ("b".into(), None)]);
}

#[test]
fn a_name_in_another_case_matches_only_if_it_is_unique() {
    assert_eq!(names::find(["x", "User ID "].iter(), "user_id"), Some(1));
    assert_eq!(names::find(["ID", "id"].iter(), "id"), Some(1));
    assert_eq!(names::find(["ID", "Id"].iter(), "id"), None);
}

#[test]
fn decimals_keep_their_digits() {
    for (unscaled, scale, text) in [
        (0, 2, "0.00"),
        (-5, 2, "-0.05"),
        (-5, 0, "-5"),
        (10i128.pow(38) - 1, 38, "0.99999999999999999999999999999999999999"),
    ] {
        let array = Decimal128Array::from(vec![unscaled]).with_precision_and_scale(38, scale).unwrap();
        assert_eq!(TableCell::of(&array, 0).into_text(), text);
    }
}
