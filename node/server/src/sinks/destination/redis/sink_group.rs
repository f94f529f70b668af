//! Decides which of the values that sinks have stored under one name in Redis belong to an erased entity.

use std::collections::{BTreeMap, BTreeSet};

use featuregrid_protocol::key;
use featuregrid_protocol::plan::sink::{RedisDestination, RedisLayout, SinkPlan};

use super::guard::GuardTail;
use super::stored_keys::StoredEntity;
use super::{feast_time_fields, feast_values, guard_name, key_names, plain_values};

/// A field of the hash in Feast's layout, or the end of a key in the plain one.
pub(super) type ValueName = Vec<u8>;
/// Returns the stamp of the erasure of a join key's name and value, if there is one.
pub(super) type StampLookup<'a> = dyn Fn(&(String, String)) -> Option<u64> + Sync + 'a;

/// What happens to the values of an entity that was not erased, if they are deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ValueRecovery {
    /// The sink was removed, so its values are not needed.
    Unneeded,
    Resend,
    /// A resend may skip the entity, because the sink has a condition.
    Impossible,
}

impl ValueRecovery {
    /// `current` is the sink's definition in force.
    pub(super) fn of(current: Option<&SinkPlan>) -> Self {
        match current.filter(|sink| sink.is_cache()) {
            None => Self::Unneeded,
            Some(sink) if sink.conditions.is_empty() => Self::Resend,
            Some(_) => Self::Impossible,
        }
    }
}

struct GroupMember {
    /// What the last definition of the sink writes, beginning with its guard.
    names: Vec<ValueName>,
    recovery: ValueRecovery,
    entities: WrittenEntities,
}

impl GroupMember {
    fn guard(&self) -> &ValueName {
        &self.names[0]
    }
}

/// The types of entity that the definitions of a sink have. Only in the plain layout can two types have the same name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WrittenEntities {
    OfGroup,
    Foreign,
    /// The sink's guard may be for either.
    Both,
}

/// Whose values a sink has stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ValueOwner {
    Erased,
    /// One of several entities with the same name, of which one is erased.
    Unknown,
    /// Another entity with the same name. A value that it shares with an erased entity may be that of either.
    Other,
    /// The sink has written the values since the erasure.
    Later,
    /// The sink has no guard here.
    NoGuard,
}

/// What one sink's guard tells about the values under a name.
#[derive(Clone, Copy)]
struct SinkClaim<'g, 's> {
    name: &'g str,
    sink: &'g GroupMember,
    guard: Option<&'s Vec<u8>>,
    owner: ValueOwner,
}

impl SinkClaim<'_, '_> {
    fn has_written_erased(&self) -> bool {
        self.owner == ValueOwner::Erased && self.sink.entities == WrittenEntities::OfGroup
    }

    fn may_have_written_erased(&self) -> bool {
        matches!(self.owner, ValueOwner::Erased | ValueOwner::Unknown) && self.guard.is_some()
    }

    /// Whether this sink has written another entity, but an erased one may have overwritten a value of it.
    fn is_contested(&self, suspect: &BTreeSet<&ValueName>) -> bool {
        self.owner == ValueOwner::Other && self.sink.names.iter().any(|name| suspect.contains(name))
    }

    /// Whether a guard that seems to be an erased entity's may be that of another entity.
    fn is_ambiguous(&self, entity: &StoredEntity) -> bool {
        let Some(guard) = self.guard.filter(|_| self.owner == ValueOwner::Erased) else { return false };
        // An integer may also stand for `007`, unless the guard tells. After one resend, all guards do.
        let may_be_respelled = GuardTail::parse(guard).is_none() && !entity.possible_keys.is_empty();
        self.sink.entities == WrittenEntities::Both || may_be_respelled
    }

    /// The owner, given the `suspect` names, under which any sink of the group may have written an erased entity.
    fn decided_owner(&self, entity: &StoredEntity, suspect: &BTreeSet<&ValueName>) -> ValueOwner {
        if self.is_contested(suspect) || self.is_ambiguous(entity) { ValueOwner::Unknown } else { self.owner }
    }
}

/// The values of erased entities under one name.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct ErasedValues<'g> {
    pub(super) names: BTreeSet<&'g ValueName>,
    /// The guards that must not change until the deletion.
    pub(super) guards: Vec<&'g ValueName>,
    /// Whether some of the values are known to be those of an erased entity.
    pub(super) is_certain: bool,
    /// The sinks whose values may be those of another entity, and must be sent again.
    pub(super) resends: Vec<&'g str>,
    /// The sinks whose values may be those of an erased entity, but stay, because they could not be sent again.
    pub(super) spared: Vec<&'g str>,
}

/// Sinks that may have written the same entities to the same place, and so may share keys or fields.
pub(super) struct SinkGroup<'p> {
    project: &'p str,
    pub(super) to: RedisDestination,
    key_names: Vec<&'p str>,
    sinks: BTreeMap<&'p str, GroupMember>,
    /// What earlier definitions of these sinks wrote besides.
    former_names: BTreeSet<ValueName>,
}

impl<'p> SinkGroup<'p> {
    pub(super) fn new(project: &'p str, to: RedisDestination, key_names: Vec<&'p str>) -> Self {
        Self { project, to, key_names, sinks: BTreeMap::new(), former_names: BTreeSet::new() }
    }

    /// Adds the next definition of a sink.
    pub(super) fn add(&mut self, sink: &'p SinkPlan, recovery: ValueRecovery) {
        let mut names = vec![guard_name(sink).into_bytes()];
        match self.to.layout {
            RedisLayout::Plain => names.extend(plain_values(sink).map(|(name, _)| name.into_bytes())),
            RedisLayout::Feast => {
                names.extend(feast_time_fields(sink).map(String::into_bytes));
                names.extend(feast_values(sink).map(|(field, _)| field.to_vec()));
            }
        }
        let is_of_group = key_names(sink).eq(self.key_names.iter().copied());
        let mut entities = if is_of_group { WrittenEntities::OfGroup } else { WrittenEntities::Foreign };
        if let Some(earlier) = self.sinks.get(sink.name.as_str()) {
            if earlier.entities != entities {
                entities = WrittenEntities::Both;
            }
            if entities != WrittenEntities::Foreign {
                self.former_names.extend(earlier.names.iter().filter(|name| !names.contains(name)).cloned());
            }
        }
        self.sinks.insert(&sink.name, GroupMember { names, recovery, entities });
    }

    pub(super) fn place(&self) -> String {
        format!("Redis `{}`, entities of {}", self.to.connection, self.key_names.join(" and "))
    }

    pub(super) fn entity_of(&self, key: &[u8]) -> Option<StoredEntity> {
        match self.to.layout {
            RedisLayout::Plain => {
                let mut own = self.sinks.values().filter(|sink| sink.entities != WrittenEntities::Foreign);
                own.find_map(|sink| StoredEntity::of_guard(key, &sink.names[0], &self.key_names))
            }
            RedisLayout::Feast => StoredEntity::of_hash(key, self.project, &self.key_names),
        }
    }

    /// All names under which these sinks may have stored a value of an entity.
    pub(super) fn names(&self) -> impl Iterator<Item = &ValueName> {
        self.sinks.values().flat_map(|sink| &sink.names).chain(&self.former_names)
    }

    /// `stored` has the values that exist, of those in [`Self::names`].
    pub(super) fn erased_values(
        &self,
        entity: &StoredEntity,
        stored: &BTreeMap<&ValueName, Vec<u8>>,
        stamp_of: &StampLookup<'_>,
    ) -> ErasedValues<'_> {
        let claims = self.sinks.iter().map(|(name, sink)| {
            let guard = stored.get(sink.guard());
            SinkClaim { name, sink, guard, owner: self.owner(sink, entity, guard, stamp_of) }
        });
        let claims = Vec::from_iter(claims);
        let stored_names = |wanted: fn(&SinkClaim<'_, '_>) -> bool| {
            let names = claims.iter().filter(|claim| wanted(claim)).flat_map(|claim| &claim.sink.names);
            BTreeSet::from_iter(names.filter(|name| stored.contains_key(name)))
        };

        let mut retained = stored_names(|claim| claim.owner == ValueOwner::Later);
        let suspect = &stored_names(|claim| claim.may_have_written_erased()) - &retained;
        let mut certain = stored_names(|claim| claim.has_written_erased());
        if entity.join_keys.iter().any(|key| stamp_of(key).is_some()) {
            certain.extend(&self.former_names);
        }
        // If a sink has a guard here, that guard decides whose values it has written.
        let mut certain = &certain - &stored_names(|claim| claim.guard.is_some());
        certain.extend(stored_names(|claim| claim.has_written_erased() && claim.guard.is_some()));

        let mut erased = ErasedValues { names: self.former_names.iter().collect(), ..ErasedValues::default() };
        for claim in &claims {
            let SinkClaim { name, sink, .. } = *claim;
            // The values must stay if any sink writes here before the deletion.
            erased.guards.push(sink.guard());
            match (claim.decided_owner(entity, &suspect), sink.recovery) {
                (ValueOwner::NoGuard, _) => {}
                (ValueOwner::Other | ValueOwner::Later, _) => retained.extend(&sink.names),
                (ValueOwner::Unknown, ValueRecovery::Impossible) => {
                    erased.spared.push(name);
                    retained.extend(&sink.names);
                    if claim.is_contested(&suspect) {
                        // The guards of the erased entity stay too, so that a search still finds the doubtful values.
                        retained.extend(self.sinks.values().map(GroupMember::guard));
                    }
                }
                (ValueOwner::Unknown, ValueRecovery::Resend) => {
                    erased.resends.push(name);
                    erased.names.extend(&sink.names);
                }
                (ValueOwner::Erased | ValueOwner::Unknown, _) => erased.names.extend(&sink.names),
            }
        }

        erased.names.retain(|name| stored.contains_key(name) && !retained.contains(name));
        erased.is_certain = !erased.names.is_disjoint(&certain);
        erased
    }

    /// Whose values a sink has stored, to judge by its own guard alone.
    fn owner(
        &self,
        sink: &GroupMember,
        entity: &StoredEntity,
        guard: Option<&Vec<u8>>,
        stamp_of: &StampLookup<'_>,
    ) -> ValueOwner {
        let is_foreign = sink.entities == WrittenEntities::Foreign;
        let Some(tail) = guard.and_then(|guard| GuardTail::parse(guard)) else {
            let is_erased = !is_foreign && entity.join_keys.iter().any(|key| stamp_of(key).is_some());
            return match guard {
                _ if is_erased => ValueOwner::Erased,
                None => ValueOwner::NoGuard,
                Some(_) if is_foreign => ValueOwner::Other,
                Some(_) => ValueOwner::Unknown,
            };
        };

        let is_erased_since = |key| stamp_of(key).is_some_and(|stamp| stamp > tail.stamp);
        let join_keys = match &tail.key {
            Some(key) => self.key_names.iter().map(|name| (*name).to_owned()).zip(key::parts(key)).collect(),
            None => entity.join_keys.clone(),
        };
        if !is_foreign && join_keys.iter().any(is_erased_since) {
            ValueOwner::Erased
        } else if entity.join_keys.iter().chain(&entity.possible_keys).any(is_erased_since) {
            ValueOwner::Other
        } else {
            ValueOwner::Later
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STAMP: u64 = 50;

    /// The guard of the visit with these parts, whose name in Redis is `x:y:z`.
    fn guard(stamp: u64, parts: [&str; 2]) -> String {
        let mut key = Vec::new();
        key::encode(parts, &mut key);
        format!("ab:1:1:{}", GuardTail { stamp, key: Some(key) })
    }

    /// Erases the user `x`. Each sink writes the value `shared`, and has the given guard.
    fn erase(sinks: &[(&'static str, ValueRecovery, Option<String>)]) -> String {
        let to = RedisDestination {
            connection: "cache".to_owned(),
            layout: RedisLayout::Plain,
            ttl: None,
            entity_types: BTreeMap::new(),
        };
        let mut group = SinkGroup::new("shop", to, vec!["user", "ip"]);
        let mut values = BTreeMap::from([(b"shared".to_vec(), b"1".to_vec())]);
        for (name, recovery, guard) in sinks {
            let names = vec![name.as_bytes().to_vec(), b"shared".to_vec()];
            values.extend(guard.clone().map(|guard| (names[0].clone(), guard.into_bytes())));
            let entities = if *name == "foreign" { WrittenEntities::Foreign } else { WrittenEntities::OfGroup };
            group.sinks.insert(name, GroupMember { names, recovery: *recovery, entities });
        }

        let entity = group.entity_of(b"x:y:z:a").unwrap();
        let stored = values.iter().map(|(name, value)| (name, value.clone())).collect();
        let erased = group.erased_values(&entity, &stored, &|(_, value)| (value == "x").then_some(STAMP));
        let names = Vec::from_iter(erased.names.iter().map(|name| String::from_utf8_lossy(name)));
        format!("{names:?} {} {:?} {:?}", erased.is_certain, erased.resends, erased.spared).replace('"', "")
    }

    #[test]
    fn guard_tells_entities_of_one_name_apart() {
        let erase_one = |guard| erase(&[("a", ValueRecovery::Impossible, Some(guard))]);
        assert_eq!(erase_one(guard(STAMP - 1, ["x", "y:z"])), "[a, shared] true [] []");
        assert_eq!(erase_one(guard(STAMP, ["x", "y:z"])), "[] false [] []");
        assert_eq!(erase_one(guard(0, ["x:y", "z"])), "[] false [] []");
    }

    #[test]
    fn values_of_an_unknown_entity_are_deleted_only_if_they_can_be_restored() {
        let erase_one = |recovery| erase(&[("a", recovery, Some("ab:1:1".to_owned()))]);
        assert_eq!(erase_one(ValueRecovery::Unneeded), "[a, shared] false [] []");
        assert_eq!(erase_one(ValueRecovery::Resend), "[a, shared] false [a] []");
        assert_eq!(erase_one(ValueRecovery::Impossible), "[] false [] [a]");
    }

    #[test]
    fn shared_value_stays_only_for_a_sink_that_has_written_it() {
        let erased = ("a", ValueRecovery::Resend, Some(guard(0, ["x", "y:z"])));
        let later = ("b", ValueRecovery::Impossible, Some(guard(STAMP, ["x", "y:z"])));
        assert_eq!(erase(&[erased.clone(), later]), "[a] true [] []");
        assert_eq!(erase(&[erased, ("b", ValueRecovery::Impossible, None)]), "[a, shared] true [] []");
    }

    #[test]
    fn value_that_may_be_of_either_entity_is_sent_again_or_reported() {
        for (other, parts) in [("b", ["x:y", "z"]), ("foreign", ["x", "y:z"])] {
            let erased = ("a", ValueRecovery::Resend, Some(guard(0, ["x", "y:z"])));
            let beside = |recovery| erase(&[erased.clone(), (other, recovery, Some(guard(0, parts)))]);
            assert_eq!(beside(ValueRecovery::Unneeded), format!("[a, {other}, shared] true [] []"));
            assert_eq!(beside(ValueRecovery::Resend), format!("[a, {other}, shared] true [{other}] []"));
            assert_eq!(beside(ValueRecovery::Impossible), format!("[] false [] [{other}]"));
        }
    }
}
