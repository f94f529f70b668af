//! Counts the past records that lack a path which a change introduces. After a renamed column, the corrected path reads
//! as null in all older records, so that a backfill would drop their values unnoticed.

use std::collections::BTreeMap;

use featuregrid_protocol::ids::{Offset, PartitionId, SourceId};
use featuregrid_protocol::plan::{FieldPlan, FieldSlot, Plan};

use crate::decode::RecordDecoder;

#[derive(Debug, Default)]
pub struct NewPathCounts {
    sources: BTreeMap<SourceId, SourceCounts>,
    /// The offsets up to which records are counted. A backfill reads some records again, for replicas that are behind.
    counted: BTreeMap<PartitionId, Offset>,
}

#[derive(Debug)]
struct SourceCounts {
    /// With `row_key`, the numbers are those of the current rows.
    rows: i64,
    lacking: BTreeMap<FieldSlot, i64>,
}

impl NewPathCounts {
    #[must_use]
    pub fn new(served: &Plan, target: &Plan) -> Self {
        let mut counts = Self::default();
        for (id, source) in target.sources.with_ids() {
            let Some(before) = served.source(id) else { continue };
            let is_new = |field: &FieldPlan| before.slots().all(|old| old.from != field.from || old.path != field.path);
            let new = source.slots().enumerate().filter(|(_, field)| is_new(field));
            let lacking = BTreeMap::from_iter(new.map(|(slot, _)| (slot, 0)));
            if !lacking.is_empty() {
                counts.sources.insert(id, SourceCounts { rows: 0, lacking });
            }
        }
        counts
    }

    /// Adds the record at `offset`, which `decoder` has just processed.
    pub fn add(&mut self, decoder: &mut RecordDecoder, offset: Offset) {
        let Some(SourceCounts { rows, lacking }) = self.sources.get_mut(&decoder.partition().source()) else { return };
        let counted = self.counted.entry(decoder.partition()).or_default();
        if offset < *counted {
            decoder.prepared_absence().take_rows(|_, _| {});
            return;
        }

        *counted = offset + 1;
        *rows += decoder.prepared_absence().take_rows(|slot, more| {
            lacking.entry(slot).and_modify(|count| *count += more);
        });
    }

    /// One warning for each new path of `target` that some records lack.
    #[must_use]
    pub fn warnings(&self, target: &Plan) -> Vec<String> {
        let mut warnings = Vec::new();
        for (id, SourceCounts { rows, lacking }) in &self.sources {
            let source = &target.sources[*id];
            let unit = if source.has_row_key() { "rows" } else { "past records" };
            for (slot, field) in source.slots().enumerate() {
                let Some(count) = lacking.get(&slot).filter(|count| **count > 0) else { continue };
                warnings.push(format!(
                    "{} `{}`: {} is absent from {count} of {rows} {unit}, in which `{}` is null; after a rename, declare both paths and combine them with `coalesce`",
                    source.noun(),
                    source.name,
                    field.location(),
                    field.name
                ));
            }
        }
        warnings
    }
}
