//! Finds the before images of keys among the rows that were imported from CSV or Parquet columns
//! (`docs/internals/protocols.md`, section X, rule R8). Such rows have no payload, so they are read a second time, with
//! each path moved from the new row to the old one.

use std::collections::BTreeSet;
use std::sync::Arc;

use featuregrid_actors::decode::{DecodedField, RecordDecoder};
use featuregrid_files::event_files::{FileRecord, ImportBlock, RecordVisitor, RowOfBlock};
use featuregrid_protocol::ids::{Offset, PartitionId, SourceId};
use featuregrid_protocol::plan::Plan;

use crate::records;

#[derive(Clone, Copy)]
pub(crate) enum WantedImages {
    /// The images that a rewrite removes.
    Removable,
    /// Also the images that stay, as a search needs.
    All,
}

/// The numbers of the rows whose image belongs to the keys. `old_rows` must be read under [`reading_before`].
pub(crate) fn find(
    plan: &Arc<Plan>,
    source: SourceId,
    old_rows: &ImportBlock<'_>,
    wanted: WantedImages,
) -> anyhow::Result<BTreeSet<Offset>> {
    let decoder = records::decoder(plan, PartitionId::import(source));
    let mut finder = ImageFinder { decoder, wanted, found: BTreeSet::new() };
    old_rows.read(0..old_rows.row_count(), &mut finder)?;
    Ok(finder.found)
}

/// A plan under which the fields of source `id` are read from the old rows.
pub(crate) fn reading_before(plan: &Plan, id: SourceId) -> Plan {
    let mut source = plan.sources[id].reading_before();
    for (field, declared) in source.fields.iter_mut().zip(&plan.sources[id].fields) {
        // A column that is named after the field has the new value, and must not be found.
        if field.path != declared.path {
            field.name = format!("old {}", field.name);
        }
    }

    let mut plan = plan.clone();
    plan.sources[id] = source;
    plan
}

struct ImageFinder {
    decoder: RecordDecoder,
    wanted: WantedImages,
    found: BTreeSet<Offset>,
}

impl RecordVisitor for ImageFinder {
    /// The image of a record with a payload is examined together with that record.
    fn record(&mut self, _: SourceId, _: &FileRecord<'_>, _: RowOfBlock<'_>) -> anyhow::Result<()> {
        Ok(())
    }

    fn event(
        &mut self,
        source: SourceId,
        row: &FileRecord<'_>,
        fields: &[DecodedField<'_>],
        _: RowOfBlock<'_>,
    ) -> anyhow::Result<()> {
        let (_, image) = row.to_event(self.decoder.plan(), source, fields, |_| 0)?;
        let mut matcher = self.decoder.erasure_matcher();
        let is_wanted = match self.wanted {
            WantedImages::Removable => matcher.blanks_image(&image),
            WantedImages::All => matcher.is_erased_image(&image),
        };
        if is_wanted {
            self.found.insert(image.offset);
        }
        Ok(())
    }
}
