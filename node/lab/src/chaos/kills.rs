//! How the lives of a node end, one after the other, and how much is appended meanwhile: decided purely. Knows no process.
//!
//! Every way to die comes equally often, in rounds that are shuffled each by itself: so what one death leaves behind is
//! found by a life that ends in another way.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use featuregrid_server::crash::Point;
use featuregrid_simulations::random::Random;

/// Ranges of the grid: few enough that a small machine makes all of them durable each second.
pub const RANGES: u32 = 64;
/// How long a life lasts on average: 3 s until its predecessor's lease has run out, then claims, recovery and some work.
const LIFE: Duration = Duration::from_secs(6);
/// Who is killed from outside dies within this time: before it has begun, while it recovers, or at work.
const RUNNING_MAX: Duration = Duration::from_secs(8);
/// How often every range may have been made durable in a life before it ends: mostly it is to have answered by then.
const ROUNDS: [u32; 3] = [1, 3, 6];
/// Records are appended this often.
pub const STEP: Duration = Duration::from_millis(20);

/// In which way a life ends: at a place, by itself, or wherever it is, from outside.
type Way = Option<Point>;

/// Every way.
const WAYS: [Way; 5] =
    [Some(Point::InUpload), Some(Point::UploadToCas), Some(Point::CasToCommit), Some(Point::InRecovery), None];

/// How one life is to end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// At the passage of this number, by itself.
    At(Point, u64),
    /// After this time, from outside.
    After(Duration),
}

/// What is still to be died.
#[derive(Clone, Debug)]
pub struct Schedule {
    random: Random,
    open: VecDeque<Way>,
    died: BTreeMap<Way, u64>,
    missed: usize,
}

impl Schedule {
    /// At least so many deaths: whole rounds.
    #[must_use]
    pub fn new(seed: u64, kills: u32) -> Self {
        let mut random = Random::new(seed).fork("kills");
        let mut open = VecDeque::new();
        while open.len() < kills as usize {
            let mut round = WAYS.to_vec();
            while !round.is_empty() {
                open.push_back(round.swap_remove(random.below(round.len() as u64) as usize));
            }
        }
        Self { random, open, died: WAYS.map(|way| (way, 0)).into(), missed: 0 }
    }

    /// How the next life is to end; `None` once everything was died.
    pub fn next_end(&mut self) -> Option<End> {
        let way = *self.open.front()?;
        let rounds = ROUNDS[self.random.below(ROUNDS.len() as u64) as usize];
        let mut drawn = |max: u32| 1 + self.random.below(max.into());
        Some(match way {
            Some(Point::InRecovery) => End::At(Point::InRecovery, drawn(RANGES)),
            Some(point) => End::At(point, drawn(rounds * RANGES)),
            None => End::After(Duration::from_millis(drawn(RUNNING_MAX.as_millis() as u32))),
        })
    }

    /// The life ended as it was to, or had to be killed from outside because it did not: then its way comes again.
    pub fn ended(&mut self, as_asked: bool) {
        let Some(way) = self.open.pop_front() else { return };
        if !as_asked {
            self.open.push_back(way);
            self.missed += 1;
        }
        *self.died.entry(way.filter(|_| as_asked)).or_default() += 1;
    }

    /// Deaths to come.
    #[must_use]
    pub fn open(&self) -> usize {
        self.open.len()
    }

    /// Whether places are missed so often that something must be wrong.
    #[must_use]
    pub fn is_stuck(&self) -> bool {
        self.missed > 3 + self.died.values().sum::<u64>() as usize / 10
    }

    /// Deaths so far, by the name of their way.
    #[must_use]
    pub fn died(&self) -> BTreeMap<&'static str, u64> {
        self.died.iter().map(|(way, count)| (way.map_or("running", Point::name), *count)).collect()
    }
}

/// How many of the records that are left to append in the next [`STEP`]: an equal share for each life, and never all of
/// them, however long a life lasts. The last share is for the life that nobody ends.
#[must_use]
pub fn due(records: u64, lives: usize) -> u64 {
    let steps = (LIFE.as_millis() / STEP.as_millis()) as u64;
    (records / (steps * (lives as u64 + 1))).max(1)
}

#[cfg(test)]
mod tests {
    //! Every way equally often, misses tried again, and records for as long as there are lives.
    use super::*;

    #[test]
    fn every_way_to_die_comes_equally_often() {
        for (kills, each) in [(1, 1), (5, 1), (20, 4), (21, 5), (200, 40)] {
            let mut schedule = Schedule::new(7, kills);
            while let Some(end) = schedule.next_end() {
                match end {
                    End::At(Point::InRecovery, nth) => assert!((1..=u64::from(RANGES)).contains(&nth)),
                    End::At(_, nth) => assert!((1..=6 * u64::from(RANGES)).contains(&nth)),
                    End::After(time) => assert!(time <= RUNNING_MAX),
                }
                schedule.ended(true);
            }
            assert!(schedule.died().len() == 5 && schedule.died().values().all(|died| *died == each), "{schedule:?}");
        }
    }

    #[test]
    fn a_place_that_was_missed_comes_again() {
        let mut schedule = Schedule::new(7, 20);
        for life in 0.. {
            if schedule.next_end().is_none() {
                break;
            }
            schedule.ended(life % 10 != 3);
        }
        let died = schedule.died();
        assert!(!schedule.is_stuck() && WAYS.iter().flatten().all(|point| died[point.name()] == 4), "{died:?}");
        assert!(died["running"] > 4);
        for _ in 0..6 {
            schedule = Schedule { open: [Some(Point::InUpload)].into(), ..schedule };
            schedule.ended(false);
        }
        assert!(schedule.is_stuck());
    }

    #[test]
    fn records_last_as_long_as_the_lives() {
        let (mut left, events) = (400_000, 400_000);
        for lives in (1..=20).rev() {
            // One that lasts five times as long as the others takes more, and leaves enough.
            for _ in 0..if lives == 10 { 1500 } else { 300 } {
                left -= due(left, lives);
            }
        }
        assert!((events / 100..events / 10).contains(&left), "{left}");
    }
}
