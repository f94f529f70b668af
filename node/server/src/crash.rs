//! Places where a process kills itself if it is asked to, as kill -9 does, or stands still until somebody lets it go on: at one known
//! instruction, for tests of what is durable. Only in builds with the feature `plants`. Knows nothing of what is there, and not who
//! asks.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// `POINT:N`: dies at the Nth passage of a place, or at the first after it that allows it.
pub const AT: &str = "FEATUREGRID_CRASH_AT";
/// The same, but it stands still there, as with kill -STOP.
const FREEZE_AT: &str = "FEATUREGRID_FREEZE_AT";

/// A place.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Point {
    /// A part is on its way to the store.
    InUpload,
    /// A part is there, and its manifest was not sent.
    UploadToCas,
    /// A manifest names a new part, and nobody here has heard of it.
    CasToCommit,
    /// Some ranges of a beginning node stand, others do not.
    InRecovery,
    /// A range is about to be given to another node: its release was not sent.
    InMove,
}

impl Point {
    /// Every place.
    pub const ALL: [Self; 5] = [Self::InUpload, Self::UploadToCas, Self::CasToCommit, Self::InRecovery, Self::InMove];

    /// As it is spelt.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::InUpload => "in_upload",
            Self::UploadToCas => "upload_to_cas",
            Self::CasToCommit => "cas_to_commit",
            Self::InRecovery => "in_recovery",
            Self::InMove => "in_move",
        }
    }

    /// The line on standard error by which whoever asked can tell this death from any other.
    #[must_use]
    pub fn last_words(self) -> String {
        format!("killed at {}, as requested", self.name())
    }
}

/// What is to happen.
#[derive(Clone, Copy)]
struct Asked {
    point: Point,
    /// At which passage.
    nth: u64,
    freezes: bool,
}

static ASKED: OnceLock<Option<Asked>> = OnceLock::new();
static PASSED: AtomicU64 = AtomicU64::new(0);
/// When the process was told to stand still.
static STOPPED: OnceLock<Instant> = OnceLock::new();
/// Until all threads stand still some go on; nobody is let go on so soon.
const STANDS_MIN: Duration = Duration::from_secs(1);

fn asked() -> Option<Asked> {
    *ASKED.get_or_init(|| {
        let freezes = std::env::var_os(FREEZE_AT).is_some();
        let text = std::env::var(if freezes { FREEZE_AT } else { AT }).ok()?;
        let (name, nth) = text.split_once(':')?;
        let point = Point::ALL.into_iter().find(|point| point.name() == name)?;
        Some(Asked { point, nth: nth.parse().ok()?, freezes })
    })
}

/// Execution is at `point`.
pub fn at(point: Point) {
    if is_due(point) {
        die(point);
    }
}

/// Execution is at `point`: whether this is the passage to [`die`] at.
#[must_use]
pub fn is_due(point: Point) -> bool {
    STOPPED.get().is_none()
        && asked().is_some_and(|it| it.point == point && PASSED.fetch_add(1, Ordering::Relaxed) + 1 >= it.nth)
}

/// Ends the process without a destructor and without a flush: what a power cut leaves of it. One that is to stand still returns once
/// somebody let it go on.
pub fn die(point: Point) {
    if asked().is_some_and(|it| it.freezes) {
        // Of two who are here at once, one stands for both.
        let _ = STOPPED.set(Instant::now());
        eprintln!("stopped at {}, as requested", point.name());
        // Whoever cannot stop goes on, and the test notices.
        let _ = rustix::process::kill_process(rustix::process::getpid(), rustix::process::Signal::STOP);
        return;
    }
    eprintln!("{}", point.last_words());
    std::process::abort();
}

/// Whether the process stood still once: what it does from then on may be of the past.
#[must_use]
pub fn has_frozen() -> bool {
    STOPPED.get().is_some_and(|at| at.elapsed() >= STANDS_MIN)
}
