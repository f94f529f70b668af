//! Rewrites the lists in a CSV column as JSON. `syntax` parses the cells, and `items` converts their items.
//!
//! ```text
//! pandas   ['hot', None]        DuckDB       [hot, NULL]
//! NumPy    ['hot' None]         PostgreSQL   {hot,NULL}
//! ```
//!
//! A cell such as `[None]` has two readings: a null from Python, or a text from DuckDB. As for numbers and dates,
//! another cell of the same batch or an earlier one must then show which tool wrote the column. A cell that is JSON
//! keeps its value. A cell in no known notation stays as it is, and its reader reports it like any other bad value.

mod items;
mod losses;
mod syntax;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use serde::de::IgnoredAny;

use self::items::ItemWriter;
pub use self::items::{ItemKind, ListShape};
use self::losses::LossSigns;
use self::syntax::{ListDialect, ListItem};
use super::cell::{looks_like_json, repaired};

/// A list whose items cannot be known.
#[derive(Debug, PartialEq, Eq)]
pub struct UnclearList {
    pub row: usize,
    /// Quotes the cell, and states the cause and the remedy.
    pub message: String,
}

#[derive(Debug)]
pub struct ListRewriter {
    writer: ItemWriter,
    /// The dialects of the cells that only one dialect can read.
    seen: BTreeSet<ListDialect>,
    losses: LossSigns,
}

/// A cell as JSON, or the reason why its items cannot be known.
type ListReading = Result<String, &'static str>;

impl ListRewriter {
    /// `zone` is that of items that are times without an offset.
    pub fn new(shape: ListShape, zone: Option<&str>) -> Self {
        Self { writer: ItemWriter::new(shape, zone), seen: BTreeSet::new(), losses: LossSigns::default() }
    }

    /// Whether the zone was applied to an item.
    pub fn has_applied_zone(&self) -> bool {
        self.writer.has_applied_zone
    }

    /// A warning if the tool that wrote `column` may have lost information in the cells that were read.
    pub fn warning(&self, column: &str) -> Option<String> {
        self.losses.warning(column)
    }

    /// Returns the JSON for those cells of a batch that must change, by row.
    pub fn rewrite(
        &mut self,
        cells: impl Iterator<Item = Option<impl AsRef<str>>>,
    ) -> Result<BTreeMap<usize, String>, UnclearList> {
        let mut rewritten = BTreeMap::new();
        let mut undecided = Vec::new();
        for (row, cell) in cells.enumerate() {
            let Some(cell) = cell else { continue };
            let cell = cell.as_ref().trim();
            if !looks_like_json(cell) {
                continue;
            }
            self.losses.note_numbers(cell, &self.writer.shape);
            if self.is_final_json(cell) {
                continue;
            }

            let mut readings = self.readings(cell);
            if readings.iter().any(|(_, reading)| *reading != readings[0].1) {
                undecided.push((row, cell.to_owned(), readings));
            } else if let Some((dialect, reading)) = readings.pop() {
                if readings.is_empty() {
                    self.seen.insert(dialect);
                }
                self.losses.note_texts(cell, dialect, &self.writer.shape);
                rewritten.insert(row, reading.map_err(|cause| unclear(row, cell, cause))?);
            }
        }

        for (row, cell, readings) in undecided {
            rewritten.insert(row, self.decide(&cell, readings).map_err(|cause| unclear(row, &cell, &cause))?);
        }
        Ok(rewritten)
    }

    /// Whether a cell is JSON that needs no conversion.
    fn is_final_json(&self, cell: &str) -> bool {
        let shape = &self.writer.shape;
        // PostgreSQL writes an empty list as `{}`, and DuckDB writes the texts 1 and 2 as `[1, 2]`.
        let is_empty_array = cell == "{}" && !shape.has_records();
        let has_bare_texts = shape.has_only_texts() && !cell.contains('"') && !cell.contains("null");
        // Only the decoder of events accepts a bare `NaN`.
        let json = if shape.is_declared() { cell.into() } else { repaired(cell) };
        !is_empty_array && !has_bare_texts && serde_json::from_str::<IgnoredAny>(&json).is_ok()
    }

    /// The reading of a cell in each dialect that could have written it.
    fn readings(&mut self, cell: &str) -> Vec<(ListDialect, ListReading)> {
        let mut parsed: Vec<(ListDialect, ListItem<'_>)> =
            ListDialect::ALL.into_iter().filter_map(|dialect| Some((dialect, dialect.parse(cell)?))).collect();
        // DuckDB quotes a text only if it must, so `['a', None]` is from Python.
        if parsed.len() > 1 {
            parsed.retain(|(dialect, list)| *dialect != ListDialect::DuckDb || !list.has_needless_quotes());
        }
        parsed.iter().filter_map(|(dialect, list)| Some((*dialect, self.writer.json(list, *dialect)?))).collect()
    }

    /// Chooses among different readings by the dialect of the other cells.
    fn decide(&mut self, cell: &str, readings: Vec<(ListDialect, ListReading)>) -> Result<String, String> {
        let known: Vec<_> = readings.iter().filter(|(dialect, _)| self.seen.contains(dialect)).collect();
        if let [(dialect, reading)] = known[..] {
            self.losses.note_texts(cell, *dialect, &self.writer.shape);
            return reading.clone().map_err(str::to_owned);
        }

        let mut described = Vec::new();
        for (dialect, reading) in readings {
            described.push(format!("{:.60} from {}", reading?, dialect.name()));
        }
        Err(format!("is {}", described.join(", and ")))
    }
}

fn unclear(row: usize, cell: &str, cause: &str) -> UnclearList {
    let cell = cell.split_whitespace().collect::<Vec<_>>().join(" ");
    UnclearList { row, message: format!("`{cell:.60}` {cause}; export the lists as JSON, or the file as Parquet") }
}
