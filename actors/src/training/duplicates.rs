//! Finds the rows with a duplicate event id in one bucket (a subset of the keys) of a training set.
//!
//! Rows with different ids do not affect each other. So if the ids do not fit into memory, each of several passes takes
//! a share of them.
//!
//! The result is for the *replay*, the later step that applies the rows. Each row has a `DuplicateRule`. With the rules
//! `Always` and `AlwaysWithId`, the row is known in advance not to count, for example because an import replaces it.

use std::io;
use std::ops::Deref;

use featuregrid_protocol::ids::{Offset, PartitionId};
use featuregrid_protocol::time::Timestamp;

use super::queries::TrainingQueries;
use super::rows::{DuplicateRule, RowChunk, RowList, RowOrigin};
use crate::dedup::KnownIds;

/// An upper estimate of the memory per id, whether in `KnownIds` or in a `TimedRow`.
const ID_BYTES: usize = 128;

/// Partition, view, key hash and id hash: the scope of an id is the same as in serving.
type ScopedId = (PartitionId, u16, u64, u128);

/// The key hash, id hash and time of an event that a label counts, and the row's index in the bucket.
type LabelRow = ((u64, u128, Timestamp), usize);

/// A row with the rule `Earliest`. Sorting makes the rows with one id adjacent, the earliest first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct TimedRow {
    id: ScopedId,
    time: Timestamp,
    /// The row's index in the bucket.
    index: usize,
    offset: Offset,
}

/// A bit for each row of the bucket; empty if none has an id.
pub(super) struct DuplicateRows(Vec<u64>);

impl DuplicateRows {
    /// Each call of `chunks` starts a new pass over the rows of `list`. `memory` is the budget for ids, in bytes.
    pub(super) fn find<C: Deref<Target = RowChunk<RowOrigin>>, I: Iterator<Item = io::Result<C>>>(
        queries: &TrainingQueries,
        list: &RowList<RowOrigin>,
        memory: usize,
        chunks: impl Fn() -> I,
    ) -> io::Result<Self> {
        let id_count = list.ids;
        let bitmap_words = if id_count == 0 { 0 } else { list.rows.div_ceil(64) };
        let mut found = Self(vec![0; bitmap_words]);
        // One pass per share, and none if no row has an id.
        let has_label = queries.plan.views.iter().any(|view| view.is_label);
        let id_bytes = if has_label { ID_BYTES + size_of::<LabelRow>() } else { ID_BYTES };
        let shares = (id_count * id_bytes).div_ceil(memory.max(1)) as u64;

        for share in 0..shares {
            found.add_share(queries, chunks(), share, shares)?;
        }
        Ok(found)
    }

    /// Makes one pass over all rows, and marks the duplicates among the ids that fall into `share`, one of `shares`.
    fn add_share<C: Deref<Target = RowChunk<RowOrigin>>>(
        &mut self,
        queries: &TrainingQueries,
        chunks: impl Iterator<Item = io::Result<C>>,
        share: u64,
        shares: u64,
    ) -> io::Result<()> {
        let plan = &queries.plan;
        let mut known = KnownIds::default();
        let mut timed = Vec::new();
        let mut of_label: Vec<LabelRow> = Vec::new();
        let mut indexes = 0..;
        for chunk in chunks {
            for ((RowOrigin { partition, rule, .. }, row), index) in chunk?.iter().zip(&mut indexes) {
                let Some(id) = row.id else { continue };
                let share_of_id = ((id.hash >> 64) as u64) % shares;
                if share_of_id != share {
                    continue;
                }

                let view = &plan.views[usize::from(row.head.view)];
                let source = plan.source_of(view);
                if view.is_label && matches!(rule, DuplicateRule::FirstToArrive | DuplicateRule::Earliest) {
                    of_label.push(((row.head.hash.0, id.hash, row.head.ts), index));
                }
                match rule {
                    // The replay always drops such a row, and its id does not count.
                    DuplicateRule::Always => {}
                    // The first row with an id counts. The id of an `AlwaysWithId` row is recorded too, as it was
                    // in serving.
                    DuplicateRule::FirstToArrive | DuplicateRule::AlwaysWithId => {
                        let is_new = known.admit(partition, view.id, &row, source.id_rules(partition));
                        if !is_new {
                            self.insert(index);
                        }
                    }
                    // The row with the earliest event time counts, which is known only after sorting.
                    DuplicateRule::Earliest => {
                        let scoped_id = (partition, row.head.view, row.head.hash.0, id.hash);
                        timed.push(TimedRow {
                            id: scoped_id,
                            time: row.head.ts,
                            index,
                            offset: row.head.place.offset(),
                        });
                    }
                }
            }
        }

        timed.sort_unstable();
        for rows in timed.chunk_by(|one, next| one.id == next.id) {
            self.add_repeats(queries, rows);
        }

        // Serving counts a copy again if its id has expired, or if it is in another partition. A label does not.
        of_label.sort_unstable();
        for [(event, _), (next_event, next_index)] in of_label.array_windows() {
            if event == next_event {
                self.insert(*next_index);
            }
        }
        Ok(())
    }

    /// Marks the duplicates among the rows with one id, which are sorted by time.
    ///
    /// Ids expire. For example, they are remembered for an hour, and one occurs at 9:00 and at 11:00. The second row is
    /// normally a duplicate. But if the partition had any event at 10:30, that event has made the id expire, and the
    /// second row counts.
    fn add_repeats(&mut self, queries: &TrainingQueries, rows: &[TimedRow]) {
        let (partition, view, ..) = rows[0].id;
        let rules = queries.plan.source_of(&queries.plan.views[usize::from(view)]).id_rules(partition);
        let timeline = queries.timelines.get(&partition);

        // The time of the last row that was no duplicate. The id is remembered until the horizon passes this time.
        let mut counted_time = rows[0].time;
        for row in &rows[1..] {
            // The partition's maximum event time before this row determines the horizon, behind which ids expire.
            let max = timeline.map_or(row.time, |timeline| timeline.max_before(row.time, row.offset));
            if counted_time >= rules.horizon(max) {
                self.insert(row.index);
            } else {
                counted_time = row.time;
            }
        }
    }

    fn insert(&mut self, index: usize) {
        self.0[index / 64] |= 1 << (index % 64);
    }

    #[inline]
    pub(super) fn contains(&self, index: usize) -> bool {
        self.0.get(index / 64).is_some_and(|word| (word >> (index % 64)) & 1 == 1)
    }
}
