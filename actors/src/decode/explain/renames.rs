//! Warns about declared paths that exist in only some schema versions. After a field is renamed, old records lack the
//! new name, and their values would otherwise be missing silently.

use std::collections::BTreeMap;

use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::limits::SCHEMAS_CACHED_MAX;
use featuregrid_protocol::plan::{FieldPlan, RecordPart};
use featuregrid_protocol::schema::SchemaId;

use crate::decode::RecordDecoder;

/// Compares each schema in use with the first schema that defined a record type of the same name.
#[derive(Debug, Default, serde::Serialize, serde::Deserialize)]
pub struct SchemaComparison {
    /// By source and record type: the first schema seen, and whether it contains the path of each payload field.
    #[serde(skip)]
    first: BTreeMap<(SourceId, String), (SchemaId, Vec<bool>)>,
    /// The warnings, by source and field name.
    warnings: BTreeMap<(SourceId, String), String>,
}

impl SchemaComparison {
    /// Adds the schema of the record that `decoder` processed last.
    pub fn add(&mut self, decoder: &RecordDecoder) {
        let Some((id, schema)) = decoder.new_schema() else { return };
        if self.first.len() >= SCHEMAS_CACHED_MAX {
            return;
        }
        let source = decoder.partition().source();
        let fields: Vec<&FieldPlan> =
            decoder.source_plan().slots().filter(|field| field.from == RecordPart::Payload).collect();
        let paths: Vec<_> = fields.iter().map(|field| field.path.as_slice()).collect();

        // `has_path[i]` is whether this record type contains `paths[i]`.
        for (record, has_path) in schema.paths_by_record(&paths) {
            let (first_id, first_has_path) =
                self.first.entry((source, record.clone())).or_insert((id, has_path.clone()));
            for (at, field) in fields.iter().enumerate() {
                let (with, without) = match (has_path[at], first_has_path[at]) {
                    (true, false) => (id, *first_id),
                    (false, true) => (*first_id, id),
                    _ => continue,
                };
                self.warnings.entry((source, field.name.clone())).or_insert_with(|| format!(
                    "{}: {} has {} in schema {with}, but not in schema {without}, whose records have null; if it was renamed, declare both names and use coalesce",
                    field.name, super::one_line(&record), field.location()
                ));
            }
        }
    }

    /// Adds the warnings from a comparison of later records. The first warning for each field wins.
    pub(super) fn append(&mut self, later: Self) {
        for (field, warning) in later.warnings {
            self.warnings.entry(field).or_insert(warning);
        }
    }

    pub fn lines(&self) -> impl Iterator<Item = &String> {
        self.warnings.values()
    }
}
