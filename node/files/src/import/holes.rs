//! Detects *holes* in exported events: gaps that are too long to be natural pauses, such as a month that a query left
//! out.

use featuregrid_protocol::import::HOLE_MIN;
use featuregrid_protocol::time::{Span, Timestamp};

/// A hole is more than this many times as long as the mean of the other gaps. Random arrivals leave no such gap.
const MEAN_GAPS_MIN: i64 = 20;
/// Events are sparse from this mean gap on. They often come in bursts, with many long pauses in between.
const SPARSE_GAP_MIN: Span = Span::seconds(3600);
/// Among sparse events, a pause is usual if this many others are at least a third as long.
const USUAL_PAUSES_MIN: usize = 10;

#[derive(Debug)]
pub(super) struct HoleFinder {
    length_min: Span,
    /// The first and the last time that were added. `last` is meaningful only if `first` is set.
    first: Option<Timestamp>,
    last: Timestamp,
    /// The number of gaps between consecutive times.
    gaps: i64,
    /// The start and the end of each gap that lasts at least `length_min`.
    long_gaps: Vec<[Timestamp; 2]>,
}

impl HoleFinder {
    /// `interval` is the length of the imported period, if bounded. In a short period such as one day, half of it
    /// already counts as a hole, because that is how a truncated file looks.
    pub(super) fn new(interval: Option<Span>) -> Self {
        let length_min = interval.map_or(HOLE_MIN, |interval| Span(interval.0 / 2).min(HOLE_MIN));
        Self { length_min, first: None, last: Timestamp::MIN, gaps: 0, long_gaps: Vec::new() }
    }

    /// Adds an event time. Times must be added in ascending order.
    pub(super) fn add(&mut self, time: Timestamp) {
        if self.first.is_some() {
            self.gaps += 1;
            if time - self.last >= self.length_min {
                self.long_gaps.push([self.last, time]);
            }
        }
        self.first.get_or_insert(time);
        self.last = time;
    }

    pub(super) fn warning(&self) -> Option<String> {
        let total_length = (self.last - self.first?).0;
        let other_gaps = self.gaps - 1;
        if other_gaps < 1 {
            return None;
        }
        let is_hole = |[from, to]: &&[Timestamp; 2]| {
            let length = (*to - *from).0;
            let mean_of_others = (total_length - length) / other_gaps;
            length / MEAN_GAPS_MIN > mean_of_others
        };

        let holes = self.long_gaps.iter().filter(is_hole);
        let [from, to] = holes.clone().max_by_key(|[from, to]| *to - *from)?;
        let similar = holes.clone().filter(|[start, end]| (*end - *start).0 >= (*to - *from).0 / 3);
        if total_length / self.gaps >= SPARSE_GAP_MIN.0 && similar.count() > USUAL_PAUSES_MIN {
            return None;
        }

        let others = match holes.count() - 1 {
            0 => String::new(),
            more => format!(", and in {more} shorter holes"),
        };
        Some(format!(
            "the files have no event between {from} and {to}{others}; if the source had some, values are too low until you import them with --from and --until"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn warning(hours: impl IntoIterator<Item = i64>) -> Option<String> {
        let mut finder = HoleFinder::new(None);
        hours.into_iter().for_each(|hour| finder.add(Timestamp(hour * 3_600_000_000)));
        finder.warning()
    }

    #[test]
    fn daily_file_that_ends_in_the_morning_has_a_hole() {
        let is_cut = |last_minute: i64| {
            let mut finder = HoleFinder::new(Some(HOLE_MIN));
            (0..last_minute).chain([24 * 60]).for_each(|minute| finder.add(Timestamp(minute * 60_000_000)));
            finder.warning().is_some()
        };
        assert_eq!([5 * 60, 18 * 60].map(is_cut), [true, false]);
    }

    #[test]
    fn usual_pauses_between_sparse_bursts_are_no_holes() {
        let bursts =
            |weeks: Vec<i64>| warning(weeks.into_iter().flat_map(|week| (0..40).map(move |at| week * 168 + at / 10)));
        assert_eq!(bursts((0..50).collect()), None);
        assert!(bursts((0..25).chain(30..55).collect()).is_some());
        // Dense events that lack every other day.
        let days = (0..30).flat_map(|day| (0..2400).map(move |at| day * 48 + at / 100));
        assert!(warning(days).is_some());
    }

    #[test]
    fn only_a_long_and_unusual_gap_is_a_hole() {
        assert_eq!(warning([]), None);
        assert_eq!(warning([0, 9_000]), None);
        assert_eq!(warning((0..100).map(|day| day * 24 * 7)), None);
        assert_eq!(warning((0..100).chain(120..200)), None);
        let found = warning((0..24).chain(48..72)).unwrap();
        assert!(found.contains("between 1970-01-01T23:00:00Z and 1970-01-03T00:00:00Z;"), "{found}");
        assert!(warning((0..20).chain(50..80).map(|day| day * 24)).is_some());
    }
}
