//! Refuses a row that has a nested field only under a flat name, such as the column `order.total`. A table looks for
//! `total` inside `order`, so the field would be null.

use anyhow::ensure;
use featuregrid_actors::decode::{DecodedField, follow_json};
use featuregrid_protocol::plan::{PathStep, SourcePlan, folded_name};

pub(super) struct FlatNames<'a> {
    /// The nested paths of the table, each with its steps joined by dots and folded.
    paths: Vec<(String, &'a [PathStep])>,
}

impl<'a> FlatNames<'a> {
    pub(super) fn new(source: &'a SourcePlan) -> Self {
        let declared = source.columns();
        let mut paths = Vec::new();
        for (_, field) in source.column_fields().filter(|(_, field)| field.path.len() > 1) {
            let Some(steps) = field.path.iter().map(PathStep::name).collect::<Option<Vec<_>>>() else { continue };
            let flat_name: String = folded_name(&steps.join(".")).collect();
            if !declared.contains(&flat_name.as_str()) {
                paths.push((flat_name, &field.path[..]));
            }
        }
        Self { paths }
    }

    /// `columns` are the folded names of the members of `payload`.
    pub(super) fn check(&self, columns: &[String], payload: &[u8]) -> anyhow::Result<()> {
        for (flat_name, path) in self.paths.iter().filter(|(flat_name, _)| columns.contains(flat_name)) {
            let payload = str::from_utf8(payload)?;
            let has_value =
                |path: &[PathStep]| !matches!(follow_json(payload, path), DecodedField::Missing | DecodedField::Null);
            ensure!(
                has_value(path) || !has_value(&[PathStep::Name(flat_name.clone())]),
                "the row has its value in the column `{flat_name}`, but the table reads a nested member; nest the value, or declare the path as [\"{flat_name}\"]"
            );
        }
        Ok(())
    }
}
