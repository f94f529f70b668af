//! Waits for conditions in other processes.

use std::time::{Duration, Instant};

/// Only ends a hang.
const TIMEOUT: Duration = Duration::from_secs(120);

#[track_caller]
#[expect(clippy::disallowed_methods, reason = "real processes run in real time")]
pub(crate) fn eventually(what: &str, holds: impl Fn() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !holds() {
        assert!(Instant::now() < deadline, "{what}");
        std::thread::sleep(Duration::from_millis(50));
    }
}
