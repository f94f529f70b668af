//! The wall clock, which sets the evaluation time of a read, and a monotonic clock for timeouts. State never depends on
//! either.

use std::sync::OnceLock;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use featuregrid_actors::ports::MonotonicTime;
use featuregrid_protocol::time::Timestamp;

#[must_use]
pub fn wall() -> Timestamp {
    let micros = match SystemTime::now().duration_since(UNIX_EPOCH) {
        Ok(since) => since.as_micros() as i64,
        Err(before) => -(before.duration().as_micros() as i64),
    };
    Timestamp(micros)
}

/// Time since the first call in this process.
#[must_use]
pub fn monotonic() -> MonotonicTime {
    static START: OnceLock<Instant> = OnceLock::new();
    MonotonicTime(START.get_or_init(Instant::now).elapsed().as_micros() as i64)
}
