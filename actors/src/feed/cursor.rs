//! Tracks a consumer's position in one partition, and detects whether the log has changed under the consumer.
//!
//! A log can lose its end and be refilled, so an offset alone proves nothing. Every new fetch therefore reads the last
//! known record again, and checks that the record is unchanged (`docs/internals/protocols.md`, section A, rule R6).
//!
//! A *fingerprint* summarizes a record, so that a different record at the same offset is noticed. `Mutation` branches
//! are deliberate bugs that only tests enable.

use featuregrid_protocol::ids::Offset;
use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::position::RecordFingerprint;

/// How a log differs from the one that was read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogChange {
    /// Retention has deleted the next record. The log now begins at `earliest`.
    Expired { earliest: Offset },
    /// The log ends at `end`, before records that were already read.
    Truncated { end: Offset },
    /// The record at `offset` is not the one that was read.
    Replaced { offset: Offset },
}

#[derive(Clone, Copy, Debug)]
pub struct PartitionCursor {
    next: Offset,
    /// The last record before `next`, if it is known.
    last: Option<RecordFingerprint>,
    start: StartCheck,
}

/// The state of the check that the log still contains the last record before the cursor's starting position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum StartCheck {
    Pending,
    /// Retention or compaction has removed the record.
    Impossible,
    /// The check has passed, was not needed, or was reported as impossible.
    Ended,
}

impl PartitionCursor {
    /// `last` is the last record before `next`, if it is known.
    #[must_use]
    pub fn at(next: Offset, last: Option<RecordFingerprint>) -> Self {
        let last = if enabled(Mutation::A7StartsUnchecked) { None } else { last };
        let start = if last.is_some() { StartCheck::Pending } else { StartCheck::Ended };
        Self { next, last, start }
    }

    /// Whether the cursor is at this position, so that a reader there can reuse it.
    #[must_use]
    pub fn is_at(&self, next: Offset, last: Option<RecordFingerprint>) -> bool {
        if self.next != next {
            return false;
        }
        let Some(expected) = last else { return true };
        self.last.is_some_and(|delivered| delivered.matches(expected))
    }

    /// Returns true a single time if the starting position could not be verified, because its last record is gone.
    pub fn take_unverified(&mut self) -> bool {
        let is_unverified = self.start == StartCheck::Impossible;
        if is_unverified {
            self.start = StartCheck::Ended;
        }
        is_unverified
    }

    #[must_use]
    pub fn next(&self) -> Offset {
        self.next
    }

    /// Where a new fetch starts.
    #[must_use]
    pub fn fetch_offset(&self) -> Offset {
        self.last.map_or(self.next, |last| last.offset)
    }

    /// Records that all records before `next` were delivered.
    pub fn advance_to(&mut self, next: Offset) {
        if next >= self.next {
            self.next = next;
            // The fetch has moved past the start without returning the record to compare.
            if self.start == StartCheck::Pending {
                self.start = StartCheck::Impossible;
            }
        }
    }

    /// Records that a fetch has reached the `end` of the log. An end before the cursor is not an error, because a new
    /// leader may report one for a moment (trace A10).
    pub fn reach_end(&mut self, end: Offset) -> Result<(), LogChange> {
        if end < self.next && enabled(Mutation::A10LowEndHalts) {
            return Err(LogChange::Truncated { end });
        }
        self.advance_to(end);
        Ok(())
    }

    /// Must be called for the last delivered record before a new fetch starts.
    pub fn set_last(&mut self, last: RecordFingerprint) {
        self.last = Some(last);
    }

    /// Checks a record before `next` that a new fetch has returned. Any record at or after the offset of `last` must be
    /// `last` itself. The fetch may also skip `last`, because compaction removes records.
    pub fn check_repeated(&mut self, found: RecordFingerprint) -> Result<(), LogChange> {
        match self.last {
            Some(last) if found.matches(last) => self.start = StartCheck::Ended,
            Some(last) if found.offset >= last.offset => return Err(LogChange::Replaced { offset: found.offset }),
            _ => {}
        }
        Ok(())
    }

    /// Checks the client's report that the log was cut at `end`. If that is after the last record, only transaction
    /// markers or aborted records were lost, and a new fetch shows whether records have taken their offsets.
    pub fn check_truncation(&self, end: Offset) -> Result<(), LogChange> {
        let needed = self.last.map_or(self.next, |last| last.offset + 1);
        if end < needed { Err(LogChange::Truncated { end }) } else { Ok(()) }
    }

    /// Checks the log's bounds after a fetch was out of range. On `Ok`, the caller should fetch again.
    pub fn check_bounds(&mut self, earliest: Offset, end: Offset) -> Result<(), LogChange> {
        if self.next < earliest {
            return Err(LogChange::Expired { earliest });
        }

        // If retention deleted the last record, that explains the failed fetch, and nothing is left to compare.
        let deleted_last = self.last.take_if(|last| last.offset < earliest);
        if deleted_last.is_none() && self.next > end {
            return Err(LogChange::Truncated { end });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LAST: RecordFingerprint = RecordFingerprint { offset: 89, leader_epoch: 1, checksum: 7 };

    /// Transaction markers follow the last record.
    fn cursor() -> PartitionCursor {
        PartitionCursor::at(96, Some(LAST))
    }

    #[test]
    fn only_the_same_record_may_be_repeated() {
        assert_eq!(cursor().fetch_offset(), 89);
        assert_eq!(cursor().check_repeated(LAST), Ok(()));
        for other in [
            RecordFingerprint { leader_epoch: 4, ..LAST },
            RecordFingerprint { checksum: 8, ..LAST },
            RecordFingerprint { offset: 92, ..LAST },
        ] {
            assert_eq!(cursor().check_repeated(other), Err(LogChange::Replaced { offset: other.offset }));
        }
    }

    #[test]
    fn start_is_unverified_if_the_last_record_does_not_arrive() {
        let mut compacted = cursor();
        assert_eq!((compacted.reach_end(50), compacted.take_unverified()), (Ok(()), false));
        compacted.advance_to(97);
        assert_eq!([(); 2].map(|()| compacted.take_unverified()), [true, false]);
        let mut compared = cursor();
        compared.check_repeated(LAST).unwrap();
        compared.advance_to(97);
        assert!(!compared.take_unverified());
    }

    #[test]
    fn reported_truncation_halts_unless_it_is_after_the_last_record() {
        assert_eq!(cursor().check_truncation(89), Err(LogChange::Truncated { end: 89 }));
        assert_eq!(cursor().check_truncation(90), Ok(()));
        assert_eq!(PartitionCursor::at(96, None).check_truncation(95), Err(LogChange::Truncated { end: 95 }));
    }

    #[test]
    fn retention_may_delete_the_last_record_but_not_the_next() {
        let fetch_offset = |earliest, end| {
            let mut cursor = cursor();
            cursor.check_bounds(earliest, end).map(|()| cursor.fetch_offset())
        };
        assert_eq!(fetch_offset(0, 130), Ok(89));
        assert_eq!(fetch_offset(96, 130), Ok(96));
        assert_eq!(fetch_offset(97, 130), Err(LogChange::Expired { earliest: 97 }));
        assert_eq!(fetch_offset(0, 50), Err(LogChange::Truncated { end: 50 }));
    }
}
