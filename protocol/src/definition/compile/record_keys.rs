//! Finds the fields by which an erasure recognizes the records of a key (docs/internals/protocols.md, section X, R4).
//!
//! An erasure names a join key and a value. For each source, the plan therefore lists how to extract each join key from
//! a record. When such a definition changes, the old one remains as a fallback for older records.
//!
//! For example, the path of `user_id` changes from `uid` to `user.id`. An old record has nothing at `user.id`, so an
//! erasure falls back to `uid`.

use std::collections::BTreeSet;

use super::fields::FieldResolver;
use crate::definition::draft::DefinitionsDraft;
use crate::ids::SourceId;
use crate::plan::{FallbackKey, JoinKey, NamedKey, Plan, SourcePlan};

/// Sets the keys of each source in `plan`, given the sources' `fields`. A source that is no longer declared keeps its
/// keys, because it keeps its history.
pub(super) fn resolve(
    draft: &DefinitionsDraft,
    fields: &[FieldResolver<'_>],
    previous: Option<&Plan>,
    plan: &mut Plan,
) {
    let declared = draft.entities.iter().flatten().flat_map(|entity| entity.join_keys.iter().flatten());
    let of_entities = BTreeSet::from_iter(declared.map(|name| name.value.clone()));
    // A join key that was ever erased must still be recognized, even if no entity has it any more.
    let names = &of_entities | plan.erasures.join_keys();

    for (id, fields) in (0..).map(SourceId).zip(fields) {
        let keys = keys_of(plan, id, fields, &names);
        // The source whose offsets the records have: the parent of a derived source, or else the source itself.
        let log = Some(plan.sources.root_source(id));
        let source = &mut plan.sources[id];
        // A pending source is not in the current definitions.
        if !source.past.is_pending {
            source.past.keys.declared = keys;
            source.past.keys.without_entity = &names - &of_entities;
            source.past.keys.log = log;
            if let Some(before) =
                previous.and_then(|plan| plan.source(id).or_else(|| plan.source(source.predecessor()?)))
            {
                source.past.keys.fallbacks = fallbacks(before, source);
            }
        }
    }
    plan.find_former_fields();
}

/// The earlier key definitions of a source that differ from the current ones, newest first.
fn fallbacks(before: &SourcePlan, now: &SourcePlan) -> Vec<FallbackKey> {
    // Whether `key`, as `earlier_source` defined it, must remain as a fallback.
    let is_needed = |key: &NamedKey, earlier_source: &SourcePlan| {
        let Some(new) = now.past.keys.declared.iter().find(|declared| declared.is_version_of(key)) else {
            return outlives_removal(key, now);
        };
        // The value of a plain field is its index, which may shift. So only the fields' definitions are compared.
        let are_fields = matches!((&key.value, &new.value), (JoinKey::Field(_), JoinKey::Field(_)));
        let is_unchanged = (are_fields || key.value == new.value) && key.fields(earlier_source).eq(new.fields(now));
        !is_unchanged
    };

    let changed = before.past.keys.declared.iter().filter(|key| is_needed(key, before));
    let older = before.past.keys.fallbacks.iter().filter(|fallback| is_needed(&fallback.key, &fallback.source));
    changed.map(|key| FallbackKey { source: before.without_past(), key: key.clone() }).chain(older.cloned()).collect()
}

/// Whether a key that `source` no longer declares remains as a fallback.
///
/// The key of an event source remains, so that its old records can still be erased. The key of a table or a lookup does
/// not. For example, a table that was keyed by `user_id` is now keyed by `shop_id`. Its rows now describe shops, and
/// must not be erased with a user just because their records still have that field.
fn outlives_removal(key: &NamedKey, source: &SourcePlan) -> bool {
    key.lookup.is_none() && !source.is_table()
}

/// The keys in the records of `source`. A table has its own join keys. Any other source has the fields that are among
/// `names`.
fn keys_of(plan: &Plan, source: SourceId, fields: &FieldResolver<'_>, names: &BTreeSet<String>) -> Vec<NamedKey> {
    let named =
        |name: &String, value: &JoinKey| NamedKey { join_key: name.clone(), lookup: None, value: value.clone() };
    if let Some(table) = plan.views.iter().find(|view| view.source == source && view.table.is_some()) {
        return table.keys.iter().map(|(name, value)| named(name, value)).collect();
    }

    let mut keys = Vec::from_iter(names.iter().filter_map(|name| Some(named(name, &fields.possible_key(name)?))));
    // A derived source extends its records with values of the entities that it looks up, so their keys are included too
    // (trace L16 in docs/internals/protocols.md).
    for lookup in plan.sources.derived(source).into_iter().flat_map(|derived| &derived.lookups) {
        let of_view = plan.view(&lookup.view).into_iter().flat_map(|view| &view.keys);
        let parts = of_view.zip(&lookup.key).map(|((name, _), value)| named(name, value));
        keys.extend(parts.map(|key| NamedKey { lookup: Some(lookup.name.clone()), ..key }));
    }
    keys
}
