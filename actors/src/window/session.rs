//! Finds the bounds of a session by scanning rows and tiles from the newest event back.
//!
//! A session is a run of events in which consecutive ones are at most the *gap* apart. A *tile* is the aggregate of a
//! time slice. The search ignores everything before the window's *lookback limit*.
//!
//! Invariant: a tile no longer than the gap lies in one session, so the times of its first and last event suffice.
//! Sessions are found at read time from the set of events, so arrival order does not matter, even if a late event joins
//! two sessions.

use std::ops::Range;

use featuregrid_protocol::plan::SessionWindow;
use featuregrid_protocol::time::Timestamp;

/// A raw row or a tile. All its events belong to one session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SessionPiece {
    /// The position by which pieces are ordered: a row's time or a tile's start.
    pub(crate) place: Timestamp,
    /// The time of the first event.
    pub(crate) first: Timestamp,
    /// The time of the last event.
    pub(crate) last: Timestamp,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SessionExtent {
    /// The position of the session's oldest piece.
    pub(crate) tail: Timestamp,
    /// An exclusive upper bound on the positions of its pieces, which excludes newer sessions.
    pub(crate) head: Timestamp,
    /// One gap after the last event for a closed session; the evaluation time for an open one.
    pub(crate) end: Timestamp,
    /// Whether an event just before the lookback limit would belong to the session.
    pub(crate) is_truncated: bool,
}

impl SessionExtent {
    fn empty(at: Timestamp) -> Self {
        Self { tail: at, head: at, end: at, is_truncated: false }
    }

    /// Finds the session open at `at` or, if `wants_closed`, the last closed one. `piece` returns each of `count`
    /// pieces, oldest first.
    ///
    /// `unbroken` is a cache that saves scanning a long session at every read. The pieces at these indexes are known to
    /// belong to one session, and to lie within the lookback limit. For example, with `3..900`, a search that comes
    /// back to piece 899 jumps straight to piece 3. On return, `unbroken` is the longest session that the search has
    /// passed.
    pub(crate) fn find(
        session: SessionWindow,
        wants_closed: bool,
        at: Timestamp,
        count: usize,
        piece: impl Fn(usize) -> SessionPiece,
        unbroken: &mut Range<usize>,
    ) -> Self {
        let cached_run = std::mem::take(unbroken);
        let lookback_limit = session.lookback_start(at);
        // The piece before `index`, unless there is none within the lookback limit.
        let piece_before = |index: usize| {
            let previous = piece(index.checked_sub(1)?);
            (previous.place >= lookback_limit).then_some(previous)
        };
        let is_truncated = |oldest: &SessionPiece| oldest.first - session.gap < lookback_limit;

        // The pieces `..cursor` are still to be searched. Initially, these are all pieces before `at`.
        let mut cursor = (0..count).rfind(|index| piece(*index).place < at).map_or(0, |newest| newest + 1);

        // Each iteration finds one session, the pieces `cursor..session_end`, going back in time.
        let mut head = at;
        while let Some(newest) = piece_before(cursor) {
            let mut oldest = newest;
            let session_end = cursor;
            cursor -= 1;
            // Extend the session backward, until a pause is longer than the gap.
            while let Some(older) = piece_before(cursor)
                && oldest.first - older.last <= session.gap
            {
                cursor -= 1;
                oldest = older;
                if cached_run.contains(&cursor) {
                    cursor = cached_run.start;
                    oldest = piece(cursor);
                }
            }
            if session_end - cursor > unbroken.len() {
                *unbroken = cursor..session_end;
            }

            // Only the newest session can be open: each older one is followed by more than a gap.
            let is_closed = at - newest.last > session.gap;
            match (wants_closed, is_closed) {
                (false, false) => {
                    return Self { tail: oldest.place, head, end: at, is_truncated: is_truncated(&oldest) };
                }
                (true, true) => {
                    let end = newest.last + session.gap;
                    return Self { tail: oldest.place, head, end, is_truncated: is_truncated(&oldest) };
                }
                // No session is open.
                (false, true) => break,
                // Skip the open session.
                (true, false) => head = oldest.place,
            }
        }
        Self::empty(at)
    }
}

#[cfg(test)]
mod tests {
    use featuregrid_protocol::time::Span;
    use proptest::prelude::*;

    use super::*;

    const SESSION: SessionWindow = SessionWindow { gap: Span(30), within: Span(300), hop: Span(10) };

    /// Events before `raw_from` become tiles of `hop` ticks; the rest become rows.
    fn pieces(times: &[i64], raw_from: i64, hop: i64) -> Vec<SessionPiece> {
        let mut pieces: Vec<SessionPiece> = Vec::new();
        for ts in times.iter().map(|ts| Timestamp(*ts)) {
            let place = if ts.0 < raw_from { ts.floor(Span(hop)) } else { ts };
            match pieces.last_mut().filter(|last| last.place == place && ts.0 < raw_from) {
                Some(last) => last.last = ts,
                None => pieces.push(SessionPiece { place, first: ts, last: ts }),
            }
        }
        pieces.reverse();
        pieces
    }

    proptest! {
        #[test]
        fn extent_covers_exactly_the_session(
            mut times in prop::collection::vec(-400i64..400, 0..40), at in -400i64..500, raw_from in -400i64..400,
            hop in prop::sample::select(&[1i64, 5, 10][..]), is_last: bool,
        ) {
            times.sort_unstable();
            // Round the evaluation time so that no tile has events on both sides of it.
            let at = if times.iter().any(|ts| (at..raw_from).contains(ts)) { at.div_euclid(10) * 10 } else { at };
            let pieces = pieces(&times, raw_from, hop);
            let furthest = (at - 300).div_euclid(10) * 10;
            times.retain(|ts| furthest <= *ts && *ts < at);
            let found = SessionExtent::find(SESSION, is_last, Timestamp(at), pieces.len(), |at| pieces[pieces.len() - 1 - at], &mut (0..0));
            let sessions: Vec<&[i64]> = times.chunk_by(|one, next| next - one <= 30).collect();
            let is_closed = |session: &&[i64]| at - session[session.len() - 1] > 30;
            let want = match sessions.split_last() {
                Some((newest, _)) if !is_last => (!is_closed(newest)).then_some(*newest),
                _ => sessions.iter().rfind(|session| is_closed(session)).copied(),
            };
            let held = pieces.iter().filter(|piece| found.tail <= piece.place && piece.place < found.head);
            let held: Vec<&SessionPiece> = held.collect();
            let edges = held.first().zip(held.last()).map(|(newest, oldest)| (oldest.first.0, newest.last.0));
            prop_assert_eq!(edges, want.map(|session| (session[0], session[session.len() - 1])));
            if let Some(session) = want {
                let end = if is_last { session[session.len() - 1] + 30 } else { at };
                prop_assert_eq!(found.end, Timestamp(end));
            }
            let first = want.and_then(|session| session.first());
            prop_assert_eq!(found.is_truncated, first.is_some_and(|first| (furthest - 30..furthest).any(|ts| first - ts <= 30)));
        }
    }
}
