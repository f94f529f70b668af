//! Computes the keys of an event by the rules of views, and looks them up among the erased ones (PROTOCOLS X R4).

use std::ops::RangeInclusive;
use std::sync::Arc;

use featuregrid_protocol::erasure::Erasure;
use featuregrid_protocol::ids::{ControlIndex, LookupId, SourceId};
use featuregrid_protocol::key;
use featuregrid_protocol::lookups::LookupValue;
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
    buffer: Vec<u8>,
}

#[derive(Debug)]
struct ErasableKey {
    /// Newest first. The first under which an event has a value decides.
    versions: Vec<KeyVersion>,
    erasures: RangeInclusive<ControlIndex>,
}

#[derive(Debug)]
struct KeyVersion {
    named: NamedKey,
    /// The definitions that it was compiled for, unless they are those in force.
    former: Option<Arc<SourcePlan>>,
    inputs: ExpressionInputs,
    part: [CompiledKeyPart; 1],
    /// One for each of its slots.
    origins: Vec<KeyInput>,
}

#[derive(Debug, PartialEq, Eq)]
struct KeyInput {
    slot: FieldSlot,
    origin: Option<InputOrigin>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum InputOrigin {
    Field(FieldSlot),
    Lookup(LookupId),
}

impl ErasableKey {
    /// Groups versions, which come newest first, by their key.
    fn all(versions: impl Iterator<Item = KeyVersion>, erasures: &RangeInclusive<ControlIndex>) -> Vec<Self> {
        let mut keys: Vec<Self> = Vec::new();
        for version in versions {
            match keys.iter_mut().find(|key| key.versions[0].named.is_version_of(&version.named)) {
                // An event may lack that value only because its lookups are still to come.
                Some(key) if key.versions.iter().any(KeyVersion::uses_lookups) => {}
                Some(key) => key.versions.push(version),
                None => keys.push(Self { versions: vec![version], erasures: erasures.clone() }),
            }
        }
        keys
    }

    /// Whether it finds all that the other does.
    fn includes(&self, other: &Self) -> bool {
        self.erasures == EVERY_ERASURE
            && self.versions.len() >= other.versions.len()
            && self.versions.iter().zip(&other.versions).all(|(own, others)| own.is_alike(others))
    }
}

impl KeyVersion {
    fn new(named: &NamedKey, former: Option<&Arc<SourcePlan>>, source: &SourcePlan) -> Self {
        let then = former.map_or(source, |former| former);
        let lookup_at = |slot| then.derived.as_ref().and_then(|it| Some(it.inputs[it.input_at(slot)?].id));
        let origin = |slot: FieldSlot| match lookup_at(slot) {
            Some(id) => Some(InputOrigin::Lookup(id)),
            None => source.slot_like(&then.fields[slot]).map(InputOrigin::Field),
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
        self.origins.iter().any(|it| matches!(it.origin, Some(InputOrigin::Lookup(_))))
    }

    fn is_alike(&self, other: &Self) -> bool {
        let has_same_value = match (&self.named.value, &other.named.value) {
            (JoinKey::Field(_), JoinKey::Field(_)) => self.origins[0].origin == other.origins[0].origin,
            (own, others) => own == others && self.origins == other.origins,
        };
        self.named.join_key == other.named.join_key && has_same_value
    }

    /// Those of its value in an event of `source`; `None` if it has no value there.
    fn spellings<'b>(
        &self,
        source: &SourcePlan,
        &ParsedRecord { fields, event_time, .. }: &ParsedRecord<'_>,
        lookups: &[LookupValue],
        buffer: &'b mut Vec<u8>,
    ) -> Option<impl Iterator<Item = &'b [u8]> + use<'b>> {
        let arranged = self.arrange(fields, lookups);
        let event = ProjectionInput {
            source: self.former.as_deref().unwrap_or(source),
            fields: arranged.as_deref().unwrap_or(fields),
            ts: event_time.unwrap_or_default(),
            place: RowPlace::of(0),
            id: Ok(None),
        };
        let faults = &mut FieldFaults::default();
        encode_key(&self.part, &self.inputs, &mut RecordCells::new(&self.inputs, faults), &event, buffer).ok()?;
        let value = key::split(buffer).next().filter(|value| !value.is_empty())?;
        // With `reading: 1`, a column of whole floats gives integers only if a view has it as its key.
        let is_float =
            matches!(self.named.value, JoinKey::Field(slot) if matches!(event.fields[slot], DecodedField::Float(_)));
        Some([value].into_iter().chain(value.strip_suffix(b".0").filter(|_| is_float)))
    }

    /// The fields of an event in the slots that the key expects; `None` if they are there already.
    fn arrange<'r>(&self, fields: &[DecodedField<'r>], lookups: &[LookupValue]) -> Option<Vec<DecodedField<'r>>> {
        self.origins.iter().find(|it| it.origin != Some(InputOrigin::Field(it.slot)) || it.slot >= fields.len())?;
        let mut arranged = vec![DecodedField::Missing; self.origins.iter().map(|it| it.slot + 1).max()?];
        for KeyInput { slot, origin } in &self.origins {
            let value = origin.and_then(|origin| match origin {
                InputOrigin::Field(from) => fields.get(from).cloned(),
                InputOrigin::Lookup(id) => {
                    lookups.iter().find(|it| it.id == id).map(|it| DecodedField::of_value(&it.value))
                }
            });
            arranged[*slot] = value.unwrap_or_default();
        }
        Some(arranged)
    }
}

impl ErasureFilter {
    /// `None` if no record of the source can belong to an erased key. Unless it `uses_declared` keys, only those at the
    /// erasures count.
    pub(in crate::decode) fn new(plan: &Plan, id: SourceId, uses_declared: bool) -> Option<Box<Self>> {
        let source = plan.source(id)?;
        let compile = |keys: &[NamedKey], then: Option<&Arc<SourcePlan>>, fallbacks: &[FallbackKey], erasures| {
            let earlier = fallbacks.iter().map(|it| (&it.key, Some(&it.source)));
            let all = keys.iter().map(|key| (key, then)).chain(earlier);
            let erased = all.filter(|(key, _)| plan.erasures.join_keys().contains(&key.join_key));
            ErasableKey::all(erased.map(|(key, then)| KeyVersion::new(key, then, source)), &erasures)
        };
        let own = &source.past.keys;
        let declared = uses_declared.then(|| compile(&own.declared, None, &own.fallbacks, EVERY_ERASURE));
        let former =
            plan.former_keys(id).map(|it| compile(&it.keys, Some(&it.source), &it.fallbacks, it.erasures.clone()));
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
        let found = self.keys.iter().filter_map(|ErasableKey { versions, erasures }| {
            let mut with_value = versions.iter().filter_map(|version| {
                let spellings = version.spellings(source, event, lookups, &mut self.buffer)?;
                let found = spellings.filter_map(|value| plan.erasures.find(&version.named.join_key, value, erasures));
                Some(found.max_by_key(|erasure| erasure.index))
            });
            with_value.next()?
        });
        found.max_by_key(|erasure| erasure.index)
    }
}
