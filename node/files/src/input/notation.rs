//! Rewrites the `numbers` and `dates` of a CSV file, whose notation depends on the country in which it was saved.
//!
//! A cell such as `1,250` or `3/5/2026` can be read in two *ways*: way 0 has a decimal point or the month first, and
//! way 1 has a decimal comma or the day first. A column's way is inferred from an unambiguous cell in the same batch or
//! an earlier one. If there is none, or if two cells disagree, the user must decide.

mod dates;
mod numbers;

use std::borrow::Cow;
use std::path::Path;

use anyhow::bail;
use arrow_array::StringArray;
use featuregrid_protocol::plan::NULL_SPELLINGS;
use featuregrid_protocol::time::{Timestamp, civil};

use super::cell::is_number;
use super::{RowLocation, may_have_csv};

/// The two ways to write a number.
const POINT_WAY: usize = 0;
const COMMA_WAY: usize = 1;

/// What the user has decided about the files of a command.
#[derive(Clone, Debug, Default)]
pub struct TableNotation {
    pub decimal_mark: Option<DecimalMark>,
    pub date_order: Option<DateOrder>,
    /// The time zone for times without a UTC offset.
    pub zone: Option<String>,
    pub zone_scope: ZoneScope,
    /// The column with the evaluation times in a spine (the keys and times of a training set), unless it is `as_of`.
    pub as_of_column: Option<String>,
    pub arrivals: ArrivalTimes,
    /// Set if the notation comes from a table's definition, so that messages advise its settings instead of
    /// command-line flags.
    pub lacks_flags: bool,
}

impl TableNotation {
    /// The notation for a command that reads these files and folders.
    #[must_use]
    pub fn for_files<'p>(&self, mut paths: impl Iterator<Item = &'p Path>) -> Self {
        let is_open = self.zone.is_some() && self.zone_scope == ZoneScope::AllFiles;
        let zone_scope = if is_open && paths.any(may_have_csv) { ZoneScope::NotParquet } else { self.zone_scope };
        Self { zone_scope, ..self.clone() }
    }
}

/// Where an import finds the times at which its rows first arrived.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum ArrivalTimes {
    /// The command is not an import.
    #[default]
    NotImported,
    /// The import stores none, and warns if the files seem to have them.
    Ignored,
    Column(String),
}

impl ArrivalTimes {
    pub(crate) const IGNORED_WARNING: &str = "`applied_at` is ignored, so in training sets each event is treated as known from its event time; to keep the arrival times, add `--arrival-column applied_at`";

    pub(crate) fn column(&self) -> Option<&str> {
        if let Self::Column(name) = self { Some(name) } else { None }
    }
}

/// The files of events to which [`TableNotation::zone`] applies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ZoneScope {
    #[default]
    AllFiles,
    /// The zone may be meant only for a spine or a CSV file. Exports often have UTC in Parquet without saying so, and
    /// shifting those times would make a correct command wrong.
    NotParquet,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum DecimalMark {
    /// 1,250.75
    Point,
    /// 1.250,75
    Comma,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum DateOrder {
    /// 3/25/2026
    MonthFirst,
    /// 25/03/2026
    DayFirst,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ColumnKind {
    Number,
    /// Times whose zone is known to the code that reads them later.
    Time,
    /// Times to which the rewriter adds a UTC offset. If `is_required`, rows without an offset are unusable.
    TimeWithoutZone {
        is_required: bool,
    },
}

impl ColumnKind {
    /// Guesses the kind from the majority of the cells, ignoring those that may mean null.
    pub(super) fn guess(cells: &StringArray) -> Option<Self> {
        let values = || cells.iter().flatten().filter(|cell| !NULL_SPELLINGS.contains(cell));
        let fits_either_way =
            |Convention { read, .. }: Convention, cell: &str| read(cell, 0).or_else(|| read(cell, 1)).is_some();
        if 2 * values().filter(|cell| fits_either_way(NUMBERS, cell)).count() > values().count() {
            return Some(Self::Number);
        }
        let is_time = |cell: &&str| fits_either_way(DATES, cell) || local_time(cell, "UTC").is_some();
        (2 * values().filter(is_time).count() > values().count()).then_some(Self::Time)
    }
}

/// The two ways to write numbers, or the two ways to write dates.
struct Convention {
    /// Converts a cell to standard notation, reading it in way 0 or 1. Returns `None` if the cell is invalid in that
    /// way.
    read: fn(&str, usize) -> Option<Cow<'_, str>>,
    /// The name of each way, and how the user can choose one, for messages.
    names: [&'static str; 2],
    advice: &'static str,
}

const NUMBERS: Convention = Convention {
    read: |cell, way| numbers::read(cell, ['.', ','][way]),
    names: ["a decimal point", "a decimal comma"],
    advice: "add `--decimal-mark point` or `--decimal-mark comma`",
};

const DATES: Convention = Convention {
    read: |cell, way| dates::read(cell, way == 1),
    names: ["the month first", "the day first"],
    advice: "add `--date-order month-first` or `--date-order day-first`",
};

/// Which way of a convention a column has.
#[derive(Debug)]
enum Decision {
    Open,
    ByUser(usize),
    /// The way was inferred from a cell. The text quotes that cell and its location, for messages.
    ByCell(usize, String),
}

#[derive(Debug)]
struct RewrittenColumn {
    index: usize,
    name: String,
    kind: ColumnKind,
    numbers: Decision,
    dates: Decision,
}

#[derive(Debug, Default)]
pub(super) struct ColumnRewriter {
    columns: Vec<RewrittenColumn>,
    zone: Option<String>,
    /// Spreadsheets separate cells with semicolons where numbers have decimal commas.
    has_semicolons: bool,
    lacks_flags: bool,
    /// Whether `zone` was added to a cell.
    pub(super) has_applied_zone: bool,
}

impl ColumnRewriter {
    pub(super) fn new<'n>(
        columns: impl Iterator<Item = (usize, &'n str, ColumnKind)>,
        notation: &TableNotation,
        separator: u8,
    ) -> Self {
        let column = |(index, name, kind): (usize, &str, ColumnKind)| RewrittenColumn {
            index,
            name: name.to_owned(),
            kind,
            // The variants of both enums are declared in the order of the ways.
            numbers: notation.decimal_mark.map_or(Decision::Open, |mark| Decision::ByUser(mark as usize)),
            dates: notation.date_order.map_or(Decision::Open, |order| Decision::ByUser(order as usize)),
        };
        Self {
            columns: columns.map(column).collect(),
            zone: notation.zone.clone(),
            has_semicolons: separator == b';',
            lacks_flags: notation.lacks_flags,
            has_applied_zone: false,
        }
    }

    /// Converts the numbers and dates of a batch to standard notation, and adds the zone to local times. `locate`
    /// describes the location of a row, for messages.
    pub(super) fn rewrite<'p>(
        &mut self,
        batch: &mut [StringArray],
        locate: impl Fn(usize) -> RowLocation<'p>,
    ) -> anyhow::Result<()> {
        let place_in = |name: &str, row| format!("{}, column `{name}`", locate(row));
        let advised =
            |convention, advice| if self.lacks_flags { Convention { advice, ..convention } } else { convention };
        let of_numbers = &advised(NUMBERS, "give the table `decimal_mark: point` or `decimal_mark: comma`");
        let of_dates = &advised(DATES, "give the table `date_order: month-first` or `date_order: day-first`");

        // Examine the numbers of all columns first, because one column's decimal mark is a hint for the others. Time
        // columns take part, because a time may be written as a number.
        let mut ambiguous_rows = Vec::new();
        for RewrittenColumn { index, name, numbers, .. } in &mut self.columns {
            ambiguous_rows.push(numbers.learn(of_numbers, &batch[*index], |row| place_in(name, row))?);
        }
        let may_have_commas = self.suggests_decimal_commas();

        for (RewrittenColumn { index, name, kind, numbers, dates }, ambiguous_number) in
            self.columns.iter_mut().zip(ambiguous_rows)
        {
            let cells = &mut batch[*index];
            let place = |row| place_in(name, row);
            // If nothing suggests decimal commas, and no cell of this column contains a comma, then `1.250` is read
            // with a decimal point, as programs write it.
            if let Some(row) = ambiguous_number
                && !may_have_commas
                && !cells.values().contains(&b',')
            {
                *numbers = Decision::by_cell(POINT_WAY, cells, row, place);
            }
            numbers.apply(of_numbers, cells, ambiguous_number, place)?;

            if *kind != ColumnKind::Number {
                let ambiguous_date = dates.learn(of_dates, cells, place)?;
                dates.apply(of_dates, cells, ambiguous_date, place)?;
            }
            self.has_applied_zone |= apply_zone(kind, self.zone.as_deref(), cells, place)?;
        }
        Ok(())
    }

    /// Whether a column is known to have decimal commas, or the separator suggests them and no column disagrees.
    fn suggests_decimal_commas(&self) -> bool {
        let any_column_uses = |wanted| self.columns.iter().any(|column| column.numbers.way() == Some(wanted));
        any_column_uses(COMMA_WAY) || (self.has_semicolons && !any_column_uses(POINT_WAY))
    }
}

impl Decision {
    fn by_cell(way: usize, cells: &StringArray, row: usize, place: impl Fn(usize) -> String) -> Self {
        Self::ByCell(way, format!("`{:.60}` in {}", cells.value(row), place(row)))
    }

    fn way(&self) -> Option<usize> {
        if let Self::ByUser(way) | Self::ByCell(way, _) = self { Some(*way) } else { None }
    }

    /// Infers the way from the cells, and fails if they contradict it. Returns the first ambiguous row if the decision
    /// is still open.
    fn learn(
        &mut self,
        convention: &Convention,
        cells: &StringArray,
        place: impl Fn(usize) -> String,
    ) -> anyhow::Result<Option<usize>> {
        let Convention { read, names, advice } = convention;
        let mut ambiguous = None;
        for (row, cell) in cells.iter().enumerate().filter_map(|(row, cell)| Some((row, cell?))) {
            match &*self {
                Self::ByUser(_) => break,
                Self::ByCell(way, earlier) if read(cell, *way).is_none() && read(cell, 1 - way).is_some() => {
                    let this = names[1 - way];
                    let other = names[*way];
                    bail!(
                        "{}: `{cell:.60}` has {this}, but {earlier} has {other}; correct the file, or {advice}",
                        place(row)
                    );
                }
                Self::ByCell(..) => {}
                Self::Open => match [0, 1].map(|way| read(cell, way)) {
                    // The cell means the same in both ways, or is invalid in both.
                    [first, second] if first == second => {}
                    [Some(_), Some(_)] => ambiguous = ambiguous.or(Some(row)),
                    [Some(_), None] => *self = Self::by_cell(0, cells, row, &place),
                    [None, _] => *self = Self::by_cell(1, cells, row, &place),
                },
            }
        }
        Ok(if matches!(self, Self::Open) { ambiguous } else { None })
    }

    /// Converts the cells to standard notation. Fails if an `ambiguous` row is still undecided.
    fn apply(
        &self,
        convention: &Convention,
        cells: &mut StringArray,
        ambiguous: Option<usize>,
        place: impl Fn(usize) -> String,
    ) -> anyhow::Result<()> {
        let Convention { read, names: [first, second], advice } = convention;
        if let (Self::Open, Some(row)) = (self, ambiguous) {
            let cell = cells.value(row);
            let [one, other] = [0, 1].map(|way| read(cell, way).unwrap_or_default());
            bail!("{}: `{cell}` is {one} with {first}, and {other} with {second}; {advice}", place(row));
        }

        // If the decision is still open, both ways give the same result for every cell.
        let way = self.way().unwrap_or_default();
        // If the user has chosen decimal commas, `1.5` is not converted, and the decoder would then silently read it
        // with a decimal point. So refuse such a cell. The check also runs for day-first dates, which are way 1 too,
        // but concerns only cells that are numbers.
        let is_misread =
            |cell: &str| read(cell, way).is_none() && is_number(cell.trim()) && read(cell, 1 - way).is_some();
        if matches!(self, Self::ByUser(COMMA_WAY))
            && let Some(row) = cells.iter().position(|cell| cell.is_some_and(is_misread))
        {
            bail!(
                "{}: `{:.60}` has {first}, although the command specifies {second}; correct one of them",
                place(row),
                cells.value(row)
            );
        }

        replace(cells, |cell| read(cell, way));
        Ok(())
    }
}

/// Adds the UTC offset of `zone` to the local times of a `TimeWithoutZone` column. Without a zone, checks that a column
/// that requires offsets has some. Returns whether a cell has changed.
fn apply_zone(
    kind: &mut ColumnKind,
    zone: Option<&str>,
    cells: &mut StringArray,
    place: impl Fn(usize) -> String,
) -> anyhow::Result<bool> {
    let ColumnKind::TimeWithoutZone { is_required } = *kind else { return Ok(false) };
    if let Some(zone) = zone {
        return Ok(replace(cells, |cell| Some(local_time(cell, zone)?.to_string().into())));
    }
    if is_required {
        require_offsets(cells, place)?;
        // Changing the kind limits the check to the first batch. Later rows without an offset are reported like other
        // bad rows.
        *kind = ColumnKind::Time;
    }
    Ok(false)
}

/// Replaces each cell that `read` converts, and returns whether one has changed. Only then is the column copied.
fn replace(cells: &mut StringArray, read: impl Fn(&str) -> Option<Cow<'_, str>>) -> bool {
    let has_changes = cells.iter().flatten().any(|cell| matches!(read(cell), Some(Cow::Owned(_))));
    if has_changes {
        *cells = cells.iter().map(|cell| cell.map(|cell| read(cell).unwrap_or(cell.into()))).collect();
    }
    has_changes
}

/// Interprets a time without a UTC offset in `zone`. Returns `None` for any other cell.
pub(super) fn local_time(cell: &str, zone: &str) -> Option<Timestamp> {
    if is_absolute(cell) { None } else { civil::parse(cell.trim(), zone) }
}

fn is_absolute(cell: &str) -> bool {
    is_number(cell.trim()) || Timestamp::parse(cell.trim()).is_ok() || civil::parse_exported(cell).is_some()
}

/// Fails if the column has local times, and no time with a UTC offset at all.
fn require_offsets(cells: &StringArray, place: impl Fn(usize) -> String) -> anyhow::Result<()> {
    let is_local = |cell: Option<&str>| cell.is_some_and(|cell| local_time(cell, "UTC").is_some());
    if !cells.iter().flatten().any(is_absolute)
        && let Some(row) = cells.iter().position(is_local)
    {
        let advice = "add, for example, `--zone UTC`, or write `zone: UTC` in the `event_timestamp` of the source";
        bail!("{}: the time {} has no offset; {advice}", place(row), cells.value(row));
    }
    Ok(())
}
