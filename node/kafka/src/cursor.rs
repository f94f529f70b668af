//! A consumer's place in one partition, and the check that the log there is still the one that it has read.
//!
//! A log can lose its end and be refilled, so an offset alone proves nothing. Every new fetch therefore starts at the
//! last delivered record. In Kafka, equal offset and leader epoch imply an equal log up to that record.

use featuregrid_base::log::PartitionBounds;
use featuregrid_protocol::ids::Offset;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RecordFingerprint {
    pub(super) offset: Offset,
    pub(super) leader_epoch: i32,
    /// Of timestamp, key and payload: a re-created topic has the same epochs again.
    pub(super) checksum: u32,
}

/// How a log differs from the one that was read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LogChange {
    Expired { earliest: Offset },
    Truncated { end: Offset },
    Replaced { offset: Offset },
}

#[derive(Clone, Copy, Debug)]
pub(super) struct PartitionCursor {
    next: Offset,
    last: Option<RecordFingerprint>,
}

impl PartitionCursor {
    pub(super) fn at(next: Offset) -> Self {
        Self { next, last: None }
    }

    pub(super) fn next(&self) -> Offset {
        self.next
    }

    /// Where a new fetch starts.
    pub(super) fn fetch_offset(&self) -> Offset {
        self.last.map_or(self.next, |last| last.offset)
    }

    /// Moves forward only: a new leader may report an earlier end for a moment.
    pub(super) fn advance_to(&mut self, next: Offset) {
        self.next = self.next.max(next);
    }

    /// Must be called for the last delivered record before a new fetch starts.
    pub(super) fn set_last(&mut self, last: RecordFingerprint) {
        self.last = Some(last);
    }

    /// Checks a record before `next`. The last record may be missing, because compaction removes records.
    pub(super) fn check_repeated(&self, found: RecordFingerprint) -> Result<(), LogChange> {
        match self.last {
            Some(last) if found.offset >= last.offset && found != last => {
                Err(LogChange::Replaced { offset: found.offset })
            }
            _ => Ok(()),
        }
    }

    /// Checks the client's report that the log was cut at `end`. If that is after the last record, only transaction
    /// markers or aborted records were lost, and a new fetch shows whether records have taken their offsets.
    pub(super) fn check_truncation(&self, end: Offset) -> Result<(), LogChange> {
        let needed = self.last.map_or(self.next, |last| last.offset + 1);
        if end < needed { Err(LogChange::Truncated { end }) } else { Ok(()) }
    }

    /// Checks the bounds after a fetch was out of range. If they fit, a new fetch decides.
    pub(super) fn check_bounds(&mut self, PartitionBounds { earliest, end }: PartitionBounds) -> Result<(), LogChange> {
        if self.next < earliest {
            return Err(LogChange::Expired { earliest });
        }
        // If retention deleted the last record, that explains the failed fetch, and nothing is left to compare.
        if self.last.take_if(|last| last.offset < earliest).is_none() && self.next > end {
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
        PartitionCursor { next: 96, last: Some(LAST) }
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
    fn reported_truncation_halts_unless_it_is_after_the_last_record() {
        assert_eq!(cursor().check_truncation(89), Err(LogChange::Truncated { end: 89 }));
        assert_eq!(cursor().check_truncation(90), Ok(()));
        assert_eq!(PartitionCursor::at(96).check_truncation(95), Err(LogChange::Truncated { end: 95 }));
    }

    #[test]
    fn retention_may_delete_the_last_record_but_not_the_next() {
        let fetch_offset = |earliest, end| {
            let mut cursor = cursor();
            cursor.check_bounds(PartitionBounds { earliest, end }).map(|()| cursor.fetch_offset())
        };
        assert_eq!(fetch_offset(0, 130), Ok(89));
        assert_eq!(fetch_offset(96, 130), Ok(96));
        assert_eq!(fetch_offset(97, 130), Err(LogChange::Expired { earliest: 97 }));
        assert_eq!(fetch_offset(0, 50), Err(LogChange::Truncated { end: 50 }));
    }
}
