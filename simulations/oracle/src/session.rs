//! Session windows: splits the rows into sessions and selects one.
//!
//! Among the rows with `floor_hop(t - within) <= ts < t`, consecutive rows share a session iff they are at most `gap`
//! apart. The session of the newest row is open at `t` iff that row is at most `gap` before `t`; all other sessions are
//! closed. A closed session ends `gap` after its newest row. A session is *truncated* iff a row just before
//! `floor_hop(t - within)` would belong to it.

use featuregrid_protocol::plan::SessionWindow;
use featuregrid_protocol::time::{Span, Timestamp};

use crate::timestamp::floor;

/// Bounds at `t` of the open session, or of the last closed one if `is_last`; empty if there is none.
pub(crate) fn edges(
    session: SessionWindow,
    is_last: bool,
    t: Timestamp,
    times: impl Iterator<Item = Timestamp>,
) -> (Timestamp, Timestamp) {
    let SessionWindow { gap, within, hop } = session;
    let furthest = floor(t - within, hop);
    let mut times: Vec<Timestamp> = times.filter(|ts| furthest <= *ts && *ts < t).collect();
    times.sort_unstable();
    let sessions: Vec<(Timestamp, Timestamp)> =
        times.chunk_by(|one, next| *next - *one <= gap).map(|chunk| (chunk[0], chunk[chunk.len() - 1])).collect();
    let is_open = |(_, newest): &&(Timestamp, Timestamp)| t - *newest <= gap;
    if is_last {
        let closed = sessions.iter().rfind(|session| !is_open(session));
        closed.map_or((t, t), |(first, newest)| (*first, *newest + gap))
    } else {
        let open = sessions.last().filter(is_open);
        open.map_or((t, t), |(first, _)| (*first, t))
    }
}

/// Whether a session with these bounds may have begun before the lookback limit at `t`.
pub(crate) fn is_truncated(session: SessionWindow, t: Timestamp, (start, end): (Timestamp, Timestamp)) -> bool {
    let uncounted = floor(t - session.within, session.hop) - Span::TICK;
    start < end && start - uncounted <= session.gap
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(is_last: bool, t: i64, times: &[i64]) -> Option<(i64, i64)> {
        let session = SessionWindow { gap: Span(30), within: Span(100), hop: Span(10) };
        let (start, end) = edges(session, is_last, Timestamp(t), times.iter().map(|ts| Timestamp(*ts)));
        (start < end).then_some((start.0, end.0))
    }

    #[test]
    fn a_late_row_bridges_two_sessions() {
        assert_eq!(found(false, 51, &[0, 50]), Some((50, 51)));
        assert_eq!(found(true, 51, &[0, 50]), Some((0, 30)));
        assert_eq!(found(false, 51, &[0, 50, 25]), Some((0, 51)));
        assert_eq!(found(true, 51, &[0, 50, 25]), None);
    }

    #[test]
    fn rows_exactly_one_gap_apart_share_a_session() {
        assert_eq!(found(false, 31, &[0, 30]), Some((0, 31)));
        assert_eq!(found(false, 32, &[0, 31]), Some((31, 32)));
        assert_eq!(found(false, 60, &[0, 30]), Some((0, 60)));
        assert_eq!((found(false, 61, &[0, 30]), found(true, 61, &[0, 30])), (None, Some((0, 60))));
    }

    #[test]
    fn rows_at_or_after_evaluation_time_do_not_count() {
        assert_eq!(found(false, 30, &[0, 30, 60]), Some((0, 30)));
        assert_eq!(found(false, 0, &[0, 30, 60]), None);
    }

    #[test]
    fn session_near_lookback_limit_is_truncated() {
        let session = SessionWindow { gap: Span(30), within: Span(100), hop: Span(10) };
        let cut = |t: i64, times: &[i64]| {
            is_truncated(
                session,
                Timestamp(t),
                edges(session, false, Timestamp(t), times.iter().map(|ts| Timestamp(*ts))),
            )
        };
        // Rows count from 0 at time 109, and from 10 at time 110. A row at -1 or 9 would belong to the session.
        assert!(cut(109, &[29, 59, 89]) && cut(110, &[29, 59, 89]));
        assert!(!cut(109, &[30, 60, 90]) && cut(110, &[30, 60, 90]));
        assert!(!cut(110, &[40, 60, 90]) && !cut(150, &[30, 60, 90]));
    }

    #[test]
    fn old_rows_expire_by_whole_hops() {
        let times = [0, 9, 10, 19, 40, 60, 80, 110];
        assert_eq!(found(false, 100, &times), Some((0, 100)));
        assert_eq!(found(false, 109, &times), Some((0, 109)));
        assert_eq!(found(false, 110, &times), Some((10, 110)));
        assert_eq!(found(false, 120, &times), Some((40, 120)));
        assert_eq!(found(true, 200, &times), Some((110, 140)));
        assert_eq!(found(true, 220, &times), None);
    }
}
