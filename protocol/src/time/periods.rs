//! A set of periods with a fixed size, which errs towards including too much.

use serde::{Deserialize, Serialize};

use super::{TimeRange, Timestamp};

const PERIODS_MAX: usize = 8;

/// Disjoint periods in ascending order, followed by empty ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimePeriods([TimeRange; PERIODS_MAX]);

impl TimePeriods {
    #[must_use]
    pub fn contains(&self, time: Timestamp) -> bool {
        self.0.iter().any(|period| period.contains(time))
    }

    pub fn iter(&self) -> impl Iterator<Item = TimeRange> {
        self.0.into_iter().filter(|period| !period.is_empty())
    }

    #[must_use]
    pub fn last(&self) -> Option<TimeRange> {
        self.0.into_iter().rfind(|period| !period.is_empty())
    }

    /// Adds a period. If the set is full, the two periods that are closest to each other become one.
    pub fn add(&mut self, mut added: TimeRange) {
        let mut periods = Vec::new();
        for period in self.0.into_iter().filter(|period| !period.is_empty()) {
            if period.overlaps(added) {
                added.extend(period);
            } else {
                periods.push(period);
            }
        }
        periods.extend(Some(added).filter(|added| !added.is_empty()));
        periods.sort_by_key(|period| period.oldest);

        let distance = |next: &usize| periods[*next].oldest.0.abs_diff(periods[*next - 1].newest.0);
        if periods.len() > PERIODS_MAX
            && let Some(next) = (1..periods.len()).min_by_key(distance)
        {
            let removed = periods.remove(next);
            periods[next - 1].extend(removed);
        }
        self.0 = std::array::from_fn(|at| periods.get(at).copied().unwrap_or_default());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn period(oldest: i64, newest: i64) -> TimeRange {
        TimeRange { oldest: Timestamp(oldest), newest: Timestamp(newest) }
    }

    fn times(periods: &TimePeriods) -> Vec<i64> {
        (0..100).filter(|time| periods.contains(Timestamp(*time))).collect()
    }

    #[test]
    fn time_between_periods_is_not_included() {
        let mut periods = TimePeriods::default();
        for added in [period(7, 8), period(1, 2), period(2, 3), period(5, 4)] {
            periods.add(added);
        }
        assert_eq!(times(&periods), [1, 2, 3, 7, 8]);
    }

    #[test]
    fn full_set_joins_its_closest_periods() {
        let mut periods = TimePeriods::default();
        for time in [0, 10, 20, 30, 32, 50, 60, 70, 80] {
            periods.add(period(time, time));
        }
        assert_eq!(times(&periods), [0, 10, 20, 30, 31, 32, 50, 60, 70, 80]);
    }
}
