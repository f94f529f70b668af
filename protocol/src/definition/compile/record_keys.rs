//! Finds the fields by which an erasure recognizes the records of a key (PROTOCOLS X R4).

use std::collections::BTreeSet;

use super::fields::FieldResolver;
use crate::definition::draft::DefinitionsDraft;
use crate::ids::SourceId;
use crate::plan::{JoinKey, NamedKey, Plan};

/// `fields` are those of each source. One that is no longer declared keeps its keys, because it keeps its history.
pub(super) fn resolve(draft: &DefinitionsDraft, fields: &[FieldResolver<'_>], plan: &mut Plan) {
    let declared = draft.entities.iter().flatten().flat_map(|entity| entity.join_keys.iter().flatten());
    let names = BTreeSet::from_iter(declared.map(|name| &name.value).chain(plan.erasures.join_keys()).cloned());
    for (source, fields) in (0..).map(SourceId).zip(fields) {
        let keys = keys_of(plan, source, fields, &names);
        let log = Some(plan.root_source(source));
        let past = &mut plan.sources[usize::from(source.0)].past;
        if !past.is_pending {
            past.keys.declared = keys;
            past.keys.log = log;
        }
    }
    plan.find_former_fields();
}

fn keys_of(plan: &Plan, source: SourceId, fields: &FieldResolver<'_>, names: &BTreeSet<String>) -> Vec<NamedKey> {
    let named = |name: &String, value: &JoinKey| NamedKey { join_key: name.clone(), value: value.clone() };
    if let Some(table) = plan.views.iter().find(|view| view.source == source && view.table.is_some()) {
        return table.keys.iter().map(|(name, value)| named(name, value)).collect();
    }
    let mut keys = Vec::from_iter(names.iter().filter_map(|name| Some(named(name, &fields.possible_key(name)?))));
    // The record has the values of the entity that it has looked up (trace L16).
    for lookup in plan.derived(source).into_iter().flat_map(|derived| &derived.lookups) {
        let of_view = plan.view(&lookup.view).into_iter().flat_map(|view| &view.keys);
        keys.extend(of_view.zip(&lookup.key).map(|((name, _), value)| named(name, value)));
    }
    keys
}
