//! Deduplication: the recent event ids of a range of keys. `list` stores those of one partition and view.
//!
//! Per view, key and partition, only the first occurrence of an id is applied.
//!
//! Each id has an [anchor](IdAnchor): its event time, or the partition's maximum event time at its arrival. The id
//! expires when that maximum is more than `id_retention` past the anchor. With a retention of one hour, an id anchored
//! at 10:00 expires when the partition gets an event after 11:00.
//!
//! An id also expires after [`ID_OFFSETS_MAX`] offsets, which bounds memory if event time does not advance. Neither
//! rule uses the wall clock, so whether an event is a duplicate depends only on the earlier records of its partition.
//!
//! Ids are stored apart from the state of entities, for two reasons. A duplicate applies to all features of a view,
//! which are added and removed independently. And the ids of an idle key must expire as its partition advances. An id
//! takes 48 to 100 bytes (40 plus the index, with spare capacity).
//!
//! `Mutation` branches are deliberate bugs that only tests enable.

mod list;
pub(crate) mod recent;

use std::collections::{BTreeMap, BTreeSet};

use featuregrid_protocol::ids::{Offset, PartitionId, ViewId};
use featuregrid_protocol::limits::ID_OFFSETS_MAX;
use featuregrid_protocol::mutations;
use featuregrid_protocol::mutations::Mutation;
use featuregrid_protocol::plan::{IdAnchor, IdRules};
use featuregrid_protocol::row::Row;
use featuregrid_protocol::snapshot::KnownId;
use featuregrid_protocol::time::Timestamp;

use self::list::EventIdList;

/// The retained event ids of a range, by partition and view.
#[derive(Debug, Default)]
pub struct KnownIds {
    lists: BTreeMap<(PartitionId, ViewId), EventIdList>,
    bytes: usize,
    /// The partitions in which the offset limit has ended an id's retention early. This is only for a warning.
    pub(crate) expired_early: BTreeSet<PartitionId>,
}

/// The lower bounds of the retained ids of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DedupHorizon {
    /// The oldest event time.
    pub(crate) ts: Timestamp,
    /// The first offset.
    pub(crate) offset: Offset,
}

impl DedupHorizon {
    /// The horizon at `offset`, where `max` is the maximum event time before it.
    pub(crate) fn of<'p>(max: Timestamp, offset: Offset, rules: impl Into<IdRules<'p>>) -> Self {
        let ts = if mutations::enabled(Mutation::IdKeptTooShort) { max } else { rules.into().horizon(max) };
        Self { ts, offset: offset.saturating_sub(ID_OFFSETS_MAX) }
    }

    /// Whether the id is within the horizon.
    pub(crate) fn contains(&self, known: &KnownId) -> bool {
        known.ts >= self.ts && known.place.offset() >= self.offset
    }
}

impl KnownIds {
    /// Records the row's id and returns false for a duplicate. Rows without an id are always admitted. The rows of a
    /// partition must arrive in offset order.
    pub fn admit<'p>(
        &mut self,
        partition: PartitionId,
        view: ViewId,
        row: &Row<'_>,
        rules: impl Into<IdRules<'p>>,
    ) -> bool {
        let Some(id) = row.id else { return true };
        let rules = rules.into();
        let mut horizon = DedupHorizon::of(id.max_before, row.head.place.offset(), rules);
        if mutations::enabled(Mutation::IdKeptByArrival) {
            horizon.offset = 0;
        }

        // `max_before` is the partition's maximum event time before this record.
        let ts = match rules.anchor {
            IdAnchor::Arrival => row.head.ts.max(id.max_before),
            IdAnchor::ArrivalIfExpired if row.head.ts < horizon.ts => id.max_before,
            IdAnchor::ArrivalIfExpired | IdAnchor::EventTime => row.head.ts,
        };
        let known = KnownId { key: row.head.hash, ts, place: row.head.place, hash: id.hash };
        let list = self.lists.get(&(partition, view));
        if list.is_some_and(|list| list.contains(&known, horizon)) {
            return false;
        }

        // With the anchor `EventTime`, the id of a very late event may have expired already.
        if horizon.contains(&known) {
            self.insert(partition, view, known);
        }
        true
    }

    /// Whether an earlier row with this id is still known.
    pub(crate) fn has_earlier(
        &self,
        partition: PartitionId,
        view: ViewId,
        id: &KnownId,
        horizon: DedupHorizon,
    ) -> bool {
        let is_earlier = |known: &KnownId| known.place < id.place && horizon.contains(known);
        self.lists.get(&(partition, view)).is_some_and(|list| list.contains_where(id, is_earlier))
    }

    pub(crate) fn insert(&mut self, partition: PartitionId, view: ViewId, known: KnownId) {
        let list = self.lists.entry((partition, view)).or_insert_with(|| {
            self.bytes += EventIdList::EMPTY_BYTES;
            EventIdList::default()
        });
        let before = list.bytes();
        list.push(known);
        self.bytes += list.bytes() - before;
    }

    /// Removes a partition's ids outside the `horizon` of their view. An expired id queued behind a newer one may stay
    /// in memory, but lookups ignore it.
    pub(crate) fn expire(&mut self, partition: PartitionId, horizon: impl Fn(ViewId) -> DedupHorizon) {
        let mut empty = Vec::new();
        let all = (partition, ViewId(u64::MIN))..=(partition, ViewId(u64::MAX));
        for (key, list) in self.lists.range_mut(all) {
            let before = list.bytes();
            let horizon = horizon(key.1);
            if list.expires_early(horizon) && !partition.is_import() {
                self.expired_early.insert(partition);
            }
            let has_removed_ids = list.expire(horizon);
            if has_removed_ids {
                self.bytes -= before - list.bytes();
            }
            if list.is_empty() {
                empty.push(*key);
            }
        }

        for key in empty {
            if let Some(list) = self.lists.remove(&key) {
                self.bytes -= list.bytes() + EventIdList::EMPTY_BYTES;
            }
        }
    }

    /// The ids within their partition's horizon, in offset order per partition and view.
    pub(crate) fn known(
        &self,
        horizon_of: impl Fn(PartitionId, ViewId) -> DedupHorizon,
    ) -> impl Iterator<Item = (PartitionId, ViewId, KnownId)> {
        self.lists.iter().flat_map(move |((partition, view), list)| {
            let horizon = horizon_of(*partition, *view);
            list.iter().filter(move |known| horizon.contains(known)).map(|known| (*partition, *view, *known))
        })
    }

    pub(crate) fn remove_view(&mut self, view: ViewId) {
        for (_, list) in self.lists.extract_if(.., |(_, list_view), _| *list_view == view) {
            self.bytes -= list.bytes() + EventIdList::EMPTY_BYTES;
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.lists.is_empty()
    }

    /// Allocated bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }
}

#[cfg(test)]
mod tests;
