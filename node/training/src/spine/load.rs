//! Loads the columns of a spine (the input table of a training set) from a file or a folder, within a memory budget.
//!
//! Parquet columns remain Arrow arrays. The cells of CSV and JSON files are stored as JSON texts.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use arrow_schema::{DataType, Schema};
use featuregrid_files::input::cell::{TableCell, is_number};
use featuregrid_files::input::{
    self, ColumnKind, CsvTable, ExpectedRows, FileRows, JsonRows, ParquetTable, ParquetTypes, RowLocation,
    TableNotation, names,
};
use featuregrid_protocol::expression::ValueType;
use featuregrid_protocol::plan::{FieldKind, Plan, ReadableView};
use serde_json::Value as Json;

use super::{Budget, KNOWN_AT, SpineCells, SpineColumn};

/// The allocator's overhead for the text of a cell.
const ALLOCATION_BYTES: usize = 16;

/// Where the rows came from.
#[derive(Debug, Default)]
pub(super) struct SpineOrigin {
    /// The number of each file's first row, and its path.
    files: Vec<(usize, PathBuf)>,
    /// The line of each row; empty for Parquet.
    lines: Vec<usize>,
    pub(super) rows: usize,
    /// The pandas metadata of a Parquet file, which describes the column types.
    pub(super) pandas: Option<String>,
    pub(super) warnings: Vec<String>,
    /// The indexes of the columns from CSV and from the names of folders.
    pub(super) untyped_columns: Vec<usize>,
    /// Whether the zone of the command was needed to load the rows.
    pub(super) has_local_times: bool,
}

impl SpineOrigin {
    /// For rows that come from no file.
    pub(super) fn named(name: PathBuf, rows: usize) -> Self {
        Self { files: vec![(0, name)], rows, ..Self::default() }
    }

    /// The origin of another spine with the same rows.
    pub(super) fn locations(&self) -> Self {
        Self { files: self.files.clone(), lines: self.lines.clone(), rows: self.rows, ..Self::default() }
    }

    pub(super) fn location(&self, row: usize) -> RowLocation<'_> {
        let (first, path) = &self.files[self.files.partition_point(|(first, _)| *first <= row) - 1];
        self.lines.get(row).map_or(RowLocation::Row(path, row - first), |line| RowLocation::Line(path, *line))
    }
}

struct SpineLoader<'a, 'b> {
    budget: &'a mut Budget<'b>,
    origin: SpineOrigin,
    columns: Vec<SpineColumn>,
    /// The index of each column, and whether it came without a type: from CSV or from the name of a folder.
    indexes: BTreeMap<String, (usize, bool)>,
}

/// Loads the spine at `budget.path`. `as_of` names the column with the time of each row. Returns the columns in order
/// of first appearance.
pub(super) fn load(
    plan: &Plan,
    budget: &mut Budget<'_>,
    notation: &TableNotation,
    as_of: &str,
) -> anyhow::Result<(SpineOrigin, Vec<SpineColumn>)> {
    let text_columns = text_column_names(plan);
    // The reader recognizes a CSV header by these names.
    let known = [text_columns.as_slice(), &[as_of.to_owned()]].concat();
    let expected = ExpectedRows { columns: &known, types: ParquetTypes::Original, plain_lines: false };

    let files = input::list_files(budget.path)?;
    let mut loader =
        SpineLoader { budget, origin: SpineOrigin::default(), columns: Vec::new(), indexes: BTreeMap::new() };
    for file in files {
        let first_row = loader.origin.rows;
        loader.origin.files.push((first_row, file.path.clone()));
        match input::open(&file.path, &expected)? {
            FileRows::Json(rows) => loader.json(&file.path, rows)?,
            FileRows::Csv(mut table) => {
                // Have the reader convert locale-specific numbers and dates.
                table.rewrite(notations(plan, &table.names, &text_columns, as_of).into_iter(), notation);
                loader.csv(&file.path, *table)?;
            }
            FileRows::Parquet(table) => loader.parquet(&file.path, *table)?,
        }

        let has_text_rows = !loader.origin.lines.is_empty();
        let has_parquet = loader.columns.iter().any(|column| matches!(column.cells, SpineCells::Arrow(..)));
        if has_text_rows && has_parquet {
            bail!("{}: the folder mixes Parquet and text files; use one format", file.path.display());
        }

        loader.add_folder_columns(file.constants, first_row)?;
    }

    loader.finish_json_columns(&text_columns)?;
    Ok((loader.origin, loader.columns))
}

/// The columns that stay text even if their cells look like numbers: join keys, and request values that are texts,
/// lists or vectors.
fn text_column_names(plan: &Plan) -> Vec<String> {
    let keys = plan.views.iter().flat_map(|view| &view.keys).map(|(name, _)| name.clone());
    let text_values = plan
        .reads()
        .readable_views()
        .flat_map(ReadableView::request)
        .filter(|value| matches!(value.kind, FieldKind::Text | FieldKind::List(_) | FieldKind::Vector(_)));
    keys.chain(text_values.map(|value| value.name.clone())).collect()
}

impl SpineLoader<'_, '_> {
    /// Adds the values from folder names such as `day=2026-01-01` to the rows from `first_row` on.
    fn add_folder_columns(&mut self, values: Vec<(String, Option<String>)>, first_row: usize) -> anyhow::Result<()> {
        for (name, value) in values {
            let column = self.column(&name, /* is_untyped */ true);
            let value = Json::from(value).to_string();
            for row in first_row..self.origin.rows {
                self.put(column, row, &value)?;
            }
        }
        Ok(())
    }

    /// Pads the JSON columns to the full length, and infers the missing types.
    fn finish_json_columns(&mut self, text_columns: &[String]) -> anyhow::Result<()> {
        for (name, (column, is_untyped)) in std::mem::take(&mut self.indexes) {
            let SpineCells::Json(cells) = &mut self.columns[column].cells else { continue };
            self.budget.take((self.origin.rows - cells.len()) * size_of::<Option<Box<str>>>())?;
            cells.resize(self.origin.rows, None);
            self.origin.untyped_columns.extend(is_untyped.then_some(column));
            if is_untyped && !text_columns.iter().any(|text| names::are_alike(text, &name)) {
                infer_type(cells);
            }
        }
        Ok(())
    }

    /// Returns the index of a column, and adds the column if it is new.
    fn column(&mut self, name: &str, is_untyped: bool) -> usize {
        if let Some((column, _)) = self.indexes.get(name) {
            return *column;
        }
        self.indexes.insert(name.to_owned(), (self.columns.len(), is_untyped));
        self.columns.push(SpineColumn { name: name.to_owned(), cells: SpineCells::Json(Vec::new()) });
        self.columns.len() - 1
    }

    /// Appends the cell of `row`, after empty cells for any skipped rows. Does nothing if the column already reaches
    /// that row, so a column of the file takes precedence over the name of its folder.
    fn put(&mut self, column: usize, row: usize, json: &str) -> anyhow::Result<()> {
        if let SpineCells::Json(cells) = &mut self.columns[column].cells
            && let Some(gap) = row.checked_sub(cells.len())
        {
            self.budget.take((gap + 1) * size_of::<Option<Box<str>>>() + json.len() + ALLOCATION_BYTES)?;
            cells.resize(row, None);
            cells.push(Some(json.into()));
        }
        Ok(())
    }

    fn end_row(&mut self, line: usize) -> anyhow::Result<()> {
        self.origin.lines.push(line);
        self.origin.rows += 1;
        self.budget.take(size_of::<usize>())
    }

    fn json(&mut self, path: &Path, rows: JsonRows) -> anyhow::Result<()> {
        for row in rows {
            let (line, text) = row?;
            // An output row must fit on one line. JSON has no literal line end inside a string.
            let text: String = text.split(['\r', '\n']).map(str::trim_ascii).collect();
            let members = input::members(text.trim_start_matches('\u{feff}'));
            for (name, value) in members.with_context(|| RowLocation::Line(path, line).to_string())? {
                let column = self.column(&name, false);
                self.put(column, self.origin.rows, value.get())?;
            }
            self.end_row(line)?;
        }
        Ok(())
    }

    fn csv(&mut self, path: &Path, mut table: CsvTable) -> anyhow::Result<()> {
        let columns: Vec<usize> = table.names.iter().map(|name| self.column(name, true)).collect();
        for batch in &mut table {
            let batch = batch?;
            for (row, line) in batch.numbers.into_iter().enumerate() {
                for (column, array) in columns.iter().zip(&batch.columns) {
                    self.put(*column, self.origin.rows, &TableCell::of(array, row).into_json())?;
                }
                self.end_row(line)?;
            }
        }

        self.origin.has_local_times |= table.has_applied_zone();
        if let Some(text) = table.warning() {
            self.origin.warnings.push(format!("{}: {text}", path.display()));
        }
        Ok(())
    }

    /// Checks that a Parquet file has the schema of the earlier ones. Returns the spine's column for each of its
    /// fields.
    fn parquet_columns(&mut self, path: &Path, schema: &Schema) -> anyhow::Result<Vec<usize>> {
        let file = path.display();
        let mut columns = Vec::new();
        let mut seen = BTreeSet::new();
        for field in schema.fields() {
            let name = field.name();
            let column = self.column(name, false);
            let is_new = seen.insert(column);
            if !is_new {
                bail!("{file}: it has two columns `{name}`; rename one");
            }
            // The Parquet library drops the months of an interval.
            if matches!(field.data_type(), DataType::Interval(_)) {
                bail!("{file}, column `{name}`: an INTERVAL cannot be copied; cast it to text or to seconds");
            }

            match &mut self.columns[column].cells {
                // The first file with rows determines the type.
                cells if self.origin.rows == 0 => *cells = SpineCells::Arrow(field.clone(), Vec::new()),
                SpineCells::Arrow(first, _) if first.data_type() == field.data_type() => {}
                _ => bail!("{file}, column `{name}`: earlier files lack it or have a different type; use one schema"),
            }
            columns.push(column);
        }

        for (at, SpineColumn { name, cells }) in self.columns.iter().enumerate() {
            if matches!(cells, SpineCells::Arrow(..)) && !seen.contains(&at) {
                bail!("{file}: column `{name}` of earlier files is missing; use one schema");
            }
        }
        Ok(columns)
    }

    fn parquet(&mut self, path: &Path, table: ParquetTable<File>) -> anyhow::Result<()> {
        let schema = table.schema();
        let columns = self.parquet_columns(path, &schema)?;
        self.origin.pandas = schema.metadata().get("pandas").cloned();
        for batch in table.batches(path, (0..columns.len()).collect())? {
            let batch = batch?;
            for (column, array) in columns.iter().zip(batch.columns) {
                self.budget.take(array.get_array_memory_size())?;
                if let SpineCells::Arrow(_, batches) = &mut self.columns[*column].cells {
                    batches.push((self.origin.rows, array));
                }
            }
            self.origin.rows += batch.numbers.len();
        }
        Ok(())
    }
}

/// The CSV columns that must be parsed as numbers or times, by index. All others are copied as they are written.
fn notations(plan: &Plan, columns: &[String], text_columns: &[String], as_of: &str) -> BTreeMap<usize, ColumnKind> {
    let request_values = plan.reads().readable_views().flat_map(ReadableView::request);
    let mut kinds = BTreeMap::new();
    let mut set_kind = |name: &str, kind: ColumnKind| {
        if let Some(column) = names::find(columns.iter(), name) {
            kinds.insert(column, kind);
        }
    };

    for value in request_values.filter(|value| !text_columns.contains(&value.name)) {
        match ValueType::from(value.kind) {
            ValueType::Timestamp => set_kind(&value.name, ColumnKind::TimeWithoutZone { is_required: false }),
            other if other.is_number() => set_kind(&value.name, ColumnKind::Number),
            _ => {}
        }
    }
    set_kind(as_of, ColumnKind::Time);
    set_kind(KNOWN_AT, ColumnKind::Time);
    kinds
}

/// Removes the quotes if all texts are numbers, or all are booleans.
fn infer_type(cells: &mut [Option<Box<str>>]) {
    let texts = || cells.iter().flatten().filter(|json| &***json != "null").map(|json| json.trim_matches('"'));
    let is_bool = |text: &str| text.eq_ignore_ascii_case("true") || text.eq_ignore_ascii_case("false");
    if texts().all(is_number) || texts().all(is_bool) {
        for json in cells.iter_mut().flatten() {
            *json = json.trim_matches('"').to_ascii_lowercase().into();
        }
    }
}
