//! CPU time of processes, and what a virtual machine was refused, as the kernel counts it. Knows no clock of the wall.

use std::time::Duration;

/// The kernel counts in hundredths of a second for everybody, whatever its own tick.
const TICK: Duration = Duration::from_millis(10);

/// User and system time of all threads of this process so far; zero where there is no /proc.
#[must_use]
pub fn used() -> Duration {
    of(std::process::id())
}

/// The same of another process; zero where there is none.
#[must_use]
pub fn of(process: u32) -> Duration {
    let text = std::fs::read_to_string(format!("/proc/{process}/stat")).unwrap_or_default();
    // The command's name may hold anything, but nothing after its closing bracket does.
    let fields = text.rsplit_once(')').map_or("", |(_, rest)| rest);
    let ticks: u64 = fields.split_whitespace().skip(11).take(2).filter_map(|field| field.parse::<u64>().ok()).sum();
    TICK * ticks.min(u64::from(u32::MAX)) as u32
}

/// Since when something is measured on this machine.
#[derive(Clone, Copy, Debug)]
pub struct Machine([u64; 8]);

impl Machine {
    /// As of now.
    #[must_use]
    pub fn now() -> Self {
        let text = std::fs::read_to_string("/proc/stat").unwrap_or_default();
        let mut counted = text.split_whitespace().skip(1).map_while(|field| field.parse().ok());
        Self(std::array::from_fn(|_| counted.next().unwrap_or(0)))
    }

    /// How much of its time, in percent, the host has given to others since then while something here wanted to run. Latencies
    /// of a machine that lacks much of it say little about what was measured.
    #[must_use]
    pub fn stolen_percent(self) -> f64 {
        let now = Self::now().0;
        let mut passed = now.iter().zip(self.0).map(|(now, then)| now.saturating_sub(then));
        let (all, stolen) = (passed.clone().sum::<u64>(), passed.next_back().unwrap_or(0));
        super::round(stolen as f64 * 100.0 / all.max(1) as f64, 1)
    }
}
