//! Computes the distribution (profile) of each feature in a training set. Served values are compared with this
//! reference to detect drift.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context as _, bail, ensure};
use featuregrid_actors::health::{
    FeatureProfile, MeasuredValue, ProfileMeasure, ReferenceProfiles, SCORED_ROWS_MIN, SampledValue,
};
use featuregrid_base::clock;
use featuregrid_base::terminal::escaped;
use featuregrid_files::input::cell::TableCell;
use featuregrid_files::input::{
    self, ColumnKind, ExpectedRows, FileRows, JsonRows, ParquetTypes, RowLocation, TableBatch, TableNotation, names,
};
use featuregrid_protocol::diagnostics::suggest;
use featuregrid_protocol::value::{ValueCounts, ValueStatus};
use featuregrid_protocol::wire::v1::data_type::{Kind, Shape};
use featuregrid_protocol::wire::v1::{DataType, Description};
use serde_json::Value as Json;

pub const TOO_LARGE: &str = "the profiles of these features exceed 4 MiB; select fewer with --view";

struct KnownFeature<'d> {
    view: &'d str,
    name: &'d str,
    /// The quantity that is profiled, such as the number itself or the length of a list.
    measure: ProfileMeasure,
    is_vector: bool,
    profile: FeatureProfile,
}

/// The index of a feature, and the indexes of its value column and its status column.
struct FeatureColumns {
    feature: usize,
    value: usize,
    status: Option<usize>,
}

struct ReferenceBuilder<'d> {
    features: Vec<KnownFeature<'d>>,
    rows: u64,
}

/// Profiles a file or a folder. `views` restricts the features, unless it is empty.
///
/// # Errors
/// The input cannot be read, has too few rows, or has no feature column.
pub fn profile(
    description: &Description,
    path: &Path,
    views: &[String],
    notation: &TableNotation,
) -> anyhow::Result<ReferenceProfiles> {
    let mut builder = ReferenceBuilder { features: select_features(description, views)?, rows: 0 };

    let known: Vec<String> =
        builder.features.iter().flat_map(|feature| [feature.name.to_owned(), feature.full_name()]).collect();
    let expected = ExpectedRows { columns: &known, types: ParquetTypes::Original, plain_lines: false };
    for file in input::list_files(path)? {
        let file_path = &file.path;
        match input::open(file_path, &expected)? {
            FileRows::Json(rows) => builder.add_json(file_path, rows)?,
            FileRows::Csv(mut table) => {
                let columns = builder.columns(&table.names).with_context(|| file_path.display().to_string())?;
                let numbers =
                    columns.iter().filter(|column| builder.features[column.feature].measure == ProfileMeasure::Number);
                // Convert numbers from the user's notation, such as a decimal comma.
                table.rewrite(numbers.map(|column| (column.value, ColumnKind::Number)), notation);
                for batch in table {
                    builder.add_batch(&columns, &batch?, |line| RowLocation::Line(file_path, line))?;
                }
            }
            FileRows::Parquet(table) => {
                let names: Vec<String> = table.schema().fields().iter().map(|field| field.name().clone()).collect();
                let columns = builder.columns(&names).with_context(|| file_path.display().to_string())?;
                for batch in table.batches(file_path, (0..names.len()).collect())? {
                    builder.add_batch(&columns, &batch?, |row| RowLocation::Row(file_path, row))?;
                }
            }
        }
    }

    let file = path.display();
    let ReferenceBuilder { features, rows } = builder;
    ensure!(rows >= SCORED_ROWS_MIN, "{file} has {rows} rows; a reference needs at least 1,000");
    let found = features.into_iter().filter(|feature| feature.profile.sampled > 0);
    let profiles: BTreeMap<_, _> = found
        .map(|feature| ((feature.view.to_owned(), feature.name.to_owned()), (feature.measure, feature.profile)))
        .collect();
    ensure!(!profiles.is_empty(), "{file} has no feature columns; use the output of `featuregrid training-set`");
    let file_name = path.file_name().unwrap_or(path.as_os_str()).to_string_lossy().into_owned();
    Ok(ReferenceProfiles { file: file_name, rows, stored: clock::wall(), features: profiles })
}

/// The features of the named views, or of all views if `views` is empty. Fails if a name is unknown.
fn select_features<'d>(description: &'d Description, views: &[String]) -> anyhow::Result<Vec<KnownFeature<'d>>> {
    let stored = description.views.iter().map(|view| (&view.name, &view.features));
    let all: Vec<_> = stored.chain(description.joined_views.iter().map(|view| (&view.name, &view.features))).collect();
    if let Some(unknown) = views.iter().find(|name| all.iter().all(|(known, _)| known != name)) {
        let known = || all.iter().map(|(name, _)| *name);
        match suggest::closest(unknown, known().map(String::as_str)) {
            Some(near) => bail!("there is no view `{unknown}`; did you mean `{near}`?"),
            None => bail!("there is no view `{unknown}`; available: {}", names::listed(known())),
        }
    }

    let mut selected = Vec::new();
    for (view, features) in all {
        if views.is_empty() || views.contains(view) {
            for feature in features {
                selected.push(KnownFeature {
                    view,
                    name: &feature.name,
                    measure: measure(feature.r#type.unwrap_or_default()),
                    is_vector: feature.r#type.is_some_and(|data_type| data_type.dimension > 0),
                    profile: FeatureProfile::default(),
                });
            }
        }
    }
    Ok(selected)
}

fn measure(data_type: DataType) -> ProfileMeasure {
    match (data_type.shape(), data_type.kind()) {
        (Shape::List | Shape::Counts, _) => ProfileMeasure::Length,
        (_, Kind::Text) => ProfileMeasure::Text,
        (_, Kind::Bool) => ProfileMeasure::Bool,
        (_, Kind::Timestamp) => ProfileMeasure::Presence,
        _ => ProfileMeasure::Number,
    }
}

impl ReferenceBuilder<'_> {
    /// Matches the features to the columns named `VIEW__FEATURE` or `FEATURE`. Fails if a column is ambiguous.
    fn columns(&self, columns: &[String]) -> anyhow::Result<Vec<FeatureColumns>> {
        let mut found: Vec<FeatureColumns> = Vec::new();
        for (feature, known) in self.features.iter().enumerate() {
            let find = |name: &str| names::find(columns.iter(), name);
            let Some(value) = find(&known.full_name()).or_else(|| find(known.name)) else { continue };
            if let Some(other) = found.iter().find(|other| other.value == value) {
                let other = self.features[other.feature].view;
                bail!(
                    "column `{}` could belong to `{other}` or `{}`; select the views with --view",
                    columns[value],
                    known.view
                );
            }
            found.push(FeatureColumns { feature, value, status: find(&format!("{}__status", columns[value])) });
        }
        Ok(found)
    }

    fn add_batch<'p>(
        &mut self,
        columns: &[FeatureColumns],
        batch: &TableBatch,
        place: impl Fn(usize) -> RowLocation<'p>,
    ) -> anyhow::Result<()> {
        // `numbers` has each row's line or row number in the file, for error messages.
        self.rows += batch.numbers.len() as u64;
        for column in columns {
            for (row, number) in batch.numbers.iter().enumerate() {
                let cell = |column: usize| TableCell::of(&batch.columns[column], row);
                self.features[column.feature]
                    .add(cell(column.value), column.status.map(cell))
                    .with_context(|| place(*number).to_string())?;
            }
        }
        Ok(())
    }

    /// Adds JSON rows. Values and statuses are either in the objects `features` and `status`, or members of the row
    /// itself.
    fn add_json(&mut self, path: &Path, rows: JsonRows) -> anyhow::Result<()> {
        // The columns are matched again only when a row has other member names than the previous one.
        let mut known_names: Vec<String> = Vec::new();
        let mut columns: Vec<FeatureColumns> = Vec::new();
        for row in rows {
            let (line, text) = row?;
            self.add_json_row(&text, &mut known_names, &mut columns)
                .with_context(|| RowLocation::Line(path, line).to_string())?;
        }
        Ok(())
    }

    /// Adds one JSON row. `columns` were matched to `known_names`, and both are replaced if this row has other names.
    fn add_json_row(
        &mut self,
        text: &str,
        known_names: &mut Vec<String>,
        columns: &mut Vec<FeatureColumns>,
    ) -> anyhow::Result<()> {
        // The file may begin with a byte order mark.
        let mut members = input::members(text.trim_start_matches('\u{feff}'))?;
        // Flatten `{"features": {"a": 1}, "status": {"a": "PRESENT"}}` to the members `a` and `a__status`.
        if let Some(values) = members.get("features") {
            let statuses = members.get("status").map(|json| input::members(json.get())).transpose()?;
            members = input::members(values.get())?;
            members.extend(statuses.into_iter().flatten().map(|(name, status)| (format!("{name}__status"), status)));
        }

        let (names, cells): (Vec<_>, Vec<_>) =
            members.into_iter().map(|(name, json)| (name, TableCell::of_json(json.get()))).unzip();
        if names != *known_names {
            *columns = self.columns(&names)?;
            *known_names = names;
        }

        self.rows += 1;
        for column in &*columns {
            let status = column.status.map(|index| cells[index].clone());
            self.features[column.feature].add(cells[column.value].clone(), status)?;
        }
        Ok(())
    }
}

impl KnownFeature<'_> {
    fn full_name(&self) -> String {
        format!("{}__{}", self.view, self.name)
    }

    fn add(&mut self, value: TableCell<'_>, status: Option<TableCell<'_>>) -> anyhow::Result<()> {
        let measured = self.measured(value.clone()).with_context(|| {
            let found: String = value.into_text().chars().take(40).collect();
            let wanted = if self.measure == ProfileMeasure::Length { "list" } else { self.measure.name() };
            format!(
                "`{}` is not a valid {wanted}, which `{}:{}` requires; correct the cell, or leave it empty",
                escaped(&found),
                self.view,
                self.name
            )
        })?;

        let status = match status.map(TableCell::into_text) {
            None if !measured.is_missing() => ValueStatus::Present,
            None => ValueStatus::NullValue,
            // The row did not ask for this view.
            Some(name) if name.is_empty() => return Ok(()),
            Some(name) => {
                let status = ValueStatus::ALL.into_iter().find(|known| known.name().eq_ignore_ascii_case(name.trim()));
                status.with_context(|| format!("`{name}` is not a status of `{}`", self.name))?
            }
        };

        // In CSV, an empty text looks like null.
        let is_empty_text =
            self.measure == ProfileMeasure::Text && status == ValueStatus::Present && measured.is_missing();
        let measured = if is_empty_text { MeasuredValue::of_text("") } else { measured };
        let weight = 1;
        self.profile.add(SampledValue { measured, status, flags: 0 }, weight);
        Ok(())
    }

    /// Converts a cell to the quantity that is profiled. Returns `None` if the cell does not match the feature's type.
    fn measured(&self, value: TableCell<'_>) -> Option<MeasuredValue> {
        if value == TableCell::Null {
            return Some(MeasuredValue::MISSING);
        }

        let text = value.into_text();
        let number = match self.measure {
            ProfileMeasure::Text => return Some(MeasuredValue::of_text(&text)),
            // A blank cell is a value only for a text feature.
            _ if text.trim().is_empty() => return Some(MeasuredValue::MISSING),
            _ if self.is_vector => {
                return Some(MeasuredValue::of_vector(&serde_json::from_str::<Vec<f32>>(&text).ok()?));
            }
            ProfileMeasure::Number => text.trim().parse().ok(),
            ProfileMeasure::Bool => match text.trim().to_lowercase().as_str() {
                "true" | "1" => Some(1.0),
                "false" | "0" => Some(0.0),
                _ => None,
            },
            // Timestamps would always drift, so only their presence is profiled, and the number is a placeholder.
            ProfileMeasure::Presence => Some(0.0),
            ProfileMeasure::Length => match serde_json::from_str(&text).ok()? {
                Json::Array(items) => Some(items.len() as f64),
                // A histogram that was stored as a struct also has the keys of all other rows, with null counts.
                Json::Object(counts) => {
                    Some(counts.iter().filter(|(key, count)| *key != ValueCounts::OTHER && !count.is_null()).count()
                        as f64)
                }
                _ => None,
            },
        };
        number.map(MeasuredValue::Number)
    }
}
