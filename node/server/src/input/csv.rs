//! Reads CSV as batches of text columns. Detects the separator, and skips titles above the header and empty rows.

use std::io::{BufRead, Chain, Read, Take};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, bail};
use arrow_array::ArrayRef;
use arrow_array::builder::StringBuilder;
use csv::{ByteRecord, Reader, ReaderBuilder, Terminator};
use featuregrid_protocol::limits::FILE_LINE_BYTES_MAX;

use super::{BATCH_BYTES, BATCH_ROWS, RowLocation, TableBatch, names};

const SEPARATORS: [u8; 4] = *b",;\t|";
/// The header is among this many rows.
const HEADER_ROWS_MAX: usize = 32;
/// Appended to the file. The parser accepts a quote that is never closed, but then these bytes end up in a cell.
const SENTINEL: &[u8] = b"\n\xFF\0\xFF";

#[derive(Clone, Copy, Debug)]
pub(super) struct CsvLayout {
    separator: u8,
    /// False if lines end with a carriage return alone.
    has_line_feeds: bool,
    title_rows: usize,
    pub(super) known_columns: usize,
}

impl CsvLayout {
    /// Chooses the separator and the row with the most `expected` names, or without any, the widest row.
    pub(super) fn detect(head: &[u8], expected: &[String]) -> Self {
        let count = |wanted: u8| head.iter().filter(|byte| **byte == wanted).count();
        let has_line_feeds = 2 * count(b'\n') >= count(b'\r');
        let mut best = Self { separator: b',', has_line_feeds, title_rows: 0, known_columns: 0 };
        let mut widest = 0;
        let is_known = |cell: &&[u8]| {
            let cell = String::from_utf8_lossy(cell);
            expected.iter().any(|name| names::are_alike(name, unpadded(&cell)))
        };
        for separator in SEPARATORS {
            let rows = Self { separator, ..best }.parser(head).into_byte_records();
            for (title_rows, row) in rows.map_while(Result::ok).take(HEADER_ROWS_MAX).enumerate() {
                let known_columns = row.iter().filter(is_known).count();
                if known_columns > best.known_columns || best.known_columns == 0 && row.len() > widest {
                    best = Self { separator, has_line_feeds, title_rows, known_columns };
                    widest = row.len();
                }
            }
        }
        best
    }

    fn parser<R: Read>(self, input: R) -> Reader<R> {
        // If a row ended at the carriage return, the parser's line count would depend on the kind of line end.
        let end = if self.has_line_feeds { Terminator::Any(b'\n') } else { Terminator::CRLF };
        let mut builder = ReaderBuilder::new();
        builder.has_headers(false).flexible(true).delimiter(self.separator).terminator(end).from_reader(input)
    }
}

type BoundedInput = Take<Chain<Box<dyn BufRead>, &'static [u8]>>;

/// Yields batches in which empty cells are null.
pub(crate) struct CsvTable {
    pub(crate) names: Vec<String>,
    path: PathBuf,
    layout: CsvLayout,
    parser: Reader<BoundedInput>,
    row: ByteRecord,
    line: usize,
    /// Whether the header has a space after each separator. Otherwise spaces belong to the values.
    is_padded: bool,
}

impl CsvTable {
    pub(super) fn open(path: &Path, input: Box<dyn BufRead>, layout: CsvLayout) -> anyhow::Result<Self> {
        let parser = layout.parser(input.chain(SENTINEL).take(0));
        let path = path.to_owned();
        let mut table =
            Self { names: Vec::new(), path, layout, parser, row: ByteRecord::new(), line: 0, is_padded: false };
        for _ in 0..=layout.title_rows {
            table.advance().context("it cannot be read as CSV, JSON or Parquet")?;
        }
        table.is_padded = table.row.len() > 1 && table.row.iter().skip(1).all(|name| name.starts_with(b" "));
        let header = table.cells().context("it cannot be read as CSV, JSON or Parquet")?;
        let mut names = Vec::new();
        for (number, name) in (1..).zip(&header[..filled(&header)]) {
            let name = if name.trim().is_empty() { format!("column_{number}") } else { name.trim().to_owned() };
            if layout.known_columns > 0 && names.contains(&name) {
                bail!("the header in line {} has two columns `{name}`; rename one", table.line);
            }
            names.push(name);
        }
        Ok(Self { names, ..table })
    }

    /// Reads the next row. Returns false at the end of the file.
    fn advance(&mut self) -> anyhow::Result<bool> {
        self.parser.get_mut().set_limit(FILE_LINE_BYTES_MAX as u64);
        if !self.parser.read_byte_record(&mut self.row)? || self.row.as_slice() == &SENTINEL[1..] {
            return Ok(false);
        }
        let bytes = self.row.as_slice();
        let is_open = bytes.ends_with(SENTINEL) || self.parser.get_ref().limit() == 0;
        self.line = if self.layout.has_line_feeds {
            let line_feeds = bytes.iter().filter(|byte| **byte == b'\n').count() + usize::from(!is_open);
            self.parser.position().line() as usize - line_feeds
        } else {
            self.line + 1
        };
        if is_open {
            bail!("the row does not end; close its quote, and write a quote inside a value as \"\"");
        }
        Ok(true)
    }

    fn cells(&self) -> anyhow::Result<Vec<&str>> {
        let cells: Result<Vec<&str>, _> = self.row.iter().map(str::from_utf8).collect();
        let mut cells = cells.ok().context("it is not UTF-8 text; save the file as \"CSV UTF-8\"")?;
        if let Some(last) = cells.last_mut() {
            *last = last.trim_end_matches('\r');
        }
        if self.is_padded {
            cells.iter_mut().for_each(|cell| *cell = unpadded(cell));
        }
        Ok(cells)
    }

    fn next_batch(&mut self) -> anyhow::Result<Option<TableBatch>> {
        let mut columns: Vec<StringBuilder> = self.names.iter().map(|_| StringBuilder::new()).collect();
        let mut numbers = Vec::new();
        let mut bytes = 0;
        while numbers.len() < BATCH_ROWS && bytes < BATCH_BYTES && self.advance()? {
            let cells = self.cells()?;
            if filled(&cells) == 0 {
                continue;
            }
            if !(filled(&cells)..=cells.len()).contains(&columns.len()) {
                bail!(
                    "the header has {} cells, but this row has {}; complete or remove it, and quote values that contain {:?}",
                    columns.len(),
                    cells.len(),
                    char::from(self.layout.separator)
                );
            }
            for (column, cell) in columns.iter_mut().zip(cells) {
                column.append_option(Some(cell).filter(|cell| !cell.is_empty()));
                bytes += cell.len() + size_of::<i32>();
            }
            numbers.push(self.line);
        }
        let columns = columns.iter_mut().map(|column| Arc::new(column.finish()) as ArrayRef).collect();
        Ok((!numbers.is_empty()).then_some(TableBatch { columns, numbers }))
    }
}

impl Iterator for CsvTable {
    type Item = anyhow::Result<TableBatch>;

    fn next(&mut self) -> Option<Self::Item> {
        self.next_batch().with_context(|| RowLocation::Line(&self.path, self.line).to_string()).transpose()
    }
}

/// The number of cells up to the last one that is not blank.
fn filled(cells: &[&str]) -> usize {
    cells.iter().rposition(|cell| !cell.trim().is_empty()).map_or(0, |last| last + 1)
}

/// Removes outer spaces, and the quotes that the parser did not recognize because of them.
fn unpadded(cell: &str) -> &str {
    let cell = cell.trim();
    cell.strip_prefix('"').and_then(|cell| cell.strip_suffix('"')).unwrap_or(cell)
}
