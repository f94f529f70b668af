//! The results of a batch of reads, packed into a few allocations. Each row has the readings (feature values) of one
//! view of one entity, and a token: the offsets at which they were computed.

mod wire;

use std::ops::Range;
use std::sync::Arc;

use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::value::{CompactReading, FeatureReading, PackedReading, PackedReadings, PackedSlice};
use serde::{Deserialize, Serialize};

pub use self::wire::PackedAnswers;
use super::read::{ReadingContext, ReadingList, ViewReading};

#[derive(Clone, Debug, Default, PartialEq)]
pub struct AnswerTable {
    rows: Vec<AnswerRow>,
    readings: PackedReadings,
    /// The tokens that rows refer to by index. Consecutive rows usually share one.
    tokens: Vec<Arc<OffsetVector>>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct AnswerRow {
    context: ReadingContext,
    /// Indexes into the table's `readings`.
    readings: Range<u32>,
    /// An index into the table's `tokens`.
    token: u32,
}

/// One view of one entity.
#[derive(Clone, Copy, Debug)]
pub struct ViewAnswer<'a> {
    pub context: &'a ReadingContext,
    /// The feature values, in the order in which they were selected.
    pub readings: PackedSlice<'a>,
    /// The offsets at which the readings were computed.
    pub token: &'a Arc<OffsetVector>,
}

impl AnswerTable {
    /// `readings` is the total of all rows.
    #[must_use]
    pub fn with_capacity(rows: usize, readings: usize) -> Self {
        Self { rows: Vec::with_capacity(rows), readings: PackedReadings::with_capacity(readings), tokens: Vec::new() }
    }

    /// Appends a row.
    pub fn push(&mut self, reading: ViewReading, token: &Arc<OffsetVector>) {
        let token_index = self.token_index(token);
        self.push_with_token(reading, token_index);
    }

    /// `token` is an index into [`Self::tokens`].
    fn push_with_token(&mut self, view_reading: ViewReading, token: u32) {
        let (context, readings) = view_reading.into_parts();
        let first = self.next_reading();
        for reading in readings {
            self.readings.push(reading);
        }
        self.rows.push(AnswerRow { context, readings: first..self.next_reading(), token });
    }

    /// Appends a row of another table, reusing an equal token if there is one.
    pub fn push_answer(&mut self, ViewAnswer { context, readings, token }: ViewAnswer<'_>) {
        let first = self.next_reading();
        self.readings.extend_from(readings);
        // Search from the end: adjacent rows are usually of the same key range, and so have the same token.
        let token_index = match self.tokens.iter().rposition(|known| known == token) {
            Some(index) => index as u32,
            None => self.token_index(token),
        };
        self.rows.push(AnswerRow { context: *context, readings: first..self.next_reading(), token: token_index });
    }

    #[must_use]
    pub fn row_count(&self) -> usize {
        self.rows.len()
    }

    /// The memory in use.
    #[inline]
    #[must_use]
    pub fn bytes(&self) -> usize {
        size_of_val(&*self.rows) + self.readings.bytes()
    }

    /// The index that the next reading will get.
    pub(crate) fn next_reading(&self) -> u32 {
        self.readings.len() as u32
    }

    /// Makes a row of the readings from `first` on, and returns its index.
    #[inline]
    pub(crate) fn end_row(&mut self, first: u32, context: ReadingContext, token: &Arc<OffsetVector>) -> usize {
        let token = self.token_index(token);
        self.rows.push(AnswerRow { context, readings: first..self.next_reading(), token });
        self.rows.len() - 1
    }

    /// Returns the index of a token, after appending it unless it is already the last one.
    #[inline]
    fn token_index(&mut self, token: &Arc<OffsetVector>) -> u32 {
        if !self.tokens.last().is_some_and(|last| Arc::ptr_eq(last, token)) {
            self.tokens.push(Arc::clone(token));
        }
        self.tokens.len() as u32 - 1
    }

    /// # Panics
    /// If there is no such row.
    #[inline]
    #[must_use]
    pub fn row(&self, row: usize) -> ViewAnswer<'_> {
        let AnswerRow { context, readings, token } = &self.rows[row];
        let readings = self.readings.slice(readings.start as usize..readings.end as usize);
        ViewAnswer { context, readings, token: &self.tokens[*token as usize] }
    }
}

impl ReadingList for AnswerTable {
    #[inline(always)]
    fn append_reading(&mut self, reading: FeatureReading) {
        self.readings.push(reading);
    }

    #[inline(always)]
    fn append_small(&mut self, reading: PackedReading) {
        self.readings.push_small(reading);
    }
}

impl ViewAnswer<'_> {
    #[must_use]
    pub fn to_reading(self) -> ViewReading {
        self.context.with_readings(self.readings.iter().map(CompactReading::to_reading).collect())
    }
}
