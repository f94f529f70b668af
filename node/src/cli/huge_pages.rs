//! Defers the transparent huge pages of a process until its state is large enough to gain from them.
//!
//! The allocator requests them for all memory. The kernel clears a huge page when its first byte is touched, which
//! takes several milliseconds if the host of a virtual machine has yet to map it. Every new thread and every burst of
//! fetched records touches some, so reads and ingest would stall whenever a node starts or a range moves.

use std::time::Duration;

use featuregrid_base::memory;

/// The size of entity state at which fewer TLB misses outweigh the stalls.
const LARGE_STATE_BYTES: usize = 256 << 20;
/// State takes many seconds to become large, and a late switch only costs speed.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone, Copy)]
pub(super) struct HugePages {
    /// Whether this process has disabled huge pages. `false` if the operator already had, or the system has no such
    /// setting.
    is_deferred: bool,
}

impl HugePages {
    /// Disables huge pages for this process and its children. Call this before threads are started.
    pub(super) fn defer() -> Self {
        Self { is_deferred: set_disabled(true) }
    }

    /// Waits until the state is large, then enables huge pages permanently.
    pub(super) async fn enable_when_large(self, state_bytes: impl Fn() -> usize) {
        if !self.is_deferred {
            return;
        }
        while state_bytes() < LARGE_STATE_BYTES {
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
        if set_disabled(false) {
            tracing::info!(state_bytes = state_bytes(), "the state is large; huge pages are allowed from now on");
        }
    }

    /// Like [`Self::enable_when_large`], for a command without a runtime whose whole memory is its state.
    pub(super) fn enable_when_process_is_large(self) {
        if !self.is_deferred {
            return;
        }

        let watch = || {
            while memory::measure() < LARGE_STATE_BYTES {
                std::thread::park_timeout(CHECK_INTERVAL / 10);
            }
            set_disabled(false)
        };
        // If the thread cannot be started, the command is only slower.
        #[expect(clippy::disallowed_methods, reason = "a helper of one command, which runs no node")]
        let _ = std::thread::Builder::new().name("huge-pages".to_owned()).spawn(watch);
    }
}

/// Returns whether the setting has changed.
#[cfg(target_os = "linux")]
fn set_disabled(disabled: bool) -> bool {
    use rustix::thread::{disable_transparent_huge_pages, transparent_huge_pages_are_disabled};

    let needs_change = transparent_huge_pages_are_disabled() == Ok(!disabled);
    needs_change && disable_transparent_huge_pages(disabled).is_ok()
}

#[cfg(not(target_os = "linux"))]
fn set_disabled(_disabled: bool) -> bool {
    false
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::cell::Cell;
    use std::pin::pin;

    use rustix::thread::transparent_huge_pages_are_disabled as are_disabled;
    use tokio::time::timeout;

    use super::*;

    /// One test, because the setting is that of the whole process.
    #[tokio::test]
    async fn large_state_enables_huge_pages_unless_the_operator_disabled_them() {
        set_disabled(true);
        HugePages::defer().enable_when_large(|| LARGE_STATE_BYTES).await;
        assert_eq!(are_disabled(), Ok(true));

        set_disabled(false);
        let bytes = Cell::new(LARGE_STATE_BYTES - 1);
        let mut enabling = pin!(HugePages::defer().enable_when_large(|| bytes.get()));
        assert!(timeout(Duration::ZERO, &mut enabling).await.is_err());
        assert_eq!(are_disabled(), Ok(true));
        bytes.set(LARGE_STATE_BYTES);
        enabling.await;
        assert_eq!(are_disabled(), Ok(false));
    }
}
