//! Converts the rows of a JSON, CSV or Parquet file into the records of a table.
//!
//! A record's payload is a JSON object with all columns. Column names are folded (normalized) and sorted, so that
//! reordering the columns changes no checksum. Vectors from Parquet stay binary, and go into record headers.

mod flat_names;
mod vectors;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use anyhow::{Context as _, bail};
use featuregrid_actors::decode::RecordHeaders;
use featuregrid_actors::tables::FileShape;
use featuregrid_files::input::cell::{TableCell, json_object};
use featuregrid_files::input::name_tree::{NameTree, UnreadNames};
use featuregrid_files::input::{
    self, ColumnKind, DateOrder, DecimalMark, ExpectedRows, FileRows, InputFile, JsonLayout, ListShape, LocalTimes,
    ParquetTypes, ReadPlace, RowLocation, TableBatch, TableNotation, TimeUse, ZoneScope, members, names,
};
use featuregrid_protocol::expression::{ResultType, ValueType};
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::plan::{self, FieldKind, FieldPlan, SourcePlan, folded_name};
use featuregrid_protocol::table_log::TableRecord;

use self::flat_names::FlatNames;

/// A callback that receives the number and the record of each row.
pub type TakeRow<'a> = dyn FnMut(usize, TableRecord) -> anyhow::Result<()> + 'a;

pub struct RowConverter<'a> {
    file: &'a InputFile,
    source: &'a SourcePlan,
    /// The columns that the definitions declare, from [`SourcePlan::columns`].
    declared: Vec<&'a str>,
    nested: NameTree,
    flat_names: FlatNames<'a>,
    /// The partition columns from the file's folder names (`name=value`), by folded name.
    constants: BTreeMap<String, TableCell<'a>>,
    /// Whether vectors become headers, which needs format level 4.
    pub(crate) has_binary_vectors: bool,
}

/// Where a member of the payload comes from.
enum MemberSource<'a> {
    /// A partition column, which has the same value in all rows.
    Constant(&'a TableCell<'a>),
    /// The file's column at index `at`. `dimension` is set if its vectors stay binary.
    Column { at: usize, is_time: bool, dimension: Option<u16> },
}

impl<'a> RowConverter<'a> {
    pub fn new(file: &'a InputFile, source: &'a SourcePlan) -> Self {
        let mut constants = BTreeMap::new();
        // If a name repeats, its last occurrence wins.
        for (name, value) in file.constants.iter().rev() {
            let cell = value.as_deref().map_or(TableCell::Null, |value| TableCell::Text(value.into()));
            constants.entry(folded_name(name).collect()).or_insert(cell);
        }
        Self {
            file,
            source,
            declared: source.columns(),
            nested: NameTree::below(source, &[]),
            flat_names: FlatNames::new(source),
            constants,
            has_binary_vectors: false,
        }
    }

    pub fn open(&self) -> anyhow::Result<FileRows> {
        let columns: Vec<String> = self.declared.iter().map(|column| (*column).to_owned()).collect();
        input::open(
            &self.file.path,
            &ExpectedRows { columns: &columns, types: ParquetTypes::Plain, plain_lines: false },
        )
    }

    /// Passes each row to `take`, and returns the file's shape: its missing columns and signs of damage. `flags` is the
    /// notation of numbers and dates from the command line; the table's definition takes precedence over it. An error
    /// means that the file is damaged, and may come after any number of rows.
    pub fn read(&self, rows: FileRows, flags: &TableNotation, take: &mut TakeRow<'_>) -> anyhow::Result<FileShape> {
        let path = || self.file.path.display().to_string();
        // While reading, the text readers record signs of damage in this shared value.
        let signs = match &rows {
            FileRows::Csv(table) => Rc::clone(&table.signs),
            FileRows::Json(rows) if rows.layout == JsonLayout::Lines => Rc::clone(&rows.signs),
            FileRows::Json(_) | FileRows::Parquet(_) => Rc::default(),
        };

        let mut unread_names = UnreadNames::new(&self.nested);
        let mut note_and_take = |number: usize, record: TableRecord| {
            unread_names.note_row(record.payload.as_deref().unwrap_or_default());
            take(number, record)
        };

        let mut warnings = Vec::new();
        let shape = match rows {
            FileRows::Json(rows) => self.read_json(rows, &mut note_and_take),
            FileRows::Csv(mut table) => {
                let names = self.folded(table.names.iter()).with_context(path)?;
                let kinds = names.iter().enumerate().filter_map(|(at, name)| Some((at, self.kind(name)?)));
                // Have the reader convert locale-specific numbers and dates in these columns.
                table.rewrite(kinds, &self.notation(flags));
                let shape = |name: &str| self.of_all_fields(name, |field| ListShape::of(field.kind?));
                let shapes = names.iter().enumerate().filter_map(|(at, name)| Some((at, shape(name)?)));
                table.rewrite_lists(shapes, flags);
                let shape = self.read_batches(&names, table.by_ref(), &mut note_and_take);
                warnings.extend(table.list_warnings());
                shape
            }
            FileRows::Parquet(table) => {
                let names = self.folded(table.schema().fields().iter().map(|field| field.name())).with_context(path)?;
                let local_times =
                    LocalTimes::find(&table, &self.read_places(&names), &self.notation(flags)).with_context(path)?;
                warnings.clone_from(&local_times.warnings);

                let all: Vec<usize> = (0..names.len()).collect();
                let batches = table.batches(&self.file.path, all.clone())?;
                self.read_batches(&names, batches.map(|batch| local_times.convert(batch?, &all)), &mut note_and_take)
            }
        };

        // NUL characters are reported before any error in `shape`, because they are its likely cause.
        if signs.has_nul.get() {
            bail!("{}: the text has NUL characters, as after a crash of its writer; export it again", path());
        }
        Ok(FileShape {
            has_line_end: signs.has_line_end.get(),
            has_unclear_backslashes: signs.has_unclear_backslashes.get(),
            has_spilled_cell: signs.has_spilled_cell.get(),
            unread_names: [unread_names.into_warnings(), warnings].concat(),
            ..shape?
        })
    }

    fn read_json(
        &self,
        rows: impl Iterator<Item = anyhow::Result<(usize, String)>>,
        take: &mut TakeRow<'_>,
    ) -> anyhow::Result<FileShape> {
        // JSON has no header, so `seen` collects the column names from the rows. To find the columns that the file
        // lacks, `seen` needs the declared names of every row. For error messages, `seen` also gets the undeclared
        // names of the first row.
        let mut seen = BTreeSet::new();
        let mut incomplete_rows = 0;
        for row in rows {
            let (line, text) = row?;
            let place = || RowLocation::Line(&self.file.path, line).to_string();
            let members = members(&text).with_context(place)?;
            let names = self.folded(members.keys()).with_context(place)?;

            let row_cells = names.iter().zip(members.values().map(|value| TableCell::of_json(value.get())));
            let mut cells: BTreeMap<_, _> = self.constants.iter().map(|(name, cell)| (name, cell.clone())).collect();
            for (name, cell) in row_cells {
                cells.insert(name, self.nested.complete_cell(name, cell).with_context(place)?);
            }
            let payload = json_object(cells.into_iter()).into_bytes();
            self.flat_names.check(&names, &payload).with_context(place)?;
            take(line, TableRecord { payload: Some(payload), ..TableRecord::default() })?;

            if self.lacking(&names).next().is_some() {
                incomplete_rows += 1;
            }
            let is_first = seen.is_empty();
            seen.extend(names.into_iter().filter(|name| is_first || self.declared.contains(&name.as_str())));
        }
        Ok(FileShape { incomplete_rows, ..self.shape(&Vec::from_iter(seen)) })
    }

    fn read_batches(
        &self,
        names: &[String],
        batches: impl Iterator<Item = anyhow::Result<TableBatch>>,
        take: &mut TakeRow<'_>,
    ) -> anyhow::Result<FileShape> {
        let mut members: BTreeMap<_, _> =
            self.constants.iter().map(|(name, cell)| (name, MemberSource::Constant(cell))).collect();
        members.extend(names.iter().enumerate().map(|(at, name)| {
            // Every kind other than a number is a time.
            let is_time = self.kind(name).is_some_and(|kind| kind != ColumnKind::Number);
            (name, MemberSource::Column { at, is_time, dimension: self.dimension(name) })
        }));

        let mut rows = 0;
        for batch in batches {
            let batch = batch?;
            rows += batch.numbers.len() as u64;
            for (row, number) in batch.numbers.iter().enumerate() {
                let place = || RowLocation::Row(&self.file.path, *number).to_string();
                let record = record(&members, &self.nested, &batch, row).with_context(place)?;
                self.flat_names.check(names, record.payload.as_deref().unwrap_or_default()).with_context(place)?;
                take(*number, record)?;
            }
        }

        let shape = self.shape(names);
        Ok(FileShape { incomplete_rows: if shape.lacking.is_empty() { 0 } else { rows }, has_schema: true, ..shape })
    }

    fn folded<'n>(&self, names: impl Iterator<Item = &'n String>) -> anyhow::Result<Vec<String>> {
        let names: Vec<String> = names.map(|name| folded_name(name).collect()).collect();
        if let Some(twice) = self.declared.iter().find(|column| names.iter().filter(|name| name == column).count() > 1)
        {
            bail!("two columns have a name like `{twice}`; rename one");
        }
        Ok(names)
    }

    /// The indexes of the declared columns that are neither in `names` nor partition columns.
    fn lacking(&self, names: &[String]) -> impl Iterator<Item = u16> {
        let has = move |column: &str| self.constants.contains_key(column) || names.iter().any(|name| name == column);
        (0..).zip(&self.declared).filter(move |(_, column)| !has(column)).map(|(index, _)| index)
    }

    fn shape(&self, names: &[String]) -> FileShape {
        let found = names::listed(names.iter().chain(self.constants.keys())).into();
        FileShape { lacking: self.lacking(names).collect(), found, ..FileShape::default() }
    }

    fn notation(&self, flags: &TableNotation) -> TableNotation {
        let files = self.source.files();
        let decimal_mark = files.and_then(|files| files.decimal_mark).map(|mark| match mark {
            plan::DecimalMark::Point => DecimalMark::Point,
            plan::DecimalMark::Comma => DecimalMark::Comma,
        });
        let date_order = files.and_then(|files| files.date_order).map(|order| match order {
            plan::DateOrder::MonthFirst => DateOrder::MonthFirst,
            plan::DateOrder::DayFirst => DateOrder::DayFirst,
        });
        TableNotation {
            decimal_mark: decimal_mark.or(flags.decimal_mark),
            date_order: date_order.or(flags.date_order),
            // Error messages must not suggest command-line flags.
            lacks_flags: true,
            // A cluster has no `--zone` and reads such times as UTC, so a training set must too.
            zone_scope: ZoneScope::NotParquet,
            ..flags.clone()
        }
    }

    /// The places that the fields read in the columns `names`, for finding the zones of their times.
    fn read_places(&self, names: &[String]) -> Vec<ReadPlace<'a>> {
        // All loaders of a cluster must produce the same records.
        if self.source.level < FormatLevel::LOCAL_PARQUET_TIMES {
            return Vec::new();
        }

        let places = self.source.column_fields().filter_map(|(name, field)| {
            let has_times = field.kind.is_some_and(|kind| ResultType::from(kind).item() == ValueType::Timestamp);
            // A field with a pattern parses the text of the cell, and applies its zone itself.
            let is_time =
                (has_times || std::ptr::eq(field, &self.source.event_timestamp)) && field.rules.pattern.is_none();
            let usage = if is_time { TimeUse::Field(field) } else { TimeUse::Other };
            Some(ReadPlace { column: names.iter().position(|column| column == name)?, path: &field.path[1..], usage })
        });
        places.collect()
    }

    /// Finds a property by which the cells of `column` may be converted. Several fields may read one column, so each of
    /// them must have the property, and must read the cell without a nested path or an encoding. If their values of the
    /// property differ, that of the last field is returned.
    fn of_all_fields<T>(&self, column: &str, property: impl Fn(&FieldPlan) -> Option<T>) -> Option<T> {
        let fields = self.source.column_fields().filter(|(name, _)| *name == column);
        let mut last = None;
        for (_, field) in fields {
            let is_plain = field.path.len() == 1 && field.rules.encoding.is_none();
            if !is_plain {
                return None;
            }
            last = Some(property(field)?);
        }
        last
    }

    /// How the cells of a column are interpreted, or `None` if they must stay as they are written.
    fn kind(&self, column: &str) -> Option<ColumnKind> {
        self.of_all_fields(column, |field| match field.kind? {
            // A field with its own pattern parses the original text.
            _ if field.rules.pattern.is_some() => None,
            FieldKind::Number(_) | FieldKind::WideDecimal(_) | FieldKind::Float => Some(ColumnKind::Number),
            FieldKind::Timestamp if field.rules.zone.is_some() => Some(ColumnKind::Time),
            FieldKind::Timestamp => Some(ColumnKind::TimeWithoutZone { is_required: false }),
            _ => None,
        })
    }

    /// The vector dimension of a column whose vectors stay binary.
    fn dimension(&self, column: &str) -> Option<u16> {
        self.of_all_fields(column, |field| match field.kind? {
            FieldKind::Vector(dimension) if self.has_binary_vectors => Some(dimension),
            _ => None,
        })
    }
}

/// Builds the record of one row. Binary vectors become headers while the other cells are written to the payload.
fn record(
    members: &BTreeMap<&String, MemberSource<'_>>,
    nested: &NameTree,
    batch: &TableBatch,
    row: usize,
) -> anyhow::Result<TableRecord> {
    let mut failure = None;
    let mut record = TableRecord::default();
    let cells = members.iter().filter_map(|(name, member)| {
        let cell = match *member {
            MemberSource::Constant(cell) => cell.clone(),
            MemberSource::Column { at, dimension: Some(dimension), .. }
                if let Some(bytes) = vectors::bytes(&batch.columns[at], row, dimension) =>
            {
                record.add_header([RecordHeaders::VECTOR_PREFIX, name].concat(), bytes);
                return None;
            }
            MemberSource::Column { at, is_time, .. } => match TableCell::of(&batch.columns[at], row) {
                TableCell::Date(day) if is_time => TableCell::Time(day),
                // JSON has no infinity, and would turn the value into null.
                TableCell::Float(float) if float.is_infinite() => TableCell::Text(float.to_string().into()),
                cell @ TableCell::Nested(_) => match nested.complete_cell(name, cell) {
                    Ok(completed) => completed,
                    Err(error) => {
                        failure = Some(error);
                        return None;
                    }
                },
                cell => cell,
            },
        };
        Some((name, cell))
    });
    record.payload = Some(json_object(cells).into_bytes());
    failure.map_or(Ok(record), Err)
}
