//! Parameters of session windows.
//!
//! State must not depend on arrival order, and an event from a lagging partition may join two sessions of any age.
//! Sessions are therefore not stored. Each read finds them in the entity's tiles (aggregates of one slice of time),
//! which are so short that none spans two sessions. The length of a tile is called the hop.

use serde::{Deserialize, Serialize};

use crate::time::{Span, Timestamp};

/// The default lookback in tiles: 30 days for a gap of 30m, one day for gaps of minutes. An entity that is always
/// active has this many tiles, which leaves room for the view's other windows.
const TILES: i64 = 1440;
/// The minimum default lookback in gaps; matters for long gaps, whose tiles are one day.
const GAPS: i64 = 48;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionWindow {
    /// The maximum distance between consecutive events of one session.
    pub gap: Span,
    /// The lookback: how far before the evaluation time events are included. The start is rounded down to the hop.
    pub within: Span,
    /// The tile length, which is at most the gap, so that a tile belongs to one session.
    pub hop: Span,
}

impl SessionWindow {
    /// The shortest gap: the shortest tile of all default hops.
    pub const GAP_MIN: Span = Span::seconds(1);

    /// `None` if the gap is shorter than [`SessionWindow::GAP_MIN`] or longer than `within`.
    #[must_use]
    pub fn new(gap: Span, within: Option<Span>) -> Option<Self> {
        let hop = hop(gap);
        let default_lookback = Span((hop.0 * TILES).max(gap.0.saturating_mul(GAPS)));
        let within = within.unwrap_or(default_lookback);
        (Self::GAP_MIN <= gap && gap <= within).then_some(Self { gap, within, hop })
    }

    /// The earliest event time that counts at evaluation time `at`.
    #[must_use]
    pub fn lookback_start(&self, at: Timestamp) -> Timestamp {
        (at - self.within).floor(self.hop)
    }
}

/// The default hops, longest first. Using them makes session tiles compatible with those of other windows.
const HOPS: [Span; 6] = [
    Span::seconds(86_400),
    Span::seconds(6 * 3600),
    Span::seconds(1800),
    Span::seconds(60),
    Span::seconds(5),
    SessionWindow::GAP_MIN,
];

/// The longest default hop that is at most the gap.
fn hop(gap: Span) -> Span {
    HOPS.into_iter().find(|hop| *hop <= gap).unwrap_or(SessionWindow::GAP_MIN)
}

#[cfg(test)]
mod tests {
    use super::super::default_hop;
    use super::*;

    #[test]
    fn a_tile_is_a_default_hop_and_no_longer_than_the_gap() {
        for seconds in (1..4000).chain([6 * 3600 - 1, 6 * 3600, 86_399, 86_400, 10_000_000]) {
            let gap = Span::seconds(seconds);
            let session = SessionWindow::new(gap, None).unwrap();
            assert!(session.hop <= gap && HOPS.contains(&session.hop), "{session:?}");
            assert_eq!(session.within, Span::seconds(seconds * GAPS).max(Span(session.hop.0 * TILES)));
        }
        let defaults =
            [60, 600, 7200, 48 * 3600, 14 * 86_400, 15 * 86_400].map(|window| default_hop(Span::seconds(window)));
        assert!(defaults.iter().rev().eq(&HOPS));
        assert_eq!(SessionWindow::new(Span(999_999), None), None);
        assert_eq!(SessionWindow::new(Span::seconds(60), Some(Span::seconds(59))), None);
    }
}
