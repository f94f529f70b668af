//! Evaluates training queries by replaying the rows of one entity at a time through a shard. The keys are divided into
//! *buckets*, which are replayed independently.
//!
//! For example, an entity has rows at the times 1, 2 and 5, and queries at 3 and 6. Each query is one *step*:
//!
//! ```text
//! step 0   apply the rows 1 and 2, then read at 3
//! step 1   apply the row 5, then read at 6
//! ```
//!
//! Such a sequence, which starts from an empty shard, is a *chain*. Rows cannot be taken back, so an entity needs
//! several chains if two of its queries each see a row that the other does not.
//!
//! A query sees rows in one of two ways: *as happened*, by their event times, or *as known*, by what the cluster had
//! applied at the time of the query.
//!
//! A bucket is replayed in three phases:
//!
//! 1. `ReplaySchedule` orders the queries into steps.
//! 2. `RowPlacer` finds the step of each row, in each chain of its entity.
//! 3. `ReplayRun` sorts the rows by step, applies them, and reads.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::io;
use std::ops::{AddAssign, Deref};
use std::sync::Arc;

use featuregrid_protocol::ids::PartitionId;
use featuregrid_protocol::position::PartitionPositions;
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::request::TypedRequestColumns;
use featuregrid_protocol::row::Row;
use featuregrid_protocol::time::{Span, Timestamp};
use serde::{Deserialize, Serialize};

use super::duplicates::DuplicateRows;
use super::queries::{QueryHandler, TrainingQueries};
use super::result_batch::ResultBatch;
use super::rows::{DuplicateRule, RowBuckets, RowChunk, RowLists, RowOrigin, row_bytes};
use super::schedule::{QuerySlice, ReplaySchedule, ReplayStep};
use crate::shard::{HashedKey, ResultSelection, Shard};
use crate::window::AsOf;

/// Threads can share a bucket by each taking a *slice* of the queries of every chain. Each slice must replay all
/// earlier rows, so a bucket with fewer queries than this is not split.
const SLICE_QUERIES_MIN: usize = 1024;

/// Rows and request values lie scattered in memory. This many are loaded in one loop, so that the cache misses overlap.
const LOADED_TOGETHER: usize = 128;

/// The step of a row, and its partition.
type RowStep = (u32, PartitionId);
/// The memory that sorting a row takes.
const SORT_BYTES: usize = size_of::<(RowStep, Row<'_>)>() + 2 * size_of::<u32>();

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplayCounts {
    /// The rows of queried entities, without duplicates.
    pub applied: usize,
    pub duplicates: u64,
    /// The duplicates of entities that are not queried. Only meaningful if the rows were not filtered.
    pub other_duplicates: u64,
    /// The views in which a queried entity has a row.
    pub matched_views: BTreeSet<u16>,
}

impl AddAssign for ReplayCounts {
    fn add_assign(&mut self, other: Self) {
        self.applied += other.applied;
        self.duplicates += other.duplicates;
        self.other_duplicates += other.other_duplicates;
        self.matched_views.extend(other.matched_views);
    }
}

/// Queries, and the rows of their keys.
pub struct TrainingReplay<'a> {
    queries: &'a TrainingQueries,
    rows: &'a RowBuckets,
    threads: usize,
    entities_by_bucket: IndexGroups,
    queries_by_entity: IndexGroups,
}

impl<'a> TrainingReplay<'a> {
    /// The memory for the replay is divided among `threads`.
    #[must_use]
    pub fn new(queries: &'a TrainingQueries, rows: &'a RowBuckets, threads: usize) -> Self {
        let buckets = queries.entities.iter().map(|entity| rows.buckets.of(entity.hash));
        let entities = queries.list.iter().map(|query| query.entity as usize);
        let entities_by_bucket = IndexGroups::new(rows.buckets.count(), buckets);
        let queries_by_entity = IndexGroups::new(queries.entities.len(), entities);
        Self { queries, rows, threads, entities_by_bucket, queries_by_entity }
    }

    /// The units of work: one for each bucket, or several for a bucket that would occupy one thread for long.
    pub fn parts(&self) -> impl Iterator<Item = TrainingPart<'_>> {
        let queries_max = (self.queries.list.len() / (2 * self.threads)).max(SLICE_QUERIES_MIN);
        (0..self.rows.buckets.count()).flat_map(move |bucket| {
            let queries: usize = self.entities(bucket).map(|(_, queries)| queries.len()).sum();
            let count = queries.div_ceil(queries_max).clamp(1, self.threads);
            (0..count).map(move |number| TrainingPart { replay: self, bucket, slice: QuerySlice { number, count } })
        })
    }

    /// The shard of one thread.
    #[must_use]
    pub fn new_shard(&self) -> ReplayShard {
        let plan = &self.queries.plan;
        ReplayShard {
            shard: Shard::new(plan.without_erasures()),
            selections: (0..plan.views.len()).map(|view| ResultSelection::whole(plan, view)).collect(),
            results: ResultBatch::default(),
        }
    }

    fn entities(&self, bucket: usize) -> impl ExactSizeIterator<Item = (u32, &[u32])> {
        self.entities_by_bucket.of(bucket).iter().map(|entity| (*entity, self.queries_by_entity.of(*entity as usize)))
    }
}

/// Queries of the entities of one bucket.
pub struct TrainingPart<'a> {
    replay: &'a TrainingReplay<'a>,
    bucket: usize,
    slice: QuerySlice,
}

impl TrainingPart<'_> {
    /// Evaluates the part's queries. The counts of all parts add up to the totals.
    ///
    /// # Errors
    /// An I/O error of the spill file.
    pub fn evaluate(self, shard: &mut ReplayShard, handler: &mut impl QueryHandler) -> io::Result<ReplayCounts> {
        let queries = self.replay.queries;
        let schedule = ReplaySchedule::new(queries, self.replay.entities(self.bucket), self.slice);
        let sent = TypedRequestColumns::default();
        let mut run = ReplayRun { queries, steps: &schedule.steps, begun: 0, sent, shard, handler };

        let counts = match self.replay_in_memory(&schedule, &mut run)? {
            Some(counts) => counts,
            None => self.replay_in_windows(&schedule, &mut run)?,
        };
        // Evaluate the remaining queries, from the step of the last row on.
        run.advance_to(schedule.steps.len());
        run.deliver();
        // All slices of a bucket count the same rows, so only the first reports them.
        Ok(if self.slice.number == 0 { counts } else { ReplayCounts::default() })
    }

    /// Sorts the bucket's rows in memory and applies them. Returns `None`, with nothing applied, if they do not fit.
    fn replay_in_memory(
        &self,
        schedule: &ReplaySchedule<'_>,
        run: &mut ReplayRun<'_, impl QueryHandler>,
    ) -> io::Result<Option<ReplayCounts>> {
        let TrainingReplay { queries, rows, threads, .. } = *self.replay;
        let list = &rows.rows.lists[self.bucket];
        let memory = rows.replay_memory / threads;
        if list.bytes + list.rows * SORT_BYTES > memory {
            return Ok(None);
        }

        let chunks = list.chunks(&*rows.rows.file).collect::<io::Result<Vec<_>>>()?;
        let duplicates = DuplicateRows::find(queries, list, memory, || chunks.iter().map(|chunk| Ok(&**chunk)))?;
        let mut placer = RowPlacer::new(schedule, &duplicates);
        let mut placed = Vec::with_capacity(list.rows);
        for chunk in &chunks {
            placer.place(chunk, |step, row| placed.push((step, row)));
            // A row is placed one time for each chain of its entity, so the result may still exceed the memory.
            if placed.len() * SORT_BYTES > memory {
                return Ok(None);
            }
        }
        run.apply(&placed);
        Ok(Some(placer.counts))
    }

    /// Replays a bucket that does not fit into memory. The rows are distributed to *windows* in the spill file, which
    /// are applied one at a time. A window is a stretch of the rows in step order, unrelated to the time windows of
    /// features. A step may span windows, so one key may have any number of rows.
    fn replay_in_windows(
        &self,
        schedule: &ReplaySchedule<'_>,
        run: &mut ReplayRun<'_, impl QueryHandler>,
    ) -> io::Result<ReplayCounts> {
        let TrainingReplay { queries, rows, threads, .. } = *self.replay;
        let list = &rows.rows.lists[self.bucket];
        let file = &rows.rows.file;
        let memory = rows.replay_memory / threads;
        let duplicates = DuplicateRows::find(queries, list, memory, || list.chunks(&**file))?;
        let window_bytes = (memory / 2).max(1);
        let bytes = |row: &Row<'_>| row_bytes::<RowStep>(row) + SORT_BYTES;

        // The first pass measures the bytes of each step, which determine its start position in the sorted order. For
        // example, steps of 30, 90 and 20 bytes start at 0, 30 and 120. With windows of 100 bytes, the second step then
        // spans windows 0 and 1.
        let mut positions = vec![0; schedule.steps.len()];
        let counts = RowPlacer::new(schedule, &duplicates).place_all(list.chunks(&**file), |(step, _), row| {
            positions[step as usize] += bytes(&row);
            Ok(())
        })?;
        let mut total: usize = 0;
        for position in &mut positions {
            let step_bytes = std::mem::replace(position, total);
            total += step_bytes;
        }

        // The second pass distributes the rows to windows, each of which fits into memory.
        let mut windows = RowLists::new(total.div_ceil(window_bytes), window_bytes, Arc::clone(file));
        RowPlacer::new(schedule, &duplicates).place_all(list.chunks(&**file), |step, row| {
            let position = &mut positions[step.0 as usize];
            windows.push(*position / window_bytes, step, &Row { id: None, ..row });
            *position += bytes(&row);
            windows.spill_if_full()
        })?;

        for window in &windows.lists {
            let chunks: Vec<Cow<'_, RowChunk<RowStep>>> = window.chunks(&**file).collect::<io::Result<_>>()?;
            run.apply(&chunks.iter().flat_map(|chunk| chunk.iter()).collect::<Vec<_>>());
        }
        Ok(counts)
    }
}

/// Takes the rows of a bucket in order, and finds their steps.
struct RowPlacer<'a> {
    schedule: &'a ReplaySchedule<'a>,
    duplicates: &'a DuplicateRows,
    /// The index of the next row in the bucket.
    index: usize,
    counts: ReplayCounts,
}

impl<'a> RowPlacer<'a> {
    fn new(schedule: &'a ReplaySchedule<'a>, duplicates: &'a DuplicateRows) -> Self {
        Self { schedule, duplicates, index: 0, counts: ReplayCounts::default() }
    }

    #[inline]
    fn place<'r>(&mut self, chunk: &'r RowChunk<RowOrigin>, mut take: impl FnMut(RowStep, Row<'r>)) {
        let mut last_matched_view = None;
        for (origin, row) in chunk.iter() {
            // Some rows are already marked as duplicates. `duplicates` has those that were found by their event ids.
            let is_duplicate = matches!(origin.rule, DuplicateRule::Always | DuplicateRule::AlwaysWithId)
                || self.duplicates.contains(self.index);
            self.index += 1;
            match self.schedule.steps_of(origin, &row) {
                // The row's entity is not queried.
                None => self.counts.other_duplicates += u64::from(is_duplicate),
                Some(_) if is_duplicate => self.counts.duplicates += 1,
                Some(steps) => {
                    self.counts.applied += 1;
                    if last_matched_view != Some(row.head.view) {
                        last_matched_view = Some(row.head.view);
                        self.counts.matched_views.insert(row.head.view);
                    }
                    for step in steps {
                        take((step, origin.partition), row);
                    }
                }
            }
        }
    }

    fn place_all(
        mut self,
        chunks: impl Iterator<Item = io::Result<impl Deref<Target = RowChunk<RowOrigin>>>>,
        mut take: impl FnMut(RowStep, Row<'_>) -> io::Result<()>,
    ) -> io::Result<ReplayCounts> {
        for chunk in chunks {
            let mut result: io::Result<()> = Ok(());
            self.place(&*chunk?, |step, row| {
                if result.is_ok() {
                    result = take(step, row);
                }
            });
            result?;
        }
        Ok(self.counts)
    }
}

/// A shard that holds one entity at a time. Each thread needs its own.
pub struct ReplayShard {
    shard: Shard,
    /// For each view, the selection of all its results.
    selections: Vec<ResultSelection>,
    results: ResultBatch,
}

/// Walks through the steps of a schedule.
struct ReplayRun<'a, H> {
    queries: &'a TrainingQueries,
    steps: &'a [ReplayStep],
    /// The number of steps that have begun. The last of them may still get rows.
    begun: usize,
    /// The request values of the current block of `LOADED_TOGETHER` steps.
    sent: TypedRequestColumns,
    shard: &'a mut ReplayShard,
    handler: &'a mut H,
}

impl<H: QueryHandler> ReplayRun<'_, H> {
    /// Applies rows in the order of their steps. No row may belong to an earlier step than the rows of the previous
    /// call.
    fn apply(&mut self, rows: &[(RowStep, Row<'_>)]) {
        let steps = rows.iter().map(|((step, _), _)| *step as usize);
        let (Some(first), Some(last)) = (steps.clone().min(), steps.clone().max()) else { return };
        let by_step = IndexGroups::new(last - first + 1, steps.map(|step| step - first));
        let mut block = Vec::with_capacity(LOADED_TOGETHER);
        for indexes in by_step.indexes.chunks(LOADED_TOGETHER) {
            block.clear();
            block.extend(indexes.iter().map(|index| rows[*index as usize]));
            for (_, row) in &block {
                std::hint::black_box((row.head.ts, row.key.first().copied(), row.numbers.first().copied()));
            }
            for step_rows in block.chunk_by(|((one, _), _), ((next, _), _)| one == next) {
                self.apply_step(step_rows);
            }
        }
    }

    /// Applies some or all rows of one step.
    #[inline]
    fn apply_step(&mut self, rows: &[(RowStep, Row<'_>)]) {
        let ((number, _), first) = rows[0];
        self.advance_to(number as usize);
        let newest = rows.iter().map(|(_, row)| row.head.ts).fold(first.head.ts, Timestamp::max);
        let view = usize::from(first.head.view);
        let clock = self.clock_for_rows(&self.steps[number as usize], view, newest);
        self.shard.shard.apply_admitted(view, clock, rows.iter().map(|((_, partition), row)| (*partition, row)));
    }

    /// The *clock*, or maximum event time, that the shard assumes when it applies rows of `step`. `newest` is the
    /// newest time among these rows. A query's own `clock` is the maximum event time among the records that it sees.
    #[inline]
    fn clock_for_rows(&self, step: &ReplayStep, view: usize, newest: Timestamp) -> Timestamp {
        if step.visible.is_as_happened() {
            // The query sees rows by their event time, so the replay chooses the clock. A read fails if its time is too
            // far behind the clock. One tick before `as_of` is safe even for features that exclude the current event,
            // which are evaluated at that tick.
            step.as_of - Span::TICK
        } else if self.queries.plan.views[view].table.is_some() {
            // The clock of a table is its newest load, and its rows may be dated ahead of that.
            step.clock
        } else {
            // Imported and backlog rows are visible from their own event time, so they can be newer than the query's
            // clock.
            step.clock.max(newest)
        }
    }

    fn deliver(&mut self) {
        self.handler.on_results(&self.shard.results);
        self.shard.results.clear();
    }

    /// Starts all steps up to and including `step`. The beginning of a step ends the previous one, which then has all
    /// its rows, so that its query is read.
    fn advance_to(&mut self, step: usize) {
        while self.begun <= step {
            if let Some(ended) = self.begun.checked_sub(1) {
                self.read(ended);
            }
            if self.steps.get(self.begun).is_some_and(|step| step.begins_chain) {
                // Adding the range again empties the shard.
                self.shard.shard.add_range(RangeId::WHOLE, PartitionPositions::new());
            }
            self.begun += 1;
        }
    }

    /// Must be called for each step in order.
    fn read(&mut self, step: usize) {
        if step.is_multiple_of(LOADED_TOGETHER) {
            let queries = Vec::from_iter(self.steps[step..].iter().take(LOADED_TOGETHER).map(|step| step.query));
            self.sent = self.handler.request_values(&queries);
        }
        let sent = self.sent.row(step % LOADED_TOGETHER);

        let ReplayStep { query: number, entity, as_of, clock, visible, .. } = self.steps[step];
        let ReplayShard { shard, selections, results } = self.shard;
        let entity = &self.queries.entities[entity as usize];
        let view = usize::from(entity.view);
        if !visible.is_as_happened() {
            // The read needs the clock that the cluster had. Without rows, this call only advances the shard's clock.
            shard.apply_admitted(view, clock, std::iter::empty());
        }

        let key = HashedKey { hash: entity.hash, key: &entity.key };
        let first = results.readings.len();
        // Always succeeds: the single range holds every key, and queries name views of the plan.
        let context = shard.reader().read_into(
            view,
            &selections[view].results,
            key,
            AsOf::At(as_of),
            sent,
            &mut results.readings,
        );
        if let Some(context) = context {
            results.end_result(number, first, context);
        }
        if results.is_full() {
            self.deliver();
        }
    }
}

/// The indexes of items by group, in their original order.
struct IndexGroups {
    /// Group `g` is `indexes[starts[g]..starts[g + 1]]`.
    starts: Vec<u32>,
    indexes: Vec<u32>,
}

impl IndexGroups {
    /// `of` has the group of each item.
    fn new(groups: usize, of: impl Iterator<Item = usize> + Clone) -> Self {
        let mut starts = vec![0u32; groups + 1];
        for group in of.clone() {
            starts[group] += 1;
        }

        // Turn the count of each group into its start.
        let mut items = 0;
        for start in &mut starts {
            let count = std::mem::replace(start, items);
            items += count;
        }

        let mut indexes = vec![0; items as usize];
        let mut next = starts.clone();
        for (index, group) in (0..).zip(of) {
            indexes[next[group] as usize] = index;
            next[group] += 1;
        }
        Self { starts, indexes }
    }

    fn of(&self, group: usize) -> &[u32] {
        &self.indexes[self.starts[group] as usize..self.starts[group + 1] as usize]
    }
}
