//! Notices the signs that a tool has lost information while it wrote the lists of a column.
//!
//! These lists are still read as they are written, because most files with such signs are right.

use featuregrid_protocol::expression::ValueType;

use super::items::{ItemKind, ListShape, has_all_numpy_digits};
use super::syntax::{ListDialect, ListItem};
use crate::input::cell::is_number;

const ROUNDED: &str =
    "has numbers with 8 digits after the point, to which NumPy rounds an array, so they may differ from the originals";
const UNQUOTED: &str = "has texts without quotes, which is right unless DuckDB before 1.3 wrote them: a text with a comma is then read as two items";

/// What the cells of one column have shown so far.
#[derive(Debug, Default)]
pub(super) struct LossSigns {
    has_rounded_numbers: bool,
    /// NumPy writes no commas, so its signs mean nothing in a column that has one.
    has_commas: bool,
    has_unquoted_texts: bool,
    /// Only the releases of DuckDB that quote a comma write a text in the quotes that it needs.
    has_quoted_text: bool,
}

impl LossSigns {
    /// Notes any cell, because NumPy's array of a single number is also JSON.
    pub(super) fn note_numbers(&mut self, cell: &str, shape: &ListShape) {
        self.has_commas = self.has_commas || cell.contains(',');
        if !self.has_commas && !self.has_rounded_numbers && !shape.has_only_texts() {
            self.has_rounded_numbers = ListDialect::Python.parse(cell).is_some_and(|list| has_rounded_number(&list));
        }
    }

    /// Notes a cell that is read in `dialect`.
    pub(super) fn note_texts(&mut self, cell: &str, dialect: ListDialect, shape: &ListShape) {
        if dialect == ListDialect::DuckDb
            && let Some(list) = dialect.parse(cell)
        {
            self.note_items(&list, shape.kind_of(""));
        }
    }

    fn note_items(&mut self, list: &ListItem<'_>, kind: ItemKind) {
        let ListItem::List(items) = list else { return };
        for item in items {
            match item {
                // These apostrophes may be part of the text.
                ListItem::Quoted(_) if item.has_needless_quotes() => self.has_unquoted_texts = true,
                ListItem::Quoted(_) => self.has_quoted_text = true,
                ListItem::Bare(word) if is_text(word, kind) => self.has_unquoted_texts |= items.len() > 1,
                _ => self.note_items(item, kind),
            }
        }
    }

    pub(super) fn warning(&self, column: &str) -> Option<String> {
        let cause = if self.has_rounded_numbers && !self.has_commas {
            ROUNDED
        } else if self.has_unquoted_texts && !self.has_quoted_text {
            UNQUOTED
        } else {
            return None;
        };
        Some(format!("column `{column}` {cause}; to be sure, export the lists as JSON, or the file as Parquet"))
    }
}

fn has_rounded_number(item: &ListItem<'_>) -> bool {
    match item {
        ListItem::Bare(number) => has_all_numpy_digits(number),
        ListItem::List(items) => items.iter().any(has_rounded_number),
        _ => false,
    }
}

fn is_text(word: &str, kind: ItemKind) -> bool {
    match kind {
        ItemKind::Typed(item) => item == ValueType::Text,
        ItemKind::Inferred => !is_number(word) && word != "true" && word != "false",
    }
}
