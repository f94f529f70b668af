//! Tells whether stored pages belong to some keys, for the verification of an erasure. A *page* is a unit of one
//! entity's state.
//!
//! The search uses a copy of the plan in which the keys are erased, so "is erased" means "belongs to one of the keys".

use std::collections::BTreeMap;
use std::sync::Arc;

use featuregrid_protocol::erasure::ErasureKey;
use featuregrid_protocol::ids::{ControlIndex, PartitionId, SourceId};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::PartitionPosition;
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::row::packed_bytes;
use featuregrid_protocol::schema::ParsedSchema;
use featuregrid_protocol::snapshot::SnapshotPage;
use featuregrid_protocol::table_log::RecordVersion;

use super::InstallError;
use super::install::decode_page;
use super::layout::PlanLayout;
use crate::decode::{RawRecord, RecordDecoder};
use crate::entity::EntityPage;
use crate::schemas::NeededSchema;

pub struct PageOwners {
    layout: PlanLayout,
    /// Decoders for row views, whose pages store the whole current record of a row key.
    decoders: BTreeMap<SourceId, RecordDecoder>,
}

impl PageOwners {
    /// Prepares a search for `keys` in pages that were written under `plan`.
    #[must_use]
    pub fn new(plan: &Plan, keys: &[ErasureKey]) -> Self {
        Self { layout: PlanLayout::new(Arc::new(plan.erasure_rules().searching(keys))), decoders: BTreeMap::new() }
    }

    /// Whether a page belongs to one of the keys, judging by the parts of its key, or in a row view also by its record.
    pub fn is_of_keys<E: From<InstallError>>(
        &mut self,
        range: RangeId,
        page: &SnapshotPage,
        schema: impl FnMut(&NeededSchema) -> Result<Arc<ParsedSchema>, E>,
    ) -> Result<bool, E> {
        let plan = &self.layout.plan;
        let view = plan.all_views().find(|view| view.id == page.view);
        let view = view.ok_or(InstallError::Unknown { range, view: page.view, ladder: page.ladder })?;
        // Index 0 includes every erasure of the plan.
        let has_key = plan.erasure_rules().erases_entity(view, &page.key, ControlIndex(0));
        if has_key || !view.is_row_view() {
            return Ok(has_key);
        }

        // A row view stores a source record, whose fields may contain one of the keys.
        let (ladder, mut memory) = decode_page(range, &self.layout, page)?;
        let row = EntityPage::open(&self.layout.shapes[ladder], &mut memory);
        // A version without words is a deletion, which has no record.
        let Some(current) = row.versions().last().filter(|version| !version.words.is_empty()) else { return Ok(false) };
        let version = RecordVersion::decode(&packed_bytes(current.words));
        let version = version.map_err(|damaged| InstallError::Damaged { range, damaged })?;

        let decoder = self.decoders.entry(view.source).or_insert_with(|| {
            let partition = PartitionId::of_table(view.source);
            RecordDecoder::without_views(Arc::clone(plan), partition, PartitionPosition::start(0))
        });
        let record = RawRecord::from(&version.record);
        decoder.schemas().load(&record, schema)?;
        let mut matcher = decoder.erasure_matcher();
        Ok(matcher.erasure_of(&record).is_some() || matcher.has_erased_image(&record))
    }
}
