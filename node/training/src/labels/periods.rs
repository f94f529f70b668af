//! Sets of periods. Each row's window is looked up in several of them, and years of events can leave thousands of
//! periods in one.

use std::collections::BTreeMap;
use std::ops::Range;

use featuregrid_protocol::time::Timestamp;

pub(super) fn overlap(one: &Range<Timestamp>, other: &Range<Timestamp>) -> bool {
    one.start < other.end && other.start < one.end
}

/// The union of some periods.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct PeriodSet {
    /// The end of each period by its start. No two periods overlap or touch.
    ends: BTreeMap<Timestamp, Timestamp>,
}

impl PeriodSet {
    pub(super) fn add(&mut self, mut period: Range<Timestamp>) {
        if period.is_empty() || self.covers(&period) {
            return;
        }
        while let Some((&start, &end)) = self.ends.range(..=period.end).next_back()
            && end >= period.start
        {
            self.ends.remove(&start);
            period = period.start.min(start)..period.end.max(end);
        }
        self.ends.insert(period.start, period.end);
    }

    pub(super) fn overlaps(&self, period: &Range<Timestamp>) -> bool {
        self.ends.range(..period.end).next_back().is_some_and(|(_, end)| *end > period.start)
    }

    pub(super) fn covers(&self, period: &Range<Timestamp>) -> bool {
        self.ends.range(..=period.start).next_back().is_some_and(|(_, end)| *end >= period.end)
    }

    /// The parts of `period` outside the set, in ascending order.
    pub(super) fn remainders(&self, period: &Range<Timestamp>) -> Vec<Range<Timestamp>> {
        let latest_first = self.ends.range(..period.end).rev().take_while(|(_, end)| **end > period.start);
        let mut remainders = Vec::new();
        let mut until = period.end;
        for (start, end) in latest_first {
            remainders.push(*end..until);
            until = *start;
        }
        remainders.push(period.start..until);
        remainders.retain(|remainder| !remainder.is_empty());
        remainders.reverse();
        remainders
    }
}

impl FromIterator<Range<Timestamp>> for PeriodSet {
    fn from_iter<I: IntoIterator<Item = Range<Timestamp>>>(periods: I) -> Self {
        let mut set = Self::default();
        periods.into_iter().for_each(|period| set.add(period));
        set
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn period(start: i64, end: i64) -> Range<Timestamp> {
        Timestamp(start)..Timestamp(end)
    }

    #[test]
    fn set_is_the_union_of_its_periods() {
        let set = PeriodSet::from_iter([period(8, 9), period(3, 4), period(7, 7), period(2, 5), period(5, 6)]);
        assert_eq!(set.remainders(&period(0, 10)), [period(0, 2), period(6, 8), period(9, 10)]);

        let is_in_set = |time: i64| (2..6).contains(&time) || time == 8;
        for (start, end) in (0..11).flat_map(|end| (0..end).map(move |start| (start, end))) {
            let asked = period(start, end);
            assert_eq!(set.covers(&asked), (start..end).all(is_in_set), "{start}..{end}");
            assert_eq!(set.overlaps(&asked), (start..end).any(is_in_set), "{start}..{end}");
            let outside = set.remainders(&asked).into_iter().flat_map(|it| it.start.0..it.end.0);
            assert!(outside.eq((start..end).filter(|time| !is_in_set(*time))), "{start}..{end}");
        }
    }
}
