//! A batch of results of training queries, packed like the results of a served read.

use std::ops::Range;

use featuregrid_protocol::value::{CompactReading, PackedReadings, PackedSlice};

use crate::shard::{ReadingContext, ViewReading};

/// The size of a full batch: small enough for the CPU cache, and large enough that threads rarely contend for the lock
/// on the results.
const BATCH_BYTES: usize = 32 << 10;

#[derive(Clone, Debug, Default)]
pub struct ResultBatch {
    rows: Vec<ResultRow>,
    pub(super) readings: PackedReadings,
}

#[derive(Clone, Debug)]
struct ResultRow {
    query: u32,
    context: ReadingContext,
    readings: Range<usize>,
}

#[derive(Clone, Copy, Debug)]
pub struct QueryResult<'a> {
    pub query: usize,
    pub context: &'a ReadingContext,
    /// All results of the query's view.
    pub readings: PackedSlice<'a>,
}

impl ResultBatch {
    /// Makes a result of the readings from `first` on.
    #[inline]
    pub(super) fn end_result(&mut self, query: u32, first: usize, context: ReadingContext) {
        self.rows.push(ResultRow { query, context, readings: first..self.readings.len() });
    }

    /// The memory in use.
    #[inline]
    #[must_use]
    pub fn bytes(&self) -> usize {
        size_of_val(&*self.rows) + self.readings.bytes()
    }

    #[inline]
    pub(super) fn is_full(&self) -> bool {
        self.bytes() >= BATCH_BYTES
    }

    pub(super) fn clear(&mut self) {
        self.rows.clear();
        self.readings.clear();
    }

    pub fn results(&self) -> impl ExactSizeIterator<Item = QueryResult<'_>> {
        self.rows.iter().map(|row| QueryResult {
            query: row.query as usize,
            context: &row.context,
            readings: self.readings.slice(row.readings.clone()),
        })
    }
}

impl QueryResult<'_> {
    #[must_use]
    pub fn to_reading(self) -> ViewReading {
        self.context.with_readings(self.readings.iter().map(CompactReading::to_reading).collect())
    }
}
