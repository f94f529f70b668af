//! Notices the notations in which a tool may have lost information while it wrote the lists of a column.
//!
//! These lists are still read as they are written, because most such files are right.

use featuregrid_protocol::expression::ValueType;

use super::items::{ItemKind, ListShape, has_all_numpy_digits};
use super::syntax::{ListDialect, ListItem};
use crate::input::cell::is_number;

const ROUNDED: &str = "has numbers as NumPy prints them, so they may differ from the originals: NumPy rounds an array to 8 digits after the point";
const UNQUOTED: &str = "has texts without quotes, which is right unless DuckDB before 1.3 wrote them: that release does not preserve commas, quotes or outer spaces in a text";

/// What the cells of one column have shown so far.
#[derive(Debug, Default)]
pub(super) struct LossSigns {
    has_rounded_numbers: bool,
    /// NumPy writes no commas, so its signs mean nothing in a column that has one.
    has_commas: bool,
    /// Quotes elsewhere in the column do not prove a newer DuckDB, because they may be part of a text.
    has_unquoted_texts: bool,
}

impl LossSigns {
    /// Notes any cell, because NumPy's array of a single number is also JSON.
    pub(super) fn note_numbers(&mut self, cell: &str, shape: &ListShape) {
        self.has_commas = self.has_commas || cell.contains(',');
        // A list of Python, as in `[np.float64(0.5)]`, has all digits.
        if self.has_commas || self.has_rounded_numbers || shape.has_only_texts() || cell.contains('(') {
            return;
        }
        let list = ListDialect::Python.parse(cell);
        self.has_rounded_numbers = list.is_some_and(|list| has_rounded_number(&list, false, shape.kind_of("")));
    }

    /// Notes a cell that is read in `dialect`.
    pub(super) fn note_texts(&mut self, cell: &str, dialect: ListDialect, shape: &ListShape) {
        if dialect == ListDialect::DuckDb && !self.has_unquoted_texts {
            self.has_unquoted_texts = dialect.parse(cell).is_some_and(|list| has_unquoted_text(&list, "", shape));
        }
    }

    pub(super) fn warning(&self, column: &str) -> Option<String> {
        let cause = if self.has_rounded_numbers && !self.has_commas {
            ROUNDED
        } else if self.has_unquoted_texts {
            UNQUOTED
        } else {
            return None;
        };
        Some(format!("column `{column}` {cause}; to be sure, export the lists as JSON, or the file as Parquet"))
    }
}

/// NumPy drops trailing zeros, so even `[0.5 2. ]` may be rounded. A lone `[0.5]` is taken for JSON.
fn has_rounded_number(item: &ListItem<'_>, has_neighbours: bool, kind: ItemKind) -> bool {
    match item {
        ListItem::Bare(number) if number.contains('.') => {
            let is_numpy = has_neighbours || number.ends_with('.') || has_all_numpy_digits(number);
            number.contains('e') || (is_numpy && kind != ItemKind::Typed(ValueType::Int))
        }
        ListItem::List(items) => items.iter().any(|item| has_rounded_number(item, items.len() > 1, kind)),
        _ => false,
    }
}

/// `member` is the name of the item in its record, or empty.
fn has_unquoted_text(item: &ListItem<'_>, member: &str, shape: &ListShape) -> bool {
    match item {
        // These apostrophes may be part of the text.
        ListItem::Quoted(_) => item.has_needless_quotes(),
        ListItem::Bare(word) => is_text(word, shape.kind_of(member)),
        ListItem::Null => shape.kind_of(member) == ItemKind::Typed(ValueType::Text),
        ListItem::List(items) => items.iter().any(|item| has_unquoted_text(item, member, shape)),
        ListItem::Record(members) => members.iter().any(|(name, item)| has_unquoted_text(item, name, shape)),
        ListItem::Elision => false,
    }
}

fn is_text(word: &str, kind: ItemKind) -> bool {
    match kind {
        ItemKind::Typed(item) => item == ValueType::Text,
        ItemKind::Inferred => !is_number(word) && word != "true" && word != "false",
    }
}
