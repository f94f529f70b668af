//! Removes hours from random arrivals around a change of the clock. Each loss must be in doubt, and complete events not.

use std::f64::consts::PI;

use featuregrid_fixtures::{TestRng, cases};

use super::*;

const HOUR: i64 = 3_600_000_000;
/// A loss is of hours in which at least this many events are usual.
const LOST_EVENTS_MIN: f64 = 35.0;

#[derive(Clone, Copy, Debug)]
enum Business {
    Office,
    Shop,
    Website,
}

/// Day 0 is a Monday. The clock changes by `change` hours in the night to the last day of `weeks_before`.
#[derive(Debug)]
struct RandomSource {
    business: Business,
    hourly_events: f64,
    weeks_before: i64,
    weeks_after: i64,
    change: i64,
}

impl RandomSource {
    fn new(random: &mut TestRng) -> Self {
        let weeks_before = 1 + random.below(10) as i64;
        Self {
            business: [Business::Office, Business::Shop, Business::Website][random.below(3) as usize],
            hourly_events: [15.0, 20.0, 40.0, 100.0][random.below(4) as usize],
            weeks_before,
            weeks_after: (1 + random.below(6) as i64).max(5 - weeks_before),
            change: random.below(3) as i64 - 1,
        }
    }

    fn hours(&self) -> i64 {
        168 * (self.weeks_before + self.weeks_after)
    }

    fn usual_events(&self, hour: i64) -> f64 {
        let local = if hour < 168 * self.weeks_before - 22 { hour } else { hour + self.change };
        let share = match self.business {
            Business::Office => f64::from((9..17).contains(&(local % 24)) && local / 24 % 7 < 5),
            Business::Shop => f64::from((8..20).contains(&(local % 24))),
            Business::Website => 1.0 + 0.8 * ((local - 15) as f64 * PI / 12.0).cos(),
        };
        share * self.hourly_events
    }

    fn arrivals(&self, random: &mut TestRng) -> Vec<Timestamp> {
        let mut times = Vec::new();
        for hour in 0..self.hours() {
            let mut passed = 0.0;
            loop {
                let uniform = (1 + random.below(1 << 40)) as f64 / (1_u64 << 40) as f64;
                passed -= uniform.ln() / self.usual_events(hour).max(f64::MIN_POSITIVE);
                if passed >= 1.0 {
                    break;
                }
                times.push(Timestamp(hour * HOUR + (passed * HOUR as f64) as i64));
            }
        }
        times
    }

    /// The shortest loss from a random half hour on. It lies within a week of the change, and a day from either end.
    fn loss(&self, random: &mut TestRng) -> Range<Timestamp> {
        let usual_events = |half_hour: i64| self.usual_events(half_hour / 2) / 2.0;
        loop {
            let first = 2 * (168 * (self.weeks_before - 1) + 24) + random.below(2 * 10 * 24) as i64;
            let is_enough = |end: &i64| (first..*end).map(usual_events).sum::<f64>() >= LOST_EVENTS_MIN;
            let end = (first + 2..first + 12).find(is_enough);
            if let Some(end) = end.filter(|end| (first..*end).all(|half_hour| usual_events(half_hour) > 0.0)) {
                return Timestamp(first * HOUR / 2)..Timestamp(end * HOUR / 2);
            }
        }
    }
}

fn doubts_without(arrivals: &[Timestamp], lost: &PeriodSet) -> PeriodSet {
    let mut times = LabelTimeline::default();
    for time in arrivals.iter().filter(|time| !lost.overlaps(&(**time..**time + Span::TICK))) {
        times.add(*time, 0);
    }
    of_events(&times, times.times(), Timestamp::MIN).into_iter().map(|doubt| doubt.period).collect()
}

#[test]
fn every_loss_is_in_doubt_and_complete_events_are_not() {
    let mut faults = Vec::new();
    for seed in 0..cases(200_u64) {
        let random = &mut TestRng::new(seed);
        let source = RandomSource::new(random);
        let arrivals = source.arrivals(random);
        if doubts_without(&arrivals, &PeriodSet::default()) != PeriodSet::default() {
            faults.push(format!("seed {seed}: {source:?} is in doubt"));
        }

        let losses = [(); 3].map(|()| source.loss(random));
        let doubts = doubts_without(&arrivals, &losses.iter().cloned().collect());
        for loss in losses.iter().filter(|loss| !doubts.overlaps(loss)) {
            let hours = [loss.start, loss.end].map(|time| time.0 as f64 / HOUR as f64);
            faults.push(format!("seed {seed}: {source:?} lacks the hours {hours:?}"));
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}
