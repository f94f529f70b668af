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

/// The event's join key in the oldest view that has join keys, whether or not the view's `where` accepts the event. If
/// that key is null, or there is no such view, it is the event id. `ranks` has the seniority of each view.
pub(super) fn of_fields(plan: &Plan, ranks: &[usize], id: SourceId, event: &ParsedRecord<'_>) -> Option<Vec<u8>> {
    let source = &plan.sources[id];
    let keyed_views = plan.views.iter().zip(ranks).filter(|(view, _)| view.source == id && !view.keys.is_empty());
    let join_key = keyed_views.min_by_key(|(_, rank)| **rank).and_then(|(view, _)| {
        let values = PushedValues::new(source, event).keys();
        let parts: Option<Vec<&str>> = view.keys.iter().map(|(name, _)| values.get(name).map(String::as_str)).collect();
        let canonical = plan.key_encoder().encode_read_key(view, parts?.into_iter());
        (!canonical.is_empty()).then(|| producer_key(&canonical))
    });

    join_key.or_else(|| {
        // The id is the last slot.
        let event_id = event.fields.get(source.slots().count() - 1)?.key(source.event_id.as_ref()?)?;
        Some(event_id.into_owned().into_bytes())
    })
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
