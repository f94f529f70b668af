//! Reads files of rows, such as events and spines (the keys and times of a training set), and detects their format from
//! their content.
//!
//! - `folder` lists the files of a `disk_tree` or a `bucket_tree`.
//! - `stream` decompresses and transcodes a file, and `json`, `csv` and `parquet` split it into rows.
//! - `cell` and `column` read the values of a table, and `names` finds its columns.
//! - `name_tree` matches the names inside nested values.
//! - `notation` rewrites the numbers and dates of spreadsheets, and `lists` the lists of other tools.
//! - `local_times` applies a zone to the times of Parquet that have none.
//! - `text_signs` records signs of a truncated or damaged text, and `lines` limits the length of a line.

mod bucket_tree;
pub mod cell;
pub(crate) mod column;
mod csv;
mod disk_tree;
mod folder;
mod json;
pub mod lines;
mod lists;
mod local_times;
pub mod name_tree;
pub mod names;
mod notation;
mod parquet;
pub(crate) mod shapes;
mod stream;
mod text_signs;

use std::fmt;
use std::fs::File;
use std::path::Path;
use std::rc::Rc;

use anyhow::{Context, bail};
use arrow_array::ArrayRef;

pub use self::bucket_tree::BucketTree;
use self::csv::CsvLayout;
pub use self::csv::CsvTable;
pub use self::disk_tree::DiskTree;
pub use self::folder::{InputFile, InputFolder, list_files, list_folder};
pub use self::json::{JsonLayout, JsonRows, members};
pub use self::lists::{ItemKind, ListRewriter, ListShape, UnclearList};
pub use self::local_times::{LocalTimes, ReadPlace, TimeUse};
pub use self::notation::ColumnKind;
pub use self::notation::{ArrivalTimes, DateOrder, DecimalMark, TableNotation, ZoneScope};
pub use self::parquet::{ParquetTable, ParquetTypes};
use self::stream::PeekedStream;
pub use self::text_signs::TextSigns;

/// Rows per batch, chosen so that a few columns fit in the L2 cache.
pub(crate) const BATCH_ROWS: usize = 8192;
/// Batches of wide rows end at about this size.
pub(crate) const BATCH_BYTES: usize = 4 << 20;

/// A file and the number of a line (from 1) or of a Parquet row (from 0), for messages.
#[derive(Clone, Copy, Debug)]
pub enum RowLocation<'a> {
    Line(&'a Path, usize),
    Row(&'a Path, usize),
}

impl fmt::Display for RowLocation<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Line(path, line) => write!(f, "{}:{line}", path.display()),
            Self::Row(path, row) => write!(f, "{}, row {row}", path.display()),
        }
    }
}

/// Consecutive rows of a table.
pub struct TableBatch {
    pub columns: Vec<ArrayRef>,
    /// The number of each row, as in [`RowLocation`].
    pub numbers: Vec<usize>,
}

pub enum FileRows {
    Json(JsonRows),
    Csv(Box<CsvTable>),
    Parquet(Box<ParquetTable<File>>),
}

/// What the caller expects of a file.
pub struct ExpectedRows<'a> {
    /// Names of columns, which distinguish the header of a CSV file from titles above it.
    pub columns: &'a [String],
    pub types: ParquetTypes,
    /// Whether text without such a header has one record per line, in a format other than JSON.
    pub plain_lines: bool,
}

/// Opens a file. Text is read in a single pass, so it may come from a pipe.
pub fn open(path: &Path, expected: &ExpectedRows<'_>) -> anyhow::Result<FileRows> {
    detect(path, expected).with_context(|| path.display().to_string())
}

/// Whether a file, or any file of a folder, may be CSV. A pipe may be, because it can be read only once. Errors are
/// left to the reader of the files.
fn may_have_csv(path: &Path) -> bool {
    let expected = ExpectedRows { columns: &[], types: ParquetTypes::Plain, plain_lines: false };
    let may_be_csv = |path: &Path| !path.is_file() || matches!(detect(path, &expected), Ok(FileRows::Csv(_)));
    path.exists() && list_files(path).is_ok_and(|files| files.iter().any(|file| may_be_csv(&file.path)))
}

fn detect(path: &Path, expected: &ExpectedRows<'_>) -> anyhow::Result<FileRows> {
    let file = File::open(path)?;
    let stream = PeekedStream::new(file.try_clone()?)?;
    if stream.head().starts_with(b"PAR1") {
        if !file.metadata()?.is_file() {
            bail!("Parquet cannot be read from a pipe; save it as a file");
        }
        return Ok(FileRows::Parquet(Box::new(ParquetTable::open(file, expected.types)?)));
    }

    let has_byte_order_mark = stream.head().starts_with("\u{feff}".as_bytes()) && !expected.plain_lines;
    let extension = path.extension().unwrap_or_default().to_string_lossy().to_lowercase();
    let signs = Rc::<TextSigns>::default();
    let text = stream.decompressed(&extension)?.into_utf8(Rc::clone(&signs))?;
    if extension == "parquet" {
        bail!("it is not a Parquet file; export it again, or correct its name");
    }

    let head = text.head().trim_ascii();
    let layout = if expected.plain_lines { JsonLayout::Lines } else { JsonLayout::detect(head) };
    // `Lines` is also the layout of text that is not JSON at all.
    let may_be_csv = !head.is_empty() && !head.starts_with(b"{") && layout == JsonLayout::Lines;
    if may_be_csv {
        let csv = CsvLayout::detect(text.head(), expected.columns);
        let has_known_header = csv.known_columns > 1;
        let has_record_per_line = expected.plain_lines || resembles_json_lines(head, &extension);
        if has_known_header || !has_record_per_line {
            return Ok(FileRows::Csv(Box::new(CsvTable::open(
                path,
                text.into_reader(),
                csv,
                has_byte_order_mark,
                signs,
            )?)));
        }
    }
    Ok(FileRows::Json(JsonRows::new(path, text.into_reader(), layout, has_byte_order_mark, signs)))
}

/// Whether a text seems to be JSON lines, although it does not begin with an object. The first line may be a tombstone
/// or a damaged record.
fn resembles_json_lines(head: &[u8], extension: &str) -> bool {
    matches!(extension, "json" | "jsonl" | "ndjson")
        || head.starts_with(b"[")
        || head.windows(2).any(|pair| pair == b"\n{")
}

#[cfg(test)]
mod tests;
