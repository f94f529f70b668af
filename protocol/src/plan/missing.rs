//! What a view returns for an entity that has no event in its longest window.
//!
//! A `LadderLevel` describes a window here: `span` is its length, and its start is rounded down to a multiple of `hop`.
//! A ladder stores the aggregates for a group of a view's windows.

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
        if self.ladders.iter().any(|ladder| ladder.lifetime || ladder.levels.is_empty()) {
            return None;
        }
        self.ladders.iter().filter_map(super::LadderPlan::longest).max_by_key(|level| level.span + level.hop)
    }
}

impl FeaturePlan {
    /// The window that contains all events that can affect the feature; `None` if it is unbounded.
    #[must_use]
    pub fn reach(&self) -> Option<LadderLevel> {
        let LadderLevel { hop, span } = self.window.tail()?;
        // The start of an exact window is not rounded. A shifted window reaches further back than its span.
        let rounding = if self.window.is_exact() { Span::TICK } else { hop };
        Some(LadderLevel { hop: rounding, span: self.shift.reach(span) })
    }
}

impl LadderLevel {
    /// Whether `time` is before the window of this span and hop that ends at `end`.
    #[must_use]
    pub fn begins_after(self, time: Timestamp, end: Timestamp) -> bool {
        time < (end - self.span).floor(self.hop)
    }
}
