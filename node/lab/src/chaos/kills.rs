//! A deterministic schedule of how a node's incarnations are killed, and of how many records are appended meanwhile.
//!
//! Each round contains every kill mode once, in random order, so that the state left by one mode is recovered by an
//! incarnation that ends in another.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use featuregrid_server::crash::CrashPoint;
use featuregrid_simulations::random::RandomStream;

/// Few enough ranges that a small machine snapshots all of them every second.
pub const RANGES: u32 = 64;
/// Mean duration of an incarnation: 3 s until its predecessor's lease expires, then claims, recovery and some work.
const LIFE: Duration = Duration::from_secs(6);
/// An external kill happens within this time: during startup, recovery or normal operation.
const RUNNING_MAX: Duration = Duration::from_secs(8);
/// Upper bounds for the snapshots per range before a crash, chosen so that most incarnations serve reads first.
const ROUNDS: [u32; 3] = [1, 3, 6];
/// Records are appended this often.
pub const STEP: Duration = Duration::from_millis(20);

/// A crash point, or `None` for an external kill at a random time.
type Way = Option<CrashPoint>;

const WAYS: [Way; 5] = [
    Some(CrashPoint::InUpload),
    Some(CrashPoint::UploadToCas),
    Some(CrashPoint::CasToCommit),
    Some(CrashPoint::InRecovery),
    None,
];

/// How an incarnation ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// It aborts when it passes the crash point for the n-th time.
    At(CrashPoint, u64),
    /// It is killed externally after this time.
    After(Duration),
}

/// The pending and completed kills.
#[derive(Clone, Debug)]
pub struct Schedule {
    random: RandomStream,
    open: VecDeque<Way>,
    died: BTreeMap<Way, u64>,
    missed: usize,
}

impl Schedule {
    /// Schedules `kills` kills, rounded up to whole rounds.
    #[must_use]
    pub fn new(seed: u64, kills: u32) -> Self {
        let mut random = RandomStream::new(seed).fork("kills");
        let mut open = VecDeque::new();
        while open.len() < kills as usize {
            let mut round = WAYS.to_vec();
            while !round.is_empty() {
                open.push_back(round.swap_remove(random.below(round.len() as u64) as usize));
            }
        }
        Self { random, open, died: WAYS.map(|way| (way, 0)).into(), missed: 0 }
    }

    /// The trigger for the next incarnation; `None` when all kills are done.
    pub fn next_end(&mut self) -> Option<End> {
        let way = *self.open.front()?;
        let rounds = ROUNDS[self.random.below(ROUNDS.len() as u64) as usize];
        let mut drawn = |max: u32| 1 + self.random.below(max.into());
        Some(match way {
            Some(CrashPoint::InRecovery) => End::At(CrashPoint::InRecovery, drawn(RANGES)),
            Some(point) => End::At(point, drawn(rounds * RANGES)),
            None => End::After(Duration::from_millis(drawn(RUNNING_MAX.as_millis() as u32))),
        })
    }

    /// Records a kill. A missed crash point counts as an external kill and is scheduled again.
    pub fn ended(&mut self, as_asked: bool) {
        let Some(way) = self.open.pop_front() else { return };
        if !as_asked {
            self.open.push_back(way);
            self.missed += 1;
        }
        *self.died.entry(way.filter(|_| as_asked)).or_default() += 1;
    }

    /// Number of pending kills.
    #[must_use]
    pub fn open(&self) -> usize {
        self.open.len()
    }

    /// Whether crash points are missed so often that something must be wrong.
    #[must_use]
    pub fn is_stuck(&self) -> bool {
        self.missed > 3 + self.died.values().sum::<u64>() as usize / 10
    }

    /// Number of kills so far, by the name of their mode.
    #[must_use]
    pub fn died(&self) -> BTreeMap<&'static str, u64> {
        self.died.iter().map(|(way, count)| (way.map_or("running", CrashPoint::name), *count)).collect()
    }
}

/// How many of the remaining records to append in the next [`STEP`]. Each incarnation gets an equal share, and a long
/// one does not use up all records. One share is reserved for the final incarnation, which is not killed.
#[must_use]
pub fn due(records: u64, lives: usize) -> u64 {
    let steps = (LIFE.as_millis() / STEP.as_millis()) as u64;
    (records / (steps * (lives as u64 + 1))).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kill_mode_occurs_equally_often() {
        for (kills, each) in [(1, 1), (5, 1), (20, 4), (21, 5), (200, 40)] {
            let mut schedule = Schedule::new(7, kills);
            while let Some(end) = schedule.next_end() {
                match end {
                    End::At(CrashPoint::InRecovery, nth) => assert!((1..=u64::from(RANGES)).contains(&nth)),
                    End::At(_, nth) => assert!((1..=6 * u64::from(RANGES)).contains(&nth)),
                    End::After(time) => assert!(time <= RUNNING_MAX),
                }
                schedule.ended(true);
            }
            assert!(schedule.died().len() == 5 && schedule.died().values().all(|died| *died == each), "{schedule:?}");
        }
    }

    #[test]
    fn missed_crash_point_is_retried() {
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
            schedule = Schedule { open: [Some(CrashPoint::InUpload)].into(), ..schedule };
            schedule.ended(false);
        }
        assert!(schedule.is_stuck());
    }

    #[test]
    fn records_last_for_all_incarnations() {
        let mut left = 400_000;
        let events = 400_000;
        for lives in (1..=20).rev() {
            // An incarnation that runs five times as long takes more records, but leaves enough.
            for _ in 0..if lives == 10 { 1500 } else { 300 } {
                left -= due(left, lives);
            }
        }
        assert!((events / 100..events / 10).contains(&left), "{left}");
    }
}
