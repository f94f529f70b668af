//! CPU time of processes and steal time of the machine, read from `/proc`.

use std::time::Duration;

/// The unit of times in `/proc` (`USER_HZ`), independent of the kernel's internal tick.
const TICK: Duration = Duration::from_millis(10);

/// User and system time of all threads of this process so far; zero where there is no /proc.
#[must_use]
pub fn used() -> Duration {
    of(std::process::id())
}

/// The result of `work`, and the CPU time that this process has used meanwhile.
pub(crate) fn timed<T>(work: impl FnOnce() -> T) -> (T, Duration) {
    let before = used();
    let result = work();
    (result, used() - before)
}

/// User and system time of a process; zero if it does not exist.
#[must_use]
pub fn of(process: u32) -> Duration {
    from_stat(&format!("/proc/{process}/stat"))
}

/// The name and CPU time of each running thread of a process. A trailing number is removed from the name.
pub(crate) fn by_thread(process: u32) -> impl Iterator<Item = (String, Duration)> {
    std::fs::read_dir(format!("/proc/{process}/task")).into_iter().flatten().filter_map(|task| {
        let folder = task.ok()?.path();
        let name = std::fs::read_to_string(folder.join("comm")).ok()?;
        // Unlike `stat`, `schedstat` has nanosecond resolution.
        let nanos = std::fs::read_to_string(folder.join("schedstat")).ok()?.split(' ').next()?.parse().ok()?;
        Some((
            name.trim_end_matches(|character: char| !character.is_alphabetic()).to_owned(),
            Duration::from_nanos(nanos),
        ))
    })
}

fn from_stat(path: &str) -> Duration {
    let text = std::fs::read_to_string(path).unwrap_or_default();
    // The command name may contain any character, so parse from its closing parenthesis.
    let fields = text.rsplit_once(')').map_or("", |(_, rest)| rest);
    // The 12th and 13th fields after the name are `utime` and `stime`.
    let ticks: u64 = fields.split_whitespace().skip(11).take(2).filter_map(|field| field.parse::<u64>().ok()).sum();
    TICK * ticks.min(u64::from(u32::MAX)) as u32
}

/// The machine's CPU counters at the start of a measurement: user, nice, system, idle, iowait, irq, softirq and steal.
#[derive(Clone, Copy, Debug)]
pub struct MachineCpuTimes([u64; 8]);

impl MachineCpuTimes {
    #[must_use]
    pub fn now() -> Self {
        let text = std::fs::read_to_string("/proc/stat").unwrap_or_default();
        let mut counted = text.split_whitespace().skip(1).map_while(|field| field.parse().ok());
        Self(std::array::from_fn(|_| counted.next().unwrap_or(0)))
    }

    /// Steal time since this sample, in percent. Latencies measured with high steal time are unreliable.
    #[must_use]
    pub fn stolen_percent(self) -> f64 {
        let now = Self::now().0;
        let mut passed = now.iter().zip(self.0).map(|(now, then)| now.saturating_sub(then));
        let all = passed.clone().sum::<u64>();
        let stolen = passed.next_back().unwrap_or(0);
        (stolen as f64 * 1000.0 / all.max(1) as f64).round() / 10.0
    }
}
