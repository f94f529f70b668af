//! The plan of `demo --kills`: a deterministic schedule of how a node's incarnations (successive processes) are killed,
//! and of how many records are appended meanwhile.
//!
//! Each round contains every kill mode once, in random order, so that the state left by one mode is recovered by an
//! incarnation that ends in another.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use featuregrid_base::crash::CrashPoint;
use featuregrid_simulations::random::RandomStream;

use crate::processes::local_cluster::RANGES;

/// Mean duration of an incarnation: 3 s until its predecessor's lease expires, then claims, recovery and some work.
const MEAN_UPTIME: Duration = Duration::from_secs(6);
/// An external kill happens within this time: during startup, recovery or normal operation.
const RUNNING_MAX: Duration = Duration::from_secs(8);
/// Upper bounds for the snapshots per range before a crash, chosen so that most incarnations serve reads first.
const ROUNDS: [u32; 3] = [1, 3, 6];
/// Records are appended this often.
pub const STEP: Duration = Duration::from_millis(20);

/// A crash point, or `None` for an external kill at a random time.
type KillMode = Option<CrashPoint>;

const KILL_MODES: [KillMode; 5] = [
    Some(CrashPoint::InUpload),
    Some(CrashPoint::UploadToCas),
    Some(CrashPoint::CasToCommit),
    Some(CrashPoint::InRecovery),
    None,
];

/// How an incarnation ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KillTrigger {
    /// The process aborts when it passes the crash point for the n-th time.
    At(CrashPoint, u64),
    /// The process is killed externally after this time.
    After(Duration),
}

/// The pending and completed kills.
#[derive(Clone, Debug)]
pub struct KillSchedule {
    random: RandomStream,
    pending: VecDeque<KillMode>,
    kill_counts: BTreeMap<KillMode, u64>,
    /// How often a process did not reach its crash point.
    missed: usize,
}

impl KillSchedule {
    /// Schedules `kills` kills, rounded up to whole rounds.
    #[must_use]
    pub fn new(seed: u64, kills: u32) -> Self {
        let mut random = RandomStream::new(seed).fork("kills");
        let mut pending = VecDeque::new();
        while pending.len() < kills as usize {
            let mut round = KILL_MODES.to_vec();
            while !round.is_empty() {
                pending.push_back(round.swap_remove(random.below(round.len() as u64) as usize));
            }
        }
        Self { random, pending, kill_counts: KILL_MODES.map(|mode| (mode, 0)).into(), missed: 0 }
    }

    /// The trigger for the next incarnation; `None` when all kills are done.
    pub fn next_trigger(&mut self) -> Option<KillTrigger> {
        let mode = *self.pending.front()?;
        let rounds = ROUNDS[self.random.below(ROUNDS.len() as u64) as usize];
        let mut draw_up_to = |max: u32| 1 + self.random.below(max.into());
        Some(match mode {
            Some(CrashPoint::InRecovery) => KillTrigger::At(CrashPoint::InRecovery, draw_up_to(RANGES)),
            Some(point) => KillTrigger::At(point, draw_up_to(rounds * RANGES)),
            None => KillTrigger::After(Duration::from_millis(draw_up_to(RUNNING_MAX.as_millis() as u32))),
        })
    }

    /// Records a kill. A missed crash point counts as an external kill and is scheduled again.
    pub fn record_kill(&mut self, as_scheduled: bool) {
        let Some(mode) = self.pending.pop_front() else { return };
        if !as_scheduled {
            self.pending.push_back(mode);
            self.missed += 1;
        }

        let actual_mode = if as_scheduled { mode } else { None };
        *self.kill_counts.entry(actual_mode).or_default() += 1;
    }

    /// Number of pending kills.
    #[must_use]
    pub fn pending(&self) -> usize {
        self.pending.len()
    }

    /// Whether crash points are missed so often that something must be wrong.
    #[must_use]
    pub fn is_stuck(&self) -> bool {
        self.missed > 3 + self.kill_counts.values().sum::<u64>() as usize / 10
    }

    /// Number of kills so far, by the name of their mode.
    #[must_use]
    pub fn kill_counts(&self) -> BTreeMap<&'static str, u64> {
        self.kill_counts.iter().map(|(mode, count)| (mode.map_or("running", CrashPoint::name), *count)).collect()
    }
}

/// How many of the remaining records to append in the next [`STEP`]. Each incarnation gets an equal share, and a long
/// one does not use up all records. One share is reserved for the final incarnation, which is not killed.
#[must_use]
pub fn records_per_step(records: u64, incarnations: usize) -> u64 {
    let steps = (MEAN_UPTIME.as_millis() / STEP.as_millis()) as u64;
    (records / (steps * (incarnations as u64 + 1))).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kill_mode_occurs_equally_often() {
        for (kills, each) in [(1, 1), (5, 1), (20, 4), (21, 5), (200, 40)] {
            let mut schedule = KillSchedule::new(7, kills);
            while let Some(end) = schedule.next_trigger() {
                match end {
                    KillTrigger::At(CrashPoint::InRecovery, nth) => assert!((1..=u64::from(RANGES)).contains(&nth)),
                    KillTrigger::At(_, nth) => assert!((1..=6 * u64::from(RANGES)).contains(&nth)),
                    KillTrigger::After(time) => assert!(time <= RUNNING_MAX),
                }
                schedule.record_kill(true);
            }
            assert!(
                schedule.kill_counts().len() == 5
                    && schedule.kill_counts().values().all(|kill_counts| *kill_counts == each),
                "{schedule:?}"
            );
        }
    }

    #[test]
    fn missed_crash_point_is_retried() {
        let mut schedule = KillSchedule::new(7, 20);
        for incarnation in 0.. {
            if schedule.next_trigger().is_none() {
                break;
            }
            schedule.record_kill(incarnation % 10 != 3);
        }
        let kill_counts = schedule.kill_counts();
        assert!(
            !schedule.is_stuck() && KILL_MODES.iter().flatten().all(|point| kill_counts[point.name()] == 4),
            "{kill_counts:?}"
        );
        assert!(kill_counts["running"] > 4);
        for _ in 0..6 {
            schedule = KillSchedule { pending: [Some(CrashPoint::InUpload)].into(), ..schedule };
            schedule.record_kill(false);
        }
        assert!(schedule.is_stuck());
    }

    #[test]
    fn records_last_for_all_incarnations() {
        let mut left = 400_000;
        let events = 400_000;
        for incarnations in (1..=20).rev() {
            // An incarnation that runs five times as long takes more records, but leaves enough.
            for _ in 0..if incarnations == 10 { 1500 } else { 300 } {
                left -= records_per_step(left, incarnations);
            }
        }
        assert!((events / 100..events / 10).contains(&left), "{left}");
    }
}
