//! Writes the items of a parsed list as JSON values of the types that the definitions need.

use featuregrid_protocol::expression::{ResultType, ValueType};
use featuregrid_protocol::plan::FieldKind;
use serde_json::Value as Json;

use super::ListReading;
use super::syntax::{ListDialect, ListItem};
use crate::input::cell::is_number;
use crate::input::local_times::UTC;
use crate::input::names;
use crate::input::notation::local_time;

/// NumPy prints at most this many digits after the point.
const NUMPY_DIGITS: usize = 8;

const ELIDED: &str = "is missing items, which NumPy has replaced by `...`";
const ROUNDED: &str = "has numbers that NumPy may have rounded to 9 digits";
const UNZONED: &str = "has times without an offset, which may be local, or UTC as NumPy writes all times with a zone";
const SET: &str = "is a Python set, which has no order, or has strings with apostrophes from PostgreSQL";
const UNNAMED: &str = "has PostgreSQL records, which lack the names of their fields";

/// The type of the items of a list, or of one field of its records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ItemKind {
    Typed(ValueType),
    /// A number or a boolean if the item looks like one, and otherwise a text.
    Inferred,
}

/// What is read from the lists of a column.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ListShape {
    /// A list or a vector that a table or a request declares, with the type of its items.
    Declared(ValueType),
    /// The values that are read inside the list, each by the name of its member. The name is empty for a whole item.
    Members(Vec<(String, ItemKind)>),
}

impl ListShape {
    /// Returns `None` unless `kind` is a list or a vector.
    pub fn of(kind: FieldKind) -> Option<Self> {
        let declared = ResultType::from(kind);
        (!declared.is_scalar()).then(|| Self::Declared(declared.item()))
    }

    pub(super) fn is_declared(&self) -> bool {
        matches!(self, Self::Declared(_))
    }

    pub(super) fn has_only_texts(&self) -> bool {
        *self == Self::Declared(ValueType::Text)
    }

    pub(super) fn has_records(&self) -> bool {
        matches!(self, Self::Members(members) if members.iter().any(|(name, _)| !name.is_empty()))
    }

    pub(super) fn kind_of(&self, member: &str) -> ItemKind {
        match self {
            Self::Declared(item) => ItemKind::Typed(*item),
            Self::Members(members) => {
                names::find(members.iter().map(|(name, _)| name), member).map_or(ItemKind::Inferred, |at| members[at].1)
            }
        }
    }
}

#[derive(Debug)]
pub(super) struct ItemWriter {
    pub(super) shape: ListShape,
    zone: Option<String>,
    pub(super) has_applied_zone: bool,
}

impl ItemWriter {
    pub(super) fn new(shape: ListShape, zone: Option<&str>) -> Self {
        Self { shape, zone: zone.map(str::to_owned), has_applied_zone: false }
    }

    /// Returns `None` if the cell cannot be of this column's shape in `dialect`.
    pub(super) fn json(&mut self, cell: &ListItem<'_>, dialect: ListDialect) -> Option<ListReading> {
        match cell {
            ListItem::Record(_) if !self.shape.has_records() => return None,
            ListItem::List(items) if dialect == ListDialect::Postgres && self.shape.has_records() => {
                let is_row = |item: &ListItem<'_>| text_of(item).is_some_and(|text| text.starts_with('('));
                return items.iter().any(is_row).then_some(Err(UNNAMED));
            }
            // DuckDB reads `[1 2]` as a single text, which no list of numbers has.
            ListItem::List(items) if dialect == ListDialect::DuckDb && self.lacks_spaces() => {
                let has_space =
                    |item: &ListItem<'_>| text_of(item).is_some_and(|text| text.contains(char::is_whitespace));
                if items.iter().any(has_space) {
                    return None;
                }
            }
            _ => {}
        }
        Some(self.value(cell, "", dialect))
    }

    /// Whether the items are numbers or booleans.
    fn lacks_spaces(&self) -> bool {
        matches!(self.shape.kind_of(""), ItemKind::Typed(item) if item.is_number() || item == ValueType::Bool)
    }

    /// `member` names the innermost member that contains `item`.
    fn value(&mut self, item: &ListItem<'_>, member: &str, dialect: ListDialect) -> ListReading {
        match item {
            ListItem::Null => Ok("null".to_owned()),
            ListItem::Elision => Err(ELIDED),
            ListItem::Bare(word) if dialect == ListDialect::Postgres && is_in_apostrophes(word) => Err(SET),
            ListItem::Bare(word) => self.scalar(word, self.shape.kind_of(member), dialect),
            ListItem::Quoted(text) => match self.shape.kind_of(member) {
                ItemKind::Inferred => Ok(quoted(text)),
                typed => self.scalar(text, typed, dialect),
            },
            ListItem::List(items) => {
                let items = items.iter().map(|item| self.value(item, member, dialect));
                Ok(format!("[{}]", items.collect::<Result<Vec<_>, _>>()?.join(",")))
            }
            ListItem::Record(members) => {
                let mut written = Vec::new();
                for (name, item) in members {
                    written.push(format!("{}:{}", quoted(name), self.value(item, name, dialect)?));
                }
                Ok(format!("{{{}}}", written.join(",")))
            }
        }
    }

    /// A value that does not fit `kind` becomes a text, which the reader of the list then rejects.
    fn scalar(&mut self, text: &str, kind: ItemKind, dialect: ListDialect) -> ListReading {
        let is_among = |words: &[&str]| words.iter().any(|word| text.eq_ignore_ascii_case(word));
        Ok(match kind {
            ItemKind::Typed(ValueType::Text) => quoted(text),
            // As in Parquet, NaN is null. Python's words are null in every dialect, so that the readings agree.
            ItemKind::Typed(_) if is_among(&["nan", "nat", "none", "<NA>"]) => "null".to_owned(),
            ItemKind::Typed(ValueType::Bool) if is_among(&["t", "f"]) => is_among(&["t"]).to_string(),
            _ if is_among(&["true", "false"]) => text.to_ascii_lowercase(),
            ItemKind::Typed(ValueType::Timestamp) if let Some(time) = self.in_zone(text, dialect)? => time,
            ItemKind::Typed(item) if item.scale().is_some_and(|scale| may_be_rounded(text, scale)) => {
                return Err(ROUNDED);
            }
            // A code such as `007` is a text.
            ItemKind::Inferred if !is_number(text.trim_end_matches('.')) => quoted(text),
            _ => number(text).unwrap_or_else(|| quoted(text)),
        })
    }

    /// The JSON for a time without an offset, if there is a zone.
    fn in_zone(&mut self, text: &str, dialect: ListDialect) -> Result<Option<String>, &'static str> {
        let Some(zone) = self.zone.as_deref() else { return Ok(None) };
        let Some(time) = local_time(text, zone) else { return Ok(None) };
        // A time that DuckDB writes has a space before its hour.
        if dialect != ListDialect::Postgres && zone != UTC && text.contains('T') {
            return Err(UNZONED);
        }
        self.has_applied_zone = true;
        Ok(Some(quoted(&time.to_string())))
    }
}

fn text_of<'i>(item: &'i ListItem<'_>) -> Option<&'i str> {
    match item {
        ListItem::Bare(text) => Some(text),
        ListItem::Quoted(text) => Some(text),
        _ => None,
    }
}

fn is_in_apostrophes(word: &str) -> bool {
    word.len() > 1 && word.starts_with('\'') && word.ends_with('\'')
}

fn quoted(text: &str) -> String {
    Json::from(text).to_string()
}

/// A number in JSON notation, which lacks forms such as `+.5`, and NumPy's `2.` and `1.e-09`.
fn number(text: &str) -> Option<String> {
    text.parse::<f64>().ok()?;
    let sign = if text.starts_with('-') { "-" } else { "" };
    let unsigned = text.trim_start_matches(['+', '-']);
    let (mantissa, exponent) = unsigned.split_at(unsigned.find(['e', 'E']).unwrap_or(unsigned.len()));
    let mantissa = mantissa.trim_start_matches('0').trim_end_matches('.');
    let zero = if mantissa.is_empty() || mantissa.starts_with('.') { "0" } else { "" };
    Some([sign, zero, mantissa, exponent].concat()).filter(|json| is_number(json))
}

/// Whether a number has all the digits that NumPy prints, and a type with this scale would keep more. NumPy prints the
/// integers of an array with a null as floats, so 1234567891 becomes `1.23456789e+09`.
fn may_be_rounded(text: &str, scale: u8) -> bool {
    let Some((_, exponent)) = text.split_once('e') else { return false };
    has_all_numpy_digits(text)
        && exponent.parse::<i16>().is_ok_and(|exponent| i64::from(exponent) + i64::from(scale) > NUMPY_DIGITS as i64)
}

/// Whether a number has as many digits after its point as NumPy prints at most.
pub(super) fn has_all_numpy_digits(number: &str) -> bool {
    let mantissa = number.split_once('e').map_or(number, |(mantissa, _)| mantissa);
    mantissa.split_once('.').is_some_and(|(_, fraction)| fraction.len() == NUMPY_DIGITS)
}
