//! What a push to an event source returns, and what it needs for that.

use crate::expression::Expression;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PushPlan {
    pub returns: PushReturns,
    /// The source's computed fields, which may supply request values.
    pub computed_fields: Vec<(String, Expression)>,
}

/// Which of the requested views a push returns.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PushReturns {
    /// The views that take the event, and the tables and joined views whose keys it has.
    #[default]
    Matching,
    /// All, so that the reply has the same features for every event.
    All,
}

impl PushReturns {
    pub const ALL: [Self; 2] = [Self::Matching, Self::All];

    /// The name in definitions.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Matching => "matching",
            Self::All => "all",
        }
    }
}
