//! Why one source cannot be read while the rest of the log can. Unlike a halt, such a fault may end by itself.

use std::fmt;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SourceFaultKind {
    MissingTopic,
    /// A partition has no leader, which usually lasts only seconds.
    NoLeader,
    /// The brokers refuse to describe the topic to this user, or to deliver its records.
    Denied,
    /// A segment of a table log or a derived log does not decode.
    DamagedSegment,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceFault {
    pub kind: SourceFaultKind,
    /// Names the topic or the object, and says what is wrong with it.
    pub why: String,
}

impl SourceFault {
    /// What an operator can do.
    #[must_use]
    pub fn help(&self) -> &'static str {
        match self.kind {
            SourceFaultKind::MissingTopic => "other sources are not affected; see docs/operate/recovery.md",
            SourceFaultKind::NoLeader => "check the brokers; other sources are not affected",
            SourceFaultKind::Denied => "allow this user to describe and read the topic",
            SourceFaultKind::DamagedSegment => "restore it from a copy of the object store",
        }
    }
}

impl fmt::Display for SourceFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.why)
    }
}
