//! Finds declared paths that only some versions of a record have. After a field was renamed, old records cannot know
//! the new name, and their values would be missing without a message.

use std::collections::BTreeMap;

use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::limits::SCHEMAS_CACHED_MAX;
use featuregrid_protocol::plan::{FieldPlan, RecordPart};
use featuregrid_protocol::schema::SchemaId;

use crate::decode::RecordDecoder;

/// Compares each schema in use with the first one that has a record of the same name.
#[derive(Debug, Default, serde::Serialize, serde::Deserialize)]
pub struct SchemaComparison {
    /// With whether it has the path of each field of the payload.
    #[serde(skip)]
    first: BTreeMap<(SourceId, String), (SchemaId, Vec<bool>)>,
    /// By the name of the field.
    warnings: BTreeMap<(SourceId, String), String>,
}

impl SchemaComparison {
    /// Adds the schema of the record that `decoder` processed last.
    pub fn add(&mut self, decoder: &RecordDecoder) {
        let Some((id, schema)) = decoder.new_schema().filter(|_| self.first.len() < SCHEMAS_CACHED_MAX) else { return };
        let source = decoder.partition().source();
        let fields: Vec<&FieldPlan> =
            decoder.source_plan().slots().filter(|it| it.from == RecordPart::Payload).collect();
        let paths: Vec<_> = fields.iter().map(|field| field.path.as_slice()).collect();
        for (record, has) in schema.paths_by_record(&paths) {
            let (first, first_has) = self.first.entry((source, record.clone())).or_insert((id, has.clone()));
            for (at, field) in fields.iter().enumerate().filter(|(at, _)| has[*at] != first_has[*at]) {
                let (with, without) = if has[at] { (id, *first) } else { (*first, id) };
                self.warnings.entry((source, field.name.clone())).or_insert_with(|| format!(
                    "{}: {} has {} in schema {with}, but not in schema {without}, whose records have null; if it was renamed, declare both names and use coalesce",
                    field.name, super::one_line(&record), field.location()
                ));
            }
        }
    }

    /// Adds the warnings about other records.
    pub(super) fn append(&mut self, later: Self) {
        later.warnings.into_iter().for_each(|(field, warning)| _ = self.warnings.entry(field).or_insert(warning));
    }

    pub fn lines(&self) -> impl Iterator<Item = &String> {
        self.warnings.values()
    }
}
