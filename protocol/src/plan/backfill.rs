//! The part of a plan that concerns backfills (docs/internals/protocols.md, section G): the prepared views, and the
//! positions of their partitions.
//!
//! A backfill computes new features from past events. One control entry begins it, and the past is then read into
//! hidden prepared views. A second entry either switches to these views, so that they are served, or cancels it.
//!
//! Keys are divided into ranges, and each range reads the past on its own. A range records its progress as an offset in
//! a virtual [backfill partition](PartitionId::backfill), one for each real partition. Each backfill reserves an
//! interval of offsets there, after the intervals of all earlier backfills, so these offsets never decrease. Offset o
//! of the real partition maps to the start of the interval plus o. The last offset of the interval means that the range
//! has nothing more to read.
//!
//! For example, if the interval is 1000..=1999, a range at 1040 reads offset 40 of the real partition next. A range at
//! 1999 is done, and one below 1000 has not begun.
//!
//! A row is what one event contributes to a view, and live frames are the batches of rows from ordinary ingestion. A
//! ladder is a group of a view's aggregates. An import supplies past events from files, as one more virtual partition.

use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

use super::{FillPlan, Plan, SourceList, SourcePlan, ViewPlan};
use crate::backfill::{BackfillRequest, PartitionBackfill};
use crate::format_level::FormatLevel;
use crate::ids::{ControlIndex, Offset, PartitionId, SourceId, ViewId};
use crate::import::ImportScope;
use crate::mutations::{Mutation, enabled};
use crate::position::{ActivationPoint, LogCursor, OffsetVector, PartitionPosition, PartitionPositions};
use crate::shared::{SharedList, SharedVec};

/// The size of each backfill's offset interval at format level 3, which allows 4,095 backfills. At every level, this is
/// also where the first interval starts.
const FIXED_OFFSETS: Offset = 1 << 51;
/// From level 4 on, how much longer an interval is than the longest partition. No partition receives this many records
/// during a backfill. This size allows eight million backfills.
const SPARE_OFFSETS: Offset = 1 << 40;
/// No interval may start at or after this offset.
const OFFSETS_END: Offset = 1 << 63;

/// The backfills up to a control entry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BackfillLog {
    pub running: Option<Arc<BackfillPlan>>,
    /// The number of backfills that have begun.
    pub count: u64,
    /// The offset after the interval of the latest backfill.
    next_offset: Offset,
    /// The first control entry of each backfill that ended with a switch, in ascending order.
    pub switched: SharedList<ControlIndex>,
    /// For each backfill partition, the last offset in the interval of its latest switched backfill. A range that has
    /// not reached this offset lacks backfilled rows.
    pub required: OffsetVector,
    /// Like `required`, but for all backfills that have ended, with or without a switch.
    pub ended: OffsetVector,
}

impl BackfillLog {
    /// Whether the backfill that began at this entry was switched to.
    #[must_use]
    pub fn has_switched(&self, began: ControlIndex) -> bool {
        self.switched.find_sorted(&began, |index| *index).is_some()
    }

    /// Whether offsets are left for another backfill.
    #[must_use]
    pub fn has_room(&self) -> bool {
        self.next_offset < OFFSETS_END
    }

    /// About how many more backfills can begin at this format level.
    #[must_use]
    pub fn remaining(&self, level: FormatLevel) -> u64 {
        let interval_length =
            if level >= FormatLevel::COMPACT_BACKFILL_OFFSETS { SPARE_OFFSETS } else { FIXED_OFFSETS };
        OFFSETS_END.saturating_sub(self.next_offset.max(FIXED_OFFSETS)).div_ceil(interval_length)
    }

    /// Registers a new backfill and returns its offset interval. `longest` is the current length of the longest
    /// partition that the backfill reads.
    pub(crate) fn begin(&mut self, level: FormatLevel, longest: Offset) -> RangeInclusive<Offset> {
        let first = self.next_offset.max(FIXED_OFFSETS);
        let interval_length =
            if level >= FormatLevel::COMPACT_BACKFILL_OFFSETS { longest + SPARE_OFFSETS } else { FIXED_OFFSETS };
        self.count += 1;
        self.next_offset = first + interval_length;
        first..=self.next_offset - 1
    }

    /// The log after the running backfill has ended.
    #[must_use]
    pub fn after_end(&self, has_switched: bool) -> Self {
        let mut log = self.clone();
        let Some(backfill) = log.running.take() else { return log };

        let last = backfill.partitions.keys().map(|partition| (partition.backfill(), *backfill.offsets.end()));
        let last = OffsetVector(last.collect());
        log.ended.raise(&last);
        if has_switched {
            log.required.raise(&last);
            log.switched.push(backfill.index);
        }
        log
    }
}

/// A running backfill.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackfillPlan {
    /// The control entry that began the backfill.
    pub index: ControlIndex,
    /// The offset interval reserved in the backfill partitions.
    pub offsets: RangeInclusive<Offset>,
    /// The offsets at which that entry took effect. From there on, live frames have rows of the prepared views.
    pub at: ActivationPoint,
    pub request: BackfillRequest,
    /// The plan after the switch. The columns of its new ladders have `since` equal to `index`.
    pub target: Plan,
    /// The prepared views: those of `target` with only their new ladders, and with other ids. If `is_addition`, they
    /// have all ladders, and their state is added to the served state at the switch.
    pub views: Vec<ViewPlan>,
    /// The view index that the rows of the first prepared view carry.
    pub first_view: usize,
    /// The partitions that have records before `at`, and the imports.
    pub partitions: BTreeMap<PartitionId, PartitionBackfill>,
    /// The derived sources whose lookups are computed up to `at`, before their past is read.
    pub fills: BTreeMap<SourceId, FillPlan>,
}

impl BackfillPlan {
    /// Whether the backfill only adds imported rows to the served views (docs/internals/protocols.md, section G, rule
    /// R7).
    #[must_use]
    pub fn is_addition(&self) -> bool {
        self.request.import.as_ref().is_some_and(|import| import.scope == ImportScope::Addition)
    }

    /// Whether the cluster began this backfill automatically, to correct approximate lookups. Any other change may
    /// replace a repair.
    #[must_use]
    pub fn is_repair(&self) -> bool {
        !self.request.fill.repair.is_empty()
    }

    /// The first import offset whose rows are aggregated. An addition also reads earlier rows, which the served views
    /// already contain, only to learn their event ids.
    #[must_use]
    pub fn first_counted(&self) -> Offset {
        let Some(added) = &self.request.import else { return 0 };
        if !self.is_addition() {
            return 0;
        }

        let imported = self.target.source(added.source).and_then(|source| source.past.import.as_ref());
        // The added rows are numbered last among the imported rows.
        imported.map_or(0, |imported| imported.rows() - added.rows)
    }

    /// Maps a range's `cursor` to its position in the backfill partition. `None` means that nothing is left to read.
    #[must_use]
    pub fn position(&self, cursor: Option<LogCursor>) -> PartitionPosition {
        match cursor {
            Some(cursor) => LogCursor { next: self.offsets.start() + cursor.next, ..cursor }.into(),
            None => LogCursor::start(*self.offsets.end()).into(),
        }
    }

    /// Where a range continues to read the past of `partition`; `None` if nothing is left to read.
    #[must_use]
    pub fn cursor(&self, partition: PartitionId, positions: &PartitionPositions) -> Option<LogCursor> {
        let start = self.partitions.get(&partition)?.start;
        // A position before this backfill's interval is left over from an earlier backfill.
        match positions.get(&partition.backfill()).filter(|position| position.next >= *self.offsets.start()) {
            Some(position) if position.next >= *self.offsets.end() => None,
            Some(position) => Some(LogCursor { next: position.next - self.offsets.start(), max: position.max }),
            None => Some(start),
        }
    }

    /// The offset of [`Self::cursor`]. `all` has a range's offsets in both the real and the backfill partitions.
    #[must_use]
    pub fn next_offset(&self, partition: PartitionId, all: &OffsetVector) -> Option<Offset> {
        let position = PartitionPosition::start(all.get(partition.backfill()));
        self.cursor(partition, &[(partition.backfill(), position)].into()).map(|cursor| cursor.next)
    }

    /// How far a range may read the past of `partition`. An import is read to its end.
    ///
    /// A real partition is read up to the range's *live offset*, which ordinary ingestion has reached, and where live
    /// frames take over. Frames before `at` have no rows of the prepared views and cannot take over, so the result is
    /// `None` until the live offset reaches `at`.
    #[must_use]
    pub fn end(&self, partition: PartitionId, positions: &PartitionPositions) -> Option<Offset> {
        if partition.is_import() {
            return Some(self.target.source(partition.source())?.past.import.as_ref()?.rows());
        }
        let live_offset = positions.get(&partition)?.next;
        (live_offset >= self.at.offsets.get(partition)).then_some(live_offset)
    }

    #[must_use]
    pub fn is_complete(&self, positions: &PartitionPositions) -> bool {
        self.partitions.keys().all(|partition| self.cursor(*partition, positions).is_none())
    }

    #[must_use]
    pub fn prepares(&self, view: ViewId) -> bool {
        self.views.iter().any(|prepared| prepared.id == view)
    }

    #[must_use]
    pub fn reads(&self, source: SourceId) -> bool {
        self.views.iter().any(|view| view.source == source)
    }

    /// Whether the backfill reloads the table of `view`. During the reload, the served rows are not updated.
    #[must_use]
    pub fn stages(&self, view: &ViewPlan) -> bool {
        self.views.iter().any(|prepared| prepared.table.is_some() && prepared.source == view.source)
    }

    /// The id that a prepared view has after the switch.
    #[must_use]
    pub fn served_id(&self, prepared: &ViewPlan) -> ViewId {
        self.target.view(&prepared.name).map_or(prepared.id, |view| view.id)
    }

    /// The plan for decoding the past records that were written while the plan `in_force` was active. The result has
    /// only the prepared views, and the record formats of that time (docs/internals/protocols.md, trace G10).
    #[must_use]
    pub fn decoding_plan(&self, in_force: &Plan) -> Plan {
        // The mutation is a deliberate bug that only the simulator enables.
        let erasures = if enabled(Mutation::X4ReadsErased) { &in_force.erasures } else { &self.target.erasures };
        Plan {
            index: self.index,
            project: self.target.project.clone(),
            sources: self.target.sources_as_under(in_force),
            views: self.views.clone().into(),
            row_views: Vec::new(),
            services: SharedVec::default(),
            coverage: Vec::new(),
            sinks: Vec::new(),
            joined_views: SharedVec::default(),
            backfills: BackfillLog::default(),
            erasures: erasures.clone(),
            metadata: Arc::default(),
        }
    }
}

/// What backfills have contributed to a view.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ViewBackfill {
    /// The control entry that began the view's latest backfill.
    pub since: ControlIndex,
    /// The id under which the view's event ids are stored. A view whose ladders were all rebuilt takes over the event
    /// ids of its prepared view.
    pub ids: ViewId,
    /// The offsets that the backfills have read.
    pub intervals: Vec<(PartitionId, Range<Offset>)>,
}

impl ViewBackfill {
    #[must_use]
    pub fn has_read(&self, partition: PartitionId, offset: Offset) -> bool {
        self.intervals.iter().any(|(of, interval)| *of == partition && interval.contains(&offset))
    }
}

impl ViewPlan {
    /// The id under which the view's event ids are stored for deduplication.
    #[must_use]
    pub fn ids(&self) -> ViewId {
        self.backfilled.as_ref().map_or(self.id, |backfilled| backfilled.ids)
    }

    /// Whether the view has ladders from the backfill that began at entry `index`.
    #[must_use]
    pub fn is_backfilled_at(&self, index: ControlIndex) -> bool {
        self.backfilled.as_ref().is_some_and(|backfilled| backfilled.since == index)
    }
}

impl Plan {
    /// This plan's sources with the formats, topics and format levels of `in_force`, for decoding records that were
    /// written while that plan was active.
    #[must_use]
    pub fn sources_as_under(&self, in_force: &Self) -> SourceList {
        let mut sources = self.sources.clone();
        for (id, source) in (0..).map(SourceId).zip(&mut sources) {
            // The root of a derived source is its parent. Any other source is its own root.
            let Some(earlier) = in_force.source(self.sources.root_source(id)) else { continue };
            source.format = earlier.format.clone();
            source.topic.clone_from(&earlier.topic);
            source.level = earlier.level;
        }
        sources
    }

    /// These definitions with [`Self::sources_as_under`].
    #[must_use]
    pub fn as_under(&self, in_force: &Self) -> Self {
        Self { sources: self.sources_as_under(in_force), ..self.clone() }
    }

    #[must_use]
    pub fn backfill(&self) -> Option<&BackfillPlan> {
        self.backfills.running.as_deref()
    }

    /// The running backfill, unless it is a repair.
    #[must_use]
    pub fn requested_backfill(&self) -> Option<&BackfillPlan> {
        self.backfill().filter(|backfill| !backfill.is_repair())
    }

    /// Whether this plan needs a backfill before it can replace `served`: because it adds a source, computes the
    /// lookups of past events (a fill), or builds ladders from past events.
    #[must_use]
    pub fn needs_backfill(&self, served: &Self) -> bool {
        self.sources.len() > served.sources.len()
            || self.sources.iter().any(|source| source.past.derived.fill == Some(self.index))
            || self.served_views().any(|view| view.is_backfilled_at(self.index))
    }

    /// The views that have state: the served ones, then the prepared ones. A row names its view by an index into these.
    pub fn all_views(&self) -> impl Iterator<Item = &ViewPlan> + Clone {
        self.served_views().chain(self.backfill().into_iter().flat_map(|backfill| &backfill.views))
    }

    /// The view with this index among [`Self::all_views`], and the source as that view sees it.
    #[must_use]
    pub fn view_of_rows(&self, index: usize) -> Option<(&ViewPlan, &SourcePlan)> {
        // The numbering covers `views`, then `row_views` (the hidden tables of sources with `row_key`), and then the
        // prepared views.
        if let Some(view) = self.views.get(index).or_else(|| self.row_views.get(index - self.views.len())) {
            return Some((view, self.source_of(view)));
        }
        let backfill = self.backfill()?;
        backfill.views.get(index - backfill.first_view).map(|view| (view, backfill.target.source_of(view)))
    }

    /// The first view index after those of `all_views`. Rows with this index or a higher one trigger sinks.
    #[must_use]
    pub fn first_trigger(&self) -> usize {
        self.views.len() + self.row_views.len() + self.backfill().map_or(0, |backfill| backfill.views.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn level_three_has_the_released_offsets_and_their_limit() {
        let mut log = BackfillLog::default();
        for number in 1..=4095 {
            assert!(log.has_room());
            assert_eq!(log.begin(FormatLevel::THREE, 7), number << 51..=((number + 1) << 51) - 1);
        }
        assert!(!log.has_room());
    }

    #[test]
    fn hourly_appends_of_a_century_fit_after_thousands_of_earlier_backfills() {
        let mut log = BackfillLog::default();
        let mut last = (0..3_600).map(|_| *log.begin(FormatLevel::THREE, 0).end()).max().unwrap();
        for hour in 0..100 * 365 * 24 {
            let offsets = log.begin(FormatLevel::FOUR, hour * 100_000);
            assert!(*offsets.start() > last && offsets.end() - offsets.start() > hour * 100_000);
            last = *offsets.end();
        }
        assert!(log.has_room());
    }
}
