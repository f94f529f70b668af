//! Turns the rows of a file into the payloads of a table: JSON objects with all columns, under their folded names.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, bail};
use featuregrid_protocol::plan::{FieldKind, FieldPlan, RecordPart, SourcePlan};
use featuregrid_protocol::plan::{PathStep, folded_name};

use super::cell::{TableCell, json_object};
use super::{
    ColumnKind, ExpectedRows, FileRows, InputFile, ParquetTypes, RowLocation, TableBatch, TableNotation, members, names,
};

/// Takes the number and the payload of each row.
pub(crate) type TakeRow<'a> = dyn FnMut(usize, String) -> anyhow::Result<()> + 'a;

pub(crate) struct RowConverter<'a> {
    file: &'a InputFile,
    source: &'a SourcePlan,
}

impl<'a> RowConverter<'a> {
    pub(crate) fn new(file: &'a InputFile, source: &'a SourcePlan) -> Self {
        Self { file, source }
    }

    /// Each field with the name of its column.
    fn fields(&self) -> impl Iterator<Item = (&'a str, &'a FieldPlan)> + use<'a> {
        let own = self.source.slots().filter(|field| field.from == RecordPart::Payload);
        own.filter_map(|field| Some((field.path.first().and_then(PathStep::name)?, field)))
    }

    pub(crate) fn open(&self) -> anyhow::Result<FileRows> {
        let columns: Vec<String> = self.fields().map(|(column, _)| column.to_owned()).collect();
        super::open(
            &self.file.path,
            &ExpectedRows { columns: &columns, types: ParquetTypes::Plain, plain_lines: false },
        )
    }

    /// An error means that the file is damaged or lacks a column, and may come after any number of rows.
    pub(crate) fn read(&self, rows: FileRows, notation: &TableNotation, take: &mut TakeRow<'_>) -> anyhow::Result<()> {
        match rows {
            FileRows::Json(rows) => self.read_json(rows, take),
            FileRows::Csv(mut table) => {
                let names = self.columns(&table.names)?;
                table.rewrite(
                    names.iter().enumerate().filter_map(|(at, name)| Some((at, self.notation(name)?))),
                    notation,
                );
                self.read_batches(&names, table, take)
            }
            FileRows::Parquet(table) => {
                let names =
                    self.columns(&table.schema().fields().iter().map(|it| it.name().clone()).collect::<Vec<_>>())?;
                self.read_batches(&names, table.batches(&self.file.path, (0..names.len()).collect())?, take)
            }
        }
    }

    pub(crate) fn read_json(
        &self,
        rows: impl Iterator<Item = anyhow::Result<(usize, String)>>,
        take: &mut TakeRow<'_>,
    ) -> anyhow::Result<()> {
        let mut seen: Option<BTreeSet<String>> = None;
        for row in rows {
            let (line, text) = row?;
            let place = || RowLocation::Line(&self.file.path, line).to_string();
            let members = members(&text).with_context(place)?;
            let names = self.folded(members.keys()).with_context(place)?;
            let cells = members.values().map(|value| TableCell::of_json(value.get()));
            take(line, self.payload(names.iter().map(String::as_str).zip(cells)))?;
            let is_declared = |name: &String| self.fields().any(|(column, _)| column == name);
            let is_first = seen.is_none();
            seen.get_or_insert_default().extend(names.into_iter().filter(|name| is_first || is_declared(name)));
        }
        seen.map_or(Ok(()), |seen| self.require_columns(&seen.into_iter().collect::<Vec<_>>()))
    }

    fn read_batches(
        &self,
        names: &[String],
        batches: impl Iterator<Item = anyhow::Result<TableBatch>>,
        take: &mut TakeRow<'_>,
    ) -> anyhow::Result<()> {
        let is_time: Vec<bool> =
            names.iter().map(|name| self.notation(name).is_some_and(|it| it != ColumnKind::Number)).collect();
        for batch in batches {
            let TableBatch { columns, numbers } = batch?;
            for (row, number) in numbers.into_iter().enumerate() {
                let cells = columns.iter().zip(&is_time).map(|(column, is_time)| match TableCell::of(column, row) {
                    TableCell::Date(day) if *is_time => TableCell::Time(day),
                    // JSON would make it null.
                    TableCell::Float(float) if float.is_infinite() => TableCell::Text(float.to_string().into()),
                    cell => cell,
                });
                take(number, self.payload(names.iter().map(String::as_str).zip(cells)))?;
            }
        }
        Ok(())
    }

    /// The order of the columns does not matter, so neither does it for the checksum of the row.
    fn payload<'c>(&'c self, cells: impl Iterator<Item = (&'c str, TableCell<'c>)>) -> String {
        let mut members: BTreeMap<_, _> = cells.map(|(name, cell)| (name.into(), cell)).collect();
        for (name, value) in &self.file.constants {
            let cell = value.as_deref().map_or(TableCell::Null, |value| TableCell::Text(value.into()));
            members.entry(std::borrow::Cow::Owned(folded_name(name).collect::<String>())).or_insert(cell);
        }
        json_object(members.into_iter())
    }

    fn columns(&self, names: &[String]) -> anyhow::Result<Vec<String>> {
        let names = self.folded(names.iter()).with_context(|| self.file.path.display().to_string())?;
        self.require_columns(&names).map(|()| names)
    }

    fn folded<'n>(&self, names: impl Iterator<Item = &'n String>) -> anyhow::Result<Vec<String>> {
        let names: Vec<String> = names.map(|name| folded_name(name).collect()).collect();
        if let Some((twice, _)) =
            self.fields().find(|(column, _)| names.iter().filter(|name| name == column).count() > 1)
        {
            bail!("two columns have a name like `{twice}`; rename one");
        }
        Ok(names)
    }

    fn require_columns(&self, columns: &[String]) -> anyhow::Result<()> {
        let all = columns.iter().chain(self.file.constants.iter().map(|(name, _)| name));
        if let Some((missing, _)) =
            self.fields().find(|(column, _)| !all.clone().any(|it| names::are_alike(it, column)))
        {
            let path = self.file.path.display();
            let table = &self.source.name;
            bail!(
                "{path}: column `{missing}` is missing, which table `{table}` declares; found: {}",
                names::listed(all)
            );
        }
        Ok(())
    }

    /// `None` if the cells of the column must stay as they are written.
    fn notation(&self, column: &str) -> Option<ColumnKind> {
        let kind = |field: &FieldPlan| match field.kind {
            _ if field.path.len() > 1 || field.rules.encoding.is_some() || field.rules.pattern.is_some() => None,
            Some(FieldKind::Number(_) | FieldKind::WideDecimal(_) | FieldKind::Float) => Some(ColumnKind::Number),
            _ if field.kind == Some(FieldKind::Timestamp)
                || std::ptr::eq(field, &raw const self.source.event_timestamp) =>
            {
                Some(field.rules.zone.map_or(ColumnKind::TimeWithoutZone { is_required: false }, |_| ColumnKind::Time))
            }
            _ => None,
        };
        self.fields().filter(|(own, _)| *own == column).map(|(_, field)| kind(field)).reduce(Option::and)?
    }
}
