//! The wall clock, which sets the evaluation time of a read, and a monotonic clock for timeouts. State never depends on
//! either.

use std::sync::{LazyLock, OnceLock};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use featuregrid_actors::ports::MonotonicTime;
use featuregrid_protocol::time::Timestamp;
use rustix::time::{ClockId, Timespec, clock_gettime};
use tokio::time::Instant;

#[must_use]
pub fn wall() -> Timestamp {
    let micros = match SystemTime::now().duration_since(UNIX_EPOCH) {
        Ok(since) => since.as_micros() as i64,
        Err(before) => -(before.duration().as_micros() as i64),
    };
    Timestamp(micros)
}

/// This clock keeps running while the machine is suspended, like the clocks of the nodes that wait for its lease to
/// end.
#[cfg(target_os = "linux")]
const MONOTONIC: ClockId = ClockId::Boottime;
#[cfg(not(target_os = "linux"))]
const MONOTONIC: ClockId = ClockId::Monotonic;

/// Time since the first call in this process.
#[must_use]
pub fn monotonic() -> MonotonicTime {
    static START: OnceLock<Timespec> = OnceLock::new();
    let start = *START.get_or_init(|| clock_gettime(MONOTONIC));
    let elapsed = clock_gettime(MONOTONIC) - start;
    MonotonicTime(elapsed.tv_sec * 1_000_000 + elapsed.tv_nsec / 1_000)
}

/// The CPU time that the calling thread has used.
#[must_use]
pub fn thread_cpu() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default()
}

/// Sleeps until the next multiple of `interval` since the first call. Periodic tasks then wake up together, which costs
/// an idle process little more than one of them.
pub async fn next_tick(interval: Duration) {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    let start = *START;
    let now = Instant::now();
    let passed = (now - start).as_nanos() % interval.as_nanos();
    tokio::time::sleep_until(now + interval - Duration::from_nanos(passed as u64)).await;
}
