//! Buffers a copy of the most recently decoded record.
//!
//! A position includes a fingerprint of its last record, which reveals a truncated log. Copying every record is much
//! cheaper than hashing it, so the fingerprint is computed only when a chunk of records ends.

use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::Offset;
use featuregrid_protocol::position::RecordFingerprint;
use featuregrid_protocol::time::Timestamp;

use super::RawRecord;

/// The capacity to which the buffer shrinks when a chunk ends.
const RETAINED_BYTES: usize = 4 << 10;

#[derive(Clone, Copy, Debug)]
struct RecordHead {
    offset: Offset,
    leader_epoch: i32,
    timestamp: Timestamp,
    key_len: Option<usize>,
    has_payload: bool,
}

#[derive(Debug, Default)]
pub(super) struct LastRecord {
    head: Option<RecordHead>,
    /// The key, and then the payload.
    bytes: Vec<u8>,
}

impl LastRecord {
    #[inline]
    pub(super) fn set(&mut self, record: &RawRecord<'_>, leader_epoch: i32) {
        let RawRecord { offset, log_timestamp: timestamp, key, payload, .. } = *record;
        self.head = Some(RecordHead {
            offset,
            leader_epoch,
            timestamp,
            key_len: key.map(<[u8]>::len),
            has_payload: payload.is_some(),
        });

        self.bytes.clear();
        self.bytes.extend_from_slice(key.unwrap_or_default());
        self.bytes.extend_from_slice(payload.unwrap_or_default());
    }

    pub(super) fn leader_epoch(&self) -> Option<i32> {
        self.head.map(|head| head.leader_epoch)
    }

    /// Returns the fingerprint of the buffered record, or `None` if no record was set since the last call.
    pub(super) fn take_fingerprint(&mut self, level: FormatLevel) -> Option<RecordFingerprint> {
        let RecordHead { offset, leader_epoch, timestamp, key_len, has_payload } = self.head.take()?;
        let (key, payload) = self.bytes.split_at(key_len.unwrap_or(0));
        let parts = [key_len.map(|_| key), has_payload.then_some(payload)];
        let fingerprint = RecordFingerprint::new(offset, leader_epoch, timestamp, parts, level);

        self.bytes.clear();
        self.bytes.shrink_to(RETAINED_BYTES);
        Some(fingerprint)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_copy_has_the_fingerprint_of_its_record() {
        let parts: [Option<&[u8]>; 4] = [None, Some(b""), Some(b"k"), Some(&[7; 5000])];
        let mut last = LastRecord::default();
        for (key, payload) in parts.into_iter().flat_map(|key| parts.map(|payload| (key, payload))) {
            let record = RawRecord {
                offset: 5,
                log_timestamp: Timestamp(9),
                key,
                payload,
                leader_epoch: Some(2),
                ..RawRecord::default()
            };
            last.set(&RawRecord { payload: Some(b"earlier"), ..record }, 1);
            last.set(&record, 2);
            assert_eq!(last.take_fingerprint(FormatLevel::NEWEST), record.fingerprint(FormatLevel::NEWEST));
            assert_eq!(last.take_fingerprint(FormatLevel::NEWEST), None);
        }
    }
}
