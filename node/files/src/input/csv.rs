//! Reads CSV as batches of text columns. Detects the separator, and skips titles above the header, empty rows and
//! repeated headers. `encoding` decodes the cells, `backslashes` rewrites Spark's quotes, and `quotes` finds stray
//! ones.

mod backslashes;
mod encoding;
mod quotes;

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::io::{BufRead, Chain, Read, Take};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

use anyhow::{Context, anyhow, bail};
use arrow_array::builder::StringBuilder;
use arrow_array::{ArrayRef, StringArray};
use csv::{ByteRecord, Reader, ReaderBuilder, Terminator};
use featuregrid_actors::tables::{SPILLED_CELL, UNCLEAR_BACKSLASHES};
use featuregrid_protocol::limits::FILE_LINE_BYTES_MAX;

use self::backslashes::StandardQuotes;
use self::encoding::{CsvEncoding, windows_1252};
use self::quotes::{RecordedInput, stray_quote};
use super::lists::{ListRewriter, ListShape, UnclearList};
use super::notation::{ColumnKind, ColumnRewriter, TableNotation};
use super::text_signs::TextSigns;
use super::{BATCH_BYTES, BATCH_ROWS, RowLocation, TableBatch, names};

const SEPARATORS: [u8; 4] = *b",;\t|";
/// The header is among this many rows.
const HEADER_ROWS_MAX: usize = 32;
/// A marker that is appended to the input to detect an unclosed quote. The parser accepts such a quote, but the marker
/// then ends up inside a cell.
const SENTINEL: &[u8] = b"\n\xFF\0\xFF";

#[derive(Clone, Copy, Debug)]
pub(super) struct CsvLayout {
    separator: u8,
    /// False if lines end with a carriage return alone.
    has_line_feeds: bool,
    /// The number of rows above the header.
    title_rows: usize,
    /// The number of header cells that match an expected column name.
    pub(super) known_columns: usize,
}

impl CsvLayout {
    /// Chooses the separator and the row with the most `expected` names, or else those that look most like a table.
    pub(super) fn detect(head: &[u8], expected: &[String]) -> Self {
        let count = |wanted: u8| head.iter().filter(|byte| **byte == wanted).count();
        // Lines end with line feeds unless carriage returns clearly outnumber them.
        let has_line_feeds = 2 * count(b'\n') >= count(b'\r');
        let mut best = Self { separator: b',', has_line_feeds, title_rows: 0, known_columns: 0 };
        let mut best_shape = (0, 0);
        let is_known = |cell: &&[u8]| {
            let cell = str::from_utf8(cell).map_or_else(|_| windows_1252(cell).unwrap_or_default().into(), Cow::from);
            expected.iter().any(|name| names::are_alike(name, unpadded(&cell)))
        };

        for separator in SEPARATORS {
            let parser = Self { separator, ..best }.parser(StandardQuotes::new(head, separator));
            let rows: Vec<ByteRecord> =
                parser.into_byte_records().map_while(Result::ok).take(HEADER_ROWS_MAX).collect();
            for (title_rows, row) in rows.iter().enumerate() {
                let known_columns = row.iter().filter(is_known).count();
                let shape = table_shape(&rows[title_rows..]);
                // The shape decides only as long as no candidate has an expected name.
                if known_columns > best.known_columns || (best.known_columns == 0 && shape > best_shape) {
                    best = Self { separator, has_line_feeds, title_rows, known_columns };
                    best_shape = shape;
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

/// Scores how much `rows` look like a table whose header is the first row: by the number of rows as wide as the header,
/// and then by that width. `rows` must not be empty.
fn table_shape(rows: &[ByteRecord]) -> (usize, usize) {
    let width = rows[0].len();
    let filled_cells = rows[0].iter().filter(|cell| !cell.trim_ascii().is_empty()).count();
    // A title has few cells, and the wrong separator does not split the header like the other rows.
    let is_mostly_filled = width > 1 && 2 * filled_cells > width;
    let may_be_header = is_mostly_filled || is_narrow_header(rows);
    let rows_alike = if may_be_header { rows.iter().filter(|row| row.len() == width).count() } else { 0 };
    (rows_alike, width)
}

/// Whether the first row is a header, although notes beside the table give it many empty cells. The row must begin with
/// several names, the next row must have a number below one of them, and no row may have more names.
///
/// ```text
/// user,amount,,,
/// u1,12.50,,,checked by Ann
/// ```
fn is_narrow_header(rows: &[ByteRecord]) -> bool {
    let is_value = |cell: &[u8]| cell.trim_ascii().first().is_some_and(u8::is_ascii_digit);
    let names = |row: &ByteRecord| match row.iter().any(is_value) {
        true => 0,
        false => row.iter().take_while(|cell| !cell.trim_ascii().is_empty()).count(),
    };
    let [first, next, ..] = rows else { return false };
    let name_count = names(first);
    name_count > 1 && next.iter().take(name_count).any(is_value) && rows.iter().all(|row| names(row) <= name_count)
}

/// The parser's input, from the innermost layer to the outermost:
///
/// 1. `StandardQuotes` rewrites the file's backslash escapes.
/// 2. `Chain` appends the sentinel.
/// 3. `Take` limits the length of a row. The limit starts at 0, and `advance` sets it anew for each row.
/// 4. `RecordedInput` retains the raw bytes of the current row, to check its quotes.
type BoundedInput = RecordedInput<Take<Chain<StandardQuotes<Box<dyn BufRead>>, &'static [u8]>>>;

/// Yields batches in which empty cells are null.
pub struct CsvTable {
    pub names: Vec<String>,
    /// Signs of a damaged or misread text, which become warnings.
    pub signs: Rc<TextSigns>,
    path: PathBuf,
    layout: CsvLayout,
    parser: Reader<BoundedInput>,
    /// The row that was read last, and the line in which it begins.
    row: ByteRecord,
    line: usize,
    /// Whether the header has a space after each separator. Otherwise spaces belong to the values.
    is_padded: bool,
    encoding: CsvEncoding,
    /// The header cells as written, to recognize repeated headers.
    header: Vec<String>,
    rewriter: ColumnRewriter,
    /// The columns of lists, by index.
    lists: Vec<(usize, ListRewriter)>,
}

impl CsvTable {
    /// Reads up to and including the header. `is_marked` says whether the file began with a UTF-8 byte order mark.
    pub(super) fn open(
        path: &Path,
        input: Box<dyn BufRead>,
        layout: CsvLayout,
        is_marked: bool,
        signs: Rc<TextSigns>,
    ) -> anyhow::Result<Self> {
        let mut table = Self {
            names: Vec::new(),
            signs,
            path: path.to_owned(),
            layout,
            parser: layout
                .parser(RecordedInput::new(StandardQuotes::new(input, layout.separator).chain(SENTINEL).take(0))),
            row: ByteRecord::new(),
            line: 0,
            is_padded: false,
            encoding: if is_marked { CsvEncoding::Utf8 } else { CsvEncoding::Ascii },
            header: Vec::new(),
            rewriter: ColumnRewriter::default(),
            lists: Vec::new(),
        };

        for _ in 0..=layout.title_rows {
            table.advance().context("it cannot be read as CSV, JSON or Parquet")?;
        }
        table.is_padded = table.row.len() > 1 && table.row.iter().skip(1).all(|name| name.starts_with(b" "));
        let header = cells(&table.row, &mut table.encoding, table.is_padded)
            .context("it cannot be read as CSV, JSON or Parquet")?;

        let mut names = Vec::new();
        let mut seen = BTreeSet::new();
        for (number, name) in (1..).zip(&header[..filled(&header)]) {
            let name = if name.trim().is_empty() { format!("column_{number}") } else { name.trim().to_owned() };
            let is_new = seen.insert(name.clone());
            // Without a known column, the row may not be a header at all.
            if layout.known_columns > 0 && !is_new {
                bail!("the header in line {} has two columns `{name}`; rename one", table.line);
            }
            names.push(name);
        }
        let header = header.into_iter().map(Cow::into_owned).collect();
        Ok(Self { names, header, ..table })
    }

    /// Enables the conversion of locale-specific numbers and dates in these columns.
    pub fn rewrite(&mut self, columns: impl Iterator<Item = (usize, ColumnKind)>, notation: &TableNotation) {
        let named = columns.filter_map(|(column, kind)| Some((column, self.names.get(column)?.as_str(), kind)));
        self.rewriter = ColumnRewriter::new(named, notation, self.layout.separator);
    }

    /// Enables the conversion of the lists in these columns to JSON.
    pub fn rewrite_lists(&mut self, columns: impl Iterator<Item = (usize, ListShape)>, notation: &TableNotation) {
        let own = columns.filter(|(column, _)| *column < self.names.len());
        self.lists = own.map(|(column, shape)| (column, ListRewriter::new(shape, notation.zone.as_deref()))).collect();
    }

    /// Like [`Self::rewrite`] for rows that were read before, in the columns that look like numbers or dates.
    pub fn rewrite_sample(
        &self,
        columns: &mut [StringArray],
        lines: &[usize],
        notation: &TableNotation,
    ) -> anyhow::Result<()> {
        let named = columns.iter().zip(&self.names).enumerate();
        let kinds = named.filter_map(|(at, (cells, name))| Some((at, name.as_str(), ColumnKind::guess(cells)?)));
        ColumnRewriter::new(kinds, notation, self.layout.separator)
            .rewrite(columns, |row| RowLocation::Line(&self.path, lines[row]))
    }

    /// Whether the zone of the notation was applied to a row that was read.
    pub fn has_applied_zone(&self) -> bool {
        self.rewriter.has_applied_zone
    }

    /// What the user should know about the rows that were read.
    pub fn warning(&self) -> Option<String> {
        let encoding =
            (self.encoding == CsvEncoding::Windows1252).then_some("it is not UTF-8, and is read as Windows-1252");
        let backslashes = self.signs.has_unclear_backslashes.get().then_some(UNCLEAR_BACKSLASHES);
        let spilled = self.signs.has_spilled_cell.get().then_some(SPILLED_CELL);
        encoding
            .into_iter()
            .chain(backslashes)
            .chain(spilled)
            .map(str::to_owned)
            .chain(self.list_warnings())
            .reduce(|one, other| format!("{one}; {other}"))
    }

    /// The part of [`Self::warning`] that is about the columns of lists.
    pub fn list_warnings(&self) -> impl Iterator<Item = String> {
        self.lists.iter().filter_map(|(column, rewriter)| rewriter.warning(&self.names[*column]))
    }

    /// Reads the next row. Returns false at the end of the file.
    fn advance(&mut self) -> anyhow::Result<bool> {
        let start = self.parser.position().byte();
        self.parser.get_mut().forget(start);
        self.parser.get_mut().input.set_limit(FILE_LINE_BYTES_MAX as u64);
        let has_row = self.parser.read_byte_record(&mut self.row)?;
        // The sentinel's line feed ends the last row, so the rest of the sentinel arrives as a row of its own.
        if !has_row || self.row.as_slice() == &SENTINEL[1..] {
            return Ok(false);
        }

        let bytes = self.row.as_slice();
        let is_too_long = self.parser.get_ref().input.limit() == 0;
        let is_unterminated = bytes.ends_with(SENTINEL) || is_too_long;
        self.line = self.first_line_of_row(is_unterminated);

        let spans_lines = bytes.contains(if self.layout.has_line_feeds { &b'\n' } else { &b'\r' });
        if is_too_long && !spans_lines {
            bail!("the line is longer than the limit of {} MiB", FILE_LINE_BYTES_MAX >> 20);
        }
        if is_unterminated {
            bail!("the row does not end; close its quote, and write a quote inside a value as \"\"");
        }

        if spans_lines || bytes.contains(&b'\\') {
            self.check_quotes(start, spans_lines)?;
        }
        Ok(true)
    }

    /// The line in which the row that was just read begins. The parser reports only the line after the row, and counts
    /// only line feeds.
    fn first_line_of_row(&self, is_unterminated: bool) -> usize {
        if !self.layout.has_line_feeds {
            return self.line + 1;
        }
        let inner_line_feeds = self.row.as_slice().iter().filter(|byte| **byte == b'\n').count();
        let final_line_feed = usize::from(!is_unterminated);
        self.parser.position().line() as usize - inner_line_feeds - final_line_feed
    }

    /// Fails if the row that was just read, from the byte `start` on, has a stray quote. The parser accepts such a
    /// quote, and would silently merge rows or cells.
    fn check_quotes(&mut self, start: u64, spans_lines: bool) -> anyhow::Result<()> {
        let written = self.parser.get_ref().between(start, self.parser.position().byte());
        let Some(quote) = stray_quote(written, self.layout.separator) else { return Ok(()) };

        // Point the error at the line of the quote. `written` may begin with empty lines, which `self.line` already
        // includes.
        self.line += written[..quote].iter().skip_while(|byte| **byte == b'\n').filter(|byte| **byte == b'\n').count();
        if spans_lines {
            bail!(
                "a quote opens here, and the next one is lines later, inside a value; close it, and write a quote inside a value as \"\""
            );
        }
        bail!(
            "a quote follows a backslash here, unlike in earlier rows; write a quote inside a value as \"\", which Spark does with the option escape=\""
        )
    }

    /// The columns and the line of each row. There are no rows at the end of the file.
    fn next_rows(&mut self) -> anyhow::Result<(Vec<StringArray>, Vec<usize>)> {
        let mut columns: Vec<StringBuilder> = self.names.iter().map(|_| StringBuilder::with_capacity(0, 0)).collect();
        let mut lines = Vec::new();
        let mut bytes = 0;
        while lines.len() < BATCH_ROWS && bytes < BATCH_BYTES && self.advance()? {
            let cells = cells(&self.row, &mut self.encoding, self.is_padded)?;
            // Concatenated exports repeat the header.
            let is_header = cells.iter().map(|cell| cell.trim_start_matches('\u{feff}')).eq(&self.header);
            // The header may end with blank cells, which are not columns. In a row of the same width, the cells below
            // them are notes beside the table, and are ignored.
            let without_notes = if cells.len() == self.header.len() { &cells[..columns.len()] } else { &cells[..] };
            if filled(without_notes) == 0 || (is_header && self.layout.known_columns > 0) {
                continue;
            }

            // The row needs a cell for every column, and no value beyond them apart from such notes.
            let fits_header = cells.len() >= columns.len() && filled(without_notes) <= columns.len();
            if !fits_header {
                bail!(
                    "the header has {} cells, but this row has {}; complete or remove it, and quote values that contain {:?}",
                    if cells.len() < columns.len() { columns.len() } else { self.header.len() },
                    cells.len(),
                    char::from(self.layout.separator)
                );
            }

            // A note right beside the table may really be a value that an unquoted separator has pushed there.
            if cells.get(columns.len()).is_some_and(|cell| !cell.trim().is_empty()) {
                self.signs.has_spilled_cell.set(true);
            }

            for (column, cell) in columns.iter_mut().zip(cells) {
                column.append_option(Some(&cell).filter(|cell| !cell.is_empty()));
                // Arrow also stores an offset for each cell.
                bytes += cell.len() + size_of::<i32>();
            }
            lines.push(self.line);
        }
        Ok((columns.iter_mut().map(StringBuilder::finish).collect(), lines))
    }

    fn next_batch(&mut self) -> anyhow::Result<Option<TableBatch>> {
        let (mut columns, numbers) =
            self.next_rows().with_context(|| RowLocation::Line(&self.path, self.line).to_string())?;

        // Reach through the layers of `BoundedInput`.
        let (standard_quotes, _) = self.parser.get_ref().input.get_ref().get_ref();
        self.signs.has_unclear_backslashes.set(standard_quotes.is_unclear);

        self.rewriter.rewrite(&mut columns, |row| RowLocation::Line(&self.path, numbers[row]))?;
        for (column, rewriter) in &mut self.lists {
            let cells = &mut columns[*column];
            let rewritten = rewriter.rewrite(cells.iter()).map_err(|UnclearList { row, message }| {
                anyhow!("{}, column `{}`: {message}", RowLocation::Line(&self.path, numbers[row]), self.names[*column])
            })?;
            if !rewritten.is_empty() {
                let rows = cells.iter().enumerate();
                *cells = rows.map(|(row, cell)| rewritten.get(&row).map(String::as_str).or(cell)).collect();
            }
        }
        let columns = columns.into_iter().map(|column| Arc::new(column) as ArrayRef).collect();
        Ok((!numbers.is_empty()).then_some(TableBatch { columns, numbers }))
    }
}

impl Iterator for CsvTable {
    type Item = anyhow::Result<TableBatch>;

    fn next(&mut self) -> Option<Self::Item> {
        self.next_batch().transpose()
    }
}

/// Decodes the cells of a row, without a trailing carriage return or padding.
fn cells<'r>(row: &'r ByteRecord, encoding: &mut CsvEncoding, is_padded: bool) -> anyhow::Result<Vec<Cow<'r, str>>> {
    let narrow = |cell: &mut Cow<'r, str>, part: fn(&str) -> &str| {
        *cell = match cell {
            Cow::Borrowed(text) => part(text).into(),
            Cow::Owned(text) => part(text).to_owned().into(),
        };
    };

    let mut cells = encoding.decode(row)?;
    if let Some(last) = cells.last_mut() {
        narrow(last, |cell| cell.trim_end_matches('\r'));
    }
    if is_padded {
        for cell in &mut cells {
            narrow(cell, unpadded);
        }
    }
    Ok(cells)
}

/// The number of cells up to the last one that is not blank.
fn filled(cells: &[Cow<'_, str>]) -> usize {
    cells.iter().rposition(|cell| !cell.trim().is_empty()).map_or(0, |last| last + 1)
}

/// Removes outer spaces, and the quotes that the parser did not recognize because of them.
fn unpadded(cell: &str) -> &str {
    let cell = cell.trim();
    cell.strip_prefix('"').and_then(|cell| cell.strip_suffix('"')).unwrap_or(cell)
}
