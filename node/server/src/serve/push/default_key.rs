//! Chooses the record key of a pushed event that has none.
//!
//! The key selects the partition, and duplicates are recognized only within a partition. So every copy of an event
//! must get the same key, even if the definitions have changed in between.

use featuregrid_actors::decode::{DecodedChunk, ParsedRecord, PushedValues};
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::key;
use featuregrid_protocol::plan::{Plan, SourcePlan};

/// Whether the key comes from [`of_fields`]. At lower format levels, nodes of earlier releases may still run, and they
/// use [`of_rows`].
pub(super) fn ignores_filters(source: &SourcePlan) -> bool {
    source.has_stable_ids() && source.level >= FormatLevel::FIVE
}

/// The join key of the oldest view for which the event has one, whether or not the view's `where` accepts the event.
/// Events without a key all go to one partition. `ranks` has the seniority of each view.
pub(super) fn of_fields(plan: &Plan, ranks: &[usize], id: SourceId, event: &ParsedRecord<'_>) -> Option<Vec<u8>> {
    let source = &plan.sources[id];
    let values = PushedValues::new(source, event).keys();
    let keyed_views = plan.views.iter().zip(ranks).filter(|(view, _)| view.source == id && !view.keys.is_empty());
    let keys = keyed_views.filter_map(|(view, rank)| {
        let parts: Option<Vec<&str>> = view.keys.iter().map(|(name, _)| values.get(name).map(String::as_str)).collect();
        let canonical = plan.key_encoder().encode_read_key(view, parts?.into_iter());
        (!canonical.is_empty()).then_some((*rank, canonical))
    });
    keys.min_by_key(|(rank, _)| *rank).map(|(_, canonical)| producer_key(&canonical))
}

/// The entity key of the oldest view that has accepted the event, preferring views with join keys.
pub(super) fn of_rows(ranks: &[usize], chunk: &DecodedChunk) -> Option<Vec<u8>> {
    let row = chunk.rows.iter().min_by_key(|row| {
        let rank = ranks.get(usize::from(row.head.view));
        // The row that triggers a sink has no view.
        (row.key == key::KEYLESS, rank.is_none(), rank)
    })?;
    Some(producer_key(row.key))
}

/// The join key as producers write it: the text of its only part, or the canonical bytes of several.
pub(super) fn producer_key(canonical: &[u8]) -> Vec<u8> {
    match key::parts(canonical).as_slice() {
        [only] => only.as_bytes().to_vec(),
        _ => canonical.to_vec(),
    }
}
