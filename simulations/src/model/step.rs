//! The transitions of the model. A trace is a list of them.

use std::fmt;

/// Processes are numbered in start order.
pub(super) type ProcessIndex = usize;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ModelStep {
    /// Time advances, and every running process is polled.
    Tick,
    /// A reply is delivered; the store first performs the request if it has not yet.
    Answer(ProcessIndex, usize),
    /// The store performs a request; the reply is delivered later.
    Apply(ProcessIndex, usize),
    /// A request is delayed by one time step.
    Delay(ProcessIndex, usize),
    /// A request never arrives.
    Lose(ProcessIndex, usize),
    /// A write is applied, but its reply is lost.
    Unanswered(ProcessIndex, usize),
    /// A write times out and may be applied later.
    TimeOut(ProcessIndex, usize),
    /// A timed-out write is applied.
    ApplyLate(usize),
    DeliverMessage(ProcessIndex, usize),
    DropMessage(ProcessIndex, usize),
    DelayMessage(ProcessIndex, usize),
    /// A process pauses, possibly forever, which also models a crash.
    Suspend(ProcessIndex),
    Resume(ProcessIndex),
    /// A process loses access to the store.
    Disconnect(ProcessIndex),
    /// A process regains access to the store.
    Reconnect(ProcessIndex),
    /// The first process considers the second dead.
    Suspect(ProcessIndex, ProcessIndex),
    /// Another process begins on the node of this one.
    Restart(ProcessIndex),
    /// The owner commits a snapshot.
    Commit(ProcessIndex),
    /// The owner advances the idle range's offsets in its lease.
    AdvanceIdle(ProcessIndex),
    /// The owner starts to transfer the range.
    Transfer(ProcessIndex, ProcessIndex),
    /// A process proposes a split, one time.
    Split(ProcessIndex),
    /// Effects have stopped, and the state at the cut is submitted.
    Cut(ProcessIndex),
}

impl fmt::Display for ModelStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = |process: &ProcessIndex| char::from(b'A' + *process as u8);
        match self {
            Self::Tick => write!(f, "time passes"),
            Self::Answer(process, which) => write!(f, "{}: request {which} is answered", name(process)),
            Self::Apply(process, which) => {
                write!(f, "{}: request {which} is performed, its answer takes long", name(process))
            }
            Self::Delay(process, which) => write!(f, "{}: request {which} takes long", name(process)),
            Self::Lose(process, which) => write!(f, "{}: request {which} is lost", name(process)),
            Self::Unanswered(process, which) => {
                write!(f, "{}: request {which} is performed, its answer lost", name(process))
            }
            Self::TimeOut(process, which) => {
                write!(f, "{}: request {which} is given up, and may land later", name(process))
            }
            Self::ApplyLate(which) => write!(f, "request {which} of those given up lands"),
            Self::DeliverMessage(process, which) => write!(f, "{}: message {which} arrives", name(process)),
            Self::DropMessage(process, which) => write!(f, "{}: message {which} is lost", name(process)),
            Self::DelayMessage(process, which) => write!(f, "{}: message {which} takes long", name(process)),
            Self::Suspend(process) => write!(f, "{} pauses", name(process)),
            Self::Resume(process) => write!(f, "{} resumes", name(process)),
            Self::Disconnect(process) => write!(f, "{} does not reach the store any more", name(process)),
            Self::Reconnect(process) => write!(f, "{} reaches the store again", name(process)),
            Self::Suspect(by, suspect) => write!(f, "{} takes {} for dead", name(by), name(suspect)),
            Self::Restart(process) => write!(f, "another process begins on the node of {}", name(process)),
            Self::Commit(process) => write!(f, "{} commits", name(process)),
            Self::AdvanceIdle(process) => write!(f, "{} has no news, and says how far in its lease", name(process)),
            Self::Transfer(from, to) => write!(f, "{} begins to give the range to {}", name(from), name(to)),
            Self::Split(process) => write!(f, "{} proposes a split", name(process)),
            Self::Cut(process) => write!(f, "{} hands in the cut", name(process)),
        }
    }
}
