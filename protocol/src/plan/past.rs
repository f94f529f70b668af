//! What a source carries over from earlier control entries, and the rules that depend on this history: how long event
//! ids are remembered for deduplication, which events stay late, and which events an import replaces.
//!
//! An import supplies the events of a time interval from files. Within that interval, the imported events are used
//! instead of the topic's events.
//! The exception is a replayed event: one that was appended to the topic after the import had begun.
//!
//! A control entry is one change of the definitions, and its activation is the point in the log from which it applies.
//! A time of `Timestamp::MIN` means that there is no such event.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{
    ConfirmedSnapshots, DerivedPast, LatenessClock, LostRows, Plan, RecordFormat, RecordKeys, SourcePlan, SourceStream,
};
use crate::format_level::FormatLevel;
use crate::ids::{ControlIndex, Offset, PartitionId, SourceId};
use crate::import::{ImportedPast, ReplayedEvents};
use crate::mutations::{Mutation, enabled};
use crate::time::{Span, TimePeriods, Timestamp};

/// The facts about a source that do not follow from its current definition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourcePast {
    /// The rules before each change of `allowed_lateness` or `dedup_window`, oldest first.
    pub earlier_rules: Vec<EarlierTimeRules>,
    pub import: Option<ImportedPast>,
    /// The time of the newest event ever imported. The source's maximum event time T is never lower.
    pub clock_floor: Timestamp,
    /// An upper bound on the times of the events that the topic had already deleted when the source was added.
    pub newest_deleted: Timestamp,
    /// In a table and with `row_key`, this takes the place of `newest_deleted`.
    pub lost_rows: Option<LostRows>,
    pub snapshots: ConfirmedSnapshots,
    /// With `row_key`, an upper bound on the load times of the rows from before format level 5.
    pub unflagged_until: Option<Timestamp>,
    /// How many of the imported rows were imported before format level 5.
    pub unflagged_import_rows: u64,
    /// Training sets only: the offset at which each partition reached format level 5.
    pub unflagged_ends: BTreeMap<u32, Offset>,
    /// Whether the definitions in force lack the source, because only a backfill has added it or because it was
    /// removed.
    pub is_pending: bool,
    /// Whether a pending source is pending because it was removed.
    pub was_removed: bool,
    /// The backfills of a table whose definitions are not served. A record that was loaded for a backfill names it in a
    /// header, as its *stage*. Records with one of these stages are not served.
    pub unserved_stages: BTreeSet<ControlIndex>,
    /// Training sets only: the offset after the first load of a table. Earlier rows count as visible from their event
    /// time, instead of from the time at which they were loaded.
    pub first_load_end: Option<Offset>,
    /// Training sets only: the time of the first load of a source with `row_key`. Earlier row versions are unknown.
    pub versions_from: Timestamp,
    /// Training sets only: the times for which the history of a table has the versions of its rows.
    pub known_versions: Option<KnownVersions>,
    /// Training sets only: until when the history of a table has all records of its topic. `None` for files.
    pub copied_until: Option<Timestamp>,
    /// Training sets only: the end of each partition at the first start. Earlier events likewise count as visible from
    /// their event time.
    pub backlog_ends: BTreeMap<u32, Offset>,
    /// Training sets only: the columns or schemas that older records in the history have, oldest first.
    pub earlier_formats: Vec<EarlierFormat>,
    /// For a derived source, where its log begins and how its past lookups are obtained.
    pub derived: DerivedPast,
    /// The current and earlier key definitions, by which erasures find records.
    pub keys: RecordKeys,
    /// Shared between plans, because it rarely changes.
    pub stream: Arc<SourceStream>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EarlierFormat {
    pub format: RecordFormat,
    /// The offset at which the next format took effect, by partition number.
    pub ends: BTreeMap<u32, Offset>,
}

/// The times for which the log of a topic has the versions of its rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownVersions {
    /// Versions from before this time may be absent.
    pub from: Timestamp,
    /// When the first load ended.
    pub first_load: Timestamp,
    /// Versions of these later periods may be absent too.
    pub gaps: TimePeriods,
}

impl SourcePast {
    /// Whether a control entry has reported the loss of the records up to the time `newest`.
    #[must_use]
    pub fn has_recorded_loss(&self, newest: Timestamp) -> bool {
        self.lost_rows.is_some_and(|recorded| recorded.newest >= newest)
    }

    /// Applies a control entry that reports a loss or, with `restored`, confirms a snapshot.
    pub(crate) fn note_lost_rows(&mut self, lost: LostRows) {
        if let Some(last) = lost.restored {
            self.snapshots = ConfirmedSnapshots { count: self.snapshots.count + 1, last };
        }

        // A further snapshot does not extend the partial coverage of a loss that an earlier one has restored.
        let is_known = |known: LostRows| known.restored.is_some() && known.newest >= lost.newest;
        if lost.restored.is_none() || !self.lost_rows.is_some_and(is_known) {
            self.lost_rows = Some(lost);
        }
    }
}

impl Default for SourcePast {
    fn default() -> Self {
        Self {
            earlier_rules: Vec::new(),
            earlier_formats: Vec::new(),
            import: None,
            clock_floor: Timestamp::MIN,
            newest_deleted: Timestamp::MIN,
            lost_rows: None,
            snapshots: ConfirmedSnapshots::NONE,
            unflagged_until: None,
            unflagged_import_rows: 0,
            unflagged_ends: BTreeMap::new(),
            is_pending: false,
            was_removed: false,
            unserved_stages: BTreeSet::new(),
            first_load_end: None,
            known_versions: None,
            copied_until: None,
            versions_from: Timestamp::MIN,
            backlog_ends: BTreeMap::new(),
            derived: DerivedPast::default(),
            keys: RecordKeys::default(),
            stream: Arc::default(),
        }
    }
}

/// Rules that were in force up to an activation. Whatever had expired by then stays expired (trace G15 in
/// docs/internals/protocols.md).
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
    /// The event time, unless the event is so late that its id would expire immediately. Then `Arrival` applies.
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
    /// Ids whose anchor is before the returned time have expired. `max` is the partition's maximum event time.
    #[must_use]
    pub fn horizon(&self, max: Timestamp) -> Timestamp {
        let mut horizon = max - self.retention;
        // The mutation is a deliberate bug that only the simulator enables.
        if enabled(Mutation::G15ExpiredIdsReturn) {
            return horizon;
        }

        // Each earlier rule expired ids until it was replaced. A longer retention must not bring them back.
        // For example, if the retention grew from 1 to 5 hours when the maximum was 12:00, the horizon stays at 11:00
        // until the maximum passes 16:00.
        for rules in self.earlier {
            if let Some(&max_when_replaced) = rules.maxima.get(&self.partition) {
                horizon = horizon.max(max.min(max_when_replaced) - rules.id_retention);
            }
        }
        horizon
    }
}

impl SourcePlan {
    /// How far an event that is not late can be behind its partition's maximum event time. If lateness is measured from
    /// the append time, the event may be `allowed_lateness` behind that time, while the maximum may be `max_skew` ahead
    /// of it, so the two spans add up.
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
            None if self.level >= FormatLevel::LATE_EVENT_IDS => IdAnchor::ArrivalIfExpired,
            None => IdAnchor::EventTime,
        };
        IdRules { partition, retention: self.id_retention(), anchor, earlier: &self.past.earlier_rules }
    }

    /// Events before this time were late when `allowed_lateness` was raised, and stay late: their ids are gone.
    #[must_use]
    pub fn stays_late_before(&self, partition: PartitionId) -> Timestamp {
        let edges = self.past.earlier_rules.iter();
        let edges = edges.filter_map(|rules| Some(*rules.maxima.get(&partition)? - rules.lateness_horizon));
        edges.fold(Timestamp::MIN, Timestamp::max)
    }

    /// Whether an event is dropped as a duplicate because of an import: a log event at an imported time, or an imported
    /// event outside the interval that its import supplies.
    #[inline]
    #[must_use]
    pub fn is_replaced(&self, partition: PartitionId, offset: Offset, ts: Timestamp) -> bool {
        match &self.past.import {
            None => false,
            Some(import) if partition.is_import() => !import.counts(offset, ts),
            Some(import) => ts < import.until() && !self.arrives_after_import(partition, offset, ts),
        }
    }

    /// Whether a record of the log was appended after the import of its event time had begun, so that the files may
    /// lack it.
    #[must_use]
    pub fn arrives_after_import(&self, partition: PartitionId, offset: Offset, ts: Timestamp) -> bool {
        let interval = self.past.import.as_ref().and_then(|import| import.interval_at(ts));
        interval.is_some_and(|interval| interval.precedes(partition, offset))
    }

    /// Where to start reading the log to get all events from `from` on, as a maximum event time. Records before that
    /// point are too old, or are replaced by imports.
    #[must_use]
    pub fn log_needed_from(&self, from: Timestamp) -> Timestamp {
        self.past.import.as_ref().map_or(from, |import| import.log_needed_from(from))
    }

    /// The time of the newest event that neither the log nor an import supplies. `newest_unread` is the newest event
    /// time in the part of the log that is not read.
    ///
    /// For example, suppose that the log lacks the events up to March 10. With an import that ends on March 5, the
    /// result is March 10. With one that ends on March 15, only the events that the import itself lacks are missing.
    #[must_use]
    pub fn newest_missing(&self, newest_unread: Timestamp) -> Timestamp {
        let missing = newest_unread.max(self.past.newest_deleted);
        match &self.past.import {
            // The import replaces all that the log lacks, so only its own gaps remain.
            Some(import) if missing < import.until() => import.newest_missing(),
            _ => missing,
        }
    }

    /// Like [`Self::newest_missing`], for a partition that has lost its records before offset `end`. `newest` is the
    /// newest event time of the lost records.
    ///
    /// An import does not make up for a lost replayed event, because that event was appended after the import had
    /// begun. `known` describes the replayed events that were observed in the partition.
    #[must_use]
    pub fn newest_missing_in(
        &self,
        partition: PartitionId,
        end: Offset,
        newest: Timestamp,
        known: Option<ReplayedEvents>,
    ) -> Timestamp {
        let mut missing = self.newest_missing(newest);
        let Some(import) = &self.past.import else { return missing };

        let known_and_lost = known.filter(|replays| replays.last < end);
        // Assume the worst: the last lost record may have been a replay with the newest time.
        let worst_case = end.checked_sub(1).map(|last_lost| ReplayedEvents::one(last_lost, newest));
        for replays in [known_and_lost, worst_case].into_iter().flatten() {
            if let Some(newest_not_imported) = import.newest_beside(partition, replays) {
                missing = missing.max(newest_not_imported);
            }
        }
        missing
    }
}

/// The imports of a plan, including the one that a running backfill adds.
#[derive(Clone, Copy)]
pub struct PlanImports<'p> {
    pub(super) plan: &'p Plan,
}

impl<'p> PlanImports<'p> {
    /// The source as it is in force, followed by the source as it will be after the running backfill or import.
    fn import_stages(self, source: SourceId) -> impl Iterator<Item = &'p SourcePlan> {
        self.plan
            .source(source)
            .into_iter()
            .chain(self.plan.backfill().and_then(|backfill| backfill.target.source(source)))
    }

    /// The source whose import is running.
    #[must_use]
    pub fn running_import(self) -> Option<&'p SourcePlan> {
        self.plan.source(self.plan.backfill()?.request.import.as_ref()?.source)
    }

    /// The exclusive upper bound of the source's imported event times, including a running import.
    #[must_use]
    pub fn imported_until(self, source: SourceId) -> Timestamp {
        let imports = self.import_stages(source).filter_map(|source| source.past.import.as_ref());
        imports.map(ImportedPast::until).fold(Timestamp::MIN, Timestamp::max)
    }

    /// Like [`SourcePlan::is_replaced`], also for an import that is running.
    #[must_use]
    pub fn is_replaced(self, partition: PartitionId, offset: Offset, ts: Timestamp) -> bool {
        self.import_stages(partition.source()).any(|source| source.is_replaced(partition, offset, ts))
    }

    /// Like [`SourcePlan::arrives_after_import`], also for an import that is running.
    #[must_use]
    pub fn arrives_after_import(self, partition: PartitionId, offset: Offset, ts: Timestamp) -> bool {
        self.import_stages(partition.source()).any(|source| source.arrives_after_import(partition, offset, ts))
    }
}
