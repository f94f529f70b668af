//! Warnings about definitions under which an erasure also removes events of other entities, or erased data can return.
//!
//! An erasure removes every record in which a *join key*, such as `user_id`, has an erased value. A source with
//! `explode` turns each item of a list into an event, so one record can contain the events of several entities.

use std::collections::BTreeSet;

use featuregrid_protocol::erasure::Erasure;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::plan::{FieldPlan, NamedKey, PathStep, Plan, RecordPart, SourcePlan};

/// The warning for an erased join key that the definitions no longer have (see `ErasureRules::lost_join_keys`).
#[must_use]
pub fn lost_key_warning(join_key: &str) -> String {
    format!(
        "values of `{join_key}` were erased, and the definitions no longer have that join key; if it has a new name, \
        files and topics may bring them back, so erase them again under that name"
    )
}

/// One warning for each source in which a record with one of these join keys may also contain events of other entities.
#[must_use]
pub fn shared_record_warnings(plan: &Plan, join_keys: &BTreeSet<String>) -> Vec<String> {
    let mut warnings = Vec::new();
    for source in plan.sources.iter().filter(|source| !source.past.is_pending) {
        let mut erased_keys = source.past.keys.declared.iter().filter(|key| join_keys.contains(&key.join_key));
        if let Some(cause) = erased_keys.find_map(|key| why_shared(source, key)) {
            let effect = "whole records are erased, so other entities lose these events in training sets and rebuilds";
            warnings.push(format!("source `{}` {cause}; {effect}", source.name));
        }
    }
    warnings
}

/// One warning for each source in which an erasure of these join keys leaves the old rows in the changes of others.
#[must_use]
pub fn before_image_warnings(plan: &Plan, join_keys: &BTreeSet<String>) -> Vec<String> {
    let mut warnings = Vec::new();
    for source in plan.sources.iter().filter(|source| source.has_topic() && !source.is_purged()) {
        let keys = source.past.keys.declared.iter().filter(|key| join_keys.contains(&key.join_key));
        let Some(image) = keys.flat_map(|key| key.fields(source)).find_map(FieldPlan::before_image) else { continue };
        let remedy = match source.before_readers().next() {
            Some(field) => format!("remove the field `{}`, which reads them", field.name),
            None if source.level < FormatLevel::ERASED_BEFORE_IMAGES => "run `featuregrid upgrade`".to_owned(),
            None => continue,
        };
        warnings.push(format!(
            "{} `{}` keeps the old rows in `{}`; if `featuregrid erase verify` finds any, {remedy}, and erase the keys again",
            source.noun(),
            source.name,
            PathStep::join(&image)
        ));
    }
    warnings
}

/// One warning for each source in which a producer could bring back an event that `erasure` has removed.
#[must_use]
pub fn copy_warnings(plan: &Plan, erasure: &Erasure, join_keys: &BTreeSet<String>) -> Vec<String> {
    let mut warnings = Vec::new();
    for (source, newest) in &erasure.reach.events_ahead {
        let source = &plan.sources[*source];
        if source.has_any_key(join_keys) {
            warnings.push(format!(
                "source `{}` has events that are dated after this erasure, up to {newest}; if a producer repeats an erased one, rebuilds and training sets count the copy, so erase the keys again after that time",
                source.name
            ));
        }
    }
    warnings
}

/// One warning for each source in which an erasure of these join keys also drops events that arrive after it, or cannot
/// recognize their copies. Nothing reports such events when they arrive, because that would reveal the activity of an
/// erased key.
#[must_use]
pub fn delayed_event_warnings(plan: &Plan, join_keys: &BTreeSet<String>) -> Vec<String> {
    let mut warnings = Vec::new();
    for source in plan.sources.iter().filter(|source| source.has_any_key(join_keys) && !source.has_ended()) {
        if source.event_id.is_none() || source.is_derived() {
            continue;
        }
        if source.has_append_times() {
            warnings.push(format!(
                "source `{}` takes the event time from the record, so an erased event returns if it is delivered again; erase the keys again when its senders have stopped retrying",
                source.name
            ));
        } else if source.level >= FormatLevel::ERASED_COPIES {
            warnings.push(format!(
                "source `{}` has an `event_id`, so events of these keys that arrive later but are dated before the erasure may be dropped as copies, without further notice",
                source.name
            ));
        }
    }
    warnings
}

/// For a cluster at format level 5, names the erasures from before the upgrade that may have left data and were not
/// repeated.
#[must_use]
pub fn earlier_erasure_warning(plan: &Plan) -> Option<String> {
    let has_redis = plan.sinks.iter().any(|sink| sink.is_cache());
    let erasures = plan.erasures.all();
    let mut indexes = Vec::new();
    // Exactly the erasures that were made at level 5 or later cover Redis.
    for earlier in erasures.iter().filter(|erasure| !erasure.reach.covers_redis) {
        let join_keys = &earlier.request.join_keys;
        let may_have_left_data =
            has_redis || plan.sources.iter().any(|source| source.has_any_key(join_keys) && needs_level_5(source));
        if may_have_left_data && !is_repeated(plan, earlier) {
            indexes.push(earlier.index.0.to_string());
        }
    }
    if indexes.is_empty() {
        return None;
    }
    Some(format!(
        "erasures from before format level 5 (control index {}) do not cover old rows in changes, resent events or values in Redis; erase their keys again, which also removes the events that have arrived for them since",
        indexes.join(", ")
    ))
}

/// Whether the source can have old rows or resent events, which an erasure covers only from level 5 on.
fn needs_level_5(source: &SourcePlan) -> bool {
    source.files().is_none() && !source.is_purged() && (source.event_id.is_some() || !source.before_images().is_empty())
}

/// Whether all keys of `earlier` were erased again at level 5. False in the plan of a client, which has no digests.
fn is_repeated(plan: &Plan, earlier: &Erasure) -> bool {
    let digests = &earlier.request.digests;
    let erasures = plan.erasures.all();
    !digests.is_empty()
        && digests.iter().all(|digest| {
            erasures.iter().any(|later| later.reach.covers_redis && later.request.digests.binary_search(digest).is_ok())
        })
}

/// Why a record with this key may also contain events of other entities, or `None` if it cannot.
fn why_shared(source: &SourcePlan, key: &NamedKey) -> Option<String> {
    let name = &key.join_key;
    // A lookup may name another entity than the record's own, such as the recipient of a payment. Erasing the recipient
    // then removes the payer's event.
    let is_declared_without_lookup = source.past.keys.declared.contains(&NamedKey { lookup: None, ..key.clone() });
    if !is_declared_without_lookup {
        return Some(format!("looks up `{name}` by a field other than the record's own key"));
    }

    // In an `explode` path such as `orders.items`, `orders` may be a list too. So every field under the first step
    // counts as inside.
    let outermost = source.explode.as_ref()?.get(..1).unwrap_or_default();
    let is_inside =
        key.fields(source).any(|field| field.from == RecordPart::Payload && field.path.starts_with(outermost));
    is_inside.then(|| format!("has `{name}` inside `explode`"))
}

#[cfg(test)]
mod tests {
    use featuregrid_protocol::definition;
    use featuregrid_protocol::erasure::ErasureKey;
    use featuregrid_protocol::ids::ControlIndex;

    use super::*;

    const SHOP: &str = "project: shop
entities: { user: { join_keys: [id] }, merchant: { join_keys: [shop] } }
sources:
  carts:
    kafka: { topic: carts }
    format: json
    reading: 2
    explode: items
    fields: { id: items.id, shop: shop, seller: seller }
    event_timestamp: ts
  own: { from: carts, with: { it: seen }, fields: { before: it.n } }
  other: { from: carts, with: { it: { view: seen, key: { shop: seller } } }, fields: { before: it.n } }
feature_views:
  seen: { entity: merchant, source: carts, features: { n: { count: true, window: 1h } } }
";

    fn compile(text: &str, previous: Option<&Plan>) -> Plan {
        let index = ControlIndex(previous.map_or(0, |plan| plan.index.0 + 1));
        definition::compile(text, "shop.yaml", previous, index).unwrap_or_else(|errors| panic!("{errors}"))
    }

    #[test]
    fn only_a_key_in_a_list_or_of_another_entity_shares_records() {
        let warnings = |name: &str| shared_record_warnings(&compile(SHOP, None), &[name.to_owned()].into());
        assert!(warnings("id")[0].starts_with("source `carts` has `id` inside `explode`"));
        assert!(matches!(&warnings("shop")[..], [only] if only.starts_with("source `other` looks up `shop`")));
    }

    #[test]
    fn erased_join_key_is_lost_with_its_entity_or_its_last_field() {
        let plan = compile(SHOP, None);
        let erased = plan.erasure_rules().searching(&[ErasureKey { join_key: "id".into(), value: "7".into() }]);
        for text in [SHOP.replace("[id]", "[seller]"), SHOP.replace("id: items.id, ", "")] {
            let changed = compile(&text, Some(&erased));
            assert_eq!(changed.erasure_rules().lost_join_keys(), ["id"].into());
            assert!(compile(SHOP, Some(&changed)).erasure_rules().lost_join_keys().is_empty());
            assert!(compile(&text, Some(&plan)).erasure_rules().lost_join_keys().is_empty());
        }
    }
}
