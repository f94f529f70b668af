//! Counts the keys of an erasure request that have no entity, because erasing a misspelled key looks like a success.
//! Each key consists of a join key and a value, such as `user_id` and `42`.

use std::time::{Duration, Instant};

use featuregrid_actors::shard::ResultSelection;
use featuregrid_actors::window::AsOf;
use featuregrid_base::clock;
use featuregrid_protocol::erasure::ErasureKey;
use featuregrid_protocol::key;
use featuregrid_protocol::limits::{KEY_PART_BYTES_MAX, READ_ENTITIES_MAX};
use featuregrid_protocol::plan::Plan;
use tokio::time::timeout_at;

use crate::routing::{EntityLookup, RoutedRead};
use crate::services::NodeServices;

const TIMEOUT: Duration = Duration::from_secs(15);

/// Returns a warning for each join key with unknown values. `keys` must be sorted. Most of the time until `deadline` is
/// left for the erasure itself.
pub(super) async fn warnings(
    services: &NodeServices,
    plan: &Plan,
    keys: &[ErasureKey],
    deadline: Instant,
) -> Vec<String> {
    let now = Instant::now();
    let deadline = now + TIMEOUT.min(deadline.saturating_duration_since(now) / 4);

    let mut warnings = Vec::new();
    for group in keys.chunk_by(|one, next| one.join_key == next.join_key) {
        let counted = timeout_at(deadline.into(), count_unknown(services, plan, group, deadline)).await;
        if let Ok(Some(unknown)) = counted
            && unknown > 0
        {
            let name = &group[0].join_key;
            let advice = "check the spelling; for a computed key, specify the computed value";
            warnings.push(format!("no entity was found for {unknown} of the values of `{name}`; {advice}"));
        }
    }
    warnings
}

/// Counts the values of one join key for which no view has an entity. Returns `None` if no view has only that join key,
/// or if a read fails.
async fn count_unknown(services: &NodeServices, plan: &Plan, keys: &[ErasureKey], deadline: Instant) -> Option<usize> {
    let has_only_this_key =
        |view: &usize| matches!(&plan.views[*view].keys[..], [(name, _)] if *name == keys[0].join_key);
    let views = Vec::from_iter((0..plan.views.len()).filter(has_only_this_key));
    if views.is_empty() {
        return None;
    }

    let ends = services.readable_ends().await.ok()?;
    // A value above the length limit cannot have an entity, so it counts as unknown without a read.
    let mut unknown = Vec::from_iter(keys.iter().filter(|key| key.value.len() <= KEY_PART_BYTES_MAX).map(entity));
    let too_long = keys.len() - unknown.len();

    // Each view is asked only for the keys that no earlier view has.
    for view in views {
        // The read must include all records that the view's source has now.
        let mut at_least = ends.clone();
        at_least.0.retain(|partition, end| {
            partition.source() == plan.views[view].source && *end > services.progress.start_offset(*partition)
        });
        for entities in std::mem::take(&mut unknown).chunks(READ_ENTITIES_MAX) {
            let read = RoutedRead {
                index: plan.index,
                // No feature is selected, because the time of the newest event shows whether an entity exists.
                selections: [ResultSelection { view, results: [].into() }].into(),
                sent: [].into(),
                entities: entities.into(),
                at_least: at_least.clone(),
                deadline,
                ticket: None,
            };
            let answers = services.router.read(read).await.ok()?;
            let absent = answers.iter().zip(entities).filter(|(answer, _)| answer.context.newest_event.is_none());
            unknown.extend(absent.map(|(_, entity)| entity.clone()));
        }
    }
    Some(unknown.len() + too_long)
}

fn entity(key: &ErasureKey) -> EntityLookup {
    let mut encoded = Vec::new();
    key::encode([key.value.as_str()], &mut encoded);
    EntityLookup { key: encoded[..].into(), as_of: AsOf::Now { clock: clock::wall() } }
}
