//! Crash points for durability tests: on request, the process aborts (like `kill -9`) or suspends itself at a known
//! instruction. Only test builds with mutations (deliberate bugs) honour the request.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use featuregrid_protocol::mutations;

/// The environment variable that requests an abort. For example, `in_upload:3` aborts at the third hit of that point.
pub const CRASH_AT: &str = "FEATUREGRID_CRASH_AT";
/// Like [`CRASH_AT`], but suspends the process, as `kill -STOP` does.
const FREEZE_AT: &str = "FEATUREGRID_FREEZE_AT";

/// A step of one of the storage protocols. `docs/concepts/glossary.md` defines their terms.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CrashPoint {
    /// A snapshot part is being uploaded.
    InUpload,
    /// A part is uploaded, but its manifest is not written.
    UploadToCas,
    /// The manifest references a new part, but the node has not processed the response.
    CasToCommit,
    /// Only some ranges of a starting node are restored.
    InRecovery,
    /// A range is about to be transferred; its release is not written.
    InMove,
    /// The release of a range is decided, but the rights to write it are not checked yet.
    BeforeRelease,
    /// A backfill has sent a frame to the shards.
    InBackfill,
    /// A backfill is complete on all nodes, but its switch is not proposed.
    BeforeSwitch,
    /// The switch of a backfill is decided, but no snapshot has it.
    AfterSwitch,
    /// The loader of a table is about to append a segment with records.
    BeforeSegment,
    /// The loader of a table has appended a segment.
    AfterSegment,
    /// A comparison has read the source of a table, and has appended nothing yet.
    InComparison,
    /// The loader of a derived source has made the lookups of a segment, and has not appended it.
    BeforeDerivedSegment,
    AfterDerivedSegment,
    /// The name of a merged history file is recorded, and the file is not written yet.
    BeforeMergedFile,
    /// A merged history file is written, and its originals are not deleted yet.
    AfterMergedFile,
    /// A fill has stored its blocks, but not their index.
    InFill,
    /// The entry of an erasure is written, but its decision is not.
    BeforeErasureDecision,
    /// An erasure is decided, but no snapshot has it.
    AfterErasureDecision,
    /// An erasure has rewritten an object, and has not recorded its progress.
    DuringErasureRewrite,
    /// A node has copied a file without the erased records, and has not renamed the copy.
    DuringErasureCleanup,
    /// Dead letters are appended again, but not marked as replayed.
    InReplay,
}

impl CrashPoint {
    pub const ALL: [Self; 22] = [
        Self::InUpload,
        Self::UploadToCas,
        Self::CasToCommit,
        Self::InRecovery,
        Self::InMove,
        Self::BeforeRelease,
        Self::InBackfill,
        Self::BeforeSwitch,
        Self::AfterSwitch,
        Self::BeforeSegment,
        Self::AfterSegment,
        Self::InComparison,
        Self::BeforeDerivedSegment,
        Self::AfterDerivedSegment,
        Self::BeforeMergedFile,
        Self::AfterMergedFile,
        Self::InFill,
        Self::BeforeErasureDecision,
        Self::AfterErasureDecision,
        Self::DuringErasureRewrite,
        Self::DuringErasureCleanup,
        Self::InReplay,
    ];

    /// The name used in the environment variables.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::InUpload => "in_upload",
            Self::UploadToCas => "upload_to_cas",
            Self::CasToCommit => "cas_to_commit",
            Self::InRecovery => "in_recovery",
            Self::InMove => "in_move",
            Self::BeforeRelease => "before_release",
            Self::InBackfill => "in_backfill",
            Self::BeforeSwitch => "before_switch",
            Self::AfterSwitch => "after_switch",
            Self::BeforeSegment => "before_segment",
            Self::AfterSegment => "after_segment",
            Self::InComparison => "in_comparison",
            Self::BeforeDerivedSegment => "before_derived_segment",
            Self::AfterDerivedSegment => "after_derived_segment",
            Self::BeforeMergedFile => "before_merged_file",
            Self::AfterMergedFile => "after_merged_file",
            Self::InFill => "in_fill",
            Self::InReplay => "in_replay",
            Self::BeforeErasureDecision => "before_erasure_decision",
            Self::AfterErasureDecision => "after_erasure_decision",
            Self::DuringErasureRewrite => "during_erasure_rewrite",
            Self::DuringErasureCleanup => "during_erasure_cleanup",
        }
    }

    /// The line on standard error by which a test distinguishes this crash from any other.
    #[must_use]
    pub fn crash_message(self) -> String {
        format!("killed at {}, as requested", self.name())
    }
}

#[derive(Clone, Copy)]
struct CrashRequest {
    point: CrashPoint,
    /// The hit that triggers the crash.
    nth: u64,
    freezes: bool,
}

static REQUEST: OnceLock<Option<CrashRequest>> = OnceLock::new();
static HITS: AtomicU64 = AtomicU64::new(0);
/// When the process suspended itself.
static STOPPED: OnceLock<Instant> = OnceLock::new();
/// A process that runs this long after its stop signal must have been resumed. Some threads run briefly after the
/// signal, and no test resumes the process this soon.
const FREEZE_MIN: Duration = Duration::from_secs(1);

fn request() -> Option<CrashRequest> {
    if !mutations::AVAILABLE {
        return None;
    }
    *REQUEST.get_or_init(|| {
        let freezes = std::env::var_os(FREEZE_AT).is_some();
        let text = std::env::var(if freezes { FREEZE_AT } else { CRASH_AT }).ok()?;
        let (name, nth) = text.split_once(':')?;
        let point = CrashPoint::ALL.into_iter().find(|point| point.name() == name)?;
        Some(CrashRequest { point, nth: nth.parse().ok()?, freezes })
    })
}

/// Crashes if a crash at `point` is due.
pub fn at(point: CrashPoint) {
    if is_due(point) {
        die(point);
    }
}

/// Counts a hit of `point` and returns whether to call [`die`].
#[must_use]
pub fn is_due(point: CrashPoint) -> bool {
    // A process suspends itself only one time.
    if STOPPED.get().is_some() {
        return false;
    }
    let Some(requested) = request().filter(|requested| requested.point == point) else { return false };

    let hits = HITS.fetch_add(1, Ordering::Relaxed) + 1;
    hits >= requested.nth
}

/// Aborts without running destructors or flushing, like a power failure. In freeze mode, suspends the process and
/// returns when it is resumed.
pub fn die(point: CrashPoint) {
    if request().is_some_and(|requested| requested.freezes) {
        // If two threads get here concurrently, the first time is kept.
        let _ = STOPPED.set(Instant::now());
        eprintln!("stopped at {}, as requested", point.name());
        // If the signal fails, the process continues and the test detects it.
        let _ = rustix::process::kill_process(rustix::process::getpid(), rustix::process::Signal::STOP);
        // This thread may run on briefly before the signal takes effect, so wait until the process has been resumed.
        while !has_frozen() {
            std::thread::park_timeout(FREEZE_MIN);
        }
        return;
    }

    eprintln!("{}", point.crash_message());
    std::process::abort();
}

/// Whether the process was suspended and resumed, so that its actions may be stale.
#[must_use]
pub fn has_frozen() -> bool {
    STOPPED.get().is_some_and(|at| at.elapsed() >= FREEZE_MIN)
}
