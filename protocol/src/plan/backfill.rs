//! The part of a plan that concerns backfills (PROTOCOLS G): the prepared views, and the positions of their partitions.
//!
//! Each backfill has its own interval of offsets, after those of all earlier ones. Offset o of a partition is the one at
//! distance o from its start in the [backfill partition](PartitionId::backfill). The last offset of the interval means
//! that the range has no more to read. So these offsets never fall.

use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

use super::{FillPlan, Plan, SourcePlan, ViewPlan};
use crate::backfill::{BackfillRequest, PartitionBackfill};
use crate::control::ActivationPoint;
use crate::format_level::FormatLevel;
use crate::ids::{ControlIndex, Offset, PartitionId, SourceId, ViewId};
use crate::import::ImportScope;
use crate::mutations::{Mutation, enabled};
use crate::position::{LogCursor, OffsetVector, PartitionPosition, PartitionPositions};
use crate::shared::{SharedList, SharedVec};

/// The offsets of each backfill at format level 3, which allow 4,095 of them.
const FIXED_OFFSETS: Offset = 1 << 51;
/// From level 4 on, the offsets beyond the longest partition: more records than a partition gets during any backfill.
/// They allow eight million backfills.
const SPARE_OFFSETS: Offset = 1 << 40;
const OFFSETS_END: Offset = 1 << 63;

/// The backfills up to a control entry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BackfillLog {
    pub running: Option<Arc<BackfillPlan>>,
    /// How many have begun.
    pub count: u64,
    /// Where the offsets of the latest one end.
    next_offset: Offset,
    /// The entries that began those that were switched to, in ascending order.
    pub switched: SharedList<ControlIndex>,
    /// A range that has not reached these offsets lacks rows of those backfills.
    pub required: OffsetVector,
    /// The last offsets of all that have ended, also without a switch.
    pub ended: OffsetVector,
}

impl BackfillLog {
    /// Whether the backfill that began at this entry was switched to.
    #[must_use]
    pub fn has_switched(&self, began: ControlIndex) -> bool {
        self.switched.find_sorted(&began, |index| *index).is_some()
    }

    /// Whether there are offsets for another one.
    #[must_use]
    pub fn has_room(&self) -> bool {
        self.next_offset < OFFSETS_END
    }

    /// About how many more backfills can begin at this format level.
    #[must_use]
    pub fn remaining(&self, level: FormatLevel) -> u64 {
        let offsets = if level >= FormatLevel::FOUR { SPARE_OFFSETS } else { FIXED_OFFSETS };
        OFFSETS_END.saturating_sub(self.next_offset.max(FIXED_OFFSETS)).div_ceil(offsets)
    }

    /// Counts a backfill, and returns its offsets. No partition that it reads is longer than `longest` yet.
    pub(crate) fn begin(&mut self, level: FormatLevel, longest: Offset) -> RangeInclusive<Offset> {
        let first = self.next_offset.max(FIXED_OFFSETS);
        let offsets = if level >= FormatLevel::FOUR { longest + SPARE_OFFSETS } else { FIXED_OFFSETS };
        self.count += 1;
        self.next_offset = first + offsets;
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
    /// The entry that began it.
    pub index: ControlIndex,
    /// Its offsets in the backfill partitions.
    pub offsets: RangeInclusive<Offset>,
    /// The activation of that entry. From here on, live frames have rows of the prepared views.
    pub at: ActivationPoint,
    pub request: BackfillRequest,
    /// The plan after the switch. Its new ladders have `since` = `index`.
    pub target: Plan,
    /// The prepared views: those of `target` with only their new ladders, and with other ids. For an addition, they
    /// have all ladders, whose pages are added to the served ones at the switch.
    pub views: Vec<ViewPlan>,
    /// The view index of the rows of the first one.
    pub first_view: usize,
    /// The partitions that have records before `at`, and the imports.
    pub partitions: BTreeMap<PartitionId, PartitionBackfill>,
    /// The derived sources whose lookups are computed up to `at`, before their past is read.
    pub fills: BTreeMap<SourceId, FillPlan>,
}

impl BackfillPlan {
    /// Whether it only adds imported rows to the served views (PROTOCOLS G R7).
    #[must_use]
    pub fn is_addition(&self) -> bool {
        self.request.import.as_ref().is_some_and(|import| import.scope == ImportScope::Addition)
    }

    /// Whether the cluster has begun it by itself, for marked lookups. Any other change may replace it.
    #[must_use]
    pub fn is_repair(&self) -> bool {
        !self.request.fill.repair.is_empty()
    }

    /// The first offset whose rows count. An addition reads some rows that the served views have, for their event ids.
    #[must_use]
    pub fn first_counted(&self) -> Offset {
        let import = self.request.import.as_ref().filter(|_| self.is_addition());
        import.and_then(|it| Some(self.target.source(it.source)?.past.import.as_ref()?.rows() - it.rows)).unwrap_or(0)
    }

    /// The position in a backfill partition for a range that is at `cursor`, or has no more to read.
    #[must_use]
    pub fn position(&self, cursor: Option<LogCursor>) -> PartitionPosition {
        let shifted = cursor.map(|cursor| LogCursor { next: self.offsets.start() + cursor.next, ..cursor });
        shifted.unwrap_or(LogCursor::start(*self.offsets.end())).into()
    }

    /// Where a range continues to read `partition`; `None` if live frames feed its prepared views.
    #[must_use]
    pub fn cursor(&self, partition: PartitionId, positions: &PartitionPositions) -> Option<LogCursor> {
        let start = self.partitions.get(&partition)?.start;
        match positions.get(&partition.backfill()).filter(|position| position.next >= *self.offsets.start()) {
            Some(position) if position.next >= *self.offsets.end() => None,
            Some(position) => Some(LogCursor { next: position.next - self.offsets.start(), max: position.max }),
            None => Some(start),
        }
    }

    /// The offset of [`Self::cursor`], from offsets alone.
    #[must_use]
    pub fn next_offset(&self, partition: PartitionId, all: &OffsetVector) -> Option<Offset> {
        let position = PartitionPosition::start(all.get(partition.backfill()));
        self.cursor(partition, &[(partition.backfill(), position)].into()).map(|cursor| cursor.next)
    }

    /// How far a range may read `partition`: to its live offset, or to the end of an import. `None` while its live
    /// offset lies before the backfill's entry.
    #[must_use]
    pub fn end(&self, partition: PartitionId, positions: &PartitionPositions) -> Option<Offset> {
        if partition.is_import() {
            return Some(self.target.source(partition.source())?.past.import.as_ref()?.rows());
        }
        Some(positions.get(&partition)?.next).filter(|next| *next >= self.at.offsets.get(partition))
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

    /// Whether it loads the table of this view anew. The served rows then no longer follow their source.
    #[must_use]
    pub fn stages(&self, view: &ViewPlan) -> bool {
        self.views.iter().any(|prepared| prepared.table.is_some() && prepared.source == view.source)
    }

    /// The id that a prepared view has after the switch.
    #[must_use]
    pub fn served_id(&self, prepared: &ViewPlan) -> ViewId {
        self.target.view(&prepared.name).map_or(prepared.id, |view| view.id)
    }

    /// A plan of the prepared views alone, for records that were written under `in_force` (trace G10).
    #[must_use]
    pub fn decoding_plan(&self, in_force: &Plan) -> Plan {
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
            erasures: if enabled(Mutation::X4ReadsErased) { in_force } else { &self.target }.erasures.clone(),
            metadata: Arc::default(),
        }
    }
}

/// What a view has from backfills.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ViewBackfill {
    /// The entry that began the latest one.
    pub since: ControlIndex,
    /// The id under which its event ids are listed. A view that kept no ladder has taken those of its prepared view.
    pub ids: ViewId,
    /// The offsets that they have read.
    pub intervals: Vec<(PartitionId, Range<Offset>)>,
}

impl ViewBackfill {
    #[must_use]
    pub fn has_read(&self, partition: PartitionId, offset: Offset) -> bool {
        self.intervals.iter().any(|(of, interval)| *of == partition && interval.contains(&offset))
    }
}

impl ViewPlan {
    /// The id under which its event ids are listed.
    #[must_use]
    pub fn ids(&self) -> ViewId {
        self.backfilled.as_ref().map_or(self.id, |backfilled| backfilled.ids)
    }

    /// Whether it has ladders from the backfill of entry `index`.
    #[must_use]
    pub fn is_backfilled_at(&self, index: ControlIndex) -> bool {
        self.backfilled.as_ref().is_some_and(|backfilled| backfilled.since == index)
    }
}

impl Plan {
    /// Its sources, for records that were written under `in_force`.
    #[must_use]
    pub fn sources_as_under(&self, in_force: &Self) -> Vec<SourcePlan> {
        let mut sources = self.sources.clone();
        for (id, source) in (0..).map(SourceId).zip(&mut sources) {
            let Some(then) = in_force.source(self.root_source(id)) else { continue };
            source.format = then.format.clone();
            source.topic.clone_from(&then.topic);
            source.level = then.level;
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

    /// Whether this target of a backfill cannot follow `served` at once.
    #[must_use]
    pub fn needs_backfill(&self, served: &Self) -> bool {
        self.sources.len() > served.sources.len()
            || self.sources.iter().any(|source| source.past.derived.fill == Some(self.index))
            || self.served_views().any(|view| view.is_backfilled_at(self.index))
    }

    /// The views that have state, by the view index of rows: the served ones, then the prepared ones.
    pub fn all_views(&self) -> impl Iterator<Item = &ViewPlan> + Clone {
        self.served_views().chain(self.backfill().into_iter().flat_map(|backfill| &backfill.views))
    }

    /// The view with this index among [`Self::all_views`], and the source as that view sees it.
    #[must_use]
    pub fn view_of_rows(&self, index: usize) -> Option<(&ViewPlan, &SourcePlan)> {
        if let Some(view) = self.views.get(index).or_else(|| self.row_views.get(index - self.views.len())) {
            return Some((view, self.source_of(view)));
        }
        let backfill = self.backfill()?;
        backfill.views.get(index - backfill.first_view).map(|view| (view, backfill.target.source_of(view)))
    }

    /// The view index of the trigger rows of the first sink.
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
