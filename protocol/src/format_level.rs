//! Format levels: which stored formats, peer messages and definitions a cluster may use.
//!
//! A release can read and write its own level and all earlier ones, but writes nothing above the cluster's current
//! level. Nodes of several releases can therefore work in one cluster, and each can be downgraded until `featuregrid
//! upgrade` raises the level.

mod abilities;

use std::fmt;

use serde::{Deserialize, Serialize};
use thiserror::Error;

/// The level of a cluster only rises. The control log, the list of all changes to the cluster, records the level.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct FormatLevel(pub u32);

impl FormatLevel {
    /// What release 0.1 reads and writes.
    pub const ONE: Self = Self(1);
    pub const TWO: Self = Self(2);
    pub const THREE: Self = Self(3);
    pub const FOUR: Self = Self(4);
    pub const FIVE: Self = Self(5);
    /// The newest level of this release, at which a new cluster begins.
    pub const NEWEST: Self = Self::FIVE;

    /// Checks that a cluster at this level may use `what`.
    pub fn require(self, needed: Self, what: impl fmt::Display) -> Result<(), LevelTooLow> {
        if self >= needed { Ok(()) } else { Err(LevelTooLow { what: what.to_string(), needed, in_force: self }) }
    }
}

impl Default for FormatLevel {
    fn default() -> Self {
        Self::NEWEST
    }
}

impl fmt::Display for FormatLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error(
    "{what} needs format level {needed}, and the cluster is at level {in_force}; run `featuregrid upgrade` first, after which you cannot roll back to the previous release"
)]
pub struct LevelTooLow {
    what: String,
    needed: FormatLevel,
    in_force: FormatLevel,
}
