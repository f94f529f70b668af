//! What a view returns for an entity that has no event in its longest window.

use serde::{Deserialize, Serialize};

use super::{FeaturePlan, LadderLevel, ViewPlan};
use crate::time::{Span, Timestamp};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum MissingPolicy {
    /// All results are null. Whether a feature is null thus depends on the windows of the view's other features.
    #[default]
    NotFound,
    /// Each feature has the value of an empty window.
    Empty,
}

impl MissingPolicy {
    pub const ALL: [Self; 2] = [Self::NotFound, Self::Empty];

    /// The name in definitions.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::NotFound => "not_found",
            Self::Empty => "empty",
        }
    }
}

impl ViewPlan {
    /// The window in which an entity needs an event to be found; `None` if the view has a lifetime window.
    #[must_use]
    pub fn longest_window(&self) -> Option<LadderLevel> {
        let levels = self.ladders.iter().map(|ladder| ladder.longest().filter(|_| !ladder.lifetime));
        levels.max_by_key(|level| level.map_or(Span(i64::MAX), |level| level.span + level.hop))?
    }
}

impl FeaturePlan {
    /// The window that contains all events that can affect the feature; `None` if it is unbounded.
    #[must_use]
    pub fn reach(&self) -> Option<LadderLevel> {
        let LadderLevel { hop, span } = self.window.tail()?;
        Some(LadderLevel { hop: if self.window.is_exact() { Span::TICK } else { hop }, span: self.shift.reach(span) })
    }
}

impl LadderLevel {
    /// Whether `time` is before the window of this span and hop that ends at `end`.
    #[must_use]
    pub fn begins_after(self, time: Timestamp, end: Timestamp) -> bool {
        time < (end - self.span).floor(self.hop)
    }
}
