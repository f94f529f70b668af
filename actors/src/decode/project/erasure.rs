//! Decides whether an event belongs to an erased key (`docs/internals/protocols.md`, section X, rule R4). The event's
//! join keys are computed as views compute them, and are looked up among the erased keys.
//!
//! The definition of a key can change over time, so the filter has three kinds of definitions:
//!
//! - *Declared* keys are the current ones, and apply to every erasure, unless they are the keys of lookups.
//! - *Former* keys were in force at the time of some erasures, and apply only to those.
//! - *Fallbacks* are earlier versions of either kind, for an event that has no value under the newer version.
//!
//! For example, if the path of `user_id` changes from `uid` to `user.id`, the fallback finds the key in old records,
//! which have only `uid`.
//!
//! An erasure is identified by its *control index*, its number in the log of definition changes. A *slot* is the index
//! of a field in a record's list of extracted values. A *lookup* is a value that was read from a table or view to
//! enrich the event.

use std::ops::RangeInclusive;
use std::sync::Arc;

use featuregrid_protocol::derived::LookupValue;
use featuregrid_protocol::erasure::Erasure;
use featuregrid_protocol::ids::{ControlIndex, LookupId, SourceId};
use featuregrid_protocol::key;
use featuregrid_protocol::plan::{FallbackKey, FieldSlot, JoinKey, NamedKey, Plan, SourcePlan};
use featuregrid_protocol::row::RowPlace;

use super::{CompiledKeyPart, ProjectionInput, encode_key};
use crate::decode::ParsedRecord;
use crate::decode::fault::FieldFaults;
use crate::decode::field::DecodedField;
use crate::decode::typed::RecordCells;
use crate::expression::ExpressionInputs;

const EVERY_ERASURE: RangeInclusive<ControlIndex> = ControlIndex(0)..=ControlIndex(u64::MAX);

#[derive(Debug)]
pub(in crate::decode) struct ErasureFilter {
    keys: Vec<ErasableKey>,
    /// Scratch space for the encoded key.
    buffer: Vec<u8>,
}

#[derive(Debug)]
struct ErasableKey {
    /// The definitions of the key, newest first. The first one that yields a value for an event is used.
    versions: Vec<KeyVersion>,
    /// The control indexes of the erasures to which this key applies.
    erasures: RangeInclusive<ControlIndex>,
}

#[derive(Debug)]
struct KeyVersion {
    /// The name of the join key, and how its value is computed.
    named: NamedKey,
    /// The earlier source definition that this version belongs to, or `None` for the definition in force.
    former: Option<Arc<SourcePlan>>,
    inputs: ExpressionInputs,
    /// An array, because `encode_key` takes a slice of parts.
    part: [CompiledKeyPart; 1],
    /// For each slot that the key reads, where a current event has that value.
    origins: Vec<KeyInput>,
}

#[derive(Debug, PartialEq, Eq)]
struct KeyInput {
    slot: FieldSlot,
    /// `None` if the current source has no matching field.
    origin: Option<InputOrigin>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum InputOrigin {
    Field(FieldSlot),
    Lookup(LookupId),
}

impl ErasableKey {
    /// Groups the versions by the key that they define. `versions` must be ordered newest first.
    fn all(versions: impl Iterator<Item = KeyVersion>, erasures: &RangeInclusive<ControlIndex>) -> Vec<Self> {
        let mut keys: Vec<Self> = Vec::new();
        for version in versions {
            match keys.iter_mut().find(|key| key.versions[0].named.is_version_of(&version.named)) {
                // Add no fallback after a version with lookups: an event may lack its value only because the lookups
                // are still pending.
                Some(key) if key.versions.iter().any(KeyVersion::uses_lookups) => {}
                Some(key) => key.versions.push(version),
                None => keys.push(Self { versions: vec![version], erasures: erasures.clone() }),
            }
        }
        keys
    }

    fn is_of_lookup(&self) -> bool {
        self.versions[0].named.lookup.is_some()
    }

    /// Whether this key makes `other` redundant: it applies to all erasures, and its versions begin with those of
    /// `other`.
    fn includes(&self, other: &Self) -> bool {
        self.erasures == EVERY_ERASURE
            && self.versions.len() >= other.versions.len()
            && self.versions.iter().zip(&other.versions).all(|(left, right)| left.is_alike(right))
    }
}

impl KeyVersion {
    /// Compiles a key for events of the current `source`. The key's slots are those of the definition that declared it,
    /// which is `former` if set. Each slot is therefore mapped to the field or lookup that has the same value today.
    fn new(named: &NamedKey, former: Option<&Arc<SourcePlan>>, source: &SourcePlan) -> Self {
        let declared_in = former.map_or(source, |former| former);
        let lookup_at =
            |slot| declared_in.derived().and_then(|derived| Some(derived.inputs[derived.input_at(slot)?].id));
        let origin = |slot: FieldSlot| match lookup_at(slot) {
            Some(id) => Some(InputOrigin::Lookup(id)),
            None => source.slot_like(&declared_in.fields[slot]).map(InputOrigin::Field),
        };

        let mut inputs = ExpressionInputs::default();
        Self {
            part: [CompiledKeyPart::new(&named.value, &mut inputs)],
            origins: named.value.slots().into_iter().map(|slot| KeyInput { slot, origin: origin(slot) }).collect(),
            named: named.clone(),
            former: former.cloned(),
            inputs,
        }
    }

    fn uses_lookups(&self) -> bool {
        self.origins.iter().any(|input| matches!(input.origin, Some(InputOrigin::Lookup(_))))
    }

    /// Whether both versions compute the same join key from the same inputs.
    fn is_alike(&self, other: &Self) -> bool {
        let has_same_value = match (&self.named.value, &other.named.value) {
            // A plain field has one input, whose slot may differ between definitions. Only its origin matters.
            (JoinKey::Field(_), JoinKey::Field(_)) => self.origins[0].origin == other.origins[0].origin,
            (left, right) => left == right && self.origins == other.origins,
        };
        self.named.join_key == other.named.join_key && has_same_value
    }

    /// The possible spellings of the key's value in an event of `source`, or `None` if the event has no value for it.
    fn spellings<'b>(
        &self,
        source: &SourcePlan,
        &ParsedRecord { fields, event_time, .. }: &ParsedRecord<'_>,
        lookups: &[LookupValue],
        buffer: &'b mut Vec<u8>,
    ) -> Option<impl Iterator<Item = &'b [u8]> + use<'b>> {
        let arranged = self.arrange(fields, lookups);
        let source = self.former.as_deref().unwrap_or(source);
        let fields = arranged.as_deref().unwrap_or(fields);
        // The place and the id do not affect a key.
        let event = ProjectionInput::new(source, fields, event_time.unwrap_or_default(), RowPlace::of(0));
        let faults = &mut FieldFaults::default();
        encode_key(&self.part, &self.inputs, &mut RecordCells::new(&self.inputs, faults), &event, buffer).ok()?;
        let value = key::split(buffer).next().filter(|value| !value.is_empty())?;

        // With `reading: 1`, a column of whole floats yields integers only if a view uses it as a key. So try both
        // `7.0` and `7`.
        let is_float =
            matches!(self.named.value, JoinKey::Field(slot) if matches!(event.fields[slot], DecodedField::Float(_)));
        let as_integer = if is_float { value.strip_suffix(b".0") } else { None };
        Some([value].into_iter().chain(as_integer))
    }

    /// Puts the event's values into the slots that this version expects. Returns `None` if they are already in place.
    fn arrange<'r>(&self, fields: &[DecodedField<'r>], lookups: &[LookupValue]) -> Option<Vec<DecodedField<'r>>> {
        let is_in_place =
            |input: &KeyInput| input.origin == Some(InputOrigin::Field(input.slot)) && input.slot < fields.len();
        if self.origins.iter().all(is_in_place) {
            return None;
        }

        let mut arranged = vec![DecodedField::Missing; self.origins.iter().map(|input| input.slot + 1).max()?];
        for KeyInput { slot, origin } in &self.origins {
            let value = origin.and_then(|origin| match origin {
                InputOrigin::Field(from) => fields.get(from).cloned(),
                InputOrigin::Lookup(id) => {
                    lookups.iter().find(|lookup| lookup.id == id).map(|lookup| DecodedField::of_value(&lookup.value))
                }
            });
            arranged[*slot] = value.unwrap_or_default();
        }
        Some(arranged)
    }
}

impl ErasureFilter {
    /// Returns `None` if no record of the source can belong to an erased key. The keys that were declared at each
    /// erasure are always checked, and the currently declared keys only with `uses_declared`.
    pub(in crate::decode) fn new(plan: &Plan, id: SourceId, uses_declared: bool) -> Option<Box<Self>> {
        let source = plan.source(id)?;

        // `past.keys` holds the current keys together with their earlier versions.
        let key_history = &source.past.keys;
        let scopes_lookups = plan.erasure_rules().scopes_lookup_keys();
        let is_scoped = |key: &ErasableKey| scopes_lookups && key.is_of_lookup();
        let declared = uses_declared.then(|| {
            let mut keys =
                compile_keys(plan, source, &key_history.declared, None, &key_history.fallbacks, &EVERY_ERASURE);
            keys.retain(|key| !is_scoped(key));
            keys
        });
        let former = plan.sources.former_keys(id).map(|old| {
            let mut keys = compile_keys(plan, source, &old.keys, Some(&old.source), &old.fallbacks, &old.erasures);
            for key in keys.iter_mut().filter(|key| is_scoped(key)) {
                key.erasures = old.in_force_from..=*old.erasures.end();
            }
            keys
        });

        let mut keys: Vec<ErasableKey> = Vec::new();
        for key in declared.into_iter().chain(former).flatten() {
            if !keys.iter().any(|known| known.includes(&key)) {
                keys.push(key);
            }
        }
        (!keys.is_empty()).then(|| Box::new(Self { keys, buffer: Vec::new() }))
    }

    /// Whether a key is computed from a looked-up value.
    pub(in crate::decode) fn uses_lookups(&self) -> bool {
        self.keys.iter().flat_map(|key| &key.versions).any(KeyVersion::uses_lookups)
    }

    /// The latest erasure of a key of an event of `source`.
    pub(in crate::decode) fn find<'p>(
        &mut self,
        plan: &'p Plan,
        source: &SourcePlan,
        event: &ParsedRecord<'_>,
        lookups: &[LookupValue],
    ) -> Option<&'p Arc<Erasure>> {
        self.find_among(plan, source, event, lookups, |_| true)
    }

    /// Like [`Self::find`], but ignores the keys of lookups.
    pub(in crate::decode) fn find_own<'p>(
        &mut self,
        plan: &'p Plan,
        source: &SourcePlan,
        event: &ParsedRecord<'_>,
        lookups: &[LookupValue],
    ) -> Option<&'p Arc<Erasure>> {
        self.find_among(plan, source, event, lookups, |key| !key.is_of_lookup())
    }

    fn find_among<'p>(
        &mut self,
        plan: &'p Plan,
        source: &SourcePlan,
        event: &ParsedRecord<'_>,
        lookups: &[LookupValue],
        is_wanted: impl Fn(&ErasableKey) -> bool,
    ) -> Option<&'p Arc<Erasure>> {
        let found = self.keys.iter().filter(|key| is_wanted(key)).filter_map(|ErasableKey { versions, erasures }| {
            // Only the newest version that has a value decides, even if that value is not erased.
            for version in versions {
                let Some(spellings) = version.spellings(source, event, lookups, &mut self.buffer) else { continue };
                let matching =
                    spellings.filter_map(|value| plan.erasures.find(&version.named.join_key, value, erasures));
                return matching.max_by_key(|erasure| erasure.index);
            }
            None
        });
        found.max_by_key(|erasure| erasure.index)
    }
}

/// Compiles `keys` and their `fallbacks` for events of `source`, except the join keys that no erasure names. `former`
/// is the earlier source definition that declared `keys`, if they are not the current ones.
fn compile_keys(
    plan: &Plan,
    source: &SourcePlan,
    keys: &[NamedKey],
    former: Option<&Arc<SourcePlan>>,
    fallbacks: &[FallbackKey],
    erasures: &RangeInclusive<ControlIndex>,
) -> Vec<ErasableKey> {
    let newest = keys.iter().map(|key| (key, former));
    let earlier = fallbacks.iter().map(|fallback| (&fallback.key, Some(&fallback.source)));
    let erased = newest.chain(earlier).filter(|(key, _)| plan.erasures.join_keys().contains(&key.join_key));
    ErasableKey::all(erased.map(|(key, definition)| KeyVersion::new(key, definition, source)), erasures)
}
