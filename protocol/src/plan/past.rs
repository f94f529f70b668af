//! What a source carries over from earlier control entries, and the rules for late events and event ids that follow.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{DerivedPast, LatenessClock, Plan, RecordFormat, RecordKeys, SourcePlan};
use crate::format_level::FormatLevel;
use crate::ids::{ControlIndex, Offset, PartitionId, SourceId};
use crate::import::{ImportedPast, ReplayedEvents};
use crate::mutations::{Mutation, enabled};

use crate::time::{Span, Timestamp};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourcePast {
    /// One for each change of `allowed_lateness` or `dedup_window`, oldest first.
    pub earlier_rules: Vec<EarlierTimeRules>,
    pub import: Option<ImportedPast>,
    /// T is at least this: the time of the newest event that was ever imported.
    pub clock_floor: Timestamp,
    /// No event that the topic had deleted before the source began is newer.
    pub newest_deleted: Timestamp,
    /// The definitions in force do not declare the source: a backfill has added it, or it was removed.
    pub is_pending: bool,
    /// Whether earlier definitions have declared a pending source.
    pub was_removed: bool,
    /// The backfills of a table that have not switched. The records that were staged for them do not count.
    pub unserved_stages: BTreeSet<ControlIndex>,
    /// For a training set, the offset after the first load of a table whose history it reads. Earlier rows count as happened.
    pub first_load_end: Option<Offset>,
    /// For a training set, the time of that load if the source has `row_key`. Earlier versions of its rows are unknown.
    pub versions_from: Timestamp,
    /// For a training set, the end of each partition at the first start. Earlier events are known from their own time.
    pub backlog_ends: BTreeMap<u32, Offset>,
    /// For a training set, the columns or schemas that the records of its history had before, oldest first.
    pub earlier_formats: Vec<EarlierFormat>,
    pub derived: DerivedPast,
    pub keys: RecordKeys,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EarlierFormat {
    pub format: RecordFormat,
    /// By the number of a partition, the offset from which the next one was in force.
    pub ends: BTreeMap<u32, Offset>,
}

impl Default for SourcePast {
    fn default() -> Self {
        Self {
            earlier_rules: Vec::new(),
            earlier_formats: Vec::new(),
            import: None,
            clock_floor: Timestamp::MIN,
            newest_deleted: Timestamp::MIN,
            is_pending: false,
            was_removed: false,
            unserved_stages: BTreeSet::new(),
            first_load_end: None,
            versions_from: Timestamp::MIN,
            backlog_ends: BTreeMap::new(),
            derived: DerivedPast::default(),
            keys: RecordKeys::default(),
        }
    }
}

/// Rules that were in force up to an activation. What had expired by then stays so (trace G15).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EarlierTimeRules {
    pub lateness_horizon: Span,
    pub id_retention: Span,
    /// The maximum event times at the activation.
    pub maxima: BTreeMap<PartitionId, Timestamp>,
}

/// The time from which the retention of an event id counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IdAnchor {
    EventTime,
    /// The event time, or the arrival for an admitted event whose id would have expired by then.
    ArrivalIfExpired,
    /// The partition's maximum event time after the event.
    Arrival,
}

/// How long the event ids of one partition are known.
#[derive(Clone, Copy, Debug)]
pub struct IdRules<'p> {
    partition: PartitionId,
    retention: Span,
    pub anchor: IdAnchor,
    earlier: &'p [EarlierTimeRules],
}

impl From<Span> for IdRules<'_> {
    fn from(retention: Span) -> Self {
        Self { partition: PartitionId::default(), retention, anchor: IdAnchor::EventTime, earlier: &[] }
    }
}

impl IdRules<'_> {
    /// The oldest anchor of a known id while the partition's maximum event time is `max`.
    #[must_use]
    pub fn horizon(&self, max: Timestamp) -> Timestamp {
        let earlier = self.earlier.iter().filter(|_| !enabled(Mutation::G15ExpiredIdsReturn));
        let expired = earlier.filter_map(|it| Some(max.min(*it.maxima.get(&self.partition)?) - it.id_retention));
        expired.fold(max - self.retention, Timestamp::max)
    }
}

impl SourcePlan {
    /// How far an event that is not late can be behind its partition's maximum event time. That maximum is at most
    /// `max_skew` ahead of its record's append time.
    #[must_use]
    pub fn lateness_horizon(&self) -> Span {
        match self.lateness_clock {
            LatenessClock::EventTime => self.allowed_lateness,
            LatenessClock::AppendTime => self.allowed_lateness + self.max_skew,
        }
    }

    /// How far the partition's maximum event time may pass the anchor of an id before it is dropped.
    #[must_use]
    pub fn id_retention(&self) -> Span {
        self.dedup_window.unwrap_or_else(|| self.lateness_horizon())
    }

    #[must_use]
    pub fn id_rules(&self, partition: PartitionId) -> IdRules<'_> {
        let anchor = match self.dedup_window {
            Some(_) => IdAnchor::Arrival,
            None if self.level >= FormatLevel::THREE => IdAnchor::ArrivalIfExpired,
            None => IdAnchor::EventTime,
        };
        IdRules { partition, retention: self.id_retention(), anchor, earlier: &self.past.earlier_rules }
    }

    /// Events before this time were late when `allowed_lateness` was raised, and stay late: their ids are gone.
    #[must_use]
    pub fn stays_late_before(&self, partition: PartitionId) -> Timestamp {
        let edges = self.past.earlier_rules.iter();
        let edges = edges.filter_map(|it| Some(*it.maxima.get(&partition)? - it.lateness_horizon));
        edges.fold(Timestamp::MIN, Timestamp::max)
    }

    /// Whether an event counts as a duplicate, because the other side of the import's seam has its time (trace G13).
    #[inline]
    #[must_use]
    pub fn is_replaced(&self, partition: PartitionId, offset: Offset, ts: Timestamp) -> bool {
        match &self.past.import {
            None => false,
            Some(import) if partition.is_import() => !import.counts(offset, ts),
            Some(import) => ts < import.until() && !self.arrives_after_import(partition, offset, ts),
        }
    }

    /// Whether a record of the log was appended after the import of its event time had begun, so that the files may lack it.
    #[must_use]
    pub fn arrives_after_import(&self, partition: PartitionId, offset: Offset, ts: Timestamp) -> bool {
        let interval = self.past.import.as_ref().and_then(|import| import.interval_at(ts));
        interval.is_some_and(|interval| interval.precedes(partition, offset))
    }

    /// A maximum event time before which the log has no record that counts from `from` on.
    #[must_use]
    pub fn log_needed_from(&self, from: Timestamp) -> Timestamp {
        self.past.import.as_ref().map_or(from, |import| import.log_needed_from(from))
    }

    /// The time of the newest event that is missing in the end, if the records that are read lack `newest_missing`.
    #[must_use]
    pub fn newest_missing(&self, newest_missing: Timestamp) -> Timestamp {
        let missing = newest_missing.max(self.past.newest_deleted);
        match &self.past.import {
            Some(import) if missing < import.until() => import.newest_missing(),
            _ => missing,
        }
    }

    /// Like [`Self::newest_missing`], for records of a partition before the offset `end`. The import does not make up for
    /// replayed events: those that are `known`, and those that a record may be which followed the import of its time.
    #[must_use]
    pub fn newest_missing_in(
        &self,
        partition: PartitionId,
        end: Offset,
        newest: Timestamp,
        known: Option<ReplayedEvents>,
    ) -> Timestamp {
        let possible = end.checked_sub(1).map(|last| ReplayedEvents::one(last, newest));
        let replayed = known.filter(|known| known.last < end).into_iter().chain(possible);
        let counting = replayed.filter_map(|replayed| self.past.import.as_ref()?.newest_beside(partition, replayed));
        counting.fold(self.newest_missing(newest), Timestamp::max)
    }
}

impl Plan {
    /// The source with the import that is in force, and with one that is running.
    fn import_stages(&self, source: SourceId) -> impl Iterator<Item = &SourcePlan> {
        self.source(source).into_iter().chain(self.backfill().and_then(|backfill| backfill.target.source(source)))
    }

    /// The source whose import is running.
    #[must_use]
    pub fn running_import(&self) -> Option<&SourcePlan> {
        self.source(self.backfill()?.request.import.as_ref()?.source)
    }

    /// No import that is in force or running has events of the source from this time on.
    #[must_use]
    pub fn imported_until(&self, source: SourceId) -> Timestamp {
        let imports = self.import_stages(source).filter_map(|source| source.past.import.as_ref());
        imports.map(ImportedPast::until).fold(Timestamp::MIN, Timestamp::max)
    }

    /// Like [`SourcePlan::is_replaced`], also for an import that is running.
    #[must_use]
    pub fn is_replaced(&self, partition: PartitionId, offset: Offset, ts: Timestamp) -> bool {
        self.import_stages(partition.source()).any(|source| source.is_replaced(partition, offset, ts))
    }

    /// Like [`SourcePlan::arrives_after_import`], also for an import that is running.
    #[must_use]
    pub fn arrives_after_import(&self, partition: PartitionId, offset: Offset, ts: Timestamp) -> bool {
        self.import_stages(partition.source()).any(|source| source.arrives_after_import(partition, offset, ts))
    }
}
