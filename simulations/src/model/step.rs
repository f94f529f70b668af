//! The transitions of the model. A trace is a list of them.

use std::fmt;

/// Processes are numbered in start order.
pub(super) type Who = usize;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Time advances, and every running process is polled.
    Pass,
    /// A reply is delivered; the store first performs the request if it has not yet.
    Answer(Who, usize),
    /// The store performs a request; the reply is delivered later.
    Land(Who, usize),
    /// A request is delayed by one time step.
    Delay(Who, usize),
    /// A request never arrives.
    Lose(Who, usize),
    /// A write is applied, but its reply is lost.
    Unanswered(Who, usize),
    /// A write times out and may be applied later.
    GiveUp(Who, usize),
    /// A timed-out write is applied.
    LandLate(usize),
    Hear(Who, usize),
    Miss(Who, usize),
    Linger(Who, usize),
    /// A process pauses, possibly forever, which also models a crash.
    Suspend(Who),
    Resume(Who),
    /// A process loses access to the store.
    CutOff(Who),
    /// A process regains access to the store.
    Reconnect(Who),
    /// The first process considers the second dead.
    Accuse(Who, Who),
    /// Another process begins on the node of this one.
    Succeed(Who),
    /// The owner commits a snapshot.
    Commit(Who),
    /// The owner advances the idle range's offsets in its lease.
    Stand(Who),
    /// The owner starts to transfer the range.
    Give(Who, Who),
    /// Effects have stopped, and the state at the cut is submitted.
    Cut(Who),
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = |who: &Who| char::from(b'A' + *who as u8);
        match self {
            Self::Pass => write!(f, "time passes"),
            Self::Answer(who, which) => write!(f, "{}: request {which} is answered", name(who)),
            Self::Land(who, which) => write!(f, "{}: request {which} is performed, its answer takes long", name(who)),
            Self::Delay(who, which) => write!(f, "{}: request {which} takes long", name(who)),
            Self::Lose(who, which) => write!(f, "{}: request {which} is lost", name(who)),
            Self::Unanswered(who, which) => write!(f, "{}: request {which} is performed, its answer lost", name(who)),
            Self::GiveUp(who, which) => write!(f, "{}: request {which} is given up, and may land later", name(who)),
            Self::LandLate(which) => write!(f, "request {which} of those given up lands"),
            Self::Hear(who, which) => write!(f, "{}: message {which} arrives", name(who)),
            Self::Miss(who, which) => write!(f, "{}: message {which} is lost", name(who)),
            Self::Linger(who, which) => write!(f, "{}: message {which} takes long", name(who)),
            Self::Suspend(who) => write!(f, "{} pauses", name(who)),
            Self::Resume(who) => write!(f, "{} resumes", name(who)),
            Self::CutOff(who) => write!(f, "{} does not reach the store any more", name(who)),
            Self::Reconnect(who) => write!(f, "{} reaches the store again", name(who)),
            Self::Accuse(by, whom) => write!(f, "{} takes {} for dead", name(by), name(whom)),
            Self::Succeed(who) => write!(f, "another process begins on the node of {}", name(who)),
            Self::Commit(who) => write!(f, "{} commits", name(who)),
            Self::Stand(who) => write!(f, "{} has no news, and says how far in its lease", name(who)),
            Self::Give(from, to) => write!(f, "{} begins to give the range to {}", name(from), name(to)),
            Self::Cut(who) => write!(f, "{} hands in the cut", name(who)),
        }
    }
}
