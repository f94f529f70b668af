//! A borrowed view of an entity's tiles (aggregates of time slices), which are stored contiguously, oldest first.

use std::ops::{Range, RangeInclusive};

use featuregrid_protocol::time::{Span, Timestamp};

/// Each tile is its start time followed by its cells.
#[derive(Clone, Copy, Debug)]
pub(super) struct TileSlice<'a> {
    words: &'a [u64],
    stride: usize,
}

impl<'a> TileSlice<'a> {
    /// `stride` is the number of words per tile.
    #[inline]
    pub(super) fn new(words: &'a [u64], stride: usize) -> Self {
        Self { words, stride }
    }

    #[inline]
    pub(super) fn start(self, index: usize) -> Timestamp {
        Timestamp(self.words[index * self.stride] as i64)
    }

    #[inline]
    pub(super) fn cells(self, index: usize) -> &'a [u64] {
        &self.words[index * self.stride..][1..self.stride]
    }

    #[inline]
    pub(super) fn words(self, range: Range<usize>) -> &'a [u64] {
        &self.words[range.start * self.stride..range.end * self.stride]
    }

    /// The interval from the start time of the first tile in `range` to the start time of the last.
    pub(super) fn starts(self, range: &Range<usize>) -> RangeInclusive<Timestamp> {
        self.start(range.start)..=self.start(range.end - 1)
    }

    /// The tiles that start in `starts`; `None` if there are none, or some are outside of `range`.
    pub(super) fn spanned_within(
        self,
        starts: &RangeInclusive<Timestamp>,
        range: &Range<usize>,
    ) -> Option<Range<usize>> {
        let all = self.words.len() / self.stride;
        let first = self.first_from(*starts.start(), 0..all);
        let end = self.first_from(*starts.end() + Span::TICK, first..all);
        (range.start <= first && first < end && end <= range.end).then_some(first..end)
    }

    /// The first tile in `range` that starts at or after `ts`, or `range.end`.
    pub(super) fn first_from(self, ts: Timestamp, range: Range<usize>) -> usize {
        first_at_or_after(ts, range, |index| self.start(index))
    }
}

/// The first index in `range` whose time is at or after `ts`, or `range.end`. The times must be ascending.
#[inline]
pub(super) fn first_at_or_after(ts: Timestamp, range: Range<usize>, time_of: impl Fn(usize) -> Timestamp) -> usize {
    let mut low = range.start;
    let mut high = range.end;
    while low < high {
        let middle = low.midpoint(high);
        if time_of(middle) < ts {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    low
}
