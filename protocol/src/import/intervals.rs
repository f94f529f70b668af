//! Describes which past events of a source come from *imports* (uploaded files) instead of the log. The imports form
//! consecutive intervals of event time:
//!
//! ```text
//! event time   MIN ----------- U1 ------ U2 ------ U3 -------->
//!              | first import  | append  | append  | the log
//! rows         0               812       840       871
//! ```
//!
//! A row has two numbers. One counts across all intervals, as in the picture. The other, called `stored`, counts within
//! the files of the row's import. These files never change: if a later import replaces a part of an interval, the
//! interval just refers to fewer stored rows.
//!
//! The *cutover* of an import is the end of the log when the import began. The import replaces only the log records
//! before its cutover. An event with an imported time that is appended later is *replayed*, and counts in addition to
//! the import.
//!
//! A new import arrives as an `ImportChange` in a *control entry*, which is one change to the cluster's definitions or
//! imports.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{ImportId, SourceImport};
use crate::ids::{Offset, PartitionId, SourceId};
use crate::position::{ActivationPoint, OffsetVector};
use crate::shared::SharedList;
use crate::time::holes::HOLE_MIN;
use crate::time::{Span, Timestamp};

/// All imported events of a source, in at least one interval.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportedPast {
    /// Shared, because a node keeps a version of this list for every control entry, and each import adds two entries.
    #[serde(serialize_with = "serialize_intervals", deserialize_with = "deserialize_intervals")]
    intervals: SharedList<Arc<ImportInterval>>,
    /// The time of the oldest imported event; `None` if it was imported below format level 4.
    pub oldest: Option<Timestamp>,
    /// The time of the newest event that may be missing before the imported rows; [`Timestamp::MIN`] if there is none.
    pub missing_before: Timestamp,
}

/// The events of `from..until`, which come from one import.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportInterval {
    pub id: ImportId,
    /// The start of the interval; [`Timestamp::MIN`] for the first interval.
    pub from: Timestamp,
    pub until: Timestamp,
    /// The number of the first row, counted across all intervals.
    pub first_row: Offset,
    /// The rows in the files of import `id` that belong to this interval.
    pub stored: Range<Offset>,
    /// An upper bound on the event times in the interval.
    pub newest: Timestamp,
    /// The times of log events that the interval replaces but does not contain.
    pub gap: Option<Range<Timestamp>>,
    /// `None` below format level 4, where an import also replaces the records that arrive after it.
    pub cutover: Option<LogCutover>,
}

/// Where the log ended when an import began. The import replaces only the records before that
/// (`docs/internals/protocols.md`, section G, rule R6).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogCutover {
    /// The end offsets. Keyed by partition number, because a training set compiles its own definitions, which may
    /// number the sources differently.
    offsets: BTreeMap<u32, Offset>,
    /// The lowest of the partitions' maximum event times at the cutover.
    reached: Timestamp,
}

/// The bounds of some events of a partition that were replayed after the import of their times.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplayedEvents {
    /// The offset of the last such event.
    pub last: Offset,
    pub oldest: Timestamp,
    pub newest: Timestamp,
}

impl ReplayedEvents {
    #[must_use]
    pub fn one(offset: Offset, time: Timestamp) -> Self {
        Self { last: offset, oldest: time, newest: time }
    }

    #[must_use]
    pub fn with(self, other: Option<Self>) -> Self {
        let Self { last, oldest, newest } = other.unwrap_or(self);
        Self { last: self.last.max(last), oldest: self.oldest.min(oldest), newest: self.newest.max(newest) }
    }
}

/// An import as it is stored in a control entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportChange {
    pub source: SourceId,
    pub scope: ImportScope,
    pub id: ImportId,
    pub until: Timestamp,
    pub rows: u64,
    pub oldest: Option<Timestamp>,
    pub newest: Timestamp,
    /// See [`ImportInterval::gap`].
    pub gap: Option<Range<Timestamp>>,
    /// The new [`ImportedPast::missing_before`], unless the imported interval supplies the events of that time.
    pub missing_before: Timestamp,
    /// The ends of the log when the import was checked. Nodes may not have read that far.
    pub log_ends: OffsetVector,
}

/// What an import replaces.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ImportScope {
    /// All earlier imports.
    All,
    /// The events from `from` to the import's `until`.
    Interval {
        from: Timestamp,
        /// The previously imported rows that are replaced.
        rows: Range<Offset>,
        /// The time of the last row before `rows`.
        newest_before: Timestamp,
    },
    /// Nothing: the import follows the last interval, and the log has no event in its time. The imported rows can
    /// therefore be added to the existing state (`docs/internals/protocols.md`, section G, rule R7).
    Addition,
}

impl ImportInterval {
    #[must_use]
    pub fn rows(&self) -> u64 {
        self.stored.end - self.stored.start
    }

    /// The number after the last row, counted across all intervals.
    #[must_use]
    pub fn end_row(&self) -> Offset {
        self.first_row + self.rows()
    }

    /// Whether the record at `offset` was appended to the log after this import had begun.
    #[must_use]
    pub fn precedes(&self, partition: PartitionId, offset: Offset) -> bool {
        let Some(cutover) = &self.cutover else { return false };
        match cutover.offsets.get(&partition.number()) {
            Some(end) => offset >= *end,
            // The partition had no records at the cutover.
            None => true,
        }
    }

    /// Maps a row number across all intervals to the row number in this import's files, clamped to this interval.
    pub(crate) fn stored_row(&self, row: Offset) -> Offset {
        self.stored.start + row.saturating_sub(self.first_row).min(self.rows())
    }

    /// The part of this interval before the time `until`. `end_row` is the first row that is cut off, counted across
    /// all intervals, and `newest` is the time of the row before it.
    fn part_before(&self, until: Timestamp, end_row: Offset, newest: Timestamp) -> Self {
        Self {
            until,
            stored: self.stored.start..self.stored_row(end_row),
            newest: self.newest.min(newest),
            gap: self.gap.as_ref().map(|gap| gap.start..gap.end.min(until)).filter(|gap| !gap.is_empty()),
            ..self.clone()
        }
    }

    /// The part of this interval from the time `from` on. The rows before `old_row` are cut off. The others are
    /// renumbered so that `old_row` becomes `new_row`. Both count across all intervals.
    fn part_from(&self, from: Timestamp, old_row: Offset, new_row: Offset) -> Self {
        Self {
            from: self.from.max(from),
            first_row: new_row + self.first_row.saturating_sub(old_row),
            stored: self.stored_row(old_row)..self.stored.end,
            gap: self.gap.as_ref().map(|gap| gap.start.max(from)..gap.end).filter(|gap| !gap.is_empty()),
            ..self.clone()
        }
    }
}

impl LogCutover {
    /// The cutover for an import of `source`: in each partition, the greater offset of `at` and `log_ends`.
    #[must_use]
    pub fn new(source: SourceId, at: &ActivationPoint, log_ends: &OffsetVector) -> Self {
        let mut offsets = at.offsets.clone();
        offsets.raise(log_ends);
        offsets.0.retain(|partition, _| partition.source() == source);

        let maxima = offsets.0.keys().map(|partition| at.maxima.get(partition).copied().unwrap_or(Timestamp::MIN));
        let reached = maxima.min().unwrap_or(Timestamp::MIN);
        Self { offsets: offsets.0.iter().map(|(partition, end)| (partition.number(), *end)).collect(), reached }
    }
}

impl ImportedPast {
    /// The intervals, in time order.
    pub fn intervals(&self) -> impl DoubleEndedIterator<Item = &ImportInterval> + ExactSizeIterator + Clone {
        self.intervals.iter().map(|interval| &**interval)
    }

    /// The end of the imported time. Earlier events come from the imports, and all others from the log.
    #[inline]
    #[must_use]
    pub fn until(&self) -> Timestamp {
        self.intervals.last().map_or(Timestamp::MIN, |last| last.until)
    }

    #[must_use]
    pub fn rows(&self) -> u64 {
        self.intervals.last().map_or(0, |last| last.end_row())
    }

    /// The time of the newest imported event.
    #[must_use]
    pub fn newest(&self) -> Timestamp {
        self.intervals().rfind(|interval| interval.rows() > 0).map_or(Timestamp::MIN, |last| last.newest)
    }

    /// The time of the newest event before [`Self::until`] that the imports lack; [`Timestamp::MIN`] if none is
    /// missing.
    #[must_use]
    pub fn newest_missing(&self) -> Timestamp {
        match self.intervals().rev().find_map(|interval| interval.gap.as_ref()) {
            Some(last_gap) => (last_gap.end - Span::TICK).max(self.missing_before),
            None => self.missing_before,
        }
    }

    /// The interval that has this time; `None` from [`Self::until`] on.
    #[must_use]
    pub fn interval_at(&self, time: Timestamp) -> Option<&ImportInterval> {
        let index = self.intervals.partition_point(|interval| interval.until <= time);
        self.intervals.get(index).map(|interval| &**interval)
    }

    /// The interval that contains `row`, which is counted across all intervals.
    pub(crate) fn interval_of_row(&self, row: Offset) -> Option<&ImportInterval> {
        let index = self.intervals.partition_point(|interval| interval.end_row() <= row);
        self.intervals.get(index).map(|interval| &**interval)
    }

    /// Whether the event at `time` lies in the interval of its `row`. With `explode`, one row has several events, and
    /// some of them may lie outside.
    #[must_use]
    pub fn counts(&self, row: Offset, time: Timestamp) -> bool {
        self.interval_at(time).is_some_and(|interval| (interval.first_row..interval.end_row()).contains(&row))
    }

    /// The time of the newest `replayed` event that may still apply in addition to the imports. Returns `None` if later
    /// imports have replaced all of them.
    #[must_use]
    pub fn newest_beside(&self, partition: PartitionId, replayed: ReplayedEvents) -> Option<Timestamp> {
        let ReplayedEvents { last, oldest, newest } = replayed;
        let mut overlapping = self.intervals().filter(|interval| interval.from <= newest && oldest < interval.until);
        overlapping
            .rfind(|interval| interval.precedes(partition, last))
            .map(|interval| newest.min(interval.until - Span::TICK))
    }

    /// Where to start reading the log to get all events from `from` on. A reader may skip the records of a partition
    /// until its maximum event time reaches the returned time.
    ///
    /// The imports supply the events before `until`, so the log could be skipped up to there. But any record after a
    /// cutover may be a replayed event, which applies however old it is. The skip therefore ends at the earliest
    /// cutover.
    #[must_use]
    pub fn log_needed_from(&self, from: Timestamp) -> Timestamp {
        let cutovers =
            self.intervals().filter(|interval| interval.until > from).filter_map(|interval| interval.cutover.as_ref());
        let skippable_until = cutovers.map(|cutover| cutover.reached).fold(self.until(), Timestamp::min);
        skippable_until.max(from)
    }

    /// Recomputes [`Self::missing_before`] after an import that begins at `import_start`. Moves the time back across
    /// the intervals that now supply the missing events, and stops at the first hole of at least `HOLE_MIN`.
    ///
    /// For example, events are missing up to noon on 10 March, and a new interval begins on 5 March. If its newest
    /// event is from the morning of 10 March, the remaining hours count as an ordinary pause, and the result moves to
    /// before 5 March. If its newest event is from 7 March, a hole of three days remains, and the result stays at 10
    /// March.
    fn unfilled_before(&self, import_start: Timestamp) -> Timestamp {
        let mut missing = self.missing_before;
        for interval in self.intervals().rev().filter(|interval| interval.from <= self.missing_before) {
            // The new interval supplies events up to its newest one, and so does an interval whose rows all lie in the
            // missing time. Any other interval is assumed to supply nothing.
            let is_filled = interval.from == import_start || (interval.rows() > 0 && interval.newest <= missing);
            let supplied_until = if is_filled { interval.newest } else { interval.from };
            if missing >= supplied_until + HOLE_MIN {
                break;
            }
            missing = interval.from - Span::TICK;
        }

        // The time before the oldest imported event stays missing, and the result never moves forward.
        let before_oldest = self.oldest.map_or(Timestamp::MIN, |oldest| oldest - Span::TICK);
        missing.max(before_oldest).min(self.missing_before)
    }

    /// Gives a cutover to the intervals that have none.
    #[must_use]
    pub fn cut_over(&self, cutover: &LogCutover) -> Self {
        let Some(first) = self.intervals().position(|interval| interval.cutover.is_none()) else {
            return self.clone();
        };
        let with_cutover = |interval: &Arc<ImportInterval>| match interval.cutover {
            Some(_) => Arc::clone(interval),
            None => Arc::new(ImportInterval { cutover: Some(cutover.clone()), ..ImportInterval::clone(interval) }),
        };

        let mut intervals = self.intervals.clone();
        intervals.truncate(first);
        intervals.extend(self.intervals.iter_from(first).map(with_cutover));
        Self { intervals, ..*self }
    }
}

impl ImportChange {
    /// The rows before this one stay as they are.
    #[must_use]
    pub fn first_changed_row(&self) -> Offset {
        match &self.scope {
            ImportScope::All => 0,
            ImportScope::Interval { rows, .. } => rows.start,
            ImportScope::Addition => Offset::MAX,
        }
    }

    /// Converts an import of format level 3, which always replaces all earlier imports.
    #[must_use]
    pub fn replacing_all(source: SourceId, import: SourceImport) -> Self {
        let SourceImport { id, until, rows, newest, newest_missing } = import;
        // Level 3 has one time for both cases: events are missing after the imported rows (a gap), or before them.
        let has_gap = newest_missing >= newest;
        Self {
            source,
            scope: ImportScope::All,
            id,
            until,
            rows,
            oldest: None,
            newest,
            gap: has_gap.then_some(newest..until),
            missing_before: if has_gap { Timestamp::MIN } else { newest_missing },
            log_ends: OffsetVector::default(),
        }
    }

    /// The inverse of [`Self::replacing_all`].
    #[must_use]
    pub fn at_level_three(&self) -> SourceImport {
        let Self { id, until, rows, newest, .. } = *self;
        let newest_missing = if self.gap.is_some() { until - Span::TICK } else { self.missing_before };
        SourceImport { id, until, rows, newest, newest_missing }
    }

    /// The start of the imported interval, given the source's `earlier` imports.
    #[must_use]
    pub fn from(&self, earlier: Option<&ImportedPast>) -> Timestamp {
        match self.scope {
            ImportScope::All => Timestamp::MIN,
            ImportScope::Interval { from, .. } => from,
            ImportScope::Addition => earlier.map_or(Timestamp::MIN, ImportedPast::until),
        }
    }

    /// Applies this import to the source's `earlier` imports. The new interval has no cutover yet.
    ///
    /// For example, the import B has 5 rows for the times 10..20, and replaces the rows 40..60 of the import A:
    ///
    /// ```text
    ///          import   times     first_row   stored
    /// before   A        MIN..30   0           0..100
    /// after    A        MIN..10   0           0..40
    ///          B        10..20    40          0..5
    ///          A        20..30    45          60..100
    /// ```
    #[must_use]
    pub fn apply(&self, earlier: Option<&ImportedPast>) -> ImportedPast {
        let Self { id, until, newest, missing_before, .. } = *self;
        let from = self.from(earlier);
        let retained = if self.scope == ImportScope::All { None } else { earlier };
        let old = retained.map(|past| past.intervals.clone()).unwrap_or_default();

        // The number of leading intervals that end before the new one begins.
        let unchanged_count = old.partition_point(|interval| interval.from < from && interval.until <= from.min(until));
        let old_rows = retained.map_or(0, ImportedPast::rows);
        // The old rows that the new rows replace. Without any, the new rows are appended, and no interval is cut.
        let (replaced, newest_before) = match &self.scope {
            ImportScope::Interval { rows, newest_before, .. } => (rows.clone(), *newest_before),
            ImportScope::All | ImportScope::Addition => (old_rows..old_rows, Timestamp::MAX),
        };

        // The old intervals that begin before the new one, cut off at its start.
        let before = old.iter_from(unchanged_count).filter(|interval| interval.from < from).map(|interval| {
            if interval.until <= from {
                Arc::clone(interval)
            } else {
                Arc::new(interval.part_before(from, replaced.start, newest_before))
            }
        });

        let first_row = replaced.start;
        let gap = self.gap.clone();
        let added = ImportInterval { id, from, until, first_row, stored: 0..self.rows, newest, gap, cutover: None };

        // The old intervals that end after the new one, cut off at its end and renumbered.
        let after = old
            .iter_from(unchanged_count)
            .filter(|interval| interval.until > until)
            .map(|interval| Arc::new(interval.part_from(until, replaced.end, first_row + self.rows)));

        // The oldest event changes only if the new rows come first.
        let oldest = match retained {
            Some(past) if first_row > 0 => past.oldest,
            _ => self.oldest,
        };

        let mut intervals = old.clone();
        intervals.truncate(unchanged_count);
        intervals.extend(before.chain([Arc::new(added)]).chain(after));
        let past = ImportedPast { intervals, oldest, missing_before };
        match self.scope {
            ImportScope::Interval { .. } => ImportedPast { missing_before: past.unfilled_before(from), ..past },
            ImportScope::All | ImportScope::Addition => past,
        }
    }
}

/// Writes the shared intervals as a plain list, which the steps of a training set pass to each other.
fn serialize_intervals<S: Serializer>(
    intervals: &SharedList<Arc<ImportInterval>>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    let intervals: Vec<&ImportInterval> = intervals.iter().map(Arc::as_ref).collect();
    intervals.serialize(serializer)
}

fn deserialize_intervals<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<SharedList<Arc<ImportInterval>>, D::Error> {
    Ok(Vec::<ImportInterval>::deserialize(deserializer)?.into_iter().map(Arc::new).collect())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::collection::{btree_set, vec};
    use proptest::prelude::*;

    use super::*;

    fn change(id: usize, scope: ImportScope, until: i64, times: &[i64]) -> ImportChange {
        let newest = Timestamp(*times.last().unwrap());
        let id = ImportId(id as u64);
        let rows = times.len() as u64;
        let import = SourceImport { id, until: Timestamp(until), rows, newest, newest_missing: Timestamp::MIN };
        ImportChange { scope, oldest: Some(Timestamp(times[0])), ..ImportChange::replacing_all(SourceId(0), import) }
    }

    proptest! {
        #[test]
        fn intervals_name_the_rows_of_the_latest_import_of_each_time(
            imports in vec((0..60_i64, 1..20_i64, btree_set(0..20_i64, 0..5)), 1..8),
        ) {
            let mut past: Option<ImportedPast> = None;
            let mut files: Vec<Vec<i64>> = Vec::new();
            // The time and the import of each row.
            let mut expected: Vec<(i64, usize)> = Vec::new();
            for (id, (from, length, steps)) in imports.into_iter().enumerate() {
                let from = past.as_ref().map_or(from, |past| from.min(past.until().0));
                let until = from + length;
                let times = BTreeSet::from_iter(steps.into_iter().chain([0]).map(|step| from + step % length));
                let times = Vec::from_iter(times);
                let [start, end] = [from, until].map(|time| expected.partition_point(|row| row.0 < time));
                let newest_before = start.checked_sub(1).map_or(Timestamp::MIN, |at| Timestamp(expected[at].0));
                let scope = match &past {
                    None => ImportScope::All,
                    Some(past) if past.until().0 == from && id % 2 == 0 => ImportScope::Addition,
                    Some(_) => ImportScope::Interval { from: Timestamp(from), rows: start as u64..end as u64, newest_before },
                };
                expected.splice(start..end, times.iter().map(|time| (*time, id)));
                let now = change(id, scope, until, &times).apply(past.as_ref());
                files.push(times);

                let mut rows = Vec::new();
                let mut reached = Timestamp::MIN;
                for interval in now.intervals() {
                    prop_assert_eq!((interval.from, interval.first_row), (reached, rows.len() as u64));
                    reached = interval.until;
                    let id = interval.id.0 as usize;
                    rows.extend(interval.stored.clone().map(|row| (files[id][row as usize], id)));
                }
                prop_assert_eq!(&rows, &expected);
                prop_assert!((0..).zip(&rows).all(|(row, (time, _))| now.counts(row, Timestamp(*time))));
                prop_assert_eq!((now.oldest, now.newest()), (Some(Timestamp(rows[0].0)), Timestamp(rows[rows.len() - 1].0)));
                past = Some(now);
            }
        }
    }

    #[test]
    fn log_is_needed_from_the_cutover_of_the_intervals_that_count() {
        let partition = PartitionId(0);
        let cutover = |offset, max| {
            let offsets = OffsetVector([(partition, offset)].into());
            let maxima = BTreeMap::from([(partition, Timestamp(max))]);
            LogCutover::new(SourceId(0), &ActivationPoint { offsets, maxima }, &OffsetVector::default())
        };
        let first = change(0, ImportScope::All, 100, &[1]).apply(None);
        assert_eq!(first.log_needed_from(Timestamp(0)), Timestamp(100));
        let both = change(1, ImportScope::Addition, 200, &[150]).apply(Some(&first.cut_over(&cutover(3, 40))));
        let both = both.cut_over(&cutover(9, 170));
        assert_eq!([0, 100, 300].map(|from| both.log_needed_from(Timestamp(from)).0), [40, 170, 300]);
        let precede = |offset| both.intervals().map(|it| it.precedes(partition, offset)).collect::<Vec<_>>();
        assert_eq!([2, 3, 9].map(precede), [[false, false], [true, false], [true, true]]);
        let newest = |last| {
            let replayed = ReplayedEvents::one(0, Timestamp(50)).with(Some(ReplayedEvents::one(last, Timestamp(150))));
            both.newest_beside(partition, replayed).map(|time| time.0)
        };
        assert_eq!([2, 3, 9].map(newest), [None, Some(99), Some(150)]);
    }

    #[test]
    fn missing_time_moves_back_as_far_as_the_intervals_fill_it() {
        let day = |number: i64| number * HOLE_MIN.0;
        // Each import has an event just after the midnights of the days `from` and `last`.
        let fill = |past: &ImportedPast, from: i64, last: i64, until: i64| {
            let row = past.intervals().filter(|it| it.newest.0 < day(from)).map(ImportInterval::rows).sum();
            let scope = ImportScope::Interval {
                from: Timestamp(day(from)),
                rows: row..row,
                newest_before: Timestamp(day(from) - 1),
            };
            ImportChange {
                missing_before: past.missing_before,
                ..change(1, scope, day(until), &[day(from) + 9, day(last) + 10])
            }
            .apply(Some(past))
        };
        let missing_before = Timestamp(day(29) + 8);
        let first = ImportChange { missing_before, ..change(0, ImportScope::All, day(30), &[day(29) + 9]) }.apply(None);
        let adjacent = fill(&first, 28, 28, 29);
        let apart = fill(&adjacent, 15, 15, 16);
        let too_short = fill(&apart, 16, 21, 28);
        let joined = fill(&apart, 16, 27, 28);
        assert_eq!(
            [adjacent, apart, too_short, joined].map(|past| past.missing_before.0),
            [day(28) + 8, day(28) - 1, day(28) - 1, day(15) + 8]
        );
    }

    #[test]
    fn entry_of_level_three_keeps_what_it_lacks() {
        for missing in [Timestamp::MIN, Timestamp(4), Timestamp(99)] {
            let import =
                SourceImport { newest_missing: missing, ..change(0, ImportScope::All, 100, &[5, 9]).at_level_three() };
            let change = ImportChange::replacing_all(SourceId(0), import);
            assert_eq!((change.at_level_three(), change.apply(None).newest_missing()), (import, missing));
        }
    }
}
