//! Determines which entities and records an erasure removes (docs/internals/protocols.md, section X, rules R2 and R4).
//!
//! An erasure names values of join keys, such as one `user_id`. A record is erased if it precedes the erasure and one
//! of its keys has such a value. Definitions can change how a key is read from a record, so each source also remembers
//! earlier definitions of its keys. Otherwise a changed path would make erased records reappear.
//!
//! Earlier definitions are remembered in two ways. Suppose that the path of `user_id` changes from `uid` to `user.id`:
//!
//! - `uid` becomes a *fallback*, by which later erasures find the old records that have no `user.id`.
//! - For the erasures from before the change, `uid` is a *former* key, so what they have erased stays erased.
//!
//! Each erasure is an entry of the control log, and is identified by its `ControlIndex`. A source's `past` is what it
//! carries over from earlier entries, and its slots are the fields that are read from each record.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::ops::{Bound, RangeInclusive};
use std::sync::Arc;

use super::{
    FieldPlan, FieldSlot, JoinKey, Plan, RecordPart, SourceList, SourcePast, SourcePlan, TopicBinding, ViewPlan,
};
use crate::erasure::{Erasure, ErasureKey, ErasureList, ErasureReach, ErasureRequest, ErasureSalt};
use crate::format_level::FormatLevel;
use crate::ids::{ControlIndex, Offset, PartitionId, SourceId};
use crate::key;
use crate::position::{ActivationPoint, OffsetVector};
use crate::time::{Span, Timestamp};

/// The key definitions that identify whom the records of a source belong to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecordKeys {
    /// The fields that are named like a join key, and the keys of lookups. A table has only its own join keys.
    pub declared: Vec<NamedKey>,
    /// Key definitions that have been changed or removed, newest first.
    pub fallbacks: Vec<FallbackKey>,
    /// The erased join keys that no entity has any more.
    pub without_entity: BTreeSet<String>,
    /// The key definitions that were in force at earlier erasures, so that changing a field restores no erased record.
    pub former: Vec<FormerKeys>,
    /// The fields that earlier key definitions need but the source no longer declares. These follow the source's slots.
    pub former_fields: Vec<FieldPlan>,
    /// The cluster's source whose offsets the records have; `None` for records from files.
    pub log: Option<SourceId>,
    pub lineage: LogLineage,
}

/// How the records of a source may repeat those that an erasure has covered under other offsets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogLineage {
    /// The entries that resumed the source, with the offsets at which it had stopped. Oldest first.
    pub resumptions: Vec<(ControlIndex, OffsetVector)>,
    /// The removed sources that last read a topic of the same name, with their bindings to it.
    pub predecessors: Vec<(SourceId, TopicBinding)>,
}

/// How far the timestamp of a record may be ahead of the clock. Kafka refuses later ones by default.
const PRODUCER_AHEAD_MAX: Span = Span::seconds(3_600);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamedKey {
    pub join_key: String,
    /// The name of the lookup that uses this key; `None` for the record's own key.
    pub lookup: Option<String>,
    pub value: JoinKey,
}

/// An earlier definition of a key. A fallback applies only to an event that has no value under any newer definition,
/// because the earlier one may have been a mistake that identifies another person (trace X11).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FallbackKey {
    /// The source as it was defined at that time, without its `past`.
    pub source: Arc<SourcePlan>,
    pub key: NamedKey,
}

/// The key definitions of a source at the time of some erasures.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FormerKeys {
    /// The source as it was defined at that time, without its `past`.
    pub source: Arc<SourcePlan>,
    pub keys: Vec<NamedKey>,
    pub fallbacks: Vec<FallbackKey>,
    /// The control indexes of the erasures that these definitions apply to.
    pub erasures: RangeInclusive<ControlIndex>,
    /// The first of these erasures at which the definitions were in force.
    pub in_force_from: ControlIndex,
}

impl NamedKey {
    /// Whether both are definitions of the same key.
    #[must_use]
    pub fn is_version_of(&self, other: &Self) -> bool {
        self.join_key == other.join_key && self.lookup == other.lookup
    }

    /// The fields that the key is computed from. `source` must be the source that the key was compiled for.
    pub fn fields<'s>(&self, source: &'s SourcePlan) -> impl Iterator<Item = &'s FieldPlan> {
        self.value.slots().into_iter().map(|slot| &source.fields[slot])
    }
}

impl RecordKeys {
    /// The time of a record for [`Self::precedes`]: its log timestamp, or its event time if it is imported or has none.
    #[must_use]
    pub fn deciding_time(partition: PartitionId, log_timestamp: Timestamp, event_time: Option<Timestamp>) -> Timestamp {
        // A record without a log timestamp has `Timestamp::MAX`. With no time at all, it precedes every erasure.
        let has_log_time = log_timestamp < Timestamp::MAX && !partition.is_import();
        if has_log_time { log_timestamp } else { event_time.unwrap_or(Timestamp::MIN) }
    }

    /// Whether a record is from before an erasure. `time` decides if the erasure has no offset for it.
    #[must_use]
    pub fn precedes(&self, erasure: &Erasure, partition: PartitionId, offset: Offset, time: Timestamp) -> bool {
        // `erasure.sources` is the number of sources at the time of the erasure. Only their logs have offsets in it.
        if let Some(log) = self.log
            && usize::from(log.0) < erasure.sources
            && !partition.is_import()
        {
            let partition = partition.in_source(log);
            let may_be_repeated = || {
                let resumed = self.lineage.resumptions.iter().find(|(index, _)| *index > erasure.index);
                resumed.is_some_and(|(_, stopped_at)| offset >= stopped_at.get(partition))
            };
            let may_come_later = || erasure.reach.unread.contains(&log) || may_be_repeated();
            return offset < erasure.at.get(partition) || (time < erasure.request.time && may_come_later());
        }

        // The time is checked too, because the topic may have been created again.
        let was_covered = |(earlier, binding): &(SourceId, TopicBinding)| {
            let earlier_offset = offset.saturating_add_signed(binding.of(partition).shift);
            earlier_offset < erasure.at.get(partition.in_source(*earlier))
                && time < erasure.request.time + PRODUCER_AHEAD_MAX
        };
        time < erasure.request.time || (!partition.is_import() && self.lineage.predecessors.iter().any(was_covered))
    }
}

impl SourcePlan {
    /// All that is read from a record: its [`Self::slots`], and then the fields that only erasures need.
    pub fn extracted_fields(&self) -> impl Iterator<Item = &FieldPlan> + Clone {
        self.slots().chain(&self.past.keys.former_fields)
    }

    /// The index among [`Self::extracted_fields`] of a field that differs from `field` at most in its name.
    #[must_use]
    pub fn slot_like(&self, field: &FieldPlan) -> Option<FieldSlot> {
        let is_alike = |known: &FieldPlan| FieldPlan { name: field.name.clone(), ..known.clone() } == *field;
        self.extracted_fields().position(|known| known == field).or_else(|| self.extracted_fields().position(is_alike))
    }

    /// Whether the source has a current or fallback definition for any of `join_keys`.
    #[must_use]
    pub fn has_any_key(&self, join_keys: &BTreeSet<String>) -> bool {
        let RecordKeys { declared, fallbacks, .. } = &self.past.keys;
        let mut keys = declared.iter().chain(fallbacks.iter().map(|fallback| &fallback.key));
        keys.any(|key| join_keys.contains(&key.join_key))
    }

    pub(crate) fn without_past(&self) -> Arc<Self> {
        Arc::new(Self { past: SourcePast::default(), ..self.clone() })
    }

    /// The key definitions that a reader of this source's past must apply for `erasures`.
    ///
    /// For example, a user is erased while `user_id` has the path `uid`, and the path then changes to `user.id`. The
    /// cluster removes the records that have this user at either path, so the result has both definitions. A source
    /// with `row_key` gets only `uid`, because its definitions never apply to earlier erasures.
    fn former_keys_for(&self, erasures: &ErasureList) -> Vec<FormerKeys> {
        let mut source = self.clone();
        // Noting the latest erasure again appends the current definitions to the copy's `former`.
        if !source.has_row_key() && !erasures.is_empty() {
            let last = erasures.last_index();
            source.note_erasure(last, ControlIndex(last.0 + 1));
        }
        source.past.keys.former
    }

    /// Records that the current key definitions apply to the erasure at `index`. If they have changed since the
    /// previous call, they were not in force at the erasures before `in_force_from`.
    fn note_erasure(&mut self, index: ControlIndex, in_force_from: ControlIndex) {
        // The definitions also apply to all earlier erasures, except if records replace rows (`row_key`). There, a row
        // that an earlier erasure missed is still aggregated, and must stay readable to be subtracted later (trace X8).
        let first = if self.row_key().is_some() { index } else { ControlIndex(0) };
        let source = self.without_past();
        let RecordKeys { declared, fallbacks, former, .. } = &mut self.past.keys;

        let unchanged = former
            .last_mut()
            .filter(|last| last.source == source && last.keys == *declared && last.fallbacks == *fallbacks);
        match unchanged {
            Some(last) => last.erasures = *last.erasures.start()..=index,
            None => former.push(FormerKeys {
                source,
                keys: declared.clone(),
                fallbacks: fallbacks.clone(),
                erasures: first..=index,
                in_force_from,
            }),
        }
    }

    /// Adds the fields that earlier definitions of the `erased` join keys read, unless they are already extracted.
    fn add_former_fields(&mut self, former: &[FormerKeys], erased: &BTreeSet<String>) {
        let current_fallbacks = self.past.keys.fallbacks.clone();
        let former_fallbacks = former.iter().flat_map(|earlier| &earlier.fallbacks);
        let former_keys = former.iter().flat_map(|earlier| earlier.keys.iter().map(|key| (&earlier.source, key)));
        let fallback_keys =
            former_fallbacks.chain(&current_fallbacks).map(|fallback| (&fallback.source, &fallback.key));

        // Each key comes with the version of the source whose fields it refers to.
        for (source, key) in former_keys.chain(fallback_keys).filter(|(_, key)| erased.contains(&key.join_key)) {
            for field in key.fields(source) {
                if field.from != RecordPart::Lookups && self.slot_like(field).is_none() {
                    self.past.keys.former_fields.push(field.clone());
                }
            }
        }
    }
}

impl Plan {
    /// Applies the erasures of `cluster` to this plan, so that it can read the cluster's past. Sources are matched by
    /// their stored names.
    pub fn adopt_erasures(&mut self, cluster: &Self) {
        self.erasures = cluster.erasures.clone();
        for source in &mut self.sources {
            let served = cluster.sources.id_of_stored(source.stored_name()).and_then(|id| cluster.source(id));
            source.past.keys.former = match served {
                Some(served) => served.former_keys_for(&cluster.erasures),
                None => Vec::new(),
            };
            // `import_name` is the source's own name, or its parent's name if the source is derived.
            source.past.keys.log = cluster.sources.id_of_stored(source.import_name());
            source.past.keys.lineage =
                source.past.keys.log.map(|log| cluster.sources[log].past.keys.lineage.clone()).unwrap_or_default();
        }
        self.find_former_fields();
    }

    /// This earlier plan of a cluster with the erasures of the `latest` plan, which also apply when the past is read.
    #[must_use]
    pub fn with_erasures_of(self: &Arc<Self>, latest: &Self) -> Arc<Self> {
        let mut plan = Arc::clone(self);
        if self.index < latest.index && !latest.erasures.is_empty() {
            Arc::make_mut(&mut plan).adopt_erasures(latest);
        }
        plan
    }

    /// This plan without erasures, for a shard that replays the past. The decoders already skip erased records, and the
    /// shard must apply the later rows of the same keys.
    #[must_use]
    pub fn without_erasures(self: &Arc<Self>) -> Arc<Self> {
        let mut plan = Arc::clone(self);
        if !self.erasures.is_empty() {
            Arc::make_mut(&mut plan).erasures = ErasureList::default();
        }
        plan
    }

    pub(crate) fn add_erasure(&mut self, erasure: Erasure) {
        for source in &mut self.sources {
            source.note_erasure(erasure.index, erasure.index);
        }
        self.erasures.push(erasure);
        self.find_former_fields();
    }

    /// Recomputes `former_fields` of every source.
    pub(crate) fn find_former_fields(&mut self) {
        for at in 0..self.sources.len() {
            let former = Vec::from_iter(self.sources.former_keys(SourceId(at as u16)).cloned());
            self.sources[at].past.keys.former_fields.clear();
            self.sources[at].add_former_fields(&former, self.erasures.join_keys());
        }
    }
}

impl SourceList {
    /// The join keys by which a record or an entity can be erased.
    #[must_use]
    pub fn erasable_keys(&self) -> BTreeSet<&str> {
        self.stored().flat_map(|(_, source)| &source.past.keys.declared).map(|key| key.join_key.as_str()).collect()
    }

    /// The canonical spellings of a key value in all sources. If they differ, each may identify a different person.
    #[must_use]
    pub fn spellings<'k>(&self, ErasureKey { join_key, value }: &'k ErasureKey) -> BTreeSet<Cow<'k, str>> {
        let all = self.stored().flat_map(|(_, source)| source.past.keys.declared.iter().map(move |key| (source, key)));
        all.filter(|(_, key)| key.join_key == *join_key)
            .filter_map(|(source, key)| source.spell(&key.value, value))
            .collect()
    }

    /// The former key definitions of a source. For a derived source, the parent's definitions come first.
    pub fn former_keys(&self, source: SourceId) -> impl Iterator<Item = &FormerKeys> {
        let both = self.derived(source).map(|derived| derived.parent).into_iter().chain([source]);
        both.filter_map(|source| self.by_id(source)).flat_map(|source| &source.past.keys.former)
    }
}

/// Decides which entities and records the erasures of a plan remove.
#[derive(Clone, Copy)]
pub struct ErasureRules<'p> {
    pub(crate) plan: &'p Plan,
}

impl<'p> ErasureRules<'p> {
    /// The erased join keys that no entity, or no source, declares any more. If such a key was renamed, its erased
    /// values may reappear.
    #[must_use]
    pub fn lost_join_keys(self) -> BTreeSet<&'p str> {
        // A pending source is listed in the plan, but not in the definitions in force.
        let in_force =
            self.plan.sources.iter().filter(|source| !source.past.is_pending).map(|source| &source.past.keys);
        let has = |keys: &RecordKeys, name: &str| {
            !keys.without_entity.contains(name) && keys.declared.iter().any(|key| key.join_key == name)
        };
        let erased = self.plan.erasures.join_keys().iter().map(String::as_str);
        erased.filter(|name| !in_force.clone().any(|keys| has(keys, name))).collect()
    }

    /// Whether the key of a lookup applies only to the erasures at which the lookup existed. A later lookup has found
    /// nothing of the erased entity, so the event, which may be another person's, stays (trace X12).
    #[must_use]
    pub fn scopes_lookup_keys(self) -> bool {
        self.plan.erasures.level >= FormatLevel::SCOPED_LOOKUP_KEYS
    }

    /// The reach of an erasure of this `time` that is activated under this plan.
    pub(crate) fn reach(self, level: FormatLevel, at: &ActivationPoint, time: Timestamp) -> ErasureReach {
        let mut reach = ErasureReach { covers_redis: level >= FormatLevel::ERASED_IN_REDIS, ..ErasureReach::default() };
        // No range reads an ended source, so nothing waits for its offsets.
        let ended = self.plan.sources.with_ids().filter(|(id, source)| source.has_ended() && !id.is_reserved());
        reach.unread = ended.map(|(id, _)| id).collect();

        if level >= FormatLevel::ERASED_BEFORE_IMAGES {
            let readers = self.plan.sources.iter().filter(|source| source.before_readers().next().is_some());
            reach.before_readers = Some(readers.map(|source| source.stored_name().to_owned()).collect());
        }

        if level >= FormatLevel::ERASED_COPIES {
            for (partition, max) in &at.maxima {
                let source = self.plan.source(partition.source());
                if source.is_some_and(|source| source.event_id.is_some() && !source.is_derived()) {
                    // One event from the future must not extend the erasure to the events after it.
                    reach.newest_events.insert(*partition, (*max).min(time - Span::TICK));
                    if *max >= time {
                        let newest = reach.events_ahead.entry(partition.source()).or_insert(*max);
                        *newest = (*max).max(*newest);
                    }
                }
            }
        }
        reach
    }

    /// Whether an erasure after entry `since` names any part of `key`, the canonical key of an entity.
    #[must_use]
    pub fn erases_entity(self, view: &ViewPlan, key: &[u8], since: ControlIndex) -> bool {
        let later = (Bound::Excluded(since), Bound::Unbounded);
        let mut parts = view.keys.iter().zip(key::split(key));
        self.plan.erasures.last_index() > since
            && parts.any(|((name, _), part)| self.plan.erasures.find(name, part, &later).is_some())
    }

    /// Whether a record may precede an erasure. Any other record is never erased, whatever it contains.
    #[must_use]
    pub fn may_erase(self, partition: PartitionId, offset: Offset, log_timestamp: Timestamp) -> bool {
        let time = RecordKeys::deciding_time(partition, log_timestamp, None);
        let Some(source) = self.plan.source(partition.source()) else { return false };
        let Some(latest) = self.plan.erasures.all().last() else { return false };
        source.past.keys.precedes(latest, partition, offset, time) || Some(time) < self.plan.erasures.unread_until
    }

    /// A copy of this plan with a single erasure, at the next control index, which covers every record of the request's
    /// keys.
    #[must_use]
    pub fn erasing_all(self, request: &ErasureRequest) -> Plan {
        self.with_only_erasure(request, |_| false)
    }

    /// Like [`Self::erasing_all`], for keys in clear text. Also uses the key definitions of these keys' earlier
    /// erasures.
    #[must_use]
    pub fn searching(self, keys: &[ErasureKey]) -> Plan {
        let erasures = &self.plan.erasures;
        let request = erasures.request(keys, ErasureSalt::default(), Timestamp::MAX);
        let has_erased_any_key = |former: &FormerKeys| {
            keys.iter().any(|key| erasures.find(&key.join_key, key.value.as_bytes(), &former.erasures).is_some())
        };
        self.with_only_erasure(&request, has_erased_any_key)
    }

    /// Replaces all erasures with `request`. The former key definitions for which `still_counts` is true apply to it
    /// too.
    fn with_only_erasure(self, request: &ErasureRequest, still_counts: impl Fn(&FormerKeys) -> bool) -> Plan {
        let index = ControlIndex(self.plan.index.0 + 1);
        let mut plan = Plan { erasures: ErasureList::default(), ..self.plan.clone() };
        for former in plan.sources.iter_mut().map(|source| &mut source.past.keys.former) {
            former.retain(&still_counts);
            for earlier in former {
                earlier.erasures = index..=index;
                earlier.in_force_from = index;
            }
        }

        // With `sources: 0`, `precedes` compares times instead of offsets, so the maximum time covers all records.
        let request = ErasureRequest { time: Timestamp::MAX, ..request.clone() };
        let reach = self.reach(self.plan.erasures.level, &ActivationPoint::default(), request.time);
        plan.add_erasure(Erasure { index, request, at: OffsetVector::default(), sources: 0, reach });
        plan
    }
}
